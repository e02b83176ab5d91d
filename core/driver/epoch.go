package driver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
)

// An epoch is the time in which a provider has trusted one marker without a gap; see [Failover].
// Without a Failover, the epoch of every hold is nil.
type epoch struct {
	failover *Failover
	marker   marker
	opens    time.Time   // when the pause ends
	expiry   *time.Timer // ends the epoch with its trust; guarded by Failover.mu

	soleSince time.Time   // from when all requests have gone to this server; valid once ready is set
	mixed     atomic.Bool // a connection has reached another server since

	trust atomic.Pointer[trust] // of the last successful check
	ready atomic.Bool           // the provider has left all other servers
	cause atomic.Pointer[error] // why the epoch has ended, or nil

	leaving atomic.Pointer[chan struct{}] // set if a check has found another server; closed after Primary.LeaveOthers
}

// awaitLeaving delays the release of a lost hold until it would reach the new primary. The replicated hold
// would otherwise block its lock there for a lease.
func (ep *epoch) awaitLeaving() {
	if ep == nil {
		return
	}
	if left := ep.leaving.Load(); left != nil {
		<-*left
	}
}

// err returns why the epoch has ended, or nil. It reads the clock, and so is right at once after a pause of the process.
func (ep *epoch) err() error {
	if ep == nil {
		return nil
	}
	if cause := ep.cause.Load(); cause != nil {
		return *cause
	}
	if !ep.trust.Load().expires.Passed(ep.failover.engine.clock.Read()) {
		return nil
	}
	_, lastErr := ep.failover.lastCheck()
	return unconfirmedError{lastErr}
}

// isFresh reports whether the last check is recent enough for an acquire.
func (ep *epoch) isFresh() bool {
	return ep != nil && ep.ready.Load() && !ep.trust.Load().stale.Passed(ep.failover.engine.clock.Read())
}

// An unconfirmedError says that no check has succeeded in time.
type unconfirmedError struct{ lastErr error }

func (e unconfirmedError) Error() string {
	text := fmt.Sprintf("for %v no new connection has confirmed that the server is still the primary", trustFor)
	if e.lastErr != nil {
		text += ": " + e.lastErr.Error()
	}
	return text
}

func (e unconfirmedError) Unwrap() error { return e.lastErr }

// LeaseExpired lets package core treat the loss like that of a lease that could not be renewed.
func (unconfirmedError) LeaseExpired() {}

// pauseError is the reason of an acquire that may not begin before that time.
func pauseError(until time.Time) error {
	left := max(time.Until(until).Round(time.Second), time.Second)
	return &core.BackendError{
		Class:  core.NotReady,
		Err:    fmt.Errorf("grants are paused for %v more, after a failover, a restart or the first use of %v", left, failoverOption),
		Option: failoverOption,
	}
}

var errUnconfirmed = errclass.New(core.NotReady, errors.New("the server is not confirmed as the primary"), "")

// openEpoch returns the current epoch if an acquire of m may begin in it. Otherwise it returns the end of the pause,
// or zero if a check is needed first.
//
// A hold for a fixed time has no handle that could end, so its pause is longer by that time.
func (f *Failover) openEpoch(m *lockMode) (ep *epoch, opens time.Time) {
	ep = f.current.Load()
	if !ep.isFresh() || f.recentRefusal() != nil {
		return nil, time.Time{}
	}
	opens = ep.opens
	if m.fixedTime {
		opens = opens.Add(m.terms.Lease)
	}
	if time.Until(opens) > 0 {
		return nil, opens
	}
	return ep, opens
}

// enterEpoch waits until the attempt may begin, and sets its epoch.
//
// A try waits too: otherwise the first process after a failover, which only begins the pause, would skip its
// work. But a try fails with a check, and if it would have to wait for more than two pauses.
func (a *attempt) enterEpoch(ctx context.Context, try bool) error {
	e := a.mode.engine
	f := e.cfg.Failover
	if f == nil {
		return nil
	}
	if a.epoch, _ = f.openEpoch(a.mode); a.epoch == nil {
		if err := a.awaitEpoch(ctx, try); err != nil {
			return e.acquireError(ctx, err, nil)
		}
	}
	if f.degraded.Load() && f.degraded.Swap(false) {
		e.Observe(ctx, core.Event{Type: core.EventRecovered})
	}
	return nil
}

func (a *attempt) awaitEpoch(ctx context.Context, try bool) error {
	e := a.mode.engine
	f := e.cfg.Failover
	giveUp := time.Now().Add(2 * f.pause)
	var reason error
	for first := true; ; first = false {
		changed, checkErr := f.lastCheck()
		checkErr = cmp.Or(checkErr, f.recentRefusal())
		ep, opens := f.openEpoch(a.mode)
		var opened <-chan time.Time
		switch {
		case ep != nil:
			a.epoch = ep
			return nil
		case !opens.IsZero():
			reason = pauseError(opens)
			if try && opens.After(giveUp) {
				return reason
			}
			if !f.degraded.Swap(true) {
				e.Observe(ctx, core.Event{Type: core.EventDegraded, Err: reason})
			}
			a.mistakes.reached = true
			opened = time.After(time.Until(opens))
		case checkErr == nil, first: // The error of an earlier check may be long over.
			e.checks.hurry()
		case try:
			return checkErr
		case errclass.IsTransient(checkErr), a.mistakes.outlasts(ctx, a.mode, checkErr):
			reason = checkErr
			a.noteReason(ctx, reason)
		default:
			return checkErr
		}
		if reason != nil && !try {
			a.noteWaiting(ctx, reason)
			a.log.waiting(ctx, a.mode, reason)
		}
		select {
		case <-changed:
		case <-opened:
		case <-e.ctx.Done():
			return core.ErrClosed
		case <-ctx.Done():
			return cmp.Or(reason, ctx.Err())
		}
	}
}

// updateEpoch moves an attempt that has waited in the local queue, and has sent nothing, to the current epoch.
// It reports false if the attempt must begin again.
func (a *attempt) updateEpoch() bool {
	if a.epoch.err() == nil {
		return true
	}
	ep, _ := a.epoch.failover.openEpoch(a.mode)
	a.epoch = cmp.Or(ep, a.epoch)
	return ep != nil
}

// errorAfterEpoch returns the error of an attempt that has failed with err, and whose epoch has ended. A holder
// that the attempt has found is no reason while grants are paused: that hold has ended too.
func (a *attempt) errorAfterEpoch(ctx context.Context, err error) error {
	ep, opens := a.epoch.failover.openEpoch(a.mode)
	switch {
	case ep != nil, !errors.Is(err, core.ErrNotAcquired):
		return err
	case opens.IsZero():
		return a.mode.engine.acquireError(ctx, errUnconfirmed, nil)
	}
	return a.mode.engine.acquireError(ctx, pauseError(opens), nil)
}

// AwaitPause waits as a try does until grants are not paused, and reports whether the engine has a [Failover] and
// that time has come. A core.Job calls it, so that a pause does not use up the job's wait.
func (e *Engine) AwaitPause(ctx context.Context) bool {
	if e.cfg.Failover == nil {
		return false
	}
	a := (&lockMode{engine: e, name: internalPrefix}).newAttempt()
	if e.beginAcquire(&a.hold) != nil {
		return false
	}
	defer e.endAcquire(&a.hold)
	return a.enterEpoch(ctx, true) == nil
}
