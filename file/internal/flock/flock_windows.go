package flock

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"golang.org/x/sys/windows"
)

// A sysFile is opened without FILE_SHARE_DELETE. While it is open nobody can remove or
// rename it, so a lock cannot be lost that way.
type sysFile struct {
	handle windows.Handle
	offset int64 // of the byte that is locked
}

const share = windows.FILE_SHARE_READ | windows.FILE_SHARE_WRITE

func openAsIs(path string) (*File, error) {
	return openRegular(path, windows.GENERIC_READ|windows.GENERIC_WRITE, share, windows.OPEN_EXISTING, 0)
}

// create makes the file with the access rights that it inherits; mode has no
// meaning here.
func create(path string, _ fs.FileMode) (*File, error) {
	return openRegular(path, windows.GENERIC_READ|windows.GENERIC_WRITE, share, windows.CREATE_NEW, 0)
}

// maxAccessDenied is how often access must be denied before that is reported: CreateFile returns
// the same error, briefly, for a file that is being deleted.
const maxAccessDenied = 10

// openRegular opens a regular file by CreateFile, and refuses any other kind. It retries if access is denied,
// which also happens briefly while a file is being deleted.
func openRegular(path string, access, share, disposition, flags uint32) (*File, error) {
	name, err := windows.UTF16PtrFromString(path)
	if err != nil {
		return nil, err
	}
	var h windows.Handle
	for try := range maxAccessDenied {
		if try > 0 {
			time.Sleep(time.Millisecond)
		}
		// Open a reparse point itself, to refuse it, and not its target.
		h, err = windows.CreateFile(name, access, share, nil, disposition,
			windows.FILE_ATTRIBUTE_NORMAL|windows.FILE_FLAG_OPEN_REPARSE_POINT|flags, 0)
		if !errors.Is(err, windows.ERROR_ACCESS_DENIED) {
			break
		}
	}
	if err != nil {
		return nil, err
	}
	f := &File{sysFile: sysFile{h, lockOffset}, path: path}
	if err := checkRegular(h); err != nil {
		_ = f.Close()
		return nil, err
	}
	return f, nil
}

// checkRegular returns an error unless h is a regular file with a single name.
func checkRegular(h windows.Handle) error {
	kind, err := windows.GetFileType(h)
	if err != nil {
		return err
	}
	if kind != windows.FILE_TYPE_DISK {
		return ErrNotFile
	}
	var info windows.ByHandleFileInformation
	if err := windows.GetFileInformationByHandle(h, &info); err != nil {
		return err
	}
	switch {
	case info.FileAttributes&windows.FILE_ATTRIBUTE_REPARSE_POINT != 0:
		return ErrSymlink
	case info.FileAttributes&windows.FILE_ATTRIBUTE_DIRECTORY != 0:
		return ErrNotFile
	case info.NumberOfLinks > 1:
		return ErrLinked
	}
	return nil
}

// openExact opens a file for Exact.Lock. The lock will be on its first byte, as that of other programs is.
// It retries for a while, because the file may be being deleted, or a virus scanner may have it open.
func openExact(path string, _ fs.FileMode, _ bool) (*File, error) {
	if info, err := os.Stat(path); err == nil && info.IsDir() {
		return nil, fmt.Errorf("%w: Windows cannot lock a directory", errors.ErrUnsupported)
	}
	name, err := windows.UTF16PtrFromString(path)
	if err != nil {
		return nil, err
	}
	for try := 1; ; try++ {
		h, err := windows.CreateFile(name, windows.GENERIC_READ, share, nil, windows.OPEN_ALWAYS, windows.FILE_ATTRIBUTE_NORMAL, 0)
		retryable := transient(err) || errors.Is(err, windows.ERROR_ACCESS_DENIED)
		switch {
		case err == nil:
			return &File{handle: h, path: path}, nil
		case !retryable || try == maxAccessDenied:
			return nil, err
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// transient reports whether an error of open is worth a retry: the file is being deleted,
// or a virus scanner has it open.
func transient(err error) bool {
	return errors.Is(err, windows.ERROR_SHARING_VIOLATION) || errors.Is(err, windows.ERROR_DELETE_PENDING)
}

// The locked byte lies far beyond the end of any file, because a lock here also keeps
// others from reading what it covers. Some servers are known to mishandle the last two
// offsets.
const lockOffset = 1<<62 - 1

func at(off int64) *windows.Overlapped {
	return &windows.Overlapped{Offset: uint32(off), OffsetHigh: uint32(off >> 32)}
}

// lockFile calls LockFileEx with further flags.
func (f *File) lockFile(shared bool, flags uint32) error {
	if !shared {
		flags |= windows.LOCKFILE_EXCLUSIVE_LOCK
	}
	return windows.LockFileEx(f.handle, flags, 0, 1, 0, at(f.offset))
}

// awaitLock blocks, because the file was not opened for overlapped I/O.
func (f *File) awaitLock(shared bool) error { return f.lockFile(shared, 0) }

func (f *File) tryLock(shared bool) (bool, error) {
	err := f.lockFile(shared, windows.LOCKFILE_FAIL_IMMEDIATELY)
	if errors.Is(err, windows.ERROR_LOCK_VIOLATION) || errors.Is(err, windows.ERROR_IO_PENDING) {
		return false, nil
	}
	return err == nil, err
}

// noLocks reports whether err means that the file system has no locks.
func noLocks(err error) bool {
	return errors.Is(err, errors.ErrUnsupported) || errors.Is(err, windows.ERROR_INVALID_FUNCTION)
}

func (f *File) unlock() error { return windows.UnlockFileEx(f.handle, 0, 1, 0, at(f.offset)) }
func (f *File) sync() error   { return windows.FlushFileBuffers(f.handle) }

// remove closes f first, because an open file cannot be removed. That releases the caller's
// lock, but harms nobody who opens the file in between: the removal then fails.
func (f *File) remove() error {
	if err := f.close(); err != nil {
		return err
	}
	x, err := openRegular(f.path, windows.DELETE|windows.GENERIC_READ, 0, windows.OPEN_EXISTING, windows.FILE_FLAG_DELETE_ON_CLOSE)
	if errors.Is(err, windows.ERROR_SHARING_VIOLATION) {
		return ErrInUse
	}
	if err != nil {
		return err
	}
	return x.close()
}

func (f *File) pread(b []byte, off int64) (int, error) {
	var n uint32
	err := windows.ReadFile(f.handle, b, &n, at(off))
	if errors.Is(err, windows.ERROR_HANDLE_EOF) {
		return 0, nil
	}
	return int(n), err
}

func (f *File) pwrite(b []byte, off int64) (int, error) {
	var n uint32
	err := windows.WriteFile(f.handle, b, &n, at(off))
	return int(n), err
}

// close does nothing if the file is closed already.
func (f *File) close() error {
	h := f.handle
	if h == windows.InvalidHandle {
		return nil
	}
	f.handle = windows.InvalidHandle
	return windows.CloseHandle(h)
}
