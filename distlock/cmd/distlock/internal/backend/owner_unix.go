//go:build unix

package backend

import (
	"os"
	"path/filepath"
	"syscall"
)

// rootInForeignDir reports whether this process runs as root, and the nearest directory that
// exists at or above path belongs to another user.
func rootInForeignDir(path string) bool {
	for ; os.Geteuid() == 0 && path != filepath.Dir(path); path = filepath.Dir(path) {
		if info, err := os.Stat(path); err == nil {
			st, ok := info.Sys().(*syscall.Stat_t)
			return ok && st.Uid != 0
		}
	}
	return false
}
