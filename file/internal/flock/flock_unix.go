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
	f, err := openRegular(path, unix.O_RDWR)
	if err == nil && f.hasSeveralNames() && f.hasForeignLinks() {
		_ = f.Close()
		return nil, ErrLinked
	}
	return f, err
}

// setInode records the identity of the open file.
func (f *File) setInode(st *unix.Stat_t) {
	f.dev = uint64(st.Dev) //nolint:unconvert,nolintlint // The types differ by platform.
	f.ino = uint64(st.Ino) //nolint:unconvert // The types differ by platform.
}

// sameInode reports whether st describes the open file.
func (f *File) sameInode(st *unix.Stat_t) bool {
	return uint64(st.Dev) == f.dev && uint64(st.Ino) == f.ino //nolint:unconvert // The types differ by platform.
}

// hasSeveralNames reports whether the file has several names.
func (f *File) hasSeveralNames() bool {
	var st unix.Stat_t
	return f.stat(&st) == nil && st.Nlink > 1
}

// hasForeignLinks reports whether the file has hard links that this package has not made. A shared file is created
// under a temporary name and then linked, and its creator may have died before removing that name. So such names
// are removed first.
func (f *File) hasForeignLinks() bool {
	dir, base := filepath.Split(f.path)
	files, err := os.ReadDir(dir)
	if err != nil {
		return f.hasSeveralNames()
	}
	for _, file := range files {
		if !strings.HasPrefix(file.Name(), base+TemporarySuffix) {
			continue
		}
		var st unix.Stat_t
		tmp := dir + file.Name()
		if unix.Lstat(tmp, &st) == nil && f.sameInode(&st) {
			_ = unix.Unlink(tmp)
		}
	}
	host.Refresh(f.path) // Another machine may have removed that name.
	return f.hasSeveralNames()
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

// createOnNFS creates a file on NFS, and leaves it closed.
//
// A private file is created without O_EXCL: before NFS 4.1, that flag gives the file the mode 0 for a moment, in
// which others would be refused. A shared file gets its mode under a temporary name, and is then linked to path.
// It is closed before the temporary name is removed. Otherwise NFS would only rename that name, and others would
// refuse the file for having two hard links.
func createOnNFS(path string, mode fs.FileMode, private bool) error {
	if private {
		return closeNew(openRegular(path, unix.O_RDWR|unix.O_CREAT))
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

// createAs creates a file that must not exist, and gives it mode whatever the umask.
func createAs(path string, mode fs.FileMode) (*File, error) {
	f, err := openRegular(path, unix.O_RDWR|unix.O_CREAT|unix.O_EXCL)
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
	err = retry(func() error { return unix.Fchmod(f.fd, uint32(mode.Perm())) })
	if err != nil && !lacksPermissionBits(err) {
		_ = f.Close()
		return nil, err
	}
	return f, nil
}

// lacksPermissionBits reports whether a file system refuses to set the permissions of a file that
// this process has just created because it has no permissions, like a Windows disk under
// WSL 2. There all files have the mode that the mount options give.
func lacksPermissionBits(err error) bool {
	denied := errors.Is(err, unix.EPERM) || errors.Is(err, unix.EACCES)
	unsupported := errors.Is(err, errors.ErrUnsupported) || errors.Is(err, unix.EINVAL)
	return denied || unsupported
}

// openRegular opens a regular file, and refuses any other kind. It follows no symbolic link at the end of the
// path, and does not block on a pipe.
func openRegular(path string, flags int) (*File, error) {
	var fd int
	err := retry(func() (err error) {
		fd, err = unix.Open(path, flags|unix.O_NOFOLLOW|unix.O_CLOEXEC|unix.O_NONBLOCK|unix.O_NOCTTY, 0o600)
		return err
	})
	if err != nil {
		return nil, err
	}
	f := &File{fd: fd, path: path}
	var st unix.Stat_t
	err = f.stat(&st)
	if err == nil && st.Mode&unix.S_IFMT != unix.S_IFREG {
		err = ErrNotFile
	}
	if err != nil {
		_ = f.Close()
		return nil, err
	}
	f.setInode(&st)
	f.uid = st.Uid
	f.adaptToFileSystem(&st)
	return f, nil
}

// openExact opens any kind of file, follows symbolic links, and creates a missing file. It tries without O_CREAT
// first, because Linux refuses that flag for a directory, and for another user's file in a sticky directory.
func openExact(path string, mode fs.FileMode, writable bool) (*File, error) {
	flags := unix.O_RDONLY | unix.O_CLOEXEC | unix.O_NONBLOCK | unix.O_NOCTTY
	if writable {
		flags |= unix.O_RDWR
	}
	f := &File{viaLink: true, path: path}
	err := retry(func() (err error) {
		f.fd, err = unix.Open(path, flags, 0)
		if errors.Is(err, unix.ENOENT) {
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
	f.setInode(&st)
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
	wholeSeconds := st.Ctim.Nsec == 0
	switch {
	case st.Nlink == 0:
		return ErrRemoved
	case f.verified && st.Ctim == f.ctime && !wholeSeconds:
		return nil
	}
	settled := olderThanTick(st.Ctim) // Any further change will get a later ctime.
	if err := f.VerifyPath(); err != nil {
		return err
	}
	f.verified = settled
	f.ctime = st.Ctim
	return nil
}

// VerifyPath looks up the path, and returns ErrRemoved unless it leads to this file. Any other error means that
// the result is unknown.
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
	case !f.sameInode(&st):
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
		err := f()
		if err == nil {
			return nil
		}
		interrupted := errors.Is(err, unix.EINTR) || errors.Is(err, unix.Errno(512))
		if !interrupted {
			return err
		}
	}
}

// transient reports whether an error of open is worth a retry.
func transient(error) bool { return false }
