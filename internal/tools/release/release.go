// Package release keeps main and every release installable.
//
// On main the modules require each other at the pseudo-version of an earlier commit, their
// pin, so that the go command gets each of them by its import path. No go.mod replaces
// anything, because go install refuses that; go.work replaces the pins by the folders, so
// that the workspace builds what is in them. [Pin] writes the pins, and [Check] reports
// when they are outdated.
//
// A release is one commit beside main, on which the modules require each other at
// its version; it gets one tag for each module. The files of main stay as they are, and
// nothing is pushed.
package release

import (
	"bytes"
	"fmt"
	"os/exec"
	"path"
	"slices"
	"strings"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/semver"
)

// unpublished are the modules of the workspace that nobody else may require.
var unpublished = []string{"examples", "internal"}

// A Module is a published module.
type Module struct {
	Dir  string // in the repository, with slashes: "core"
	Path string // its import path
}

// Tag returns the tag that publishes the module at a version.
func (m Module) Tag(version string) string { return m.Dir + "/" + version }

// PushOrder divides the tags of a release into those to push together and the one
// to push after them, alone: that of core, at which the workflow "release" starts.
// GitHub starts none for a push of more than three tags.
// https://docs.github.com/en/actions/reference/workflows-and-actions/events-that-trigger-workflows#push
func PushOrder(tags []string) (first []string, last string) {
	for _, tag := range tags {
		if strings.HasPrefix(tag, "core/") {
			last = tag
		} else {
			first = append(first, tag)
		}
	}
	return first, last
}

// Modules returns the published modules of the repository at root, as its
// go.work lists them.
func Modules(root string) ([]Module, error) {
	all, err := workspace(root)
	return slices.DeleteFunc(all, func(m Module) bool { return slices.Contains(unpublished, m.Dir) }), err
}

// workspace returns all modules that go.work lists.
func workspace(root string) ([]Module, error) {
	work, err := readWork(root)
	if err != nil {
		return nil, err
	}
	var all []Module
	for _, use := range work.Use {
		dir := path.Clean(use.Path)
		mod, err := readMod(root, dir)
		if err != nil {
			return nil, err
		}
		all = append(all, Module{Dir: dir, Path: mod.Module.Mod.Path})
	}
	return all, nil
}

// CheckVersion returns an error unless version can be the next one of modules
// whose paths have no major-version suffix.
func CheckVersion(version string) error {
	switch {
	case !semver.IsValid(version) || semver.Canonical(version) != version:
		return fmt.Errorf("version %q is not of the form v1.2.3", version)
	case semver.Major(version) != "v0" && semver.Major(version) != "v1":
		return fmt.Errorf("version %s needs import paths that end in /%s", version, semver.Major(version))
	}
	return nil
}

// Commit makes the release commit on top of the HEAD of the repository at root,
// whose work tree must be clean, tags it once for each module, and leaves the
// work tree and the branch as they were. It returns the tags.
func Commit(root, version string) ([]string, error) {
	if err := CheckVersion(version); err != nil {
		return nil, err
	}
	modules, err := Modules(root)
	if err != nil {
		return nil, err
	}
	if dirty, err := git(root, "status", "--porcelain"); err != nil {
		return nil, err
	} else if dirty != "" {
		return nil, fmt.Errorf("the work tree is not clean; commit or remove this first:\n%s", dirty)
	}
	before, err := git(root, "rev-parse", "--abbrev-ref", "HEAD")
	if before == "HEAD" { // It is detached.
		before, err = git(root, "rev-parse", "HEAD")
	}
	if err != nil {
		return nil, err
	}
	if _, err := git(root, "checkout", "--quiet", "--detach"); err != nil {
		return nil, err
	}
	tags, err := commit(root, version, modules)
	if _, back := git(root, "checkout", "--quiet", "--force", before); err == nil {
		err = back
	}
	return tags, err
}

func commit(root, version string, modules []Module) ([]string, error) {
	at := make(map[string]string)
	for _, m := range modules {
		at[m.Path] = version
	}
	if err := requireAt(root, at); err != nil {
		return nil, err
	}
	if _, err := git(root, "commit", "--quiet", "--all", "-m", "Release "+version); err != nil {
		return nil, err
	}
	var tags []string
	for _, m := range modules {
		tag := m.Tag(version)
		if _, err := git(root, "tag", "-a", "-m", "Release "+version, tag); err != nil {
			return tags, err
		}
		tags = append(tags, tag)
	}
	return tags, nil
}

// showMod returns the go.mod that the module in a folder has at a commit.
func showMod(root, commit, dir string) (*modfile.File, error) {
	data, err := git(root, "show", commit+":"+dir+"/go.mod")
	if err != nil {
		return nil, err
	}
	return modfile.Parse(dir+"/go.mod", []byte(data), nil)
}

// git runs git in root and returns what it prints.
func git(root string, args ...string) (string, error) {
	cmd := exec.Command("git", args...)
	cmd.Dir = root
	return run(cmd)
}

// run runs a command and returns what it prints, without spaces around it.
func run(cmd *exec.Cmd) (string, error) {
	var out, bad bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &bad
	if err := cmd.Run(); err != nil {
		return "", fmt.Errorf("%s: %w: %s", strings.Join(cmd.Args[:2], " "), err, strings.TrimSpace(bad.String()))
	}
	return strings.TrimSpace(out.String()), nil
}
