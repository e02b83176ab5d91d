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

// observe gives each entry of s, which was read before now, the local timer of its lease, and returns these timers.
// lastLook is when an earlier version of the record was current, so a lease that is new began after that.
func (timers leaseTimers) observe(s *state, lastLook, now time.Time) leaseTimers {
	next := make(leaseTimers, len(s.entries))
	for i := range s.entries {
		e := &s.entries[i]
		// The time for which other processes have watched the lease counts too.
		deadline := now.Add(e.timerDuration() - e.storedAge)
		timer, running := timers[e.leaseID()]
		if !running {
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

// acquire adds e to s or keeps it alive, and returns its index, or -1 if it is refused. It also reports whether s
// must be stored, and whether that extends the lease of e. If so, the caller must set l.confirmed once s is stored.
//
// An entry with a long lease waits with a shorter one, so that a dead waiter soon leaves the queue. It gets the whole
// lease when its own attempt finds it granted; for a free object that is the same swap. The attempt holds only once it
// has seen the whole lease stored, so exclusion never rests on the shorter one. For all other processes the change is
// a renewal. If its reply is lost, l.confirmed stays earlier than the start of the stored lease, which is safe.
func (l *ownLease) acquire(s *state, e entry, mayWait bool, t clockBounds) (index int, write, extended bool) {
	wholeLease := e.lease
	e.lease = l.whileWaiting
	// Other processes recognize a lease by its expiry time, so a new lease continues from the greatest one so far.
	// But a shorter lease must not inherit the expiry of a longer one.
	if e.lease == wholeLease {
		e.expires = l.maxExpires
	}
	refreshDue := !t.local.Before(l.refreshAt(s, e.id))
	index, write = s.acquire(e, mayWait, refreshDue, t)
	if index < 0 {
		return index, write, false
	}
	own := &s.entries[index]
	if own.isHolder() && own.lease != wholeLease { // The entry is granted, but still has a waiter's lease.
		own.lease = wholeLease
		own.expires = max(own.expires, l.maxExpires)
		own.extend(t)
		write = true
	}
	l.maxExpires = max(l.maxExpires, own.expires)
	extended = write && own.expires >= t.latest+own.lease
	return index, write, extended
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
