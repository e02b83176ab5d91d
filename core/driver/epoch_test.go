package driver

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
)

// After a failover, both Acquire and TryAcquire wait until grants resume. Only Acquire reports that pause to the
// callback with which a caller, such as core.AcquireAll, asks why it waits.
func TestOnlyAWaitReportsThePause(t *testing.T) {
	for name, c := range map[string]struct {
		call       func(core.Lock, context.Context) (core.Handle, error)
		wantReport bool
	}{
		"Acquire":    {call: core.Lock.Acquire, wantReport: true},
		"TryAcquire": {call: core.Lock.TryAcquire, wantReport: false},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := newlyPromotedPrimary()
			ctx, cancel := context.WithTimeout(t.Context(), 2*testPause) // It outlasts the pause.
			defer cancel()
			var reasons []error
			callback := func(reason error) { reasons = append(reasons, reason) }
			ctx = context.WithValue(ctx, core.EventWaiting, callback) // The engine looks for it under this key.

			_, err := c.call(p.lock(p.open(t), "x"), ctx)
			wantSame(t, "the error of "+name, err, nil)
			wantSame(t, name+" has reported a reason", len(reasons) > 0, c.wantReport)
			for _, reason := range reasons {
				wantErrorOfThePause(t, reason)
			}
		})
	}
}

// An Acquire that waits for the pause after a failover has had a reply from the server, so its settings are right.
// If the server then refuses logins for a while, the Acquire keeps waiting instead of failing.
func TestAWaitThatHasSeenThePauseOutlastsAMistake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newlyPromotedPrimary()
		result := startAcquire(t.Context(), core.Within(p.lock(p.open(t), "x"), time.Hour))

		p.failChecks(errorOf(core.Denied))
		time.Sleep(3 * testPause) // The refusals go on beyond the pause.
		p.failChecks(nil)
		wantSame(t, "the error of Acquire", <-result, nil)
	})
}

// With the option Failover, an Acquire waits while the checks of the primary fail. When its time is up, it returns
// their error, and the provider's gauge Stalled shows for how long the backend has not replied.
func TestFailedChecksAreTheReasonOfAWaitAndAStall(t *testing.T) {
	const (
		timeout = time.Minute
		slack   = 10 * time.Second // The gauge need only cover most of the wait.
	)
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary()
		p.failChecks(errclass.New(core.Unreachable, errDown, ""))
		e := p.open(t)

		_, err := core.Within(p.lock(e, "x"), timeout).Acquire(t.Context())
		wantError(t, "Acquire", err, errDown)
		if got := e.Activity().Stalled(); got <= timeout-slack {
			t.Errorf("Stalled is %v, want more than %v", got, timeout-slack)
		}
	})
}

// With the option Failover, each TryAcquire during an outage needs a new check of the primary, and fails with it.
// The engine repeats failed checks at growing intervals, but a new call does not wait for those: its check is sent
// minCheckInterval (250 ms) after the previous one, the least distance that the engine allows.
func TestANewAcquireDoesNotWaitForTheBackoffOfTheChecks(t *testing.T) {
	const (
		calls      = 5                // enough for a growing interval to show
		checkTakes = time.Millisecond // not 0, so that the call is already waiting when its check fails
	)
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary()
		p.delayChecks(checkTakes)
		p.failChecks(errDown)
		l := p.lock(p.open(t), "x")

		checkSent := time.Now() // The first check is sent at once.
		for i := range calls {
			_, err := l.TryAcquire(t.Context())
			wantError(t, "TryAcquire", err, errDown)
			wantSame(t, fmt.Sprintf("the end of call %d, since its check was due", i), time.Since(checkSent), checkTakes)

			synctest.Wait() // The engine schedules its own, later retry.
			checkSent = checkSent.Add(minCheckInterval)
		}
	})
}

// A TryAcquire waits for the pause after a failover. One failed check of the primary does not end the call, because
// the earlier check still vouches for the server. Once a connection has reached another server, that is no longer so
// (the "epoch" has ended), and the call fails with the error of the check.
func TestATryInThePauseOutlastsAFailedCheckOnlyDuringItsEpoch(t *testing.T) {
	const (
		checkFailsAt  = time.Millisecond
		otherServerAt = 2 * time.Millisecond
	)
	synctest.Test(t, func(t *testing.T) {
		p := newlyPromotedPrimary() // the server "a"
		e := p.open(t)
		start := time.Now()
		time.AfterFunc(checkFailsAt, func() {
			p.failChecks(errDown)
			_ = checkNow(t, e)
		})
		time.AfterFunc(otherServerAt, func() { e.cfg.Failover.Connected("b") })

		_, err := p.lock(e, "x").TryAcquire(t.Context())
		wantError(t, "TryAcquire", err, errDown)
		wantSame(t, "the duration of TryAcquire", time.Since(start), otherServerAt)
	})
}

// With the option Failover, no lock is granted for testPause (20 s) after a failover. AwaitPause waits for the end of
// that pause without taking a lock, and reports whether it has come.
func TestAwaitPause(t *testing.T) {
	t.Run("it waits for the pause, of which the observer is told once", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			p := newlyPromotedPrimary() // The fake server also records the observer's events about the pause.
			e := p.open(t)
			start := time.Now()
			wantSame(t, "AwaitPause", e.AwaitPause(t.Context()), true)
			wantSame(t, "the duration of AwaitPause", time.Since(start), testPause)

			acquire(t, p.lock(e, "x")) // It must not repeat the events.
			beginAndEnd := []core.EventType{core.EventDegraded, core.EventRecovered}
			wantSame(t, "events", fmt.Sprint(p.events), fmt.Sprint(beginAndEnd))
		})
	})
	t.Run("it returns false without the option", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			withoutFailover := newlyPromotedPrimary().engine(t, nil)
			wantSame(t, "AwaitPause", withoutFailover.AwaitPause(t.Context()), false)
		})
	})
	t.Run("it returns false after Close", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			e := settledPrimary().open(t) // The pause is long over.
			wantSame(t, "AwaitPause before Close", e.AwaitPause(t.Context()), true)
			e.Close()
			wantSame(t, "AwaitPause after Close", e.AwaitPause(t.Context()), false)
		})
	})
}

// With the option Failover, no lock is granted for testPause (20 s) after a failover. Two waiters are queued within
// their process for all that time. The first then gets the lock from the new primary, and hands it to the second
// without a request. That second hold is tied to the new primary too, so another failover ends it.
func TestWaitersInTheLocalQueueMoveToTheNewEpoch(t *testing.T) {
	const blockedFor = 3 * testPause // The failover and its pause are long over by then.
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary()
		e := p.open(t)
		e.cfg.LocalHandoff = Handoff{Count: 1, For: time.Hour} // A release may pass the hold to the next waiter, once.
		l := p.lock(e, "x")
		start := time.Now()

		// An acquire whose request hangs blocks the queue until it gives up.
		var requests atomic.Int32
		p.onClaim = func(ctx context.Context) error {
			if requests.Add(1) == 1 {
				return neverReply(ctx)
			}
			return nil
		}
		startAcquire(t.Context(), core.Within(l, blockedFor))

		// The two waiters queue behind it before the failover. The first releases the lock at once.
		go func() { _ = core.Do(t.Context(), l, func(context.Context) error { return nil }) }()
		synctest.Wait()
		time.AfterFunc(time.Second, func() { p.failOverAndReconnect("b", e) })
		second := acquire(t, l)
		wantSame(t, "the time of the second waiter's grant", time.Since(start), blockedFor)
		const firstWaitersToken = fakeTokenStep // the fake server's first grant; a hand-off adds 1
		wantSame(t, "the second waiter's token", second.Token(), firstWaitersToken+1)

		p.failOverAndReconnect("c", e)
		wantError(t, "the hold after another failover", second.Err(), errOtherServer)
	})
}

// A failover ends a hold, so the waiter that is queued behind it in the same process gets its turn while grants are
// paused. That waiter sends no request until the pause is over. Meanwhile the backend is told to give up any place
// that it keeps for the waiter in the server's queue.
func TestAWaiterWhoseTurnComesInThePauseSendsNothing(t *testing.T) {
	const failoverAt = time.Second
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary()
		e := p.open(t)
		holdUntilCleanup(t, p.lock(e, "x"))
		start := time.Now()
		time.AfterFunc(failoverAt, func() { p.failOverAndReconnect("b", e) })

		// The waiter's backend grants every request at once, and numbers the requests by their tokens.
		backend := &placeKeeper{Claimer: new(nopClaimer)}
		waiter := acquire(t, core.Within(e.NewLock("x", backend), time.Hour))
		wantSame(t, "the token, and so the number of requests", waiter.Token(), 1)
		if took := time.Since(start); took < failoverAt+testPause {
			t.Errorf("the request was sent after %v, want at least %v", took, failoverAt+testPause)
		}
		wantSame(t, "calls of GaveUp, which gives up the place", backend.calls.Load(), 1)
	})
}

// With the option Failover, a call starts over (in a new "epoch") if a connection has reached another server during its
// request. If that happens to every request, TryAcquire gives up after maxTries (3) of them, and says that the
// primary is not confirmed.
func TestATryFailsIfEachOfItsEpochsEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary() // the server "a"
		e := p.open(t)
		requests := 0
		p.onClaim = func(context.Context) error {
			requests++
			e.cfg.Failover.Connected("b") // a stray connection; the primary remains "a"
			return core.ErrNotAcquired
		}

		_, err := p.lock(e, "x").TryAcquire(t.Context())
		wantError(t, "TryAcquire", err, errUnconfirmed)
		wantSame(t, "requests", requests, maxTries)
	})
}

// With the option Failover, an Acquire starts over (in a new "epoch") if a connection reaches another server during its
// request. It is still one call: it remembers that its login has worked, and so outlasts a refused login, and the
// observer gets each event once.
func TestAnAcquireContinuesInTheNextEpoch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary() // the server "a"
		e := p.open(t)
		var events []core.EventType
		e.cfg.Observer = core.ObserverFunc(func(_ context.Context, ev core.Event) { events = append(events, ev.Type) })

		// The server's reply to each request, and what follows from it.
		replies := []struct {
			err         error
			otherServer bool // a connection reaches another server during the request
		}{
			{err: errDown, otherServer: true}, // The call starts over.
			{err: errorOf(core.Denied)},       // EventDegraded and EventWaiting
			{err: errDown, otherServer: true}, // The call starts over, while the refused login is being reported.
			{err: core.ErrNotAcquired},        // EventRecovered, because the login works
			{err: core.ErrNotAcquired},        // no second EventWaiting
			{err: nil},                        // EventAcquired
		}
		p.onClaim = func(context.Context) error {
			next := replies[0]
			replies = replies[1:]
			if next.otherServer {
				e.cfg.Failover.Connected("b") // a stray connection; the primary remains "a"
			}
			return next.err
		}

		holdUntilCleanup(t, p.lock(e, "x"))
		want := []core.EventType{core.EventDegraded, core.EventWaiting, core.EventRecovered, core.EventAcquired}
		wantSame(t, "events", fmt.Sprint(events), fmt.Sprint(want))
	})
}

// An exported hold can pass between processes with and without the option Failover. A process with the option imports
// it only while the primary is the same (in the same "epoch"), because a new primary may have missed that the hold
// had ended.
func TestAnExportedHoldEndsWithItsEpoch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary()
		e := p.open(t)
		withFailover := p.exportableLock(e)
		withoutFailover := p.exportableLock(p.engine(t, nil))

		// The hold passes from each importer to the next.
		text := export(t, acquire(t, withFailover))
		for _, importer := range []core.Lock{withFailover, withoutFailover, withFailover} {
			h, err := core.Import(t.Context(), importer, text)
			wantSame(t, "the error of an import before the failover", err, nil)
			text = export(t, h)
		}

		p.failOverAndReconnect("b", e)
		_, err := core.Import(t.Context(), withFailover, text)
		wantError(t, "an import after the failover", err, errImportEpoch)
	})
}

// Each failover pauses grants anew. TryAcquire gives up after two pauses, but Acquire waits for as long as the
// failovers go on. Here that is five pauses, and the observer hears of one interruption, the pause itself.
func TestAnAcquireOutlastsFailoversThatFollowEachOther(t *testing.T) {
	const (
		interval  = testPause / 2
		failovers = 10
	)
	synctest.Test(t, func(t *testing.T) {
		p := newlyPromotedPrimary()
		for i := 1; i <= failovers; i++ {
			time.AfterFunc(time.Duration(i)*interval, func() { p.failOverTo(fmt.Sprint("server ", i)) })
		}
		start := time.Now()
		holdUntilCleanup(t, p.lock(p.open(t), "x"))

		const lastPauseEnds = failovers*interval + testPause
		if took := time.Since(start); took < lastPauseEnds {
			t.Errorf("the lock was granted after %v, want at least %v", took, lastPauseEnds)
		}
		wantSame(t, "events", fmt.Sprint(p.events), fmt.Sprint([]core.EventType{core.EventDegraded, core.EventRecovered}))
	})
}
