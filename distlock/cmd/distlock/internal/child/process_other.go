//go:build unix && !linux

package child

import (
	"os"
	"os/exec"
	"strconv"
	"strings"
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

// processes returns the living processes of the system.
func processes() []process {
	out, _ := exec.Command("ps", "-A", "-o", "pid=", "-o", "ppid=", "-o", "pgid=", "-o", "state=", "-o", "comm=").Output()
	var all []process
	for line := range strings.Lines(string(out)) {
		fields := strings.Fields(line)
		if len(fields) < 5 || strings.HasPrefix(fields[3], "Z") {
			continue
		}
		p := process{name: strings.Join(fields[4:], " ")}
		p.pid, _ = strconv.Atoi(fields[0])
		p.parent, _ = strconv.Atoi(fields[1])
		p.group, _ = strconv.Atoi(fields[2])
		all = append(all, p)
	}
	return all
}

// runID returns "": not every system shows the environment of a process.
func (p process) runID() string { return "" }

// signal sends a signal to the process.
func (p process) signal(sig os.Signal) error { return syscall.Kill(p.pid, sig.(syscall.Signal)) }

// guardStartsStopped is false because nothing would continue a stopped guard when distlock dies.
const guardStartsStopped = false

// guardAttr makes the guard lead a process group.
func guardAttr() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }

// executable returns the path of this program.
func executable() (string, error) { return os.Executable() }
