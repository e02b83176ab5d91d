package driver

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/internal/lease"
	"github.com/distlock/distlock-go/core/internal/pin"
	"github.com/distlock/distlock-go/core/internal/queue"
	"github.com/distlock/distlock-go/core/internal/wait"
)

// A hold is the state machine of everything that is held:
//
//	held ── Release ───────────────> released
//	     └─ deadline, loss, Close ──> lost
//
// Both end states are final; the first one reached closes done. Release releases the claim
// itself. The claim of a lost hold is released in the background, because after the client's
// deadline the server may still keep it for the safety margin of the lease.
type hold struct {
	mode  *lockMode
	claim Claim
	began *time.Time // nil unless the observer or Config.LocalHandoff needs it
	link  *chainLink // nil unless the previous release has made the claim
	epoch *epoch     // in which the claim was requested; nil without Config.Failover

	entry    listEntry     // its place in the engine's list of holds or of waits
	wait     waitStatus    // what the gauges show of its acquire
	gc       handleWatch   // ends the hold if the program drops its handle
	released releaseResult // for repeated calls of Release

	mu     sync.Mutex    // guards the fields below
	state  holdState     // whether the hold has ended
	turn   *queue.Turn   // in the local queue, or nil
	lease  *lease.Entry  // in the scheduler of renewals, or nil
	writes chan struct{} // made by the first WriteWord; full while one is in flight
}

// start begins the hold of h.claim. If the engine is closed or the claim has ended already, start returns an
// error, and the claim is released in the background.
func (h *hold) start() error {
	began := h.recordStartTime()
	if !h.mode.engine.register(h, began) {
		h.releaseInBackground()
		h.leaveQueue()
		return core.ErrClosed
	}
	h.startRenewal()
	if watched, ok := h.claim.(Watched); ok {
		watched.Watch(h.lose)
	}
	// A failover ends the holds that are registered. One that came during the acquire has missed this hold.
	if cause := h.epoch.err(); cause != nil {
		h.lose(cause)
	}
	return h.confirmStart()
}

// recordStartTime returns when the hold began, since Engine.start, and sets h.began if somebody needs it.
func (h *hold) recordStartTime() time.Duration {
	e := h.mode.engine
	needsExactTime := e.cfg.Observer != nil || e.cfg.LocalHandoff.enabled()
	if !needsExactTime && h.wait.cause == nil {
		return h.entry.at // The acquire has not had to wait, so its start is close enough, and saves a read of the clock.
	}
	now := e.clock.Now()
	if needsExactTime {
		h.began = new(now)
	}
	return now.Sub(e.start)
}

// startRenewal gives the lease of the claim, if it has one, to the scheduler. If the lease has expired already,
// the hold is lost before startRenewal returns.
func (h *hold) startRenewal() {
	leases := h.mode.engine.leases
	if h.link != nil && h.link.lease != nil { // A local hand-off continues the lease of the previous holder.
		h.setLease(leases.Inherit(h, h.link.lease))
		h.link.lease = nil // It would keep all earlier holds of the chain in memory.
		return
	}
	if leased, ok := h.claim.(Leased); ok && leases != nil {
		from, term := leased.Lease()
		h.setLease(leases.AddWith(h.mode.leaseTerms(), h, from, term))
	}
}

// confirmStart marks the acquire as successful, or returns its error if the hold was lost while it was being set
// up. The loss has then begun the release of the claim.
func (h *hold) confirmStart() error {
	h.mu.Lock()
	loss := h.state.err // The scheduler has just checked the deadline, so the clock need not be read.
	h.state.started = loss == nil
	h.mu.Unlock()
	switch {
	case loss == nil:
		return nil
	case errors.Is(loss, core.ErrClosed):
		return core.ErrClosed
	}
	// The lease or the epoch had ended when the grant arrived. Only the text of the loss is kept, so that the
	// error does not match core.ErrLost.
	return fmt.Errorf("%w: %w: %s", core.ErrUnavailable, errTooLate, errors.Unwrap(loss).Error())
}

// releaseInBackground releases the claim, with retries, in a goroutine for which Close waits.
func (h *hold) releaseInBackground() {
	e := h.mode.engine
	e.work.Go(func() { e.retryRelease(h.claim.Release, h.event(core.EventGiveBackFailed)) })
}

// errTooLate means that a claim had expired by the time its grant arrived.
var errTooLate = errors.New("the grant came too late")

// setLease records the lease of the hold, and stops its renewal if the hold ended
// while the lease was being added.
func (h *hold) setLease(entry *lease.Entry) {
	h.mu.Lock()
	h.lease = entry
	over := h.state.err != nil
	h.mu.Unlock()
	if over {
		h.mode.engine.leases.Remove(entry)
	}
}

// Err implements part of core.Handle. It asks a [Checked] claim, because a loss may not have
// been reported yet.
func (h *hold) Err() error {
	if err := h.localErr(); err != nil {
		return err
	}
	if checked, ok := h.claim.(Checked); ok {
		if cause := checked.Check(); cause != nil {
			h.lose(cause)
			return h.localErr()
		}
	}
	return nil
}

// localErr returns why the hold has ended, or nil, without asking the backend. If a failover has ended the hold's
// epoch, or its lease has run out, localErr first marks the hold as lost. It reads the clock and relies on no
// timer, so it is right at once after a pause of the process.
func (h *hold) localErr() error {
	if cause := h.epoch.err(); cause != nil {
		h.lose(cause)
	}
	h.mu.Lock()
	err := h.state.err
	entry := h.lease
	h.mu.Unlock()
	if err != nil || entry == nil {
		return err
	}
	leases := h.mode.engine.leases
	if !leases.Passed(entry) {
		return nil
	}
	h.lose(leases.Cause(entry))
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.state.err // This loss, unless another goroutine has ended the hold first.
}

// Done implements part of core.Handle.
func (h *hold) Done() <-chan struct{} {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.state.doneChannel()
}

// markReleased ends the hold on behalf of its owner, unless it has ended. first reports whether this call ended
// it. The caller must then stop the renewal of leaseEntry, which may be nil.
func (h *hold) markReleased(err error) (leaseEntry *lease.Entry, first bool) {
	const released = true
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.lease, h.state.end(err, released)
}

// markLost is like markReleased, for a hold that ends against its owner's will.
func (h *hold) markLost(cause error) (leaseEntry *lease.Entry, first bool) {
	const released = false
	err := &core.Error{Op: "hold", Name: h.mode.name, Err: cause}
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.lease, h.state.end(err, released)
}

// Lost implements lease.Holder.
func (h *hold) Lost(cause error) { h.lose(cause) }

// Renewed implements lease.Holder. It reports an attempt to renew the lease to the observer. Without an observer it
// logs only errors that somebody must fix, because an outage usually passes before the lease ends.
func (h *hold) Renewed(late time.Duration, err error) {
	e := h.mode.engine
	if overdue, ok := errors.AsType[lease.OverdueError](err); ok {
		// The request is still in flight, so nothing else has counted it as unanswered yet.
		sent := e.elapsed() - overdue.Waited
		e.recordReply(context.Background(), sent, err)
	}
	if e.cfg.Observer == nil {
		if core.IsMistake(err) {
			e.log.Problem(context.Background(), slog.LevelWarn, "the backend refuses renewals, so locks will be lost", "", "err", err)
		}
		return
	}
	ev := h.event(core.EventRenewed)
	ev.Duration = late
	if err != nil {
		ev.Type = core.EventRenewFailed
		ev.Err = blameStarvation(err)
	}
	h.mode.observe(context.Background(), ev)
}

// lose ends the hold because the backend no longer guarantees it, unless it has ended already. The report of the
// loss follows in the background, and so does a release, because the server may still have the claim.
func (h *hold) lose(cause error) {
	if !errors.Is(cause, core.ErrLost) {
		cause = fmt.Errorf("%w: %w", core.ErrLost, blameStarvation(cause))
	}
	e := h.mode.engine
	leaseEntry, first := h.markLost(cause)
	if !first {
		if h.state.released { // The state of a hold that has ended no longer changes.
			h.reportStopped()
		}
		return
	}
	e.stopRenewal(leaseEntry)

	h.mu.Lock()
	acquired := h.state.started // If not, the acquire fails, and reports the loss itself.
	unwatched := h.state.unwatched
	h.mu.Unlock()
	e.work.Go(func() {
		if acquired {
			h.observeLoss(cause)
		} else {
			h.reportStopped()
		}
		if unwatched {
			h.logLoss(cause)
		}
		h.epoch.awaitLeaving() // After a failover, the release must go to the new primary.
		e.retryRelease(h.claim.Release, h.event(core.EventGiveBackFailed))
	})
	h.leaveQueue()
	e.unregister(h)
}

// reportStopped tells a [Lingering] claim that nobody works under it.
func (h *hold) reportStopped() {
	if lingering, ok := h.claim.(Lingering); ok {
		lingering.HolderStopped()
	}
}

func (h *hold) observeLoss(cause error) {
	ev := h.event(core.EventLost)
	ev.Err = cause
	h.mode.observe(context.Background(), ev)
}

// logLoss logs a loss of which the program may never learn otherwise, unless the program has caused it by Close.
func (h *hold) logLoss(cause error) {
	if !errors.Is(cause, core.ErrClosed) {
		h.mode.engine.log.Problem(context.Background(), slog.LevelError, "a lock that the program keeps was lost", h.mode.name, "err", cause)
	}
}

// leaveQueue ends the turn in the local queue. It is called once, by whoever has ended the hold.
func (h *hold) leaveQueue() {
	h.mu.Lock()
	turn := h.turn
	h.mu.Unlock()
	if turn != nil {
		turn.Leave()
	}
}

// event describes the hold. Its duration is the time since it began.
func (h *hold) event(t core.EventType) core.Event {
	ev := h.mode.event(t)
	ev.Token = h.claim.Token()
	if h.began != nil {
		ev.Duration = h.mode.engine.clock.Now().Sub(*h.began)
	}
	return ev
}

// addCleanup gives the handle its cleanup, unless the hold has ended, and no longer
// keeps the handle alive.
func (h *hold) addCleanup() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.state.err == nil {
		h.gc.cleanup = runtime.AddCleanup(h.gc.handle, (*hold).abandon, h)
	}
	h.gc.handle = nil
}

// Server implements lease.Holder. Claims that are not [Placed] are all renewed in one call:
// their provider has one server, or asks all of its servers.
func (h *hold) Server() any {
	if placed, ok := h.claim.(Placed); ok {
		return placed.Server()
	}
	return nil
}

// release ends the hold and releases the claim. The first call does the work; later calls wait
// for its result, or for the end of their own context.
func (h *hold) release(ctx context.Context) error {
	_ = h.localErr() // This marks the hold as lost if its lease has run out unnoticed.
	leaseEntry, first := h.markReleased(core.ErrReleased)
	if !first {
		return h.awaitRelease(ctx)
	}
	h.gc.cleanup.Stop() // This needs no mutex, because a hold that has ended gets no new cleanup.
	err := h.finishRelease(h.releaseClaim(ctx, leaseEntry))
	if h.mode.engine.cfg.Observer != nil {
		h.observeRelease(ctx, err)
	}
	return err
}

// observeRelease reports the result of a release to the observer.
func (h *hold) observeRelease(ctx context.Context, err error) {
	ev := h.event(core.EventReleased)
	if errors.Is(err, core.ErrLost) {
		ev.Type = core.EventLost // Only the release detected the loss.
	}
	ev.Err = err
	h.mode.observe(ctx, ev)
}

// releaseClaim releases the claim of a hold that has just ended, and admits the next local waiter. The renewals of
// leaseEntry, which may be nil, stop first, so that none is sent for a hold that has ended. If the backend does not
// confirm, the release is retried in the background: a claim is never simply forgotten.
func (h *hold) releaseClaim(ctx context.Context, leaseEntry *lease.Entry) error {
	e := h.mode.engine
	if ctx.Err() != nil {
		ctx = context.WithoutCancel(ctx) // A deferred release must still happen.
	}
	limited, stop := e.releaseContext(ctx)
	err := h.releaseOrHandOver(limited, leaseEntry)
	stop()
	if err == nil {
		e.endStall()
	} else if !claimEnded(err) {
		h.releaseInBackground()
		err = h.unconfirmedReleaseError(ctx, err, leaseEntry)
	}
	h.leaveQueue()
	e.unregister(h)
	return err
}

// unconfirmedReleaseError returns the error for the caller of a release whose outcome is unknown.
func (h *hold) unconfirmedReleaseError(ctx context.Context, err error, leaseEntry *lease.Entry) error {
	if ctx.Err() == nil && errors.Is(err, context.DeadlineExceeded) { // The deadline was not the caller's.
		timeout := h.mode.engine.releaseTimeout().Round(time.Millisecond)
		err = fmt.Errorf("%w: no reply within %v: %w", core.ErrUnavailable, timeout, err)
	}
	err = blameStarvation(err)
	if leaseEntry != nil {
		return leasedReleaseError{cause: err, mode: h.mode}
	}
	return err
}

// finishRelease records the result of the release for later calls, and returns it in the
// same form.
func (h *hold) finishRelease(err error) error {
	return h.released.set(OpError("release", h.mode.name, err))
}

// awaitRelease is Release for a hold that has ended, whose state therefore no longer changes.
func (h *hold) awaitRelease(ctx context.Context) error {
	if !h.state.released {
		h.reportStopped()
		return OpError("release", h.mode.name, errors.Unwrap(h.state.err))
	}
	if ctx.Err() != nil {
		ctx = context.WithoutCancel(ctx) // The first call is limited by itself.
	}
	if known, err := h.released.await(ctx); known {
		return err
	}
	return OpError("release", h.mode.name, contextError(ctx))
}

// outlastsHandle reports whether the hold outlasts its handle. A goroutine that waits on the channel of Done believes
// that it holds the lock, but does not refer to the handle. A hold with MaxHold ends by itself.
func (h *hold) outlastsHandle() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.state.done != nil || h.mode.leaseTerms().MaxHold > 0
}

// abandon is called when the handle of the hold has been garbage-collected. It releases the hold in the
// background, unless the program may still rely on the hold without its handle.
func (h *hold) abandon() {
	if h.mode.engine.ctx.Err() != nil { // The program has left the release to Close, which will reach this hold.
		return
	}
	if h.outlastsHandle() {
		// The program may have dropped the provider too, and the garbage collector would then close its lock
		// files. So keep the hold reachable until it ends.
		unpin := pin.Value(h)
		h.state.onEnd.Add(&h.mu, &h.state.err, func(error) { unpin() })
		return
	}
	leaseEntry, first := h.markReleased(core.ErrReleased)
	if !first {
		return
	}
	e := h.mode.engine
	e.work.Go(func() {
		h.reportAbandoned()
		_ = h.finishRelease(h.releaseClaim(context.Background(), leaseEntry)) // There is no caller to report to.
	})
}

// reportAbandoned tells the observer that the garbage collector ends the hold. Without an observer it logs a
// line, because the program may still believe that it holds the lock.
func (h *hold) reportAbandoned() {
	cfg := &h.mode.engine.cfg
	if cfg.Observer != nil {
		h.mode.observe(context.Background(), h.event(core.EventAbandoned))
		return
	}
	//nolint:forbidigo // See above.
	slog.Error("distlock: a lock was released because its handle was garbage-collected; call Release, or Keep to hold the lock until the process ends",
		"backend", cfg.Backend, "kind", string(h.mode.kind), "name", h.mode.name)
}

// claimEnded reports whether an error of Claim.Release means that the claim has ended.
func claimEnded(err error) bool { return err == nil || errors.Is(err, core.ErrLost) }

// unansweredSince returns since when the acquire has waited for the backend, if it does.
func (h *hold) unansweredSince() (sent time.Duration, asking bool) {
	asked := time.Duration(h.wait.asked.Load())
	return max(asked, h.entry.at), asked != notAsking
}

// write calls try, which writes the lock's value, and retries it after transient errors. The writes of one hold run
// one at a time. Otherwise a retry could bring back a value that a concurrent write has replaced.
func (h *hold) write(ctx context.Context, try func() error) error {
	h.mu.Lock()
	if h.writes == nil {
		h.writes = make(chan struct{}, 1)
	}
	writes := h.writes
	h.mu.Unlock()
	select {
	case writes <- struct{}{}:
		defer func() { <-writes }()
		return h.mode.retry(ctx, wait.Write, try, func(error) {})
	case <-ctx.Done():
		return ctx.Err()
	}
}
