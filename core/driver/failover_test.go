package driver

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/internal/lease"
)

// The option Failover is the time for which grants pause after a failover. 0 turns the option off, and any other
// value must be from 11 s to an hour.
func TestThePauseHasLimits(t *testing.T) {
	const shortest, longest = 11 * time.Second, time.Hour
	for _, c := range []struct {
		pause   time.Duration
		wantOn  bool
		wantErr error
	}{
		{pause: -1, wantErr: core.ErrInvalid},
		{pause: 0, wantOn: false},
		{pause: shortest - 1, wantErr: core.ErrInvalid},
		{pause: shortest, wantOn: true},
		{pause: longest, wantOn: true},
		{pause: longest + 1, wantErr: core.ErrInvalid},
	} {
		f, err := NewFailover(c.pause, newlyPromotedPrimary())
		wantError(t, fmt.Sprint("NewFailover with ", c.pause), err, c.wantErr)
		wantSame(t, fmt.Sprint("the option is on with ", c.pause), f != nil, c.wantOn)
	}
}

// With the option Failover, no lock is granted for testPause (20 s) after a failover. The first process stores the
// start of that pause on the server, as a marker, so later processes wait only for the rest of it, whatever their own
// clocks say. Each call of p.open stands for a new process.
func TestAllProcessesShareOnePause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newlyPromotedPrimary()
		p.offset = -time.Hour // The server's clock differs from those of the processes.
		start := time.Now()

		// The first process begins the pause, gives up early in it, and exits.
		first := p.open(t)
		_, err := core.Within(p.lock(first, "x"), testPause/4).Acquire(t.Context())
		wantErrorOfThePause(t, err)
		first.Close()

		// The second waits for the rest. Even TryAcquire does that.
		_, err = p.lock(p.open(t), "x").TryAcquire(t.Context())
		wantSame(t, "the error of the second process", err, nil)
		wantSame(t, "the time of its grant", time.Since(start), testPause)

		// The third does not wait.
		acquire(t, p.lock(p.open(t), "y"))
		wantSame(t, "the time of the third process's grant", time.Since(start), testPause)

		wantSame(t, "markers written", p.marks, 1)

		// A process tells its observer when it meets the pause (Degraded), and when it has waited it out (Recovered).
		want := []core.EventType{
			core.EventDegraded,                      // of the first process
			core.EventDegraded, core.EventRecovered, // of the second
		}
		wantSame(t, "events", fmt.Sprint(p.events), fmt.Sprint(want))
	})
}

// With the option Failover, a provider checks that its server is still the primary, but only while it is in use.
// The check at opening (Verify) serves a burst of short holds, and an idle provider sends nothing.
func TestOnlyAProviderInUseChecks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary()
		e := p.open(t)
		wantSame(t, "the error of Verify", e.cfg.Failover.Verify(t.Context()), nil)
		for range 100 { // These take 0.1 s in all, and the next regular check would be due after 3 s.
			wantSame(t, "the error of a release", acquire(t, p.lock(e, "x")).Release(t.Context()), nil)
			time.Sleep(time.Millisecond)
		}

		time.Sleep(time.Hour)
		wantSame(t, "checks until the end of the idle hour", p.checkCount(), 1) // that of Verify
		wantSame(t, "the idle provider holds a lock", e.cfg.Failover.Holding(), false)
	})
}

// With the option Failover, a provider that has been idle resumes its checks that the server is still the primary:
// one for the next acquire, and then one every checkInterval (3 s) while the hold lasts.
func TestChecksResumeAfterAnIdleTime(t *testing.T) {
	const (
		longHold         = 5 * time.Minute
		shortestInterval = checkInterval * 9 / 10 // Jitter takes off up to a tenth.
		fewestChecks     = int(longHold / checkInterval)
		mostChecks       = int(longHold/shortestInterval) + 1 // rounded up
	)
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary()
		e := p.open(t)
		wantSame(t, "the error of a release", acquire(t, p.lock(e, "x")).Release(t.Context()), nil)
		time.Sleep(time.Hour) // The provider has been in use, and is now idle.

		before := p.checkCount()
		h := acquire(t, p.lock(e, "x"))
		wantSame(t, "the provider holds a lock", e.cfg.Failover.Holding(), true)
		wantSame(t, "checks for the acquire", p.checkCount()-before, 1)

		before = p.checkCount()
		time.Sleep(longHold)
		if n := p.checkCount() - before; n < fewestChecks || n > mostChecks {
			t.Fatalf("%d checks in %v, want %d to %d", n, longHold, fewestChecks, mostChecks)
		}
		wantSame(t, "the error of the hold", h.Err(), nil)
	})
}

// With the option Failover, an acquire needs a recent check that the server is still the primary. A provider that
// takes a lock briefly every second makes those checks in the background, so only its first acquire waits for one.
func TestShortHoldsNeverWaitForACheck(t *testing.T) {
	const checkTakes = 100 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary()
		p.delayChecks(checkTakes)
		l := p.lock(p.open(t), "x")
		var waited time.Duration
		for range 60 { // A minute has many intervals between checks.
			start := time.Now()
			wantSame(t, "the error of a release", acquire(t, l).Release(t.Context()), nil)
			waited += time.Since(start)
			time.Sleep(time.Second)
		}
		wantSame(t, "the sum of all waits", waited, checkTakes)
	})
}

// With the option Failover, a hold lasts only for trustForLessDrift (10 s, less 1 % and 2 ms for clock drift) after the
// last check that has confirmed the primary. That time counts from when the check was sent, so a slow reply does not
// lengthen it. The error of the lost hold says why the later checks have failed.
func TestTrustCountsFromBeforeTheCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary()
		p.delayChecks(time.Second)
		checkSent := time.Now()
		h := acquire(t, p.lock(p.open(t), "x")) // It makes the only successful check.
		p.failChecks(errDown)

		wantSame(t, "the time until the loss", lostAfter(t, h, checkSent), trustForLessDrift)
		if err := h.Err(); !errors.Is(err, errDown) || !strings.Contains(err.Error(), errDown.Error()) {
			t.Errorf("Err is %v, want it to match and to quote %q", err, errDown)
		}
	})
}

// With the option Failover, a provider checks its primary over a new connection every checkInterval (3 s), and its
// holds end 10 s after the last successful check. That is enough to survive five seconds in which new connections are
// refused or hang, wherever that outage begins between two checks.
func TestAHoldOutlastsFiveSecondsWithoutNewConnections(t *testing.T) {
	const (
		outage        = 5 * time.Second
		refusedAtOnce = 0
		hanging       = time.Hour
	)
	for begin := time.Duration(0); begin < checkInterval; begin += 100 * time.Millisecond {
		for _, delay := range []time.Duration{refusedAtOnce, hanging} {
			synctest.Test(t, func(t *testing.T) {
				p := settledPrimary()
				h := acquire(t, p.lock(p.open(t), "x"))
				time.Sleep(begin)

				p.delayChecks(delay)
				p.failChecks(errDown)
				time.Sleep(outage)
				p.failChecks(nil)
				p.delayChecks(0)

				time.Sleep(time.Minute) // long enough for a loss to show
				if err := h.Err(); err != nil {
					t.Fatalf("after an outage from %v on, with replies delayed by %v: %v, want no loss", begin, delay, err)
				}
			})
		}
	}
}

// A slowLeaver needs that long to close its connections to other servers.
type slowLeaver struct {
	*fakePrimary
	takes time.Duration
}

func (p slowLeaver) LeaveOthers(server string) {
	time.Sleep(p.takes)
	p.fakePrimary.LeaveOthers(server)
}

// With the option Failover, a provider checks every checkInterval which server is the primary. When it finds a new
// one, the hold is lost at once. The release waits until the provider has closed its connections to the old server,
// so that it frees the replicated hold on the new one.
func TestALostHoldIsReleasedOnTheNewPrimary(t *testing.T) {
	const switchTakes = time.Second // to close the connections to other servers
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary() // the server "a"
		releasedOn := make(chan string, 1)
		p.onRelease = func(context.Context) error {
			releasedOn <- p.connectedServer()
			return nil
		}
		e := p.open(t)
		e.cfg.Failover.primary = slowLeaver{fakePrimary: p, takes: switchTakes}
		firstCheck := time.Now() // The acquire makes it.
		h := acquire(t, p.lock(e, "x"))

		// The second check ends the hold, without waiting for the switch.
		p.failOverTo("b")
		if took := lostAfter(t, h, firstCheck); took > checkInterval {
			t.Fatalf("the hold was lost %v after the first check, want at most %v", took, checkInterval)
		}

		e.Close() // It waits for the release.
		wantSame(t, "the server that got the release", <-releasedOn, "b")
	})
}

// The option Failover cannot work behind a connection pooler. A provider checks its server every checkInterval (3 s),
// but some poolers show only in some checks. So after a check has found one, acquires fail for refusalMemory (30 s)
// even if later checks succeed. Existing holds continue.
func TestOneRefusalStopsAcquiresForAWhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary()
		e := p.open(t)
		existing := acquire(t, p.lock(e, "x"))
		poolerFound := errclass.RefuseFailover("a pooler", "connect directly") // It matches ErrUnsupported.
		p.failChecks(poolerFound)
		time.Sleep(checkInterval + time.Second) // The next regular check finds the pooler.
		p.failChecks(nil)                       // Later checks do not.

		_, err := p.lock(e, "y").Acquire(t.Context())
		wantError(t, "an acquire soon after the pooler was found", err, errors.ErrUnsupported)

		time.Sleep(refusalMemory)
		_, err = p.lock(e, "y").Acquire(t.Context())
		wantSame(t, "the error of a later acquire", err, nil)
		wantSame(t, "the error of the existing hold", existing.Err(), nil)
	})
}

// With the option Failover, a hold lasts only for trustFor (10 s) after the last check of the primary; then its "epoch"
// ends. A machine that was suspended for that long sees it by its wall clock, although its timers have stood still.
// Err reports the loss at once, and Done is closed by the next check, within checkInterval (3 s).
func TestASuspendedMachineKnowsThatItsEpochHasEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary()
		p.duration = time.Hour // of the lease, which is thus too long to be the reason for a loss
		var suspendedFor atomic.Int64
		wallClock := func() time.Time { return time.Now().Add(time.Duration(suspendedFor.Load())) }
		e := p.openAt(t, lease.Clock{Now: time.Now, Wall: wallClock})
		watchedByErr := acquire(t, p.lock(e, "x"))
		watchedByDone := acquire(t, p.lock(e, "y"))
		synctest.Wait()

		suspendedFor.Store(int64(trustFor))
		wantError(t, "Err right after the suspension", watchedByErr.Err(), core.ErrLost)
		wantLostWithin(t, watchedByDone, checkInterval)
	})
}

// With the option Failover, a provider stores a marker on the primary, and its holds last only while it finds the same
// server with the same marker (an "epoch"). After a change of either, all holds are lost, grants pause for testPause
// (20 s), and the provider keeps only its connections to the present primary.
func TestWhatEndsAnEpoch(t *testing.T) {
	for name, c := range map[string]struct {
		change      func(*fakePrimary, *Engine)
		wantCause   error
		wantWithin  time.Duration // until the loss; the provider checks every checkInterval (3 s)
		wantServers []string      // the provider is connected only to the first of these, and later only to the next
	}{
		"a check finds another server": {
			change:      func(p *fakePrimary, _ *Engine) { p.failOverTo("b") },
			wantCause:   errOtherServer,
			wantWithin:  checkInterval,
			wantServers: []string{"a", "b"},
		},
		"a check finds no marker": {
			change:      func(p *fakePrimary, _ *Engine) { p.with(func() { p.marker = "" }) },
			wantCause:   errOtherMarker,
			wantWithin:  checkInterval,
			wantServers: []string{"a"},
		},
		"a new connection reaches another server": {
			change:      func(p *fakePrimary, e *Engine) { p.failOverAndReconnect("b", e) },
			wantCause:   errOtherServer,
			wantWithin:  0,
			wantServers: []string{"a", "b"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := settledPrimary() // the server "a"
				e := p.open(t)
				h := acquire(t, p.lock(e, "x"))
				e.cfg.Failover.Connected("a") // A new connection to the same server ends nothing.
				time.Sleep(time.Second)
				wantSame(t, "the error of the hold before the change", h.Err(), nil)

				c.change(p, e)
				wantLostWithin(t, h, c.wantWithin)
				wantError(t, "the cause of the loss", h.Err(), c.wantCause)

				lost := time.Now()
				acquire(t, p.lock(e, "x"))
				paused := time.Since(lost).Round(time.Millisecond) // The marker's time has only microseconds.
				wantSame(t, "the wait of the next acquire", paused, testPause)
				wantSame(t, "the servers that the provider has used", fmt.Sprint(slices.Compact(p.confinedTo)), fmt.Sprint(c.wantServers))
			})
		})
	}
}

// With the option Failover, a failover happens while the request of a TryAcquire is in flight. Whether the old server
// grants the lock or finds it held, its reply belongs to the time (the "epoch") of that server, and does not count.
// The call waits for the pause of grants that follows a failover (testPause, 20 s), and asks again.
func TestAReplyFromAnotherEpochDoesNotCount(t *testing.T) {
	var granted error // nil: the fake server goes on to grant the lock
	for name, oldServersReply := range map[string]error{"granted": granted, "held": core.ErrNotAcquired} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := settledPrimary()
				e := p.open(t)
				var firstRequest sync.Once
				p.onClaim = func(context.Context) (err error) {
					firstRequest.Do(func() {
						p.failOverAndReconnect("b", e)
						err = oldServersReply
					})
					return err
				}

				start := time.Now()
				_, err := p.lock(e, "x").TryAcquire(t.Context())
				wantSame(t, "the error of TryAcquire", err, nil)
				if took := time.Since(start); took < testPause {
					t.Errorf("TryAcquire took %v, want at least the pause of %v", took, testPause)
				}
			})
		})
	}
}

// Waiters have found a lock held, and then a failover pauses all grants. Those whose time runs out in the pause
// report the pause, and not the holder, whose hold the failover may have ended. A waiter that outlasts the pause and
// finds the lock held again reports the holder.
func TestAWaitThatEndsInThePauseNamesNoHolder(t *testing.T) {
	// The failover is noticed within checkInterval (3 s), and the pause then lasts for testPause (20 s).
	// So these timeouts, of waiters that queue in this order, all run out in the pause.
	endInThePause := []time.Duration{
		10 * time.Second, // the first waiter of the process, which asks the server
		8 * time.Second,  // gives up while it is queued behind the first
		12 * time.Second, // gets its turn when the first gives up
	}
	const outlastsThePause = time.Minute
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary()
		withoutFailover := p.engine(t, nil) // A process without the option keeps its lock despite the failover.
		holdUntilCleanup(t, p.lock(withoutFailover, "x"))
		l := p.lock(p.open(t), "x")
		var impatient []<-chan error
		for _, limit := range endInThePause {
			impatient = append(impatient, startAcquire(t.Context(), core.Within(l, limit)))
		}
		patient := startAcquire(t.Context(), core.Within(l, outlastsThePause))

		p.failOverTo("b")
		for _, result := range impatient {
			wantErrorOfThePause(t, <-result)
		}
		wantError(t, "the waiter that outlasts the pause", <-patient, core.ErrNotAcquired)
	})
}

// With the option Failover, an acquire needs a successful check of the primary. If the server refuses the check's
// login, waiting would not help. So Acquire fails with an error that core.IsMistake blames on the settings, and so
// does Verify, which a provider calls when it opens.
func TestARefusedLoginOfTheCheckFailsVerifyAndAcquire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary()
		e := p.open(t)
		p.failChecks(errclass.New(core.Denied, errDown, ""))

		wantSame(t, "Verify reports a mistake", core.IsMistake(e.cfg.Failover.Verify(t.Context())), true)
		_, err := p.lock(e, "x").Acquire(t.Context())
		wantSame(t, "Acquire reports a mistake", core.IsMistake(err), true)
	})
}

// With the option Failover, TryAcquire fails if the check of the primary cannot reach the server. It reports that
// outage, and not the error of an earlier check. Verify, which a provider calls when it opens, tolerates the outage.
func TestAnUnreachablePrimaryFailsTryAcquireButNotVerify(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary()
		e := p.open(t)
		l := p.lock(e, "x")
		p.failChecks(errclass.New(core.Denied, errDown, ""))
		_, err := l.Acquire(t.Context())
		wantSame(t, "the class of the earlier error", core.Explain(err).Class, core.Denied)

		p.failChecks(errclass.New(core.Unreachable, errDown, ""))
		_, err = l.TryAcquire(t.Context())
		wantSame(t, "the class of TryAcquire's error", core.Explain(err).Class, core.Unreachable)
		wantSame(t, "the error of Verify", e.cfg.Failover.Verify(t.Context()), nil)
	})
}

// With the option Failover, an acquire needs a successful check of the primary. While the server is unreachable,
// Acquire waits, and the check is repeated every one to two seconds.
func TestAcquiresWhileChecksFail(t *testing.T) {
	const (
		outage        = time.Minute
		shortestRetry = time.Second
		longestRetry  = 2 * time.Second
		extraChecks   = 10 // slack for the first retries, which are faster
		fewestChecks  = int(outage / longestRetry)
		mostChecks    = int(outage/shortestRetry) + extraChecks
	)
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary()
		p.failChecks(errclass.New(core.Unreachable, errDown, ""))
		time.AfterFunc(outage, func() { p.failChecks(nil) })

		acquire(t, p.lock(p.open(t), "x"))
		if n := p.checkCount(); n < fewestChecks || n > mostChecks {
			t.Fatalf("%d checks with an outage of %v, want %d to %d", n, outage, fewestChecks, mostChecks)
		}
	})
}

// TryAcquire waits for the pause of grants that follows a failover, but for no more than two pauses in all. If each
// pause is cut short by another failover, the call fails with the error of the pause.
func TestATryGivesUpOnAnAddressThatKeepsMoving(t *testing.T) {
	const (
		interval  = testPause / 2
		failovers = 10 // They go on for five pauses, after which a call that was still waiting would succeed.
	)
	synctest.Test(t, func(t *testing.T) {
		p := newlyPromotedPrimary()
		for i := 1; i <= failovers; i++ {
			timer := time.AfterFunc(time.Duration(i)*interval, func() { p.failOverTo(fmt.Sprint("server ", i)) })
			defer timer.Stop()
		}
		_, err := p.lock(p.open(t), "x").TryAcquire(t.Context())
		wantErrorOfThePause(t, err)
	})
}

// With the option Failover, the server stores the time of the last failover, and no lock is granted until that time is
// testPause (20 s) old. If the server's clock is set back by a day, that time lies in the future. A provider's next
// check, within checkInterval (3 s), replaces it with the present. So grants resume one pause after that check and not
// after a day, and existing holds continue.
func TestAClockThatIsSetBackCostsOnePauseAndNoHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary()
		existing := acquire(t, p.lock(p.open(t), "x"))
		p.with(func() { p.offset = -24 * time.Hour }) // of the server's clock
		time.Sleep(checkInterval + testPause)         // until the next check, and the end of the pause that it begins

		start := time.Now()
		acquire(t, p.lock(p.open(t), "y"))
		wantSame(t, "the wait of a process that starts after that pause", time.Since(start), 0)
		wantSame(t, "the error of the existing hold", existing.Err(), nil)
	})
}

// With the option Failover, the first acquire on a new primary writes a marker there, which begins a pause of grants.
// Opening a provider (Verify) and a health check (Check) write no marker, so that they do not use up that pause.
// Check reports the pause that is still to come as a fact, and not as a warning.
func TestVerifyAndCheckOnlyRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newlyPromotedPrimary()
		failover := p.open(t).cfg.Failover
		wantSame(t, "the error of Verify", failover.Verify(t.Context()), nil)

		// The server has no marker, or only the replicated one of the former primary.
		const noMarker = ""
		ofFormerPrimary := marker{epoch: "any", since: 1, server: "former"} // Only the server matters.
		for _, stored := range []string{noMarker, ofFormerPrimary.String()} {
			p.with(func() { p.marker = stored })
			var r core.Report
			wouldWait, err := failover.Check(t.Context(), &r)
			wantSame(t, "the error of Check", err, nil)
			wantSame(t, "an acquire would wait", wouldWait, true)
			wantSame(t, "warnings", len(r.Warnings), 0)
			wantSame(t, "the fact", r.Facts["grants"], fmt.Sprintf("begin %v after the first acquire on this server", testPause))
		}

		time.Sleep(testPause) // Nothing is written in the background either.
		wantSame(t, "markers written", p.marks, 0)
	})
}

// A health check (Check) warns while grants are paused after a failover, for testPause (20 s), and no longer afterwards.
func TestCheckWarnsOnlyDuringThePause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := newlyPromotedPrimary().open(t)
		wantReport := func(when string, wantWarning bool) {
			var r core.Report
			wouldWait, err := e.cfg.Failover.Check(t.Context(), &r)
			wantSame(t, when+": the error of Check", err, nil)
			wantSame(t, when+": an acquire would wait", wouldWait, wantWarning)
			wantSame(t, when+": the report has a warning", len(r.Warnings) > 0, wantWarning)
		}

		wantSame(t, "the error of starting the pause", checkNow(t, e), nil) // as the first acquire does
		wantReport("in the pause", true)
		time.Sleep(testPause)
		wantReport("after the pause", false)
	})
}

// With the option Failover, a health check (Check) fails once the provider is closed.
func TestFailoverCheckFailsAfterClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := settledPrimary().open(t)
		e.Close()
		_, err := e.cfg.Failover.Check(t.Context(), new(core.Report))
		wantSame(t, "the error of Check after Close", err, core.ErrClosed)
	})
}

// An Acquire that waits for the pause of grants after a failover returns ErrClosed as soon as its provider is closed.
func TestCloseEndsAWaitForThePause(t *testing.T) {
	const closeAfter = time.Second // early in testPause
	synctest.Test(t, func(t *testing.T) {
		p := newlyPromotedPrimary()
		e := p.open(t)
		start := time.Now()
		time.AfterFunc(closeAfter, func() { e.Close() })
		_, err := p.lock(e, "x").Acquire(t.Context())
		wantError(t, "Acquire", err, core.ErrClosed)
		wantSame(t, "the duration of Acquire", time.Since(start), closeAfter)
	})
}
