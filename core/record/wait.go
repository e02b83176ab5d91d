package record

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
)

// This file has the loop of a waiter, and the pauses between its looks at the record.

// Wait implements driver.Queuer. The wait continues through transient errors.
func (c *claimer) Wait(ctx context.Context, busy func(error)) (driver.Claim, error) {
	h := c.newHold(ctx)
	h.waitDeadline = deadlineOfWait(ctx)
	h.noteShortWait()
	c.pauseForOverflow(ctx)

	w := waiter{
		hold:    h,
		wakeup:  c.p.waiters.add(h.id),
		reasons: &waitReasons{p: c.p, busy: busy},
		retry:   driver.Backoff{Min: 50 * time.Millisecond, Max: time.Second},
	}
	defer c.p.waiters.remove(h.id)
	defer w.leaveWatch()
	if err := w.run(ctx); err != nil {
		h.abandon()
		return nil, err
	}
	return h, nil
}

// A waiter is the state of one call of Wait.
type waiter struct {
	*hold
	reasons *waitReasons
	retry   driver.Backoff  // the pauses after errors
	wakeup  <-chan struct{} // has a value when the cache has a record that concerns this waiter
	watch   *watch          // of the record, or nil
	reread  <-chan struct{} // closed when the watch may have missed a change; nil without a working watch
}

// waitReasons tells the engine why a wait goes on.
type waitReasons struct {
	p    *backend
	busy func(error) // the engine's callback
	last error       // the latest reason
}

// report passes on a reason, unless it is the same as before.
func (r *waitReasons) report(reason error) {
	if !driver.SameReason(r.last, reason) {
		r.busy(reason)
	}
	r.last = reason
}

// reportExhaustedPool explains a slow request, if other code of the program has all connections to the store.
func (r *waitReasons) reportExhaustedPool() {
	if err := r.p.exhausted(); err != nil {
		r.last = err
		r.busy(err)
	}
}

// run looks at the record and sleeps, in turn, until the attempt holds the object or the wait must end.
func (w *waiter) run(ctx context.Context) error {
	opts := acquireOptions{mayWait: true, onSlow: w.reasons.reportExhaustedPool}
	for {
		w.reread = w.c.p.watches.rereadSignal(w.watch) // before the look, so that no signal is missed
		s, t, err := w.acquire(ctx, opts)
		switch {
		case err == nil:
			w.prefetchForRelease(ctx)
			return nil
		case ctx.Err() != nil || isPermanent(err):
			return err
		case errors.Is(err, errRestarted): // The engine begins another attempt later.
			return driver.MarkTransient(err)
		case errors.Is(err, core.ErrNotAcquired):
			w.retry.Reset()
			pause := w.planNextLook(s, t)
			w.reasons.report(err)
			opts.maxAge = w.sleepWhileHeld(ctx, pause)
			if ctx.Err() != nil {
				return ctx.Err()
			}
		default: // The error is transient.
			pause := w.retry.Next()
			w.reasons.report(err)
			opts.maxAge = w.sleepAfterError(ctx, pause)
			if ctx.Err() != nil {
				return err // The store's error says more than the context's.
			}
		}
	}
}

// prefetchForRelease reads the record once more, in the background, if the waiter has found its grant by polling.
// The last holder often queues again just after that poll, and the release would start from an outdated record.
func (w *waiter) prefetchForRelease(ctx context.Context) {
	if errors.Is(w.reasons.last, core.ErrNotAcquired) && !w.isWatching() {
		w.c.p.queues.refresh(ctx, w.c.key)
	}
}

// isWatching reports whether events tell the waiter about changes of the record. Otherwise it must poll.
func (w *waiter) isWatching() bool { return w.reread != nil }

// leaveWatch stops watching the record, if the waiter does.
func (w *waiter) leaveWatch() {
	w.c.p.watches.leave(w.watch)
	w.watch = nil
	w.reread = nil
}

// planNextLook decides whether a waiter that has found the object held should watch the record, and returns how
// long it may sleep.
func (w *waiter) planNextLook(s *state, t clockBounds) time.Duration {
	if pause := w.waiterBackoff(s, t); pause > 0 { // The waiter is far from the front of a long queue.
		w.leaveWatch()
		return pause
	}
	if w.watch == nil {
		w.watch = w.c.p.watches.join(w.c.key)
		w.reread = w.c.p.watches.rereadSignal(w.watch)
	}
	return min(w.nextLook(s, t, w.isWatching()), w.untilRefresh(s))
}

// sleepWhileHeld waits for the end of a pause, or for news of the record. It returns the age up to which the next
// look may use a cached record.
func (w *waiter) sleepWhileHeld(ctx context.Context, pause time.Duration) (maxAge time.Duration) {
	p := w.c.p
	// A queued waiter with a watch is woken by its grant. Any other must read again before its caller gives up.
	if eventBringsGrant := w.hasEntry && w.isWatching(); !eventBringsGrant {
		pause = w.limitByDeadline(pause)
	}
	if pause <= 0 { // The next look is due now.
		return 0
	}
	timer := time.NewTimer(pause)
	defer timer.Stop()
	if !w.isWatching() { // The waiters of a process share their polls.
		poll := p.polls.add(w.c.key, pause)
		defer p.polls.remove(poll)
		return w.awaitNews(ctx, timer, pause, poll)
	}
	if w.overflows { // The waiter is outside the record. An event shortens its timer when the queue has room.
		sleeper := &overflowWaiter{place: w.place, wake: timer, wakeAt: time.Now().Add(pause), spread: p.overflowSpread()}
		p.waiters.addOverflow(w.c.key, sleeper)
		defer p.waiters.removeOverflow(w.c.key, sleeper)
		if s, err := decode(p.cache.get(w.c.key).Record); err == nil { // An event may have come since the last look.
			p.waiters.wakeOverflow(w.c.key, s)
		}
	}
	return w.awaitNews(ctx, timer, pause, nil)
}

// sleepAfterError waits before a failed look is repeated, unless news of the record comes first. It returns the age
// up to which the next look may use a cached record.
func (w *waiter) sleepAfterError(ctx context.Context, pause time.Duration) (maxAge time.Duration) {
	pause = w.limitByDeadline(pause)
	if pause <= 0 { // The next look is due now.
		return 0
	}
	timer := time.NewTimer(pause)
	defer timer.Stop()
	return w.awaitNews(ctx, timer, pause, nil)
}

// limitByDeadline shortens a pause, so that the waiter looks again before its caller gives up.
func (w *waiter) limitByDeadline(pause time.Duration) time.Duration {
	return driver.LimitPause(pause, w.waitDeadline.until, w.c.p.clock.roundTrip())
}

// awaitNews blocks until the timer of a pause fires, or until there is a reason to look at the record earlier. It
// returns the age up to which that look may use a cached record. poll is nil unless the waiter shares its polls.
func (w *waiter) awaitNews(ctx context.Context, timer *time.Timer, pause time.Duration, poll *plannedPoll) time.Duration {
	select {
	case <-w.wakeup: // Whoever wakes a waiter has just cached the record, so a small age is enough.
		return w.c.waitLease() / 10
	case maxAge := <-poll.result(): // Another waiter has polled for this one.
		return maxAge
	case <-timer.C:
		if poll != nil {
			return w.c.p.polls.read(ctx, poll)
		}
		return pause / 2 // This excludes the waiter's own last read, but accepts a recent one by another waiter.
	case <-w.reread: // The watch may have missed a change.
		return 0
	case <-ctx.Done():
		return 0
	}
}

// untilRefresh returns how long a waiter may sleep before it must refresh its entry. A punctual refresh leaves time
// to put off the next one; see refreshMargin. A crowd saves those requests.
func (h *hold) untilRefresh(s *state) time.Duration {
	if !h.hasEntry || s.hasCrowd() {
		return math.MaxInt64
	}
	return max(time.Until(h.lease.refreshAt(s, h.id)), time.Millisecond)
}

// nextLook returns how long a waiter that has seen s may sleep. watched says that events report changes of the record.
func (h *hold) nextLook(s *state, t clockBounds, watched bool) time.Duration {
	switch {
	case h.c.p.metering.shortQueue:
		return h.shortQueuePause(s, t)
	case h.overflows: // The queue in the record is full.
		return h.overflowPause(s, t, watched)
	case !h.hasEntry: // A short wait stays outside the queue while a holder is late with its renewal.
		return h.c.p.opts.Poll
	case watched:
		return h.watchTimeout(s, t)
	}
	pause := h.pollInterval(s, t, s.waitersAhead(h.id))
	if h.c.p.metering.enabled { // Each read is billed.
		pause = max(pause, h.c.p.opts.Poll/10)
	}
	if t.inexact { // Leases end by this process's timers, so the waiter must be awake for them.
		return min(pause, h.untilExpiry(s, t))
	}
	return pause
}

// maxQuickReads is how often, in one wait, the first waiter reads again without a pause, while the hold
// is young. The shortest sleep of an idle process takes a millisecond, which is several reads.
const maxQuickReads = 4

// pollInterval returns how long a waiter without a watch should sleep before it reads the record again; see
// Options.Poll. ahead is the number of waiters before it.
//
// A granted object stays unused until its new holder reads the record. So the pause is short while the current hold
// is young, and grows with its age: the first waiter sleeps for about an eighth of that age.
func (h *hold) pollInterval(s *state, t clockBounds, ahead int) time.Duration {
	poll := h.c.p.opts.Poll
	longest := h.c.waitLease() / 3 // The waiter must renew its entry in time.
	heldFor := s.sinceLastGrant(t)
	if clockSetBack := heldFor < -poll; clockSetBack {
		// The hold's age is unknown. Use the age of this wait, but at least the age whose eighth is poll.
		heldFor = max(8*poll, time.Since(h.waitDeadline.since))
	}

	// If the last grant is only a few round trips old, the queue may move as fast as the store allows. Sleep for
	// the least time that the waiters ahead need: two round trips each, for a read and a swap.
	roundTrip := h.c.p.clock.roundTrip()
	fewRoundTrips := min(8*roundTrip, poll)
	if justGranted := !t.inexact && heldFor >= 0 && heldFor < fewRoundTrips; justGranted {
		return min(time.Duration(2*ahead)*roundTrip, longest)
	}

	// A young hold may end sooner than even the shortest sleep, so the next in line reads a few times without one.
	holdIsYoung := heldFor < poll/5
	if ahead == 0 && holdIsYoung && h.quickReads < maxQuickReads {
		h.quickReads++
		return 0
	}

	pause := min(pauseInLine(ahead, heldFor, poll, roundTrip), longest)
	jitter := rand.N(pause/8 + 1)
	return pause - jitter
}

// pauseInLine returns the poll interval of a waiter that has so many waiters ahead. The third waiter sleeps three
// times as long as the first, but for at most a quarter of the hold's age. Without that limit the queue would
// get slower with each turn: a waiter that sleeps through its grant makes its hold older, and so all pauses longer.
func pauseInLine(ahead int, heldFor, poll, roundTrip time.Duration) time.Duration {
	first := firstWaiterPause(heldFor, poll)
	earliestTurn := time.Duration(ahead) * roundTrip
	limit := max(heldFor/4, first, earliestTurn) // It is no use to read more often than the first waiter, or before one's turn.
	return min(first*time.Duration(ahead+1), limit)
}

// firstWaiterPause returns the poll interval of the first waiter: an eighth of the hold's age, between a tenth of
// poll and ten times poll. Behind a very young hold it starts lower, and each read lengthens it by half. That
// costs six reads more than a pause of poll/10 from the start.
func firstWaiterPause(heldFor, poll time.Duration) time.Duration {
	shortest := min(max(heldFor/2, poll/100), poll/10)
	return min(max(heldFor/8, shortest), 10*poll)
}

// watchTimeout returns how long a waiter with a watch may sleep. No event announces that its own entry
// needs a renewal, or that a holder's lease has expired. And in case events get lost, the waiter reads the
// record after a third of its lease.
func (h *hold) watchTimeout(s *state, t clockBounds) time.Duration {
	d := min(h.c.waitLease()/3, time.Until(h.lease.refreshAt(s, h.id)))
	return max(min(d, h.untilExpiry(s, t)), time.Millisecond)
}

// untilExpiry returns how long a waiter may sleep before it has something to do about a holder that stops renewing.
//
// A lease can end in two ways: by the store's clock, or because a waiter has watched it for its whole length without
// seeing a renewal (see expiry.go). Where the store's clock is inexact, waiters prefer to watch, and can add up their
// times (see timers.go). The lease of another program ends only by watching.
func (h *hold) untilExpiry(s *state, t clockBounds) time.Duration {
	pause := h.c.waitLease()
	for _, holder := range s.entries[:s.holders()] {
		// The lease ends by this process's timer.
		if !holder.deadline.IsZero() {
			pause = min(pause, time.Until(holder.deadline))
		}
		// The waiter should store for how long it has watched the lease, so that others can continue.
		if holder.seemsAbandoned(t) {
			pause = min(pause, time.Until(h.saveTimersAt))
		}
		// The wait runs out of time for watching, and begins to rely on the store's inexact clock.
		if from, ever := h.waitDeadline.trustsClockFrom(&holder); t.inexact && ever && from.After(t.local) {
			pause = min(pause, time.Until(from))
		}
		// The lease ends by the store's clock, which may run a little slower than the local one.
		if left := holder.expires - t.earliest; !holder.external && left > 0 {
			driftMargin := left / 500 // 0.2%, twice what maxDrift allows
			pause = min(pause, time.Duration(left+driftMargin)*time.Microsecond)
		}
	}
	return max(pause, time.Millisecond)
}
