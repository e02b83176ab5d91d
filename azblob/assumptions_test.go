package azblob

import (
	"testing"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
)

// The chain sends its requests by the given transport. If it has found credentials, a failure is an
// AuthenticationFailedError with the reply. Otherwise an outage of the first login would count as a refusal.
func TestAssumesAzidentityReportsAFailedLoginByType(t *testing.T) {
	for status, want := range map[int]string{0: "unreachable", 200: "unreachable", 400: "denied", 429: "not ready", 503: "not ready"} {
		t.Setenv("IDENTITY_HEADER", "hunter2")
		t.Setenv("IDENTITY_ENDPOINT", serve(t, failWith(status))) // It replaces the metadata address.
		t.Setenv("AZURE_TOKEN_CREDENTIALS", "ManagedIdentityCredential")
		ctx := policy.WithRetryOptions(t.Context(), policy.RetryOptions{MaxRetries: -1})
		if _, err := secure(t, nil, nil).Get(ctx, "a"); outcome(t, err) != want {
			t.Errorf("%d: got %v, want %s", status, err, want)
		}
	}
}
