package core

import (
	"context"
	"sync"

	"github.com/distlock/distlock-go/core/internal/pin"
	"github.com/distlock/distlock-go/core/internal/wait"
)

// A Handle is one hold on a lock. The hold ends when it is released, or when it is lost
// because the backend can no longer guarantee it.
//
// All methods are safe for concurrent use.
//
// If a program drops a handle without calling Release, the lock is released when the garbage
// collector finds the handle. The observer gets [EventAbandoned]; without an observer, one line is
// logged by [log/slog.Default]. This limits the damage of a bug; do not rely on it. The collector
// never ends a hold
//
//   - that was passed to [Keep], or whose Done has been called, as [AcquireAll] and [WithHandle] do
//     with a wrapper around a handle;
//   - while the program watches its context from [WithHandle];
//   - that has a [Terms.MaxHold];
//   - inside a testing/synctest bubble, because the runtime calls cleanups outside the bubble.
type Handle interface {
	// Name returns the name of the lock that is held.
	Name() string

	// Token returns the fencing token of this hold. Tokens grow strictly, per name and kind,
	// over all holders in all processes. The token is 0 if the backend has none.
	Token() uint64

	// Done returns a channel that is closed when the hold ends. If the hold has a lease, the
	// channel is closed before anyone else can be granted the lock.
	Done() <-chan struct{}

	// Err returns nil while the lock is held. Afterwards it returns why the hold ended:
	// [ErrReleased], or an error that matches [ErrLost]. Err reads the clock, so after a pause
	// of the process it is right even before Done has been closed. A backend with sessions may
	// have to ask its server after such a pause.
	Err() error

	// Release ends the hold. Done is closed before the request is sent to the backend.
	//
	// The lock is released even if ctx ends. If ctx is done before the call, Release takes as
	// long as the backend needs, up to the provider's release timeout, so deferring
	// h.Release(ctx) is always right. If ctx ends during the call, Release returns an error
	// that matches ctx.Err(), and the release continues in the background.
	//
	// If the hold had been lost, the error matches [ErrLost]. Any other error means that the
	// backend did not confirm the release; the lock then becomes free by a retry in the
	// background, or when its lease or session ends. Later calls return the result of the
	// first call and never affect a later hold.
	Release(ctx context.Context) error
}

// Keep keeps the hold of h until its provider closes or the process ends, even if the program no longer
// refers to h or to the provider. Use Keep for a lock that you never release, such as the lock that allows
// only one instance of a program. Otherwise the garbage collector may release the lock; see [Handle].
//
// The hold can still be released, and [Terms.MaxHold] still applies. It can also be lost, which is logged
// if the provider has no [Observer]. A program that must stop then waits for [Handle.Done].
func Keep(h Handle) {
	_ = h.Done()
	if single, ok := unwrapTo[interface{ LogLoss() }](h); ok {
		single.LogLoss()
	} else if several, ok := unwrapTo[Composite](h); ok {
		for _, member := range several.Handles() {
			Keep(member)
		}
	}
}

// WithHandle returns a copy of parent that is cancelled when h ends; [context.Cause] then
// returns h.Err(). With the handles of distlock's backends, the context is cancelled by the
// time h.Err() returns an error. Calling cancel frees the context's resources and does not
// release h. [HandleOf] and [HandleFromContext] find h in the context.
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

// innermostHold returns the nearest handleContext from which ctx derives, or nil.
func innermostHold(ctx context.Context) *handleContext {
	c, _ := ctx.Value(wait.HoldsKey{}).(*handleContext)
	return c
}

// Value implements context.Context.
func (c *handleContext) Value(key any) any {
	if key == (wait.HoldsKey{}) {
		return c
	}
	return c.Context.Value(key)
}

// AllHandles yields the handles of c and its ancestors, and in place of a composite its members. Package
// driver uses it to recognize a wait for oneself.
func (c *handleContext) AllHandles(yield func(Handle) bool) {
	for held := c; held != nil; held = innermostHold(held.Context) {
		if !yieldMembers(held.h, yield) {
			return
		}
	}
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
// it returns the innermost; if there is none, nil. Inside a helper that takes a lock of its own,
// that is the helper's hold. So use [HandleOf] for fencing and for [WriteValue].
func HandleFromContext(ctx context.Context) Handle {
	if c := innermostHold(ctx); c != nil {
		return c.h
	}
	return nil
}

// Held is the former name of [HandleFromContext].
//
// Deprecated: Use [HandleFromContext].
func Held(ctx context.Context) Handle { return HandleFromContext(ctx) }
