package azblob

import (
	"crypto/fips140"
	"encoding/base64"
	"errors"
	"net/http"
	"os"
	"os/exec"
	"testing"

	"github.com/distlock/distlock-go/core"
)

func TestOnlyAShortKeyIsRefusedInFIPSMode(t *testing.T) {
	if !inFIPSMode(t) {
		return
	}
	address := "azblob://locks?storage_account=app&endpoint=" + serve(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusForbidden) })
	t.Setenv("AZURE_STORAGE_KEY", base64.StdEncoding.EncodeToString(make([]byte, 14)))
	if _, err := open(t, address).NewLock("a").TryAcquire(t.Context()); core.Explain(err).Class != core.Denied {
		t.Errorf("TryAcquire returned %v, want the server's refusal", err)
	}
	t.Setenv("AZURE_STORAGE_KEY", base64.StdEncoding.EncodeToString(make([]byte, 13)))
	if _, err := Open(t.Context(), address, nil); !errors.Is(err, core.ErrInvalid) {
		t.Errorf("Open returned %v", err)
	}
}

// inFIPSMode reports whether this process runs with GODEBUG=fips140=only. If not, it runs the test in one that does.
func inFIPSMode(t *testing.T) bool {
	if fips140.Enforced() {
		return true
	}
	if os.Getenv("GODEBUG") == "fips140=only" {
		t.Fatal("the setting has no effect")
	}
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), "GODEBUG=fips140=only")
	if output, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, output)
	}
	return false
}
