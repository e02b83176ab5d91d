package record

import (
	"slices"
	"time"

	"github.com/distlock/distlock-go/core"
)

// Processes that swap a record without a break starve the renewals of a more distant process: between that
// process's read and its swap, the record has always changed. So renewals have priority: while a holder is late with its
// renewal, the others leave the record alone for a moment in each sixth of that holder's lease.
//
// These moments follow from the late lease itself, so all processes pause together, without a message. They lie on
// a grid of the store's time, so many late holders cause the same pauses as one. A pause ends as soon as no holder
// is late, and goes on while late holders keep succeeding. Only a dead holder costs all of its pauses,
// which add up to a fifth of its lease on a quick store. A holder that was near gets them in full too, because a network that has
// become slow is a common reason for being late.
//
// A pause only delays a swap that was not sent yet. So neither a failure nor a wrong clock during a pause can affect
// exclusion. A change pauses for at most a third of its caller's time, a wait for at most a lease, and a try for
// a third of one. After that it is sent, unless its caller would only join the queue. If such a waiter must still wait
// afterwards, it takes its place by the time of its first look, as an overflow waiter does. A free object goes to whoever swaps
// first. A waiter that has seen its entry in the queue stops pausing before that entry expires.
//
// Acquires with short timeouts would thus fill each pause. So once a lease is in danger, and unless its renewal can lock the
// record, they leave the first half of a pause free even if that takes all their time. A hold counts for more than an acquire.

const (
	swapsUntilBusy         = 8                      // that a process makes without a break before it counts as busy
	minBreak               = 100 * time.Millisecond // between two swaps
	recentSwap             = 500 * time.Millisecond // the age below which a record may change too often for a distant holder
	crowdSize              = 8                      // entries, whose renewals alone may keep a record busy
	renewalPause           = time.Second            // the longest pause, unless the store is slow
	distantRoundTrip       = 100 * time.Millisecond // what is assumed of holders that seem to be distant
	renewalPauseRoundTrips = 32                     // the length of a pause on a slow store; a quarter of that without a crowd
	renewalPauseWrites     = 4                      // the length of a pause, in the write intervals of a Metered store
)

// traffic is what a process knows of how busy a record is. Nobody pauses on a quiet record.
type traffic struct {
	swaps              int       // of this process, since its last break
	lastSwap           time.Time // when the reply to the last of them came
	lastWrite          time.Time // when the reply to the last successful one came
	busyAt             time.Time // when the record was last found busy
	busySince          time.Time // from when it had been found busy at least once in each renewalPause
	lastConflict       time.Time // when a swap was last lost on a record that changes often
	lastConflictStreak time.Time // when a batch had last lost crowdConflicts swaps
	crowdedAt          time.Time // when that last happened on a record with a crowd
	lastRecentWrite    time.Time // when an acquire last found a version that was younger than recentSwap
	lastShortWait      time.Time // when an acquire last began that cannot afford a quiet window

	hungVersion        uint64    // that a swap expected which got no reply in time, or 0; see shouldLock
	releasedToOverflow time.Time // when this process last released to a queue that may have overflow waiters

	// For a store that limits the rate of writes.
	throttled   bool      // a swap has ended in ErrThrottled
	seenVersion uint64    // the last version that a new acquire has found
	seenAt      time.Time // when that version was first found

	late     []lateLease // at the last look that found any
	lateAt   time.Time   // of that look
	helpedAt time.Time   // when one of the late leases was last found renewed or released
}

func (tr *traffic) noteBusy() {
	now := time.Now()
	if now.Sub(tr.busyAt) > renewalPause {
		tr.busySince = now
	}
	tr.busyAt = now
}

// noteSwap updates what the process knows of how busy the record is, after a swap from snap was done or lost. Writers
// pause for other processes only on a busy record.
//
// There are three signs of a busy record: a swap is lost although its snapshot was recent or the record has many
// entries; a release grants the object to a waiter soon after this process's previous swap; or this process has
// made many swaps without a break.
func (w *batchWriter) noteSwap(snap snapshot, done bool) {
	sent := snap.clock.local
	if !done {
		w.refusedVersion = snap.Version
		w.swapTook = time.Since(sent)
		w.lostAfterRead = snap.fresh
	}
	// A swap from a record that was cached long ago can fail on a quiet record too.
	changesOften := time.Since(snap.currentAt) < renewalPause || w.state.hasCrowd()
	contended := !done && changesOften
	handsOver := w.priority() == priorityRelease && w.state.hasNewGrant()
	w.p.cache.updateTraffic(w.queue.key, func(tr *traffic) {
		takesQuickTurns := handsOver && time.Since(tr.lastSwap) < renewalPause
		tr.countSwap(sent, done)
		if contended || takesQuickTurns || tr.swaps >= swapsUntilBusy {
			tr.noteBusy()
		}
		if contended {
			tr.lastConflict = tr.lastSwap
		}
		// Several losses in a row mean many writers, which then need longer pauses and more frequent ones.
		if w.conflicts >= crowdConflicts {
			tr.lastConflictStreak = tr.lastSwap
			if w.state.hasCrowd() {
				tr.crowdedAt = tr.lastSwap
			}
		}
	})
}

// countSwap counts a swap whose reply has just come. After a break, the count begins again.
func (tr *traffic) countSwap(sent time.Time, done bool) {
	if sent.Sub(tr.lastSwap) >= minBreak {
		tr.swaps = 0
	}
	tr.swaps++
	tr.lastSwap = time.Now()
	if done {
		tr.lastWrite = tr.lastSwap
	}
}

// hasNewGrant reports whether the operations on s have granted the object to anybody.
func (s *state) hasNewGrant() bool {
	return slices.ContainsFunc(s.entries, func(e entry) bool { return e.uncommitted })
}

// likelyAge estimates for how long the lease of e has run. An inexact clock counts only for the time in which this
// process has not looked at the record.
func (e *entry) likelyAge(t clockBounds, resolution time.Duration) time.Duration {
	byClock := e.duration() - time.Duration(e.expires-t.latest)*time.Microsecond - resolution
	switch {
	case e.deadline.IsZero():
		return byClock
	case byClock > min(e.duration(), t.local.Sub(e.notBefore)):
		return e.age(t)
	}
	return max(e.age(t), byClock)
}

// hasDueHolder reports whether a holder should be renewing its lease now, or is just about to.
func (s *state) hasDueHolder(t clockBounds, resolution time.Duration) bool {
	return slices.ContainsFunc(s.entries[:s.holders()], func(e entry) bool {
		return !e.external && e.likelyAge(t, resolution) >= e.duration()/3-e.duration()/100
	})
}

// refreshMargin returns how much of its lease an attempt has left when it refreshes its entry: half, or a fifth if it waits
// while a holder's renewal is due. A busy holder takes seconds from its read to its swap, and the refreshes of a few
// standbys would defeat every such swap. A later refresh can cost a waiter its place, but cannot affect exclusion.
// Slow waiters, and those in a crowd, need the whole margin.
func (s *state) refreshMargin(id uint64, lease int64) int64 {
	if s.renewalDue && s.holder(id) == nil {
		return lease / 5
	}
	return lease / 2
}

// A lateLease belongs to a holder that should have renewed it by now, and still can.
type lateLease struct {
	id            leaseID
	age, duration time.Duration
	owner         core.Owner
}

// inDanger reports whether the first pause has not helped, so that at most two more are left.
func (l lateLease) inDanger() bool { return l.age >= l.duration*3/5 }

// lateLeases returns the leases for which other writers pause. A renewal is due after a third of the lease. A waiter keeps its
// lease when it is granted the object, so it first gets some time to learn of that.
func (s *state) lateLeases(t clockBounds, resolution time.Duration) (late []lateLease) {
	for i := range s.holders() {
		e := &s.entries[i]
		justGranted := (time.Duration(t.latest-e.since) * time.Microsecond).Abs() < e.duration()/30
		if e.external || justGranted {
			continue
		}
		if age := e.likelyAge(t, resolution); age >= e.duration()*2/5 && age < e.duration()*9/10 {
			late = append(late, lateLease{e.leaseID(), age, e.duration(), e.owner})
		}
	}
	return late
}

// pause returns the length of the lease's pauses, and how much is left of the current one, if that is positive.
// needed is the length that the store's speed asks for.
func (l lateLease) pause(needed time.Duration) (length, left time.Duration) {
	period := l.duration / 6
	length = min(max(min(l.duration/15, renewalPause), needed), period)
	now := time.Duration(l.id.expires)*time.Microsecond - l.duration + l.age
	return length, length - now%period
}

// hasEndedOne reports whether one of the leases was renewed or removed in s.
func (s *state) hasEndedOne(late []lateLease) bool {
	return slices.ContainsFunc(late, func(l lateLease) bool {
		at := s.find(l.id.entry)
		return at < 0 || s.entries[at].leaseID() != l.id
	})
}

// endsLateLease reports whether the batch renews or releases a late lease, and so is what the others pause for.
func (w *batchWriter) endsLateLease() bool { return w.state.hasEndedOne(w.late) }

// savesLease reports whether the batch renews or releases a lease that is in danger.
func (w *batchWriter) savesLease() bool {
	return slices.ContainsFunc(w.late, func(l lateLease) bool { return l.inDanger() && w.state.hasEndedOne([]lateLease{l}) })
}

// pauseForOthers returns how long the writer should wait before it looks at the record again, or 0 if it may store the
// batch that it has just applied.
func (w *batchWriter) pauseForOthers() time.Duration {
	if w.endsLateLease() {
		return 0
	}
	return max(w.entriesPause, w.affordable(max(w.latePause, w.pauseForStarvedWriters())))
}

// pauseForLateHolders returns how long the writer should leave the record alone before its next look, so that
// holders which are late with their renewals can win a swap. strict says that acquires wait even if they have no
// time to spare.
//
// Each late lease defines periodic pauses, which are the same for all processes. If the lease is in danger of
// expiring, the first half of such a pause can be strict.
func (w *batchWriter) pauseForLateHolders(s *state, snap snapshot) (pause time.Duration, strict bool) {
	if len(w.late) == 0 || len(w.batch) == 0 || w.lateHoldersCanLock(s) {
		return 0, false
	}
	if w.p.metering.enabled && !w.batch[0].startsLease {
		// A metered store may throttle a release, which then needs all its time for retries.
		return 0, false
	}
	tr := w.noteLateHolders(s, snap)
	quietFor := w.quietFor(s, &tr)
	for _, lease := range w.late {
		length, left := lease.pause(w.timeForRenewal(lease, s, &tr))
		if quietFor >= lease.duration { // On a quiet record, other writers are not what delays the holder.
			continue
		}
		if !w.takesPartInPause(lease, length) {
			continue
		}
		left = max(left, length-time.Since(tr.helpedAt)) // A pause starts again whenever a late holder succeeds.
		pause = max(pause, min(left, length/5))          // Read five times per pause, to notice the renewal early.
		if inFirstHalf := left > length/2; inFirstHalf && w.endangers(lease, &tr) {
			strict = true
		}
	}
	return pause, strict
}

// quietFor returns for how long the writer has seen no sign that the record is busy.
//
// A process that wins every swap, or has just started, has not found the record busy. So an acquire also goes by the
// version, which is about the time of the last swap. A release does so only in a crowd. Elsewhere few releases are
// left once the acquires pause, and the process of an abandoned wait may exit before a pause ends.
func (w *batchWriter) quietFor(s *state, tr *traffic) time.Duration {
	quiet := time.Since(tr.busyAt)
	if w.priority() == priorityAcquire || s.hasCrowd() {
		return min(quiet, time.Since(tr.lastRecentWrite))
	}
	return quiet
}

// timeForRenewal returns how long a pause must be, at the store's speed, for a late renewal to get through.
func (w *batchWriter) timeForRenewal(lease lateLease, s *state, tr *traffic) time.Duration {
	needed := renewalPauseRoundTrips * w.p.clock.roundTrip()
	if fewWriters := !s.hasCrowd() && time.Since(tr.lastConflictStreak) > lease.duration; fewWriters {
		needed /= 4
	}
	// A write limit needs longer pauses, but not from a lone waiter, which must get to store its timers.
	if w.batch[0].isNewAcquire || time.Since(tr.busyAt) < lease.duration {
		needed = max(needed, renewalPauseWrites*w.p.metering.interval)
	}
	return needed
}

// takesPartInPause reports whether the batch observes a pause of that length. Releases and renewals cannot afford
// the long pauses of a slow store. They pause there only if it was not enough that the acquires did.
func (w *batchWriter) takesPartInPause(lease lateLease, length time.Duration) bool {
	return w.priority() == priorityAcquire || length < lease.duration/12 || lease.inDanger()
}

// noteLateHolders records a look at the record that has found holders late with their renewals. It returns what
// the process then knows of the record's traffic.
func (w *batchWriter) noteLateHolders(s *state, snap snapshot) traffic {
	// A record's version is roughly the time of its last write, in microseconds. A recent write tells an acquire
	// that the record is busy, even if this process has lost no swap; see quietFor.
	justWritten := snap.clock.latest-int64(s.version) < recentSwap.Microseconds()
	return w.p.cache.updateTraffic(w.queue.key, func(tr *traffic) {
		if justWritten && w.priority() == priorityAcquire {
			tr.lastRecentWrite = time.Now()
		}
		if !s.fresh { // The leases of a cached record may only look late.
			return
		}
		if s.hasEndedOne(tr.late) { // A holder that was late at the previous look has got through since.
			tr.helpedAt = tr.lateAt
		}
		tr.late = w.late
		tr.lateAt = time.Now()
	})
}

// endangers reports whether acquires that hurry through a pause could cost the holder of l its lease.
func (w *batchWriter) endangers(l lateLease, tr *traffic) bool {
	if !l.inDanger() || w.p.canLockRecords() {
		return false
	}
	alone := len(w.batch) == 1 && time.Since(tr.lastConflict) > l.duration // Such a caller's release then pauses.
	return !alone && time.Since(tr.busyAt) < l.duration
}

// lateHoldersCanLock reports whether the holders that are late with their renewals need no pause of other writers.
// That is so if they can lock the record in the store, and it would be free for most of the time if all holders did.
func (w *batchWriter) lateHoldersCanLock(s *state) bool {
	if !w.p.canLockRecords() {
		return false
	}
	// The holders are assumed to be as near as this process. But if several processes are late, they may be distant
	// ones that keep each other waiting for the lock. A pause that has helped some of them goes on for the last one too.
	roundTrip := w.p.clock.roundTrip()
	severalAreLate := slices.ContainsFunc(w.late, func(l lateLease) bool { return l.owner != w.late[0].owner })
	pauseHasHelped := time.Since(w.p.cache.get(w.queue.key).traffic.helpedAt) < renewalPause
	if severalAreLate || pauseHasHelped {
		roundTrip = max(roundTrip, distantRoundTrip)
	}
	var lockedShare float64 // of the time
	for i := range s.holders() {
		lockedShare += s.entries[i].lockedShare(roundTrip)
	}
	const maxLockedShare = 0.25
	return lockedShare < maxLockedShare
}

// affordable shortens a pause for other processes to what all callers of the batch can spare.
func (w *batchWriter) affordable(pause time.Duration) time.Duration {
	for _, c := range w.batch {
		if c.stillWaits != nil && c.stillWaits(w.state) { // The caller would only join the queue, and loses nothing.
			continue
		}
		if !c.mayPauseUntil.IsZero() {
			pause = min(pause, time.Until(c.mayPauseUntil))
		}
		if c.hurryAt.IsZero() { // The caller has no deadline.
			continue
		}
		spare := time.Until(c.hurryAt)
		if w.strictPause && c.priority == priorityAcquire {
			// A hold is in danger. An acquire without time to spare still pauses, and only looks more often.
			spare = max(spare, briefPause)
		}
		pause = min(pause, spare)
	}
	return max(pause, 0)
}
