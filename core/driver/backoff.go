package driver

import (
	"context"
	"math/rand/v2"
	"time"
)

// A Backoff gives the delays between retries. They double from Min to Max, with jitter, so
// that waiters do not all retry at the same moment.
type Backoff struct {
	Min, Max time.Duration // Min must be above 0

	next time.Duration
}

// Next returns the next delay, between half of the current step and all of it.
func (b *Backoff) Next() time.Duration {
	step := max(b.next, b.Min)
	b.next = min(2*step, b.Max)
	half := step / 2
	return half + rand.N(step-half+1)
}

// Reset starts again from Min.
func (b *Backoff) Reset() { b.next = 0 }

// Sleep waits for d, or returns ctx.Err() as soon as ctx ends.
// If d is not positive, Sleep sets no timer, and returns ctx.Err() at once.
func Sleep(ctx context.Context, d time.Duration) error {
	if d <= 0 {
		return ctx.Err()
	}
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// LimitPause shortens the pause of a waiter that polls, so that the waiter does not sleep through a release until it
// gives up. The waiter sleeps for at most half of its remaining time, and has its last look two round trips and 10 ms
// before the deadline. A later request would probably be cancelled in flight, so the pause then stays as it is.
//
// A zero deadline means none. roundTrip is 0 if it is unknown.
func LimitPause(pause time.Duration, deadline time.Time, roundTrip time.Duration) time.Duration {
	left := time.Until(deadline)
	lastLook := 2*roundTrip + 10*time.Millisecond
	if deadline.IsZero() || left <= lastLook {
		return pause
	}
	return min(pause, left/2, left-lastLook)
}
