package record

import "testing"

// Each change of a batch sees the effect of those before it, but does not assume that it is stored: a waiter
// that another change has granted the object must still store the grant.
func TestGrantWithinABatch(t *testing.T) {
	now := func(us int64) clockBounds { return clockBounds{earliest: us, latest: us, stableFor: 1 << 62} }
	var s state
	for id := range uint64(3) {
		s.acquire(entry{id: id + 1, lease: 1000 * tick}, true, false, now(int64(id)*tick))
		s.advance(now(int64(id) * tick))
	}
	s.entries[0].expires = 10 * tick // It has died.
	read, err := decode(s.encode(s.maxIssued + 1))
	if err != nil {
		t.Fatal(err)
	}
	late := now(11 * tick)
	if at, write := read.acquire(entry{id: 3, lease: 1000 * tick}, true, false, late); at != 1 || write {
		t.Errorf("the second waiter is at %d, and writes: %v", at, write)
	}
	if at, write := read.acquire(entry{id: 2, lease: 1000 * tick}, true, false, late); at != 0 || read.entries[0].token == 0 || !write {
		t.Errorf("the first waiter is at %d of %+v, and writes: %v", at, read.entries, write)
	}
}

// Overflow waiters find their place by the times of arrival, so these must grow also after the clock was set back.
func TestArrivalsAfterTheClockWasSetBack(t *testing.T) {
	var s state
	for id, now := range []int64{900 * tick, 901 * tick, tick, 2 * tick} {
		at, _ := s.acquire(entry{id: uint64(id + 1), lease: 1000 * tick}, true, false, clockBounds{earliest: now, latest: now})
		if at > 0 && s.entries[at].since <= s.entries[at-1].since {
			t.Errorf("waiter %d has not arrived after the one before it", at)
		}
	}
}
