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

// minLockRoundTrips is what a transaction takes on PostgreSQL. MySQL needs two more.
const minLockRoundTrips = 5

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

	lostAfterRead bool // the last lost swap began with a record that was just read, and not with a cached one
}

// noteRead records a read. A version is about the time of its swap. If a clock is wrong, the gap looks long.
func (c *contention) noteRead(r Record, refusedVersion uint64) {
	if c.conflicts > 0 {
		c.gaps = [2]time.Duration{c.gaps[1], r.Now.Sub(time.UnixMicro(int64(r.Version))).Abs()}
		c.blocked = r.Version == refusedVersion
	}
}

// measureSwapSpacing estimates the time between the swaps of other processes, from the states of two successive
// looks at a contended record. at is the time of the second look.
func (c *contention) measureSwapSpacing(before, after *state, at time.Time) {
	elapsed := at.Sub(c.lookedAt)
	c.lookedAt = at
	if c.conflicts == 0 || elapsed <= 0 {
		return
	}
	if swaps := swapsBetween(before, after); swaps > 1 {
		spacing := elapsed / time.Duration(swaps-1)
		if c.spacing == 0 || spacing < c.spacing {
			c.spacing = spacing
		}
	}
}

// swapsBetween returns how many swaps, at least, have led from one state to another. The leases of one swap begin
// at the same time, so it counts the new start times, which needs no clock of the store.
func swapsBetween(before, after *state) int {
	starts := make(map[int64]bool, len(after.entries))
	for _, e := range before.entries {
		starts[e.expires-e.lease] = true
	}
	old := len(starts)
	for _, e := range after.entries {
		starts[e.expires-e.lease] = true
	}
	return len(starts) - old
}

// pace estimates the round trip of the record's nearest writers.
func (c *contention) pace(roundTrip time.Duration) time.Duration {
	return min(2*min(max(c.gaps[0], c.gaps[1]), roundTrip/2), cmp.Or(c.spacing, roundTrip))
}

// outpaced reports whether the other writers are so much nearer that swaps are hopeless.
func (c *contention) outpaced(roundTrip time.Duration) bool {
	return c.conflicts >= conflictsWithoutChance && c.pace(roundTrip) < roundTrip/2
}

// shouldLock reports whether the writer should lock the record in the store, in place of another compare-and-swap.
// A lock cannot be defeated by other writers, but it takes longer and keeps them all out.
func (w *batchWriter) shouldLock(roundTrip time.Duration) bool {
	if w.state.version == 0 {
		// There is no record, and only a swap creates one. But if that keeps failing, a lock can reveal that the
		// server is read-only.
		return w.conflicts >= maxConflicts
	}
	// If a swap hung and the record has not changed since, another session probably keeps it locked. Further swaps
	// would pile up in the server, whereas a lock gives up soon. Renewals are few, and have no time for more round trips.
	swapHung := w.p.cache.get(w.queue.key).traffic.hungVersion == w.state.version
	if swapHung && w.priority() != priorityRenewal {
		return true
	}
	if w.blocked { // The store has refused a swap although the record had not changed.
		return true
	}
	if w.conflicts < conflictsWithoutChance && w.tooSlowToLock() {
		return false
	}
	return w.conflicts >= w.conflictsBeforeLock(roundTrip) || w.outpaced(roundTrip)
}

// tooSlowToLock reports whether slow replies make another swap better than a lock, for a batch that has lost few swaps.
//
// A lock that takes over a sixth of the lease leaves other slow holders little time. It also defeats their swaps, so all
// of them could go on locking in turn. A swap from an outdated cache is no reason for that, and on a still slower store no
// single lost swap is. But against a quick process every swap can lose, so a renewal may lock while it has the time.
func (w *batchWriter) tooSlowToLock() bool {
	lockTakes := minLockRoundTrips * w.p.requests.replyTime.get()
	oldest := w.batch[0].renewal
	if oldest == nil || lockTakes <= w.p.opts.Lease/6 {
		return w.p.isSlow()
	}
	lostRace := w.lostAfterRead && !w.p.isSlow()
	if !lostRace && w.conflicts < 2 {
		return true
	}
	// A renewal begins after a third of the lease, and the holder gives up a hundredth early, for the drift of clocks.
	lease := oldest.holds[0].c.lease
	timeLeft := lease*2/3 - lease/100 - time.Since(oldest.began)
	return lockTakes >= timeLeft
}

// conflictsBeforeLock returns after how many lost swaps the batch locks the record. The less time its callers
// have left, the sooner it does.
func (w *batchWriter) conflictsBeforeLock(roundTrip time.Duration) int {
	mostUrgent := w.batch[0]
	if mostUrgent.priority == priorityRenewal {
		switch {
		case w.savesLease(): // The lease is about to end. This is the last chance, whatever it costs the others.
			return 1
		case !w.state.affordsLockedRenewals(roundTrip): // So many holders would lock each other out.
			return math.MaxInt
		case mostUrgent.hurries(): // Swaps wait behind the locks of others, and would leave no time for a lock.
			return 1
		}
	}
	if mostUrgent.priority == priorityRelease && mostUrgent.hurries() {
		return 2 // The first conflict may only show an outdated cache.
	}
	if slices.ContainsFunc(w.batch, (*change).hurries) {
		return conflictsWithoutChance
	}
	// No caller is in a hurry. If many processes lock, the record's throughput halves. So the lower threshold
	// applies only among a few, and once the delay is noticeable.
	spent := w.backedOff + time.Duration(2*w.conflicts)*roundTrip // Each conflict has cost a read and a swap.
	if !w.state.hasCrowd() && spent >= noticeable {
		return maxConflicts
	}
	return maxConflictsInCrowd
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

// afterConflict returns how long the writer backs off after it has lost a swap. Renewals retry soonest, and
// acquires last. The backoffs of acquires are added up in w.backedOff.
func (w *batchWriter) afterConflict() time.Duration {
	if w.conflicts == 1 && w.lockFailed { // The store may refuse locks at once, which must not become a busy loop.
		return lockRetryPause
	}
	if w.conflicts <= 1 { // The first conflict may only show an outdated cache.
		return 0
	}
	roundTrip := w.p.clock.roundTrip()
	aboutToLock := w.p.canLockRecords() && w.outpaced(roundTrip)
	if w.priority() == priorityRenewal || w.endsLateLease() || aboutToLock {
		return rand.N(quickRetry)
	}
	if w.priority() == priorityRelease {
		return w.releaseBackoff(roundTrip)
	}
	pause := w.untilQuietWindow(rand.N(w.maxAcquireBackoff()))
	w.backedOff += pause
	return pause
}

// losesToCrowd reports whether the writer's swaps fail because many other processes change the record.
func (w *batchWriter) losesToCrowd() bool { return w.state.hasCrowd() && !w.blocked }

// releaseBackoff returns the backoff of a release. In a crowd it grows with the load of the server. Distance alone
// is no reason to wait: a distant release has time for few attempts.
func (w *batchWriter) releaseBackoff(roundTrip time.Duration) time.Duration {
	if !w.losesToCrowd() {
		return rand.N(quickRetry)
	}
	queuedInServer := w.swapTook - roundTrip
	limit := min(max(releaseBackoffFactor*queuedInServer, quickRetry), maxReleaseBackoff)
	return w.untilQuietWindow(rand.N(limit))
}

// maxAcquireBackoff returns the upper bound of an acquire's random backoff.
func (w *batchWriter) maxAcquireBackoff() time.Duration {
	exponential := time.Millisecond << min(w.conflicts, 6)
	if w.losesToCrowd() {
		return max(exponential, w.steepBackoff())
	}
	if !w.blocked && slices.ContainsFunc(w.batch, (*change).hurries) {
		return min(exponential, hurriedBackoff)
	}
	return exponential
}

// steepBackoff returns the upper bound of an acquire's backoff on a record with many holders and waiters. Acquires
// stay away from such a record so that the swaps of releases and renewals can succeed.
//
// The bound is the time of 1, 4, 16, ... swaps after 1, 2, 3, ... conflicts, with at most one swap for each holder and
// waiter. It is then doubled on a slow store, and cut to what the callers can afford.
func (w *batchWriter) steepBackoff() time.Duration {
	perSwap := w.swapTook // It grows with the load of the server.
	if w.p.canLockRecords() {
		// Here a slow swap has waited for a locked record, which says nothing about load. Use the estimated round
		// trip of the record's fastest writers instead.
		perSwap = w.pace(w.p.clock.roundTrip())
	}
	doublings := min(2*(w.conflicts-1), maxDoublings)
	swaps := min(1<<doublings, len(w.state.entries))
	limit := perSwap * time.Duration(swaps)
	if w.p.clock.roundTrip() > slowRoundTrip {
		// A competing release has time for only a few slow attempts, so acquires must defeat it less often.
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
