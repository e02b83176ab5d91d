package child

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"
)

// asBlindGuard is the name of a guard whose scans last until the end of its input, and then find nothing.
const asBlindGuard = "blind-guard"

func TestMain(m *testing.M) {
	switch {
	case RunAsGuard(os.Args):
	case os.Args[0] == asBlindGuard:
		var pid int
		_, _ = fmt.Scanln(&pid)
		command, _ := readProcess(pid)
		killOrphans(command, func() []process {
			_, _ = io.Copy(io.Discard, os.Stdin)
			return nil
		})
	default:
		os.Exit(m.Run())
	}
}

// The next holder starts while the guard scans all processes. So the workers must have stopped before
// the scan, and must die even if it fails.
func TestWorkersStopBeforeTheScan(t *testing.T) {
	const worker = `sh -c 'echo $$; exec sleep 100'`
	scripts := map[string]string{
		"child":  worker + "; true",
		"orphan": "pid=$(sleep 100 >/dev/null & echo $!); echo $pid; sleep 100",
	}
	if _, err := os.Stat("/proc/thread-self/children"); err == nil && hasSubreaper {
		scripts["grandchild in another session"] = "(setsid " + worker + "; true); true"
	}
	for name, script := range scripts {
		t.Run(name, func(t *testing.T) {
			guard := &exec.Cmd{Path: "/proc/self/exe", Args: []string{asBlindGuard}}
			input, err := guard.StdinPipe()
			if err != nil {
				t.Fatal(err)
			}
			startInGroup(t, guard, 0)
			command := exec.Command("sh", "-c", script)
			printed, err := command.StdoutPipe()
			if err != nil {
				t.Fatal(err)
			}
			startInGroup(t, command, guard.Process.Pid)
			var pid int
			if _, err := fmt.Fscan(printed, &pid); err != nil {
				t.Fatal(err)
			}
			fmt.Fprintln(input, command.Process.Pid)
			awaitState(t, pid, "TZ")
			_ = input.Close()
			awaitState(t, pid, "Z")
		})
	}
}

// startInGroup starts a process that ends with the test at the latest. The group 0 is a new one.
func startInGroup(t *testing.T, cmd *exec.Cmd, group int) {
	t.Helper()
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pgid: group}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
}

// awaitState waits until a process is gone, or has one of these states of proc_pid_stat(5).
func awaitState(t *testing.T, pid int, states string) {
	t.Helper()
	for deadline := time.Now().Add(30 * time.Second); time.Now().Before(deadline); time.Sleep(time.Millisecond) {
		stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		if _, rest, exists := strings.Cut(string(stat), ") "); !exists || strings.Contains(states, rest[:1]) {
			return
		}
	}
	_ = syscall.Kill(pid, syscall.SIGKILL)
	t.Fatalf("process %d has none of the states %s", pid, states)
}
