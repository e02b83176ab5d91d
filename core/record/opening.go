package record

import (
	"math/rand/v2"
	"time"
)

// A record does not show that a process keeps failing to acquire or to release. So a crowd leaves openings for such
// strangers without being asked. Like the pauses of yield.go, these cannot affect exclusion.
//
// On a quick store, the whole crowd pauses at regular times, unless strangers can lock the record. Only the machines'
// own clocks are precise enough for that. If those disagree, the openings are merely of no use. A single process
// or an orderly queue can keep a distant process out as well. Once those have been busy for a whole period, they
// leave the rare openings, which cost them 2.5 % of their time.
//
// On a slow store, a process pauses between a swap and its next acquire. That acquire needs no read, and so would
// always be ahead of the others.
const (
	openingPeriod       = 4 * time.Second // less than a release may take
	rareOpeningPeriod   = 3 * openingPeriod
	openingLength       = 300 * time.Millisecond
	conflictsForOpening = 8 // after which a batch may use an opening

	slowRoundTrip  = openingLength / 5
	restRoundTrips = 4 // the pause on a slow store
)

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
		if newAcquire && w.state.holders() > 1 && time.Since(tr.crowdedAt) < w.p.opts.Lease {
			return time.Until(tr.lastSwap.Add(restRoundTrips * roundTrip))
		}
		return 0
	}
	if _, canLock := w.p.store.(Locker); canLock || w.needsOpening() {
		return 0
	}
	period := openingPeriod
	if time.Since(tr.crowdedAt) > openingPeriod {
		if time.Since(tr.busyAt) > usualYield || time.Since(tr.busySince) < openingPeriod {
			return 0
		}
		period = rareOpeningPeriod
	}
	if begins := nextOpening(period); !time.Now().Before(begins) {
		return time.Until(begins.Add(openingLength))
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
