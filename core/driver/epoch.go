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
	"github.com/distlock/distlock-go/core/internal/wait"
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

// enterEpoch waits until an attempt may begin, and returns its epoch.
//
// A try waits too: otherwise the first process after a failover, which only begins the pause, would skip its
// work. But a try fails with a check, and if it would have to wait for more than two pauses.
func (f *Failover) enterEpoch(ctx context.Context, reasons *waitReasons, try bool) (ep *epoch, err error) {
	if ep, _ = f.openEpoch(reasons.hold.mode); ep == nil {
		if ep, err = f.awaitEpoch(ctx, reasons, try); err != nil {
			return nil, err
		}
	}
	if f.degraded.Load() && f.degraded.Swap(false) {
		f.engine.Observe(ctx, core.Event{Type: core.EventRecovered})
	}
	return ep, nil
}

func (f *Failover) awaitEpoch(ctx context.Context, reasons *waitReasons, try bool) (*epoch, error) {
	e := f.engine
	giveUp := time.Now().Add(2 * f.pause)
	var reason error
	for first := true; ; first = false {
		changed, checkErr := f.lastCheck()
		checkErr = cmp.Or(checkErr, f.recentRefusal())
		ep, opens := f.openEpoch(reasons.hold.mode)
		var opened <-chan time.Time
		switch {
		case ep != nil:
			return ep, nil
		case !opens.IsZero():
			reason = pauseError(opens)
			if try && opens.After(giveUp) {
				return nil, reason
			}
			if !f.degraded.Swap(true) {
				e.Observe(ctx, core.Event{Type: core.EventDegraded, Err: reason})
			}
			reasons.request.MarkReached()
			opened = time.After(time.Until(opens))
		case checkErr == nil, first: // The error of an earlier check may be long over.
			e.checks.hurry()
		case reasons.request.Retry(ctx, tryOr(wait.FailoverCheck, try), resultOf(checkErr)):
			reason = checkErr
			reasons.updateStall(ctx, reason)
		default:
			return nil, checkErr
		}
		if reason != nil && !try {
			reasons.forEpoch(ctx, reason)
		}
		select {
		case <-changed:
		case <-opened:
		case <-e.ctx.Done():
			return nil, core.ErrClosed
		case <-ctx.Done():
			return nil, cmp.Or(reason, ctx.Err())
		}
	}
}

// orCurrent returns the epoch for an attempt that has waited in the local queue since ep, and has sent nothing.
// If ep has ended and no later one is open, it returns ep and false, and the attempt must begin again.
func (ep *epoch) orCurrent(m *lockMode) (_ *epoch, open bool) {
	if ep.err() == nil {
		return ep, true
	}
	current, _ := ep.failover.openEpoch(m)
	return cmp.Or(current, ep), current != nil
}

// errorAfterEnd returns the error of an attempt that has failed with err, after ep has ended. A holder
// that the attempt has found is no reason while grants are paused: that hold has ended too.
func (ep *epoch) errorAfterEnd(ctx context.Context, m *lockMode, err error) error {
	current, opens := ep.failover.openEpoch(m)
	switch {
	case current != nil, !errors.Is(err, core.ErrNotAcquired):
		return err
	case opens.IsZero():
		return m.engine.acquireError(ctx, errUnconfirmed, nil)
	}
	return m.engine.acquireError(ctx, pauseError(opens), nil)
}
