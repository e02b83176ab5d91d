package record

import (
	"testing"
	"time"
)

func TestAnExternalHolderWithoutALeaseHasTheDefault(t *testing.T) {
	for _, stated := range []time.Duration{0, -time.Second} {
		for watched, want := range map[time.Duration]bool{59 * time.Second: false, 61 * time.Second: true} {
			began := time.Unix(1, 0)
			s := new(state)
			s.importHolder(PublicHolder{Identity: "other", Lease: stated, Foreign: true}, time.Minute)
			leaseTimers{}.observe(s, time.Time{}, began)
			now := stableBoundsAt(time.Hour)
			now.local = began.Add(watched)
			if at, _ := s.acquire(minuteAttempt(1), false, false, now); (at == 0) != want {
				t.Errorf("%v into a stated lease of %v, a try is at %d", watched, stated, at)
			}
		}
	}
}

// Other programs must notice each renewal, and must not take the write of a waiter for one.
func TestThePublishedTimeOfRenewal(t *testing.T) {
	const resolution = time.Second
	soon := stableBoundsAt(time.Hour + time.Millisecond)
	late := stableBoundsAt(time.Hour + 20*time.Second)
	for name, test := range map[string]struct {
		change   func(*state)
		advances time.Duration
	}{
		"a new waiter":     {func(s *state) { s.acquire(minuteAttempt(2), true, false, late) }, 0},
		"an early renewal": {func(s *state) { s.renew(1, soon) }, resolution},
		"a late renewal":   {func(s *state) { s.renew(1, late) }, 20 * time.Second},
		"a new holder":     {func(s *state) { s.takeOver(1, minuteAttempt(2), soon) }, time.Millisecond},
	} {
		s := stateWithAttempts(1)
		before := s.toRecord(s.issue(soon), resolution)
		s, err := decode(before)
		if err != nil {
			t.Fatal(err)
		}
		s.importHolder(before.Holder, time.Minute)
		test.change(s)
		after := s.toRecord(s.issue(late), resolution)
		if got := after.Holder.Renewed.Sub(before.Holder.Renewed); got != test.advances {
			t.Errorf("%s advances the time by %v, want %v", name, got, test.advances)
		}
	}
}
