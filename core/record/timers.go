package record

import (
	"encoding/binary"
	"slices"
	"time"
)

// This file lets processes continue each other's lease timers (see expiry.go), so that the lease of a dead
// process expires although no other process watches it from beginning to end.
//
// A swap stores in Record.Timers for how long the timer of each overdue lease has run, as measured before the swap
// is sent. A reader starts its own timer at that age, after the reply. So the intervals that add up to an age
// never overlap, and all lie after the start of the lease: a timer never shows more than the true age, whatever
// time any clock shows.
//
// "This lease is at least so old" stays true forever, and a renewal is another lease. So it is harmless if a swap
// is late, repeated or lost, or if a process of an earlier release drops the field or leaves an outdated one.

const (
	timersFormat = 1   // the first byte of Record.Timers; any other format is ignored
	maxTimers    = 256 // in one record; the holders come first, and the others follow when these have expired

	// saveTimersAfter is when a waiter first writes only to store its timers, in case it gets killed. It does
	// so again whenever its wait has doubled.
	saveTimersAfter = 250 * time.Millisecond
)

// age returns for how long the timer of the entry has run.
func (e *entry) age(t clockBounds) time.Duration { return e.timerDuration() - e.deadline.Sub(t.local) }

// overdue reports whether the timer of the entry is worth storing: its owner seems to have missed a renewal,
// or the store's clock is so far behind that it cannot tell. A healthy record stores no timers.
func (e *entry) overdue(t clockBounds) bool {
	if !t.inexact || e.deadline.IsZero() {
		return false
	}
	left := e.expires - t.latest
	return e.storedAge > 0 || left < e.lease/3 || left > e.lease*3/2
}

// seemsAbandoned reports whether a waiter should write only to store the timer of the entry. Until nine tenths of the
// lease have passed by the store's clock, an overdue owner may just be slow, as in lateLeases. Each such write
// would then defeat one of that owner's last swaps.
func (e *entry) seemsAbandoned(t clockBounds) bool {
	left := e.expires - t.latest
	mayStillRenew := left > e.lease/10 && left < e.lease/3
	return e.overdue(t) && !mayStillRenew
}

// hasUnsavedTimers reports whether this process knows notably more of an abandoned lease than the record says.
func (s *state) hasUnsavedTimers(t clockBounds) bool {
	return slices.ContainsFunc(s.entries, func(e entry) bool {
		return e.seemsAbandoned(t) && e.age(t)-e.storedAge >= saveTimersAfter/2
	})
}

// encodeTimers returns Record.Timers, by which other processes continue timing the leases that seem to have missed
// a renewal. After a format byte come, for up to maxTimers such leases, the id of the entry, its expiry time, and the
// greatest age that this or another process has measured, in milliseconds. Without such leases the result is nil.
func (s *state) encodeTimers(t clockBounds) (b []byte) {
	count := 0
	for i := range s.entries {
		e := &s.entries[i]
		if !e.overdue(t) {
			continue
		}
		if count == 0 {
			b = append(b, timersFormat)
		}
		b = binary.BigEndian.AppendUint64(b, e.id)
		b = binary.AppendVarint(b, e.expires)
		b = binary.AppendUvarint(b, uint64(max(e.age(t), e.storedAge).Milliseconds()))
		count++
		if count == maxTimers {
			break
		}
	}
	return b
}

// importTimers decodes Record.Timers, and notes in each entry for how long other processes have watched its lease.
// It ignores timers that are damaged, or in an unknown format.
func (s *state) importTimers(b []byte) {
	if len(b) == 0 || b[0] != timersFormat {
		return
	}
	ages := make(map[leaseID]uint64) // in milliseconds
	d := decoder{rest: b[1:]}
	for len(d.rest) > 0 {
		lease := leaseID{entry: d.id(), expires: d.varint()}
		ages[lease] = d.uvarint()
		if d.bad {
			return
		}
	}
	for i := range s.entries {
		e := &s.entries[i]
		expiredAge := uint64(e.timerDuration().Milliseconds() + 1) // A greater age says no more, and could overflow.
		e.storedAge = time.Duration(min(ages[e.leaseID()], expiredAge)) * time.Millisecond
	}
}
