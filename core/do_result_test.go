package core_test

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

type workFunc = func(context.Context) error

// openWithOutageSwitch returns a provider with that lease. If lease is 0, a hold lasts as long as its connection, as in
// PostgreSQL. After a call of failFor, the operations ops on the lock "a" fail for that long.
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

// A lockedCall runs fn under the lock "a" of p.
type lockedCall = func(ctx context.Context, p core.Provider, fn workFunc) error

// callsThatOnlyRelease send nothing but the release after their function.
var callsThatOnlyRelease = map[string]lockedCall{
	"Do": func(ctx context.Context, p core.Provider, fn workFunc) error { return core.Do(ctx, p.NewLock("a"), fn) },
	"TryDo": func(ctx context.Context, p core.Provider, fn workFunc) error {
		_, err := core.TryDo(ctx, p.NewLock("a"), fn)
		return err
	},
	"wrapper": func(ctx context.Context, p core.Provider, fn workFunc) error {
		return core.Do(ctx, loggedLock{Lock: p.NewLock("a"), callLog: &callLog{}}, fn)
	},
	"composite": func(ctx context.Context, p core.Provider, fn workFunc) error {
		h, err := core.AcquireAll(ctx, p.NewLock("a"), p.NewLock("b"))
		if err != nil {
			return err
		}
		return core.Hold(ctx, h, fn)
	},
	"Elect": func(ctx context.Context, p core.Provider, fn workFunc) error {
		return core.Elect(ctx, p.NewLock("a"), fn)
	},
}

// callsThatRecordSuccess write to the backend between their function and the release.
var callsThatRecordSuccess = map[string]lockedCall{
	"Once": func(ctx context.Context, p core.Provider, fn workFunc) error {
		return core.Once(ctx, p.NewLock("a"), midnight, fn)
	},
	"Job": func(ctx context.Context, p core.Provider, fn workFunc) error {
		return core.NewJob(p, "a", core.Daily(nil), nil).Run(ctx, fn)
	},
}

// succeedThenFailRelease returns the error of a call whose work succeeds, and whose release fails in a short outage. It
// requires that the work runs once, and that a retry in the background frees the lock.
func succeedThenFailRelease(t *testing.T, call lockedCall, lease time.Duration) error {
	t.Helper()
	const outage = time.Second
	p, failFor := openWithOutageSwitch(t, lease, memory.OpRelease)
	calls := 0
	err := call(context.Background(), p, func(context.Context) error {
		calls++
		failFor(outage)
		return nil
	})
	time.Sleep(3 * outage) // long enough for a retry after the outage
	if free := isFree(t, p.NewLock("a")); calls != 1 || !free {
		t.Errorf("the work ran %d times, and the lock is free: %t; want once, and true", calls, free)
	}
	return err
}

// The work succeeds, and then a short outage makes the release fail. The lease is still valid, which proves that the
// lock was held throughout. So the call succeeds, and only the default log tells of the release.
func TestFailedReleaseAfterFinishedWork(t *testing.T) {
	const lease = time.Hour
	calls := maps.Clone(callsThatOnlyRelease) // Do, TryDo, Hold and Elect
	maps.Copy(calls, callsThatRecordSuccess)  // Once and Job.Run
	for name, call := range calls {
		t.Run(name, func(t *testing.T) {
			testUnobserved(t, func(t *testing.T, u *unobserved) {
				expectNilError(t, succeedThenFailRelease(t, call, lease))
				u.expectLogged("a release was not confirmed, and goes on in the background")
			})
		})
	}
}

// The work succeeds, and then a short outage makes the release fail. Without a lease, the hold ends with the
// connection, which may have broken during the work. So the caller is told of a possible loss.
func TestFailedReleaseWithoutALeaseIsALoss(t *testing.T) {
	const noLease = 0
	for name, call := range callsThatOnlyRelease { // Do, TryDo, Hold and Elect
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				err := succeedThenFailRelease(t, call, noLease)
				expectNonRetryableLoss(t, err)
			})
		})
	}
}

// Once and Job.Run record the success of their work before they release the lock. That write proves that the lock was
// held throughout, so a failed release is no error even without a lease.
func TestFailedReleaseAfterARecordedSuccess(t *testing.T) {
	const noLease = 0
	for name, call := range callsThatRecordSuccess {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				expectNilError(t, succeedThenFailRelease(t, call, noLease))
			})
		})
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

// After the work, a failed release is harmless if a valid lease proves that the lock was held throughout. Without a lease
// it counts as a loss, because the hold ends with the connection, which may have broken during the work. If a handle of
// AcquireAll has one lock of each sort, and both releases fail, Hold reports the loss.
func TestLeaseOfOneMemberExcusesNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const lease = time.Hour
		const noLease = 0
		leased, failLeased := openWithOutageSwitch(t, lease, memory.OpRelease)
		unleased, failUnleased := openWithOutageSwitch(t, noLease, memory.OpRelease)
		h, err := core.AcquireAll(t.Context(), leased.NewLock("a"), unleased.NewLock("a"))
		if err != nil {
			t.Fatal(err)
		}
		// Both backends are down when Hold releases the locks.
		failLeased(time.Second)
		failUnleased(time.Second)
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
		p, failFor := openWithOutageSwitch(t, noLease, memory.OpWriteWord) // Once records a success in the lock's value.
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		slot := midnight // Once runs its work once for each slot. Any time will do.
		err := core.Once(ctx, p.NewLock("a"), slot, func(context.Context) error {
			failFor(time.Hour)
			return nil
		})
		if err == nil || core.Retryable(err) || core.IsMistake(err) {
			t.Errorf("Once returned %v, want an error that is neither retryable nor a mistake", err)
		}
	})
}

// Without an observer, Elect logs a lost leadership at once, even if its function hangs and ignores the loss.
func TestLostLeadershipIsLogged(t *testing.T) {
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		unblock := make(chan struct{})
		go core.Elect(t.Context(), u.NewLock("a"), func(context.Context) error {
			<-unblock
			return nil
		})
		u.expectSilenceFor(time.Second)
		lose(t, u.Provider, "a")
		u.expectAfter(time.Second, "leadership was lost backend=memory name=a")

		// The loss is not logged again when the function returns.
		close(unblock)
		u.expectSilenceFor(time.Minute)
	})
}

// A leader that loses its lock every second does not flood the default log, which takes only the first three lines
// about one problem in 15 minutes.
func TestRepeatedLossesOfLeadershipAreLoggedRarely(t *testing.T) {
	const losses = 11   // many more than wantLines
	const wantLines = 3 // defaultlog.burst
	const line = "leadership was lost backend=memory name=a"
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		go core.Elect(t.Context(), u.NewLock("a"), workUntilContextEnds)
		for range losses {
			time.Sleep(time.Second) // Elect leads again by then.
			lose(t, u.Provider, "a")
		}
		u.expectAfter(time.Hour, slices.Repeat([]string{line}, wantLines)...)
	})
}

// A program that closes its provider ends its leadership on purpose, so Elect logs no loss.
func TestCloseIsNotLoggedAsLostLeadership(t *testing.T) {
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		time.AfterFunc(time.Second, func() { _ = u.Close() })
		expectError(t, core.Elect(t.Context(), u.NewLock("a"), workUntilContextEnds), core.ErrClosed)
		u.expectSilenceFor(time.Second)
	})
}
