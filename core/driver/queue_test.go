package driver

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
)

// If the backend fails a request with an error that is not transient, TryAcquire and Acquire return that error, and do not
// claim that the provider is closed. They also give up their place in the process's own queue, so that a later acquire is not blocked.
func TestFailedClaimReturnsItsErrorAndLeavesTheLocalQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{onClaim: func(context.Context) error { return errDown }}
		l := f.lock(f.defaultEngine(t), "a")
		if _, err := l.TryAcquire(t.Context()); !errors.Is(err, errDown) || errors.Is(err, core.ErrClosed) {
			t.Errorf("TryAcquire: %v, want the backend's error", err)
		}
		if _, err := l.Acquire(t.Context()); !errors.Is(err, errDown) || errors.Is(err, core.ErrClosed) {
			t.Errorf("Acquire: %v, want the backend's error", err)
		}

		f.onClaim = nil // The backend works again.
		acquire(t, l).Release(t.Context())
	})
}

// wantRefusedAtOnce checks that TryAcquire returns ErrNotAcquired, and takes no virtual time.
func wantRefusedAtOnce(t *testing.T, where string, l core.Lock) {
	t.Helper()
	start := time.Now()
	if _, err := l.TryAcquire(t.Context()); !errors.Is(err, core.ErrNotAcquired) || time.Since(start) != 0 {
		t.Errorf("%s: TryAcquire returned %v after %v, want ErrNotAcquired at once", where, err, time.Since(start))
	}
}

// TryAcquire of a held lock returns ErrNotAcquired without any delay, in the holder's process and in another. Two
// engines on one backend stand for two processes.
func TestTryAcquireReturnsAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{}
		ours := f.lock(f.defaultEngine(t), "a")
		theirs := f.lock(f.defaultEngine(t), "a")
		h := acquire(t, ours)
		wantRefusedAtOnce(t, "in the holder's process", ours)
		wantRefusedAtOnce(t, "in another process", theirs)

		// The refused call has left nothing behind that blocks an acquire.
		h.Release(t.Context())
		acquire(t, theirs).Release(t.Context())
	})
}

// TryAcquire does not queue behind an Acquire of its own process that waits for the lock. It fails at once, and the
// Acquire goes on waiting until it is cancelled. Two engines on one backend stand for two processes.
func TestTryAcquireDoesNotQueueBehindAWaiter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{}
		otherProcess := f.defaultEngine(t)
		holder := acquire(t, f.lock(otherProcess, "a"))
		l := f.lock(f.defaultEngine(t), "a")
		ctx, cancel := context.WithCancel(t.Context())
		waiter := startAcquire(ctx, l)

		wantRefusedAtOnce(t, "in a process that has a waiter", l)
		cancel()
		if err := <-waiter; !errors.Is(err, core.ErrNotAcquired) || !errors.Is(err, context.Canceled) {
			t.Errorf("the cancelled wait: %v, want ErrNotAcquired and Canceled", err)
		}

		// The two failed calls have left nothing behind that blocks an acquire.
		holder.Release(t.Context())
		acquire(t, l).Release(t.Context())
	})
}

// A waiter may be cancelled just after a release in its own process has made it the next in line. It then fails,
// and does not block the acquires that come after it.
func TestACancelThatComesWithTheTurnPassesItOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := new(fakeBackend).lockOnNewEngine(t)
		// releaseAndCancel releases the lock, cancels its waiter right afterwards, and returns the waiter's error.
		releaseAndCancel := func() error {
			holder := acquire(t, l)
			ctx, cancel := context.WithCancel(t.Context())
			result := make(chan error)
			go func() {
				h, err := l.Acquire(ctx)
				if err == nil {
					err = h.Release(t.Context())
				}
				result <- err
			}()
			synctest.Wait()
			holder.Release(t.Context())
			cancel()
			return <-result
		}

		// Sometimes the waiter runs before the cancel, and gets the lock. Such a round does not show the case.
		const maxRounds = 1000
		var err error
		for round := 0; err == nil && round < maxRounds; round++ {
			err = releaseAndCancel()
		}
		if !errors.Is(err, core.ErrNotAcquired) || !errors.Is(err, context.Canceled) {
			t.Errorf("the cancelled wait: %v, want ErrNotAcquired and Canceled", err)
		}
		acquire(t, l).Release(t.Context()) // This would block if the waiter had kept its place.
	})
}

// A holderNamingClaimer names a different holder at each failed attempt: first the PID 1, then 2, and so on.
type holderNamingClaimer struct {
	fakeClaimer
	lastPID int
}

func (c *holderNamingClaimer) Claim(ctx context.Context) (Claim, error) {
	claim, err := c.fakeClaimer.Claim(ctx)
	if err != nil {
		c.lastPID++
		return nil, &core.HeldError{Holder: core.Holder{Owner: core.Owner{PID: c.lastPID}}}
	}
	return claim, nil
}

// The holder of a lock may change while an Acquire waits. The error of a wait that times out names the holder that
// was seen last, and the observer still gets only one EventWaiting.
func TestTheErrorNamesTheLastHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const (
			timeout      = 5 * time.Second
			longestPause = time.Second // between two attempts; the default of Config.Backstop.Max
			minAttempts  = int(timeout / longestPause)
		)
		f := &fakeBackend{}
		otherProcess := f.defaultEngine(t)
		holder := acquire(t, f.lock(otherProcess, "a"))
		defer holder.Release(t.Context())

		var reasons []error
		e := f.engine(t, onEachEvent(func(ev core.Event) {
			if ev.Type == core.EventWaiting {
				reasons = append(reasons, ev.Err)
			}
		}))
		claimer := &holderNamingClaimer{fakeClaimer: fakeClaimer{f, "a"}} // Its attempts report the PIDs 1, 2, 3, and so on.
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		_, err := e.NewLock("a", claimer).Acquire(ctx)

		if claimer.lastPID < minAttempts {
			t.Errorf("%d attempts were made, want at least %d", claimer.lastPID, minAttempts)
		}
		var held *core.HeldError
		if !errors.As(err, &held) || held.Holder.Owner.PID != claimer.lastPID {
			t.Errorf("Acquire: %v, want the holder that was seen last, PID %d", err, claimer.lastPID)
		}
		if len(reasons) != 1 || !errors.As(reasons[0], &held) {
			t.Errorf("EventWaiting had the errors %v, want one, with the holder", reasons)
		}
	})
}

// A busyQueuer is a Queuer that passes reason to busy, and waits until ctx ends.
type busyQueuer struct {
	fakeClaimer
	reason error
}

func (q busyQueuer) Wait(ctx context.Context, busy func(error)) (Claim, error) {
	busy(q.reason)
	<-ctx.Done()
	return nil, ctx.Err()
}

// A backend with its own queue tells the engine why it waits through the callback busy, where nil means an unknown
// holder. If the wait times out, the caller's error includes that reason.
func TestWaitReturnsTheReasonPassedToBusy(t *testing.T) {
	namedHolder := &core.HeldError{Holder: core.Holder{Owner: core.Owner{PID: 7}}}
	for _, reason := range []error{nil, namedHolder} {
		synctest.Test(t, func(t *testing.T) {
			f := &fakeBackend{}
			backend := busyQueuer{fakeClaimer: fakeClaimer{f, "a"}, reason: reason} // It reports the reason, and never grants the lock.
			l := f.defaultEngine(t).NewLock("a", backend)
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			_, err := l.Acquire(ctx)
			if !errors.Is(err, core.ErrNotAcquired) || !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("with the reason %v: %v, want ErrNotAcquired and DeadlineExceeded", reason, err)
			}
			if reason != nil && !errors.Is(err, reason) {
				t.Errorf("Acquire: %v, want it to wrap %v", err, reason)
			}
		})
	}
}

// A second, concurrent Close also returns only when the first has released all locks.
func TestEveryCloseWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const releaseTakes = time.Second
		f := &fakeBackend{onRelease: succeedAfter(releaseTakes)}
		e := f.defaultEngine(t)
		holdUntilCleanup(t, f.lock(e, "a")) // The release is left to Close.
		start := time.Now()
		go e.Close()
		synctest.Wait()

		e.Close()
		wantSame(t, "the time that the second Close took", time.Since(start), releaseTakes)
		wantSame(t, "held at the server", f.held("a"), false)
	})
}

// Close releases the locks that are still held, but waits for a silent server only as long as the release timeout.
func TestCloseTimesOutIfTheServerIsUnreachable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const releaseTimeout = 5 * time.Second // the default of Config.ReleaseTimeout
		f := &fakeBackend{onRelease: neverReply}
		e := f.defaultEngine(t)
		holdUntilCleanup(t, f.lock(e, "a")) // The release is left to Close.
		start := time.Now()
		e.Close()
		wantSame(t, "the time that Close took", time.Since(start), releaseTimeout)
	})
}

// Config.Backstop is the polling interval of a wait, which grows from Min to Max. New accepts equal values for the two.
func TestABackstopMayBeConstant(t *testing.T) {
	if _, err := New(Config{Backend: "fake", Backstop: Backstop{Min: time.Second, Max: time.Second}}); err != nil {
		t.Error(err)
	}
}
