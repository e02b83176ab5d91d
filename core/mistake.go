package core

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/distlock/distlock-go/core/internal/defaultlog"
	"github.com/distlock/distlock-go/core/internal/wait"
)

// IsMistake reports whether the backend is unavailable because of a login, a permission or a setting: err
// matches [ErrUnavailable], and has the class [Denied], [Misconfigured] or [Unsupported].
//
// A mistake ends the first contact at once. A call that has reached its backend before waits the mistake
// out, because certificates are renewed and logins come back. That is an acquire, an election or a job that
// has found its lock held, or has led or run. The call retries at least every 2 s. The observer gets one
// [EventDegraded], and [EventRecovered] if the call sees the mistake pass. Without an [Observer], both are logged.
func IsMistake(err error) bool {
	return errors.Is(err, ErrUnavailable) && !errors.Is(err, ErrClosed) && !Retryable(err)
}

// A candidacy is one call of an election or a job. It may wait for its lock several times, and stores a value
// before each run of its function. The engine waits out a mistake during the waits; the candidacy does so
// for the requests between a grant and the function.
type candidacy struct {
	lock     Lock
	contact  *wait.Contact      // shared by all its waits
	outage   *defaultlog.Outage // likewise
	hasRun   bool               // the function has been called
	mistakes int                // in a row, since the function was last called
}

// newCandidacy continues the wait that ctx belongs to, if there is one. It returns ctx without that wait.
func newCandidacy(ctx context.Context, lock Lock) (*candidacy, context.Context) {
	c := &candidacy{lock: lock, contact: wait.Of(ctx).WithContact().Contact}
	c.outage = cmp.Or(wait.Of(ctx).Outage, new(defaultlog.Outage))
	return c, wait.With(ctx, wait.Settings{})
}

// standby returns the context of a wait for the lock.
func (c *candidacy) standby(ctx context.Context) context.Context {
	return wait.With(ctx, wait.Settings{Standby: true, Contact: c.contact, Outage: c.outage})
}

// firstRunRetries is how often a standby comes back for a write that has never worked. Each time the
// backend has just granted the lock, so the login works and lacks the right to write.
const firstRunRetries = 3

// waitOut reports whether err is a mistake after which the call waits for its lock again. It pauses first.
func (c *candidacy) waitOut(ctx context.Context, err error) bool {
	mayPass := c.hasRun || c.mistakes < firstRunRetries
	if !IsMistake(err) || !c.contact.Reached(nil) || !mayPass || ctx.Err() != nil {
		return false
	}
	c.mistakes++
	c.outage.Fail(failureOf(c.lock, err))
	if !c.contact.Degraded.Swap(true) {
		c.observe(ctx, EventDegraded, withoutName(err))
	}
	return sleepJittered(ctx, time.Second) == nil
}

// running records that the function is about to be called.
func (c *candidacy) running(ctx context.Context) {
	if c.contact.Degraded.Swap(false) {
		c.observe(ctx, EventRecovered, nil)
	}
	c.outage.End()
	c.mistakes = 0
	c.hasRun = true
	c.contact.ReachAll()
}

func (c *candidacy) observe(ctx context.Context, t EventType, err error) {
	if e, ok := engineOf(c.lock); ok {
		e.Observe(ctx, Event{Type: t, Kind: KindLock, Name: c.lock.Name(), Err: err})
	}
}
