//go:build !(darwin || dragonfly || freebsd || illumos || linux || netbsd || openbsd)

package flock

import "time"

// On Windows an open file keeps its name, though a junction on its path may be switched
// unnoticed. File owners do not matter, there are no descriptors, and waiters poll.

// Verify has nothing to check here.
func (f *File) Verify() error { return nil }

// VerifyPath has nothing to check here.
func (f *File) VerifyPath() error { return nil }

// Foreign is always false here.
func (f *File) Foreign() bool { return false }

// Lease returns 0: these systems do not show the lease of a file server.
func (f *File) Lease() time.Duration { return 0 }

// Renew does nothing here.
func (f *File) Renew() error { return nil }

// Touch does nothing here.
func (f *File) Touch(time.Duration) {}

// Notify does nothing here.
func (f *File) Notify() {}

// FD returns -1.
func (f *File) FD() int { return -1 }
