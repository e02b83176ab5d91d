package record

import (
	"cmp"
	"math"
	"math/rand/v2"
	"slices"
	"time"
)

// This file decides what a writer does after it has lost a swap. A record takes about one swap in each round trip
// of its nearest writers, and further attempts only defeat each other. So in a crowd acquires back off steeply, and
// leave the record to the releases and renewals. The unit is the duration of the lost swap, which grows with the load of
// the server. Releases back off too, by the time for which their swap has waited in the server. Among a few
// processes all backoffs are brief.
//
// The winner of a swap begins its next change without a backoff, so a long one is unfair. A loser therefore pauses for
// no longer than one swap for each entry. If that leaves too little room for the releases, the entries grow, and so does
// the backoff.

const (
	// Conflicts after which a batch locks the record of a [Locker]. That keeps all others out for two round
	// trips, so a crowd in which everybody locks gets half as much done.
	conflictsWithoutChance = 3 // if swaps are hopeless, or an acquire has little time left
	maxConflicts           = 5 // if they have taken a noticeable time
	maxConflictsInCrowd    = 10

	crowdConflicts       = 4                      // in a row, which show that the record has a crowd
	maxDoublings         = 7                      // of the unit of a backoff
	lockRetryPause       = 10 * time.Millisecond  // in case the store gives up a lock at once
	briefPause           = 40 * time.Millisecond  // which every change can afford
	quickRetry           = 2 * time.Millisecond   // the longest backoff of a change to which the others give way
	hurriedBackoff       = 8 * time.Millisecond   // the longest one of an acquire with little time left, outside a crowd
	releaseBackoffFactor = 6                      // the longest backoff of a release in a crowd, as a multiple of the delay of its swap
	maxReleaseBackoff    = 500 * time.Millisecond // a tenth of what a release may take
	noticeable           = 300 * time.Millisecond // the delay of a change from which fairness comes before throughput
)

// hasCrowd reports whether the object has more than a few holders and waiters.
func (s *state) hasCrowd() bool { return len(s.entries) > crowdSize }

// contention is what a writer has learned since its last success.
type contention struct {
	conflicts  int              // lost swaps; the first one may only show that the cached record was outdated
	gaps       [2]time.Duration // for how long the last two reads have found the record unchanged
	spacing    time.Duration    // the shortest mean time between swaps that two looks have proved, or 0
	swapTook   time.Duration    // the duration of the last lost swap, which grows with the load of the server
	lookedAt   time.Time        // when the record was last known to be current
	backedOff  time.Duration    // the sum of the backoffs
	blocked    bool             // a swap was refused although the record had not changed
	lockFailed bool             // the conflicts count from an attempt to lock that got no record
	refusals   refusals         // see ErrThrottled
}

// noteRead records a read. A version is about the time of its swap. If a clock is wrong, the gap looks long.
func (c *contention) noteRead(r Record, refusedVersion uint64) {
	if c.conflicts > 0 {
		c.gaps = [2]time.Duration{c.gaps[1], r.Now.Sub(time.UnixMicro(int64(r.Version))).Abs()}
		c.blocked = r.Version == refusedVersion
	}
}

// noteLook counts the swaps between two states by their new leases, which needs no clock of the store.
func (c *contention) noteLook(before, after *state, at time.Time) {
	elapsed := at.Sub(c.lookedAt)
	c.lookedAt = at
	if c.conflicts == 0 || elapsed <= 0 {
		return
	}
	known := make(map[int64]bool, len(after.entries)) // The leases of one swap begin at the same time.
	for _, e := range before.entries {
		known[e.expires-e.lease] = true
	}
	old := len(known)
	for _, e := range after.entries {
		known[e.expires-e.lease] = true
	}
	if swaps := len(known) - old; swaps > 1 {
		spacing := elapsed / time.Duration(swaps-1)
		c.spacing = min(spacing, cmp.Or(c.spacing, spacing))
	}
}

// pace estimates the round trip of the record's nearest writers.
func (c *contention) pace(roundTrip time.Duration) time.Duration {
	return min(2*min(max(c.gaps[0], c.gaps[1]), roundTrip/2), cmp.Or(c.spacing, roundTrip))
}

// outpaced reports whether the other writers are so much nearer that swaps are hopeless.
func (c *contention) outpaced(roundTrip time.Duration) bool {
	return c.conflicts >= conflictsWithoutChance && c.pace(roundTrip) < roundTrip/2
}

// shouldLock reports whether the writer should lock the record, if the store can.
//
// If a swap hung and the record has not changed since, another session probably keeps it locked. Further swaps would
// pile up in the server, whereas a lock gives up soon. Renewals are few, and have no time for more round trips.
func (w *batchWriter) shouldLock(roundTrip time.Duration) bool {
	if w.state.version == 0 { // Only a swap creates the record, but a lock can reveal that the server is read-only.
		return w.conflicts >= maxConflicts
	}
	renews := w.batch[0].priority == priorityRenewal
	hung := w.p.cache.get(w.queue.key).traffic.hungVersion
	if hung == w.state.version && !renews {
		return true
	}
	if w.p.isSlow() && !w.blocked && w.conflicts < conflictsWithoutChance {
		return false // A transaction takes five round trips or more.
	}
	spent := w.backedOff + time.Duration(2*w.conflicts)*roundTrip
	most := maxConflictsInCrowd
	switch {
	case renews && w.savesLease():
		most = 1 // This is the last chance, whatever it costs the others.
	case renews && !w.state.affordsLockedRenewals(roundTrip):
		most = math.MaxInt
	case renews && w.batch[0].hurries():
		most = 1 // Swaps wait behind the locks of others, and would leave no time for a lock.
	case w.batch[0].priority == priorityRelease && w.batch[0].hurries():
		most = 2 // The first conflict may only show an outdated cache.
	case slices.ContainsFunc(w.batch, (*change).hurries):
		most = conflictsWithoutChance
	case !w.state.hasCrowd() && spent >= noticeable:
		most = maxConflicts
	}
	return w.outpaced(roundTrip) || w.blocked || w.conflicts >= most
}

// affordsLockedRenewals reports whether the record would be free for half of the time if all long holders locked it
// for their renewals. One lock makes the others lose their swaps, so that they soon lock too.
func (s *state) affordsLockedRenewals(roundTrip time.Duration) bool {
	var locked float64 // the share of the time
	for _, e := range s.entries[:s.holders()] {
		if renewed := e.expires-e.lease-e.since > e.lease/4; renewed {
			locked += e.lockedShare(roundTrip)
		}
	}
	return locked < 0.5
}

// lockedShare returns the share of the time for which the renewals of e would keep the record locked.
func (e *entry) lockedShare(roundTrip time.Duration) float64 {
	return float64(2*roundTrip) / float64(e.duration()/3)
}

func (w *batchWriter) setHungVersion(version uint64) {
	w.p.cache.updateTraffic(w.queue.key, func(tr *traffic) { tr.hungVersion = version })
}

// afterConflict returns how long the writer waits before its next attempt.
func (w *batchWriter) afterConflict() time.Duration {
	if w.conflicts == 1 && w.lockFailed {
		return lockRetryPause
	}
	if w.conflicts <= 1 {
		return 0
	}
	roundTrip := w.p.clock.roundTrip()
	_, canLock := w.p.store.(Locker)
	aboutToLock := canLock && w.outpaced(roundTrip)
	if w.batch[0].priority == priorityRenewal || w.endsLateLease() || aboutToLock {
		return rand.N(quickRetry)
	}
	crowded := w.state.hasCrowd() && !w.blocked
	if w.batch[0].priority == priorityRelease {
		if !crowded {
			return rand.N(quickRetry)
		}
		queued := w.swapTook - roundTrip // Distance alone is no reason to wait: a distant release has time for few attempts.
		return w.untilQuietWindow(rand.N(min(max(releaseBackoffFactor*queued, quickRetry), maxReleaseBackoff)))
	}
	limit := time.Millisecond << min(w.conflicts, 6)
	if crowded {
		limit = max(limit, w.steepBackoff())
	} else if !w.blocked && slices.ContainsFunc(w.batch, (*change).hurries) {
		limit = min(limit, hurriedBackoff)
	}
	pause := w.untilQuietWindow(rand.N(limit))
	w.backedOff += pause
	return pause
}

// steepBackoff returns the longest backoff of an acquire in a crowd.
func (w *batchWriter) steepBackoff() time.Duration {
	unit := w.swapTook
	if _, canLock := w.p.store.(Locker); canLock { // There a slow swap has waited for a locked record, and shows no load.
		unit = w.pace(w.p.clock.roundTrip())
	}
	limit := unit * time.Duration(min(1<<min(2*(w.conflicts-1), maxDoublings), len(w.state.entries)))
	if w.p.clock.roundTrip() > slowRoundTrip { // A release has time for only a few attempts, and needs more room.
		limit *= 2
	}
	for _, c := range w.batch {
		limit = min(limit, c.longestPause())
	}
	return limit
}

// longestPause returns how long a writer may pause while the change waits for it.
func (c *change) longestPause() time.Duration {
	d := c.maxBackoff
	if !c.hurryAt.IsZero() {
		d = min(d, time.Until(c.hurryAt))
	}
	return max(d, briefPause)
}

// hurries reports whether the change has used up the time that its caller can spare for others.
func (c *change) hurries() bool { return !c.hurryAt.IsZero() && time.Now().After(c.hurryAt) }
