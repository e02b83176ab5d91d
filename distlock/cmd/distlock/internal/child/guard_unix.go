//go:build unix

package child

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
)

// A guardProcess is a second process of this program, the guard. It leads the process group of the
// command, and ends the command's process tree if distlock dies without a chance to do so itself
// (kill -9, the out-of-memory killer). The lock is free then, so the command must not continue.
//
// flock(1) lets the command inherit the locked file instead. That works only with files, and keeps
// the lock for everything that the command leaves in the background. Linux could signal the command
// when its parent dies, but not the command's descendants.
//
// The guard reads from a pipe whose other end distlock has. When distlock dies, for any cause, the
// kernel closes that end as it closes the lock file. The next holder may start before the guard has
// sent its signal; fencing tokens cover that moment.
//
// Most commands are short, and the guard's startup would add a fifth to the processor time of such
// a run. So on Linux the guard is stopped as soon as it exists, and continues only if the command
// outlives guardDelay, or if distlock dies.
//
// All methods may be called on nil, which stands for no guard.
type guardProcess struct {
	cmd     *exec.Cmd
	stdin   io.WriteCloser // closed by the kernel when distlock dies
	stdout  io.ReadCloser  // has a byte once the guard is ready
	isReady chan struct{}  // nil before wake; closed when the guard is ready, or has failed
}

const (
	// guardName is the guard's name in a list of processes, by which the program also knows that
	// it is the guard.
	guardName = "distlock-guard"

	// parentVariable tells the guard the process ID of distlock, which may be dead when the guard starts up.
	parentVariable = "DISTLOCK_GUARD_PARENT"

	guardDelay        = 50 * time.Millisecond // how long the guard stays stopped
	guardStartTimeout = 5 * time.Second       // how long the guard may take to become ready
)

func startGuard(o OnLost) (*guardProcess, error) {
	exe, err := executable()
	if err != nil {
		return nil, err
	}
	g := &guardProcess{cmd: &exec.Cmd{
		Path:        exe,
		Args:        []string{guardName, string(o), noName},
		Env:         []string{parentVariable + "=" + strconv.Itoa(os.Getpid()), "GOMAXPROCS=1"}, // That saves memory.
		Dir:         "/",
		Stderr:      os.Stderr,
		SysProcAttr: guardAttr(),
	}}
	if g.stdin, err = g.cmd.StdinPipe(); err != nil {
		return nil, err
	}
	if g.stdout, err = g.cmd.StdoutPipe(); err != nil {
		return nil, err
	}
	if err := g.cmd.Start(); err != nil {
		return nil, err
	}
	if guardStartsStopped {
		_ = g.cmd.Process.Signal(syscall.SIGSTOP)
	}
	return g, nil
}

// setCommand tells the guard which process is the command, and the run ID of its descendants.
func (g *guardProcess) setCommand(pid int, runID string) {
	if g != nil {
		p, _ := readProcess(pid)
		_, _ = fmt.Fprintln(g.stdin, pid, runID, p.startTime)
	}
}

// pid returns the guard's process ID, or 0 if there is no guard.
func (g *guardProcess) pid() int {
	if g == nil {
		return 0
	}
	return g.cmd.Process.Pid
}

// wake lets the guard start up.
func (g *guardProcess) wake() {
	if g == nil || g.isReady != nil {
		return
	}
	g.isReady = make(chan struct{})
	_ = g.cmd.Process.Signal(syscall.SIGCONT)
	go func() {
		defer close(g.isReady)
		_, _ = g.stdout.Read(make([]byte, 1))
	}()
}

// awaitReady waits until the guard ignores signals: before that, a signal to the group would end it.
func (g *guardProcess) awaitReady() {
	if g == nil {
		return
	}
	g.wake()
	select {
	case <-g.isReady:
	case <-time.After(guardStartTimeout):
	}
}

// stop kills the guard and waits for it. Wait closes the pipes only then, so the guard cannot take
// that for the death of distlock.
func (g *guardProcess) stop() {
	if g != nil {
		_ = g.cmd.Process.Kill()
		_ = g.cmd.Wait()
	}
}

// RunAsGuard does the guard's work if this process is the guard, and reports whether it is. The
// guard ignores the signals that its group receives: they are meant for the command.
func RunAsGuard(args []string) bool {
	if len(args) == 0 || args[0] != guardName {
		return false
	}
	if len(args) != 3 {
		return true // This process only founds a group; see leaveGroup.
	}
	signal.Ignore(
		syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGUSR2,
		syscall.SIGALRM, syscall.SIGTSTP, syscall.SIGTTIN, syscall.SIGTTOU, syscall.SIGPIPE,
	)
	_, _ = os.Stdout.Write([]byte{1})
	input, _ := io.ReadAll(os.Stdin)
	if syscall.Getpgrp() != os.Getpid() {
		return true // The group belongs to another process.
	}
	var command process
	var runID string
	_, _ = fmt.Sscanln(string(input), &command.pid, &runID, &command.startTime)
	if OnLost(args[1]) == KillOnLoss {
		killOrphans(command, func() []process { return orphans(command, runID) })
		return true
	}
	remaining := orphans(command, runID)
	for _, sig := range []syscall.Signal{syscall.SIGTERM, syscall.SIGCONT} {
		_ = syscall.Kill(0, sig)
		for _, p := range remaining {
			if p.group != os.Getpid() {
				_ = p.signal(sig)
			}
		}
	}
	return true
}

// killOrphans kills the process tree of a command whose distlock has died. The lock may be free already, so
// the quickest steps come first: the command's descendants, then its group, and then what only scan finds.
func killOrphans(command process, scan func() []process) {
	killDescendants(command)
	group := os.Getpid()
	left := leaveGroup()
	if left && hasSubreaper { // Elsewhere the SIGHUP that this risks would cut the only link to children in other groups.
		_ = syscall.Kill(-group, syscall.SIGSTOP)
	}
	awaitNewParent()
	if left {
		_ = syscall.Kill(-group, syscall.SIGSTOP)
	}
	killTree(command, scan)
	killRemaining(scan)
	_ = syscall.Kill(-group, syscall.SIGKILL) // The scans may have failed. This ends a guard that has not left.
}

// awaitNewParent waits, for a second at most, until the dying distlock has passed its children on, which it
// does after closing its files. If the command's group has a stopped process at that moment, the kernel sends
// SIGHUP and SIGCONT to the group. So only a later stop is sure to last.
func awaitNewParent() {
	dying, _ := strconv.Atoi(os.Getenv(parentVariable))
	for deadline := time.Now().Add(time.Second); os.Getppid() == dying && time.Now().Before(deadline); {
		time.Sleep(100 * time.Microsecond)
	}
}

// leaveGroup moves the guard out of the command's process group, so that one signal can stop that group
// without the guard, and reports whether it has. The leader of a group cannot found a second one, so the
// guard joins the group of a child that it starts for this purpose.
func leaveGroup() bool {
	exe, err := executable()
	if err != nil {
		return false
	}
	attr := &syscall.ProcAttr{Sys: &syscall.SysProcAttr{Setpgid: true}}
	founder, err := syscall.ForkExec(exe, []string{guardName}, attr)
	if err != nil {
		return false
	}
	err = syscall.Setpgid(0, founder)
	_ = syscall.Kill(founder, syscall.SIGKILL) // There is no time to wait for it. Process 1 collects it with the guard.
	return err == nil
}

// killRemaining kills what scan returns until nothing is left that this user may kill, and reports the rest.
func killRemaining(scan func() []process) {
	for deadline := time.Now().Add(killTimeout); time.Now().Before(deadline); time.Sleep(time.Millisecond) {
		remaining := scan()
		killAll(remaining)
		if len(unkillables(remaining)) == len(remaining) {
			if len(remaining) > 0 {
				output.Warnf("distlock was killed, and this user may not end these processes, which continue without the lock: %s", processNames(remaining))
			}
			return
		}
	}
}

// orphans returns the living process tree of a command whose distlock has died. On Linux it misses
// only a process that has left the group, lost its parent and cleared its environment.
func orphans(command process, runID string) []process {
	self := os.Getpid()
	return subtrees(func(p process) bool {
		return p.pid != self && (p.id() == command.id() || p.group == self || runID != "" && p.runID() == runID)
	})
}
