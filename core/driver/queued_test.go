package driver

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
)

// A placeKeeper implements PlaceKeeper, and counts the calls of GaveUp.
type placeKeeper struct {
	Claimer
	calls atomic.Int64
}

func (k *placeKeeper) GaveUp() { k.calls.Add(1) }

// lockHeldElsewhere returns the lock "a" of e, on a backend that never grants it and counts the calls of GaveUp.
func lockHeldElsewhere(e *Engine) (core.Lock, *placeKeeper) {
	keeper := &placeKeeper{Claimer: &replyingClaimer{reply: core.ErrNotAcquired}}
	return e.NewLock("a", keeper), keeper
}

// Of the waiters in one process only the first asks the server, and the others queue behind it. LastQueued tells a
// backend the deadline of the last in that queue, which need not be the latest deadline.
func TestLastQueuedReturnsTheDeadlineOfTheLastInLine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const (
			firstTimeout  = 1 * time.Second
			middleTimeout = 3 * time.Second
			lastTimeout   = 2 * time.Second
		)
		e := new(fakeBackend).defaultEngine(t)
		l, _ := lockHeldElsewhere(e)
		for _, timeout := range []time.Duration{firstTimeout, middleTimeout, lastTimeout} {
			startAcquire(t.Context(), core.Within(l, timeout))
		}

		const ofSemaphoreGate = false // The question is about the lock itself.
		deadline, _ := e.LastQueued(core.KindLock, "a", ofSemaphoreGate)
		wantSame(t, "the time until the deadline", time.Until(deadline), lastTimeout)
	})
}

// A PlaceKeeper is a backend that keeps one place at the server for all waiters of a process. The engine calls its
// GaveUp only for a failed acquire that has queued behind another. Neither a TryAcquire nor the first waiter has.
func TestAPlaceKeeperIsNotToldOfAcquiresThatNeverQueued(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, keeper := lockHeldElsewhere(new(fakeBackend).defaultEngine(t))
		first := startAcquire(t.Context(), core.Within(l, time.Second))
		startAcquire(t.Context(), core.Within(l, time.Hour)) // This one queues, but does not fail before the check.

		_, err := l.TryAcquire(t.Context())
		wantError(t, "TryAcquire", err, core.ErrNotAcquired)
		<-first // It times out.
		wantSame(t, "calls of GaveUp", keeper.calls.Load(), 0)
	})
}

// Of the waiters in one process only the first asks the server, and the others queue behind it. A PlaceKeeper is a
// backend that keeps one place at the server for them all. So that it can give up that place, the engine calls GaveUp
// for each failed acquire that has queued, whether or not that acquire has reached the front since.
func TestAPlaceKeeperLearnsOfEachQueuedAcquireThatFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, keeper := lockHeldElsewhere(new(fakeBackend).defaultEngine(t))
		startAcquire(t.Context(), core.Within(l, 1*time.Second)) // the first waiter, which never queues
		reachesTheFront := startAcquire(t.Context(), core.Within(l, 3*time.Second))
		staysQueued := startAcquire(t.Context(), core.Within(l, 2*time.Second))

		<-staysQueued
		wantSame(t, "calls of GaveUp after one queued acquire has timed out", keeper.calls.Load(), 1)
		<-reachesTheFront
		wantSame(t, "calls of GaveUp after both have timed out", keeper.calls.Load(), 2)
	})
}

// A PlaceKeeper is a backend that keeps a place at the server for the waiters of one process, and so must hear of
// each that gives up. That includes a waiter which is cancelled just as the holder's release makes it the next in line.
func TestAPlaceKeeperLearnsOfAnAcquireThatEndsAsItsTurnComes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		keeper := &placeKeeper{Claimer: new(nopClaimer)}
		l := new(fakeBackend).defaultEngine(t).NewLock("a", keeper)
		holder := acquire(t, l)

		// The engine calls this function in the waiter's goroutine, once it has queued. So the waiter sees both
		// the release and the cancel when it goes on.
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		onQueued := func(error) {
			_ = holder.Release(t.Context())
			cancel()
		}
		_, err := l.Acquire(context.WithValue(ctx, core.EventWaiting, onQueued))
		wantError(t, "Acquire", err, context.Canceled)
		wantSame(t, "calls of GaveUp", keeper.calls.Load(), 1)
	})
}
