//go:build unix

package lockdir

import (
	"errors"
	"io/fs"
	"os"
	"strings"
	"testing"
)

// Somebody who only wants to see the jobs of another user must not be led to delete them.
func TestRemedyForTheDirectoryOfAnotherUser(t *testing.T) {
	dir := "/"
	if os.Geteuid() == 0 {
		dir = t.TempDir()
		if err := errors.Join(os.Chmod(dir, 0o700), os.Chown(dir, 54321, 54321)); err != nil {
			t.Fatal(err)
		}
	}
	for op, want := range map[string]string{"open": "run as that user", "mkdir": "create the lock directory"} {
		remedy := permissionRemedy(&fs.PathError{Op: op, Path: dir + "/missing", Err: fs.ErrPermission})
		if !strings.Contains(remedy, want) || strings.Contains(remedy, "remove") {
			t.Errorf("the remedy is %q", remedy)
		}
	}
}
