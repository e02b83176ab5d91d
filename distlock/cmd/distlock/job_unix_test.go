//go:build unix

package main

import (
	"bytes"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/runner"
)

// The record has the cause of the end, and not only the exit code that follows from it.
func TestRecordSaysWhyAJobHasEnded(t *testing.T) {
	t.Parallel()
	for outcome, test := range map[distlock.JobState]struct {
		end  func(x *tool, url string)
		says string
	}{
		distlock.JobStopped: {func(x *tool, _ string) { x.signal(syscall.SIGTERM); x.wait(0) }, "a: stopped by SIGTERM"},
		distlock.JobInterrupted: {func(x *tool, url string) {
			x.signal(syscall.SIGKILL)
			x.endedBy(syscall.SIGKILL)
			if _, errs := runTool(x.t, url, 3, "run", "-q", "--once-per=month", "a", "--", "sh", "-c", "exit 3"); !strings.Contains(errs, "interrupted") {
				x.t.Errorf("the start that takes over says %q", errs)
			}
		}, "a: failed: exit code 3"},
	} {
		t.Run(string(outcome), func(t *testing.T) {
			t.Parallel()
			url := newLockDir(t)
			x := shell(t, url, `trap 'exit 0' TERM; echo ready; while :; do sleep 0.05; done`, "--once-per=month")
			x.expect(x.out, "ready")
			test.end(x, url)
			if _, errs := runTool(t, url, 1, "jobs", "--check"); !strings.Contains(errs, test.says) {
				t.Errorf("jobs --check says %q, want %q", errs, test.says)
			}
			runs := history(t, url)
			if first := runs[len(runs)-1]; first.Outcome != outcome || first.Owner.PID != x.cmd.Process.Pid || first.Owner.Program != "sh" {
				t.Errorf("the history is %+v", runs)
			}
		})
	}
}

// A start that is told to end makes no further attempt, whether the command runs or the start waits.
func TestSignalEndsTheRetries(t *testing.T) {
	t.Parallel()
	for script, waits := range map[string]bool{"exit 3": true, "echo ready; exec sleep 1000": false} {
		url := newLockDir(t)
		delay := map[bool]string{true: "1h", false: "1ms"}[waits]
		x := shell(t, url, script, "--once-per=month", "--retry-delay="+delay)
		if waits {
			x.expect(x.errs, "distlock: a: attempt 1 has failed: exit code 3")
			x.signal(syscall.SIGWINCH) // This one means nothing.
			assertFree(t, url)
		} else {
			x.expect(x.out, "ready")
		}
		x.signal(syscall.SIGTERM)
		x.endedBy(syscall.SIGTERM)
		if runs := history(t, url); len(runs) != 1 {
			t.Errorf("the history is %+v", runs)
		}
	}
}

// SIGHUP ends the retries only if it ends the command.
func TestReloadDoesNotEndTheRetries(t *testing.T) {
	t.Parallel()
	for trap, attempts := range map[string]int{"'stop=1'": 2, "-": 1} {
		url := newLockDir(t)
		script := `read -r stop <"$0"; echo 1 >"$0"; trap ` + trap + ` HUP; echo ready; until [ "$stop" ]; do sleep 0.05; done; exit 3`
		state := filepath.Join(t.TempDir(), "state")
		x := start(t, url, "run", "--once-per=month", "--attempts=2", "--retry-delay=1ms", "a", "--", "sh", "-c", script, state)
		x.expect(x.out, "ready")
		x.signal(syscall.SIGHUP)
		x.code()
		if runs := history(t, url); len(runs) != attempts {
			t.Errorf("with trap %s the history is %+v", trap, runs)
		}
	}
}

// Each attempt reads the same input. If that is impossible, the start makes no second attempt.
func TestRetriesGetTheSameInput(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "input")
	if err := os.WriteFile(path, []byte("used;input;"), 0o600); err != nil {
		t.Fatal(err)
	}
	file, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	if _, err := file.Seek(int64(len("used;")), io.SeekStart); err != nil {
		t.Fatal(err)
	}
	idle, writer := pipe(t)
	defer idle.Close()
	defer writer.Close()
	other, filler := pipe(t)
	defer other.Close()
	if _, err := filler.WriteString("other;"); errors.Join(err, filler.Close()) != nil {
		t.Fatal("the pipe cannot be filled")
	}
	for name, test := range map[string]struct {
		input             io.Reader
		script, out, errs string
	}{
		"file":         {file, "cat", "input;input;", ""},
		"pipe":         {strings.NewReader("input;"), "cat", "input;input;", ""},
		"idle pipe":    {idle, "printf 'ran;'", "ran;ran;", ""},
		"read in part": {strings.NewReader("first\n" + strings.Repeat("more\n", 1<<18)), "head -n 1", "first\nfirst\n", ""}, //nolint:dupword // Each attempt prints it.
		"other pipe":   {nil, "cat /dev/fd/3", "other;", "no further attempt: the pipe /dev/fd/3"},
		"too long":     {bytes.NewReader(make([]byte, runner.MaxKeptInput+1)), "wc -c | tr -d ' '", "16777217\n", "no further attempt"},
	} {
		cmd := prepare(t, newLockDir(t), "run", "--once-per=month", "--attempts=2", "--retry-delay=1ms", "a", "--", "sh", "-c", test.script+"; exit 3")
		cmd.Stdin, cmd.ExtraFiles = test.input, []*os.File{other}
		out, err := cmd.Output()
		failed, ok := errors.AsType[*exec.ExitError](err)
		if !ok {
			t.Fatalf("%s: the result is %v", name, err)
		}
		if failed.ExitCode() != 3 || string(out) != test.out || !strings.Contains(string(failed.Stderr), test.errs) {
			t.Errorf("%s: %v; distlock prints %q and says %q, want %q and %q", name, err, out, failed.Stderr, test.out, test.errs)
		}
	}
}
