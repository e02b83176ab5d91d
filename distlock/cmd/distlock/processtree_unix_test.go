//go:build unix

package main

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/backend"
)

func becomeRoot() error { return syscall.Setuid(0) }

// Nothing that an interrupted command has started runs beside the next holder, also if it has
// left the command's process group, as what timeout(1) runs, or lost its parent too.
func TestNothingRunsBesideTheNextHolder(t *testing.T) {
	for _, way := range []struct{ name, script string }{
		{"own group", `"$0" as-leaver; echo went on`},
		{"orphan", `("$0" as-leaver <&3 &) 3<&0; read -r line; echo went on`},
	} {
		for _, end := range []struct {
			name string
			do   func(x *tool, dir string)
		}{
			{"signalled", func(x *tool, _ string) { x.signal(syscall.SIGTERM); x.endedBy(syscall.SIGTERM) }},
			{"lost", func(x *tool, dir string) { unlink(x.t, dir); x.wait(79) }},
			{"killed", func(x *tool, _ string) { x.signal(syscall.SIGKILL); x.endedBy(syscall.SIGKILL) }},
		} {
			t.Run(way.name+" "+end.name, func(t *testing.T) {
				if way.name == "orphan" && !inheritsOrphans {
					t.Skip("only Linux lets distlock inherit an orphan")
				}
				dir := tempDir(t)
				x := start(t, backend.FileURL(dir), "run", "a", "--", "sh", "-c", way.script, self(t))
				pid := pids(t, x)[0]
				defer func() { _ = syscall.Kill(pid, syscall.SIGKILL) }()
				end.do(x, dir)
				if end.name == "killed" {
					awaitExit(t, pid) // The guard may still be at work.
				} else if syscall.Kill(pid, 0) == nil && !zombie(pid) {
					t.Error("distlock ended before what the command had started")
				}
				assertFree(t, backend.FileURL(dir))
			})
		}
	}
}

// Whichever process of distlock cron is killed, the workers of a line end, in any process group.
func TestKilledCronTakesTheWorkersWithIt(t *testing.T) {
	t.Parallel()
	for _, victim := range []string{"runner", "supervisor"} {
		t.Run(victim, func(t *testing.T) {
			t.Parallel()
			line := fmt.Sprintf("echo $PPID; (sleep 1000 & echo $!); '%s' %s; echo went on", self(t), asWorker)
			x := start(t, newLockDir(t), "cron", writeCrontab(t, "", dueNow("a --attempts 1", line)))
			nextPID := func() int {
				pid, err := strconv.Atoi(x.logged("stdout="))
				if err != nil {
					t.Fatal(err)
				}
				return pid
			}
			victims := map[string]int{"runner": x.cmd.Process.Pid, "supervisor": nextPID()}
			orphan := nextPID()
			worker := nextPID()
			if err := syscall.Kill(victims[victim], syscall.SIGKILL); err != nil {
				t.Fatal(err)
			}
			awaitExit(t, worker)
			awaitExit(t, orphan)
		})
	}
}

// A script starts a program and then replaces itself by distlock. That program is a child of
// distlock, but is neither signalled nor waited for.
func TestEarlierChildrenAreLeftAlone(t *testing.T) {
	dir := tempDir(t)
	inner := prepare(t, backend.FileURL(dir), "run", "a", "--", "sh", "-c", "echo started; exec sleep 1000")
	cmd := exec.Command("sh", append([]string{"-c", `sleep 1000 <&- >&- 2>&- & echo $!; exec "$@"`, "sh"}, inner.Args...)...)
	cmd.Env = inner.Env
	x := launch(t, cmd)
	sibling := pids(t, x)[0]
	defer func() { _ = syscall.Kill(sibling, syscall.SIGKILL) }()
	x.expect(x.out, "started")
	x.signal(syscall.SIGTERM)
	x.endedBy(syscall.SIGTERM)
	if syscall.Kill(sibling, 0) != nil || zombie(sibling) {
		t.Error("distlock has ended a process that the command had not started")
	}
}

// The lock is kept for a descendant that is slow to exit.
func TestLockIsKeptForTheRestOfTheCommand(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux lets distlock inherit an orphan")
	}
	url := newLockDir(t)
	x := shell(t, url, `exec 3<&0; (trap 'echo caught' TERM; echo $$; while ! read -r line; do :; done <&3) & sleep 1000`)
	pids(t, x)
	x.signal(syscall.SIGTERM)
	x.expect(x.out, "caught")
	x.expect(x.errs, "distlock: the command has ended, but processes that it started still run: sh (pid ")
	runTool(t, url, 1, "run", "--try", "a", "--", "true")
	_, _ = x.in.Write([]byte("end\n"))
	x.endedBy(syscall.SIGTERM)
	assertFree(t, url)
}

// awaitWaiter returns when the lock a has a holder, and a waiter that has its place in the queue.
func awaitWaiter(t *testing.T, url string) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); ; {
		if out, _ := runTool(t, url, 0, "inspect", "--json", "a"); strings.Count(out, `"owner"`) == 2 {
			return
		} else if time.Now().After(deadline) {
			t.Fatalf("nobody waits: %s", out)
		}
	}
}

// Nobody holds the lock, and the waiter that is next was stopped. break does not call that free.
func TestBreakNamesAStoppedWaiter(t *testing.T) {
	url := newLockDir(t)
	holder := start(t, url, "run", "a", "--", self(t), asHolder)
	holder.holding()
	waiter := start(t, url, "run", "a", "--", "true")
	awaitWaiter(t, url)
	waiter.signal(syscall.SIGSTOP)
	var status syscall.WaitStatus
	if _, err := syscall.Wait4(waiter.cmd.Process.Pid, &status, syscall.WUNTRACED, nil); err != nil {
		t.Fatal(err)
	}
	holder.release()
	if out, _ := runTool(t, url, 0, "break", "--yes", "a"); !strings.Contains(out, "has no holder") || !strings.Contains(out, strconv.Itoa(waiter.cmd.Process.Pid)) {
		t.Errorf("break prints %q", out)
	}
	waiter.signal(syscall.SIGCONT)
	waiter.wait(0)
}

// A process that sudo(8) starts cannot be ended by the user who runs distlock.
func TestWhatCannotBeEnded(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("needs root, to make a program that becomes root")
	}
	dir := tempDir(t)
	program := filepath.Join(dir, "program")
	copyFile(t, self(t), program)
	nobody := &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}}
	locks := filepath.Join(dir, "locks")
	for _, err := range []error{os.Chmod(dir, 0o755), os.Chmod(program, 0o755|os.ModeSetuid), os.Mkdir(locks, 0o700), os.Chown(locks, 65534, 65534)} {
		if err != nil {
			t.Fatal(err)
		}
	}
	binary := filepath.Join(dir, "tool")
	copyFile(t, self(t), binary)
	run := func(args ...string) *tool {
		cmd := prepare(t, backend.FileURL(locks), args...)
		cmd.Path, cmd.SysProcAttr, cmd.Dir = binary, nobody, "/"
		return launch(t, cmd)
	}

	x := run("run", "a", "--", program, asRoot)
	line := x.expect(x.out, "")
	if strings.Contains(line, "not permitted") {
		t.Skip("the file system ignores the set-user-ID bit")
	}
	x.signal(syscall.SIGTERM)
	x.expect(x.errs, "distlock: this user may not end program (pid "+line+")")
	run("run", "--try", "a", "--", "true").wait(1)
	unlink(t, locks)
	x.expect(x.errs, "distlock: hold ")
	x.expect(x.errs, "distlock: program (pid "+line+") could not be ended, and may run at the same time as the next holder of a")
	x.wait(80)
}

// The program may be removed or replaced while it waits, as by an upgrade.
func TestProgramIsReplacedDuringTheWait(t *testing.T) {
	dir := tempDir(t)
	url, program := backend.FileURL(filepath.Join(dir, "locks")), filepath.Join(dir, "tool")
	for _, replaced := range []bool{false, true} {
		copyFile(t, self(t), program)
		holder := start(t, url, "run", "a", "--", self(t), asHolder)
		holder.holding()
		cmd := prepare(t, url, "run", "a", "--", self(t), asHolder)
		cmd.Path = program
		x := launch(t, cmd)
		x.expect(x.errs, "distlock: waiting for a,")
		if err := os.Remove(program); err != nil {
			t.Fatal(err)
		}
		if replaced {
			if err := os.WriteFile(program, []byte("another version"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		holder.release()
		x.holding()
		x.release()
		if err := os.RemoveAll(program); err != nil {
			t.Fatal(err)
		}
	}
}

func copyFile(t *testing.T, from, to string) {
	t.Helper()
	in, err := os.Open(from)
	if err != nil {
		t.Fatal(err)
	}
	defer in.Close()
	out, err := os.OpenFile(to, os.O_CREATE|os.O_WRONLY, 0o755)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := io.Copy(out, in); err != nil {
		t.Fatal(err)
	}
	if err := out.Close(); err != nil {
		t.Fatal(err)
	}
}

// At the limit the command gets SIGTERM, and what ignores that gets SIGKILL. The exit code of the
// command does not matter then.
func TestMaxTimeEndsTheProcessTree(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct{ script, killAfter, says string }{
		"exits with 0":         {`trap 'echo caught; exit 0' TERM; echo $$; while :; do sleep 0.05; done`, "1h", "caught"},
		"is stopped":           {`trap 'echo caught; exit 0' TERM; echo $$; kill -STOP $$`, "1h", "caught"},
		"ignores it":           {`trap '' TERM; echo $$; exec sleep 1000`, "50ms", ""},
		"its child ignores it": {`sh -c 'trap "" TERM; echo $$; exec sleep 1000' & wait`, "50ms", ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			url := newLockDir(t)
			// On a busy machine the limit may come before the script has set its trap.
			for limit := 200 * time.Millisecond; ; limit *= 2 {
				x := shell(t, url, test.script, "--max-time", limit.String(), "--kill-after", test.killAfter)
				x.wait(82)
				out := remainingLines(x.out)
				if len(out) == 0 || out[0] == "caught" {
					continue
				}
				if pid, _ := strconv.Atoi(out[0]); syscall.Kill(pid, 0) == nil && !zombie(pid) || strings.Join(out[1:], "") != test.says {
					t.Errorf("the script printed %q, and must have ended after %q", out, test.says)
				}
				assertFree(t, url)
				return
			}
		})
	}
}

// However a job's command has failed, --kill-after ends its workers, and the result stays that of the command.
func TestWorkersOfAFailedJobAreKilled(t *testing.T) {
	t.Parallel()
	const worker = `sh -c 'trap "" TERM; echo $$; exec sleep 1000' & read -r line; `
	for name, test := range map[string]struct {
		end  func(x *tool)
		code int
	}{
		"killed":     {func(x *tool) { _ = x.in.Close() }, 128 + int(syscall.SIGKILL)},
		"terminated": {func(x *tool) { x.signal(syscall.SIGTERM) }, -1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			x := shell(t, newLockDir(t), worker+"kill -KILL $$", "--once-per=month", "--kill-after=50ms")
			pid := pids(t, x)[0]
			test.end(x)
			x.wait(test.code)
			awaitExit(t, pid)
		})
	}
	t.Run("after the time limit", func(t *testing.T) {
		t.Parallel()
		// On a busy machine the limit may come before the command has failed.
		for limit := 300 * time.Millisecond; limit < testTimeout/2; limit *= 2 {
			url := newLockDir(t)
			x := shell(t, url, `trap "" TERM; sleep 1000 & trap - TERM; exit 3`, "--once-per=month", "--max-time", limit.String(), "--kill-after", limit.String())
			if x.code() != 3 {
				continue
			}
			if run := history(t, url)[0]; run.ExitCode != 3 || !strings.Contains(run.Error, "exit code 3") {
				t.Errorf("the record is %+v", run)
			}
			return
		}
		t.Error("the exit code is never that of the command")
	})
}

// The lock of a failed job is free only when its workers have exited. A job that succeeds, and any
// command under a plain lock, may leave processes behind.
func TestFailedJobLeavesNoWorkers(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		trap  string
		flags []string
		code  int
		stays bool
	}{
		"failed job":        {"-", []string{"--once-per=month", "--kill-after=1h"}, 3, false},
		"stubborn worker":   {`""`, []string{"--once-per=month", "--kill-after=50ms"}, 3, false},
		"successful job":    {"-", []string{"--once-per=month"}, 0, true},
		"failed, not a job": {"-", nil, 3, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			script := `sh -c 'trap ` + test.trap + ` TERM; echo $$; exec sleep 1000' & read -r line; exit ` + strconv.Itoa(test.code)
			x := shell(t, newLockDir(t), script, test.flags...)
			worker := pids(t, x)[0]
			_ = x.in.Close()
			x.wait(test.code)
			alive := syscall.Kill(worker, 0) == nil && !zombie(worker)
			if alive {
				_ = syscall.Kill(worker, syscall.SIGKILL)
			}
			if alive != test.stays {
				t.Errorf("the worker is alive: %v", alive)
			}
		})
	}
}

// startAsProcessOne starts distlock as the first process of a container.
func startAsProcessOne(t *testing.T, args ...string) *tool {
	t.Helper()
	container := []string{"unshare", "--pid", "--fork", "--mount-proc", "--kill-child"}
	if err := exec.Command(container[0], append(container[1:], "true")...).Run(); err != nil {
		t.Skip("no container can be made here:", err)
	}
	inner := prepare(t, newLockDir(t), args...)
	cmd := exec.Command(container[0], append(container[1:], inner.Args...)...)
	cmd.Env = inner.Env
	return launch(t, cmd)
}

// In a container distlock may be process 1, and inherit the orphans of others: they must not
// remain as zombies.
func TestOrphansOfAContainerAreReaped(t *testing.T) {
	const script = `orphan=$(sh -c 'true & echo $!'); while [ -d /proc/$orphan ]; do sleep 0.01; done; echo gone`
	x := startAsProcessOne(t, "run", "a", "--", "sh", "-c", script)
	x.expect(x.out, "gone")
	x.wait(0)
}

// Process 1 cannot die of a signal, so its exit code must name the signal.
func TestSignalGivesTheExitCodeOfProcessOne(t *testing.T) {
	for _, sig := range []syscall.Signal{syscall.SIGTERM, syscall.SIGHUP, syscall.SIGKILL} {
		startAsProcessOne(t, "run", "a", "--", "sh", "-c", fmt.Sprintf("kill -%d $$", sig)).wait(128 + int(sig))
	}
	x := startAsProcessOne(t, "ls", "--watch", "--json")
	x.expect(x.out, "[]")
	children, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", x.cmd.Process.Pid))
	if err != nil {
		t.Skip("this kernel does not list the children of a process:", err)
	}
	pid, err := strconv.Atoi(strings.TrimSpace(string(children)))
	if err != nil {
		t.Fatal(err)
	}
	if err := syscall.Kill(pid, syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	x.wait(128 + int(syscall.SIGTERM))
}
