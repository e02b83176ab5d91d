package driver

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// The step of a Backoff doubles from Min until it reaches Max, and starts again after Reset. Jitter makes each
// delay between half of the step and all of it.
func TestBackoffDoublesUpToMax(t *testing.T) {
	const first, limit = 10 * time.Millisecond, 100 * time.Millisecond
	b := Backoff{Min: first, Max: limit}
	for _, round := range []string{"at first", "after Reset"} {
		for i, step := range []time.Duration{first, 2 * first, 4 * first, 8 * first, limit, limit} {
			if got := b.Next(); got < step/2 || got > step {
				t.Errorf("%s: delay %d is %v, want between %v and %v", round, i, got, step/2, step)
			}
		}
		b.Reset()
	}
}

// Waiters with the same Backoff get different delays, so that they do not all retry at the same moment.
func TestBackoffHasJitter(t *testing.T) {
	const (
		waiters      = 50
		wantDistinct = waiters * 4 / 5 // The delays are random, so a few may coincide.
	)
	delays := map[time.Duration]bool{}
	for range waiters {
		b := Backoff{Min: time.Second, Max: time.Second}
		delays[b.Next()] = true
	}
	if len(delays) < wantDistinct {
		t.Errorf("%d waiters got %d distinct delays, want at least %d", waiters, len(delays), wantDistinct)
	}
}

// The smallest step, which cannot be halved, gives neither a panic nor a delay out of range.
func TestBackoffOfOneNanosecond(t *testing.T) {
	b := Backoff{Min: time.Nanosecond, Max: time.Nanosecond}
	for range 10 { // The delay is random.
		if got := b.Next(); got < 0 || got > time.Nanosecond {
			t.Fatalf("the delay is %v, want 0 or 1ns", got)
		}
	}
}

// A timer allocates, so the test counts allocations.
func TestSleepOfZeroSetsNoTimer(t *testing.T) {
	ctx := t.Context()
	allocations := testing.AllocsPerRun(1000, func() {
		if err := Sleep(ctx, 0); err != nil {
			t.Fatal(err)
		}
	})
	if allocations != 0 {
		t.Errorf("a sleep of zero makes %v allocations, want none", allocations)
	}
}

// Sleep reports a context that has ended, even if there is no time left to sleep.
func TestSleepOfANegativeTimeReportsAnEndedContext(t *testing.T) {
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if err := Sleep(ended, -time.Second); !errors.Is(err, context.Canceled) {
		t.Errorf("Sleep: %v, want context.Canceled", err)
	}
}

// LimitPause shortens the pause of a polling waiter whose deadline is near. The waiter sleeps for at most half of
// the time left, and wakes for a last poll two round trips and a margin before the deadline. If it is too late for
// that poll, the pause stays as it is.
func TestLimitPause(t *testing.T) {
	const (
		ms        = time.Millisecond
		pause     = time.Second
		margin    = 10 * ms // a constant of LimitPause
		roundTrip = 50 * ms
		lastPoll  = 2*roundTrip + margin // before the deadline
	)
	synctest.Test(t, func(t *testing.T) {
		for name, c := range map[string]struct{ left, roundTrip, want time.Duration }{
			"a distant deadline":                    {left: time.Hour, want: pause},
			"half of the time left":                 {left: 400 * ms, want: 400 * ms / 2},
			"until the last poll":                   {left: lastPoll + 40*ms, roundTrip: roundTrip, want: 40 * ms},
			"until the last poll, on a fast server": {left: margin + 2*ms, want: 2 * ms},
			"too late for the last poll":            {left: lastPoll, roundTrip: roundTrip, want: pause},
			"after the deadline":                    {left: -ms, want: pause},
		} {
			wantSame(t, name, LimitPause(pause, time.Now().Add(c.left), c.roundTrip), c.want)
		}
		var noDeadline time.Time
		wantSame(t, "without a deadline", LimitPause(pause, noDeadline, 0), pause)
	})
}

// A waiter polls once more shortly before its deadline, however long its polling interval is. So it gets a lock
// that another process releases at nearly the last moment.
func TestPollingWaitLooksBeforeItsDeadline(t *testing.T) {
	const (
		timeout  = time.Second
		lastPoll = 10 * time.Millisecond // how long before the deadline the engine polls a server that replies at once
	)
	synctest.Test(t, func(t *testing.T) {
		f := new(fakeBackend)
		holder := acquire(t, f.lock(f.engine(t, nil), "a"))
		time.AfterFunc(timeout-2*lastPoll, func() { _ = holder.Release(t.Context()) })

		pollsHourly := f.engine(t, func(c *Config) { c.Backstop = Backstop{Min: time.Hour} })
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		if _, err := f.lock(pollsHourly, "a").Acquire(ctx); err != nil {
			t.Errorf("Acquire: %v, want the lock", err)
		}
	})
}
