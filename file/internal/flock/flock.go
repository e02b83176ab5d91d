// Package flock opens files in a way that is safe in a directory that others can write to,
// and locks them.
//
// The locks are those of flock(2), and of LockFileEx on Windows. Both belong to the open
// file and not to the process. So two opens of one path exclude each other even within a
// process, and closing one does not free the lock of the other. The locks of fcntl(2) have
// neither property.
package flock

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/distlock/distlock-go/file/internal/host"
)

// Errors that say why a path cannot be opened as a lock file.
var (
	// ErrSymlink: the path is a symbolic link. Following it would let its creator choose
	// which file is created or locked.
	ErrSymlink = errors.New("it is a symbolic link")

	// ErrNotFile: the path is a directory, pipe, socket or device.
	ErrNotFile = errors.New("it is not a regular file")

	// ErrLinked: the file has other names too. Using it would let the creator of the link
	// choose which file is written to.
	ErrLinked = errors.New("it is a hard link, and the file has other names")

	// ErrInUse: the file is open elsewhere, and this system cannot remove open files.
	ErrInUse = errors.New("others have it open")

	// ErrRemoved: the path no longer names the file that was opened.
	ErrRemoved = errors.New("the lock file was removed or replaced")

	// ErrLockLost: a file server has dropped the lock, as after a network partition.
	ErrLockLost = errors.New("the file server has lost the lock")
)

// TemporarySuffix is in the name of a file that is not yet complete.
const TemporarySuffix = ".tmp-"

// ScratchOffset is a byte that may be set to zero at any time. It must not hold data.
const ScratchOffset = 4095

// A File is an open file that can be locked. Its methods must not be called concurrently,
// except for ReadAt, WriteAt, Size, Notify, Sync, Lease and Renew.
type File struct {
	sysFile
	path   string
	remote string // see Remote
	onNFS  bool   // see OnNFS
}

// Open opens a file for locking, and creates it if it is missing.
//
// It opens without O_CREAT first: in a world-writable directory with the sticky
// bit, Linux refuses O_CREAT on a file of another user even to root
// (fs.protected_regular). It never follows a symbolic link, never blocks on a
// pipe, and refuses whatever is not a regular file. mode is set on a file that
// it creates, whatever the umask.
func Open(path string, mode fs.FileMode) (*File, error) {
	return open(path, func() (*File, error) { return create(path, mode) })
}

// OpenExisting is Open for a file that must be there.
func OpenExisting(path string) (*File, error) {
	return open(path, nil)
}

// open opens path or, if it is missing and create is given, creates it. Others may create
// or remove the file between the two, so open retries a limited number of times.
func open(path string, create func() (*File, error)) (*File, error) {
	var f *File
	var err error
	const maxAttempts = 100
	for range maxAttempts {
		f, err = openAsIs(path)
		if create != nil && errors.Is(err, fs.ErrNotExist) {
			f, err = create()
			if errors.Is(err, fs.ErrExist) {
				host.Refresh(filepath.Dir(path)) // An NFS client may have cached that the file is missing.
				continue
			}
		}
		if !transient(err) {
			break
		}
		time.Sleep(time.Millisecond)
	}
	if err != nil {
		return nil, explain(path, err)
	}
	return f, nil
}

// explain returns the error of a failed open as a *fs.PathError, with the most specific cause.
func explain(path string, err error) error {
	err = causeAt(path, err)
	if _, ok := errors.AsType[*fs.PathError](err); ok {
		return err
	}
	return &fs.PathError{Op: "open", Path: path, Err: err}
}

// causeAt returns ErrSymlink or ErrNotFile if what is at the path explains a failed open, and otherwise err.
func causeAt(path string, err error) error {
	info, statErr := os.Lstat(path)
	explained := errors.Is(err, ErrSymlink) || errors.Is(err, ErrNotFile) || errors.Is(err, ErrLinked)
	switch {
	case statErr != nil || explained:
		return err
	case info.Mode()&fs.ModeSymlink != 0:
		return ErrSymlink
	case !info.Mode().IsRegular():
		return ErrNotFile
	}
	return err
}

// Path returns the path that the file was opened by.
func (f *File) Path() string { return f.path }

// Remote returns the type of network file system that the file is on, as host.Remote does. It is "" outside Linux.
func (f *File) Remote() string { return f.remote }

// OnNFS reports whether this is a regular file on NFS. The lock of any other kind stays on this machine.
func (f *File) OnNFS() bool { return f.onNFS }

// TryLock locks the file, shared or exclusively, unless another open of it has a
// conflicting lock. An error that matches errors.ErrUnsupported means that the file system
// has no locks. A locked file must not be locked again: a conversion to the other mode is
// not atomic, and may lose both locks.
func (f *File) TryLock(shared bool) (bool, error) {
	ok, err := f.tryLock(shared)
	if ok {
		f.acquired()
	}
	return ok, f.lockError(err)
}

func (f *File) lockError(err error) error {
	if err != nil && noLocks(err) {
		err = fmt.Errorf("%w: %w", errors.ErrUnsupported, err)
	}
	return f.pathError("lock", err)
}

// Unlock releases the lock. If it fails, close the file, which always releases the lock.
func (f *File) Unlock() error {
	f.releasing()
	return f.pathError("unlock", f.unlock())
}

// Remove deletes the file. The caller must hold the lock, and must have verified that the
// path names this file. On Windows it closes f, and may fail with ErrInUse.
func (f *File) Remove() error { return f.pathError("remove", f.remove()) }

// Sync makes what was written durable.
func (f *File) Sync() error { return f.pathError("sync", f.sync()) }

// Close closes the file, which releases its lock.
func (f *File) Close() error { return f.pathError("close", f.close()) }

// ReadAt implements io.ReaderAt.
func (f *File) ReadAt(b []byte, off int64) (n int, err error) {
	for n < len(b) && err == nil {
		var m int
		m, err = f.pread(b[n:], off+int64(n))
		n += max(m, 0)
		if m == 0 && err == nil {
			return n, io.EOF
		}
	}
	return n, f.pathError("read", err)
}

// ReadStart reads the first size bytes, and returns how many of them the file has. The rest
// of b is zero.
func (f *File) ReadStart(size int) (b []byte, n int, err error) {
	b = make([]byte, size)
	n, err = f.ReadAt(b, 0)
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return b, n, err
}

// WriteAt implements io.WriterAt.
func (f *File) WriteAt(b []byte, off int64) (n int, err error) {
	for n < len(b) && err == nil {
		var m int
		m, err = f.pwrite(b[n:], off+int64(n))
		n += max(m, 0)
	}
	return n, f.pathError("write", err)
}

func (f *File) pathError(op string, err error) error {
	if err == nil {
		return nil
	}
	return &fs.PathError{Op: op, Path: f.path, Err: err}
}
