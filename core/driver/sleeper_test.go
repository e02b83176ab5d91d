package driver

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
)

// A fakeSleeper is a Sleeper that sleeps until the test wakes it.
type fakeSleeper struct {
	nopClaimer
	wake   chan struct{}
	sleeps atomic.Int32
}

func (s *fakeSleeper) Wake() (<-chan struct{}, func(), error) { return s.wake, func() {}, nil }

func (s *fakeSleeper) Sleep(ctx context.Context, _ time.Duration) bool {
	s.sleeps.Add(1)
	select {
	case <-s.wake:
		return true
	case <-ctx.Done():
		return false
	}
}

// A Sleeper is a backend's own, faster way to wait for a release. The wait loop sleeps in it once after each attempt
// that finds the lock held.
func TestRetryUsesTheSleeper(t *testing.T) {
	const failedAttempts = 3
	e := new(fakeBackend).defaultEngine(t)
	s := &fakeSleeper{wake: make(chan struct{}, 1)}
	attempts := 0
	claim, err := e.Retry(t.Context(), s, nil /* busy */, func(ctx context.Context) (Claim, error) {
		attempts++
		if attempts <= failedAttempts {
			s.wake <- struct{}{} // This ends the sleep that follows.
			return nil, core.ErrNotAcquired
		}
		return s.Claim(ctx)
	})
	if claim == nil || err != nil {
		t.Fatalf("Retry returned %v, %v; want a claim", claim, err)
	}
	wantSame(t, "attempts", attempts, failedAttempts+1)
	wantSame(t, "sleeps", s.sleeps.Load(), failedAttempts)
}

// A Sleeper is a backend's own way to wait for a release. If the context ends during such a sleep, the wait loop
// returns the error of its last attempt, and does not sleep again.
func TestRetryEndsWithTheContextOfASleeper(t *testing.T) {
	e := new(fakeBackend).defaultEngine(t)
	ctx, cancel := context.WithCancel(t.Context())
	s := &fakeSleeper{wake: make(chan struct{}, 1)} // Nothing wakes it.
	_, err := e.Retry(ctx, s, nil /* busy */, func(context.Context) (Claim, error) {
		time.AfterFunc(time.Millisecond, cancel)
		return nil, &core.HeldError{} // It matches ErrNotAcquired.
	})
	wantError(t, "Retry", err, core.ErrNotAcquired)
	wantSame(t, "sleeps", s.sleeps.Load(), 1)
}

// A recordingSleeper records for how long it is asked to sleep, and returns at once.
type recordingSleeper struct {
	fakeSleeper
	wokenSleep int // the sleep, counted from 0, that reports a wake-up; the others report that their time is up
	pauses     []time.Duration
}

func (s *recordingSleeper) Sleep(_ context.Context, pause time.Duration) bool {
	s.pauses = append(s.pauses, pause)
	return len(s.pauses)-1 == s.wokenSleep
}

// The wait loop doubles its polling interval after each sleep that runs out. When a Sleeper, a backend's own way to
// wait, reports a wake-up, the interval starts again. The loop does not pause in any other way.
func TestSleeperEventResetsThePollingInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const (
			firstInterval   = 50 * time.Millisecond // the default of Config.Backstop.Min
			longestInterval = time.Second           // the default of Config.Backstop.Max
			wokenSleep      = 5                     // counted from 0; five doublings reach longestInterval
			sleeps          = wokenSleep + 2        // up to the woken one, and one more
		)
		e := new(fakeBackend).defaultEngine(t)
		s := &recordingSleeper{wake: make(chan struct{}), wokenSleep: wokenSleep}
		start := time.Now()
		attempts := 0
		claim, err := e.Retry(t.Context(), s, nil /* busy */, func(ctx context.Context) (Claim, error) {
			attempts++
			if attempts <= sleeps {
				return nil, core.ErrNotAcquired
			}
			return s.Claim(ctx)
		})
		if claim == nil || err != nil {
			t.Fatalf("Retry returned %v, %v; want a claim", claim, err)
		}

		wantSame(t, "the time spent outside the Sleeper, which itself takes none", time.Since(start), 0)
		wantSame(t, "sleeps", len(s.pauses), sleeps)
		if got := s.pauses[wokenSleep]; got < longestInterval/2 { // Jitter takes up to half off.
			t.Errorf("the sleep before the wake-up was for %v, want at least %v", got, longestInterval/2)
		}
		if got := s.pauses[wokenSleep+1]; got > firstInterval {
			t.Errorf("the sleep after the wake-up was for %v, want at most %v", got, firstInterval)
		}
	})
}
