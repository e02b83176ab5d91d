package record

import (
	"context"
	"sync"
	"time"
)

// RestartTimeout gives the request of ctx the usual timeout again, counted from now. A store whose requests have
// several round trips may call it after a slow one. A dead connection then costs no more than one timeout, and a slow
// server can still finish. The deadline that ctx reports moves too.
//
// RestartTimeout never shortens a timeout, and extends no request beyond ten usual timeouts in all. It does nothing
// if ctx has ended, if ctx does not come from a provider, or if the provider's previous request had a quick reply.
func RestartTimeout(ctx context.Context) {
	if c, ok := ctx.Value(requestContextKey{}).(*requestContext); ok {
		c.restart()
	}
}

// maxRestartedTimeouts ends a request that keeps getting replies, and never finishes.
const maxRestartedTimeouts = 10

// quickReply is the time of a request below which the store is not slow.
const quickReply = 250 * time.Millisecond

// withTimeout returns the context of a request, with the values of ctx. A quick store gets a fixed deadline, because
// drivers derive several contexts for each request, which costs more with a requestContext.
func (g *requestGroup) withTimeout(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	if g.quick.Load() {
		return context.WithTimeout(context.WithoutCancel(ctx), timeout)
	}
	c := newRequestContext(ctx, timeout, g.timeout())
	return c, c.cancel
}

type requestContextKey struct{}

// A requestContext is the context of one request. It is like one with a deadline, which RestartTimeout can move.
type requestContext struct {
	values context.Context // never ends
	ended  context.Context // its cause is the error of the requestContext
	end    context.CancelCauseFunc
	timer  *time.Timer
	began  time.Time
	usual  time.Duration // the timeout after a restart

	mu       sync.Mutex
	deadline time.Time
}

// newRequestContext returns a context with the values of ctx, which ends after timeout. The caller must cancel it.
func newRequestContext(ctx context.Context, timeout, usual time.Duration) *requestContext {
	now := time.Now()
	c := &requestContext{values: context.WithoutCancel(ctx), began: now, usual: usual, deadline: now.Add(timeout)}
	c.ended, c.end = context.WithCancelCause(c.values)
	c.timer = time.AfterFunc(timeout, func() { c.end(context.DeadlineExceeded) })
	return c
}

func (c *requestContext) cancel() {
	c.timer.Stop()
	c.end(context.Canceled)
}

func (c *requestContext) restart() {
	c.mu.Lock()
	defer c.mu.Unlock()
	deadline := c.began.Add(min(time.Since(c.began)+c.usual, maxRestartedTimeouts*c.usual))
	if deadline.After(c.deadline) && c.timer.Stop() {
		c.deadline = deadline
		c.timer.Reset(time.Until(deadline))
	}
}

// Deadline implements context.Context.
func (c *requestContext) Deadline() (time.Time, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.deadline, true
}

// Done implements context.Context.
func (c *requestContext) Done() <-chan struct{} { return c.ended.Done() }

// Err implements context.Context.
func (c *requestContext) Err() error { return context.Cause(c.ended) }

// Value implements context.Context. It hides c.ended, from which derived contexts would inherit context.Canceled.
func (c *requestContext) Value(key any) any {
	if key == (requestContextKey{}) {
		return c
	}
	return c.values.Value(key)
}

// AfterFunc lets package context derive contexts without a goroutine for each.
func (c *requestContext) AfterFunc(f func()) (stop func() bool) { return context.AfterFunc(c.ended, f) }
