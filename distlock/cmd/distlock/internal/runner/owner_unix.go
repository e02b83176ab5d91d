//go:build unix

package runner

import (
	"os"
	"syscall"
)

// checkWriters returns why a runner that is root refuses a file of its directory, or "". As for cron, nobody may be
// able to write the file who could not replace it, except for the user whose own crontab it is.
//
// The advice is never to give the file to root, because its lines may name scripts that its present owner can edit.
func (s source) checkWriters(path string) (problem string) {
	var file, parent syscall.Stat_t
	if os.Geteuid() != 0 || syscall.Stat(path, &file) != nil || syscall.Stat(s.path, &parent) != nil {
		return ""
	}
	otherOwner := file.Uid != 0 && file.Uid != parent.Uid
	otherGroup := file.Mode&0o020 != 0 && file.Gid != parent.Gid
	switch {
	case otherOwner && s.accountOf(path) == "":
		return "this file belongs to another user, who could run commands as root; start a runner as that user for it"
	case otherOwner && !hasUID(s.accountOf(path), int(file.Uid)):
		return "this file is not named after its owner, who could run commands as another user; rename it after its owner, or remove it"
	case otherGroup, file.Mode&^parent.Mode&0o022 != 0:
		return "another user may write this file, and so run commands with its rights; check its lines, and run chmod go-w on it"
	}
	return ""
}

// othersMayWrite reports whether a file belongs to a user other than root, or all users may write it.
func othersMayWrite(path string) bool {
	var file syscall.Stat_t
	if syscall.Stat(path, &file) != nil || isSpecialFile(path) {
		return false
	}
	return file.Uid != 0 || file.Mode&0o002 != 0
}
