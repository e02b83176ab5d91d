//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/backend"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/child"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/exit"
)

// shell starts distlock run a with a shell script.
func shell(t *testing.T, url, script string, flags ...string) *tool {
	t.Helper()
	args := append(append([]string{"run"}, flags...), "a", "--", "sh", "-c", script)
	return start(t, url, args...)
}

// endedBy waits for an end by a signal, as the parent of distlock sees it.
func (tl *tool) endedBy(sig syscall.Signal) {
	tl.t.Helper()
	if code := tl.code(); code != -1 {
		tl.t.Fatalf("exit code %d, want an end by %v; standard error: %q", code, sig, remainingLines(tl.errs))
	}
	if got := tl.cmd.ProcessState.Sys().(syscall.WaitStatus).Signal(); got != sig {
		tl.t.Fatalf("ended by %v, want %v", got, sig)
	}
}

func (tl *tool) signal(sig syscall.Signal) {
	tl.t.Helper()
	if err := tl.cmd.Process.Signal(sig); err != nil {
		tl.t.Fatal(err)
	}
}

// assertFree checks that nobody holds the lock a.
func assertFree(t *testing.T, url string) {
	t.Helper()
	runTool(t, url, 0, "run", "--try", "a", "--", "true")
}

func TestSignalsAreForwarded(t *testing.T) {
	for _, sig := range []syscall.Signal{
		syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGUSR2,
	} {
		url := newLockDir(t)
		x := shell(t, url, fmt.Sprintf(`trap 'echo caught; exit 7' %d; echo ready; while :; do sleep 0.05; done`, sig))
		x.expect(x.out, "ready")
		x.signal(sig)
		x.expect(x.out, "caught")
		x.wait(7)
		assertFree(t, url)
	}
}

// The lock is kept while a command that was signalled has not ended.
func TestLockIsKeptUntilTheCommandEnds(t *testing.T) {
	url := newLockDir(t)
	x := shell(t, url, `trap 'echo caught' TERM; echo ready; while ! read -r line; do :; done; exit 5`)
	x.expect(x.out, "ready")
	x.signal(syscall.SIGTERM)
	x.expect(x.out, "caught")
	runTool(t, url, 1, "run", "--try", "a", "--", "true")
	_, _ = x.in.Write([]byte("end\n"))
	x.wait(5)
	assertFree(t, url)
}

func TestCommandEndedBySignal(t *testing.T) {
	url := newLockDir(t)
	for _, sig := range []syscall.Signal{syscall.SIGKILL, syscall.SIGABRT, syscall.SIGUSR1} {
		shell(t, url, fmt.Sprintf("kill -%d $$", sig)).wait(128 + int(sig))
	}
	// A shell's loop ends only if it sees that the signal was not handled.
	for _, sig := range []syscall.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP} {
		shell(t, url, fmt.Sprintf("kill -%d $$", sig)).endedBy(sig)
	}
	assertFree(t, url)
}

func TestSignalEndsTheWait(t *testing.T) {
	url := newLockDir(t)
	holder := start(t, url, "run", "a", "--", self(t), asHolder)
	holder.holding()
	for _, sig := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP, syscall.SIGQUIT} {
		x := shell(t, url, "echo ran")
		x.expect(x.errs, "distlock: waiting for a,")
		x.signal(sig)
		if sig == syscall.SIGQUIT {
			x.wait(128 + int(sig)) // Go would print its stacks.
		} else {
			x.endedBy(sig)
		}
		if out := remainingLines(x.out); len(out) > 0 {
			t.Errorf("the command ran: %q", out)
		}
	}
	holder.release()
	assertFree(t, url)
}

// A server that does not reply is not waited for when a signal has come.
func TestSignalEndsTheOpening(t *testing.T) {
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	for _, url := range []string{"redis://%s/?timeout=10m", "postgres://%s/db?sslmode=disable&connect_timeout=600"} {
		x := shell(t, fmt.Sprintf(url, silent.Addr()), "echo ran")
		conn, err := silent.Accept()
		if err != nil {
			t.Fatal(err)
		}
		x.signal(syscall.SIGTERM)
		x.endedBy(syscall.SIGTERM)
		_ = conn.Close()
		if out := remainingLines(x.out); len(out) > 0 {
			t.Errorf("the command ran: %q", out)
		}
	}
}

// Without --timeout an unreachable server is an error at once; with one it is waited for.
func TestTimeoutIsForTheBackendToo(t *testing.T) {
	server, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	calls := make(chan struct{}, 1000)
	go func() {
		for {
			conn, err := server.Accept()
			if err != nil {
				return
			}
			calls <- struct{}{}
			_ = conn.Close()
		}
	}()
	url := fmt.Sprintf("postgres://%s/db?sslmode=disable", server.Addr())
	runTool(t, url, 69, "run", "a", "--", "true")
	atOnce := len(calls)
	x := shell(t, url, "echo ran", "--timeout", "10m")
	for range 2*atOnce + 1 { // Those that are left, and more.
		select {
		case <-calls:
		case err := <-x.result:
			t.Fatalf("distlock did not wait: %v, %q", err, remainingLines(x.errs))
		case <-time.After(testTimeout):
			t.Fatal("distlock does not retry")
		}
	}
	x.signal(syscall.SIGTERM)
	x.endedBy(syscall.SIGTERM)
}

func TestFileThatCannotBeRun(t *testing.T) {
	dir := tempDir(t)
	text := filepath.Join(dir, "text")
	if err := os.WriteFile(text, []byte("neither a script nor a program\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	url := newLockDir(t)
	for _, command := range []string{dir, text} {
		_, errs := runTool(t, url, 126, "run", "a", "--", command)
		if !strings.Contains(errs, " cannot be run: ") {
			t.Errorf("%s: distlock says %q", command, errs)
		}
	}
	assertFree(t, url)
}

// nohup has SIGHUP ignored; then it does not reach the command either.
func TestIgnoredHangUpStaysIgnored(t *testing.T) {
	url := newLockDir(t)
	inner := prepare(t, url, "run", "a", "--", self(t), asHolder)
	cmd := exec.Command("sh", append([]string{"-c", `trap '' HUP; exec "$@"`, "sh"}, inner.Args...)...)
	cmd.Env = inner.Env
	x := launch(t, cmd)
	x.holding()
	x.signal(syscall.SIGHUP)
	x.release()
}

// Nothing that the command has started goes on without the lock when distlock is
// killed in a way that it cannot notice.
func TestKilledRunTakesTheCommandWithIt(t *testing.T) {
	url := newLockDir(t)
	x := shell(t, url, background+`wait`)
	pids := append(pids(t, x), pids(t, x)...)
	x.signal(syscall.SIGKILL)
	x.endedBy(syscall.SIGKILL)
	for _, pid := range pids {
		awaitExit(t, pid)
	}
	assertFree(t, url)
}

func leaveGroup() error { return syscall.Setpgid(0, 0) }

// A command that leaves its process group, as timeout(1) does, is still found.
func TestCommandThatLeavesItsGroup(t *testing.T) {
	for name, test := range map[string]func(x *tool, dir string){
		"signalled": func(x *tool, _ string) {
			x.signal(syscall.SIGTERM)
			x.endedBy(syscall.SIGTERM)
		},
		"lost": func(x *tool, dir string) {
			unlink(x.t, dir)
			x.wait(79)
		},
		"killed": func(x *tool, _ string) {
			x.signal(syscall.SIGKILL)
			x.endedBy(syscall.SIGKILL)
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := tempDir(t)
			x := start(t, backend.FileURL(dir), "run", "a", "--", self(t), asLeaver)
			pid := pids(t, x)[0]
			defer func() { _ = syscall.Kill(pid, syscall.SIGKILL) }()
			test(x, dir)
			awaitExit(t, pid)
			assertFree(t, backend.FileURL(dir))
		})
	}
}

// The command is ended when the lock is lost also if nobody reads the message.
func TestLossIsHandledBeforeItIsReported(t *testing.T) {
	read, write, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer read.Close()
	defer write.Close()
	full := make(chan struct{})
	go func() {
		defer close(full)
		_ = write.SetWriteDeadline(time.Now().Add(100 * time.Millisecond))
		for {
			if _, err := write.Write(make([]byte, 4096)); err != nil {
				return
			}
		}
	}()
	<-full
	dir := tempDir(t)
	cmd := exec.Command(self(t), asTool, "run", "a", "--", "sh", "-c", "echo $$; exec sleep 1000")
	cmd.Env = append(os.Environ(), "DISTLOCK_URL="+backend.FileURL(dir))
	cmd.Stderr = write
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	}()
	var pid int
	if _, err := fmt.Fscan(out, &pid); err != nil {
		t.Fatal(err)
	}
	unlink(t, dir)
	awaitExit(t, pid)
}

// With --on-lost=warn the command continues, whatever happens to the lock.
func TestKilledRunSparesTheCommandIfItShouldOnlyWarn(t *testing.T) {
	url := newLockDir(t)
	x := shell(t, url, `echo $$; read -r line; echo "went on"`, "--on-lost=warn")
	pid := pids(t, x)[0]
	x.signal(syscall.SIGKILL)
	x.endedBy(syscall.SIGKILL)
	assertFree(t, url)
	if err := syscall.Kill(pid, 0); err != nil {
		t.Errorf("the command is gone: %v", err)
	}
	_, _ = x.in.Write([]byte("\n"))
	x.expect(x.out, "went on")
}

// A command that handles SIGTERM gets it from the guard too.
func TestKilledRunSignalsTheCommand(t *testing.T) {
	url := newLockDir(t)
	x := shell(t, url, `trap 'echo caught; exit' TERM; echo ready; while :; do sleep 0.05; done`, "--on-lost=signal")
	x.expect(x.out, "ready")
	x.signal(syscall.SIGKILL)
	x.expect(x.out, "caught")
}

// What the command leaves in the background neither keeps the lock nor is it
// harmed by the end of the run.
func TestBackgroundProcessesAreLeftAlone(t *testing.T) {
	url := newLockDir(t)
	x := shell(t, url, `sleep 1000 >/dev/null 2>&1 & echo $!`)
	pid := pids(t, x)[0]
	defer func() { _ = syscall.Kill(pid, syscall.SIGKILL) }()
	x.wait(0)
	assertFree(t, url)
	if err := syscall.Kill(pid, 0); err != nil {
		t.Errorf("the background process is gone: %v", err)
	}
}

func TestLostLock(t *testing.T) {
	for _, test := range []struct {
		mode, script, wantText string
		code                   int
	}{
		{"kill", `trap 'echo caught' TERM; ` + background + `while :; do wait; done`, "; killing the command", 79},
		{"signal", `trap 'exit 3' TERM; ` + background + `wait`, "; sending SIGTERM to the command", 79},
		{"warn", background + `read -r line; kill $!; exit 3`, "; the command continues without the lock", 3},
	} {
		t.Run(test.mode, func(t *testing.T) {
			dir := tempDir(t)
			x := shell(t, backend.FileURL(dir), test.script, "--on-lost", test.mode)
			pids := append(pids(t, x), pids(t, x)...)
			unlink(t, dir)
			if line := x.expect(x.errs, `distlock: hold "a": lost: `); !strings.HasSuffix(line, test.wantText) {
				t.Errorf("distlock says %q, want it to end in %q", line, test.wantText)
			}
			if test.mode == "warn" {
				_, _ = x.in.Write([]byte("\n"))
			}
			x.wait(test.code)
			for _, pid := range pids {
				awaitExit(t, pid)
			}
			if more := remainingLines(x.errs); len(more) > 0 {
				t.Errorf("distlock says more: %q", more)
			}
			assertFree(t, backend.FileURL(dir))
		})
	}
}

// After a stop of distlock the lock may have been lost although no timer has fired
// yet. The command must not continue then.
func TestLossIsDetectedBeforeTheCommandContinues(t *testing.T) {
	out, err := exec.Command(self(t), asLoser).Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); !ok || exit.ExitCode() != 128+9 || len(out) > 0 {
		t.Errorf("the command ended with %v, want the code of SIGKILL; it printed %q", err, out)
	}
}

// runWithLostLock runs a command that stops itself, under a lock that is lost meanwhile.
func runWithLostLock() int {
	signals := make(chan os.Signal, 1)
	x := &child.Process{
		Cmd:     exec.Command("sh", "-c", "kill -STOP $$; echo went on"),
		Hold:    lostHold{},
		OnLost:  child.KillOnLoss,
		Signals: signals,
	}
	signals <- syscall.SIGCONT
	x.Cmd.Stdout = os.Stdout
	if e, ok := errors.AsType[*exit.Error](x.Run()); ok {
		return e.Code
	}
	return 0
}

// lostHold is a handle whose loss only its clock knows.
type lostHold struct{}

func (lostHold) Name() string                  { return "a" }
func (lostHold) Token() uint64                 { return 1 }
func (lostHold) Done() <-chan struct{}         { return nil }
func (lostHold) Err() error                    { return fmt.Errorf("%w: the lease has run out", distlock.ErrLost) }
func (lostHold) Release(context.Context) error { return distlock.ErrLost }

// background is a piece of script that starts a process in the background. It
// prints the ids of the two processes in two lines, after the second has called exec:
// before that it would still have the traps of the first.
const background = `sh -c 'echo $$; exec sleep 1000' & echo $$; `

// unlink removes every file below dir, as a careless cleanup does.
func unlink(t *testing.T, dir string) {
	t.Helper()
	removed := 0
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			removed++
			err = os.Remove(path)
		}
		return err
	})
	if err != nil || removed == 0 {
		t.Fatalf("removed %d files: %v", removed, err)
	}
}

// pids reads the process ids that the command prints in one line.
func pids(t *testing.T, x *tool) []int {
	t.Helper()
	var all []int
	for field := range strings.FieldsSeq(x.expect(x.out, "")) {
		pid, err := strconv.Atoi(field)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, pid)
	}
	return all
}

// awaitExit waits until a process has ended. It may stay a zombie for as long as
// whoever inherits it does not wait for it.
func awaitExit(t *testing.T, pid int) {
	t.Helper()
	for end := time.Now().Add(testTimeout); time.Now().Before(end); time.Sleep(time.Millisecond) {
		if errors.Is(syscall.Kill(pid, 0), syscall.ESRCH) || zombie(pid) {
			return
		}
	}
	_ = syscall.Kill(pid, syscall.SIGKILL)
	t.Fatalf("process %d still runs after %v", pid, testTimeout)
}

func zombie(pid int) bool {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	return err == nil && strings.Contains(string(stat), ") Z ")
}
