package core_test

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/distlock/distlock-go/core"
)

// A contextSpy keeps the context of its last acquire.
type contextSpy struct {
	core.Lock
	ctx context.Context
}

func (l *contextSpy) Acquire(ctx context.Context) (core.Handle, error) {
	l.ctx = ctx
	return l.Lock.Acquire(ctx)
}

// AcquireAll derives a context for its wait. It cancels that context when it returns, so that nothing leaks while the
// locks are held.
func TestAcquireAllFreesTheContextOfItsWait(t *testing.T) {
	p := open(t, nil)
	spy := &contextSpy{Lock: p.NewLock("a")} // It keeps the context that its Acquire gets.
	h, err := core.AcquireAll(t.Context(), spy, p.NewLock("b"))
	expectError(t, err, nil)
	expectError(t, spy.ctx.Err(), context.Canceled)
	expectError(t, h.Release(t.Context()), nil)
}

// A lazyHandle calls check in Err, as the handle of a file checks there that the file still exists.
type lazyHandle struct {
	core.Handle
	check func()
}

func (h *lazyHandle) Err() error {
	h.check()
	return h.Handle.Err()
}

// Some handles detect a loss only when Err is called, as that of a lock file which somebody has removed. Hold calls Err
// after the work, and so reports such a loss.
func TestHoldReportsALossThatOnlyErrDetects(t *testing.T) {
	p := open(t, nil)
	h, err := p.NewLock("a").Acquire(t.Context())
	expectError(t, err, nil)

	var removed atomic.Bool
	lazy := &lazyHandle{Handle: h, check: func() { // Err calls check.
		if removed.Swap(false) {
			lose(t, p, "a") // Only now does the hold end, and only once.
		}
	}}
	work := func(context.Context) error {
		removed.Store(true) // Somebody removes the file during the work, which succeeds.
		return nil
	}
	expectError(t, core.Hold(t.Context(), lazy, work), core.ErrLost)
}
