package record

import (
	"math"
	"slices"

	"github.com/distlock/distlock-go/core"
)

// This file is the whole protocol: what a record means, and the ways to change it. All
// of them are functions of the record and the time, and do nothing else. A change happens
// when a compare-and-swap stores its result, and not at all if the record has changed in
// between. So it does not matter how many processes do this at a time, or where one dies.
//
// Times are in microseconds since 1970, by the store's clock.

// A state is what a record means. The holders come first, in order of grant, and then the
// waiters, in order of arrival. When a state is stored
//
//   - no entry has lapsed;
//   - the holders are compatible, and whoever waits either does not fit beside them or stands
//     behind one who does not and whom nobody may pass;
//   - the version is greater than any before, and so are the tokens of new holders.
type state struct {
	version uint64 // that the record had when it was read
	last    uint64 // greatest version or token that was ever given out, as far as is known
	name    string // of the object, if the key does not tell
	word    core.Word
	entries []entry
}

// An entry is one attempt to take the object, from its arrival until it is over.
type entry struct {
	id    uint64 // random
	token uint64 // 0: it waits
	admit uint64 // how many holders it may join: exclusive, unlimited, or less than a limit
	since int64  // of the arrival; once granted, of the grant
	until int64  // when it lapses unless it is renewed, as a waiter or as a holder
	lease int64  // for how long it is renewed
	owner core.Owner

	fresh bool // it was granted since the record was read, and nobody knows that until it is stored
}

const (
	exclusive = 0
	unlimited = math.MaxUint64
)

// A moment is what a process knows of the time.
type moment struct {
	// The store's clock shows a time between these two. Others lapse by the earlier one,
	// and leases are counted from the later one, so what is not known never shortens a
	// hold.
	earliest, latest int64

	// steady is for how long the clock is known not to have been set, and all to have seen
	// that. Until then holders do not know that their leases seem to be over, so nobody
	// lapses for the length of a lease.
	steady int64
}

func (e *entry) lapsed(t moment) bool { return e.until <= t.earliest && e.lease <= t.steady }

// settle removes what has lapsed, and grants the object to whoever is next. Every change
// ends in it. It reports whether an entry would have lasted for longer than it can: then the
// store's clock was set back, and the entry gets a whole lease from now.
func (s *state) settle(t moment) (corrected bool) {
	s.entries = slices.DeleteFunc(s.entries, func(e entry) bool { return e.lapsed(t) })
	for i := range s.entries {
		if e := &s.entries[i]; e.until > t.latest+e.lease*3/2 {
			e.until, corrected = t.latest+e.lease, true
		}
	}
	n := s.holders()
	for i := n; i < len(s.entries); i++ {
		e := s.entries[i]
		if !s.fits(n, e.admit) {
			if !e.passes() {
				break
			}
			continue
		}
		// It keeps its until, so one that has died meanwhile costs no more as a holder
		// than it would have as a waiter.
		s.step(t)
		e.token, e.since, e.fresh = s.last, t.latest, true
		copy(s.entries[n+1:i+1], s.entries[n:i])
		s.entries[n] = e
		n++
	}
	return corrected
}

// passes reports whether e may pass waiters who do not fit, and they it. A reader may not, or readers
// would starve a writer. A permit may: who waits although there is room for others has a smaller limit
// than they, as a program has whose successor is being rolled out.
func (e *entry) passes() bool { return e.admit != exclusive && e.admit != unlimited }

// fits reports whether a newcomer who may join admit holders fits beside the n that there
// are. All holders of an object are of one sort: nobody joins an exclusive one.
func (s *state) fits(n int, admit uint64) bool {
	return n == 0 || s.entries[0].admit != exclusive && uint64(n) < admit
}

// step takes the next version, or token. It is the time, unless versions are ahead of
// that, so it also grows if the record was deleted, or lost, in between.
func (s *state) step(t moment) { s.last = max(s.last+1, uint64(max(t.latest, 0))) }

func (s *state) find(id uint64) int {
	return slices.IndexFunc(s.entries, func(e entry) bool { return e.id == id })
}

func (s *state) holders() int {
	if n := slices.IndexFunc(s.entries, func(e entry) bool { return e.token == 0 }); n >= 0 {
		return n
	}
	return len(s.entries)
}

// enter brings e in, or looks after the place that it has, and returns its index. If the
// object is not free it becomes a waiter, or, unless it may wait, is refused: then the
// index is -1. e.id makes it the same attempt however often it is repeated.
//
// It reports whether the state must be stored. A waiter for whom nothing has changed writes
// only if half of its lease has gone by.
func (s *state) enter(e entry, mayWait bool, t moment) (at int, write bool) {
	at = s.find(e.id)
	granted := at >= 0 && s.entries[at].token != 0 && !s.entries[at].fresh
	corrected := s.settle(t)
	if at = s.find(e.id); at < 0 {
		if n := s.holders(); !mayWait && (n < len(s.entries) && !e.passes() || !s.fits(n, e.admit)) {
			return -1, corrected
		}
		e.token, e.since, e.until = 0, t.latest, t.latest+e.lease
		if n := len(s.entries); n > 0 {
			e.since = max(e.since, s.entries[n-1].since) // Nobody knows the time exactly, but the order is known.
		}
		s.entries = append(s.entries, e)
		s.settle(t)
		return s.find(e.id), true
	}
	x := &s.entries[at]
	if granted == (x.token != 0) && x.until-t.latest > e.lease/2 {
		return at, corrected
	}
	x.until = t.latest + e.lease
	return at, true
}

// A doubt is about swaps whose outcome their sender does not know. Each may still happen as
// long as the record has the version that it expects, which is at most base.
type doubt struct {
	open bool
	base uint64
}

// leave removes an entry, whether it waits or holds, and reports whether it was there. It
// also reports whether the state must be stored. That is so too if a swap in doubt could
// still bring the entry back, which a new version makes impossible.
func (s *state) leave(id uint64, d doubt, t moment) (found, write bool) {
	at := s.find(id)
	if at < 0 {
		return false, d.open && s.version <= d.base
	}
	s.entries = slices.Delete(s.entries, at, at+1)
	s.settle(t)
	return true, true
}

// renew prolongs a hold, and reports whether it still stands. It brings nobody back.
func (s *state) renew(id uint64, t moment) bool {
	s.settle(t)
	at := s.find(id)
	if at < 0 || s.entries[at].token == 0 {
		return false
	}
	s.entries[at].until = t.latest + s.entries[at].lease
	return true
}

// succeed puts e in the place of the exclusive holder with that id, as a new hold, and returns
// its token, or 0 if that hold has ended.
//
// A retry that finds e already there keeps the token and renews the lease. The caller counts the
// lease from its last attempt, so the store must do the same.
func (s *state) succeed(id uint64, e entry, t moment) (token uint64, write bool) {
	corrected := s.settle(t)
	if at := s.find(e.id); at >= 0 {
		s.entries[at].until = t.latest + e.lease
		return s.entries[at].token, true
	}
	at := s.find(id)
	if at < 0 || s.entries[at].token == 0 || s.entries[at].admit != exclusive {
		return 0, corrected
	}
	s.step(t)
	e.token, e.since, e.until = s.last, t.latest, t.latest+e.lease
	s.entries[at] = e
	return e.token, true
}

// say replaces the word, and reports whether the hold still stands that says it.
func (s *state) say(id uint64, text string, t moment) bool {
	s.settle(t)
	at := s.find(id)
	if at < 0 || s.entries[at].token == 0 {
		return false
	}
	s.word = core.Word{Text: text, Token: s.entries[at].token}
	return true
}

// evict removes those holders whose tokens say so, and returns how many there were.
func (s *state) evict(which func(token uint64) bool, t moment) int {
	s.entries = slices.DeleteFunc(s.entries, func(e entry) bool { return e.lapsed(t) })
	before := len(s.entries)
	s.entries = slices.DeleteFunc(s.entries, func(e entry) bool { return e.token != 0 && which(e.token) })
	n := before - len(s.entries)
	s.settle(t)
	return n
}

// abandoned reports whether the record has nothing worth keeping: every entry expired before the
// given time, and the lock's value is empty, as a leader leaves it that has resigned.
func (s *state) abandoned(before int64) bool {
	return s.word.Text == "" && !slices.ContainsFunc(s.entries, func(e entry) bool { return e.until >= before })
}
