package runner

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/crontab"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/users"
)

// userDirectories returns the directories in which a cron keeps a file for each user, named after that user.
func userDirectories() []string {
	return []string{
		"/etc/crontabs",            // Alpine, OpenWrt
		"/var/spool/cron/crontabs", // Debian, BusyBox
		"/var/spool/cron",          // Red Hat, Arch
		"/var/spool/cron/tabs",     // SUSE
		"/var/cron/tabs",           // the BSDs
		"/usr/lib/cron/tabs",       // macOS
	}
}

// accountOf returns the name of a file in one of cron's directories of users' files, or "" for any other file. path may be a link to that file.
func (s source) accountOf(path string) string {
	target, _ := filepath.EvalSymlinks(path)
	for _, file := range []string{path, cmp.Or(target, path)} {
		dir, err := os.Stat(filepath.Dir(file))
		for _, known := range s.userDirs {
			if info, missing := os.Stat(known); err == nil && missing == nil && os.SameFile(dir, info) {
				return filepath.Base(file)
			}
		}
	}
	return ""
}

// userOf returns the user as whom all lines of a file run, or "" for an ordinary file. A runner that is not root
// cannot change users, so it runs every file itself.
//
// A file that is named after no account, such as /etc/crontabs/app, is an ordinary one, with a warning. In a directory
// it must be root's for that, so that a user's own file never runs as root when the lookup of that user fails.
func (c *Cron) userOf(path string) string {
	name := c.source.accountOf(path)
	if name == "" || os.Geteuid() != 0 || name == "root" {
		return ""
	}
	belongsToAUser := c.source.isDir && othersMayWrite(path)
	if belongsToAUser || c.Options.Host.HasUser(name) {
		return name
	}
	return ""
}

// checkUserFile keeps a user's file from choosing the backend of other users' jobs. To an ordinary file that may be a
// user's, it adds a warning: backup and mail are accounts, but also usual names of files.
func (c *Cron) checkUserFile(path, user string, file *crontab.File) error {
	if user != "" {
		if c.source.isDir && file.Backend != "" && c.chosenBackend() == "" && !c.Check {
			return errors.New("a user's file may not choose the runner's backend; give the runner --backend or DISTLOCK_URL")
		}
		return nil
	}
	if !slices.ContainsFunc(file.Jobs, func(job crontab.Job) bool { return job.User == "" }) {
		return nil
	}
	name := c.source.accountOf(path)
	mayBeRoot := os.Geteuid() == 0 || c.Check // The runner of a --check is unknown.
	if base := filepath.Base(path); name == "" && mayBeRoot && c.Options.Host.HasUser(base) {
		name = base
	}
	switch {
	case name != "" && name != "root" && !hasUID(name, os.Geteuid()):
		file.Warnings = append(file.Warnings, namedAfterUser(name))
	case os.Geteuid() == 0 && othersMayWrite(path):
		file.Warnings = append(file.Warnings, errors.New("another user can edit this file, but its lines run as root; unless you trust that user, start the runner as that user"))
	}
	return nil
}

func namedAfterUser(name string) error {
	runner := "the runner's user"
	if os.Geteuid() == 0 {
		runner = "root"
	}
	return fmt.Errorf("this may be the crontab of the user %s, but its lines run as %s; if so, write that user before each command and give --system, "+
		"or start the runner as that user; otherwise rename or move the file", output.QuoteName(name), runner)
}

func hasUID(name string, uid int) bool {
	u := users.Lookup(name)
	return u != nil && u.Uid == strconv.Itoa(uid)
}
