package driver

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
)

// With the option Failover, the report of a health check tells an operator how long grants pause after a failover,
// and how soon the server's address (a DNS name, say) must lead all clients to the new primary.
func TestWhatAReportSaysAboutFailover(t *testing.T) {
	// Holds on the old primary last for up to 10 s after the address has moved, and must end within the pause.
	// A pause of 20 s, less 1 % for clock drift, leaves 19.8 s - 10 s = 9.8 s for the move.
	f := &Failover{pause: 20 * time.Second}
	const want = "ends all holds and pauses grants for 20s, as a restart does; that keeps one holder if (not checked) " +
		"all processes have this option and address, the address moves for all within 9.8s"

	const looksForANewPrimary = true
	if got := f.Describe(looksForANewPrimary); !strings.HasPrefix(got, want) {
		t.Errorf("the text is %q, want it to begin with %q", got, want)
	}
}

// Without the option Failover, a failover may give a lock two holders. The report of a health check says for how
// long, which depends on whether the provider regularly checks its address for a new primary.
func TestWhatAReportSaysWithoutFailover(t *testing.T) {
	var withoutOption *Failover
	for looksForANewPrimary, want := range map[bool]string{
		true:  "may give two holders, until the next check of the address",
		false: "may give two holders, for as long as the former primary serves its connections",
	} {
		if got := withoutOption.Describe(looksForANewPrimary); !strings.HasPrefix(got, want) {
			t.Errorf("the text is %q, want it to begin with %q", got, want)
		}
	}
}

// If a provider cannot find the new primary after a failover, the report of a health check gives the backend's reason.
func TestAReportSaysWhyANewPrimaryIsNotFound(t *testing.T) {
	const want = "may give two holders, for as long as the former primary serves its connections, because a proxy hides it"
	wantSame(t, "the text", DescribeUnlimitedOverlap("a proxy hides it"), want)
}

// Processes with the option Failover store a marker on the server. A process without the option that finds the marker
// warns the operator, and quotes the backend's command that deletes it.
func TestAReportWarnsOfTheMarkerOfOtherProcesses(t *testing.T) {
	var report core.Report
	WarnOfMarker(&report, "DEL marker")

	const want = "so a failover can still give two holders: set it here too; if no process sets it any more, run: DEL marker"
	if got := fmt.Sprint(report.Warnings); !strings.Contains(got, want) {
		t.Errorf("the warnings are %s, want %q in them", got, want)
	}
}

// Settled(since) tells a backend whether it may rely on the replies to its requests since that time. It may not while
// grants pause after a failover, which they do for testPause (20 s) from the first check of the new primary.
func TestRequestsAreSettledOnOneServerAfterItsPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := newlyPromotedPrimary().open(t)
		f := e.cfg.Failover
		firstCheck := time.Now()
		wantSame(t, "the error of the first check", checkNow(t, e), nil)

		time.Sleep(testPause - time.Nanosecond)
		wantSame(t, "settled in the pause", f.Settled(firstCheck), false)
		time.Sleep(time.Nanosecond)
		wantSame(t, "settled after the pause", f.Settled(firstCheck), true)

		// An earlier request may have reached any server.
		wantSame(t, "settled since before the first check", f.Settled(firstCheck.Add(-time.Nanosecond)), false)
	})
}

// Settled tells a backend whether it may rely on the replies to its requests. It may as long as the provider cannot
// know of a failover: without the option Failover, and before the first check of the server.
func TestRequestsAreSettledWhileNoFailoverIsKnown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var withoutOption *Failover
		wantSame(t, "settled without the option", withoutOption.Settled(time.Now()), true)

		unchecked := newlyPromotedPrimary().open(t).cfg.Failover
		wantSame(t, "settled before the first check", unchecked.Settled(time.Now()), true)
	})
}

// Settled(since) tells a backend whether all its requests since that time have reached one server. An idle provider
// makes no checks of the server, but that gap does not matter if it then finds the same one again.
func TestRequestsStaySettledAfterIdleness(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := newlyPromotedPrimary().open(t) // on the server "a"
		firstCheck := time.Now()
		wantSame(t, "the error of the first check", checkNow(t, e), nil)
		time.Sleep(testPause) // The 20 s of the pause after a failover pass. A check is trusted for only 10 s.

		wantSame(t, "the error of the second check", checkNow(t, e), nil)
		e.cfg.Failover.Connected("a")
		wantSame(t, "settled since the first check", e.cfg.Failover.Settled(firstCheck), true)
	})
}

// Settled(since) tells a backend whether all its requests since that time have reached one server. Once a connection
// has reached another server, that is true only of requests after the next check, which closes that connection.
func TestAConnectionToAnotherServerUnsettlesRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := settledPrimary().open(t) // on the server "a"
		f := e.cfg.Failover
		firstCheck := time.Now()
		wantSame(t, "the error of the first check", checkNow(t, e), nil)
		time.Sleep(time.Second)

		f.Connected("b")
		wantSame(t, "settled while that connection is open", f.Settled(time.Now()), false)

		wantSame(t, "the error of the second check", checkNow(t, e), nil)
		wantSame(t, "settled since the first check", f.Settled(firstCheck), false)
		wantSame(t, "settled since the second check", f.Settled(time.Now()), true)
	})
}

// With the option Failover, a connection that reaches another server brings the next check of the primary forward:
// it comes minCheckInterval (250 ms) after the previous one, instead of checkInterval (3 s).
func TestAConnectionToAnotherServerHurriesTheCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary() // the server "a"
		e := p.open(t)
		otherProcess := p.engine(t, nil) // It lacks the option, and so makes no checks.
		holdUntilCleanup(t, p.lock(otherProcess, "x"))
		startAcquire(t.Context(), p.lock(e, "x")) // This waiter makes the first check, and keeps e in use.

		e.cfg.Failover.Connected("b")
		time.Sleep(minCheckInterval - time.Nanosecond)
		wantSame(t, "checks just before minCheckInterval", p.checkCount(), 1)
		time.Sleep(time.Nanosecond)
		wantSame(t, "checks after minCheckInterval", p.checkCount(), 2)
	})
}

// With the option Failover, a provider that holds a lock checks the primary every checkInterval (3 s). Verify, which a
// provider calls when it opens, makes the same check. An acquire repeats that check only if it is nearly due again.
func TestARecentVerifyReplacesARegularCheck(t *testing.T) {
	const (
		jitter = checkInterval / 10       // 0.3 s, by which a regular check may come early
		tooOld = checkInterval - 2*jitter // 2.4 s, the age from which the engine repeats a check
	)
	for _, c := range []struct {
		sinceVerify time.Duration
		wantChecks  int // including that of Verify
	}{
		{sinceVerify: tooOld - time.Nanosecond, wantChecks: 1},
		{sinceVerify: tooOld, wantChecks: 2},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := settledPrimary()
			e := p.open(t)
			wantSame(t, "the error of Verify", e.cfg.Failover.Verify(t.Context()), nil)
			time.Sleep(c.sinceVerify)
			holdUntilCleanup(t, p.lock(e, "x"))
			wantSame(t, fmt.Sprint("checks after ", c.sinceVerify), p.checkCount(), c.wantChecks)
		})
	}
}

// With the option Failover, failed checks of the primary are repeated at growing intervals. But for trustFor (10 s) after
// a successful check, in its "epoch", holds may exist that only a quick success can save, so the interval stays short.
func TestFailedChecksBackOffOnlyWithoutAnEpoch(t *testing.T) {
	const (
		firstRetry = 500 * time.Millisecond // the engine's longest interval after one failure
		many       = 5                      // enough failures for the interval to grow beyond firstRetry
	)
	// check makes n regular checks that end with err, and returns the interval until the next one.
	check := func(t *testing.T, p *fakePrimary, e *Engine, n int, err error) (interval time.Duration) {
		p.failChecks(err)
		for range n {
			interval = e.cfg.Failover.checkRegularly(t.Context())
		}
		return interval
	}

	t.Run("the interval grows if no check has succeeded", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			p := settledPrimary()
			e := p.open(t)
			if got := check(t, p, e, many, errDown); got <= firstRetry {
				t.Errorf("the interval is %v, want more than %v", got, firstRetry)
			}
		})
	})
	t.Run("a later outage begins with a short interval again", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			p := settledPrimary()
			e := p.open(t)
			check(t, p, e, many, errDown) // The first outage makes the interval grow.
			check(t, p, e, 1, nil)        // A success ends that outage.
			time.Sleep(trustFor)          // The epoch ends, so it is not what keeps the interval short.
			if got := check(t, p, e, 1, errDown); got > firstRetry {
				t.Errorf("the interval is %v, want at most %v", got, firstRetry)
			}
		})
	})
	t.Run("the interval stays short during an epoch", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			p := settledPrimary()
			e := p.open(t)
			check(t, p, e, 1, nil)    // A success begins the epoch.
			time.Sleep(checkInterval) // After 3 s of the epoch's 10 s, the next check is due.
			if got := check(t, p, e, many, errDown); got > firstRetry {
				t.Errorf("the interval is %v, want at most %v", got, firstRetry)
			}
		})
	})
}

// A check of the primary that fails with an ordinary ErrUnsupported has no lasting effect: the next acquire succeeds as
// soon as the checks do. The engine remembers only an error that refuses the option Failover itself, and this is none.
func TestOnlyARefusalOfFailoverIsRemembered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary()
		e := p.open(t)
		p.failChecks(errorOf(core.Unsupported))
		wantError(t, "the check", checkNow(t, e), errors.ErrUnsupported)

		p.failChecks(nil)
		_, err := p.lock(e, "x").Acquire(t.Context())
		wantSame(t, "the error of the next acquire", err, nil)
	})
}

// A check of the primary that gets no reply ends after checkTimeout (4 s), and reports an unreachable server. Its error
// must not match DeadlineExceeded, which a caller would take for its own deadline.
func TestACheckOfASilentServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary()
		p.delayChecks(time.Hour)
		e := p.open(t)
		start := time.Now()
		err := checkNow(t, e)
		wantSame(t, "the class of the error", core.Explain(err).Class, core.Unreachable)
		wantSame(t, "the error matches DeadlineExceeded", errors.Is(err, context.DeadlineExceeded), false)
		wantSame(t, "the duration of the check", time.Since(start), checkTimeout)
	})
}

// The context of a request for a check of the primary is cancelled when the request returns, which frees its timer.
func TestACheckLeaksNoContext(t *testing.T) {
	requests := make(chan context.Context, 1)
	_ = withCheckTimeout(t.Context(), func(ctx context.Context) error {
		requests <- ctx
		return nil
	})
	wantError(t, "the context after the request", (<-requests).Err(), context.Canceled)
}

// A check of the primary may take checkTimeout (4 s). If its read hangs, a second one begins after half of that time.
// When that succeeds, the check cancels the first read and waits for it to return, so that no request is left running.
func TestACheckEndsItsRequests(t *testing.T) {
	const abortTakes = time.Millisecond // from the cancellation of the hanging read until it returns
	synctest.Test(t, func(t *testing.T) {
		e := settledPrimary().openWithReadHook(t, func(ctx context.Context, read int) error {
			if read == 1 {
				<-ctx.Done()
				time.Sleep(abortTakes)
			}
			return ctx.Err()
		})
		start := time.Now()
		wantSame(t, "the error of the check", checkNow(t, e), nil)
		wantSame(t, "the duration of the check", time.Since(start), checkTimeout/2+abortTakes)
	})
}

// Close leaves nothing of the option Failover running. It cancels a check of the primary that is in flight and waits
// for it, and it stops the timers. (Timer.Stop returns true if the timer was still running.)
func TestCloseEndsTheChecksAndTheirTimers(t *testing.T) {
	const abortTakes = time.Millisecond // from the cancellation of a hanging read until it returns
	t.Run("during a check", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			p := settledPrimary()
			e := p.openWithReadHook(t, func(ctx context.Context, read int) error {
				if read > 1 { // Only the check of the acquire gets a reply.
					<-ctx.Done()
					time.Sleep(abortTakes)
				}
				return ctx.Err()
			})
			holdUntilCleanup(t, p.lock(e, "x"))
			expiry := e.cfg.Failover.current.Load().expiry // This timer ends the holds if no check succeeds.
			time.Sleep(checkInterval + time.Millisecond)   // Checks are at most 3 s apart, so the second one now hangs.

			start := time.Now()
			e.Close()
			wantSame(t, "the duration of Close", time.Since(start), abortTakes)
			wantSame(t, "the expiry timer was still running", expiry.Stop(), false)
		})
	})
	t.Run("between two checks", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			p := settledPrimary()
			e := p.open(t)
			holdUntilCleanup(t, p.lock(e, "x"))
			synctest.Wait() // The first check has set the timer for the next.

			e.Close()
			wantSame(t, "the timer of the next check was still running", e.checks.timer.Stop(), false)
		})
	})
}

// With the option Failover, a hold lasts for trustForLessDrift (10 s, less about 1 % for clock drift) after a check that
// has confirmed the primary. That time counts from the latest such check, and not from the first.
func TestEachCheckExtendsTheTrust(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary()
		e := p.open(t)
		h := acquire(t, p.lock(e, "x")) // It makes the first check.
		time.Sleep(time.Second)
		wantSame(t, "the error of the second check", checkNow(t, e), nil)
		lastSuccess := time.Now()

		p.failChecks(errDown)
		wantSame(t, "the time until the loss", lostAfter(t, h, lastSuccess), trustForLessDrift)
	})
}

// CheckClaim lets a health check test a backend by claiming and releasing a lock, without an engine. A concurrent
// check that holds the lock is no failure, but a failed claim or release is.
func TestCheckClaim(t *testing.T) {
	serverIsDown := func(context.Context) error { return errDown }

	t.Run("a free lock is left free", func(t *testing.T) {
		lock := fakeClaimer{new(fakeBackend), "x"}
		wantSame(t, "the error of the check", CheckClaim(t.Context(), lock), nil)
		_, err := lock.Claim(t.Context())
		wantSame(t, "the error of a claim after the check", err, nil)
	})
	t.Run("another check holds the lock", func(t *testing.T) {
		lock := fakeClaimer{new(fakeBackend), "x"}
		_, err := lock.Claim(t.Context())
		wantSame(t, "the error of the other check's claim", err, nil)
		wantSame(t, "the error of the check", CheckClaim(t.Context(), lock), nil)
	})
	t.Run("the claim fails", func(t *testing.T) {
		lock := fakeClaimer{&fakeBackend{onClaim: serverIsDown}, "x"}
		wantError(t, "the check", CheckClaim(t.Context(), lock), errDown)
	})
	t.Run("the release fails", func(t *testing.T) {
		lock := fakeClaimer{&fakeBackend{onRelease: serverIsDown}, "x"}
		wantError(t, "the check", CheckClaim(t.Context(), lock), errDown)
	})
}
