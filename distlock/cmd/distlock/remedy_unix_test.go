//go:build unix

package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/distlock/distlock-go/distlock"
)

// A workplace is a directory in which a test types commands as a user would.
type workplace struct {
	t   *testing.T
	dir string
	env []string
}

// The users of a workplace. alice and bob have groups of their own, and are also in team.
const (
	me    = -1
	alice = 54321
	bob   = 54322
	team  = 54000
)

func newWorkplace(t *testing.T, program string) workplace {
	t.Helper()
	dir := tempDir(t)
	w := workplace{t, dir, append(prepare(t, "file:locks").Env, "HOME="+dir, "XDG_STATE_HOME=", "PROGRAM="+program)}
	w.run(me, "chmod 755 .", 0, "")
	return w
}

// run runs a script, which must exit with code and print want. It returns the rest of the line that has want.
func (w workplace) run(user int, script string, code int, want string) string {
	w.t.Helper()
	cmd := exec.CommandContext(w.t.Context(), "sh", "-ec", `umask 022; distlock() { "$PROGRAM" `+asTool+` "$@"; }; `+script)
	cmd.Dir = w.dir
	cmd.Env = w.env
	if user != me {
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uint32(user), Gid: uint32(user), Groups: []uint32{team}}}
	}
	out, err := cmd.CombinedOutput()
	_, rest, found := strings.Cut(string(out), want)
	if !found || cmd.ProcessState.ExitCode() != code {
		w.t.Fatalf("%s: %v, and the output %q; want the code %d and %q", script, err, out, code, want)
	}
	rest, _, _ = strings.Cut(rest, "\n")
	return rest
}

// publicProgram returns a copy of the test binary that other users may run.
func publicProgram(t *testing.T) string {
	t.Helper()
	if os.Getuid() != 0 {
		t.Skip("needs root, to act as other users")
	}
	w := newWorkplace(t, self(t))
	w.run(me, `cp "$PROGRAM" tool; chmod 755 tool`, 0, "")
	return filepath.Join(w.dir, "tool")
}

// Each mistake names a remedy. After the remedy the command runs, and distlock has nothing more to say.
func TestRemediesWork(t *testing.T) {
	t.Parallel()
	const lock = "distlock run a -- echo ran"
	job := "distlock run --schedule '" + yearly() + "' "
	for _, test := range []struct {
		mistake  string
		code     int
		remedy   string
		followed string
	}{
		{"mkdir -m 777 locks; distlock doctor", 69, "chmod o-w", "chmod o-w locks; " + lock},
		{"chmod 777 .; distlock doctor", 69, "chmod +t", "chmod +t .; " + lock},
		{"touch locks; distlock doctor", 69, "remove it", "rm locks; " + lock},
		{lock + "; ln locks/*.lock other; distlock doctor", 69, "remove it", "rm locks/*.lock; " + lock},
		{lock + "; ln -sf other locks/*.lock; distlock doctor", 69, "remove it", "rm locks/*.lock; " + lock},
		{lock + "; echo precious | tee locks/*.lock; distlock doctor", 69, "remove it", "rm locks/*.lock; " + lock},
		{job + "a -- true; for f in locks/*.word; do echo precious >$f; done; " + job + "a -- true", 69, "remove it", "rm locks/*.word; " + job + "a -- echo ran"},
		{"distlock ls --backend file://locks", 64, "file:directory", "DISTLOCK_URL=file:locks; " + lock},
		{"distlock ls --backend file:locks?mode=0400", 64, "as in 0600", "DISTLOCK_URL=file:locks?mode=0600; " + lock},
		{"distlock ls --backend file:locks?handoff_count=3", 64, "handoff_for", "DISTLOCK_URL='file:locks?handoff_count=3&handoff_for=1s'; " + lock},
		{"DISTLOCK_URL=; " + lock, 0, "unset it", "unset DISTLOCK_URL; " + lock},
		{"distlock run --path new/a -- true", 69, "create the directory", "mkdir new; DISTLOCK_URL=; distlock run --path new/a -- echo ran"},
		{"echo true >s; chmod +x s; distlock run a -- ./s", 126, "#!/bin/sh", `printf '#!/bin/sh\necho ran' >s; distlock run a -- ./s`},
		{"distlock run --timeout 0 a -- true", 64, "use --try", "distlock run --try a -- echo ran"},
		{"distlock run --schedule '@every 15m' a -- true", 64, "use --once-per", "distlock run --once-per 15m a -- echo ran"},
		{"distlock run --schedule '@every 10s' a -- true", 64, "distlock cron", `printf '# distlock: a\n@every 10s echo ran >out' >tab; distlock cron --run a tab >log; cat out`},
		{job + "a -- echo ran; distlock jobs --pause a --for 1h; " + job + "a -- echo ran", 0, "--force runs", job + "--force a -- echo ran"},
		{job + "a -- true; " + job + "a -- echo ran", 0, "a name of its own", job + "b -- echo ran"},
	} {
		t.Run(test.remedy, func(t *testing.T) {
			w := newWorkplace(t, self(t))
			w.run(me, test.mistake, test.code, test.remedy)
			if first := w.run(me, test.followed, 0, ""); first != "ran" {
				t.Errorf("%s prints %q", test.followed, first)
			}
		})
	}
}

func TestTheAdvisedURLKeepsTheLocalJobs(t *testing.T) {
	t.Parallel()
	w := newWorkplace(t, self(t))
	job := "distlock run --schedule '" + yearly() + "' a -- true"
	url := w.run(me, "unset DISTLOCK_URL; "+job, 0, "set one of them to ")
	w.run(me, "DISTLOCK_URL="+url+"; "+job, 0, "done already")
}

func TestTheAdvisedResetCanBePasted(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"a", "sales&tax", `it's "$5"`, strings.Repeat("long", 30)} {
		w := newWorkplace(t, self(t))
		w.env = append(w.env, "JOB="+name)
		p, err := distlock.NewFile(filepath.Join(w.dir, "other"), nil)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = p.Close() })
		if err := distlock.Once(t.Context(), p.NewLock(name), time.Now().AddDate(5, 0, 0), func(context.Context) error { return nil }); err != nil {
			t.Fatal(err)
		}
		const job = `distlock run --backend file:other --once-per month "$JOB" -- echo ran`
		args, _, _ := strings.Cut(w.run(me, job, 70, "distlock jobs "), " resets it")
		w.run(me, "distlock jobs "+strings.Replace(args, "URL", "file:other", 1), 0, "was reset")
		w.run(me, job, 0, "ran")
	}
}

func TestRemediesForOtherUsersWork(t *testing.T) {
	t.Parallel()
	program := publicProgram(t)
	const lock = "distlock run a -- true"
	const shared = "DISTLOCK_URL=file:locks?mode=0660; "
	for name, test := range map[string]struct{ mode, settings string }{
		"private directory":          {"700", ""},
		"only the mode is set":       {"700", shared},
		"files of the primary group": {"775", shared},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorkplace(t, program)
			w.run(me, fmt.Sprintf("mkdir -m %s locks; chown %d:%d locks", test.mode, alice, team), 0, "")
			w.run(alice, test.settings+lock, 0, "")
			commands, _, _ := strings.Cut(w.run(bob, test.settings+lock, 69, `run as root "`), `"`)
			w.run(me, strings.NewReplacer("GROUP", fmt.Sprint(team), "DIR", "locks").Replace(commands), 0, "")
			for _, user := range []int{bob, alice} {
				w.run(user, shared+lock+"; distlock run --once-per month --force new -- true; distlock doctor", 0, "healthy")
			}
		})
	}
	owner := fmt.Sprint(alice)
	for _, test := range []struct{ setup, command, remedy, followed string }{
		{"true", lock, "create the lock directory as root, and give it to this user", "mkdir locks; chown " + owner + " locks"},
		{lock, lock, "chown -R", "chown -R " + owner + " locks"},
		{"mkdir -m 500 locks; chown " + owner + " locks", lock, "chmod u+rwX", "chmod u+rwX locks"},
		{"true", "distlock run --path a -- true", "create the file", "touch a"},
		{"mkdir -m 700 d; touch d/a", "distlock run --path d/a -- true", "enter its directories", "chmod a+x d"},
	} {
		t.Run(test.remedy, func(t *testing.T) {
			w := newWorkplace(t, program)
			w.run(me, test.setup, 0, "")
			w.run(alice, test.command, 69, test.remedy)
			w.run(me, test.followed, 0, "")
			w.run(alice, test.command, 0, "")
		})
	}
	for _, remedy := range []string{"chmod g-w", "chmod +t"} {
		t.Run(remedy, func(t *testing.T) {
			w := newWorkplace(t, program)
			w.run(me, fmt.Sprintf("chgrp %d .; chmod g+w .; distlock doctor", team), 1, remedy)
			w.run(me, remedy+" .; distlock doctor", 0, "healthy")
		})
	}
}
