package record

import (
	"context"
	"time"

	"github.com/distlock/distlock-go/core/driver"
)

// This file decides who may end a hold by an inexact clock: an acquire that would otherwise give up, and on a
// metered store anybody who finds a holder that is long dead.

// A waitDeadline says for how long the caller of an operation can watch a lease. Its times are local ones. The zero
// value means for as long as it takes, or that the caller does not need the lease to expire.
type waitDeadline struct {
	since time.Time // when the wait began; zero for a single try
	until time.Time // when the caller gives up
}

// deadlineOfWait returns the deadline of a wait that begins now.
func deadlineOfWait(ctx context.Context) waitDeadline {
	deadline, _ := ctx.Deadline()
	return waitDeadline{since: time.Now(), until: deadline}
}

// deadlineOfTry returns the deadline of a try that begins now, and that may be a part of a longer wait.
func deadlineOfTry(ctx context.Context) waitDeadline {
	if driver.IsWait(ctx) {
		return deadlineOfWait(ctx)
	}
	return waitDeadline{until: time.Now()}
}

// trustsClockFrom returns the local time from which the caller lets an inexact clock end the lease of e, and false
// if it never does. The safe way to end a lease is to watch it stay unrenewed until a local timer ends. Only a
// caller that gives up before then relies on the clock, and as late as possible.
func (d waitDeadline) trustsClockFrom(e *entry) (from time.Time, ever bool) {
	if d.until.IsZero() { // The caller has all the time it needs.
		return time.Time{}, false
	}
	if d.since.IsZero() { // A single try cannot watch at all.
		return d.until, true
	}
	lease := e.duration()
	wait := d.until.Sub(d.since)
	timeForSwap := lease / 20
	// The timer ends early enough for the caller to take the object afterwards.
	seesTimerEnd := d.until.Sub(e.deadline) >= timeForSwap
	// The lease began during this wait, so its holder was alive then.
	sawLeaseBegin := !e.notBefore.Before(d.since)
	// A wait with ample time for a timer never trusts the clock, even if an outage has kept it from watching.
	isLongWait := wait >= 2*lease
	if seesTimerEnd || sawLeaseBegin || isLongWait {
		return time.Time{}, false
	}
	// A wait of a whole lease skips only the last 1% of the timer. A holder has given up by then (core/internal/lease),
	// so a wrong clock does no harm. If the store is too slow for that, the next wait continues the timer.
	if margin := lease / 100; wait >= lease-margin {
		return e.deadline.Add(-margin), true
	}
	// A shorter wait still watches for as long as it can afford, because a renewal would show that the holder lives.
	timeForRequests := max(lease/3, time.Second)
	return d.until.Add(-timeForRequests), true
}

// longDead is how long after the end of a lease, beyond the skew, nobody watches that lease on a [Metered] store. A function
// that spent a lease on watching could reach its platform's time limit as the holder, and so could each later run.
//
// Proof of exclusion. A holder stores T + lease as its expiry, where T is at least what some server's clock showed when the
// holder began to count that lease. So its handle has ended when that clock reaches the expiry. The entry is removed only
// if the reader's server and the reader's own wall clock are both past the expiry by more than longDead and the skew.
// A live holder is therefore removed only if both clocks are that far ahead of the clock of the holder's server. One clock that is
// ahead, by however much, is not enough; one server that is so far behind is. Even then, a process that has seen the
// lease begin or the store's clock jump keeps watching.
//
// The removal is part of an ordinary swap. That fails if the holder has renewed since the read, also if it arrives late
// or twice. If the process dies, its context ends or the reply is lost, the record is as after any other expiry. Nothing new is
// stored, so earlier releases, which watch, can share the record.
const longDead = 5 * time.Minute

// trustsClock reports whether the operation lets the store's clock end the lease of e. Any operation may drop
// a waiter by an inexact clock: a live one loses only its place, and a dead one would become a holder.
func (t clockBounds) trustsClock(e *entry) bool {
	switch {
	case !t.inexact:
		return true
	case t.expiryOf(e).Before(e.notBefore.Add(e.duration())):
		return false // This process knows that the lease began later than the clock says.
	case !e.isHolder():
		return true
	case e.expires < t.longAgo: // The holder is long dead.
		return true
	}
	from, ever := t.waitDeadline.trustsClockFrom(e)
	return ever && !t.local.Before(from)
}

// expiryOf returns the local time at which the lease of e ends by the store's clock.
func (t clockBounds) expiryOf(e *entry) time.Time {
	return t.local.Add(time.Duration(e.expires-t.earliest) * time.Microsecond)
}
