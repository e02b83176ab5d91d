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
	return !t.unsettled && !e.external && e.expires <= t.earliest && e.lease <= t.stableFor
}

// tooLong reports whether the entry would outlast its lease, because an exact clock was set back.
func (e *entry) tooLong(t clockBounds) bool {
	return !t.unsettled && !t.inexact && !e.external && e.expires > t.latest+e.lease*3/2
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

// advance removes the expired entries, and grants the object to the next waiters. Every operation
// calls it. It reports whether the record needs a correction. Either an entry would have outlasted its
// lease: then the store's clock was set back, and the entry gets a whole lease from now. (With an inexact
// clock the local timers cover that case.) Or another program has erased the published holder.
func (s *state) advance(t clockBounds) (corrected bool) {
	s.removeExpired(t)
	corrected = s.published.Foreign && s.published.Identity == "" && s.holders() > 0
	for i := range s.entries {
		if e := &s.entries[i]; e.tooLong(t) {
			e.extend(t)
			corrected = true
		}
	}
	n := s.holders()
	for i := n; i < len(s.entries); i++ {
		e := s.entries[i]
		if !s.fits(n, e.limit) {
			if !e.canOvertake() {
				break
			}
			continue
		}
		// The entry keeps its expiry, so a waiter that has died delays others no longer as a
		// holder than it would have as a waiter.
		e.token, e.since, e.uncommitted = s.issue(t), t.latest, true
		copy(s.entries[n+1:i+1], s.entries[n:i])
		s.entries[n] = e
		n++
	}
	return corrected
}

// fits reports whether an entry with that limit fits beside the n current holders. All holders
// of an object have the same mode: nobody joins an exclusive holder.
func (s *state) fits(n int, limit uint64) bool {
	return n == 0 || s.entries[0].limit != exclusive && uint64(n) < limit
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
	if at := s.find(id); at >= 0 && s.entries[at].token != 0 && !s.heldByOther() {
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

// acquire adds e, or keeps its existing entry alive, and returns its index. If the object is not
// free, e becomes a waiter; if e may not wait, it is refused and the index is -1. e.id makes the
// operation idempotent.
//
// acquire also reports whether the state must be stored. A waiter for which nothing has changed
// writes only when its refreshMargin is reached by the store's clock, or if refresh is set. Each write
// extends the lease of e, because the caller counts that lease from its last write.
func (s *state) acquire(e entry, mayWait, refresh bool, t clockBounds) (at int, write bool) {
	held := s.holder(e.id)
	committed := held != nil && !held.uncommitted
	corrected := s.advance(t)
	if at = s.find(e.id); at >= 0 && s.entries[at].token != 0 && s.heldByOther() {
		// Another program has taken the object before the attempt learned of its grant.
		s.entries, corrected = slices.Delete(s.entries, at, at+1), true
	}
	if at = s.find(e.id); at < 0 {
		if n := s.holders(); !mayWait && (n < len(s.entries) && !e.canOvertake() || !s.fits(n, e.limit)) {
			return -1, corrected
		}
		e.since = s.nextArrival(t)
		e.extend(t)
		s.entries = append(s.entries, e)
		s.advance(t)
		return s.find(e.id), true
	}
	own := &s.entries[at]
	if !refresh && !corrected && committed == (own.token != 0) && own.expires-t.latest > s.refreshMargin(e.id, e.lease) {
		return at, false
	}
	own.extend(t)
	return at, true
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
	own := s.holder(e.id)
	if own == nil {
		if own = s.holder(id); own == nil || own.limit != exclusive || own.expiredInStore(t) {
			return 0, corrected
		}
		e.token, e.since = s.issue(t), t.latest
		*own = e
	}
	own.extend(t)
	return own.token, true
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
	s.entries = slices.DeleteFunc(s.entries, func(e entry) bool { return e.token != 0 && matches(e) })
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
