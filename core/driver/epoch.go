package driver

import (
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

	soleSince      time.Time   // from when all requests have gone to this server; valid once ready is set
	sawOtherServer atomic.Bool // a connection has reached another server since

	trust atomic.Pointer[trust] // of the last successful check
	ready atomic.Bool           // the provider has left all other servers
	cause atomic.Pointer[error] // why the epoch has ended, or nil

	leaving atomic.Pointer[chan struct{}] // set if a check has found another server; closed after Primary.LeaveOthers
}

// markReady records that the provider has left all other servers. previous is the epoch before ep, or nil.
func (ep *epoch) markReady(previous *epoch) {
	ep.soleSince = time.Now()
	sameServerThroughout := previous != nil && previous.marker == ep.marker && !previous.sawOtherServer.Load()
	if sameServerThroughout {
		ep.soleSince = previous.soleSince
	}
	ep.ready.Store(true)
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

// openEpoch says whether an acquire of m may begin. There are three results:
//
//   - It may: ep is the current epoch.
//   - Grants are paused after a failover: ep is nil, and opens is the end of the pause.
//   - The server must first be confirmed as the primary: ep is nil, and opens is zero.
func (f *Failover) openEpoch(m *lockMode) (ep *epoch, opens time.Time) {
	ep = f.current.Load()
	if !ep.isFresh() || f.recentRefusal() != nil {
		return nil, time.Time{}
	}
	opens = ep.opens
	if m.fixedTime {
		// A hold of core.HoldFor has no handle that a failover could end, so the pause must outlast the hold.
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
// work. But a try fails if a check does, or if it would have to wait for more than two pauses.
func (f *Failover) enterEpoch(ctx context.Context, reasons *waitReasons, try bool) (ep *epoch, err error) {
	ep, _ = f.openEpoch(reasons.hold.mode)
	if ep == nil {
		ep, err = f.awaitEpoch(ctx, reasons, try)
		if err != nil {
			return nil, err
		}
	}
	f.reportPauseEnded(ctx)
	return ep, nil
}

// An obstacle is what keeps an attempt from entering an epoch.
type obstacle int

const (
	grantsPaused obstacle = iota // the server is confirmed as the primary, but the pause is not over
	checkPending                 // the server is not confirmed, and a check is still to come
	checkFailed                  // the server is not confirmed, because the last check has failed
)

// awaitEpoch waits until a background check has confirmed the server as the primary, and the pause of grants
// that follows a failover is over. It returns the epoch in which the attempt may then begin.
func (f *Failover) awaitEpoch(ctx context.Context, reasons *waitReasons, try bool) (*epoch, error) {
	tryLimit := time.Now().Add(2 * f.pause) // Even a try waits for grants to resume, but not beyond this time.
	var reason error                        // the latest pause or failed check, or nil
	for firstLook := true; ; firstLook = false {
		changed, checkErr := f.lastCheckOrRefusal()
		ep, pausedUntil := f.openEpoch(reasons.hold.mode)
		paused := !pausedUntil.IsZero()

		var found obstacle
		var pauseOver <-chan time.Time
		switch {
		case ep != nil:
			return ep, nil
		case paused && try && pausedUntil.After(tryLimit):
			return nil, pauseError(pausedUntil)
		case paused:
			found = grantsPaused
			reason = pauseError(pausedUntil)
			pauseOver = time.After(time.Until(pausedUntil))
			reasons.request.MarkReached() // The server has replied, so a later error is no sign of a wrong configuration.
		case checkErr == nil || firstLook: // An error from before this call may be long over.
			found = checkPending
			f.engine.checks.hurry()
		case try || !reasons.request.Retry(ctx, wait.FailoverCheck, resultOf(checkErr)):
			return nil, checkErr
		default: // The check is repeated in the background.
			found = checkFailed
			reason = checkErr
		}

		f.reportObstacle(ctx, reasons, found, reason, try)
		if err := f.awaitChange(ctx, changed, pauseOver, reason); err != nil {
			return nil, err
		}
	}
}

// reportObstacle tells the observer, the gauges and the default log why an attempt goes on waiting in awaitEpoch.
// While a check is pending, reason is that of an earlier obstacle, or nil.
func (f *Failover) reportObstacle(ctx context.Context, reasons *waitReasons, found obstacle, reason error, try bool) {
	if found == grantsPaused && !f.sentDegraded.Swap(true) { // One event stands for all acquires of the provider.
		f.engine.Observe(ctx, core.Event{Type: core.EventDegraded, Err: reason})
	}
	if found == checkFailed {
		reasons.updateStall(ctx, reason)
	}
	if reason != nil && !try {
		reasons.forEpoch(ctx, reason)
	}
}

// reportPauseEnded tells the observer, once, that a pause which it knows of is over.
func (f *Failover) reportPauseEnded(ctx context.Context) {
	if f.sentDegraded.Load() && f.sentDegraded.Swap(false) { // The Load saves most acquires a write.
		f.engine.Observe(ctx, core.Event{Type: core.EventRecovered})
	}
}

// lastCheckOrRefusal is lastCheck, except that a recent refusal of the setup outweighs a successful check.
func (f *Failover) lastCheckOrRefusal() (changed <-chan struct{}, err error) {
	changed, err = f.lastCheck()
	refused := f.recentRefusal()
	if err != nil {
		return changed, err
	}
	return changed, refused
}

// awaitChange waits for one of the two channels. If ctx ends first, the error is the reason for the wait, if
// one is known.
func (f *Failover) awaitChange(ctx context.Context, changed <-chan struct{}, pauseOver <-chan time.Time, reason error) error {
	select {
	case <-changed:
		return nil
	case <-pauseOver:
		return nil
	case <-f.engine.ctx.Done():
		return core.ErrClosed
	case <-ctx.Done():
		if reason != nil {
			return reason
		}
		return ctx.Err()
	}
}

// orCurrent returns the epoch for an attempt that has waited in the local queue since ep, and has sent nothing.
// If ep has ended and no later one is open, it returns ep and false, and the attempt must begin again.
func (ep *epoch) orCurrent(m *lockMode) (_ *epoch, open bool) {
	if ep.err() == nil {
		return ep, true
	}
	current, _ := ep.failover.openEpoch(m)
	if current == nil {
		return ep, false
	}
	return current, true
}

// errorAfterEnd returns the error of an attempt that has failed with err, after ep has ended. A holder
// that the attempt has found is no reason while grants are paused: that hold has ended too.
func (ep *epoch) errorAfterEnd(ctx context.Context, m *lockMode, err error) error {
	current, opens := ep.failover.openEpoch(m)
	switch {
	case current != nil, !errors.Is(err, core.ErrNotAcquired):
		return err
	case opens.IsZero():
		return m.engine.callError(ctx, errUnconfirmed)
	}
	return m.engine.callError(ctx, pauseError(opens))
}
