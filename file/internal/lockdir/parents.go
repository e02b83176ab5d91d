package lockdir

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"

	"github.com/distlock/distlock-go/file/internal/host"
)

// Permission bits.
const (
	groupWritable = 0o020
	worldWritable = 0o002
)

// checkParents refuses a private directory that any user could have prepared or could replace.
// Whoever first creates a directory in /tmp owns it, and the sticky bit does not keep an owner
// from renaming it.
func (d *Dir) checkParents() error {
	resolved, err := filepath.EvalSymlinks(d.Path)
	if err != nil {
		return err
	}
	// The mode of a symbolic link means nothing, so modes are checked on the resolved path.
	for _, s := range steps(resolved, 0) {
		if worldRemovable(s.info.Mode()) {
			return unsafeError(d.Path, "%s", s.risk())
		}
	}
	for _, s := range steps(d.Path, maxLinks) {
		user, foreign := host.Foreign(s.info)
		if foreign && s.parentMode()&worldWritable != 0 {
			return unsafeError(d.Path, "%s belongs to %s, who could put another directory in its place, and anybody could have created it; %s", s.path, user, ownDirRemedy)
		}
	}
	return nil
}

// ParentRisk says who else could replace a private directory, or returns "". That is no reason to
// refuse it: an administrator has chosen these users, and they would have to do it on purpose.
//
// onVolume is true if the only risk is a group that may be no more than the fsGroup of this container.
func (d *Dir) ParentRisk() (risk string, onVolume bool) {
	if !d.private() || runtime.GOOS == "windows" {
		return "", false
	}
	for _, s := range steps(d.Path, maxLinks) {
		found := s.risk()
		if found == "" {
			continue
		}
		if !s.looksLikeVolume() {
			return found, false
		}
		risk = found
	}
	return risk, risk != ""
}

// A step is a directory or a symbolic link on the path of the lock directory.
type step struct {
	path string
	info fs.FileInfo
}

// maxLinks bounds how many symbolic links in a row are followed, as in the kernel.
const maxLinks = 40

// steps returns path and all its parents. For each symbolic link among them it adds the target and its parents,
// following at most that many links in a row. It leaves out what it cannot read, because a sandbox may hide the
// parents.
func steps(path string, links int) (all []step) {
	for ; ; path = filepath.Dir(path) {
		if info, err := os.Lstat(path); err == nil {
			all = append(all, step{path, info})
		}
		if target, err := os.Readlink(path); err == nil && links > 0 {
			if !filepath.IsAbs(target) {
				parent, _ := filepath.EvalSymlinks(filepath.Dir(path))
				target = filepath.Join(parent, target)
			}
			all = append(all, steps(filepath.Clean(target), links-1)...)
		}
		if path == filepath.Dir(path) {
			return all
		}
	}
}

// risk says who could replace the lock directory through s, and the remedy, or returns "".
func (s step) risk() string {
	const replace = "could put another directory in its place"
	m := s.info.Mode()
	if worldRemovable(m) && m.IsDir() {
		return fmt.Sprintf("anybody "+replace+", because %s has mode %v; "+
			"take that right away with chmod o-w, or protect what is in it with chmod +t", s.path, m)
	}
	if user, foreign := host.Foreign(s.info); foreign && s.ownerCanChange() {
		return fmt.Sprintf("%s belongs to %s, who "+replace+"; %s", s.path, user, ownDirRemedy)
	}
	groupCanRemove := m.IsDir() && m&groupWritable != 0 && m&fs.ModeSticky == 0
	if groupCanRemove {
		if group, foreign := host.ForeignGroup(s.info); foreign && !BelowPrivateDir(s.path) {
			return fmt.Sprintf("the group %s could remove or replace it, because %s has mode %v; "+
				"take that right away with chmod g-w, protect what is in it with chmod +t, or %s", group, s.path, m, ownDirRemedy)
		}
	}
	return ""
}

// looksLikeVolume reports whether s is as Kubernetes leaves each directory of a volume with fsGroup: it has the setgid
// bit, and besides its owner only a group of this process may write to it.
func (s step) looksLikeVolume() bool {
	m := s.info.Mode()
	_, foreign := host.Foreign(s.info)
	return m&fs.ModeSetgid != 0 && m&worldWritable == 0 && !foreign && host.InGroup(s.info)
}

// ownerCanChange reports whether the owner of s can change where the path leads. The owner of a symbolic link
// can do that only by writing to the directory that contains the link.
func (s step) ownerCanChange() bool {
	return s.info.Mode().IsDir() || s.parentMode()&(groupWritable|worldWritable) != 0
}

// parentMode returns the mode of the directory that contains s, or 0 if that is hidden.
func (s step) parentMode() fs.FileMode {
	info, err := os.Stat(filepath.Dir(s.path))
	if err != nil {
		return 0
	}
	return info.Mode()
}

// BelowPrivateDir reports whether a parent of path can be entered only by its owner, like
// many home directories. Then no group can reach path. An ACL that admits somebody shows
// in the group bits.
func BelowPrivateDir(path string) bool {
	path, err := filepath.EvalSymlinks(path)
	for err == nil && path != filepath.Dir(path) {
		path = filepath.Dir(path)
		if info, err := os.Stat(path); err == nil && info.Mode()&0o011 == 0 {
			return true
		}
	}
	return false
}
