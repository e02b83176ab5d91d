package driver

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/internal/lease"
	"github.com/distlock/distlock-go/core/internal/queue"
)

// A hold is the one state machine of everything that is held:
//
//	held ── Release ───────────────> released
//	     └─ deadline, loss, Close ──> lost
//
// Both ends are final; the one that comes first closes done. Release gives the
// claim back itself. The claim of a lost hold is given back in the background:
// after a deadline the server may still keep it for the margin of the lease.
type hold struct {
	side  *side
	claim Claim
	since *since // nil unless the observer or local hand-over needs it

	// Guarded by Engine.mu.
	next, prev *hold         // in Engine.holds or Engine.waits
	at         time.Duration // when it began, since Engine.start
	why        error         // what the acquire waits for, as far as is known
	round      uint32        // Engine.net.round when it began
	caught     bool          // it is no longer young; see net.go

	waits     bool // it is in Engine.waits; only its acquire changes that
	begun     bool // its acquire has succeeded, or is about to
	left      bool // the turn has ended, or must end as soon as it is set
	releasing bool // Release, and not a loss, ended it
	settled   bool // the first Release has its result

	mu      sync.Mutex      // guards what follows, and the four before
	turn    *queue.Turn     // in the local line, or nil
	lease   *lease.Entry    // or nil
	err     error           // why it ended; nil: it is held
	done    chan struct{}   // made by the first call of Done
	freed   chan struct{}   // made by a later Release that waits for the first
	writes  chan struct{}   // made by the first WriteWord; full while one is in flight
	result  *core.Error     // of the first Release, if that failed
	handle  *handle         // while it is young
	cleanup runtime.Cleanup // of the handle, once it is no longer young
}

// since is when a hold began, and which grant of the server it rests on.
type since struct {
	began time.Time
	chain chain // of local hand-overs
}

// A chain counts the hand-overs within the process since the server granted the
// object.
type chain struct {
	began time.Time
	count int
}

// begin begins the hold of a claim, or gives the claim back if it cannot.
func (h *hold) begin() error {
	e, claim := h.side.engine, h.claim
	at := h.at
	if observed := e.cfg.Observer != nil || e.cfg.LocalHandoff.Count > 0; observed || h.why != nil {
		now := e.clock.Now()
		at = now.Sub(e.start)
		if observed {
			h.since = &since{now, chain{began: now}}
		}
	}
	if !e.register(h, at, nil) {
		e.background(func() { e.giveBack(claim.Release, h.event(core.EventGiveBackFailed)) })
		h.leave()
		return core.ErrClosed
	}
	if e.leases != nil {
		if leased, ok := claim.(Leased); ok {
			from, term := leased.Lease()
			h.care(e.leases.AddWith(h.side.leaseTerms(), h, from, term))
		}
	}
	if watched, ok := claim.(Watched); ok {
		watched.Watch(h.lose)
	}
	h.mu.Lock()
	err := h.err // The scheduler has just checked the deadline.
	h.begun = err == nil
	h.mu.Unlock()
	if errors.Is(err, core.ErrClosed) {
		return core.ErrClosed
	} else if err != nil {
		// The lease had run out when the grant arrived. lose gives the claim
		// back.
		return fmt.Errorf("%w: %w: %s", core.ErrUnavailable, errTooLate, errors.Unwrap(err).Error())
	}
	return nil
}

// errTooLate is why a claim is no hold although the backend has granted it.
var errTooLate = errors.New("the grant came too late")

// care records the lease of the hold, and stops its renewal if the hold ended
// while the lease was being added.
func (h *hold) care(entry *lease.Entry) {
	h.mu.Lock()
	h.lease = entry
	over := h.err != nil
	h.mu.Unlock()
	if over {
		h.side.engine.leases.Remove(entry)
	}
}

// Err implements part of core.Handle. It asks a [Checked] claim, because the
// news of a loss may not have arrived yet.
func (h *hold) Err() error {
	if err := h.ended(); err != nil {
		return err
	}
	if checked, ok := h.claim.(Checked); ok {
		if cause := checked.Check(); cause != nil {
			h.lose(cause)
			return h.ended()
		}
	}
	return nil
}

// ended returns why the hold has ended, or nil, as far as the process knows
// without asking the claim. It checks the clock and does not rely on the timer
// of the deadline, so it is right at once after a pause of the process.
func (h *hold) ended() error {
	h.mu.Lock()
	err, entry := h.err, h.lease
	h.mu.Unlock()
	if err != nil || entry == nil {
		return err
	}
	leases := h.side.engine.leases
	if !leases.Passed(entry) {
		return nil
	}
	h.lose(leases.Cause(entry))
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.err
}

// Done implements part of core.Handle.
func (h *hold) Done() <-chan struct{} {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.done == nil {
		h.done = make(chan struct{})
		if h.err != nil {
			close(h.done)
		}
	}
	return h.done
}

// end ends the hold, once. It reports whether this call did so, and returns the
// lease to remove.
func (h *hold) end(err error, releasing bool) (*lease.Entry, bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.err != nil {
		return nil, false
	}
	h.err, h.releasing = err, releasing
	if h.done != nil {
		close(h.done)
	}
	return h.lease, true
}

// Lost implements lease.Holder.
func (h *hold) Lost(cause error) { h.lose(cause) }

// Renewed implements lease.Holder.
func (h *hold) Renewed(late time.Duration, err error) {
	if h.side.engine.cfg.Observer == nil {
		return
	}
	ev := h.event(core.EventRenewed)
	ev.Duration = late
	if err != nil {
		ev.Type, ev.Err = core.EventRenewFailed, err
	}
	h.side.observe(context.Background(), ev)
}

// lose ends the hold because the backend no longer vouches for it. The observer is
// told only if the acquire had succeeded.
func (h *hold) lose(cause error) {
	if !errors.Is(cause, core.ErrLost) {
		cause = fmt.Errorf("%w: %w", core.ErrLost, cause)
	}
	e := h.side.engine
	entry, first := h.end(&core.Error{Op: "hold", Name: h.side.name, Err: cause}, false)
	if !first {
		return
	}
	if entry != nil {
		e.leases.Remove(entry)
	}
	h.mu.Lock()
	begun := h.begun // This cannot change any more.
	h.mu.Unlock()
	e.background(func() {
		if begun {
			ev := h.event(core.EventLost)
			ev.Err = cause
			h.side.observe(context.Background(), ev)
		}
		e.giveBack(h.claim.Release, h.event(core.EventGiveBackFailed))
	})
	h.leave()
	e.unregister(h)
}

// write calls try as [Engine.waitOut] does, when no other write of this hold is in flight.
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
		return h.side.engine.waitOut(ctx, try)
	case <-ctx.Done():
		return ctx.Err()
	}
}

// leave ends the turn in the local line.
func (h *hold) leave() {
	h.mu.Lock()
	turn := h.turn
	h.turn, h.left = nil, true
	h.mu.Unlock()
	if turn != nil {
		turn.Leave()
	}
}

// event describes the hold. Its duration is the time since it began.
func (h *hold) event(t core.EventType) core.Event {
	ev := h.side.event(t)
	ev.Token = h.claim.Token()
	if h.since != nil {
		ev.Duration = h.side.engine.clock.Now().Sub(h.since.began)
	}
	return ev
}

// passOn gives the object to the next waiter of this process without asking the
// server, if that is allowed and there is such a waiter. The new hold has its
// own token. It takes over the lease as it is, so that there is no gap in its
// renewal.
func (h *hold) passOn(entry *lease.Entry) bool {
	e := h.side.engine
	bound := e.cfg.LocalHandoff
	claim, ok := h.claim.(Successive)
	if bound.Count == 0 || !ok {
		return false
	}
	now, chain := e.clock.Now(), h.since.chain
	if chain.count >= bound.Count || now.Sub(chain.began) >= bound.For {
		return false
	}
	chain.count++
	h.mu.Lock()
	turn := h.turn
	h.mu.Unlock()
	heir := &hold{side: h.side, since: &since{now, chain}, begun: true}
	heir.handle = &handle{heir}
	passed := turn != nil && turn.PassOn(func() (any, bool) {
		ok := e.register(heir, now.Sub(e.start), func() (ok bool) {
			heir.claim, ok = claim.Succeed()
			return ok
		})
		if ok && entry != nil { // Before the heir wakes: it may pass on the lease at once.
			heir.care(e.leases.Inherit(heir, entry))
		}
		return heir.handle, ok
	})
	if !passed {
		return false
	}
	if watched, ok := heir.claim.(Watched); ok {
		watched.Watch(heir.lose)
	}
	e.unregister(h)
	return true
}

// adopt sets the turn in the local line of a hold that was passed on. If that
// hold has been lost in the meantime, adopt ends the turn.
func (h *hold) adopt(turn *queue.Turn) {
	h.mu.Lock()
	if !h.left {
		h.turn, turn = turn, nil
	}
	h.mu.Unlock()
	if turn != nil {
		turn.Leave()
	}
}

// catch gives the handle its cleanup, unless the hold has ended, and no longer
// keeps the handle alive.
func (h *hold) catch() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.err == nil {
		h.cleanup = runtime.AddCleanup(h.handle, (*hold).abandon, h)
	}
	h.handle = nil
}

// Server implements lease.Holder. Claims that are not [Placed] are all renewed in
// one call: their provider has one server, or asks all of its servers.
func (h *hold) Server() any {
	if placed, ok := h.claim.(Placed); ok {
		return placed.Server()
	}
	return nil
}

// release ends the hold and gives the claim back. The first call does the work;
// the others get its result, or the end of their own context.
func (h *hold) release(ctx context.Context) error {
	_ = h.ended() // A deadline that has passed is a loss, even if nobody has noticed it yet.
	entry, first := h.end(core.ErrReleased, true)
	if !first {
		return h.released(ctx)
	}
	h.cleanup.Stop() // None is added to a hold that has ended.
	var err error
	if !h.passOn(entry) {
		err = h.giveUp(ctx, entry)
	}
	err = h.settle(err)
	if h.side.engine.cfg.Observer != nil {
		ev := h.event(core.EventReleased)
		if errors.Is(err, core.ErrLost) {
			ev.Type = core.EventLost // Only the release has found out.
		}
		ev.Err = err
		h.side.observe(ctx, ev)
	}
	return err
}

// giveUp releases the claim. Renewals stop first, so that none is sent for a
// hold that is over. If the backend does not confirm, the attempts go on in the
// background: a claim is never simply forgotten.
func (h *hold) giveUp(ctx context.Context, entry *lease.Entry) error {
	e := h.side.engine
	if entry != nil {
		e.leases.Remove(entry)
	}
	if ctx.Err() != nil {
		ctx = context.WithoutCancel(ctx) // A deferred release must be carried out.
	}
	limited, stop := e.forRelease(ctx)
	err := h.claim.Release(limited)
	stop()
	if !gone(err) {
		e.background(func() { e.giveBack(h.claim.Release, h.event(core.EventGiveBackFailed)) })
		if ctx.Err() == nil && errors.Is(err, context.DeadlineExceeded) {
			err = fmt.Errorf("%w: no answer within %v: %w", core.ErrUnavailable, e.cfg.ReleaseTimeout, err)
		}
	}
	h.leave()
	e.unregister(h)
	return err
}

// settle records the result of the release for later calls, and returns it in the
// same form.
func (h *hold) settle(err error) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if err != nil {
		h.result = &core.Error{Op: "release", Name: h.side.name, Err: err}
	}
	h.settled = true
	if h.freed != nil {
		close(h.freed)
	}
	return h.outcome()
}

// outcome returns the result of the first Release, which must have ended. Its
// caller holds h.mu.
func (h *hold) outcome() error {
	if h.result == nil {
		return nil
	}
	return h.result
}

// released is Release for every call after the first.
func (h *hold) released(ctx context.Context) error {
	h.mu.Lock()
	switch {
	case !h.releasing:
		defer h.mu.Unlock()
		return &core.Error{Op: "release", Name: h.side.name, Err: errors.Unwrap(h.err)}
	case h.settled:
		defer h.mu.Unlock()
		return h.outcome()
	}
	if h.freed == nil {
		h.freed = make(chan struct{})
	}
	freed := h.freed
	h.mu.Unlock()

	if ctx.Err() != nil {
		ctx = context.WithoutCancel(ctx) // The first call is bounded by itself.
	}
	select {
	case <-freed:
		h.mu.Lock()
		defer h.mu.Unlock()
		return h.outcome()
	case <-ctx.Done():
		return &core.Error{Op: "release", Name: h.side.name, Err: ended(ctx)}
	}
}

// abandon releases a hold whose handle was garbage-collected.
func (h *hold) abandon() {
	entry, first := h.end(core.ErrReleased, true)
	if !first {
		return
	}
	e := h.side.engine
	e.background(func() {
		h.side.observe(context.Background(), h.event(core.EventAbandoned))
		_ = h.settle(h.giveUp(context.Background(), entry)) // Nobody is left to be told.
	})
}

// gone reports whether an error of Claim.Release means that the claim has ended.
func gone(err error) bool { return err == nil || errors.Is(err, core.ErrLost) }
