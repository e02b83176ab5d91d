package core

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

// A contention records how long one call of [AcquireAll] has waited for holders.
//
// In a burst each caller gets the first lock when the caller ahead times out at the second
// one, a moment before its own deadline. The backend then has no time to answer for the
// second lock, which is no outage: the time went into waiting for a holder.
type contention struct {
	mu     sync.Mutex
	start  time.Time
	until  time.Time // when the last wait for a holder ended with a grant
	reason error     // what the current acquire waits for, or nil
}

// watch returns a context by which acquires report what they wait for. Package driver
// looks for the function under the key EventWaiting, which both packages can name.
func (c *contention) watch(ctx context.Context) context.Context {
	c.start = time.Now()
	outer, nested := ctx.Value(EventWaiting).(func(error))
	return context.WithValue(ctx, EventWaiting, func(reason error) {
		c.mu.Lock()
		c.reason = reason
		c.mu.Unlock()
		if nested {
			outer(reason)
		}
	})
}

// granted records that the current acquire has succeeded.
func (c *contention) granted() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if errors.Is(c.reason, ErrNotAcquired) {
		c.until = time.Now()
	}
	c.reason = nil
}

// explain returns the error of AcquireAll, whose last acquire failed with err. If ctx ended
// before the backend answered, a holder is the reason as long as the silence is shorter than
// the wait before it. Package driver has the same rule for the waiters of one lock.
func (c *contention) explain(ctx context.Context, name string, err error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case ctx.Err() == nil, !errors.Is(err, ctx.Err()), errors.Is(err, ErrNotAcquired):
		return err
	case c.until.IsZero(), errors.Is(c.reason, ErrUnavailable), time.Since(c.until) >= c.until.Sub(c.start):
		return err
	}
	return &Error{Op: "acquire", Name: name, Err: fmt.Errorf("%w; gave up waiting: %w", ErrNotAcquired, ctx.Err())}
}
