package torture

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/verify/history"
	"github.com/distlock/distlock-go/internal/verify/judge"
)

// minWaiterPause is for how long a waiter is paused at least: longer than any server waits for a
// silent waiter.
const minWaiterPause = 4 * time.Second

// pauseWaiter pauses a process that waits for a semaphore or a reader-writer lock, as Ctrl-Z does,
// until others have acquired everything that it waits for. On a backend without leases a paused
// process may hold for ever, but only if an operator can see that it does.
func (c *controller) pauseWaiter(ctx context.Context) error {
	if c.backend.faultsEraseWaiters {
		c.faultMu.Lock()
		defer c.faultMu.Unlock()
		time.Sleep(time.Second) // Most waiters from the time of the last fault have left.
	}
	a := c.pick(false)
	defer a.mu.Unlock()
	for tries := 0; !slices.ContainsFunc(c.awaited(a), func(i int) bool { return c.Objects[i].Kind != core.KindLock }); tries++ {
		if tries == 100 || !sleep(ctx, tick) {
			return nil
		}
	}
	if err := a.cmd.Process.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	err := waitStopped(a.cmd.Process.Pid)
	if since := time.Now(); err == nil {
		time.Sleep(minWaiterPause)
		err = c.awaitOvertaken(a)
		c.noteResume(a, time.Since(since))
	}
	if err = errors.Join(err, a.cmd.Process.Signal(syscall.SIGCONT)); err != nil {
		return fmt.Errorf("stop a waiter: %w", err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.report.Stalls++
	return nil
}

// awaited returns the objects that the actors of an actorRange wait for.
func (c *controller) awaited(a *actorRange) (objects []int) {
	for i, arena := range c.arenas {
		if arena.Waiting.Load()&a.mask() != 0 {
			objects = append(objects, i)
		}
	}
	return objects
}

// awaitOvertaken waits until another process has acquired each object that a paused process waits
// for, or the paused process is shown as its holder. Otherwise it records a failure.
func (c *controller) awaitOvertaken(a *actorRange) error {
	if c.backend.frozen != nil && c.backend.frozen() {
		return nil
	}
	operator, disconnect, err := c.connectOperator()
	if err != nil {
		return err
	}
	defer disconnect()
	inspect := func(o Object) (status core.Status) {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		all, _ := operator.Provider.(core.Inspector).Inspect(ctx, o.Name) // A fault may be in progress.
		if i := slices.IndexFunc(all, func(s core.Status) bool { return s.Kind == o.Kind }); i >= 0 {
			status = all[i]
		}
		return status
	}
	// The holder of a file is unknown if it was paused before it could write its name, or if a
	// fault has overwritten the name.
	pid := a.cmd.Process.Pid
	holds := func(o Object) bool {
		return slices.ContainsFunc(inspect(o).Holders, func(h core.Holder) bool { return h.Owner.PID == pid || h.Owner == core.Owner{} })
	}
	since, blocked := history.Now(), c.awaited(a)
	// On Kubernetes and MongoDB, only a wait of a whole lease can replace a holder that was killed. Their
	// workers rest, and seldom wait so long. So time counts only while one of them waits, and soon all waits are long.
	wanted := func(i int) bool { return c.arenas[i].Waiting.Load()&^a.mask() != 0 }
	defer c.arenas[0].Patient.Store(0)
	c.await(func() bool { return c.serversHealthy() && (c.Rest == 0 || slices.ContainsFunc(blocked, wanted)) }, func() bool {
		if c.Rest > 0 && time.Duration(history.Now()-since) > minWaiterPause {
			c.arenas[0].Patient.Store(1)
		}
		blocked = slices.DeleteFunc(blocked, func(i int) bool {
			return c.arenas[i].Entered.Load() > since || c.backend.lease == 0 && holds(c.Objects[i])
		})
		return len(blocked) == 0
	})
	for _, i := range blocked {
		status := inspect(c.Objects[i])
		c.arenas[i].Failed.Add(fmt.Errorf("no acquire succeeded for %v without a server fault behind the paused waiter with the pid %d; the holders are %v, and %d wait",
			c.Patience, pid, status.Holders, len(status.Waiters)))
	}
	return nil
}

// serversHealthy reports whether no server fault is in progress. During one, nobody may be able to
// acquire, whatever a paused waiter does.
func (c *controller) serversHealthy() bool { return c.arenas[0].LastServerFault.Load() != judge.Now }

// await waits until done returns true, and reports whether it did within c.Patience. Time counts only
// while counts returns true, and while the machine lets the controller run.
func (c *controller) await(counts, done func() bool) bool {
	const poll = 100 * time.Millisecond
	for left := c.Patience; !done(); time.Sleep(poll) {
		if left <= 0 {
			return false
		}
		if counts() {
			left -= poll
		}
	}
	return true
}
