package flock

import (
	"errors"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distlock/distlock-go/file/internal/host"
)

func (f *File) sync() error { return retry(func() error { return unix.Fdatasync(f.fd) }) }

// Notify wakes the processes that watch the file for an unlock, which flock(2) does not report. A
// read is reported, as IN_ACCESS, and is cheaper than a write, which would have to set the
// ctime. A truncated file has nothing to read, and so causes no event; a write restores
// its length.
func (f *File) Notify() {
	if f.OnNFS() { // Waiters poll there.
		return
	}
	var b [1]byte
	if n, _ := unix.Pread(f.fd, b[:], 0); n == 0 {
		_, _ = unix.Pwrite(f.fd, b[:], ScratchOffset)
		_, _ = unix.Pread(f.fd, b[:], 0)
	}
}

// adaptToFileSystem finds out where the file is, and on NFS makes each read and write go to the server.
// Otherwise a client that has the file open would keep its old page until it gets the lock, and would write all
// of that page back over the holder's entry.
func (f *File) adaptToFileSystem(st *unix.Stat_t) {
	if onBlockDevice := unix.Major(f.dev) != 0; onBlockDevice {
		return
	}
	f.remote = host.RemoteFile(f.fd)
	f.onNFS = f.remote == "NFS" && st.Mode&unix.S_IFMT == unix.S_IFREG
	if f.OnNFS() {
		_, _ = unix.FcntlInt(uintptr(f.fd), unix.F_SETFL, unix.O_DIRECT|unix.O_NONBLOCK) // NFS refuses that only with O_APPEND.
	}
}

// Lease returns for how long the file's server keeps the lock after a call of Renew, or 0 if there is no limit.
// It does not block.
func (f *File) Lease() time.Duration {
	if !f.OnNFS() {
		return 0
	}
	return host.NFSLease(f.fd)
}

// Renew reads from the server of a locked file, which extends the lease. The error is ErrLockLost if the lease
// has expired: an NFSv4 client then does not take the lock again, and fails each read with EIO
// ("recover_lost_locks" in the kernel's parameters).
func (f *File) Renew() error {
	if !f.OnNFS() { // This file has a cache.
		_ = unix.Fadvise(f.fd, 0, 0, unix.FADV_DONTNEED)
	}
	_, err := f.pread(make([]byte, 1), 0)
	if errors.Is(err, unix.EIO) {
		return ErrLockLost
	}
	return f.pathError("read", err)
}

// olderThanTick reports whether all future changes of a file get a later ctime than t. Linux
// timestamps them by this clock, or by a finer one.
func olderThanTick(t unix.Timespec) bool {
	var now unix.Timespec
	return unix.ClockGettime(unix.CLOCK_REALTIME_COARSE, &now) == nil && now.Nano() > t.Nano()
}
