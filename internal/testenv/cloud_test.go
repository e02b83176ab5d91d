//go:build unix

package testenv

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCloudVariablesOfTheUserAreReplaced(t *testing.T) {
	users := []string{"AWS_PROFILE", "AWS_ENDPOINT_URL_S3", "AWS_ACCESS_KEY_ID", "AZURE_CLIENT_ID", "GOOGLE_APPLICATION_CREDENTIALS"}
	for _, name := range users {
		t.Setenv(name, "real")
	}
	replaceCloudVariables()
	for _, name := range users {
		require.NotEqual(t, "real", os.Getenv(name), name)
	}
	require.Subset(t, os.Environ(), CloudEnv())
}
