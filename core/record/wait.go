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
	h.waitDeadline = waitDeadlineOf(ctx, true)
	h.noteShortWait()
	c.pauseForOverflow(ctx)
	wakeup := c.p.waiters.add(h.id)
	defer c.p.waiters.remove(h.id)
	var w *watch
	defer func() { c.p.watches.leave(w) }()
	var lastErr error
	var pause, maxAge time.Duration
	retry := driver.Backoff{Min: 50 * time.Millisecond, Max: time.Second}
	slow := func() {
		if err := c.p.exhausted(); err != nil {
			lastErr = err
			busy(err)
		}
	}
	for {
		reread := c.p.watches.rereadSignal(w)
		s, t, err := h.acquire(ctx, true, maxAge, slow)
		held := errors.Is(err, core.ErrNotAcquired)
		switch {
		case err == nil:
			if errors.Is(lastErr, core.ErrNotAcquired) && reread == nil {
				// The last holder often queues again, just after the read that has found this grant.
				c.p.queues.refresh(ctx, c.key)
			}
			return h, nil
		case ctx.Err() != nil || isPermanent(err):
			h.abandon()
			return nil, err
		case errors.Is(err, errRestarted): // The engine begins another attempt later.
			h.abandon()
			return nil, driver.MarkTransient(err)
		case held:
			retry.Reset()
			if pause = h.waiterBackoff(s, t); pause > 0 {
				c.p.watches.leave(w)
				w = nil
				reread = nil
				break
			}
			if w == nil {
				w = c.p.watches.join(c.key)
				reread = c.p.watches.rereadSignal(w)
			}
			pause = min(h.nextLook(s, t, reread != nil), h.untilRefresh(s))
		default:
			pause = retry.Next()
		}
		if !driver.SameReason(lastErr, err) {
			busy(err)
		}
		lastErr = err
		limited := pause
		if awaitsEvent := held && h.hasEntry && reread != nil; !awaitsEvent {
			limited = driver.LimitPause(pause, h.waitDeadline.until, c.p.clock.roundTrip())
		}
		maxAge = h.sleep(ctx, limited, held, wakeup, reread)
		if ctx.Err() != nil {
			h.abandon()
			if held {
				err = ctx.Err()
			}
			return nil, err
		}
	}
}

// sleep waits for the end of a pause, or for news. held says that the last look has succeeded, and reread is nil
// without a watch. sleep returns the age up to which the next look may use a cached record.
func (h *hold) sleep(ctx context.Context, pause time.Duration, held bool, wakeup, reread <-chan struct{}) (maxAge time.Duration) {
	p := h.c.p
	ifWoken := h.c.waitLease() / 10 // Whoever woke this waiter has just cached the record.
	if pause <= 0 {                 // No timer, as in driver.Sleep.
		select {
		case <-wakeup:
			return ifWoken
		default:
			return 0
		}
	}
	timer := time.NewTimer(pause)
	defer timer.Stop()
	var poll *plannedPoll
	if held && reread == nil {
		poll = p.polls.add(h.c.key, pause)
		defer p.polls.remove(poll)
	} else if held && h.overflows {
		ow := &overflowWaiter{place: h.place, wake: timer, wakeAt: time.Now().Add(pause), spread: p.overflowSpread()}
		p.waiters.addOverflow(h.c.key, ow)
		defer p.waiters.removeOverflow(h.c.key, ow)
		if s, err := decode(p.cache.get(h.c.key).Record); err == nil { // An event may have come since the last look.
			p.waiters.wakeOverflow(h.c.key, s)
		}
	}
	select {
	case <-wakeup:
		return ifWoken
	case maxAge = <-poll.result():
		return maxAge
	case <-timer.C:
		if poll != nil {
			return p.polls.read(ctx, poll)
		}
		return pause / 2
	case <-reread:
	case <-ctx.Done():
	}
	return 0
}

// untilRefresh returns how long a waiter may sleep before it must refresh its entry. A punctual refresh leaves time
// to put off the next one; see refreshMargin. A crowd saves those requests.
func (h *hold) untilRefresh(s *state) time.Duration {
	if !h.hasEntry || s.hasCrowd() {
		return math.MaxInt64
	}
	return max(time.Until(h.lease.refreshAt(s, h.id)), time.Millisecond)
}

// nextLook returns how long a waiter that has seen s may sleep.
func (h *hold) nextLook(s *state, t clockBounds, watched bool) time.Duration {
	switch {
	case h.c.p.metering.shortQueue:
		return h.shortQueuePause(s, t)
	case h.overflows:
		return h.overflowPause(s, t, watched)
	case !h.hasEntry: // see acquireStep.mayJoin
		return h.c.p.opts.Poll
	case watched:
		return h.watchTimeout(s, t)
	}
	pause := h.pollInterval(s, t, s.find(h.id)-s.holders())
	if h.c.p.metering.enabled {
		pause = max(pause, h.c.p.opts.Poll/10)
	}
	if t.inexact {
		return min(pause, h.untilExpiry(s, t))
	}
	return pause
}

// maxQuickReads is how often, in one wait, the first waiter reads again without a pause, while the hold
// is young. The shortest sleep of an idle process takes a millisecond, which is several reads.
const maxQuickReads = 4

// pollInterval returns how long a waiter without a watch should sleep; see Options.Poll.
//
// A granted object stays unused until its new holder reads the record. So while holds are short, the
// pause is short too. Each read that finds the same hold lengthens it by half, which costs six reads
// more than a pause of poll/10 from the start.
func (h *hold) pollInterval(s *state, t clockBounds, ahead int) time.Duration {
	n, poll := s.holders(), h.c.p.opts.Poll
	held := time.Duration(t.latest-s.entries[n-1].since) * time.Microsecond
	if held < -poll { // The clock was set back, so the age is unknown. This one gives a pause of poll at first.
		held = max(8*poll, time.Since(h.waitDeadline.since))
	}
	roundTrip := h.c.p.clock.roundTrip()
	if !t.inexact && held >= 0 && held < min(8*roundTrip, poll) {
		return min(time.Duration(2*ahead)*roundTrip, h.c.waitLease()/3) // A hand-over takes a read and a swap, so this pause hardly overshoots.
	}
	if held < poll/5 && ahead == 0 && h.quickReads < maxQuickReads {
		h.quickReads++
		return 0
	}
	shortest := min(max(held/2, poll/100), poll/10)
	d := min(max(held/8, shortest), 10*poll)
	// held includes the time for which the holder has slept through its grant. A pause above that would grow with each hand-over.
	d = min(d*time.Duration(ahead+1), max(d, held/4, time.Duration(ahead)*roundTrip), h.c.waitLease()/3)
	return d - rand.N(d/8+1)
}

// watchTimeout returns how long a waiter with a watch may sleep. No event announces that its own entry
// needs a renewal, or that a holder's lease has expired. And in case events get lost, the waiter reads the
// record after a third of its lease.
func (h *hold) watchTimeout(s *state, t clockBounds) time.Duration {
	d := min(h.c.waitLease()/3, time.Until(h.lease.refreshAt(s, h.id)))
	return max(min(d, h.untilExpiry(s, t)), time.Millisecond)
}

// untilExpiry returns how long a waiter may sleep before it can remove a holder, or should store a holder's timer.
func (h *hold) untilExpiry(s *state, t clockBounds) time.Duration {
	d := h.c.waitLease()
	for _, e := range s.entries[:s.holders()] {
		if !e.deadline.IsZero() {
			d = min(d, time.Until(e.deadline))
		}
		if e.overdue(t) {
			d = min(d, time.Until(h.saveTimersAt))
		}
		if from, ever := h.waitDeadline.trustsClockFrom(&e); t.inexact && ever && from.After(t.local) {
			d = min(d, time.Until(from))
		}
		if left := e.expires - t.earliest; !e.external && left > 0 {
			d = min(d, time.Duration(left+left/500)*time.Microsecond)
		}
	}
	return max(d, time.Millisecond)
}
