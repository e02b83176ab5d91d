package runner

import (
	"context"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/crontab"
)

const (
	// watchInterval is the time between two reads of the crontab. Reading also finds what no event of the file system
	// reports, such as a swapped link in the path, or a change on a network file system.
	watchInterval = 2 * time.Second

	// stableReads is how many reads in a row must agree before a change counts.
	stableReads = 3

	// repeatReads is after how many reads a version is sent again, because its fault may have been one of the host.
	repeatReads = 30
)

// A version is the result of one read of a crontab.
type version struct {
	text    string
	problem string // why the file cannot be read, or ""
	removed bool   // the file has left its directory
	ignored bool   // the file's name does not count; see source.list
}

// versions has a version for each path.
type versions map[string]version

// A source is the FILE of distlock cron: one crontab, or a directory of them.
type source struct {
	path     string
	isDir    bool
	userDirs []string // see userDirectories
}

func newSource(path string) source {
	info, err := os.Stat(path)
	return source{path: path, isDir: err == nil && info.IsDir(), userDirs: userDirectories()}
}

// list returns the paths of the crontabs in the directory, and of the visible files that do not count. As for Debian's
// cron, a name counts if it has only letters, digits, hyphens and underscores. That leaves out the copies
// of editors and package managers.
func (s source) list() (crontabs, ignored []string, err error) {
	const allowed = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
	entries, err := os.ReadDir(s.path)
	for _, entry := range entries {
		path := filepath.Join(s.path, entry.Name())
		switch info, err := os.Stat(path); {
		case entry.Name()[0] == '.', err == nil && info.IsDir():
		case strings.Trim(entry.Name(), allowed) == "":
			crontabs = append(crontabs, path)
		default:
			ignored = append(ignored, path)
		}
	}
	return crontabs, ignored, err
}

// read returns the present version of each crontab, and of each path in before.
func (s source) read(before versions) versions {
	if !s.isDir {
		return versions{s.path: readAgain(s.path)}
	}
	paths, ignored, err := s.list()
	missing := version{removed: len(paths) > 0} // A directory without any crontab may be a missing volume, so it counts as blank files.
	if err != nil {
		missing = version{problem: err.Error()}
	}
	now := make(versions)
	for path, v := range before {
		now[path] = missing
		if v.removed || v.ignored {
			now[path] = version{removed: true}
		}
	}
	for _, path := range ignored {
		now[path] = version{ignored: true}
	}
	for _, path := range paths {
		now[path] = readAgain(path)
		if problem := s.checkWriters(path); problem != "" {
			now[path] = version{problem: problem}
		}
	}
	return now
}

// readAgain is readVersion for a file that is read more than once.
func readAgain(path string) version {
	if isSpecialFile(path) { // A pipe would be empty by now.
		return version{problem: "only a regular file can be read again"}
	}
	return readVersion(path)
}

func isSpecialFile(path string) bool {
	info, err := os.Stat(path)
	return err == nil && !info.Mode().IsRegular()
}

func readVersion(path string) version {
	data, err := crontab.ReadFile(path)
	if err != nil {
		return version{problem: err.Error()}
	}
	return version{text: string(data)}
}

// watch sends each version of a crontab once that has stopped changing, until ctx ends. Files that
// change together are sent together. known has the files whose removal must be noticed.
func (s source) watch(ctx context.Context, known versions, changes chan<- versions) {
	if !s.isDir && isSpecialFile(s.path) {
		return
	}
	reads := make(map[string]int) // how many in a row have agreed
	for last := known; driver.Sleep(ctx, watchInterval) == nil; {
		now := s.read(last)
		stable := make(versions)
		for path, v := range now {
			if v != last[path] {
				reads[path] = 0
			}
			reads[path]++
			switch {
			case reads[path]%repeatReads != stableReads:
			case v.problem == "" && isOpenForWriting(path):
				reads[path] = 0
			default:
				stable[path] = v
			}
		}
		last = now
		maps.DeleteFunc(last, func(path string, _ version) bool { return stable[path].removed })
		maps.DeleteFunc(reads, func(path string, _ int) bool { return stable[path].removed })
		if len(stable) == 0 {
			continue
		}
		select {
		case changes <- stable:
		case <-ctx.Done():
		}
	}
}

// isBlank reports whether a text has nothing but white space, as when a script has written a variable that is not set.
func isBlank(text string) bool { return strings.TrimSpace(strings.TrimPrefix(text, "\ufeff")) == "" }

// seemsCutOff reports whether the writer of a text has probably died, or has found the disk full.
func seemsCutOff(text, before string) bool {
	lostItsLineBreak := strings.HasSuffix(before, "\n") && !strings.HasSuffix(text, "\n")
	incomplete := isBlank(text) || lostItsLineBreak
	return incomplete && !isBlank(before)
}
