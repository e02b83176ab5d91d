package record

import (
	"testing"
	"time"
)

// stableBoundsAt returns the bounds of an exact clock that has never jumped, at that time since 1970.
func stableBoundsAt(d time.Duration) clockBounds {
	return clockBounds{earliest: d.Microseconds(), latest: d.Microseconds(), stableFor: 1 << 62}
}

func minuteAttempt(id uint64) entry { return entry{id: id, lease: time.Minute.Microseconds()} }

// stateWithAttempts returns a lock at which the attempts 1 to n have arrived at one o'clock, with leases of a minute.
func stateWithAttempts(n uint64) *state {
	s := new(state)
	for i := range n {
		s.acquire(minuteAttempt(i+1), true, false, stableBoundsAt(time.Hour))
	}
	return s
}

func TestALeaseExpiresOnceTheClockWasStableForAsLong(t *testing.T) {
	for stableFor, want := range map[time.Duration]bool{time.Minute - time.Microsecond: false, time.Minute: true} {
		now := stableBoundsAt(2 * time.Hour)
		now.stableFor = stableFor.Microseconds()
		if at, _ := stateWithAttempts(1).acquire(minuteAttempt(2), false, false, now); (at == 0) != want {
			t.Errorf("%v after a jump, a try is at %d", stableFor, at)
		}
	}
}

// Otherwise tries would not get the lock of a dead holder until the clock has caught up.
func TestARefusedTryStoresAShortenedLease(t *testing.T) {
	const half = time.Minute / 2
	for setBack, want := range map[time.Duration]bool{half: false, half + time.Microsecond: true} {
		at, write := stateWithAttempts(1).acquire(minuteAttempt(2), false, false, stableBoundsAt(time.Hour-setBack))
		if at >= 0 || write != want {
			t.Errorf("with the clock set back by %v, a try is at %d, and writes: %v", setBack, at, write)
		}
	}
}

func TestARepeatedTryRemovesItsOvertakenGrant(t *testing.T) {
	s := stateWithAttempts(1)
	s.importHolder(PublicHolder{Identity: "other", Lease: time.Minute, Foreign: true}, time.Minute)
	if at, write := s.acquire(minuteAttempt(1), false, false, stableBoundsAt(time.Hour)); at >= 0 || !write || s.find(1) >= 0 {
		t.Errorf("the try is at %d of %+v, and writes: %v", at, s.entries, write)
	}
}

func TestAHoldThatWasTakenOverBeginsThen(t *testing.T) {
	s := stateWithAttempts(1)
	s.takeOver(1, minuteAttempt(2), stableBoundsAt(time.Hour+time.Second))
	if age := s.sinceLastGrant(stableBoundsAt(time.Hour + 3*time.Second)); age != 2*time.Second {
		t.Errorf("after two seconds, the hold is %v old", age)
	}
}

func TestEvictingCountsNoExpiredHolder(t *testing.T) {
	if n := stateWithAttempts(1).evict(func(entry) bool { return true }, stableBoundsAt(2*time.Hour)); n != 0 {
		t.Errorf("%d holders were evicted", n)
	}
}

func TestEvictingGrantsToTheNextWaiter(t *testing.T) {
	s := stateWithAttempts(2)
	if n := s.evict(func(entry) bool { return true }, stableBoundsAt(time.Hour)); n != 1 || s.holder(2) == nil {
		t.Errorf("evicting %d holders has left %+v", n, s.entries)
	}
}
