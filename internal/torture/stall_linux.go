package torture

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/history"
)

// stalled is for how long a waiter is stopped at least: longer than any server waits for a
// silent one.
const stalled = 4 * time.Second

// stall stops a process that waits for a semaphore or a reader-writer lock, as Ctrl-Z does,
// until others have got into everything that it waits for. A stopped process may hold for
// good where a hold is no lease, but only if an operator can see that it does.
func (d *director) stall(ctx context.Context) error {
	a := d.pick(false)
	defer a.mu.Unlock()
	for tries := 0; !slices.ContainsFunc(d.awaited(a), func(i int) bool { return d.Objects[i].Kind != core.KindLock }); tries++ {
		if tries == 100 || !sleep(ctx, tick) {
			return nil
		}
	}
	if err := a.cmd.Process.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	err := stands(a.cmd.Process.Pid)
	if since := time.Now(); err == nil {
		time.Sleep(stalled)
		err = d.passed(a)
		d.noteWaking(a, time.Since(since))
	}
	if err = errors.Join(err, a.cmd.Process.Signal(syscall.SIGCONT)); err != nil {
		return fmt.Errorf("stop a waiter: %w", err)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.report.Stalls++
	return nil
}

// awaited returns the objects that the seats of an actor wait for.
func (d *director) awaited(a *actor) (objects []int) {
	for i, arena := range d.arenas {
		if arena.Waiting.Load()&a.mask() != 0 {
			objects = append(objects, i)
		}
	}
	return objects
}

// passed waits until somebody has got into each object that a stopped actor waits for, or
// the actor is shown as its holder. If neither happens, that is a failure.
func (d *director) passed(a *actor) error {
	l, err := d.place.line()
	if err != nil {
		return err
	}
	defer l.close()
	operator, err := d.place.client(&draw{deck: new(deck)}, l).open()
	if err != nil {
		return err
	}
	defer operator.Close()
	holds := func(o Object) bool {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		all, _ := operator.Provider.(core.Inspector).Inspect(ctx, o.Name) // The server may be in trouble.
		return slices.ContainsFunc(all, func(s core.Status) bool {
			return s.Kind == o.Kind && slices.ContainsFunc(s.Holders, func(h core.Holder) bool { return h.Owner.PID == a.cmd.Process.Pid })
		})
	}
	since, blocked := history.Now(), d.awaited(a)
	d.await(func() bool {
		blocked = slices.DeleteFunc(blocked, func(i int) bool {
			return d.arenas[i].Entered.Load() > since || d.place.lease == 0 && holds(d.Objects[i])
		})
		return len(blocked) == 0
	})
	for _, i := range blocked {
		d.arenas[i].Failed.Add(fmt.Errorf("nobody got in for %v behind a stopped waiter that is not shown as a holder", d.Patience))
	}
	return nil
}

// await waits until something is so, and reports whether that was within the patience.
func (d *director) await(done func() bool) bool {
	for deadline := time.Now().Add(d.Patience); !done(); time.Sleep(100 * time.Millisecond) {
		if time.Now().After(deadline) {
			return false
		}
	}
	return true
}
