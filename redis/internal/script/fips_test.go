package script

import (
	"crypto/fips140"
	"os"
	"os/exec"
	"testing"
)

// Redis names a script by its SHA-1, which Go refuses to compute in that mode unless told otherwise.
func TestScriptsHaveTheirDigestInStrictFIPSMode(t *testing.T) {
	const digestVar = "DISTLOCK_TEST_DIGEST"
	digest := Constants{}.Unguarded("lock_release").Digest
	if want := os.Getenv(digestVar); want != "" { // This is the child.
		if digest != want || !fips140.Enforced() {
			t.Errorf("the digest is %q, want %q; strict mode: %t", digest, want, fips140.Enforced())
		}
		return
	}
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$") // Only a new process can have the mode.
	child.Env = append(os.Environ(), "GODEBUG=fips140=only", digestVar+"="+digest)
	if out, err := child.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}
