package record

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/distlock/distlock-go/core"
)

// This file has one look of an attempt at its record, which ends in a grant, a place in the queue, or a refusal.

// acquireOptions say how an attempt looks at the record. The zero value is a single try.
type acquireOptions struct {
	mayWait bool          // the attempt joins the queue if the object is held
	maxAge  time.Duration // the age up to which the waiters of a process share a read
	onSlow  func()        // called from time to time while there is no result; may be nil
}

// acquire takes the object if it is free. Otherwise, if the attempt may wait, it joins the queue or
// keeps its place there. It returns an error unless the attempt holds the object. With
// core.ErrNotAcquired it also returns the state and the time that a waiter has seen.
func (h *hold) acquire(ctx context.Context, opts acquireOptions) (*state, clockBounds, error) {
	if err := h.c.p.restartGrace.pending(ctx, h.c.lease); err != nil {
		return nil, clockBounds{}, err
	}
	step := acquireStep{
		h:           h,
		mayWait:     opts.mayWait,
		savesTimers: opts.mayWait && !time.Now().Before(h.saveTimersAt),
		arrived:     h.place.arrived,
	}
	c := step.newChange(opts)
	if err := h.c.p.queues.execute(ctx, c, &h.pending); err != nil {
		if errors.Is(err, ctx.Err()) {
			err = h.explainTimeout(ctx, c, err)
		}
		return nil, clockBounds{}, err
	}
	err := step.finish(ctx, c)
	if errors.Is(err, errWaitLease) { // The grant has a waiter's short lease. Another write stores the whole one.
		return h.acquire(ctx, opts)
	}
	return c.state, step.clock, err
}

// newChange returns the change that carries out the step, with limits on how long it may give way to other processes.
func (a *acquireStep) newChange(opts acquireOptions) *change {
	h := a.h
	c := &change{
		key:          h.c.key,
		priority:     priorityAcquire,
		apply:        a.apply,
		startsLease:  true,
		isNewAcquire: !h.hasEntry,
		maxAge:       opts.maxAge,
		onSlow:       opts.onSlow,
		maxBackoff:   h.c.lease / 2,
	}
	switch {
	case h.hasEntry:
		// A queued waiter may be granted the object at any time, so its backoffs are brief. It stops pausing while
		// a third of its lease is left, to renew its entry in time.
		c.maxBackoff = h.c.waitLease() / 30
		c.mayPauseUntil = h.lease.confirmed.Add(h.c.waitLease() * 2 / 3)
	case a.mayWait:
		// A new waiter has no entry that could expire, so it may pause for a whole lease. It goes on pausing for a
		// late holder even after that, if its write would only put it in the queue.
		c.mayPauseUntil = time.Now().Add(h.c.lease)
		c.stillWaits = func(s *state) bool { return s.pausedForRenewal && s.holder(h.id) == nil }
	default:
		// A try must return soon. Without a limit it could pause forever, if one of many holders is always late.
		c.mayPauseUntil = time.Now().Add(h.c.lease / 3)
	}
	return c
}

// errWaitLease means that an entry was granted after its own step, by the same swap, and so still has a waiter's lease.
var errWaitLease = errors.New("the grant does not have its whole lease yet")

var errPausedForRenewal = notReady(errors.New("another holder is late with its renewal, and acquires pause briefly to let that through"))

// explainTimeout returns the error for an acquire whose context has ended before its change had a result. That is
// the cause of the delay, if one is known, and otherwise ctxErr.
func (h *hold) explainTimeout(ctx context.Context, c *change, ctxErr error) error {
	// A write may be postponed so that a late holder can renew. c.postponed is the state that was seen then.
	pausedForRenewal := c.postponed != nil && time.Since(c.postponedAt) < renewalPause
	if pausedForRenewal {
		// If others hold the object, the acquire would not have got it without the pause either.
		if heldByOthers := c.postponed.holder(h.id) == nil && c.postponed.holders() > 0; heldByOthers {
			return h.c.heldError(c.postponed)
		}
	}
	waitedForHolder := h.hasEntry || h.overflows
	if waitedForHolder || !errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return ctxErr // An ordinary wait and a cancellation need no explanation.
	}
	if pausedForRenewal {
		return errPausedForRenewal
	}
	if c.rateLimited && !h.sawHolder { // The store's write limit is the only known obstacle.
		return errNoSpareWrite
	}
	if err := h.c.p.exhausted(); err != nil { // The program has left the provider no connection.
		return err
	}
	return ctxErr
}

// heldError returns the refusal that names the first holder of s.
func (c *claimer) heldError(s *state) error {
	return &core.HeldError{Holder: holderOf(c.kind, s.entries[0])}
}

// An acquireStep is the part of a change that acquires the object for an attempt.
type acquireStep struct {
	h           *hold
	mayWait     bool  // the attempt joins the queue if the object is held
	savesTimers bool  // the step writes if the record lacks what the timers of this process show
	arrived     int64 // when the waiter arrived by the store's clock, if it has waited outside the record; or 0

	// The result of the last call of apply.
	clock     clockBounds // the time of that call
	extended  bool        // the attempt's entry has got a new lease
	refusal   error       // why the attempt has no entry
	overflows bool        // the queue is full, and the attempt waits outside the record
	place     place       // where the attempt then belongs in the queue
}

// apply makes the attempt a holder or a waiter in s, or else notes why it stays outside. It reports whether s must
// be stored. It runs again after each lost swap, and then replaces its earlier result.
func (a *acquireStep) apply(s *state, t clockBounds) (write bool) {
	t.waitDeadline = a.h.waitDeadline
	a.clock = t
	a.refusal = nil
	a.overflows = false
	s.name = a.h.c.longName

	hasEntry, write := a.enter(s)
	if !hasEntry {
		a.refusal = a.h.c.heldError(s)
	}
	// If a holder seems to be dead, queued waiters write down for how long they have seen its lease, so that other
	// processes can continue the timing. The short queue of a metered store may have no such waiter, so there an
	// attempt without an entry does it, unless it has found the queue full.
	standsIn := a.h.c.p.metering.shortQueue && !a.overflows
	keepsTimers := hasEntry || standsIn
	if keepsTimers && a.savesTimers && s.hasUnsavedTimers(t) {
		return true
	}
	return write
}

// enter adds the attempt's entry to s, or renews it. If the entry would have to wait but may not stay in the queue,
// enter removes it again. It reports whether the attempt has an entry in the end, and whether s must be stored.
func (a *acquireStep) enter(s *state) (hasEntry, write bool) {
	oldIndex := s.find(a.h.id)
	hadEntry := oldIndex >= 0
	isNewEntry := !hadEntry || s.entries[oldIndex].expired(a.clock)
	if !hadEntry {
		a.keepArrivalThroughPause(s)
	}

	index, write, extended := a.h.lease.acquire(s, a.h.newEntry(), a.mayJoin(s), a.clock)
	a.extended = extended
	if index < 0 { // The object is held, and the attempt may not queue.
		return false, write
	}
	if s.entries[index].isHolder() {
		return true, write
	}
	if a.h.mustLeaveWithin(0) {
		// The caller's deadline is near, and a serverless process may be frozen right after it. Leave the queue
		// now, while that is still possible.
		s.release(a.h.id, pendingSwap{}, a.clock)
		return false, true
	}
	if !write { // Nothing has changed for this waiter.
		return true, false
	}
	a.placeOrOverflow(s, index, isNewEntry)
	if a.overflows { // The queue is full. Only the removal of a stored entry needs a write.
		return false, hadEntry
	}
	return true, true
}

// keepArrivalThroughPause remembers when a new waiter first read the record, if its write must pause for a late
// holder. The waiter later takes its place in the queue by that time.
func (a *acquireStep) keepArrivalThroughPause(s *state) {
	if a.arrived == 0 && s.pausedForRenewal && s.fresh {
		a.arrived = s.nextArrival(a.clock)
	}
}

// mayJoin reports whether the attempt may join the queue now. A short wait stays outside during a pause for a
// late holder, and so learns who holds the object before its deadline.
func (a *acquireStep) mayJoin(s *state) bool {
	if a.h.mustLeaveWithin(time.Second + a.h.c.p.metering.interval) {
		return false
	}
	until := a.h.waitDeadline.until
	short := !until.IsZero() && time.Until(until) < a.h.c.lease
	staysOutside := s.pausedForRenewal && short
	return a.mayWait && !staysOutside
}

// finish updates the attempt after the change has succeeded. It returns an error unless the attempt holds the object.
func (a *acquireStep) finish(ctx context.Context, c *change) error {
	h := a.h
	a.updateWaiter()
	if a.refusal != nil {
		h.sawHolder = true
		return a.refusal
	}
	if a.extended {
		h.lease.confirmed = c.appliedAt
	}
	own := c.state.holder(h.id)
	if own == nil { // The attempt waits in the queue.
		return h.c.heldError(c.state)
	}
	if own.lease != h.newEntry().lease {
		// A later change in the same swap has granted the object to this entry, which still has the shorter lease
		// of a waiter. The caller must write again, to store the full lease.
		return errWaitLease
	}
	if err := h.c.p.restartGrace.confirm(ctx, h.c.lease, c.appliedAt); err != nil {
		return err
	}
	h.token = own.token
	h.leaseStart = h.lease.start(own, a.clock, c.appliedAt)
	h.reportOtherLimit(ctx, c.state)
	return nil
}

// updateWaiter tells the attempt where the step has left it, and when to store its lease timers next.
func (a *acquireStep) updateWaiter() {
	h := a.h
	h.hasEntry = a.refusal == nil
	h.overflows = a.overflows
	if a.overflows {
		h.place = a.place
	} else {
		h.place.arrived = a.arrived
	}
	if a.savesTimers { // The next time is when the wait has doubled.
		h.saveTimersAt = time.Now().Add(max(time.Since(h.waitDeadline.since), saveTimersAfter))
	}
}

// reportOtherLimit tells the observer if somebody in s uses the semaphore with a different limit.
func (h *hold) reportOtherLimit(ctx context.Context, s *state) {
	h.c.limits.Compare(ctx, h.c.p.engine, h.c.name, h.token, int(min(h.c.limit, math.MaxInt)), h.c.otherLimit(s))
}
