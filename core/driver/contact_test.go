package driver

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
)

// replyWith makes the next claims fail with these errors, one each.
func (f *fakeBackend) replyWith(replies ...error) {
	f.onClaim = func(context.Context) (err error) {
		if len(replies) > 0 {
			err = replies[0]
			replies = replies[1:]
		}
		return err
	}
}

func TestAHolderInTheLocalQueueCountsAsAContact(t *testing.T) {
	for _, try := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			f := new(fakeBackend)
			l := f.lock(f.engine(t, nil), "a")
			h := acquire(t, l)
			ctx := AsWait(t.Context())
			brief, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			_, err := l.(*lockMode).acquire(brief, try)
			wantError(t, "the first call", err, core.ErrNotAcquired)
			wantSame(t, "the release", h.Release(ctx), nil)
			f.replyWith(errorOf(core.Denied))
			_, err = l.Acquire(ctx)
			wantSame(t, "the second call", err, nil)
		})
	}
}

// The second waiter joins the queue before the first has a reply, and its own first request meets a mistake.
func TestAWaiterInheritsTheContactOfTheOneAhead(t *testing.T) {
	for _, reply := range []error{core.ErrNotAcquired, errorOf(core.Denied)} {
		synctest.Test(t, func(t *testing.T) {
			l, c := newHeldLock(t)
			ctx, cancel := context.WithCancel(AsReturningStandby(t.Context()))
			startAcquire(ctx, l)
			second := startAcquire(t.Context(), l)
			c.replyFor(10*time.Millisecond, reply)
			cancel()
			c.replyFor(time.Second, errorOf(core.Denied))
			c.replyFor(0, nil)
			wantSame(t, "the second wait", <-second, nil)
		})
	}
}

func TestTheFirstReplyCountsAsAContact(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := new(fakeBackend)
		f.replyWith(core.ErrNotAcquired, errorOf(core.Denied))
		acquire(t, f.lock(f.engine(t, nil), "a"))
	})
}

func TestOnlyAMistakeThatIsWaitedOutIsObserved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, c := newHeldLock(t)
		c.replyFor(0, errorOf(core.Denied))
		ctx := AsReturningStandby(t.Context())
		_, err := l.TryAcquire(ctx)
		wantSame(t, "a try meets the mistake", core.IsMistake(err), true)
		_, err = core.Within(l, time.Microsecond).Acquire(ctx)
		wantSame(t, "so does a wait whose time is over", core.IsMistake(err), true)
		wantSame(t, "events", len(c.events), 0)
	})
}

func TestTheReadOfAStandbyOutlastsAMistake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var types []core.EventType
		f := new(fakeBackend)
		f.replyWith(errorOf(core.Denied), errorOf(core.Denied))
		c := valueClaimer{read: func(ctx context.Context) (core.Value, error) { return core.Value{}, f.onClaim(ctx) }}
		e := f.engine(t, func(cfg *Config) {
			cfg.Observer = core.ObserverFunc(func(_ context.Context, ev core.Event) {
				types = append(types, ev.Type)
				wantSame(t, "the event names the mistake", core.IsMistake(ev.Err), ev.Type != core.EventRecovered)
			})
		})
		_, err := core.ReadValue(AsReturningStandby(t.Context()), e.NewLock("a", c))
		wantSame(t, "the read", err, nil)
		wantSame(t, "events", fmt.Sprint(types), fmt.Sprint([]core.EventType{core.EventDegraded, core.EventWaiting, core.EventRecovered}))
	})
}

func TestAnOutageIsNoContact(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := new(fakeBackend)
		f.replyWith(MayPass(errorOf(core.Unreachable)), errorOf(core.Denied))
		_, err := f.lock(f.engine(t, nil), "a").Acquire(t.Context())
		wantSame(t, "the mistake ends the wait", core.IsMistake(err), true)
	})
}
