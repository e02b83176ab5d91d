package record

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
)

// Each waiter renews its entry, and each renewal sends all entries to all watchers. So the traffic of an idle queue
// would grow with the cube of its length. Without Options.FIFO, a waiter that has enough others ahead of it therefore
// becomes an overflow waiter, which has no entry and only reads the record.
//
// An overflow waiter remembers when it arrived. Once too few of those who arrived before are left, it takes its place before
// all who came later, and so it cannot starve. The waiters that it pushes back leave when their entry is due for
// renewal. Only waiters of the same mode and limit count as ahead. A writer always has an entry, because it must
// keep later readers out. On a Metered store the first writer does that for the others.
//
// For the record, a wait ends when the waiter overflows, and a new wait begins when the waiter takes its place. Only
// entries without a token move. So exclusion does not depend on any of this, and earlier releases see an ordinary queue.
// After a lost reply an overflow waiter may have an entry, which its next look finds, or which is released with its
// pending swaps. A wrong clock changes only the order.

// The number of waiters that have an entry.
const (
	placesIfPolled  = 128
	placesIfWatched = 64
	placesIfIdle    = 4 // if the record is watched, and its first waiter has waited for half of a lease
)

// A place is where a waiter belongs in the queue, whether it has an entry or not.
type place struct {
	id, limit uint64 // of its entry
	arrived   int64  // by the store's clock; 0 until the waiter has overflowed, or has paused before it joined
}

// ahead returns the number of waiters in s that are served before this one, and that seem to be alive.
func (pl place) ahead(s *state, t clockBounds) (n int) {
	for _, e := range s.entries[s.holders():] {
		if e.id == pl.id {
			break
		}
		if e.limit == pl.limit && e.since <= pl.arrived && !e.overdue(t) {
			n++
		}
	}
	return n
}

// takePlace moves the last entry of s, which waits, before the waiters that have arrived after the given time.
func (s *state) takePlace(arrived int64, t clockBounds) {
	at := len(s.entries) - 1
	s.entries[at].since = arrived
	for ; s.entries[at-1].token == 0 && s.entries[at-1].since > arrived; at-- {
		s.entries[at-1], s.entries[at] = s.entries[at], s.entries[at-1]
	}
	s.advance(t)
}

// places returns how many waiters of s should have an entry in the record. The others wait outside, because each
// entry costs renewals, which a store with watches also sends to all waiters.
func (c *claimer) places(s *state, t clockBounds) int {
	if c.p.metering.shortQueue { // Writes are billed or limited.
		return 1
	}
	isWriter := c.kind == core.KindRWLock && c.limit == exclusive // Its entry must keep later readers out.
	if c.p.opts.FIFO || isWriter {
		return len(s.entries) // no limit
	}
	if _, watched := c.p.store.(Watcher); !watched {
		return placesIfPolled
	}
	if c.kind == core.KindRWLock { // Readers are granted together, and one without an entry may miss that turn.
		return placesIfWatched
	}
	firstWaiter := &s.entries[s.holders()]
	if standsStill := t.latest-firstWaiter.since >= c.waitLease().Microseconds()/2; standsStill {
		return placesIfIdle
	}
	return placesIfWatched
}

// placeOrOverflow decides about a waiter's entry, which the step has just added or renewed at that index. If the
// queue is full of earlier waiters, it removes the entry and sets a.overflows. Otherwise the new entry of a waiter
// that has waited outside the record moves up, ahead of those who arrived later.
func (a *acquireStep) placeOrOverflow(s *state, index int, isNewEntry bool) {
	own := s.entries[index]
	pl := place{id: own.id, limit: own.limit, arrived: own.since}
	if waitedOutside := a.arrived != 0; waitedOutside {
		pl.arrived = min(a.arrived, own.since) // The clock may have been set back.
	}
	if pl.ahead(s, a.clock) >= a.h.c.places(s, a.clock) {
		s.entries = slices.Delete(s.entries, index, index+1)
		a.overflows = true
		a.place = pl
		return
	}
	if isNewEntry && pl.arrived < own.since {
		s.takePlace(pl.arrived, a.clock)
	}
}

// overflowPause returns how long an overflow waiter may sleep. With a watch, it is woken when the queue runs out. No event
// tells it that all entries have died, so it also looks three times within their leases, and when the last one ends.
func (h *hold) overflowPause(s *state, t clockBounds, watched bool) time.Duration {
	if !watched {
		return h.pollInterval(s, t, h.place.ahead(s, t))
	}
	longest := h.c.p.opts.Poll
	var left time.Duration // by the local timers, which only a store with an inexact clock needs
	for _, e := range s.entries {
		longest = max(longest, e.duration())
		left = max(left, time.Until(e.deadline))
	}
	lease := min(h.c.waitLease(), longest)
	return min(lease/3-rand.N(lease/12+1), cmp.Or(left, lease))
}

// overflowSpread returns the time over which the overflow waiters of all processes wake, so that they do not write at once.
func (p *backend) overflowSpread() time.Duration { return 10 * p.opts.Poll }

// mayHaveOverflow reports whether the few places of an idle queue are all taken. s must have a holder.
func (c *claimer) mayHaveOverflow(s *state, t clockBounds) bool {
	return s.waiters() >= placesIfIdle && c.places(s, t) == placesIfIdle
}

// noteReleaseToOverflow records the time if h is about to release an object that may have overflow waiters.
func (h *hold) noteReleaseToOverflow(s *state, t clockBounds) {
	if s.holder(h.id) != nil && h.c.mayHaveOverflow(s, t) {
		h.c.p.cache.updateTraffic(h.c.key, func(tr *traffic) { tr.releasedToOverflow = time.Now() })
	}
}

// pauseForOverflow delays a new wait if this process has just released the object to a full queue, and that queue
// is still being served. More processes may wait outside the record, and need a moment to wake. If the waiters in
// the record hold briefly, this process would otherwise overtake those outside.
func (c *claimer) pauseForOverflow(ctx context.Context) {
	released := c.p.cache.get(c.key).traffic.releasedToOverflow
	// The waiters outside wake within overflowSpread. Give them twice that, counted from the release.
	pause := 2*c.p.overflowSpread() - time.Since(released)
	if pause <= 0 {
		return
	}
	justNow := 2*c.p.clock.roundTrip() + time.Millisecond // A record that was cached this recently saves a read.
	look := change{key: c.key, priority: priorityAcquire, apply: readOnly, maxAge: justNow}
	if err := c.p.queues.execute(ctx, &look, nil); err != nil {
		return // The wait meets the error again, and reports it.
	}
	if look.state.waiters() == 0 { // The queue has been served.
		return
	}
	// Giving way may cost at most a third of the caller's time, and a third of a lease.
	if deadline, ok := ctx.Deadline(); ok {
		pause = min(pause, time.Until(deadline)/3)
	}
	_ = driver.Sleep(ctx, min(pause, c.lease/3)) // The wait notices the end of ctx.
}

// An overflowWaiter is a sleeping waiter without an entry.
type overflowWaiter struct {
	place
	wake   *time.Timer   // ends the sleep
	wakeAt time.Time     // when wake fires
	spread time.Duration // see overflowSpread
}

// notice shortens the sleep if few waiters are left ahead in s, and reports whether that is so.
func (ow *overflowWaiter) notice(s *state) bool {
	called := ow.ahead(s, clockBounds{}) <= placesIfIdle/2
	if called {
		ow.wake.Reset(min(rand.N(ow.spread+1), time.Until(ow.wakeAt)))
	}
	return called
}
