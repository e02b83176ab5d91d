//go:build unix

package testenv

import (
	"encoding/base64"
	"os"
	"strconv"
	"strings"
	"sync"
)

// The login and the region of the servers that stand in for clouds.
const (
	CloudUser   = "dummy"      // the access key of AWS, and the account of Azure
	CloudSecret = "dummydummy" // Azure has it in base64
	CloudRegion = "us-east-1"
)

// nowhere is a loopback address at which no program can listen.
const nowhere = "127.0.0.1:0"

func azureKey() string { return base64.StdEncoding.EncodeToString([]byte(CloudSecret)) }

// CloudEnv returns variables, as name=value, with which the clouds' SDKs have dummy credentials, read none of the
// user's files, and ask neither a metadata service nor a public endpoint.
func CloudEnv() []string {
	return []string{
		"AWS_ACCESS_KEY_ID=" + CloudUser,
		"AWS_SECRET_ACCESS_KEY=" + CloudSecret,
		"AWS_REGION=" + CloudRegion,
		"AWS_CONFIG_FILE=" + os.DevNull,
		"AWS_SHARED_CREDENTIALS_FILE=" + os.DevNull,
		"AWS_EC2_METADATA_DISABLED=true",
		"AWS_EC2_METADATA_SERVICE_ENDPOINT=http://" + nowhere,
		"AWS_ENDPOINT_URL=http://" + nowhere,
		// The SDK's logins ignore AWS_ENDPOINT_URL.
		"AWS_ENDPOINT_URL_STS=http://" + nowhere,
		"AWS_ENDPOINT_URL_SSO=http://" + nowhere,
		"AWS_ENDPOINT_URL_SSO_OIDC=http://" + nowhere,
		"AWS_ENDPOINT_URL_SIGNIN=http://" + nowhere,

		"GOOGLE_APPLICATION_CREDENTIALS=" + os.DevNull,
		"GCE_METADATA_HOST=" + nowhere,
		"STORAGE_EMULATOR_HOST=" + nowhere,

		"AZURE_STORAGE_KEY=" + azureKey(),
		"AZURE_TOKEN_CREDENTIALS=EnvironmentCredential", // no managed identity, and no other programs
		"AZURE_AUTHORITY_HOST=https://" + nowhere,
	}
}

// IsolateFromClouds replaces the clouds' variables by [CloudEnv], for this process and its children. Only the
// first call does that, so that a test may then set its own.
func IsolateFromClouds() { isolation.Do(replaceCloudVariables) }

var isolation sync.Once

func replaceCloudVariables() {
	for _, v := range os.Environ() {
		name, _, _ := strings.Cut(v, "=")
		switch vendor, _, _ := strings.Cut(name, "_"); vendor {
		case "AWS", "AZURE", "GOOGLE", "GCE":
			_ = os.Unsetenv(name) // It cannot fail on Unix.
		}
	}
	for _, v := range CloudEnv() {
		name, value, _ := strings.Cut(v, "=")
		_ = os.Setenv(name, value) // The names are valid.
	}
}

// VersityGW is an S3 server that keeps each bucket in a directory, whose file system needs extended attributes.
func VersityGW() Program {
	return Program{
		Name: "s3", Command: "versitygw", Go: "github.com/versity/versitygw/cmd/versitygw@v1.8.0",
		Args: func(dir string, port int) []string {
			return []string{"--access", CloudUser, "--secret", CloudSecret, "--port", address(port), "--quiet", "--keep-alive", "posix", dir}
		},
	}
}

// dynalitePreload corrects two differences from DynamoDB. Dynalite exits if a client gives up in the middle of a request. And it closes
// an idle connection after 5 s, just when a client may be sending a renewal.
const dynalitePreload = `const http = require('http')
const { createServer } = http
http.createServer = handler => {
  const server = createServer(handler)
  server.keepAliveTimeout = 0
  return server.on('request', request => request.removeAllListeners('error'))
}
`

// Dynalite is an emulator of DynamoDB. It keeps its data in memory, and checks no signature.
func Dynalite() Program {
	return Program{
		Name: "dynamodb", Command: "dynalite", NPM: "dynalite@4.0.0",
		Env:   map[string]string{"NODE_OPTIONS": "--require ./preload.cjs"},
		Files: map[string]string{"preload.cjs": dynalitePreload},
		Args: func(_ string, port int) []string {
			return []string{"--host", "127.0.0.1", "--port", strconv.Itoa(port), "--createTableMs", "0"}
		},
	}
}

// azuritePreload puts off Azurite's garbage collection, which would begin after ten minutes. It searches all former
// contents of blobs for each one that it deletes, so after a test's many writes the server replies to nothing for minutes.
const azuritePreload = `const main = require('fs').realpathSync(process.argv[1])
require('module').createRequire(main)('./utils/constants').DEFAULT_GC_INTERVAL_MS = 2 ** 31 - 1
`

// Azurite is Microsoft's emulator of Azure Blob Storage. It keeps its data in memory.
func Azurite() Program {
	return Program{
		Name: "azblob", Command: "azurite-blob", NPM: "azurite@3.37.0",
		Env:   map[string]string{"AZURITE_ACCOUNTS": CloudUser + ":" + azureKey(), "NODE_OPTIONS": "--require ./preload.cjs"},
		Files: map[string]string{"preload.cjs": azuritePreload},
		Args: func(_ string, port int) []string {
			return []string{
				"--blobHost", "127.0.0.1", "--blobPort", strconv.Itoa(port),
				"--inMemoryPersistence", "--disableTelemetry", "--silent", "--skipApiVersionCheck",
			}
		},
	}
}

// FakeGCS is an emulator of Google Cloud Storage. It keeps its data in memory, and ignores the condition of a delete.
func FakeGCS() Program {
	return Program{
		Name: "gcs", Command: "fake-gcs-server", Go: "github.com/fsouza/fake-gcs-server@v1.56.1",
		Args: func(_ string, port int) []string {
			return []string{"-scheme", "http", "-host", "127.0.0.1", "-port", strconv.Itoa(port), "-backend", "memory", "-log-level", "error"}
		},
	}
}
