//go:build unix

package cloudtest

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/azblob"
	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/dynamodb"
	"github.com/distlock/distlock-go/gcs"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/s3"
)

func TestMain(m *testing.M) {
	testenv.IsolateFromClouds()
	os.Exit(m.Run())
}

func open(t *testing.T, url string) core.Provider {
	t.Helper()
	p, err := lockurl.Open(t.Context(), url, lockurl.Options{}, s3.Scheme(), gcs.Scheme(), azblob.Scheme(), dynamodb.Scheme())
	require.NoError(t, err)
	t.Cleanup(func() { p.Close() })
	return p
}

func serve(t *testing.T, h http.HandlerFunc) string {
	s := httptest.NewServer(h)
	t.Cleanup(s.Close)
	return s.URL
}

// errorBody returns an error in the format of the service with that scheme.
func errorBody(scheme, code, message string) string {
	switch scheme {
	case "gs":
		return fmt.Sprintf(`{"error": {"message": %q, "errors": [{"reason": %q}]}}`, message, code)
	case "dynamodb":
		return fmt.Sprintf(`{"__type": "aws#%s", "message": %q}`, code, message)
	}
	return fmt.Sprintf("<Error><Code>%s</Code><Message>%s</Message></Error>", code, message)
}

func TestRefusalHasItsReasonAndNoWrongFix(t *testing.T) {
	t.Setenv("AZURE_STORAGE_ACCOUNT", testenv.CloudUser)
	t.Setenv("AWS_SESSION_TOKEN", testenv.CloudUser+"token")
	for _, c := range []struct {
		scheme             string
		status             int
		code, message, fix string
	}{
		{"s3", 403, "AccessDenied", "not authorized to perform: kms:Decrypt", "^allow kms"},
		{"s3", 403, "AccessDenied", "with an explicit deny", "^change the policy"},
		{"s3", 403, "AccessDenied", "Access Denied", "s3:ListBucket"},
		{"s3", 400, "KMS.DisabledException", "the key is disabled", "^$"},
		{"s3", 501, "NotImplemented", "Encryption is not configured", "leave out ssetype"},
		{"s3", 400, "NotImplemented", "a header", "conditional writes"},
		{"gs", 403, "forbidden", "Provided scope(s) are not authorized", "access scope"},
		{"gs", 403, "forbidden", "no storage.objects.get access to telescope", "objectUser"},
		{"gs", 403, "accountDisabled", "The billing account is closed", "^$"},
		{"gs", 400, "required", "a requester pays bucket", "Requester Pays"},
		{"azblob", 403, "KeyBasedAuthenticationNotPermitted", "no keys", "Entra"},
		{"azblob", 403, "KeyVaultEncryptionKeyNotFound", "the key is gone", "^$"},
		{"azblob", 403, "AuthorizationPermissionMismatch", "no permission", "Contributor"},
		{"dynamodb", 400, "AccessDeniedException", "with an explicit deny", "^change the policy"},
		{"dynamodb", 400, "InvalidSignatureException", "scoped to a valid region", "region"},
	} {
		endpoint := serve(t, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("X-Ms-Error-Code", c.code)
			w.WriteHeader(c.status)
			io.WriteString(w, errorBody(c.scheme, c.code, c.message+"\n"+r.Header.Get("Authorization")+" "+r.Header.Get("X-Amz-Security-Token")))
		})
		_, err := open(t, c.scheme+"://locks?endpoint="+endpoint).NewLock("a").Acquire(t.Context())
		require.ErrorContains(t, err, c.message)
		require.NotRegexp(t, testenv.CloudUser+"|Signature=|\n", core.Explain(err).Err.Error())
		require.Regexp(t, c.fix, core.Explain(err).Fix, c.message)
	}
}

// The profile "role" assumes a role with the keys of the file. Its STS issues those same keys.
func TestRenewedKeyFileIsRead(t *testing.T) {
	for name, code := range map[string]string{"s3": "ExpiredToken", "dynamodb": "ExpiredTokenException"} {
		for _, profile := range []string{"keys", "role"} {
			t.Run(name+"/"+profile, func(t *testing.T) {
				var valid atomic.Value
				isValid := func(r *http.Request) bool { return r.Header.Get("X-Amz-Security-Token") == valid.Load() }
				endpoint := serve(t, func(w http.ResponseWriter, r *http.Request) {
					if isValid(r) {
						http.Error(w, errorBody(name, "LoginAccepted", ""), http.StatusNotFound)
					} else {
						http.Error(w, errorBody(name, code, ""), http.StatusBadRequest)
					}
				})
				t.Setenv("AWS_ENDPOINT_URL_STS", serve(t, func(w http.ResponseWriter, r *http.Request) {
					if !isValid(r) {
						http.Error(w, "<ErrorResponse>"+errorBody("s3", "ExpiredToken", "")+"</ErrorResponse>", http.StatusForbidden)
						return
					}
					fmt.Fprintf(w, "<AssumeRoleResponse><AssumeRoleResult><Credentials><AccessKeyId>%s</AccessKeyId><SecretAccessKey>%s</SecretAccessKey>"+
						"<SessionToken>%s</SessionToken><Expiration>2200-01-01T00:00:00Z</Expiration></Credentials></AssumeRoleResult></AssumeRoleResponse>",
						testenv.CloudUser, testenv.CloudSecret, valid.Load())
				}))
				file := filepath.Join(t.TempDir(), "credentials")
				t.Setenv("AWS_SHARED_CREDENTIALS_FILE", file)
				renew := func(token string) {
					valid.Store(token)
					require.NoError(t, os.WriteFile(file, fmt.Appendf(nil, "[role]\nrole_arn=arn:aws:iam::000000000000:role/locks\nsource_profile=keys\n"+
						"[keys]\naws_access_key_id=%s\naws_secret_access_key=%s\naws_session_token=%s\n", testenv.CloudUser, testenv.CloudSecret, token), 0o600))
				}

				renew("first")
				lock := open(t, name+"://locks?profile="+profile+"&endpoint="+endpoint).NewLock("a")
				for _, token := range []string{"second", "third"} {
					renew(token)
					_, err := lock.TryAcquire(t.Context())
					require.ErrorContains(t, err, "LoginAccepted")
				}
			})
		}
	}
}
