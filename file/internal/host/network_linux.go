package host

import "golang.org/x/sys/unix"

func remote(path string) string {
	var st unix.Statfs_t
	if unix.Statfs(path, &st) != nil {
		kind, _ := Mount(path)
		return remoteKind(kind)
	}
	return remoteType(&st)
}

// RemoteFile is [Remote] for an open file.
func RemoteFile(fd int) string {
	var st unix.Statfs_t
	if unix.Fstatfs(fd, &st) != nil {
		return remoteKind(mountOf(fd).kind)
	}
	return remoteType(&st)
}

// remoteKind names a network file system by its type in the table of mounts, or returns "". statfs(2) asks the
// server, and so can fail on a soft mount. That must not make a file count as local, whose lock would get no lease.
func remoteKind(kind string) string {
	switch kind {
	case "nfs", "nfs4":
		return "NFS"
	case "cifs", "smb3":
		return "SMB"
	}
	return ""
}

// remoteType names a network or user-space file system by its magic number (see statfs(2)), or returns "".
func remoteType(st *unix.Statfs_t) string {
	switch uint32(st.Type) { //nolint:gosec // The type is int32 or int64 by platform; the numbers are 32 bits.
	case unix.NFS_SUPER_MAGIC:
		return "NFS"
	case unix.SMB_SUPER_MAGIC, 0xff534d42, 0xfe534d42: // The numbers are those of CIFS and SMB2.
		return "SMB"
	case unix.FUSE_SUPER_MAGIC:
		return "FUSE"
	case unix.V9FS_MAGIC:
		return "9P"
	case unix.AFS_SUPER_MAGIC, unix.AFS_FS_MAGIC:
		return "AFS"
	case unix.CODA_SUPER_MAGIC:
		return "Coda"
	case unix.OCFS2_SUPER_MAGIC:
		return "OCFS2"
	case 0x01161970:
		return "GFS2"
	case 0x00c36400:
		return "Ceph"
	case 0x0bd00bd0:
		return "Lustre"
	case 0x47504653:
		return "GPFS"
	case 0xaad7aaea:
		return "PanFS"
	case 0x786f4256:
		return "vboxsf"
	case 0xbacbacbc:
		return "vmhgfs"
	}
	return ""
}
