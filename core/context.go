package core

import (
	"context"
	"sync"

	"github.com/distlock/distlock-go/core/internal/pin"
)

// WithHandle returns a copy of parent that is cancelled when h ends; [context.Cause] then
// returns h.Err(). With the handles of distlock's backends, the context is cancelled by the
// time h.Err() returns an error. Calling cancel frees the context's resources and does not
// release h. [HandleFromContext] finds h in the context.
//
// From the first call of the context's Done until the context ends, the garbage collector does not
// release h.
func WithHandle(parent context.Context, h Handle) (ctx context.Context, cancel context.CancelFunc) {
	held, cancel := withHandle(parent, h)
	return &pinningContext{handleContext: held}, cancel
}

// withHandle is WithHandle for a caller that keeps h alive itself.
func withHandle(parent context.Context, h Handle) (*handleContext, context.CancelFunc) {
	inner, end := context.WithCancelCause(parent)
	held := &handleContext{inner, h}
	if err := h.Err(); err != nil {
		end(err)
		return held, func() {}
	}
	if n, ok := h.(endNotifier); ok {
		stop := n.AfterEnd(end)
		return held, func() { stop(); end(nil) }
	}
	go func() {
		select {
		case <-h.Done():
			end(h.Err())
		case <-inner.Done():
		}
	}()
	return held, func() { end(nil) }
}

// An endNotifier is a Handle that reports its end synchronously. The handles of package
// driver and composites implement it.
type endNotifier interface {
	// AfterEnd calls f with the handle's error when the hold ends, or at once if it has
	// ended. f runs with the handle's mutex held, so f must not block or call the handle.
	// stop removes f.
	AfterEnd(f func(err error)) (stop func())
}

// A handleContext is the context of the work that runs under a handle.
type handleContext struct {
	context.Context
	h Handle
}

type handleKey struct{}

// Value implements context.Context.
func (c *handleContext) Value(key any) any {
	if key == (handleKey{}) {
		return c.h
	}
	return c.Context.Value(key)
}

// A pinningContext keeps its handle alive once the program watches it. A goroutine that waits on the
// channel of Done refers to neither the context nor the handle.
type pinningContext struct {
	*handleContext
	pinned sync.Once
}

// Done implements context.Context.
func (c *pinningContext) Done() <-chan struct{} {
	c.pinned.Do(func() { context.AfterFunc(c.Context, pin.Value(c.h)) })
	return c.Context.Done()
}

// HandleFromContext returns the handle from a context that [Do], [TryDo], [Hold], [Once]
// or [Elect] passed to its function, or that [WithHandle] returned. If there are several,
// it returns the innermost; if there is none, nil. Use the handle for its fencing token,
// for postgres.Fence and sqldb.Fence, and for [WriteValue].
func HandleFromContext(ctx context.Context) Handle {
	h, _ := ctx.Value(handleKey{}).(Handle)
	return h
}

// Held is the former name of [HandleFromContext].
//
// Deprecated: Use [HandleFromContext].
func Held(ctx context.Context) Handle { return HandleFromContext(ctx) }
