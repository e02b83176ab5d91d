//go:build unix

package host

import (
	"errors"
	"io/fs"
	"os"
	"os/user"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// Dead reports whether it is certain that no process has that id.
func Dead(pid int) bool { return pid > 0 && errors.Is(syscall.Kill(pid, 0), syscall.ESRCH) }

// Foreign returns the owner of a file, unless that is this user, or root, who may do
// everything anyway.
func Foreign(info fs.FileInfo) (name string, foreign bool) {
	st, ok := info.Sys().(*syscall.Stat_t)
	if !ok || !ForeignID(st.Uid) {
		return "", false
	}
	name, _ = Owners(info)
	return name, true
}

// Own reports whether a file belongs to this user.
func Own(info fs.FileInfo) bool {
	st, ok := info.Sys().(*syscall.Stat_t)
	return ok && int(st.Uid) == os.Geteuid()
}

// ForeignGroup returns the group to which a file belongs, unless that is root's, or the
// private group of this user. Systems that give each user a group of the same name also
// set the umask 002, so that group may write to every directory of the user.
func ForeignGroup(info fs.FileInfo) (name string, foreign bool) {
	st, ok := info.Sys().(*syscall.Stat_t)
	if !ok || st.Gid == 0 || isUnmapped(st.Gid) {
		return "", false
	}
	_, name = Owners(info)
	userName := strconv.Itoa(os.Geteuid())
	primaryGID := strconv.Itoa(os.Getegid())
	if u, err := user.LookupId(userName); err == nil {
		userName = u.Username
		primaryGID = u.Gid
	}
	isPrivateGroup := name == userName && strconv.FormatUint(uint64(st.Gid), 10) == primaryGID
	return name, !isPrivateGroup
}

// InGroup reports whether this process is in the group to which a file belongs.
func InGroup(info fs.FileInfo) bool {
	st, ok := info.Sys().(*syscall.Stat_t)
	groups, _ := os.Getgroups() // After an error only the effective group counts.
	return ok && slices.Contains(append(groups, os.Getegid()), int(st.Gid))
}

// Owners returns the names of the user and the group to whom a file belongs.
func Owners(info fs.FileInfo) (usr, group string) {
	st, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return "?", "?"
	}
	usr = strconv.FormatUint(uint64(st.Uid), 10)
	group = strconv.FormatUint(uint64(st.Gid), 10)
	if u, err := user.LookupId(usr); err == nil {
		usr = u.Username
	}
	if g, err := user.LookupGroupId(group); err == nil {
		group = g.Name
	}
	return usr, group
}

// GroupOf returns the group to which a directory belongs, if only that group can use it.
// ok is false if it is open to others, or closed to the group.
func GroupOf(dir string) (gid int, ok bool) {
	var st syscall.Stat_t
	if syscall.Stat(dir, &st) != nil || st.Mode&0o007 != 0 || st.Mode&0o070 == 0 {
		return 0, false
	}
	return int(st.Gid), true
}

// ForeignID reports whether a user id is neither that of this user nor that of root.
//
// Inside a user namespace, root and all other users outside it share one id. Files with
// that id are treated as root's: in most rootless containers, /tmp is one of them.
func ForeignID(uid uint32) bool {
	return uid != 0 && int(uid) != os.Geteuid() && !isUnmapped(uid)
}

// overflowID stands for all users who have no id in a user namespace; see
// user_namespaces(7).
const overflowID = 65534

// isUnmapped reports whether a user or group id stands for somebody outside this process's user namespace.
func isUnmapped(id uint32) bool { return id == overflowID && hasUnmappedUsers() }

// hasUnmappedUsers reports whether this process is in a user namespace that does not map all
// users.
func hasUnmappedUsers() bool {
	ids, err := os.ReadFile("/proc/self/uid_map")
	fields := strings.Fields(string(ids))
	if err != nil || len(fields) == 0 {
		return false
	}
	mapsAll := len(fields) == 3 && fields[2] == "4294967295" // a single range, of all 32-bit ids
	return !mapsAll
}
