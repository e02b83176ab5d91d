package host

import (
	"slices"
	"strings"
)

// LocalLockOption returns the option of a network mount by which a client keeps its locks to
// itself, or "": nfs(5), mount.cifs(8), gfs2 and ocfs2 in the kernel's documentation,
// mount.lustre(8).
func LocalLockOption(options string) string {
	for o := range strings.SplitSeq(options, ",") {
		if slices.Contains([]string{"local_lock=all", "local_lock=flock", "nolock", "nobrl", "localflocks", "localflock"}, o) {
			return o
		}
	}
	return ""
}

// IsFUSE reports whether a program serves a file system of that type. Whether it passes locks
// on to other machines cannot be told.
func IsFUSE(kind string) bool { return kind == "fuse" || strings.HasPrefix(kind, "fuse.") }
