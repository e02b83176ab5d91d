package s3

import (
	"crypto/fips140"
	"net/http"
	"os"
	"os/exec"
	"testing"

	"github.com/aws/aws-sdk-go-v2/credentials"
)

func TestWriteHasItsChecksumInFIPSMode(t *testing.T) {
	if !inFIPSMode(t) {
		return
	}
	endpoint := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if sum := r.Header.Get("Content-Md5"); sum != "kAFQmDzST7DWlj99KOF/cg==" {
			t.Errorf("the checksum is %q", sum)
		}
		w.Header().Set("ETag", "1")
	})
	keys := credentials.NewStaticCredentialsProvider("dummy", "long enough for an approved HMAC", "")
	b := &objects{client: clientOf(t, endpoint), name: "locks", login: login{source: keys}}
	_, err := b.Put(t.Context(), "a", "", []byte("abc"))
	must(t, err)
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
