package runner

import (
	"errors"
	"slices"

	"golang.org/x/sys/unix"
)

// isOpenForWriting reports whether a process is known to have the file open for writing. The kernel refuses a
// read lease then. Only the owner of the file and root may ask for one, and NFS also refuses it for other reasons.
func isOpenForWriting(path string) bool {
	fd, err := unix.Open(path, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer func() { _ = unix.Close(fd) }() // This ends the lease.
	var fs unix.Statfs_t
	remote := []uint32{unix.NFS_SUPER_MAGIC, unix.CIFS_SUPER_MAGIC, unix.SMB2_SUPER_MAGIC}
	if unix.Fstatfs(fd, &fs) != nil || slices.Contains(remote, uint32(fs.Type)) {
		return false
	}
	_, err = unix.FcntlInt(uintptr(fd), unix.F_SETLEASE, unix.F_RDLCK)
	return errors.Is(err, unix.EAGAIN)
}
