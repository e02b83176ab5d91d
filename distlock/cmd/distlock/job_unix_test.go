//go:build unix

package main

import (
	"strings"
	"syscall"
	"testing"

	"github.com/distlock/distlock-go/distlock"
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
