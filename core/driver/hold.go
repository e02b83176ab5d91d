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

// start begins the hold of a claim, or releases the claim if it cannot.
func (h *hold) start() error {
	e, claim := h.mode.engine, h.claim
	at := h.entry.at
	if observed := e.cfg.Observer != nil || e.cfg.LocalHandoff.Count > 0; observed || h.wait.cause != nil {
		now := e.clock.Now()
		at = now.Sub(e.start)
		if observed {
			h.began = new(now)
		}
	}
	if !e.register(h, at) {
		e.work.Go(func() { e.retryRelease(claim.Release, h.event(core.EventGiveBackFailed)) })
		h.leaveQueue()
		return core.ErrClosed
	}
	if h.link != nil && h.link.lease != nil {
		h.setLease(e.leases.Inherit(h, h.link.lease))
		h.link.lease = nil // It would keep all earlier holds of the chain in memory.
	} else if leased, ok := claim.(Leased); ok && e.leases != nil {
		from, term := leased.Lease()
		h.setLease(e.leases.AddWith(h.mode.leaseTerms(), h, from, term))
	}
	if watched, ok := claim.(Watched); ok {
		watched.Watch(h.lose)
	}
	if cause := h.epoch.err(); cause != nil {
		h.lose(cause)
	}
	h.mu.Lock()
	err := h.state.err // The scheduler has just checked the deadline.
	h.state.started = err == nil
	h.mu.Unlock()
	if errors.Is(err, core.ErrClosed) {
		return core.ErrClosed
	} else if err != nil {
		// The lease or the epoch had ended when the grant arrived. lose releases the claim.
		return fmt.Errorf("%w: %w: %s", core.ErrUnavailable, errTooLate, errors.Unwrap(err).Error())
	}
	return nil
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

// localErr returns why the hold has ended, or nil, as far as the process knows
// without asking the claim. It checks the clock and does not rely on the timer
// of the deadline, so it is right at once after a pause of the process.
func (h *hold) localErr() error {
	if cause := h.epoch.err(); cause != nil {
		h.lose(cause)
	}
	h.mu.Lock()
	err, entry := h.state.err, h.lease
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
	return h.state.err
}

// Done implements part of core.Handle.
func (h *hold) Done() <-chan struct{} {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.state.doneChannel()
}

// end ends the hold, once. It reports whether this call did so, and returns the
// lease to remove.
func (h *hold) end(err error, releasing bool) (*lease.Entry, bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.lease, h.state.end(err, releasing)
}

// Lost implements lease.Holder.
func (h *hold) Lost(cause error) { h.lose(cause) }

// Renewed implements lease.Holder.
func (h *hold) Renewed(late time.Duration, err error) {
	e := h.mode.engine
	if overdue, ok := errors.AsType[lease.OverdueError](err); ok {
		e.recordReply(context.Background(), e.elapsed()-overdue.Waited, err)
	}
	if e.cfg.Observer == nil {
		if core.IsMistake(err) { // An outage usually passes before the lease ends.
			e.log.Problem(context.Background(), slog.LevelWarn, "the backend refuses renewals, so locks will be lost", "", "err", err)
		}
		return
	}
	ev := h.event(core.EventRenewed)
	ev.Duration = late
	if err != nil {
		ev.Type, ev.Err = core.EventRenewFailed, blameStarvation(err)
	}
	h.mode.observe(context.Background(), ev)
}

// lose ends the hold because the backend no longer guarantees it. The observer gets an event
// only if the acquire had succeeded.
func (h *hold) lose(cause error) {
	if !errors.Is(cause, core.ErrLost) {
		cause = fmt.Errorf("%w: %w", core.ErrLost, blameStarvation(cause))
	}
	e := h.mode.engine
	entry, first := h.end(&core.Error{Op: "hold", Name: h.mode.name, Err: cause}, false)
	if !first {
		return
	}
	e.stopRenewal(entry)
	h.mu.Lock()
	started := h.state.started // This cannot change any more.
	unseen := h.state.unwatched && !errors.Is(cause, core.ErrClosed)
	h.mu.Unlock()
	e.work.Go(func() {
		if started {
			ev := h.event(core.EventLost)
			ev.Err = cause
			h.mode.observe(context.Background(), ev)
		}
		if unseen {
			e.log.Problem(context.Background(), slog.LevelError, "a lock that the program keeps was lost", h.mode.name, "err", cause)
		}
		h.epoch.awaitLeaving()
		e.retryRelease(h.claim.Release, h.event(core.EventGiveBackFailed))
	})
	h.leaveQueue()
	e.unregister(h)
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
	_ = h.localErr() // A deadline that has passed is a loss, even if nobody has noticed it yet.
	entry, first := h.end(core.ErrReleased, true)
	if !first {
		return h.awaitRelease(ctx)
	}
	h.gc.cleanup.Stop() // None is added to a hold that has ended.
	err := h.finishRelease(h.releaseClaim(ctx, entry))
	if h.mode.engine.cfg.Observer != nil {
		ev := h.event(core.EventReleased)
		if errors.Is(err, core.ErrLost) {
			ev.Type = core.EventLost // Only the release detected the loss.
		}
		ev.Err = err
		h.mode.observe(ctx, ev)
	}
	return err
}

// releaseClaim releases the claim. Renewals stop first, so that none is sent for a hold that
// has ended. If the backend does not confirm, the release is retried in the background: a
// claim is never simply forgotten.
func (h *hold) releaseClaim(ctx context.Context, entry *lease.Entry) error {
	e := h.mode.engine
	if ctx.Err() != nil {
		ctx = context.WithoutCancel(ctx) // A deferred release must still happen.
	}
	limited, stop := e.releaseContext(ctx)
	err := h.releaseOrHandOver(limited, entry)
	stop()
	if err == nil && e.stall.active.Load() { // The retries below record a failure.
		e.recordReply(ctx, 0, nil)
	}
	if !claimEnded(err) {
		e.work.Go(func() { e.retryRelease(h.claim.Release, h.event(core.EventGiveBackFailed)) })
		if ctx.Err() == nil && errors.Is(err, context.DeadlineExceeded) {
			err = fmt.Errorf("%w: no reply within %v: %w", core.ErrUnavailable, e.releaseTimeout().Round(time.Millisecond), err)
		}
		err = blameStarvation(err)
		if entry != nil {
			err = leasedReleaseError{cause: err, mode: h.mode}
		}
	}
	h.leaveQueue()
	e.unregister(h)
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

// isKept reports whether the hold outlasts its handle. A goroutine that waits on the channel of Done believes
// that it holds the lock, but does not refer to the handle. A hold with MaxHold ends by itself.
func (h *hold) isKept() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.state.done != nil || h.mode.leaseTerms().MaxHold > 0
}

// abandon releases a hold whose handle was garbage-collected, unless the hold is kept.
func (h *hold) abandon() {
	if h.mode.engine.ctx.Err() != nil { // The program has left the release to Close, which will reach this hold.
		return
	}
	if h.isKept() {
		unpin := pin.Value(h) // The program may have dropped the provider too, whose files must stay open.
		h.state.onEnd.Add(&h.mu, &h.state.err, func(error) { unpin() })
		return
	}
	entry, first := h.end(core.ErrReleased, true)
	if !first {
		return
	}
	e := h.mode.engine
	e.work.Go(func() {
		h.reportAbandoned()
		_ = h.finishRelease(h.releaseClaim(context.Background(), entry)) // There is no caller to report to.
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

// write calls try as lockMode.retry does, once no other write of this hold is in flight.
// Otherwise a retry could bring back a value that a concurrent write has replaced.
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
