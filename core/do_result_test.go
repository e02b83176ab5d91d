package core_test

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

type workFunc = func(context.Context) error

// openWithOutageSwitch returns a provider with that lease, or with sessions if lease is 0. After a call of failFor, the
// operations ops on the name "a" fail for that long.
func openWithOutageSwitch(t *testing.T, lease time.Duration, ops ...memory.Op) (p *memory.Provider, failFor func(time.Duration)) {
	var until atomic.Int64
	p = open(t, &memory.Options{Lease: lease, Fault: func(_ context.Context, m memory.Message) error {
		if m.Name == "a" && slices.Contains(ops, m.Op) && time.Now().UnixNano() < until.Load() {
			return errors.New("connection reset")
		}
		return nil
	}})
	return p, func(d time.Duration) { until.Store(time.Now().Add(d).UnixNano()) }
}

// expectNonRetryableLoss requires ErrLost, and nothing that looks like a failed acquire: a caller would retry that, and
// repeat its work.
func expectNonRetryableLoss(t *testing.T, err error) {
	t.Helper()
	_, named := errors.AsType[*core.Error](err)
	likeAnAcquire := core.Retryable(err) || core.IsMistake(err) || errors.Is(err, core.ErrUnavailable) || errors.Is(err, core.ErrNotAcquired)
	if !errors.Is(err, core.ErrLost) || !named || likeAnAcquire {
		t.Errorf("got %v, want only a loss", err)
	}
}

// The work succeeds, and then a short outage makes the release fail. That is no error if a lease or a later write
// proves that the lock was held throughout; otherwise the caller is told of a possible loss. In each case the work runs
// once, and the release is retried in the background.
func TestFailedReleaseAfterFinishedWork(t *testing.T) {
	const outage = time.Second
	const noLease = 0 // The hold lasts as long as a session.
	ctx := context.Background()
	for name, c := range map[string]struct {
		call   func(p core.Provider, fn workFunc) error
		writes bool // a write after the function confirms the hold
	}{
		"Do": {call: func(p core.Provider, fn workFunc) error { return core.Do(ctx, p.NewLock("a"), fn) }},
		"TryDo": {call: func(p core.Provider, fn workFunc) error {
			_, err := core.TryDo(ctx, p.NewLock("a"), fn)
			return err
		}},
		"wrapper": {call: func(p core.Provider, fn workFunc) error {
			return core.Do(ctx, loggedLock{Lock: p.NewLock("a"), callLog: &callLog{}}, fn)
		}},
		"composite": {call: func(p core.Provider, fn workFunc) error {
			h, err := core.AcquireAll(ctx, p.NewLock("a"), p.NewLock("b"))
			if err != nil {
				return err
			}
			return core.Hold(ctx, h, fn)
		}},
		"Elect": {call: func(p core.Provider, fn workFunc) error { return core.Elect(ctx, p.NewLock("a"), fn) }},
		"Once":  {writes: true, call: func(p core.Provider, fn workFunc) error { return core.Once(ctx, p.NewLock("a"), midnight, fn) }},
		"Job": {writes: true, call: func(p core.Provider, fn workFunc) error {
			return core.NewJob(p, "a", core.Daily(nil), nil).Run(ctx, fn)
		}},
	} {
		for _, lease := range []time.Duration{noLease, time.Hour} {
			t.Run(name+"/"+lease.String(), func(t *testing.T) {
				testUnobserved(t, func(t *testing.T, u *unobserved) {
					p, failFor := openWithOutageSwitch(t, lease, memory.OpRelease)
					calls := 0
					err := c.call(p, func(context.Context) error {
						calls++
						failFor(outage) // From now on releases fail.
						return nil
					})
					if lease == noLease && !c.writes {
						expectNonRetryableLoss(t, err)
					} else if err != nil {
						t.Errorf("got %v after finished work, want nil", err)
					}

					time.Sleep(3 * outage) // long enough for a retry after the outage
					if lease != noLease {  // The default log is told instead of the caller.
						u.expectAfter(0, "a release was not confirmed")
					}
					if free := isFree(t, p.NewLock("a")); calls != 1 || !free {
						t.Errorf("the work ran %d times, and the lock is free: %t; want once, and true", calls, free)
					}
				})
			})
		}
	}
}

// Do does not report a release that fails while the lease is valid, because the work was protected. A caller that calls
// Release on that handle itself still gets the error of the release.
func TestReleaseKeepsTheErrorThatDoExcuses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const lease = time.Hour
		p, failFor := openWithOutageSwitch(t, lease, memory.OpRelease)
		failure := errors.New("the card was declined")
		var h core.Handle
		err := core.Do(t.Context(), p.NewLock("a"), func(ctx context.Context) error {
			h = core.HandleFromContext(ctx)
			failFor(time.Second) // An outage begins, so the release fails.
			return failure
		})
		if !errors.Is(err, failure) || err.Error() != failure.Error() {
			t.Errorf("Do returned %v, want only the error of its function", err)
		}
		if err := h.Release(t.Context()); !core.Retryable(err) || errors.Is(err, core.ErrLost) {
			t.Errorf("Release returned %v, want a retryable error that is no loss", err)
		}
	})
}

// A failed release is harmless under a valid lease, and counts as a loss without one. If both happen in one handle of
// AcquireAll, Hold reports the loss.
func TestLeaseOfOneMemberExcusesNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const lease, noLease = time.Hour, 0
		leased, failLeased := openWithOutageSwitch(t, lease, memory.OpRelease)
		session, failSession := openWithOutageSwitch(t, noLease, memory.OpRelease)
		h, err := core.AcquireAll(t.Context(), leased.NewLock("a"), session.NewLock("a"))
		if err != nil {
			t.Fatal(err)
		}
		// Both backends are down when Hold releases the locks.
		failLeased(time.Second)
		failSession(time.Second)
		expectNonRetryableLoss(t, core.Hold(t.Context(), h, succeedAtOnce))
	})
}

// Renewals fail, so the lease ends while the work runs. The outage is the cause, but the error of Do must not look
// retryable: a retry would repeat the work.
func TestLossInAnOutageIsNotRetryable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const lease = time.Second
		p, failFor := openWithOutageSwitch(t, lease, memory.OpRenew)
		failFor(time.Hour)

		// The function returns nil after the loss.
		expectNonRetryableLoss(t, core.Do(t.Context(), p.NewLock("a"), workUntilContextEnds))

		// The function returns the cause of the loss.
		err := core.Do(t.Context(), p.NewLock("a"), func(ctx context.Context) error {
			<-ctx.Done()
			return context.Cause(ctx)
		})
		if !errors.Is(err, core.ErrLost) || core.Retryable(err) || core.IsMistake(err) {
			t.Errorf("a function that returns the cause of the loss gives %v, want ErrLost that is neither retryable nor a mistake", err)
		}
	})
}

// The work of Once succeeds, and then the write that records the success fails until the deadline. Once returns an
// error that is neither retryable nor a mistake in the settings, because another call would repeat the work.
func TestUnrecordedSuccessIsNotRetryable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const noLease = 0
		p, failFor := openWithOutageSwitch(t, noLease, memory.OpWriteWord)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		err := core.Once(ctx, p.NewLock("a"), midnight, func(context.Context) error {
			failFor(time.Hour)
			return nil
		})
		if err == nil || core.Retryable(err) || core.IsMistake(err) {
			t.Errorf("Once returned %v, want an error that is neither retryable nor a mistake", err)
		}
	})
}

// Without an observer, Elect logs a lost leadership at once, even while its function hangs. Repeated losses do not
// flood the log, and closing the provider is not logged as a loss.
func TestLostLeadershipIsLogged(t *testing.T) {
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		unblock := make(chan struct{})
		ended := make(chan error)
		go func() {
			ended <- core.Elect(t.Context(), u.NewLock("a"), func(ctx context.Context) error {
				<-unblock
				return workUntilContextEnds(ctx)
			})
		}()
		const line = "leadership was lost backend=memory name=a"
		u.expectAfter(time.Second) // A healthy leader logs nothing.
		lose(t, u.Provider, "a")
		u.expectAfter(time.Second, line) // The function still hangs.

		// The default log allows a burst of three lines for one problem, so ten more losses add only two.
		close(unblock)
		for range 10 {
			time.Sleep(time.Second)
			lose(t, u.Provider, "a")
		}
		u.expectAfter(time.Hour, line, line)

		_ = u.Close()
		<-ended
		u.expectAfter(time.Second) // no further line
	})
}
