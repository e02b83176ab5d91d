package driver

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
)

// A hookedPrimary calls onRead before each read, with the number of that read. An error fails the read.
type hookedPrimary struct {
	*fakePrimary
	onRead func(ctx context.Context, n int) error
	calls  atomic.Int64
}

func (p *hookedPrimary) Read(ctx context.Context) (Sighting, error) {
	if err := p.onRead(ctx, int(p.calls.Add(1))); err != nil {
		return Sighting{}, err
	}
	return p.fakePrimary.Read(ctx)
}

func (p *fakePrimary) openWithHook(t *testing.T, onRead func(ctx context.Context, n int) error) *Engine {
	e := p.open(t)
	e.cfg.Failover.primary = &hookedPrimary{fakePrimary: p, onRead: onRead}
	return e
}

// moveTo makes the address lead to another server, which a connection of e finds at once.
func (p *fakePrimary) moveTo(server string, e *Engine) {
	p.with(func() { p.server = server })
	e.cfg.Failover.Connected(server)
}

func (p *fakePrimary) failReads(err error) { p.with(func() { p.err = err }) }

func checkNow(t *testing.T, e *Engine) error {
	return e.cfg.Failover.check(t.Context(), mayMark)
}

func wantError(t *testing.T, what string, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("%s: %v, want %v", what, got, want)
	}
}

func TestWhatAReportSaysAboutFailover(t *testing.T) {
	var off *Failover
	on := &Failover{pause: testPause}
	var r core.Report
	WarnOfMarker(&r, "DEL marker")
	for want, text := range map[string]string{
		"pauses grants for 20s":         on.Describe(true),
		"for all within 9.8s":           on.Describe(true),
		"connections, because it is so": DescribeUnlimitedOverlap("it is so"),
		"until the next check":          off.Describe(true),
		"for as long as the former":     off.Describe(false),
		"run: DEL marker":               fmt.Sprint(r.Warnings),
	} {
		wantSame(t, text, strings.Contains(text, want), true)
	}
}

func TestRequestsAreSettledOnOneServerAfterItsPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &fakePrimary{server: "a"}
		e := p.open(t)
		f := e.cfg.Failover
		start := time.Now()
		wantSame(t, "without a Failover", (*Failover)(nil).Settled(start), true)
		wantSame(t, "before the first epoch", f.Settled(start), true)
		wantSame(t, "the check", checkNow(t, e), nil)
		time.Sleep(testPause - 1)
		wantSame(t, "in the pause", f.Settled(start), false)
		time.Sleep(time.Nanosecond)
		wantSame(t, "after the pause", f.Settled(start), true)
		wantSame(t, "a request from before the epoch", f.Settled(start.Add(-1)), false)

		wantSame(t, "the check", checkNow(t, e), nil)
		f.Connected("a")
		wantSame(t, "after idleness on the same server", f.Settled(start), true)

		f.Connected("b")
		wantSame(t, "with a connection to another server", f.Settled(time.Now()), false)
		wantSame(t, "the check", checkNow(t, e), nil)
		wantSame(t, "a request that may have used that connection", f.Settled(start), false)
		wantSame(t, "a later request", f.Settled(time.Now()), true)
	})
}

func TestAConnectionToAnotherServerHurriesTheCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary()
		e := p.open(t)
		acquire(t, p.lock(p.engine(t, nil), "x"))
		startAcquire(t.Context(), p.lock(e, "x"))
		e.cfg.Failover.Connected("b")
		time.Sleep(minCheckInterval - 1)
		wantSame(t, "checks within the shortest interval", p.readCount(), 1)
		time.Sleep(time.Nanosecond)
		wantSame(t, "checks after it", p.readCount(), 2)
	})
}

func TestARecentVerifyReplacesARegularCheck(t *testing.T) {
	const recent = checkInterval * 8 / 10
	for age, want := range map[time.Duration]int{recent - 1: 1, recent: 2} {
		synctest.Test(t, func(t *testing.T) {
			p := settledPrimary()
			e := p.open(t)
			wantSame(t, "Verify", e.cfg.Failover.Verify(t.Context()), nil)
			time.Sleep(age)
			acquire(t, p.lock(e, "x"))
			wantSame(t, "checks", p.readCount(), want)
		})
	}
}

func TestFailedChecksBackOffOnlyWithoutAnEpoch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary()
		f := p.open(t).cfg.Failover
		backsOff := func(checks int, result error) bool {
			p.failReads(result)
			var interval time.Duration
			for range checks {
				interval = f.checkRegularly(t.Context())
			}
			return interval > 2*minCheckInterval
		}
		wantSame(t, "a long outage", backsOff(5, errDown), true)
		backsOff(1, nil)
		time.Sleep(trustFor)
		wantSame(t, "the start of the next outage", backsOff(1, errDown), false)
		backsOff(1, nil)
		time.Sleep(checkInterval)
		wantSame(t, "during an epoch", backsOff(5, errDown), false)
	})
}

func TestOnlyARefusalOfFailoverIsRemembered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary()
		e := p.open(t)
		p.failReads(errorOf(core.Unsupported))
		wantError(t, "the check", checkNow(t, e), errors.ErrUnsupported)
		p.failReads(nil)
		acquire(t, p.lock(e, "x"))
	})
}

func TestACheckOfASilentServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary()
		p.delay = time.Hour
		e := p.open(t)
		start := time.Now()
		err := checkNow(t, e)
		wantSame(t, "the class", core.Explain(err).Class, core.Unreachable)
		wantSame(t, "it looks like the caller's deadline", errors.Is(err, context.DeadlineExceeded), false)
		wantSame(t, "its end", time.Since(start), checkTimeout)
	})
}

func TestACheckEndsItsRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		requests := make(chan context.Context, 1)
		_ = withCheckTimeout(t.Context(), func(ctx context.Context) error { requests <- ctx; return nil })
		wantError(t, "the context of a request", (<-requests).Err(), context.Canceled)

		e := settledPrimary().openWithHook(t, func(ctx context.Context, n int) error {
			if n == 1 {
				<-ctx.Done()
				time.Sleep(time.Millisecond)
			}
			return ctx.Err()
		})
		start := time.Now()
		wantSame(t, "a check whose first connection hangs", checkNow(t, e), nil)
		wantSame(t, "its end", time.Since(start), checkTimeout/2+time.Millisecond)
	})
}

func TestCloseEndsTheChecksAndTheirTimers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary()
		e := p.openWithHook(t, func(ctx context.Context, n int) error {
			if n > 1 {
				<-ctx.Done()
				time.Sleep(time.Millisecond)
			}
			return ctx.Err()
		})
		acquire(t, p.lock(e, "x"))
		ep := e.cfg.Failover.current.Load()
		time.Sleep(checkInterval + time.Millisecond)
		start := time.Now()
		e.Close()
		wantSame(t, "the wait for the running check", time.Since(start), time.Millisecond)
		wantSame(t, "the timer of the epoch was set", ep.expiry.Stop(), false)

		e = p.open(t)
		acquire(t, p.lock(e, "x"))
		synctest.Wait()
		e.Close()
		wantSame(t, "the timer of the checks was set", e.checks.timer.Stop(), false)
	})
}

func TestEachCheckExtendsTheTrust(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary()
		e := p.open(t)
		h := acquire(t, p.lock(e, "x"))
		time.Sleep(time.Second)
		wantSame(t, "the check", checkNow(t, e), nil)
		p.failReads(errDown)
		wantSame(t, "the loss", lostAfter(t, h, time.Now()), trustedCheck)
	})
}

func TestAMarkerMayBeALittleAhead(t *testing.T) {
	now := time.UnixMicro(1700000000000000)
	for lead, want := range map[time.Duration]bool{maxMarkerLead: true, maxMarkerLead + time.Microsecond: false} {
		_, stored := markerFor(Sighting{"a", marker{"x", now.Add(lead).UnixMicro(), "a"}.String(), now})
		wantSame(t, fmt.Sprint("valid with a lead of ", lead), stored, want)
	}
}

func TestCheckClaim(t *testing.T) {
	f := new(fakeBackend)
	lock := fakeClaimer{f, "x"}
	wantSame(t, "a free lock", CheckClaim(t.Context(), lock), nil)
	_, err := lock.Claim(t.Context())
	wantSame(t, "a claim after the check", err, nil)
	wantSame(t, "a lock that another check holds", CheckClaim(t.Context(), lock), nil)

	f.onRelease = func(context.Context) error { return errDown }
	wantError(t, "a failed release", CheckClaim(t.Context(), fakeClaimer{f, "y"}), errDown)
	f.onClaim = func(context.Context) error { return errDown }
	wantError(t, "a failed claim", CheckClaim(t.Context(), lock), errDown)
}
