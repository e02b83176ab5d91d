package record

import "time"

// This file has the local timers, by which leases work on a store with an inexact clock.
//
// An entry's expiry time grows with every renewal, so the pair of id and expiry identifies one lease. The
// owner counts that lease from before it sent the write (ownLease). Another process counts it from after
// it first read the pair (leaseTimers), which is later. So when the reader's timer has run for the whole
// lease, the owner's has too, whatever time any clock shows. The swap that removes the entry fails if a
// renewal has changed the record in between.

// A leaseID identifies one lease of one entry.
type leaseID struct {
	entry   uint64
	expires int64
}

func (e *entry) leaseID() leaseID { return leaseID{e.id, e.expires} }

// timerDuration is a little longer than the lease, because clocks may differ in speed.
func (e *entry) timerDuration() time.Duration {
	return time.Duration(e.lease+e.lease/1000) * time.Microsecond
}

// A leaseTimer is what a process knows of one lease, in local times.
type leaseTimer struct {
	deadline  time.Time // when the lease has certainly expired
	notBefore time.Time // when the record did not have the lease yet; zero: unknown
}

// leaseTimers has the timer of each lease in a record.
type leaseTimers map[leaseID]leaseTimer

// observe sets the timer of each entry of s, which was read before now, and returns these timers. A lease that
// has no timer yet starts now, at its stored age. lastLook is when an earlier version of the record was current.
func (timers leaseTimers) observe(s *state, lastLook, now time.Time) leaseTimers {
	next := make(leaseTimers, len(s.entries))
	for i := range s.entries {
		e := &s.entries[i]
		timer, running := timers[e.leaseID()]
		if deadline := now.Add(e.timerDuration() - e.storedAge); !running {
			timer = leaseTimer{deadline: deadline, notBefore: lastLook}
		} else if deadline.Before(timer.deadline) {
			timer.deadline = deadline
		}
		e.leaseTimer = timer
		next[e.leaseID()] = timer
	}
	return next
}

// An ownLease is what an attempt knows of the lease of its entry, while it waits and when it is granted.
type ownLease struct {
	// whileWaiting is the duration of the lease until the grant, in microseconds; see driver.MaxWaitLease.
	whileWaiting int64

	// confirmed is the local time before the last write that extended the lease and was confirmed.
	// The stored lease began then or later.
	confirmed time.Time

	// maxExpires is the greatest expiry time that the attempt may have stored. If its entry expires and
	// is added again, the new lease must not look like one whose timer others have already started.
	maxExpires int64
}

// refreshAt returns the local time at which the attempt with that id should refresh its entry in s.
func (l *ownLease) refreshAt(s *state, id uint64) time.Time {
	return l.confirmed.Add(time.Duration(l.whileWaiting-s.refreshMargin(id, l.whileWaiting)) * time.Microsecond)
}

// acquire calls s.acquire, and also reports whether that has extended the lease of e. If so, and once the
// state is stored, the caller must set l.confirmed.
//
// If e.lease is longer than l.whileWaiting, the entry waits with the shorter lease, and gets the longer one when its
// own attempt finds it granted. For a free object that is the same swap. The attempt holds only once it has seen the
// longer lease stored, so exclusion never rests on the shorter one. For all other processes the change is a renewal.
// If its reply is lost, l.confirmed stays earlier than the start of the stored lease, which is safe.
func (l *ownLease) acquire(s *state, e entry, mayWait bool, t clockBounds) (at int, write, extended bool) {
	whole := e.lease
	if e.lease = l.whileWaiting; e.lease == whole { // A shorter lease must not inherit the expiry of a longer one.
		e.expires = l.maxExpires
	}
	if at, write = s.acquire(e, mayWait, !t.local.Before(l.refreshAt(s, e.id)), t); at < 0 {
		return at, write, false
	}
	own := &s.entries[at]
	if own.token != 0 && own.lease != whole {
		own.lease = whole
		own.expires = max(own.expires, l.maxExpires)
		own.extend(t)
		write = true
	}
	l.maxExpires = max(l.maxExpires, own.expires)
	return at, write, write && own.expires >= t.latest+own.lease
}

// start returns the local time from which the holder of e may count its lease, which may have begun
// while it waited. appliedAt is the local time of t. The store's clock may make the lease look younger
// than it is, if the clock is inexact or was set back; it can only move the result to an earlier time.
func (l *ownLease) start(e *entry, t clockBounds, appliedAt time.Time) time.Time {
	age := max(t.latest-(e.expires-e.lease), 0)
	if byStore := appliedAt.Add(-time.Duration(age) * time.Microsecond); byStore.Before(l.confirmed) {
		return byStore
	}
	return l.confirmed
}
