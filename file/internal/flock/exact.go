package flock

import (
	"errors"
	"io/fs"
	"syscall"
)

// An Exact is a request to lock a file that belongs to another program, as flock(1) and github.com/gofrs/flock do.
type Exact struct {
	Path   string
	Mode   fs.FileMode // of the file if it is missing, before the umask
	Shared bool
}

// Lock opens the file and locks it. It follows symbolic links, takes any kind of file, and creates a missing one.
// If another open has a conflicting lock and mayWait returns true, Lock waits in the kernel, which occupies a
// thread and cannot be cancelled. The file is nil unless it is locked.
//
// A wait that fails counts as a conflict, because a file system may have locks but no waits. If the cause is
// another one, the next call reports it.
func (e Exact) Lock(mayWait func() bool) (*File, error) {
	f, err := e.lock(false, mayWait)
	if errors.Is(err, syscall.EBADF) || errors.Is(err, syscall.EIO) { // On NFS an exclusive lock needs the right to write.
		return e.lock(true, mayWait)
	}
	return f, err
}

// lock opens the file, read-only unless writable is set, and locks it. After a conflict it waits in the kernel
// if mayWait agrees. The result is nil, nil if there was a conflict and no successful wait.
func (e Exact) lock(writable bool, mayWait func() bool) (*File, error) {
	f, err := openExact(e.Path, e.Mode, writable)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: e.Path, Err: err}
	}
	locked, err := f.TryLock(e.Shared)
	if locked {
		return f, nil
	}
	if err == nil && mayWait() && f.awaitLock(e.Shared) == nil {
		f.acquired()
		return f, nil
	}
	_ = f.Close()
	return nil, err
}
