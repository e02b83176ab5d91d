package host

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// usualLease is that of Linux's NFS server.
const usualLease = 90 * time.Second

// NFSLease returns for how long the NFS server of an open file keeps the locks of a silent client, or 0 if locks do not
// expire, as with NFSv3. It sends no request. Where the kernel does not show the lease, the result is the usual one.
func NFSLease(fd int) time.Duration {
	stats, _ := os.ReadFile("/proc/self/mountstats") // On error, nothing is found.
	return leaseOf(mountOf(fd), string(stats))
}

// leaseOf finds the lease of a mount in /proc/self/mountstats. Of several mounts on one directory, the shortest counts.
func leaseOf(m mount, stats string) time.Duration {
	beforeV4 := m.kind == "nfs" && !strings.Contains(m.options, ",vers=4")
	if beforeV4 || LocalLockOption(m.options) != "" {
		return 0 // These locks do not expire.
	}
	// A section reads "device ... mounted on DIR with fstype nfs4 ...,lease_time=90,...".
	var leases []time.Duration
	for device := range strings.SplitSeq(stats, "\ndevice ") {
		_, rest, _ := strings.Cut(device, " mounted on "+m.point+" with fstype ")
		_, rest, _ = strings.Cut(rest, ",lease_time=")
		number, _, _ := strings.Cut(rest, ",")
		if seconds, err := strconv.ParseUint(number, 10, 32); err == nil && seconds > 0 {
			leases = append(leases, time.Duration(seconds)*time.Second)
		}
	}
	if len(leases) == 0 {
		return usualLease
	}
	return slices.Min(leases)
}

// Refresh makes the client of a file server forget the names in dir that other machines have changed. Otherwise it
// remembers for up to a minute which file a name leads to, and that a name is missing. That also applies to dir itself.
// Of a file, Refresh renews the attributes.
func Refresh(dir string) {
	err := revalidate(dir)
	missing := errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ESTALE)
	if parent := filepath.Dir(dir); missing && parent != dir {
		Refresh(parent)
	}
}

// revalidate asks the server whether a directory has changed.
func revalidate(dir string) error {
	var st unix.Statx_t
	err := unix.Statx(unix.AT_FDCWD, dir, unix.AT_STATX_FORCE_SYNC, unix.STATX_CTIME, &st)
	if err == nil || errors.Is(err, unix.ENOENT) {
		return err
	}
	// Old kernels and sandboxes lack statx. An open also asks, unless the mount has the option nocto.
	f, err := os.OpenFile(dir, os.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return err
	}
	return f.Close()
}
