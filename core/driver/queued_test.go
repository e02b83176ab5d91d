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

// Of the waiters in one process only the first asks the server, and the others queue behind it. A PlaceKeeper is a
// backend that keeps one place at the server for them all. So that it can give up that place, the engine calls GaveUp
// for each failed acquire that has queued behind another, and for no other.
func TestAPlaceKeeperLearnsOfEachQueuedAcquireThatFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := new(fakeBackend).defaultEngine(t)
		heldElsewhere := &replyingClaimer{reply: core.ErrNotAcquired}
		keeper := &placeKeeper{Claimer: heldElsewhere}
		l := e.NewLock("a", keeper)

		// Three acquires line up, and all will time out: first the head, then the last, then the middle one.
		const (
			headTimeout   = 1 * time.Second
			middleTimeout = 3 * time.Second
			lastTimeout   = 2 * time.Second
		)
		head := startAcquire(t.Context(), core.Within(l, headTimeout))
		middle := startAcquire(t.Context(), core.Within(l, middleTimeout))
		last := startAcquire(t.Context(), core.Within(l, lastTimeout))

		// LastQueued tells the backend the deadline of the last in line, which need not be the latest deadline.
		deadline, _ := e.LastQueued(core.KindLock, "a", false /* gate */)
		wantSame(t, "the time until the deadline from LastQueued", time.Until(deadline), lastTimeout)

		// Neither a TryAcquire nor the head ever queues behind another acquire.
		_, err := l.TryAcquire(t.Context())
		wantError(t, "TryAcquire", err, core.ErrNotAcquired)
		<-head
		wantSame(t, "calls of GaveUp after TryAcquire and the head have failed", keeper.calls.Load(), 0)

		// The last acquire times out while it is still queued.
		<-last
		wantSame(t, "calls of GaveUp after the last has failed", keeper.calls.Load(), 1)

		// The middle one has moved up to the head, but counts too, because it had queued.
		<-middle
		wantSame(t, "calls of GaveUp after the last and the middle one have failed", keeper.calls.Load(), 2)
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
