package record

import (
	"testing"
	"time"
)

// timersAfterWatching returns what a process stores that has watched the leases of stateWithAttempts(n) for 50 s.
func timersAfterWatching(n uint64) []byte {
	s := stateWithAttempts(n)
	began := time.Unix(1, 0)
	leaseTimers{}.observe(s, time.Time{}, began)
	now := stableBoundsAt(time.Hour + 50*time.Second)
	now.inexact = true
	now.local = began.Add(50 * time.Second)
	return s.encodeTimers(now)
}

func TestTheFirstOverdueLeasesShareTheirTimers(t *testing.T) {
	const attempts = maxTimers + 10
	s := stateWithAttempts(attempts)
	s.importTimers(timersAfterWatching(attempts))
	began := time.Unix(100, 0)
	leaseTimers{}.observe(s, time.Time{}, began)
	now := stableBoundsAt(time.Hour)
	now.local = began.Add(11 * time.Second)
	s.advance(now)
	if s.holder(maxTimers+1) == nil {
		t.Errorf("%d attempts are left, want the last 10", len(s.entries))
	}
}

func TestARunningTimerCatchesUpWithAStoredOne(t *testing.T) {
	began := time.Unix(100, 0)
	running := leaseTimers{}.observe(stateWithAttempts(1), time.Time{}, began)
	for later, want := range map[time.Duration]bool{9 * time.Second: false, 11 * time.Second: true} {
		s := stateWithAttempts(1)
		s.importTimers(timersAfterWatching(1))
		running.observe(s, began, began)
		now := stableBoundsAt(time.Hour)
		now.local = began.Add(later)
		if at, _ := s.acquire(minuteAttempt(2), false, false, now); (at == 0) != want {
			t.Errorf("%v later, a try is at %d", later, at)
		}
	}
}

// Waiters that arrive together must not all write almost the same age.
func TestATimerIsStoredAgainOnlyWhenItIsNotablyOlder(t *testing.T) {
	for watched, want := range map[time.Duration]bool{124 * time.Millisecond: false, 125 * time.Millisecond: true} {
		s := stateWithAttempts(1)
		s.importTimers(timersAfterWatching(1))
		began := time.Unix(100, 0)
		leaseTimers{}.observe(s, time.Time{}, began)
		now := stableBoundsAt(time.Hour + time.Minute)
		now.inexact = true
		now.local = began.Add(watched)
		if got := s.hasUnsavedTimers(now); got != want {
			t.Errorf("%v after it has read the timer, a waiter would store it: %v, want %v", watched, got, want)
		}
	}
}
