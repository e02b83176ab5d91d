package record

import (
	"math/rand/v2"
	"slices"
	"time"
)

// A record does not show that a process keeps failing to acquire or to release. So a crowd leaves openings for such
// strangers without being asked. Like the pauses of yield.go, these cannot affect exclusion.
//
// On a quick store, the whole crowd pauses at regular times, unless strangers can lock the record. Only the machines'
// own clocks are precise enough for that. If those disagree, the openings are merely of no use. A single process
// or an orderly queue can keep a distant process out as well. Once those have been busy for a whole period, they
// leave the rare openings, which cost them 2.5 % of their time. A process with tries or short waits leaves none.
//
// On a slow store, a process pauses between a swap and its next acquire. That acquire needs no read, and so would
// always be ahead of the others.
const (
	openingPeriod       = 4 * time.Second // less than a release may take
	rareOpeningPeriod   = 3 * openingPeriod
	openingLength       = 300 * time.Millisecond
	conflictsForOpening = 8 // after which a batch may use an opening

	shortTimeout    = 10 * openingLength // below which a wait cannot afford an opening
	impatienceLasts = time.Minute        // for how long a process expects another try or short wait

	slowRoundTrip  = openingLength / 5
	restRoundTrips = 8 // the pause on a slow store
)

// noteImpatience records the beginning of a try or a short wait. While one acquire of a process pauses, the next
// ones may be refused or kept waiting in the engine's queue, so such a process must not pause any acquire.
func (h *hold) noteImpatience() {
	if until := h.patience.until; !until.IsZero() && time.Until(until) < shortTimeout {
		h.c.p.cache.updateTraffic(h.c.key, func(tr *traffic) { tr.impatientAt = time.Now() })
	}
}

// needsOpening reports whether the writer has been losing for so long that it counts as a stranger.
func (c *contention) needsOpening() bool {
	return c.conflicts >= conflictsForOpening || c.backedOff >= openingPeriod/2
}

// nextOpening returns when the current or the next opening begins.
func nextOpening(period time.Duration) time.Time {
	return time.Now().Truncate(period).Add(period - openingLength)
}

// yieldToStrangers returns what is left of an opening that the writer should respect, if that is positive.
func (w *batchWriter) yieldToStrangers() time.Duration {
	tr := w.p.cache.get(w.queue.key).traffic
	if w.batch[0].priority == priorityRenewal {
		return 0
	}
	if roundTrip := w.p.clock.roundTrip(); roundTrip > slowRoundTrip {
		newAcquire := w.batch[0].priority == priorityAcquire && w.conflicts == 0
		if newAcquire && w.state.holders() > 1 && time.Since(tr.outdoneAt) < w.p.opts.Lease {
			return time.Until(tr.lastSwap.Add(restRoundTrips * roundTrip))
		}
		return 0
	}
	if _, canLock := w.p.store.(Locker); canLock || w.needsOpening() {
		return 0
	}
	switch {
	case time.Since(tr.crowdedAt) <= openingPeriod:
		return leftOfOpening(openingPeriod, 0)
	case !w.leavesRareOpenings(&tr):
		return 0
	case !w.state.hasCrowd() && w.state.holders() < len(w.state.entries):
		return leftOfOpening(rareOpeningPeriod, openingLength) // The releases go on, so the queue must run empty first.
	}
	return leftOfOpening(rareOpeningPeriod, 0)
}

// leavesRareOpenings reports whether the record has long been busy, and the batch can pause without making an acquire
// fail. A change of an attempt that has an entry would keep the object from others, which only a crowd accepts.
func (w *batchWriter) leavesRareOpenings(tr *traffic) bool {
	busy := time.Since(tr.busyAt) <= usualYield && time.Since(tr.busySince) >= openingPeriod
	if !busy || time.Since(tr.impatientAt) < impatienceLasts {
		return false
	}
	return w.state.hasCrowd() || !slices.ContainsFunc(w.batch, func(c *change) bool { return !c.begins })
}

// leftOfOpening returns the time until the end of the current opening, or of one that begins within soon. Otherwise it returns 0.
func leftOfOpening(period, soon time.Duration) time.Duration {
	if until := time.Until(nextOpening(period)); until <= soon {
		return until + openingLength
	}
	return 0
}

// untilOpening shortens a pause, so that a writer which needs an opening does not sleep through it.
func (w *batchWriter) untilOpening(pause time.Duration) time.Duration {
	if _, canLock := w.p.store.(Locker); canLock || !w.needsOpening() {
		return pause
	}
	return min(pause, max(time.Until(nextOpening(openingPeriod)), rand.N(2*time.Millisecond)))
}
