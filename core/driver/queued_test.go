package driver

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
)

// A placeKeeper counts the calls of GaveUp.
type placeKeeper struct {
	Claimer
	calls atomic.Int64
}

func (k *placeKeeper) GaveUp() { k.calls.Add(1) }

func TestAPlaceKeeperLearnsOfEachQueuedAcquireThatFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := new(fakeBackend).engine(t, nil)
		keeper := &placeKeeper{Claimer: &replyingClaimer{reply: core.ErrNotAcquired}}
		l := e.NewLock("a", keeper)
		first := startAcquire(t.Context(), core.Within(l, time.Second))
		second := startAcquire(t.Context(), core.Within(l, 3*time.Second))
		third := startAcquire(t.Context(), core.Within(l, 2*time.Second))
		deadline, _ := e.LastQueued(core.KindLock, "a", false)
		wantSame(t, "the time of the last waiter", time.Until(deadline), 2*time.Second)
		_, err := l.TryAcquire(t.Context())
		wantError(t, "a try", err, core.ErrNotAcquired)
		<-first
		wantSame(t, "calls after an acquire that never queued", keeper.calls.Load(), 0)
		<-third
		wantSame(t, "calls after one that ended in the queue", keeper.calls.Load(), 1)
		<-second
		wantSame(t, "calls after one that had its turn", keeper.calls.Load(), 2)
	})
}

func TestAPlaceKeeperLearnsOfAnAcquireThatEndsAsItsTurnComes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		keeper := &placeKeeper{Claimer: new(nopClaimer)}
		l := new(fakeBackend).engine(t, nil).NewLock("a", keeper)
		h := acquire(t, l)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		_, err := l.Acquire(context.WithValue(ctx, core.EventWaiting, func(error) {
			_ = h.Release(t.Context())
			cancel()
		}))
		wantError(t, "the acquire", err, context.Canceled)
		wantSame(t, "calls", keeper.calls.Load(), 1)
	})
}
