package torture

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distlock/distlock-go/internal/verify/history"
)

// pick locks and returns an actorRange that no other fault is using. If holder is set it prefers a
// process that is in a critical section, for 100 ms, and for longer if the actors rest.
func (c *controller) pick(holder bool) *actorRange {
	for patience := time.Now().Add(100*time.Millisecond + c.Rest/2); ; time.Sleep(100*time.Microsecond + c.Rest/100) {
		holder = holder && time.Now().Before(patience)
		for _, i := range rand.Perm(len(c.ranges)) {
			a := c.ranges[i]
			if holder && c.inside()&a.mask() == 0 || !a.mu.TryLock() {
				continue
			}
			return a
		}
	}
}

// kill kills a process and replaces it. A process is spared while the judge needs its answer about an overlap.
func (c *controller) kill(ctx context.Context) error {
	c.awaitProgress()
	c.mu.Lock()
	aimed := 2*c.report.KillsInside <= c.report.Kills
	c.mu.Unlock()
	for {
		a := c.pick(aimed)
		err := c.killAndReplace(a)
		a.mu.Unlock()
		if !errors.Is(err, errAnswerNeeded) {
			return err
		}
		if !sleep(ctx, time.Millisecond) {
			return nil
		}
	}
}

var errAnswerNeeded = errors.New("the process has yet to answer the judge")

// killVictim kills a process, and reports whether it was in a critical section, which is known once it is
// dead. The judge opens no case while it is unknown whether the victim is still alive.
func (c *controller) killVictim(a *actorRange) (inside bool, err error) {
	for _, arena := range c.arenas {
		done := arena.BeginKill()
		defer done() //nolint:gocritic // Every arena waits until the kill is over.
		if arena.Awaits(a.mask()) {
			return false, errAnswerNeeded
		}
	}
	at := history.Now()
	err = a.cmd.Process.Kill()
	_ = a.cmd.Wait()
	inside = c.inside()&a.mask() != 0
	err = errors.Join(err, c.noteKill(a, at))
	for _, arena := range c.arenas {
		arena.Kill(a.mask())
	}
	return inside, err
}

func (c *controller) killAndReplace(a *actorRange) error {
	inside, err := c.killVictim(a)
	if err != nil {
		return fmt.Errorf("kill a worker: %w", err)
	}
	a.route.close()
	c.mu.Lock()
	c.report.Kills++
	if inside {
		c.report.KillsInside++
	}
	c.mu.Unlock()
	return c.replace(a)
}

// awaitProgress delays a kill until a hold has ended since the last one, for up to twice c.Rest. Each
// new process costs the servers connections. So on a machine that cannot keep up, kills at a fixed
// rate would leave them no time for locks.
func (c *controller) awaitProgress() {
	for deadline := time.Now().Add(2 * c.Rest); c.holds() == c.holdsAtKill && time.Now().Before(deadline); {
		time.Sleep(tickFor(c.Rest))
	}
	c.holdsAtKill = c.holds()
}

// pauseWorker pauses a process for up to two leases. A process that was picked as a holder, but
// left its critical section before it stopped, is resumed at once and does not count.
func (c *controller) pauseWorker() error {
	c.mu.Lock()
	aimed := 2*c.report.StopsInside <= c.report.Stops
	c.mu.Unlock()
	var inside bool
	err := c.withVictim(aimed, func(a *actorRange, only bool) (err error) {
		inside, err = c.pauseVictim(a, only)
		return err
	})
	if err != nil {
		return fmt.Errorf("stop a worker: %w", err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.report.Stops++
	if inside {
		c.report.StopsInside++
	}
	return nil
}

// withVictim calls do with an actorRange. If inside is set and the process leaves its critical section too
// early, it retries with another actorRange, up to 50 times.
func (c *controller) withVictim(inside bool, do func(a *actorRange, only bool) error) error {
	for tries := 0; ; tries++ {
		a := c.pick(inside)
		err := do(a, inside && tries < 50)
		a.mu.Unlock()
		if !errors.Is(err, errLeftSection) {
			return err
		}
	}
}

var errLeftSection = errors.New("the process left its critical section before the fault")

// pauseVictim pauses a process for longer than the lease, unless only is set and the process is in no
// critical section. It reports whether the process was in one. Afterwards the process can read when
// it was resumed, and has a moment to do so before the next fault.
func (c *controller) pauseVictim(a *actorRange, only bool) (inside bool, err error) {
	if err := a.cmd.Process.Signal(syscall.SIGSTOP); err != nil {
		return false, err
	}
	err = waitStopped(a.cmd.Process.Pid)
	actors := c.inside() & a.mask()
	if err == nil && only && actors == 0 {
		err = errLeftSection
	}
	if err == nil {
		lease := max(c.backend.lease, 50*time.Millisecond)
		nap := lease + rand.N(lease)
		time.Sleep(nap)
		if c.backend.holdsLocks != nil && rand.IntN(8) == 0 { // That takes seconds.
			c.awaitSessionsEnded(a)
		}
		c.noteResume(a, nap)
	}
	err = errors.Join(err, a.cmd.Process.Signal(syscall.SIGCONT))
	for wait := 0; err == nil && c.inside()&actors != 0 && wait < 100; wait++ {
		time.Sleep(time.Millisecond)
	}
	return actors != 0, err
}

// noteResume publishes for how long a process that is about to be resumed was paused.
func (c *controller) noteResume(a *actorRange, slept time.Duration) {
	for i := range a.actors {
		c.arenas[0].PausedFor[a.first+i].Store(int64(slept))
		c.arenas[0].ResumedAt[a.first+i].Store(history.Now())
	}
}

// waitStopped waits until all threads of a child are stopped, which is when the kernel notifies the
// parent.
func waitStopped(pid int) error {
	for {
		err := unix.Waitid(unix.P_PID, pid, nil, unix.WSTOPPED|unix.WEXITED|unix.WNOWAIT, nil)
		if !errors.Is(err, unix.EINTR) {
			return err
		}
	}
}

// killAll kills the processes that have not exited.
func (c *controller) killAll() {
	for _, a := range c.ranges {
		if a.cmd.ProcessState == nil {
			_ = a.cmd.Process.Kill()
			_ = a.reap()
		}
	}
}
