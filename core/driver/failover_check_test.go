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

// The report of a health check tells an operator what a failover would do to the locks, for each way in which a
// provider can be set up.
func TestWhatAReportSaysAboutFailover(t *testing.T) {
	const hasFollower, noFollower = true, false // whether the provider looks for a new primary; see Follower
	on := &Failover{pause: 20 * time.Second}
	var off *Failover
	var report core.Report
	WarnOfMarker(&report, "DEL marker") // the backend's command that removes what the option has stored

	for _, c := range []struct{ text, want string }{
		// With the option Failover, the text names the pause.
		{text: on.Describe(hasFollower), want: "pauses grants for 20s"},
		// It also says how soon the address must move: the pause less 1 % for clock drift, less the 10 s of trustFor.
		{text: on.Describe(hasFollower), want: "for all within 9.8s"},

		// Without the option, it says for how long there may be two holders.
		{text: off.Describe(hasFollower), want: "until the next check"},
		{text: off.Describe(noFollower), want: "for as long as the former primary serves"},

		// If the provider cannot find a new primary, the text ends with the reason.
		{text: DescribeUnlimitedOverlap("a proxy hides it"), want: "connections, because a proxy hides it"},

		// If only other processes have the option, a warning says how to clean up after them.
		{text: fmt.Sprint(report.Warnings), want: "run: DEL marker"},
	} {
		if !strings.Contains(c.text, c.want) {
			t.Errorf("the text is %q, want %q in it", c.text, c.want)
		}
	}
}

// Settled(since) tells a backend whether all its requests since that time have reached one server, whose pause after
// a failover is over. Only then may the backend change the holds of others by what those requests have returned.
func TestRequestsAreSettledOnOneServerAfterItsPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := newlyPromotedPrimary().open(t) // on the server "a"
		f := e.cfg.Failover
		start := time.Now()
		var off *Failover

		// As long as no failover can be known, everything counts as settled.
		wantSame(t, "settled without the option", off.Settled(start), true)
		wantSame(t, "settled before the first check of the server", f.Settled(start), true)

		// The first check, at the time start, begins the pause.
		wantSame(t, "the error of the first check", checkNow(t, e), nil)
		time.Sleep(testPause - time.Nanosecond)
		wantSame(t, "settled in the pause", f.Settled(start), false)
		time.Sleep(time.Nanosecond)
		wantSame(t, "settled after the pause", f.Settled(start), true)

		// An earlier request may have reached any server.
		wantSame(t, "settled since before the first check", f.Settled(start.Add(-time.Nanosecond)), false)

		// The provider has been idle during the pause, but finds the same server again.
		wantSame(t, "the error of the second check", checkNow(t, e), nil)
		f.Connected("a")
		wantSame(t, "settled after idleness on the same server", f.Settled(start), true)

		// One connection reaches another server. The next check confirms "a", and closes that connection.
		f.Connected("b")
		wantSame(t, "settled with a connection to another server", f.Settled(time.Now()), false)
		wantSame(t, "the error of the third check", checkNow(t, e), nil)
		wantSame(t, "settled since before that connection", f.Settled(start), false)
		wantSame(t, "settled since the third check", f.Settled(time.Now()), true)
	})
}

// With the option Failover, a connection that reaches another server brings the next check of the primary forward:
// it comes minCheckInterval after the previous one, instead of checkInterval.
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

// With the option Failover, a provider that holds a lock checks the primary every checkInterval. Verify, which a
// provider calls when it opens, makes the same check. So an acquire soon afterwards causes no second one.
func TestARecentVerifyReplacesARegularCheck(t *testing.T) {
	const (
		jitter = checkInterval / 10       // by which a regular check may come early
		tooOld = checkInterval - 2*jitter // From this age on, checkRegularly repeats a check.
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

// With the option Failover, failed checks of the primary are repeated at growing intervals. But for trustFor after a
// successful check (during an "epoch"), holds may exist that only a quick success can save, so the interval stays short.
func TestFailedChecksBackOffOnlyWithoutAnEpoch(t *testing.T) {
	const (
		firstRetry = 2 * minCheckInterval // the longest interval after one failure; see NewFailover
		many       = 5                    // enough failures for the interval to grow beyond firstRetry
	)
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary()
		f := p.open(t).cfg.Failover
		intervalAfterFailures := func(failures int) (interval time.Duration) {
			p.failChecks(errDown)
			for range failures {
				interval = f.checkRegularly(t.Context())
			}
			return interval
		}
		succeedOnce := func() {
			p.failChecks(nil)
			f.checkRegularly(t.Context())
		}

		if got := intervalAfterFailures(many); got <= firstRetry {
			t.Errorf("in a long outage the interval is %v, want more than %v", got, firstRetry)
		}

		succeedOnce()
		time.Sleep(trustFor) // The epoch ends.
		if got := intervalAfterFailures(1); got > firstRetry {
			t.Errorf("at the start of the next outage the interval is %v, want at most %v", got, firstRetry)
		}

		succeedOnce()
		time.Sleep(checkInterval) // The next check is due, and the epoch goes on.
		if got := intervalAfterFailures(many); got > firstRetry {
			t.Errorf("during an epoch the interval is %v, want at most %v", got, firstRetry)
		}
	})
}

// A check of the primary that finds a connection pooler stops all acquires for a while. Any other error of the class
// Unsupported is not remembered: the next acquire succeeds as soon as the checks do.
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

// A check of the primary that gets no reply ends after checkTimeout, and reports an unreachable server. Its error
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

// If the connection of a check of the primary hangs, a second read begins after half of checkTimeout. When that read
// succeeds, the check cancels the first one and waits for it to return, so that no request is left running.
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
			time.Sleep(checkInterval + time.Millisecond)   // The second check has begun, and hangs.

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

// With the option Failover, a hold lasts for trustFor, less a margin for clock drift, after a check that has confirmed
// the primary. That time counts from the latest such check, and not from the first, which the acquire has made.
func TestEachCheckExtendsTheTrust(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary()
		e := p.open(t)
		h := acquire(t, p.lock(e, "x"))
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
	f := new(fakeBackend)
	lock := fakeClaimer{f, "x"}
	wantSame(t, "the error with a free lock", CheckClaim(t.Context(), lock), nil)

	// The check has left the lock free, so another check can take it.
	_, err := lock.Claim(t.Context())
	wantSame(t, "the error of the other check's claim", err, nil)
	wantSame(t, "the error with a held lock", CheckClaim(t.Context(), lock), nil)

	freeLock := fakeClaimer{f, "y"}
	f.onRelease = func(context.Context) error { return errDown }
	wantError(t, "a check whose release fails", CheckClaim(t.Context(), freeLock), errDown)

	f.onClaim = func(context.Context) error { return errDown }
	wantError(t, "a check whose claim fails", CheckClaim(t.Context(), lock), errDown)
}
