//go:build unix

package child

import (
	"cmp"
	"crypto/rand"
	"errors"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/exit"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
)

// A supervisor waits for the command and forwards signals to the command's process group, which
// has the command, the descendants that have not left it, and the guard.
//
// One goroutine both waits for the command and sends all signals. So no signal is sent after the
// wait, when the command's process ID may belong to another process.
type supervisor struct {
	*Process
	tree          processTree
	guard         *guardProcess // or nil
	terminal      *terminal     // or nil
	wantsTerminal bool          // the command was stopped because it used the terminal

	exited      bool  // the command has exited
	result      error // makes distlock exit as the command did
	interrupted bool  // a signal has ended the command or was sent to end it, or a job has failed
	mustStop    bool  // the lock was lost, and the command must not continue
	mustKill    bool  // the processes get SIGKILL

	killDue <-chan time.Time // nil until KillAfter has begun

	rescan      <-chan time.Time // nil until the cleanup begins; covers exits that raise no SIGCHLD
	cleanupFrom time.Time
	warnedSlow  bool           // the user knows for which processes the lock is kept
	lossMessage sync.WaitGroup // the goroutine that reports the loss
}

const (
	// runIDVariable is in the environment of the command, and so of its descendants, with a value
	// that no other run has. The guard uses it to find processes that have left the group.
	runIDVariable = "DISTLOCK_RUN"

	killTimeout = 10 * time.Second // how long a process may take to die after SIGKILL
)

// Run starts the command in a process group of its own and waits for it. Meanwhile it forwards
// signals, and applies --max-time and --on-lost. The error is an exit.Error, or nil if the command
// succeeded.
func (c *Process) Run() error {
	changes := make(chan os.Signal, 1) // One SIGCHLD may stand for several.
	signal.Notify(changes, syscall.SIGCHLD)
	defer signal.Stop(changes)
	others := make(chan os.Signal, 16) // Unlike c.Signals, these must not end a wait for the next attempt.
	signal.Notify(others, syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGALRM, syscall.SIGWINCH, syscall.SIGTSTP, syscall.SIGCONT)
	defer signal.Stop(others)
	becomeSubreaper()

	s := &supervisor{Process: c, tree: processTree{runID: rand.Text(), inherited: inheritedProcesses(), terminated: map[string]bool{}}}
	c.Cmd.Env = append(c.Cmd.Env, runIDVariable+"="+s.tree.runID)
	if c.OnLost != WarnOnLoss {
		var err error
		if s.guard, err = startGuard(c.OnLost); err != nil {
			output.Warnf("cannot start the guard of the command: %w; if distlock is killed, the command continues", err)
		}
		defer s.guard.stop()
	}
	s.tree.guard = s.guard.pid()
	c.Cmd.SysProcAttr = cmp.Or(c.Cmd.SysProcAttr, new(syscall.SysProcAttr))
	c.Cmd.SysProcAttr.Setpgid = true
	c.Cmd.SysProcAttr.Pgid = s.tree.guard
	if err := c.Cmd.Start(); err != nil {
		return CannotRun(c.Cmd.Args[0], err)
	}
	s.tree.command = c.Cmd.Process.Pid
	s.tree.group = cmp.Or(s.tree.guard, s.tree.command)
	s.guard.setCommand(s.tree.command, s.tree.runID)
	s.terminal = openTerminal()
	defer s.terminal.close()
	defer s.lossMessage.Wait()

	lost, guardDue, limit := c.Hold.Done(), time.After(guardDelay), c.timeLimit()
	for {
		select {
		case <-changes:
		case <-s.rescan:
		case <-guardDue:
			s.guard.wake()
		case sig := <-c.Signals:
			s.forward(sig.(syscall.Signal))
		case sig := <-others:
			s.forward(sig.(syscall.Signal))
		case <-limit:
			if err := s.handleTimeLimit(); err != nil {
				return err
			}
		case <-s.killDue:
			s.mustKill = true
		case <-lost:
			lost = nil
			s.handleLoss()
		}
		if err := s.reap(); err != nil {
			return err
		}
		switch {
		case !s.finished():
		case s.TimedOut:
			return s.TimeoutError()
		default:
			return s.result
		}
	}
}

// reap collects, without blocking, the children that have exited or stopped. Those other than the
// command are its orphans, and must not remain as zombies.
func (s *supervisor) reap() error {
	for {
		var status syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &status, syscall.WNOHANG|syscall.WUNTRACED, nil)
		switch {
		case errors.Is(err, syscall.EINTR):
		case errors.Is(err, syscall.ECHILD) && s.exited, err == nil && pid == 0:
			return nil
		case err != nil:
			return os.NewSyscallError("wait4", err)
		case pid == s.tree.guard && !status.Stopped():
			s.tree.guard = 0
		case pid != s.Cmd.Process.Pid:
		case status.Stopped():
			s.handleStop(status.StopSignal())
		case status.Signaled():
			s.exited, s.tree.command, s.interrupted, s.result = true, 0, true, exit.BySignal(status.Signal())
		default:
			s.exited, s.tree.command = true, 0
			if code := status.ExitStatus(); code != 0 {
				s.result = &exit.Error{Code: code}
			}
		}
	}
}

// forward passes a signal on. A termination signal goes to the whole process tree. Any other one
// goes to the process group, as from a terminal.
func (s *supervisor) forward(sig syscall.Signal) {
	s.guard.awaitReady()
	switch sig {
	case syscall.SIGCONT:
		s.resume()
	case syscall.SIGINT, syscall.SIGTERM, syscall.SIGQUIT, syscall.SIGHUP:
		s.interrupted = s.interrupted || sig != syscall.SIGHUP // A process that ignores SIGHUP is meant to continue.
		if s.StoppedBy == nil || sig != syscall.SIGHUP {
			s.StoppedBy = sig
		}
		s.signalTree(sig)
	default:
		s.signalGroup(sig)
	}
}

// signalGroup sends a signal to the process group. If the command has left the group, the signal
// also goes to the group that the command leads now, as timeout(1) and setsid(1) do, or to the
// command alone if it has joined another group. kill fails only if no process is left, which the
// next reap finds.
func (s *supervisor) signalGroup(sig syscall.Signal) {
	_ = syscall.Kill(-s.tree.group, sig)
	command := s.Cmd.Process.Pid
	switch group, err := syscall.Getpgid(command); {
	case s.exited || err != nil || group == s.tree.group:
	case group == command:
		_ = syscall.Kill(-command, sig)
	default:
		_ = syscall.Kill(command, sig)
	}
}

// signalTree sends a termination signal to the process tree.
func (s *supervisor) signalTree(sig syscall.Signal) {
	s.tree.noteGroups()
	s.signalGroup(sig)
	s.tree.signalOutsideGroup(sig)
}

// kill kills the process tree. The guard dies last, so it finishes the work if distlock dies meanwhile.
func (s *supervisor) kill() {
	s.signalGroup(syscall.SIGSTOP)
	command, _ := readProcess(s.tree.command)
	killDescendants(command)
	killTree(command, s.tree.members)
	s.signalGroup(syscall.SIGKILL)
}

// terminate sends SIGTERM to the process tree. A stopped process receives it only when it continues.
func (s *supervisor) terminate() {
	s.guard.awaitReady()
	s.signalTree(syscall.SIGTERM)
	s.signalGroup(syscall.SIGCONT)
}

// killLater lets finished kill what is left after KillAfter.
func (s *supervisor) killLater() {
	if s.killDue == nil {
		s.killDue = time.After(s.KillAfter)
	}
}

// handleTimeLimit applies --max-time. A command that has exited keeps its result.
func (s *supervisor) handleTimeLimit() error {
	err := s.reap()
	if err == nil && !s.exited {
		s.TimedOut, s.interrupted = true, true
		s.terminate()
	}
	s.killLater()
	return err
}

// handleLoss applies --on-lost; finished does the rest. It does not wait until somebody reads the
// message.
func (s *supervisor) handleLoss() {
	cause := s.Hold.Err()
	s.lossMessage.Go(func() { s.ReportLoss(cause, false) })
	if !s.mustStop && s.OnLost != WarnOnLoss {
		s.mustStop, s.cleanupFrom = true, time.Now()
	}
	switch s.OnLost {
	case KillOnLoss:
		s.mustKill = true
		s.kill()
	case SignalOnLoss:
		s.terminate()
	}
}

// finished reports whether the run is over. A command that exits by itself may leave processes in
// the background, which continue without the lock. But if a signal or the loss of the lock cut the
// run short, nothing was left on purpose, and what a failed job has left would run beside the next
// attempt, if one can follow. Then the remaining processes are ended too, and the run is over, and the lock free, only
// when all of them have exited.
func (s *supervisor) finished() bool {
	mayLeaveProcesses := s.Final && !s.interrupted && s.StoppedBy == nil
	if s.IsJob && s.result != nil && !mayLeaveProcesses {
		s.interrupted = true
		s.killLater()
	}
	if !s.mustStop && !s.mustKill && !(s.interrupted && s.exited) {
		return s.exited
	}
	if s.rescan == nil {
		s.rescan, s.cleanupFrom = time.Tick(rescanInterval), time.Now()
	}
	remaining := s.tree.members()
	for _, p := range remaining {
		switch {
		case s.mustKill:
			_ = p.signal(syscall.SIGKILL)
		case s.exited && !s.tree.terminated[p.id()]:
			s.tree.terminated[p.id()] = true
			_ = p.signal(syscall.SIGTERM)
			_ = p.signal(syscall.SIGCONT)
		}
	}
	switch elapsed := time.Since(s.cleanupFrom); {
	case len(remaining) == 0:
		return s.exited
	case s.mustStop && (len(unkillables(remaining)) == len(remaining) || s.OnLost == KillOnLoss && elapsed > killTimeout):
		s.Survivors = processNames(remaining)
		return true
	case !s.mustStop && s.exited && !s.warnedSlow && elapsed >= time.Second:
		s.warnedSlow = true
		go output.Warnf("the command has ended, but processes that it started still run: %s; the lock is kept until they end", processNames(remaining))
	}
	return false
}

// handleStop does what a shell does when its job stops. A command that wants the terminal gets it,
// if distlock has it. Otherwise distlock stops too, so that the shell that started distlock sees a
// stopped job. A command that was stopped by SIGSTOP is left alone.
func (s *supervisor) handleStop(by syscall.Signal) {
	s.wantsTerminal = by == syscall.SIGTTIN || by == syscall.SIGTTOU
	switch {
	case by == syscall.SIGSTOP:
	case s.wantsTerminal && s.terminal.foreground():
		s.resume()
	default:
		s.wantsTerminal = s.terminal.reclaim() || s.wantsTerminal
		_ = syscall.Kill(os.Getpid(), syscall.SIGSTOP)
	}
}

// resume continues the group after a stop, with the terminal if the command wants it. The lock may
// have been lost while distlock was stopped: Err reads the clock, so it knows before any timer fires.
func (s *supervisor) resume() {
	if s.Hold.Err() != nil {
		s.handleLoss()
	}
	if s.wantsTerminal {
		s.wantsTerminal = !s.terminal.lend(s.tree.group)
	}
	s.signalGroup(syscall.SIGCONT)
}

// nameOfSignal returns a name such as "SIGKILL", or "".
func nameOfSignal(sig syscall.Signal) string { return unix.SignalName(sig) }

// detached keeps the signals of a terminal from a process.
func detached() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setsid: true} }
