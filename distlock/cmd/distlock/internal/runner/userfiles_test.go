//go:build unix

package runner

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/crontab"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/users"
)

func TestFileOfAUserNeverRunsAsRootInSilence(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root can run commands as other users")
	}
	t.Setenv("DISTLOCK_URL", "")
	nobody, _ := strconv.Atoi(users.Lookup("nobody").Uid)
	for name, c := range map[string]struct {
		file, text                      string
		owner                           int
		elsewhere, single, system, link bool
		want                            string // a part of the users, warnings and fault
	}{
		"Alpine":                   {file: "nobody", want: "[nobody] [] <nil>"},
		"Debian":                   {file: "nobody", owner: nobody, want: "[nobody] [] <nil>"},
		"one file":                 {file: "nobody", single: true, want: "[nobody] [] <nil>"},
		"a link":                   {file: "nobody", single: true, link: true, want: "[nobody] [] <nil>"},
		"one file with an owner":   {file: "no-such-user", single: true, elsewhere: true, owner: nobody, want: "its lines run as root"},
		"root's":                   {file: "root", want: "[] [] <nil>"},
		"a line that names root":   {file: "nobody", text: "@daily root id\n", want: "[nobody nobody]"},
		"--system":                 {file: "nobody", text: "@daily root id\n", system: true, want: "cannot run as root"},
		"a backend":                {file: "nobody", text: "DISTLOCK_URL=file:///etc\n", want: "may not choose"},
		"a deleted user":           {file: "no-such-user", owner: nobody, want: "not named after its owner"},
		"root's file of no user":   {file: "no-such-user", want: "its lines run as root"},
		"one file of no user":      {file: "no-such-user", single: true, want: "its lines run as root"},
		"another user's name":      {file: "root", owner: nobody, want: "not named after its owner"},
		"elsewhere":                {file: "nobody", elsewhere: true, want: "its lines run as root"},
		"elsewhere, of no user":    {file: "no-such-user", elsewhere: true, want: "[] [] <nil>"},
		"elsewhere, with an owner": {file: "nobody", elsewhere: true, owner: nobody, want: "start a runner as that user"},
	} {
		dir := t.TempDir()
		path := filepath.Join(dir, c.file)
		writeFile(t, path, c.text+"@daily true\n")
		if err := os.Chown(path, c.owner, 0); err != nil {
			t.Fatal(err)
		}
		known := filepath.Join(t.TempDir(), "crontabs") // Alpine has such a link.
		if !c.elsewhere {
			if err := os.Symlink(dir, known); err != nil {
				t.Fatal(err)
			}
		}
		cron := &Cron{Path: dir, Options: defaultOptions()}
		if c.link {
			link := filepath.Join(t.TempDir(), "crontab")
			if err := os.Symlink(path, link); err != nil {
				t.Fatal(err)
			}
			path = link
		}
		if c.single {
			cron.Path = path
		}
		cron.Options.Host = crontab.ThisHost{}
		cron.Options.System = c.system
		cron.source = newSource(cron.Path)
		cron.source.userDirs = []string{known}
		_, _ = cron.load()
		file := cron.crontabs.files[path]
		var accounts []string
		for _, job := range file.Jobs {
			accounts = append(accounts, job.User)
		}
		if got := fmt.Sprint(accounts, file.Warnings, file.fault); !strings.Contains(got, c.want) {
			t.Errorf("%s: %s; want %s", name, got, c.want)
		}
	}
}
