// Command apidiff fails if the work tree's API would break a program that was written against a
// release: the last tag of a module, or a commit that counts as released. Versions before v1 are
// no exception. It runs in the root of a full clone, and reads the releases from there.
//
//	apidiff [-newest]
package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path"
	"slices"
	"strings"

	"golang.org/x/exp/apidiff"
	"golang.org/x/mod/semver"
	"golang.org/x/tools/go/packages"

	"github.com/distlock/distlock-go/internal/tools/release"
)

func main() {
	newest := flag.Bool("newest", false, "compare only with the last tags and the newest released commit")
	flag.Parse()
	commits := release.Commits()
	if *newest {
		commits = commits[:1]
	}
	if err := check(".", commits, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "apidiff:", err)
		os.Exit(1)
	}
}

// check compares the work tree at root with the last tags and the commits, and returns all breaks.
func check(root string, commits []string, log io.Writer) error {
	tags, err := lastTags(root)
	if err != nil {
		return err
	}
	current, err := load(root)
	if err != nil {
		return err
	}
	var breaks []error
	for _, revision := range slices.Concat(tags, commits) {
		old, err := loadRevision(root, revision)
		if err != nil {
			return fmt.Errorf("reading %s: %w", revision, err)
		}
		before := len(breaks)
		for _, change := range apidiff.ModuleChanges(old, current).Changes {
			if !change.Compatible {
				breaks = append(breaks, fmt.Errorf("incompatible with %s: %s", revision, change.Message))
			}
		}
		fmt.Fprintf(log, "apidiff %s: %d packages, %d breaks\n", revision, len(old.Packages), len(breaks)-before)
	}
	return errors.Join(breaks...)
}

// lastTags returns the highest version tag of each module, but only one tag for each commit.
func lastTags(root string) ([]string, error) {
	out, err := git(root, "tag", "--list", "*/v*")
	if err != nil {
		return nil, err
	}
	all := strings.Fields(out)
	slices.SortStableFunc(all, func(a, b string) int { return semver.Compare(path.Base(b), path.Base(a)) })
	var tags []string
	modules := make(map[string]bool)
	commits := make(map[string]bool)
	for _, tag := range all {
		module, version := path.Split(tag)
		if modules[module] || !semver.IsValid(version) {
			continue
		}
		modules[module] = true
		commit, err := git(root, "rev-parse", tag+"^{commit}")
		if err != nil {
			return nil, err
		}
		if !commits[commit] {
			commits[commit] = true
			tags = append(tags, tag)
		}
	}
	return tags, nil
}

// loadRevision returns the API at a tag or a commit.
func loadRevision(root, revision string) (*apidiff.Module, error) {
	dir, err := os.MkdirTemp("", "distlock-apidiff-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	if _, err := git(root, "clone", "--quiet", "--shared", "--no-checkout", ".", dir); err != nil {
		return nil, err
	}
	if _, err := git(dir, "switch", "--quiet", "--detach", revision); err != nil {
		return nil, fmt.Errorf("%w (a shallow clone needs git fetch --unshallow)", err)
	}
	return load(dir)
}

// load returns the packages that users can import from the workspace at root. All published
// modules count as one, so that the removal of a module is a break too.
func load(root string) (*apidiff.Module, error) {
	modules, err := release.Modules(root)
	if err != nil {
		return nil, err
	}
	var patterns []string
	for _, m := range modules {
		patterns = append(patterns, "./"+m.Dir+"/...")
	}
	found, err := packages.Load(&packages.Config{Mode: packages.NeedName | packages.NeedTypes, Dir: root}, patterns...)
	if err != nil {
		return nil, err
	}
	api := &apidiff.Module{Path: "github.com/distlock/distlock-go"}
	for _, p := range found {
		if len(p.Errors) > 0 {
			return nil, p.Errors[0]
		}
		if p.Name != "main" && !strings.Contains(p.PkgPath+"/", "/internal/") {
			api.Packages = append(api.Packages, p.Types)
		}
	}
	if len(api.Packages) == 0 {
		return nil, errors.New("the workspace has no public package")
	}
	return api, nil
}

func git(dir string, args ...string) (string, error) {
	cmd := exec.Command("git", args...)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	text := strings.TrimSpace(string(out))
	if err != nil {
		return "", fmt.Errorf("git %s: %w: %s", args[0], err, text)
	}
	return text, nil
}
