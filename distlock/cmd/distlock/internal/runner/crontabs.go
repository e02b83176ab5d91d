package runner

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/crontab"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
)

// A crontabSet has what is in force of each file of a runner. A fault of one file changes no other.
type crontabSet struct {
	parse func(path, text string) (*crontab.File, error)
	files map[string]*crontabFile // by path

	// The result of the previous merge.
	previousLines  []crontab.Job
	previousOwners map[string]string // see chooseOwners
}

// A crontabFile is the last good version of one file.
type crontabFile struct {
	crontab.File
	text    string  // from which File was parsed
	fault   error   // why a later version was refused, or nil
	refused version // that version
}

func newCrontabSet(parse func(path, text string) (*crontab.File, error)) *crontabSet {
	return &crontabSet{parse: parse, files: make(map[string]*crontabFile)}
}

// paths returns those of all files, in order.
func (c *crontabSet) paths() []string { return slices.Sorted(maps.Keys(c.files)) }

// versions returns the texts that are in force.
func (c *crontabSet) versions() versions {
	all := make(versions, len(c.files))
	for path, f := range c.files {
		all[path] = version{text: f.text}
	}
	return all
}

// has reports whether loading the version would change nothing.
func (c *crontabSet) has(path string, v version) bool {
	f := c.files[path]
	if f == nil {
		return v.removed
	}
	if f.fault == nil {
		return v == version{text: f.text}
	}
	if v != f.refused {
		return false
	}
	_, err := c.parse(path, v.text) // A directory server may know the user by now.
	return err != nil || v.problem != "" || seemsCutOff(v.text, f.text)
}

// faultyFileHas reports whether a version that was refused contains the text.
func (c *crontabSet) faultyFileHas(text string) bool {
	for _, f := range c.files {
		if f.fault != nil && strings.Contains(f.refused.text, text) {
			return true
		}
	}
	return false
}

// load puts a version in force and returns its contents, or returns why the old one stays. Only with forced does it
// take a file that seems cut off. The lines that a blank file had are suspended, so that their jobs become overdue.
func (c *crontabSet) load(path string, v version, forced bool) (_ *crontab.File, err error) {
	if v.removed {
		delete(c.files, path)
		return new(crontab.File), nil
	}
	f := cmp.Or(c.files[path], new(crontabFile))
	c.files[path] = f
	defer func() {
		f.fault = err
		f.refused = v
	}()
	if v.problem != "" {
		return nil, errors.New(v.problem)
	}
	if !forced && seemsCutOff(v.text, f.text) {
		return nil, errors.New("the file is empty or has lost its final line break, so it may be cut off; add the line break or a comment, or send SIGHUP")
	}
	parsed, err := c.parse(path, v.text)
	if err != nil {
		return nil, err
	}
	f.text = v.text
	if !isBlank(v.text) {
		f.File = *parsed
		return parsed, nil
	}
	for i := range f.Jobs {
		f.Jobs[i].Suspended = true
	}
	return parsed, nil
}

// complete reports whether a job that no file has can be taken for removed on purpose.
func (c *crontabSet) complete() bool {
	jobs := 0
	for _, f := range c.files {
		if isBlank(f.text) { // So is the text of a file that has never been loaded.
			return false
		}
		jobs += len(f.Jobs)
	}
	return jobs > 0
}

// hasFaults reports whether the latest version of any file was refused.
func (c *crontabSet) hasFaults() bool {
	return slices.ContainsFunc(c.paths(), func(path string) bool { return c.files[path].fault != nil })
}

// backend returns the DISTLOCK_URL of the first file that has one, or "".
func (c *crontabSet) backend() (url string) {
	for _, path := range c.paths() {
		url = cmp.Or(url, c.files[path].Backend)
	}
	return url
}

// merge returns the lines of all files, and an error for each line that is left out because another file has
// its name. A line that seems to have moved into a faulty file is suspended, and not removed.
func (c *crontabSet) merge() (lines []crontab.Job, conflicts []error) {
	all := c.allLines()
	owners := c.chooseOwners(all)
	for _, line := range all {
		if owners[line.Name] == line.File {
			lines = append(lines, line)
		}
	}
	for _, line := range c.previousLines {
		if vanished := owners[line.Name] == ""; vanished && c.faultyFileHasCommand(line.Command) {
			line.Suspended = true
			lines = append(lines, line)
		}
	}
	c.previousLines = lines
	c.previousOwners = owners
	return lines, nameConflicts(all, owners)
}

// chooseOwners returns, for each job's name, the path of the one file whose line counts. A name stays with its
// previous file, and otherwise goes to the first. A suspended line gets only a name that no other line wants.
func (c *crontabSet) chooseOwners(all []crontab.Job) map[string]string {
	owners := make(map[string]string, len(all))
	for _, line := range all {
		hasPriority := owners[line.Name] == "" || c.previousOwners[line.Name] == line.File
		if hasPriority && !line.Suspended {
			owners[line.Name] = line.File
		}
	}
	for _, line := range all {
		if owners[line.Name] == "" { // All lines with this name are suspended.
			owners[line.Name] = line.File
		}
	}
	return owners
}

// faultyFileHasCommand reports whether a version that was refused seems to contain the command. A crontab may spell
// a command's % as \%, so only the text before the first one can be searched for.
func (c *crontabSet) faultyFileHasCommand(command string) bool {
	beforePercent, _, _ := strings.Cut(command, "%")
	return c.faultyFileHas(beforePercent)
}

// nameConflicts returns an error for each line that would run if another file did not own its name.
func nameConflicts(all []crontab.Job, owners map[string]string) (conflicts []error) {
	for _, line := range all {
		if owner := owners[line.Name]; owner != line.File && !line.Suspended {
			conflicts = append(conflicts, fmt.Errorf("%s: line %d: %s has a job %s too, so this line does not run; give it another name",
				line.File, line.Line, owner, output.QuoteName(line.Name)))
		}
	}
	return conflicts
}

// allLines returns the lines of all files in order. Equal lines without a name may have different variables,
// so those of later files get the file's name as a suffix.
func (c *crontabSet) allLines() (all []crontab.Job) {
	taken := make(map[string]bool)
	for _, path := range c.paths() {
		for _, line := range c.files[path].Jobs {
			line.File = path
			if !line.Named && taken[line.Name] {
				line.Name += "-" + filepath.Base(path)
			}
			taken[line.Name] = true
			all = append(all, line)
		}
	}
	return all
}
