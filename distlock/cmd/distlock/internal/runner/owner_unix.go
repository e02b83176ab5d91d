//go:build unix

package runner

import (
	"os"
	"syscall"
)

// othersMayWrite reports whether this process is root, and the file can be written by a user who could not replace it
// in its directory. cron ignores such a file in /etc/cron.d.
func othersMayWrite(path, dir string) bool {
	var file, parent syscall.Stat_t
	if os.Geteuid() != 0 || syscall.Stat(path, &file) != nil || syscall.Stat(dir, &parent) != nil {
		return false
	}
	otherOwner := file.Uid != 0 && file.Uid != parent.Uid
	otherGroup := file.Mode&0o020 != 0 && file.Gid != parent.Gid
	return otherOwner || otherGroup || file.Mode&^parent.Mode&0o022 != 0
}
