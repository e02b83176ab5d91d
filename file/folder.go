package file

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"sync"

	"github.com/distlock/distlock-go/file/internal/flock"
	"github.com/distlock/distlock-go/file/internal/host"
)

// A folder is the directory with the lock files.
type folder struct {
	path       string
	mode       fs.FileMode // of files
	singleHost bool
	kind       func(path string) string                 // host.Remote; tests have others
	mount      func(path string) (kind, options string) // host.Mount; tests have others

	mu     sync.Mutex
	ready  bool
	remote string // the kind of network file system it is on, or ""
}

// use makes the directory unless it is there, and checks that it can be trusted.
// It returns the kind of network file system that it is on, or "".
func (d *folder) use() (remote string, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.ready {
		return d.remote, nil
	}
	for range attempts {
		if err = d.make(d.path); err == nil {
			err = d.check()
		}
		if !errors.Is(err, fs.ErrNotExist) {
			break // Others may make it or remove it at the same time.
		}
	}
	if err != nil {
		return "", err
	}
	remote = d.kind(d.path)
	if remote != "" && !d.singleHost {
		_, options := d.mount(d.path)
		if option := host.LocalLockOption(options); option != "" {
			return "", d.refuse(d.path, "it is mounted with %s, so its locks exclude nobody on other machines; mount it without that option, or, %s", option, singleHost)
		}
	}
	d.remote, d.ready = remote, true
	return d.remote, nil
}

// singleHost is what to do about a mount whose locks stay on one machine.
const singleHost = "if only one machine uses it, set Options.SingleHost, which is single_host=true in a URL"

// tryLock locks a file of the directory, as flock.File.TryLock does.
func (d *folder) tryLock(f *flock.File, shared bool) (bool, error) {
	ok, err := f.TryLock(shared)
	if d.denied(err) {
		return false, nil
	}
	return ok, err
}

// denied reports whether an error only says that another open file has the lock. On SMB the
// locks are those of the server, which keep everybody else from reading and writing what is
// locked, too; Linux answers EACCES ("CIFS details" in flock(2)). Elsewhere that is a matter
// of rights.
func (d *folder) denied(err error) bool {
	return err != nil && errors.Is(err, fs.ErrPermission) && d.mandatory()
}

// mandatory reports whether locks are those of an SMB server.
func (d *folder) mandatory() bool {
	remote, err := d.use()
	return err == nil && remote == "SMB"
}

// missing makes the next use look again, because a file could not be made.
func (d *folder) missing() {
	d.mu.Lock()
	d.ready = false
	d.mu.Unlock()
}

// make makes the directory unless it is there, and those above it: all with the same
// permissions, because who may use the files must reach them, and who may rename a
// directory above could end any hold.
func (d *folder) make(path string) error {
	err := os.Mkdir(path, 0o700)
	above := filepath.Dir(path)
	if errors.Is(err, fs.ErrNotExist) && above != path {
		if err = d.make(above); err == nil {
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
	if err = d.intrudes(above); err == nil {
		err = d.share(path)
	}
	if err != nil {
		_ = os.Remove(path)
	}
	return err
}

// intrudes refuses to make a private directory among the files of another user, which only
// root can do: that user could never use it. Some ways to become root keep HOME.
func (d *folder) intrudes(above string) error {
	info, err := os.Stat(above)
	if err != nil || !d.private() || os.Geteuid() != 0 {
		return err
	}
	if user, foreign := host.Foreign(info); foreign {
		return d.refuse(above, "it belongs to %s, and this process is root's; use a directory of root (after sudo, by sudo -H)", user)
	}
	return nil
}

// share gives a new directory its permissions, whatever the umask. It keeps the bit by which
// what is made in it belongs to its group.
func (d *folder) share(path string) error {
	perm := d.perm()
	if perm == 0o700 {
		return nil
	}
	if gid, ok := host.GroupOf(filepath.Dir(path)); ok {
		_ = os.Chown(path, -1, gid) // Whoever is not in the group may not, and need not.
	}
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	err = os.Chmod(path, perm|info.Mode()&fs.ModeSetgid)
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, errors.ErrUnsupported) {
		err = nil // There are no permissions on this file system; check sees what there is.
	}
	return err
}

// perm returns the permissions of the directory that go with those of its files.
func (d *folder) perm() fs.FileMode {
	perm := d.mode | d.mode&0o444>>2
	if perm&0o002 != 0 {
		perm |= fs.ModeSticky
	}
	return perm
}

// check refuses a directory from which others could remove files: they could end any
// hold, and let two in.
//
// With a mode that is private, others are all but this user and root. The directory must
// not be theirs, and they must not be able to put another one in its place, as the owner
// of a directory above can, or a group that may write to one: whoever is the first to make
// one in /tmp owns it, and the sticky bit does not keep an owner from removing what is in
// it. With a mode for a group or for all, whose directory it is was agreed upon.
func (d *folder) check() error {
	info, err := statDir(d.path)
	if err != nil || runtime.GOOS == "windows" {
		return err
	}
	if m := info.Mode(); open(m) {
		return d.refuse(d.path, "anybody can remove files from it (mode %v); take that right away with chmod o-w, or protect the files with chmod +t", m)
	}
	if !d.private() {
		return nil
	}
	if user, foreign := host.Foreign(info); foreign {
		return d.refuse(d.path, "it belongs to %s, who could remove a lock that is held; %s", user, ownDir)
	}
	return d.checkPath(d.path, maxLinks)
}

// maxLinks bounds how many symbolic links in a row checkPath follows, as the kernel does.
const maxLinks = 40

// checkPath checks every directory and symbolic link on the way to path, and on the way to
// what those links lead to.
func (d *folder) checkPath(path string, links int) error {
	for ; ; path = filepath.Dir(path) {
		if err := d.checkStep(path, links); err != nil || path == filepath.Dir(path) {
			return err
		}
	}
}

// checkStep refuses a directory or a link by which somebody else could put another
// directory in the place of the one with the locks.
func (d *folder) checkStep(path string, links int) error {
	info, err := os.Lstat(path)
	if err != nil {
		return nil //nolint:nilerr // A sandbox may hide what is above.
	}
	const replace = "could put another directory in its place"
	if user, foreign := host.Foreign(info); foreign && !fixedLink(path, info) {
		return d.refuse(d.path, "%s belongs to %s, who "+replace+"; %s", path, user, ownDir)
	}
	switch m := info.Mode(); {
	case m&fs.ModeSymlink != 0:
		target, err := os.Readlink(path)
		if err != nil || links == 0 {
			return err
		}
		if !filepath.IsAbs(target) {
			parent, err := filepath.EvalSymlinks(filepath.Dir(path))
			if err != nil {
				return err
			}
			target = filepath.Join(parent, target)
		}
		return d.checkPath(filepath.Clean(target), links-1)
	case open(m):
		return d.refuse(d.path, "anybody "+replace+", because %s has mode %v; "+
			"take that right away with chmod o-w, or protect what is in it with chmod +t", path, m)
	case m&0o020 != 0 && m&fs.ModeSticky == 0:
		if group, foreign := host.ForeignGroup(info); foreign && !belowPrivateDir(path) {
			return d.refuse(d.path, "the group %s could remove or replace it, because %s has mode %v; "+
				"take that right away with chmod g-w, protect what is in it with chmod +t, or %s", group, path, m, ownDir)
		}
	}
	return nil
}

// fixedLink reports whether path is a symbolic link in a directory that only the owner of that
// directory may write. The owner of the link cannot change it then.
func fixedLink(path string, info fs.FileInfo) bool {
	if info.Mode()&fs.ModeSymlink == 0 {
		return false
	}
	dir, err := os.Stat(filepath.Dir(path))
	return err == nil && dir.Mode()&0o022 == 0
}

// belowPrivateDir reports whether a directory above path lets only its owner through, as many
// home directories do. Then no group can reach path. An ACL that lets somebody through shows in
// the bits of the group.
func belowPrivateDir(path string) bool {
	path, err := filepath.EvalSymlinks(path)
	for err == nil && path != filepath.Dir(path) {
		path = filepath.Dir(path)
		if info, err := os.Stat(path); err == nil && info.Mode()&0o011 == 0 {
			return true
		}
	}
	return false
}

// open reports whether anybody can remove what is in a directory of that mode.
func open(m fs.FileMode) bool { return m&0o002 != 0 && m&fs.ModeSticky == 0 }

// private reports whether the files are for this user alone.
func (d *folder) private() bool { return d.mode&0o077 == 0 }

func (d *folder) refuse(path, format string, args ...any) error {
	return &fs.PathError{Op: "open", Path: path, Err: fmt.Errorf("%w: "+format, append([]any{errUnsafe}, args...)...)}
}

var errUnsafe = errors.New("it is not safe")

// ownDir is what to do about a directory or a file that is somebody else's.
const ownDir = "use a directory of your own or, to share this one, set Options.Mode (mode=0660 in a URL) to 0o660 for a group, in all the processes"

// own returns the file, unless it belongs to somebody else though files are private. It
// closes the file then: its owner could remove it, or keep it locked.
func (d *folder) own(f *flock.File) (*flock.File, error) {
	if !d.private() || !f.Foreign() {
		return f, nil
	}
	defer f.Close()
	user := "another user"
	if info, err := os.Lstat(f.Path()); err == nil {
		if its, foreign := host.Foreign(info); foreign {
			user = its
		}
	}
	return nil, d.refuse(f.Path(), "it belongs to %s; remove it, or %s", user, ownDir)
}

// sync makes it durable that a file was made, as far as the file system can do that.
func (d *folder) sync() {
	if f, err := os.Open(d.path); err == nil {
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

var errNotDir = errors.New("it is not a directory; remove it, or use another directory")
