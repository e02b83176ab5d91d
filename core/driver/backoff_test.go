package driver

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestBackoffDoublesUpToMax(t *testing.T) {
	b := Backoff{Min: 10 * time.Millisecond, Max: 100 * time.Millisecond}
	for round := range 2 {
		for i, ms := range []int{10, 20, 40, 80, 100, 100} {
			step := time.Duration(ms) * time.Millisecond
			if got := b.Next(); got < step/2 || got > step {
				t.Errorf("round %d: delay %d is %v, want between %v and %v", round, i, got, step/2, step)
			}
		}
		b.Reset()
	}
}

func TestBackoffHasJitter(t *testing.T) {
	seen := map[time.Duration]bool{}
	for range 50 {
		b := Backoff{Min: time.Second, Max: time.Second}
		seen[b.Next()] = true
	}
	if len(seen) < 40 {
		t.Errorf("50 delays had only %d values, so waiters would retry at the same moment", len(seen))
	}
}

func TestBackoffOfOneNanosecond(t *testing.T) {
	b := Backoff{Min: 1, Max: 1}
	for range 10 {
		if got := b.Next(); got < 0 || got > 1 {
			t.Fatalf("the delay is %v, want at most 1ns", got)
		}
	}
}

// A timer allocates, so this test sees one without the race detector.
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

// With a timer for each call, this crashes the race detector of Go 1.26.
func TestSleepOfZeroInManyGoroutines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var wg sync.WaitGroup
		for range 8 {
			wg.Go(func() {
				for range 50000 {
					if err := Sleep(t.Context(), 0); err != nil {
						t.Error(err)
						return
					}
				}
			})
		}
		wg.Wait()

		ended, cancel := context.WithCancel(t.Context())
		cancel()
		if err := Sleep(ended, -time.Second); !errors.Is(err, context.Canceled) {
			t.Errorf("a sleep with a cancelled context returns %v", err)
		}
	})
}

func TestLimitPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const ms = time.Millisecond
		for _, c := range []struct{ left, roundTrip, want time.Duration }{
			{time.Hour, 0, time.Second},
			{400 * ms, 0, 200 * ms},
			{12 * ms, 0, 2 * ms},
			{150 * ms, 50 * ms, 40 * ms},
			{110 * ms, 50 * ms, time.Second},
			{-ms, 0, time.Second},
		} {
			if got := LimitPause(time.Second, time.Now().Add(c.left), c.roundTrip); got != c.want {
				t.Errorf("%+v: got %v", c, got)
			}
		}
		if got := LimitPause(time.Second, time.Time{}, 0); got != time.Second {
			t.Errorf("without a deadline: got %v", got)
		}
	})
}

func TestPollingWaitLooksBeforeItsDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := new(fakeBackend)
		h := acquire(t, f.lock(f.engine(t, nil), "a"))
		slow := f.engine(t, func(c *Config) { c.Backstop = Backstop{Min: time.Hour} })
		time.AfterFunc(980*time.Millisecond, func() { _ = h.Release(t.Context()) })
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := f.lock(slow, "a").Acquire(ctx); err != nil {
			t.Error(err)
		}
	})
}
