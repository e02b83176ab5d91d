//go:build darwin || dragonfly || freebsd || illumos || netbsd || openbsd

package flock

import (
	"time"

	"golang.org/x/sys/unix"
)

func (f *File) sync() error { return retry(func() error { return unix.Fsync(f.fd) }) }

// Notify wakes the processes that watch the file for an unlock. Only macOS reports unlocks, but every
// kqueue reports a write.
func (f *File) Notify() { _, _ = unix.Pwrite(f.fd, []byte{0}, ScratchOffset) }

func (f *File) adaptToFileSystem(*unix.Stat_t) {}

// Lease returns 0: these systems do not show the lease of a file server.
func (f *File) Lease() time.Duration { return 0 }

// Renew does nothing here.
func (f *File) Renew() error { return nil }

// tick is longer than the coarsest clock by which a kernel timestamps changes (10 ms, at
// 100 Hz), except for those that count in seconds.
const tick = 20 * time.Millisecond

// olderThanTick reports whether all future changes of a file get a later ctime than t.
func olderThanTick(t unix.Timespec) bool { return time.Since(time.Unix(t.Unix())) > tick }
