package driver

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
)

func TestOnlyAWaitReportsThePause(t *testing.T) {
	for _, try := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			p := &fakePrimary{server: "a"}
			var reasons []error
			ctx, cancel := context.WithTimeout(t.Context(), 2*testPause)
			defer cancel()
			ctx = context.WithValue(ctx, core.EventWaiting, func(reason error) { reasons = append(reasons, reason) })
			_, err := p.lock(p.open(t), "x").(*lockMode).acquire(ctx, try)
			wantSame(t, "the acquire", err, nil)
			wantSame(t, "reported", len(reasons) > 0, !try)
			for _, reason := range reasons {
				wantPaused(t, reason)
			}
		})
	}
}

func TestAWaitThatHasSeenThePauseOutlastsAMistake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &fakePrimary{server: "a"}
		result := startAcquire(t.Context(), core.Within(p.lock(p.open(t), "x"), time.Hour))
		p.failReads(errorOf(core.Denied))
		time.Sleep(time.Minute)
		p.failReads(nil)
		wantSame(t, "the wait", <-result, nil)
	})
}

func TestFailedChecksAreTheReasonOfAWaitAndAStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary()
		p.failReads(errclass.New(core.Unreachable, errDown, ""))
		e := p.open(t)
		_, err := core.Within(p.lock(e, "x"), time.Minute).Acquire(t.Context())
		wantError(t, "the wait", err, errDown)
		wantSame(t, "stalled", e.Activity().Stalled() > 50*time.Second, true)
	})
}

func TestANewAcquireDoesNotWaitForTheBackoffOfTheChecks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary()
		p.delay = time.Millisecond // A try ignores a check that has failed before the try looks.
		p.failReads(errDown)
		l := p.lock(p.open(t), "x")
		start := time.Now()
		for i := range 5 {
			_, err := l.TryAcquire(t.Context())
			wantError(t, "the try", err, errDown)
			wantSame(t, "its end", time.Since(start), time.Duration(i)*minCheckInterval+p.delay)
			synctest.Wait()
		}
	})
}

func TestATryInThePauseOutlastsAFailedCheckOnlyDuringItsEpoch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &fakePrimary{server: "a"}
		e := p.open(t)
		go func() {
			time.Sleep(time.Millisecond)
			p.failReads(errDown)
			_ = checkNow(t, e)
			time.Sleep(time.Millisecond)
			e.cfg.Failover.Connected("b")
		}()
		start := time.Now()
		_, err := p.lock(e, "x").TryAcquire(t.Context())
		wantError(t, "the try", err, errDown)
		wantSame(t, "its end", time.Since(start), 2*time.Millisecond)
	})
}

func TestAwaitPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &fakePrimary{server: "a"}
		wantSame(t, "without a Failover", p.engine(t, nil).AwaitPause(t.Context()), false)
		e := p.open(t)
		start := time.Now()
		wantSame(t, "with one", e.AwaitPause(t.Context()), true)
		wantSame(t, "the wait", time.Since(start), testPause)
		acquire(t, p.lock(e, "x"))
		wantSame(t, "events", fmt.Sprint(p.events), fmt.Sprint([]core.EventType{core.EventDegraded, core.EventRecovered}))
		e.Close()
		wantSame(t, "after Close", e.AwaitPause(t.Context()), false)
	})
}

// queueBehindASlowRequest starts an acquire whose request fails after a minute, and returns the lock.
func (p *fakePrimary) queueBehindASlowRequest(t *testing.T, e *Engine) core.Lock {
	var sent atomic.Bool
	p.onClaim = func(ctx context.Context) error {
		if sent.Swap(true) {
			return nil
		}
		return neverReply(ctx)
	}
	l := p.lock(e, "x")
	startAcquire(t.Context(), core.Within(l, time.Minute))
	return l
}

// Both waiters began in the old epoch. The first asks the server in the new one, and hands the lock to the second.
func TestWaitersInTheLocalQueueMoveToTheNewEpoch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary()
		e := p.open(t)
		e.cfg.LocalHandoff = Handoff{Count: 1, For: time.Hour}
		l := p.queueBehindASlowRequest(t, e)
		start := time.Now()
		go func() { _ = core.Do(t.Context(), l, func(context.Context) error { return nil }) }()
		time.Sleep(time.Second)
		time.AfterFunc(time.Second, func() { p.moveTo("b", e) })
		h := acquire(t, l)
		wantSame(t, "the wait", time.Since(start), time.Minute)
		wantSame(t, "the token of the hand-off", h.Token(), 11)
		p.moveTo("c", e)
		wantError(t, "the hold after another failover", h.Err(), errOtherServer)
	})
}

func TestAWaiterWhoseTurnComesInThePauseSendsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary()
		e := p.open(t)
		acquire(t, p.lock(e, "x"))
		keeper := &placeKeeper{Claimer: new(nopClaimer)}
		time.AfterFunc(time.Second, func() { p.moveTo("b", e) })
		wantSame(t, "requests", acquire(t, core.Within(e.NewLock("x", keeper), time.Hour)).Token(), 1)
		wantSame(t, "places given up", keeper.calls.Load(), 1)
	})
}

func TestATryFailsIfEachOfItsEpochsEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary()
		e := p.open(t)
		requests := 0
		p.onClaim = func(context.Context) error {
			requests++
			e.cfg.Failover.Connected("b")
			return core.ErrNotAcquired
		}
		_, err := p.lock(e, "x").TryAcquire(t.Context())
		wantError(t, "the try", err, errUnconfirmed)
		wantSame(t, "requests", requests, maxTries)
	})
}

// The first request ends its epoch. The acquire has then reached the backend, but has not reported a wait yet.
// The third ends the next epoch during a mistake, whose end the observer must still learn.
func TestAnAcquireContinuesInTheNextEpoch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary()
		e := p.open(t)
		var types []core.EventType
		recordEventTypes(&types)(&e.cfg)
		replies := []error{errDown, errorOf(core.Denied), errDown, core.ErrNotAcquired, core.ErrNotAcquired, nil}
		p.onClaim = func(context.Context) error {
			err := replies[0]
			replies = replies[1:]
			if errors.Is(err, errDown) {
				e.cfg.Failover.Connected("b")
			}
			return err
		}
		acquire(t, p.lock(e, "x"))
		wantSame(t, "events", fmt.Sprint(types), fmt.Sprint([]core.EventType{core.EventDegraded, core.EventWaiting, core.EventRecovered, core.EventAcquired}))
	})
}

func TestAnExportedHoldEndsWithItsEpoch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary()
		e := p.open(t)
		with := p.portable(e)
		without := p.portable(p.engine(t, nil))
		text := export(t, acquire(t, with))
		for _, l := range []core.Lock{with, without, with} {
			h, err := core.Import(t.Context(), l, text)
			wantSame(t, "an import", err, nil)
			text = export(t, h)
		}
		p.moveTo("b", e)
		_, err := core.Import(t.Context(), with, text)
		wantError(t, "an import after a failover", err, errImportEpoch)
	})
}
