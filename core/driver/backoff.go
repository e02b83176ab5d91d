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
//
// If d is not positive, Sleep sets no timer. In a testing/synctest bubble, timers that are already due can
// crash the race detector of Go 1.26 (go.dev/issue/78156).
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
