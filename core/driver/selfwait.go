package driver

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/internal/wait"
)

// selfWaitDelay is how long an acquire waits for a hold of its own context before that is reported.
const selfWaitDelay = time.Second

// WatchSelfWait is for a wait that a backend makes without the engine, such as for a lock of a transaction. If ctx
// has a hold whose claimer blocks the wait, the provider of that hold reports that after a second.
// finish must be called once with the result of the wait. It returns that result, which names the hold if it matches
// core.ErrNotAcquired.
func WatchSelfWait(ctx context.Context, blocks func(Claimer) bool) (finish func(err error) error) {
	return watchSelfWait(ctx, func(held *lockMode) bool { return blocks(held.claimer) }).finish
}

// A selfWait reports an acquire that waits for an object which its own context holds. Any such hold counts: a second
// reader waits only behind a writer, who waits for the first, and all holders of permits may be waiting for another.
//
// The acquire is not refused, because another goroutine may be about to release the hold. A nil selfWait does nothing.
type selfWait struct {
	ctx      context.Context           // of the acquire
	holds    contextHolds              // of ctx
	blocks   func(held *lockMode) bool // reports whether a hold is one of the awaited object
	timer    *time.Timer               // calls report
	reported chan *lockMode            // receives from report the mode of the hold that it has found, or nil
}

// contextHolds is what package core stores in a context under wait.HoldsKey.
type contextHolds interface {
	// AllHandles yields the context's handles, and in place of a composite its members.
	AllHandles(yield func(core.Handle) bool)
}

// watchSelfWait returns nil if ctx has no holds. The holds are searched only after selfWaitDelay or a failure.
func watchSelfWait(ctx context.Context, blocks func(held *lockMode) bool) *selfWait {
	holds, ok := ctx.Value(wait.HoldsKey{}).(contextHolds)
	if !ok {
		return nil
	}
	w := &selfWait{ctx: ctx, holds: holds, blocks: blocks, reported: make(chan *lockMode, 1)}
	w.timer = time.AfterFunc(selfWaitDelay, w.report)
	return w
}

// blocker returns the mode of a hold of the context that blocks the wait now, or nil.
func (w *selfWait) blocker() *lockMode {
	for h := range w.holds.AllHandles {
		held := holdOf(h)
		if held == nil || held.mode.isGate {
			continue
		}
		if w.blocks(held.mode) && held.localErr() == nil {
			return held.mode
		}
	}
	return nil
}

func (w *selfWait) report() {
	m := w.blocker()
	if m != nil {
		ev := m.event(core.EventDegraded)
		ev.Err = selfWaitError{text: selfWaitText(m), cause: core.ErrNotAcquired}
		m.observe(w.ctx, ev)
		m.engine.log.Problem(w.ctx, slog.LevelWarn, "an acquire waits for a lock that its caller holds", m.name, "err", ev.Err)
	}
	w.reported <- m
}

// finish ends the watch with err, the result of the wait, and returns the error for the caller.
func (w *selfWait) finish(err error) error {
	if w == nil {
		return err
	}
	if !w.timer.Stop() {
		// The timer has fired. If it has warned of a deadlock, and the wait has succeeded after all, say so.
		warnedOf := <-w.reported
		if warnedOf != nil && err == nil {
			warnedOf.observe(w.ctx, warnedOf.event(core.EventRecovered))
		}
	}
	return w.blameOwnHold(err)
}

// blameOwnHold rewords the error of a wait that gave up on a holder, if that holder is the caller itself.
func (w *selfWait) blameOwnHold(err error) error {
	if !errors.Is(err, core.ErrNotAcquired) {
		return err
	}
	m := w.blocker()
	if m == nil {
		return err
	}
	ended := context.DeadlineExceeded // A server's own timeout can come just before that of the context.
	if w.ctx.Err() != nil {
		ended = contextError(w.ctx)
	}
	return selfWaitError{text: selfWaitText(m) + "; gave up waiting: " + ended.Error(), cause: err}
}

func selfWaitText(held *lockMode) string {
	if held.kind == core.KindSemaphore {
		return "no permit is free, and one is held by the caller itself (take several at once with Permits)"
	}
	return "held by the caller itself (locks are not reentrant; Reentrant and HandleOf use the caller's hold)"
}

// A selfWaitError replaces the text of an error that would blame another holder.
type selfWaitError struct {
	text  string
	cause error
}

func (e selfWaitError) Error() string { return e.text }
func (e selfWaitError) Unwrap() error { return e.cause }

// holdOf returns the hold behind a handle and its wrappers, or nil if no engine has made the handle.
func holdOf(h core.Handle) *hold {
	for {
		switch found := h.(type) {
		case *handle:
			return found.hold
		case interface{ Unwrap() core.Handle }:
			h = found.Unwrap()
		default:
			return nil
		}
	}
}
