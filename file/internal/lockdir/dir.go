// Package lockdir is the directory of a provider: it creates the directory, checks that
// other users cannot tamper with it, names and opens its files, and adds remedies to errors.
// It also has the two files that are not lock files: the high-water file and the value of a lock.
package lockdir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/distlock/distlock-go/file/internal/flock"
	"github.com/distlock/distlock-go/file/internal/host"
)

// MaxRetries bounds how often an operation starts over because a file was removed under it.
const MaxRetries = 1000

// A Dir is the directory with the lock files.
type Dir struct {
	Path       string
	Mode       fs.FileMode // of files
	SingleHost bool
	FSType     func(path string) string                 // host.Remote, except in tests
	Mount      func(path string) (kind, options string) // host.Mount, except in tests
	CloseIdle  func() bool                              // closes idle files, and reports whether there were any

	local atomic.Bool // see IsLocal

	mu     sync.Mutex
	ready  bool   // Prepare has succeeded, and Invalidate was not called since
	remote string // the type of network file system that it is on, or ""
}

// Prepare creates the directory if it is missing, and checks that it can be trusted. It
// returns the type of network file system that the directory is on, or "".
func (d *Dir) Prepare() (remote string, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.ready {
		return d.remote, nil
	}
	for range MaxRetries { // Others may create or remove it at the same time.
		err = d.mkdirAll(d.Path)
		if err == nil {
			err = d.check()
		}
		if !errors.Is(err, fs.ErrNotExist) {
			break
		}
		d.Refresh()
	}
	if err != nil {
		return "", err
	}
	d.remote = d.FSType(d.Path)
	d.ready = true
	d.local.Store(d.remote == "")
	return d.remote, nil
}

// IsLocal reports whether Prepare has found the directory on a local disk. It never blocks.
func (d *Dir) IsLocal() bool { return d.local.Load() }

// Refresh must precede a look at which files exist; see host.Refresh.
func (d *Dir) Refresh() {
	if !d.IsLocal() {
		host.Refresh(d.Path)
	}
}

// ErrLocalLocks is file.ErrLocalLocks.
var ErrLocalLocks = errors.New("its locks exclude nobody on other machines")

// LocalLocks returns an error if the directory is on a network file system whose locks stay on this
// machine, unless the user has said that there is no other.
func (d *Dir) LocalLocks() error {
	if d.SingleHost || d.Remote() == "" {
		return nil
	}
	_, options := d.Mount(d.Path)
	if option := host.LocalLockOption(options); option != "" {
		return fmt.Errorf("%s: %w: it is mounted with %s (mount it without that option, or, %s)", d.Path, ErrLocalLocks, option, SingleHostRemedy)
	}
	return nil
}

// Remote is like Prepare, but returns "" if the directory is unusable.
func (d *Dir) Remote() string {
	remote, _ := d.Prepare()
	return remote
}

// Invalidate makes the next Prepare check the directory again.
func (d *Dir) Invalidate() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.ready = false
}

// Join returns the path of a file of the directory.
func (d *Dir) Join(name string) string { return filepath.Join(d.Path, name) }

// Missing reports whether it is certain that the directory has no file of that name.
func (d *Dir) Missing(name string) bool {
	_, err := os.Lstat(d.Join(name))
	return errors.Is(err, fs.ErrNotExist)
}

// Open opens a file, and creates it and the directory if they are missing. Others may
// remove both at the same time.
func (d *Dir) Open(name string) (f *flock.File, err error) {
	for range MaxRetries {
		_, err = d.Prepare()
		if err != nil {
			return nil, err
		}
		f, err = flock.Open(d.Join(name), d.Mode)
		if errors.Is(err, fs.ErrNotExist) { // The directory was removed.
			d.Invalidate()
			continue
		}
		if Exhausted(err) && d.CloseIdle() { // Closing idle files has freed descriptors.
			continue
		}
		break
	}
	if err == nil && f.Remote() != "" && d.IsLocal() { // A volume was mounted over the directory since.
		d.Invalidate()
		if _, err := d.Prepare(); err != nil {
			_ = f.Close()
			return nil, err
		}
	}
	return d.checkOwner(f, err)
}

// OpenExisting opens a file that must exist.
func (d *Dir) OpenExisting(name string) (*flock.File, error) {
	return d.checkOwner(flock.OpenExisting(d.Join(name)))
}

// TryLock is like flock.File.TryLock, and also recognizes a conflict on SMB.
func (d *Dir) TryLock(f *flock.File, shared bool) (bool, error) {
	ok, err := f.TryLock(shared)
	if d.IsConflict(err) {
		return false, nil
	}
	return ok, err
}

// IsLocked finds out whether another open of f has a lock, by locking f for a moment.
func (d *Dir) IsLocked(f *flock.File) (bool, error) {
	free, err := d.TryLock(f, false)
	if free {
		err = f.Unlock()
		f.Notify() // A waiter may have found the file locked by us.
	}
	return !free && err == nil, err
}

// IsConflict reports whether an error only means that another open of the file has the lock.
// The locks of an SMB server also keep others from reading and writing the file, and Linux
// returns EACCES for that ("CIFS details" in flock(2)). Elsewhere EACCES is about permissions.
func (d *Dir) IsConflict(err error) bool {
	return err != nil && errors.Is(err, fs.ErrPermission) && d.MandatoryLocks()
}

// MandatoryLocks reports whether the locks are those of an SMB server.
func (d *Dir) MandatoryLocks() bool { return d.Remote() == "SMB" }

// mkdirAll creates the directory and its parents if they are missing. All get the same
// permissions: whoever may use the files must be able to reach them, and whoever may rename
// a parent could end any hold.
func (d *Dir) mkdirAll(path string) error {
	err := os.Mkdir(path, 0o700)
	parent := filepath.Dir(path)
	if errors.Is(err, fs.ErrNotExist) && parent != path {
		err = d.mkdirAll(parent)
		if err == nil {
			err = os.Mkdir(path, 0o700)
		}
	}
	if errors.Is(err, fs.ErrExist) {
		_, err = statDir(path)
		return err
	}
	if err != nil {
		return err
	}
	err = d.checkParentOwner(parent)
	if err == nil {
		err = d.setPermissions(path)
	}
	if err != nil {
		_ = os.Remove(path)
	}
	return err
}

// checkParentOwner keeps root from creating a private directory inside that of another user, who could never use
// it. That applies only if root seems to act for the user: it runs by sudo, or the parent is in $HOME.
func (d *Dir) checkParentOwner(parent string) error {
	home, err := os.UserHomeDir()
	inHome := err == nil && strings.HasPrefix(parent+"/", filepath.Clean(home)+"/")
	if !d.private() || os.Geteuid() != 0 {
		return nil
	}
	actsForUser := inHome || os.Getenv("SUDO_UID") != ""
	if !actsForUser {
		return nil
	}
	info, err := os.Stat(parent)
	if err != nil {
		return err
	}
	if user, foreign := host.Foreign(info); foreign {
		return unsafeError(parent, "it belongs to %s, and this process is root's; use a directory of root (after sudo, by sudo -H)", user)
	}
	return nil
}

// setPermissions gives a new directory the permissions that match those of the files,
// whatever the umask. It keeps the setgid bit.
func (d *Dir) setPermissions(path string) error {
	search := (d.Mode & 0o444) >> 2 // Whoever may read the files may enter the directory.
	perm := d.Mode | search
	if perm == 0o700 {
		return nil // The directory was created with these.
	}
	if perm&worldWritable != 0 { // All users may write, but must not remove each other's files.
		perm |= fs.ModeSticky
	}
	// If the parent is restricted to a group, the new directory is for that group too.
	if gid, ok := host.GroupOf(filepath.Dir(path)); ok {
		_ = os.Chown(path, -1, gid) // A user who is not in the group may not do this, and need not.
	}
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	err = os.Chmod(path, perm|info.Mode()&fs.ModeSetgid)
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, errors.ErrUnsupported) {
		err = nil // This file system has no permissions; check judges the result.
	}
	return err
}

// check refuses a directory from which others could remove files: they could end any hold,
// and cause two holders.
//
// With a private mode, others are all users but this one and root. They must not own the
// directory; checkParents has the rules for its path. With a mode for a group or for all, the
// users have agreed on who owns the directory.
func (d *Dir) check() error {
	info, err := statDir(d.Path)
	if err != nil || runtime.GOOS == "windows" {
		return err
	}
	if m := info.Mode(); worldRemovable(m) {
		if d.FSType(d.Path) == "SMB" {
			return unsafeError(d.Path, "anybody can remove files from it (mode %v, by the mount option dir_mode), and %s", m, SMBWarning)
		}
		return unsafeError(d.Path, "anybody can remove files from it (mode %v); take that right away with chmod o-w, or protect the files with chmod +t", m)
	}
	if !d.private() {
		return nil
	}
	if user, foreign := host.Foreign(info); foreign {
		return unsafeError(d.Path, "it belongs to %s, who could remove a lock that is held; %s", user, d.ownerRemedy())
	}
	return d.checkParents()
}

// ownerRemedy says what to do about a directory or a file of another user.
func (d *Dir) ownerRemedy() string {
	if d.FSType(d.Path) == "NFS" {
		return "set Options.Mode to 0660 (mode=0660 in a URL) if the server stores your files under that user, " +
			"as with root_squash, all_squash or an EFS access point; otherwise " + ownDirRemedy
	}
	return ownDirRemedy
}

// worldRemovable reports whether anybody can remove files from a directory with that mode.
func worldRemovable(m fs.FileMode) bool { return m&worldWritable != 0 && m&fs.ModeSticky == 0 }

// private reports whether the files are for this user alone.
func (d *Dir) private() bool { return d.Mode&0o077 == 0 }

// checkOwner passes on the result of an open, unless files are private and this one belongs
// to another user, who could remove it or keep it locked. In that case it closes the file.
func (d *Dir) checkOwner(f *flock.File, err error) (*flock.File, error) {
	if err != nil || !d.private() || !f.Foreign() {
		return f, err
	}
	defer f.Close()
	user := "another user"
	if info, err := os.Lstat(f.Path()); err == nil {
		user, _ = host.Owners(info)
	}
	return nil, unsafeError(f.Path(), "it belongs to %s; remove it, or %s", user, d.ownerRemedy())
}

// sync makes the creation of a file durable, as far as the file system can.
func (d *Dir) sync() {
	if f, err := os.Open(d.Path); err == nil {
		_ = f.Sync()
		_ = f.Close()
	}
}

func statDir(path string) (fs.FileInfo, error) {
	info, err := os.Stat(path)
	if err == nil && !info.IsDir() {
		err = &fs.PathError{Op: "open", Path: path, Err: errNotDir}
	}
	return info, err
}
