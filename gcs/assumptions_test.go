package gcs

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

// Package oauth2 often keeps only the text of a failure. So only that client can tell an outage from a refusal.
func TestAssumesOAuth2LogsInByTheClientOfTheContext(t *testing.T) {
	for status, want := range map[int]string{0: "unreachable", 200: "unreachable", 400: "denied", 429: "not ready", 503: "not ready"} {
		file := filepath.Join(t.TempDir(), "login.json") // It serves as the subject's token too.
		must(t, os.WriteFile(file, fmt.Appendf(nil, `{"type": "external_account", "audience": "a", "subject_token_type": "jwt",
			"token_url": "%s/?hunter2", "credential_source": {"file": %q}}`, serve(t, failWith(status)), file), 0o600))
		t.Setenv("GOOGLE_APPLICATION_CREDENTIALS", file)
		if _, err := secure(t, nil, nil).Get(t.Context(), "a"); outcome(t, err) != want {
			t.Errorf("%d: got %v, want %s", status, err, want)
		}
	}
}
