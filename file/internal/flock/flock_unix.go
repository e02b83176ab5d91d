//go:build darwin || dragonfly || freebsd || illumos || linux || netbsd || openbsd

package flock

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distlock/distlock-go/file/internal/host"
)

type sysFile struct {
	fd  int
	dev uint64
	ino uint64
	uid uint32

	viaLink bool // the path may be a symbolic link to this file

	verified bool          // the path was seen to name this file
	ctime    unix.Timespec // of the file at that time
}

func openAsIs(path string) (*File, error) {
	// O_RDWR because on NFS an exclusive lock needs a file that is open for
	// writing, and a shared one a file that is open for reading.
	f, err := opened(path, unix.O_RDWR)
	if err == nil && f.linked() && f.otherNames() {
		_ = f.Close()
		return nil, ErrLinked
	}
	return f, err
}

// linked reports whether the file has several names.
func (f *File) linked() bool {
	var st unix.Stat_t
	return f.stat(&st) == nil && st.Nlink > 1
}

// otherNames reports whether the file has names besides its own and the temporary one from
// create. It removes the temporary name, because its creator may have died.
func (f *File) otherNames() bool {
	dir, base := filepath.Split(f.path)
	files, err := os.ReadDir(dir)
	if err != nil {
		return f.linked()
	}
	for _, file := range files {
		if !strings.HasPrefix(file.Name(), base+TemporarySuffix) {
			continue
		}
		var st unix.Stat_t
		tmp := dir + file.Name()
		if unix.Lstat(tmp, &st) == nil && uint64(st.Dev) == f.dev && uint64(st.Ino) == f.ino { //nolint:unconvert // The types differ by platform.
			_ = unix.Unlink(tmp)
		}
	}
	host.Refresh(f.path) // Another machine may have removed that name.
	return f.linked()
}

// create creates the file. A file that other users may use gets its mode under a temporary
// name first: under its real name, they would be refused until the mode is set.
func create(path string, mode fs.FileMode) (*File, error) {
	private := mode.Perm()&0o077 == 0
	if host.Remote(filepath.Dir(path)) == "NFS" {
		if err := createOnNFS(path, mode, private); err != nil {
			return nil, err
		}
		return openAsIs(path)
	}
	if private {
		return createAs(path, mode)
	}
	tmp := temporaryName(path)
	f, err := createAs(tmp, mode)
	if err != nil {
		return nil, err
	}
	err = retry(func() error { return unix.Link(tmp, path) })
	_ = unix.Unlink(tmp)
	if err == nil {
		f.path = path
		return f, nil
	}
	_ = f.Close()
	if errors.Is(err, fs.ErrExist) {
		return nil, err
	}
	return createAs(path, mode) // This file system has no hard links.
}

// createOnNFS is create without keeping the file open. Before NFS 4.1, a file that O_EXCL creates has the mode 0 for a moment, in
// which others would be refused. And NFS only renames a temporary name that is open, so others would refuse the file for its second link.
func createOnNFS(path string, mode fs.FileMode, private bool) error {
	if private {
		return closeNew(opened(path, unix.O_RDWR|unix.O_CREAT))
	}
	tmp := temporaryName(path)
	if err := closeNew(createAs(tmp, mode)); err != nil {
		return err
	}
	err := retry(func() error { return unix.Link(tmp, path) })
	_ = unix.Unlink(tmp)
	if err == nil || errors.Is(err, fs.ErrExist) {
		return err
	}
	return closeNew(createAs(path, mode)) // This server has no hard links.
}

func temporaryName(path string) string { return path + TemporarySuffix + rand.Text()[:8] }

func closeNew(f *File, err error) error {
	if err != nil {
		return err
	}
	return f.Close()
}

func createAs(path string, mode fs.FileMode) (*File, error) {
	f, err := opened(path, unix.O_RDWR|unix.O_CREAT|unix.O_EXCL)
	if err != nil {
		return nil, err
	}
	// A file shared with a group gets the group of the directory, even without the setgid
	// bit. A user who is not in that group may not set it, and need not.
	if mode&0o070 != 0 {
		if gid, ok := host.GroupOf(filepath.Dir(path)); ok {
			_ = unix.Fchown(f.fd, -1, gid)
		}
	}
	if err := retry(func() error { return unix.Fchmod(f.fd, uint32(mode.Perm())) }); err != nil && !lacksPermissionBits(err) {
		_ = f.Close()
		return nil, err
	}
	return f, nil
}

// lacksPermissionBits reports whether a file system refuses to set the permissions of a file that
// this process has just created because it has no permissions, like a Windows disk under
// WSL 2. There all files have the mode that the mount options give.
func lacksPermissionBits(err error) bool {
	return errors.Is(err, unix.EPERM) || errors.Is(err, unix.EACCES) || errors.Is(err, errors.ErrUnsupported) || errors.Is(err, unix.EINVAL)
}

func opened(path string, flags int) (*File, error) {
	var fd int
	err := retry(func() (err error) {
		fd, err = unix.Open(path, flags|unix.O_NOFOLLOW|unix.O_CLOEXEC|unix.O_NONBLOCK|unix.O_NOCTTY, 0o600)
		return err
	})
	if err != nil {
		return nil, err
	}
	f := &File{sysFile: sysFile{fd: fd}, path: path}
	var st unix.Stat_t
	err = f.stat(&st)
	if err == nil && st.Mode&unix.S_IFMT != unix.S_IFREG {
		err = ErrNotFile
	}
	if err != nil {
		_ = f.Close()
		return nil, err
	}
	f.dev, f.ino = uint64(st.Dev), uint64(st.Ino) //nolint:unconvert // The types differ by platform.
	f.uid = st.Uid
	f.adaptToFileSystem(&st)
	return f, nil
}

// openExact opens a file for Exact.Lock. O_CREAT comes second, for the reason that Open gives, and for directories.
func openExact(path string, mode fs.FileMode, writable bool) (*File, error) {
	flags := unix.O_RDONLY | unix.O_CLOEXEC | unix.O_NONBLOCK | unix.O_NOCTTY
	if writable {
		flags |= unix.O_RDWR
	}
	f := &File{sysFile: sysFile{viaLink: true}, path: path}
	err := retry(func() (err error) {
		if f.fd, err = unix.Open(path, flags, 0); errors.Is(err, unix.ENOENT) {
			f.fd, err = unix.Open(path, flags|unix.O_CREAT, uint32(mode.Perm()))
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	var st unix.Stat_t
	if err := f.stat(&st); err != nil {
		_ = f.Close()
		return nil, err
	}
	f.dev = uint64(st.Dev) //nolint:unconvert,nolintlint // The types differ by platform.
	f.ino = uint64(st.Ino) //nolint:unconvert // The types differ by platform.
	f.adaptToFileSystem(&st)
	return f, nil
}

// Foreign reports whether the file belongs to a user other than this one and root.
func (f *File) Foreign() bool { return host.ForeignID(f.uid) }

// flock calls flock(2) with further flags.
func (f *File) flock(shared bool, flags int) error {
	how := unix.LOCK_EX
	if shared {
		how = unix.LOCK_SH
	}
	return retry(func() error { return unix.Flock(f.fd, how|flags) })
}

func (f *File) awaitLock(shared bool) error { return f.flock(shared, 0) }

func (f *File) tryLock(shared bool) (bool, error) {
	err := f.flock(shared, unix.LOCK_NB)
	if err != nil && errors.Is(err, unix.EWOULDBLOCK) {
		return false, nil
	}
	return err == nil, err
}

// noLocks reports whether err means that the file system has no locks.
func noLocks(err error) bool {
	return errors.Is(err, errors.ErrUnsupported) || errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENOLCK)
}

func (f *File) unlock() error { return retry(func() error { return unix.Flock(f.fd, unix.LOCK_UN) }) }
func (f *File) remove() error { return retry(func() error { return unix.Unlink(f.path) }) }
func (f *File) close() error  { return unix.Close(f.fd) }

// Verify returns nil while the path names this file, and otherwise an error that matches
// ErrRemoved. Any other error means that the result is unknown.
//
// The first call compares the inode at the path with this one. Later calls take a single
// fstat(2) as long as the inode is unchanged: the last unlink shows in the link count at
// once, and a rename or a new link in the ctime. Two changes within one tick of the file
// system's clock have the same ctime, so a ctime is trusted only if it was older than a
// tick when the path was compared; any later change then has a later one. (With a file
// server, that holds if its clock is not behind ours.) On a file system that counts in
// seconds, the path is compared each time. The rename of a parent directory does not show
// at all; see VerifyPath.
func (f *File) Verify() error {
	var st unix.Stat_t
	if err := f.stat(&st); err != nil {
		return fmt.Errorf("%w: %w", ErrRemoved, err) // The file server has forgotten it.
	}
	switch {
	case st.Nlink == 0:
		return ErrRemoved
	case f.verified && st.Ctim == f.ctime && st.Ctim.Nsec != 0:
		return nil
	}
	settled := olderThanTick(st.Ctim)
	if err := f.VerifyPath(); err != nil {
		return err
	}
	f.verified, f.ctime = settled, st.Ctim
	return nil
}

// VerifyPath is like Verify, but always compares the inode at the path.
func (f *File) VerifyPath() error {
	if f.OnNFS() {
		f.refreshPath()
	}
	var st unix.Stat_t
	stat := unix.Lstat
	if f.viaLink {
		stat = unix.Stat
	}
	err := retry(func() error { return stat(f.path, &st) })
	switch {
	case errors.Is(err, unix.ENOENT), errors.Is(err, unix.ENOTDIR), errors.Is(err, unix.ESTALE):
		return ErrRemoved
	case err != nil:
		return f.pathError("stat", err)
	case uint64(st.Dev) != f.dev || uint64(st.Ino) != f.ino: //nolint:unconvert // The types differ by platform.
		return ErrRemoved
	}
	return nil
}

// refreshPath makes the next lookup of the path see what other machines have done to its last name.
func (f *File) refreshPath() {
	dir, _ := filepath.Split(f.path) // filepath.Dir would resolve ".." by the text.
	host.Refresh(dir)
	if !f.viaLink {
		return
	}
	if target, err := filepath.EvalSymlinks(f.path); err == nil && target != f.path {
		host.Refresh(filepath.Dir(target))
	}
}

// Touch updates the file's times if it was last modified longer ago than age. Cleaners of
// temporary directories remove files by the time of the last write or, some, of the last
// read, even while they are locked. Errors are ignored: the next call tries again.
func (f *File) Touch(age time.Duration) {
	var st unix.Stat_t
	if f.stat(&st) != nil || time.Since(time.Unix(st.Mtim.Unix())) < age {
		return
	}
	b := []byte{0}
	_, _ = f.WriteAt(b, ScratchOffset)
	_, _ = f.ReadAt(b, 0)
}

// FD returns the descriptor.
func (f *File) FD() int { return f.fd }

// Size returns the size of the file.
func (f *File) Size() (int64, error) {
	var st unix.Stat_t
	err := f.stat(&st)
	return st.Size, f.pathError("stat", err)
}

func (f *File) stat(st *unix.Stat_t) error {
	return retry(func() error { return unix.Fstat(f.fd, st) })
}

func (f *File) pread(b []byte, off int64) (n int, err error) {
	err = retry(func() (err error) { n, err = unix.Pread(f.fd, b, off); return err })
	return n, err
}

func (f *File) pwrite(b []byte, off int64) (n int, err error) {
	err = retry(func() (err error) { n, err = unix.Pwrite(f.fd, b, off); return err })
	return n, err
}

// retry calls f again while a signal interrupts it. Some FUSE servers leak the kernel's
// internal number for that, 512 (ERESTARTSYS).
func retry(f func() error) error {
	for {
		if err := f(); err == nil || !errors.Is(err, unix.EINTR) && !errors.Is(err, unix.Errno(512)) {
			return err
		}
	}
}

// transient reports whether an error of open is worth a retry.
func transient(error) bool { return false }
