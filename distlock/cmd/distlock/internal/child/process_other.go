//go:build unix && (!linux || otherunix)

// This file is for macOS and the BSDs. The build tag otherunix selects it on Linux, for tests.

package child

import (
	"os"
	"os/exec"
	"slices"
	"syscall"
	"time"
)

const (
	hasSubreaper   = false                  // becomeSubreaper does nothing
	rescanInterval = 100 * time.Millisecond // how often to scan for exits, which raise no signal
)

// becomeSubreaper does nothing: an orphan passes to process 1 at once. Only its process
// group then shows that it belongs to the command.
func becomeSubreaper() {}

// readProcess returns a process.
func readProcess(pid int) (process, bool) { return process{pid: pid}, syscall.Kill(pid, 0) == nil }

// processes returns the living processes of the system, except for the ps that lists them. The guard has
// no PATH, and all these systems have /bin/ps. In a group of its own, ps gets no signal from a terminal.
func processes() []process {
	ps := exec.Command("/bin/ps", "-A", "-o", "pid=", "-o", "ppid=", "-o", "pgid=", "-o", "state=", "-o", "comm=")
	ps.Env = []string{} // COLUMNS would cut the lines.
	ps.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	out, _ := ps.Output()
	return slices.DeleteFunc(parseProcesses(string(out)), func(p process) bool { return p.pid == ps.Process.Pid })
}

// killDescendants does nothing: only a scan of all processes finds the children of one.
func killDescendants(process) {}

// runID returns "": not every system shows the environment of a process.
func (p process) runID() string { return "" }

// signal sends a signal to the process.
func (p process) signal(sig os.Signal) error {
	if p.pid <= 0 { // kill(2) would signal a whole group.
		return os.ErrProcessDone
	}
	return syscall.Kill(p.pid, sig.(syscall.Signal))
}

// guardStartsStopped is false because nothing would continue a stopped guard when distlock dies.
const guardStartsStopped = false

// guardAttr makes the guard lead a process group.
func guardAttr() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }

// executable returns the path of this program.
func executable() (string, error) { return os.Executable() }
