package driver

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
)

// A passedDeadline is a context whose deadline has passed, and whose timer has not fired yet.
type passedDeadline struct{ context.Context }

func (passedDeadline) Deadline() (time.Time, bool) { return time.Now().Add(-time.Second), true }

// A context counts as expired if it has ended, or if its deadline has passed and its timer has not fired yet.
func TestExpired(t *testing.T) {
	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	wantSame(t, "a cancelled context is expired", expired(cancelled), true)
	wantSame(t, "a context past its deadline is expired", expired(passedDeadline{t.Context()}), true)
	wantSame(t, "a live context is expired", expired(t.Context()), false)
}

// An Acquire waits behind a holder in its own process. If the backend then fails its request, it returns that
// error, which the earlier wait for the holder must not hide.
func TestBackendErrorAfterAWaitInTheLocalQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{}
		l := f.lock(f.defaultEngine(t), "a")
		holder := acquire(t, l)
		waiter := startAcquire(t.Context(), l)
		time.Sleep(time.Second)

		// The error lacks the mark of MayPass, so the engine does not retry it.
		f.onClaim = func(context.Context) error { return errUnreachable } // It wraps errDown.
		holder.Release(t.Context())
		wantError(t, "the waiting Acquire", <-waiter, errDown)
	})
}

// A caller can learn why its Acquire waits, by a callback in the context under the key EventWaiting. Of the waiters in
// one process only the first asks the server. If the server goes down, the callback of a waiter behind the first must
// report that outage too, and not the holder for which the wait began.
func TestOutageIsReportedFromTheLocalQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var down atomic.Bool
		f := &fakeBackend{onClaim: func(context.Context) error {
			if down.Load() {
				return MayPass(errUnreachable)
			}
			return nil
		}}
		otherProcess := f.defaultEngine(t)
		holder := acquire(t, f.lock(otherProcess, "a"))
		defer holder.Release(t.Context())

		l := f.lock(f.defaultEngine(t), "a")
		startAcquire(t.Context(), l) // the first waiter
		var lastReason error
		ctx := context.WithValue(t.Context(), core.EventWaiting, func(reason error) { lastReason = reason })
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		second := startAcquire(ctx, l)

		down.Store(true)
		<-second // It gives up after its minute.
		wantError(t, "the last reason that the second waiter reported", lastReason, core.ErrUnavailable)
	})
}

// An Acquire waits behind a holder in its own process, whose slow release is in flight. Close waits for that
// release, but ends the Acquire at once.
func TestCloseEndsALocalWaitAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{onRelease: func(ctx context.Context) error { return Sleep(ctx, time.Second) }}
		e := f.defaultEngine(t)
		holder := acquire(t, f.lock(e, "a"))
		waiter := startAcquire(t.Context(), f.lock(e, "a"))
		go holder.Release(t.Context())
		synctest.Wait()

		start := time.Now()
		go e.Close()
		if err := <-waiter; !errors.Is(err, core.ErrClosed) || time.Since(start) != 0 {
			t.Errorf("the waiter got %v after %v, want ErrClosed at once", err, time.Since(start))
		}
	})
}
