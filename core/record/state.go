package record

import (
	"math"
	"slices"
	"time"

	"github.com/distlock/distlock-go/core"
)

// This file is the whole protocol: what a record means, and the operations on it. Each operation
// is a pure function of the record and the time. It takes effect when a compare-and-swap stores
// its result, and not at all if the record has changed in between. So it does not matter how many
// processes run operations at the same time, or where one of them dies.
//
// Times are in microseconds since 1970, by the store's clock.

// A state is a decoded record. The holders come first, in order of grant, and then the
// waiters, in order of arrival. When a state is stored
//
//   - no entry has expired;
//   - the holders are compatible, apart from an external one, and each waiter either does not fit beside them or is behind
//     a waiter that does not fit and must not be overtaken;
//   - the version is greater than any before, and so are the tokens of new holders.
type state struct {
	version   uint64 // of the record when it was read
	maxIssued uint64 // the greatest version or token that is known to have been issued
	name      string // of the object, if it is too long for the key
	value     core.Value
	entries   []entry

	published      PublicHolder // the record's Holder when it was read
	publishedLease leaseID      // the lease that published describes

	renewalDue       bool // waiters put off the refresh of their entries; see refreshMargin
	pausedForRenewal bool // writers pause for a late holder, unless they are in a hurry; see renewal_priority.go
	fresh            bool // the record was just read
}

// An entry is one attempt to take the object, from its arrival until it is released or expires.
type entry struct {
	id      uint64 // random
	token   uint64 // 0: the attempt waits
	limit   uint64 // it may join fewer holders than this; or exclusive, or unlimited
	since   int64  // time of the arrival; once granted, of the grant
	expires int64  // when it expires unless it is renewed, as a waiter or as a holder
	lease   int64  // duration of each renewal
	owner   core.Owner

	uncommitted bool // it was granted since the record was read, and the grant is not stored yet
	external    bool // it represents an external holder, whose times come from an unknown clock

	leaseTimer               // zero if the lease has none
	storedAge  time.Duration // for how long other processes have watched the lease; see timers.go
}

const (
	exclusive = 0
	unlimited = math.MaxUint64
)

// clockBounds is what a process knows of the store's time.
type clockBounds struct {
	// The store's clock is between these two. Entries expire by the earlier bound, and leases
	// are counted from the later one, so the uncertainty never shortens a hold.
	earliest, latest int64

	// stableFor is how long the clock is known not to have jumped, counted from when all
	// processes have seen the last jump. After a jump, holders do not know that their leases
	// appear expired, so no entry expires until the clock has been stable for its lease.
	stableFor int64

	// longAgo is the time before which the lease of a long-dead holder has ended, or 0; see longDead.
	longAgo int64

	local   time.Time // the local time of these bounds, or a little earlier
	inexact bool      // the store has an InexactClock

	sampled   time.Time // when the request was sent that has returned the time
	unsettled bool      // the time may be that of another server, and so ends or shortens no lease

	waitDeadline waitDeadline // of the operation; it matters only with an inexact clock
}

// isHolder reports whether the entry has been granted the object. Otherwise it waits.
func (e *entry) isHolder() bool { return e.token != 0 }

// duration returns the duration of the entry's lease.
func (e *entry) duration() time.Duration { return time.Duration(e.lease) * time.Microsecond }

// expired reports whether the lease has expired by the local timer, or by a clock that the operation trusts.
func (e *entry) expired(t clockBounds) bool {
	if !e.deadline.IsZero() && !t.local.Before(e.deadline) {
		return true
	}
	return e.expiredInStore(t) && t.trustsClock(e)
}

// expiredInStore reports whether the lease has expired by the store's clock.
func (e *entry) expiredInStore(t clockBounds) bool {
	if t.unsettled || e.external { // The entry's times may come from another clock.
		return false
	}
	return e.expires <= t.earliest && e.lease <= t.stableFor
}

// tooLong reports whether the entry would outlast its lease, because an exact clock was set back.
func (e *entry) tooLong(t clockBounds) bool {
	sameClock := !t.unsettled && !t.inexact && !e.external
	return sameClock && e.expires > t.latest+e.lease*3/2
}

// extend starts a new lease. An inexact clock may show the same time as before, or an earlier one, but the
// expiry time must still grow: that is how other processes see a renewal.
func (e *entry) extend(t clockBounds) {
	expires := t.latest + e.lease
	if t.inexact {
		expires = max(expires, e.expires+1)
	}
	e.expires = expires
	e.leaseTimer = leaseTimer{}
	e.storedAge = 0
}

// canOvertake reports whether e may overtake waiters that do not fit, and be overtaken by others. A
// reader may not, or readers would starve a writer. A permit may: a waiter that does not fit although
// others do has a smaller limit than they have, like the old version of a program during a rollout.
func (e *entry) canOvertake() bool { return e.limit != exclusive && e.limit != unlimited }

func (s *state) removeExpired(t clockBounds) {
	s.entries = slices.DeleteFunc(s.entries, func(e entry) bool { return e.expired(t) })
}

// advance brings the state up to the time t: it removes the expired entries, and grants the object to the next
// waiters. Every operation calls it. It reports whether the record needs a correction, which is worth a write.
func (s *state) advance(t clockBounds) (corrected bool) {
	s.removeExpired(t)
	// If another program has erased the published holder, the next write must publish it again.
	holderErased := s.published.Foreign && s.published.Identity == "" && s.holders() > 0
	shortened := s.shortenOverlongLeases(t)
	s.grantToWaiters(t)
	return holderErased || shortened
}

// shortenOverlongLeases gives a whole lease from now to each entry that would outlast its lease, because the store's
// clock was set back, and reports whether there was one. With an inexact clock the local timers cover that case.
func (s *state) shortenOverlongLeases(t clockBounds) (shortened bool) {
	for i := range s.entries {
		if e := &s.entries[i]; e.tooLong(t) {
			e.extend(t)
			shortened = true
		}
	}
	return shortened
}

// grantToWaiters turns waiters into holders, in the order of the queue, for as long as they fit beside the holders.
func (s *state) grantToWaiters(t clockBounds) {
	holders := s.holders()
	for i := holders; i < len(s.entries); i++ {
		e := s.entries[i]
		if !s.fits(holders, e.limit) {
			if e.canOvertake() { // In a semaphore, a later waiter may have a greater limit.
				continue
			}
			return
		}
		// The entry keeps its expiry, so a waiter that has died delays others no longer as a
		// holder than it would have as a waiter.
		e.token = s.issue(t)
		e.since = t.latest
		e.uncommitted = true
		// Holders come first, so the entry moves ahead of the waiters that were skipped.
		copy(s.entries[holders+1:i+1], s.entries[holders:i])
		s.entries[holders] = e
		holders++
	}
}

// fits reports whether an entry with that limit fits beside the n current holders. All holders
// of an object have the same mode: nobody joins an exclusive holder.
func (s *state) fits(n int, limit uint64) bool {
	if n == 0 {
		return true
	}
	return s.entries[0].limit != exclusive && uint64(n) < limit
}

// issue returns the next version or token. It is the time, unless versions are ahead of the
// time, so it also grows if the record was deleted or lost in between.
func (s *state) issue(t clockBounds) uint64 {
	s.maxIssued = max(s.maxIssued+1, uint64(max(t.latest, 0)))
	return s.maxIssued
}

func (s *state) find(id uint64) int {
	return slices.IndexFunc(s.entries, func(e entry) bool { return e.id == id })
}

// holder returns the entry with that id if it holds the object, or nil. No entry does beside an external holder.
func (s *state) holder(id uint64) *entry {
	if at := s.find(id); at >= 0 && s.entries[at].isHolder() && !s.hasExternalHolder() {
		return &s.entries[at]
	}
	return nil
}

// holders returns the number of holders.
func (s *state) holders() int {
	if n := slices.IndexFunc(s.entries, func(e entry) bool { return e.token == 0 }); n >= 0 {
		return n
	}
	return len(s.entries)
}

// waiters returns the number of waiters.
func (s *state) waiters() int { return len(s.entries) - s.holders() }

// waitersAhead returns the number of waiters before the one with that id. It is negative if there is no such waiter.
func (s *state) waitersAhead(id uint64) int { return s.find(id) - s.holders() }

// sinceLastGrant returns for how long the newest holder has held the object. There must be a holder.
func (s *state) sinceLastGrant(t clockBounds) time.Duration {
	return time.Duration(t.latest-s.entries[s.holders()-1].since) * time.Microsecond
}

// acquire adds e, or keeps its existing entry alive, and returns its index. If the object is not
// free, e becomes a waiter; if e may not wait, it is refused and the index is -1. e.id makes the
// operation idempotent.
//
// acquire also reports whether the state must be stored. A waiter for which nothing has changed
// writes only when its lease runs low by the store's clock, or if refresh is set. Each write
// extends the lease of e, because the caller counts that lease from its last write.
func (s *state) acquire(e entry, mayWait, refresh bool, t clockBounds) (index int, write bool) {
	held := s.holder(e.id)
	storedAsHolder := held != nil && !held.uncommitted
	corrected := s.advance(t)
	if s.dropOvertakenGrant(e.id) {
		corrected = true
	}
	index = s.find(e.id)
	if index < 0 {
		if !mayWait && !s.isFreeFor(&e) {
			return -1, corrected
		}
		return s.add(e, t), true
	}
	own := &s.entries[index]
	// The attempt has an entry already. A grant to it that exists only in memory so far must be stored.
	changed := corrected || own.isHolder() != storedAsHolder
	leaseRunsLow := own.expires-t.latest <= s.refreshMargin(e.id, e.lease)
	if changed || leaseRunsLow || refresh {
		own.extend(t)
		return index, true
	}
	return index, false
}

// dropOvertakenGrant removes the entry with that id if it was granted, but another program has taken the object
// before the attempt learned of its grant. It reports whether it has done so.
func (s *state) dropOvertakenGrant(id uint64) bool {
	index := s.find(id)
	overtaken := index >= 0 && s.entries[index].isHolder() && s.hasExternalHolder()
	if overtaken {
		s.entries = slices.Delete(s.entries, index, index+1)
	}
	return overtaken
}

// isFreeFor reports whether a new entry would be granted at once.
func (s *state) isFreeFor(e *entry) bool {
	if s.waiters() > 0 && !e.canOvertake() {
		return false
	}
	return s.fits(s.holders(), e.limit)
}

// add puts a new entry at the end of the queue, grants it the object if that is free, and returns its index.
func (s *state) add(e entry, t clockBounds) int {
	e.since = s.nextArrival(t)
	e.extend(t)
	s.entries = append(s.entries, e)
	s.advance(t)
	return s.find(e.id)
}

// nextArrival returns the arrival time of an attempt that comes now. The time is not known exactly, but the order is.
func (s *state) nextArrival(t clockBounds) int64 {
	if n := len(s.entries); n > 0 {
		return max(t.latest, s.entries[n-1].since+1)
	}
	return t.latest
}

// pendingSwap describes the swaps of an attempt whose outcome the sender does not know. Each may
// still be executed while the record has the version that it expects, which is at most maxVersion.
type pendingSwap struct {
	exists     bool
	maxVersion uint64
	likely     bool // not all of the swaps have ended in a permanent error, such as a denied write
}

// add returns p with one more swap, which expects that version and has ended in err. err is nil while it is in flight.
func (p pendingSwap) add(version uint64, err error) pendingSwap {
	return pendingSwap{exists: true, maxVersion: max(p.maxVersion, version), likely: p.likely || !isPermanent(err)}
}

// outdate makes the next version of s one that no pending swap accepts. A swap of a [FreeSwapper] also accepts
// versions that the record has not reached yet.
func (s *state) outdate(pending pendingSwap) { s.maxIssued = max(s.maxIssued, pending.maxVersion) }

// release removes an entry, whether it waits or holds, and reports whether it was there. It
// also reports whether the state must be stored. That is also the case if a pending swap could
// still add the entry, because a new version makes that swap fail.
func (s *state) release(id uint64, pending pendingSwap, t clockBounds) (found, write bool) {
	at := s.find(id)
	if at < 0 {
		return false, pending.exists && s.version <= pending.maxVersion
	}
	s.entries = slices.Delete(s.entries, at, at+1)
	s.advance(t)
	return true, true
}

// renew extends a hold, and reports whether the hold still exists. It never restores a hold.
func (s *state) renew(id uint64, t clockBounds) bool {
	s.advance(t)
	e := s.holder(id)
	if e != nil {
		e.extend(t)
	}
	return e != nil
}

// takeOver replaces the exclusive holder with that id by e, as a new hold, and returns the new
// token, or 0 if the old hold has ended.
//
// A retry that finds e already there keeps the token and renews the lease. The caller counts the
// lease from its last attempt, so the store must do the same.
func (s *state) takeOver(id uint64, e entry, t clockBounds) (token uint64, write bool) {
	corrected := s.advance(t)
	if own := s.holder(e.id); own != nil { // This is a retry.
		own.extend(t)
		return own.token, true
	}
	old := s.holder(id)
	if old == nil || old.limit != exclusive || old.expiredInStore(t) {
		return 0, corrected
	}
	e.token = s.issue(t)
	e.since = t.latest
	e.extend(t)
	*old = e
	return e.token, true
}

// setValue replaces the lock's value if the hold with that id still exists, and reports whether it does.
func (s *state) setValue(id uint64, text string, t clockBounds) bool {
	s.advance(t)
	e := s.holder(id)
	if e != nil {
		s.value = core.Value{Text: text, Token: e.token}
	}
	return e != nil
}

// swapValue is an acquire, setValue and a release in one, if the lock is unused and has the old value. A retry does not
// recognize its own write, because another process may have made the same text and token from the same record.
func (s *state) swapValue(old core.Value, text string, t clockBounds) bool {
	if len(s.entries) > 0 || s.value != old {
		return false
	}
	s.value = core.Value{Text: text, Token: s.issue(t)}
	return true
}

// evict removes the holders that match, and returns their number.
func (s *state) evict(matches func(entry) bool, t clockBounds) int {
	s.removeExpired(t)
	before := len(s.entries)
	s.entries = slices.DeleteFunc(s.entries, func(e entry) bool { return e.isHolder() && matches(e) })
	n := before - len(s.entries)
	s.advance(t)
	return n
}

// abandoned reports whether the record has nothing worth keeping: every entry expired before the
// given time, and the lock's value is empty, as it is after a leader has resigned. An external holder
// is never assumed to be dead.
func (s *state) abandoned(before int64) bool {
	return s.value.Text == "" && !slices.ContainsFunc(s.entries, func(e entry) bool { return e.external || e.expires >= before })
}
