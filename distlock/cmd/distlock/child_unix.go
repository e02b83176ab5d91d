//go:build unix

package main

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"
)

// A group is the process group of the command: the command, whatever it has
// started that has not left it, and the guard.
//
// One goroutine both waits for the command and sends all signals. So no signal
// is sent after the wait, when the command's process ID may belong to another
// process.
type group struct {
	*child
	id       int
	guard    *guardian // or nil
	terminal *terminal // or nil
	wants    bool      // it was stopped because it wants the terminal

	ended  bool  // the command has ended
	result error // by which distlock ends as the command did
	cut    bool  // a signal has ended the command, or was sent to end it
	struck bool  // the lock was lost, and the command must not go on

	family  family
	message sync.WaitGroup // the goroutine that tells of the loss
}

// run starts the command in a process group of its own and waits for it,
// passing on signals and doing what is to be done when the lock is lost. The
// error is an exitError, or nil if the command succeeded.
func (c *child) run() error {
	changes := make(chan os.Signal, 1) // of the state of a child; one may stand for several
	signal.Notify(changes, syscall.SIGCHLD)
	defer signal.Stop(changes)
	signal.Notify(c.signals, syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGALRM, syscall.SIGWINCH, syscall.SIGTSTP, syscall.SIGCONT)
	adopt()

	g := &group{child: c, family: family{run: rand.Text(), earlier: earlierDescendants()}}
	c.cmd.Env = append(c.cmd.Env, runVariable+"="+g.family.run)
	if c.onLost != warnOnLoss {
		var err error
		if g.guard, err = startGuard(c.onLost, c.hold.Name()); err != nil {
			warn(fmt.Errorf("%w; if distlock is killed, the command goes on", err))
		}
		defer g.guard.end()
	}
	c.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pgid: g.guard.pid()}
	if err := c.cmd.Start(); err != nil {
		return cannotRun(c.cmd.Args[0], err)
	}
	command := c.cmd.Process.Pid
	g.guard.tell(command, g.family.run)
	g.id = cmp.Or(g.guard.pid(), command)
	g.family.command, g.family.group, g.family.guard = command, g.id, g.guard.pid()
	g.terminal = openTerminal()
	defer g.terminal.close()
	defer g.message.Wait()
	return g.watch(changes)
}

// runVariable is in the environment of the command, and so of what it starts, with a value
// that no other run has. By it the guard finds what has left the process group.
const runVariable = "DISTLOCK_RUN"

// watch looks after the command until the run is over.
func (g *group) watch(changes <-chan os.Signal) error {
	lost := g.hold.Done()
	moment := time.NewTimer(briefly)
	defer moment.Stop()
	for {
		select {
		case <-changes:
		case <-g.family.again:
		case <-moment.C:
			g.guard.wake()
		case sig := <-g.signals:
			g.pass(sig.(syscall.Signal))
		case <-lost:
			lost = nil
			g.end()
		}
		if err := g.poll(); err != nil {
			return err
		}
		if g.over() {
			return g.result
		}
	}
}

// poll asks, without waiting, which children have ended or stopped. Those that are not the
// command were left behind by it, and must not stay as zombies.
func (g *group) poll() error {
	for {
		var status syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &status, syscall.WNOHANG|syscall.WUNTRACED, nil)
		switch {
		case errors.Is(err, syscall.EINTR):
		case errors.Is(err, syscall.ECHILD) && g.ended, err == nil && pid == 0:
			return nil
		case err != nil:
			return os.NewSyscallError("wait4", err)
		case pid == g.family.guard && !status.Stopped():
			g.family.guard = 0
		case pid != g.cmd.Process.Pid:
		case status.Stopped():
			g.stopped(status.StopSignal())
		default:
			g.ended, g.result = true, outcome(status)
			g.cut = g.cut || status.Signaled()
			g.family.command = 0
		}
	}
}

// pass passes a signal on: one that people and systems end programs by to all that the
// command has started, and others, as a terminal would, to its process group.
func (g *group) pass(sig syscall.Signal) {
	g.guard.wait()
	switch sig {
	case syscall.SIGCONT:
		g.resume()
	case syscall.SIGINT, syscall.SIGTERM, syscall.SIGQUIT, syscall.SIGHUP:
		g.cut = g.cut || sig != syscall.SIGHUP // What ignores that one is meant to go on.
		g.send(sig)
		g.family.signal(sig)
	default:
		g.send(sig)
	}
}

// send sends a signal to the group, and to the command if it has left the group. It
// fails only if no process is left, which the next poll will find.
func (g *group) send(sig syscall.Signal) {
	_ = syscall.Kill(-g.id, sig)
	if !g.ended {
		sendAstray(g.cmd.Process.Pid, g.id, sig)
	}
}

// sendAstray sends a signal to a command that has left its process group: to the group
// that it leads now, as timeout(1) and setsid(1) do, or to the command alone if it has
// joined another group.
func sendAstray(command, group int, sig syscall.Signal) {
	switch now, err := syscall.Getpgid(command); {
	case err != nil || now == group:
	case now == command:
		_ = syscall.Kill(-command, sig)
	default:
		_ = syscall.Kill(command, sig)
	}
}

// end does what is to be done when the lock is lost; over does the rest. It does not wait
// for the message to be read. A stopped process gets SIGTERM only once it goes on.
func (g *group) end() {
	cause := g.hold.Err()
	g.message.Go(func() { g.lost(cause, false) })
	g.struck = g.onLost != warnOnLoss
	switch g.onLost {
	case killOnLoss:
		g.send(syscall.SIGKILL)
	case signalOnLoss:
		g.guard.wait()
		g.send(syscall.SIGTERM)
		g.family.signal(syscall.SIGTERM)
		g.send(syscall.SIGCONT)
	}
}

// over reports whether the run is over. A command that ends by itself may leave something in
// the background, which goes on without the lock. But if the run was cut short, by a signal or
// by the loss of the lock, nothing was left on purpose: then the rest is told to end too, and
// the run is over, and the lock free, only when all of it has ended.
func (g *group) over() bool {
	if !g.struck && !(g.cut && g.ended) {
		return g.ended
	}
	f := &g.family
	f.watch()
	kill := g.struck && g.onLost == killOnLoss
	rest := f.members()
	var stuck []process // which this user may not end
	for _, p := range rest {
		switch {
		case kill:
			_ = p.signal(syscall.SIGKILL)
		case g.ended && f.ask(p, syscall.SIGTERM):
			_ = p.signal(syscall.SIGTERM)
			_ = p.signal(syscall.SIGCONT)
		}
		if p.refuses() {
			stuck = append(stuck, p)
		}
	}
	switch late := time.Since(f.since); {
	case len(rest) == 0:
		return g.ended
	case g.struck && len(stuck) == len(rest), kill && late > diesIn:
		g.left = list(rest)
		return true
	case !g.struck && !f.told && late >= time.Second:
		f.told = true
		go warn(fmt.Errorf("the command has ended, but it has started what has not: %s; the lock is kept until then", list(rest)))
	}
	return false
}

// stopped does what a shell does when its job stops. A command that wants the
// terminal gets it, if distlock has it. Otherwise distlock stops too, so that
// the shell that started it sees a stopped job. A command that was stopped by
// SIGSTOP is left alone.
func (g *group) stopped(by syscall.Signal) {
	g.wants = by == syscall.SIGTTIN || by == syscall.SIGTTOU
	switch {
	case by == syscall.SIGSTOP:
	case g.wants && g.terminal.foreground():
		g.resume()
	default:
		g.wants = g.terminal.reclaim() || g.wants
		_ = syscall.Kill(os.Getpid(), syscall.SIGSTOP)
	}
}

// resume continues the group after a stop, with the terminal if it wants it. The
// lock may have been lost while distlock was stopped: Err looks at the clock,
// before any timer has run.
func (g *group) resume() {
	if g.hold.Err() != nil {
		g.end()
	}
	if g.wants {
		g.wants = !g.terminal.lend(g.id)
	}
	g.send(syscall.SIGCONT)
}

// outcome returns the error by which distlock ends as the command did.
func outcome(status syscall.WaitStatus) error {
	switch {
	case status.Signaled():
		return endBy(status.Signal())
	case status.ExitStatus() != 0:
		return &exitError{code: status.ExitStatus()}
	}
	return nil
}
