package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"syscall"
	"testing"
	"time"
)

// awaitKernelWait returns when distlock is blocked in flock(2); see proc_locks(5).
func (tl *tool) awaitKernelWait() {
	tl.t.Helper()
	waiter := regexp.MustCompile(fmt.Sprintf(`-> FLOCK +\w+ +\w+ +%d `, tl.cmd.Process.Pid))
	for deadline := time.Now().Add(testTimeout); time.Now().Before(deadline); time.Sleep(time.Millisecond) {
		if locks, _ := os.ReadFile("/proc/locks"); waiter.Match(locks) {
			return
		}
	}
	tl.t.Fatal("distlock does not wait in the kernel")
}

func TestRunWaitsForAPathInTheKernel(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "a")
	run := func(flags ...string) *tool {
		return start(t, "", slices.Concat([]string{"run", "--path"}, flags, []string{path, "--", self(t), asHolder})...)
	}
	for _, flags := range [][]string{nil, {"--shared"}, {"--timeout=1h"}} {
		holder := run()
		holder.holding()
		interrupted := run(flags...)
		interrupted.awaitKernelWait()
		interrupted.signal(syscall.SIGTERM)
		interrupted.endedBy(syscall.SIGTERM)
		waiter := run(flags...)
		waiter.awaitKernelWait()
		holder.release()
		waiter.holding()
		waiter.release()
	}
}

func TestRunCreatesAPathAsFlockDoes(t *testing.T) {
	t.Parallel()
	for umask, want := range map[string]os.FileMode{"000": 0o666, "022": 0o644, "077": 0o600} {
		path := filepath.Join(t.TempDir(), "a")
		inner := prepare(t, "", "run", "--path", path, "--", "true")
		cmd := exec.Command("sh", append([]string{"-c", `umask $0; exec "$@"`, umask}, inner.Args...)...)
		cmd.Env = inner.Env
		launch(t, cmd).wait(0)
		info, err := os.Stat(path)
		if err != nil {
			t.Fatal(err)
		}
		if info.Mode() != want {
			t.Errorf("with the umask %s the mode is %v, want %v", umask, info.Mode(), want)
		}
	}
}
