package driver

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
)

// Release closes Done before it sends its request, so that work which watches Done is told to stop before anybody
// else can get the lock.
func TestDoneIsClosedBeforeTheBackendIsAsked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{}
		var h core.Handle
		f.onRelease = func(context.Context) error {
			if !doneIsClosed(h) {
				t.Error("the backend got the release while Done was still open")
			}
			return nil
		}
		h = acquire(t, f.lock(f.defaultEngine(t), "a"))
		if err := h.Release(t.Context()); err != nil {
			t.Fatal(err)
		}
		if !errors.Is(h.Err(), core.ErrReleased) || errors.Is(h.Err(), core.ErrLost) {
			t.Errorf("Err is %v, want ErrReleased and not ErrLost", h.Err())
		}
	})
}

// A deferred Release often gets a context that has ended already. It must still release the lock.
func TestReleaseWorksWithACancelledContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// Like a real client, the fake backend takes a while, and fails a request whose context has ended.
		f := &fakeBackend{onRelease: func(ctx context.Context) error {
			time.Sleep(time.Second)
			return ctx.Err()
		}}
		h := acquire(t, f.lock(f.defaultEngine(t), "a"))
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := h.Release(ctx); err != nil {
			t.Errorf("Release: %v", err)
		}
		if f.held("a") {
			t.Error("the lock is still held")
		}
	})
}

// If the server does not reply, Release returns at the caller's deadline, and the release is sent again in the background.
func TestInterruptedReleaseContinuesInTheBackground(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const timeout = time.Second
		f := &fakeBackend{onRelease: neverReply}
		h := acquire(t, f.lock(f.defaultEngine(t), "a"))
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		start := time.Now()
		if err := h.Release(ctx); !errors.Is(err, context.DeadlineExceeded) || time.Since(start) != timeout {
			t.Errorf("Release returned %v after %v, want its context's error after %v", err, time.Since(start), timeout)
		}
		if !f.held("a") {
			t.Fatal("the fake released the lock although it did not reply")
		}

		synctest.Sleep(leaseDuration - timeout) // until the lease of 10 s ends, after which a request would be of no use
		if f.releases < 2 {
			t.Errorf("the backend got %d releases, want the caller's and at least one more", f.releases)
		}
	})
}

// A release that gets no reply within the release timeout returns ErrUnavailable, and is repeated in the background.
// Only the first request hangs here, as on a dead connection.
func TestAnUnconfirmedReleaseIsUnavailableAndRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const releaseTimeout = 5 * time.Second // the default of Config.ReleaseTimeout
		f := &fakeBackend{}
		var hung atomic.Bool
		f.onRelease = func(ctx context.Context) error {
			if hung.CompareAndSwap(false, true) {
				return neverReply(ctx)
			}
			return nil
		}
		h := acquire(t, f.lock(f.defaultEngine(t), "a"))
		start := time.Now()
		err := h.Release(t.Context())
		if !errors.Is(err, core.ErrUnavailable) || time.Since(start) != releaseTimeout {
			t.Errorf("Release returned %v after %v, want ErrUnavailable after %v", err, time.Since(start), releaseTimeout)
		}

		synctest.Wait()
		if f.held("a") {
			t.Error("the lock was not released in the background")
		}
		if again := h.Release(t.Context()); !errors.Is(again, err) {
			t.Errorf("a later Release returned %v, want the result of the first", again)
		}
	})
}

// Many goroutines may release one handle at once. All succeed, and the backend gets one request.
func TestConcurrentReleasesSendOneRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{onRelease: succeedAfter(time.Second)} // The delay makes the calls overlap.
		h := acquire(t, f.lock(f.defaultEngine(t), "a"))
		var wg sync.WaitGroup
		for range 100 {
			wg.Go(func() {
				if err := h.Release(t.Context()); err != nil {
					t.Errorf("Release: %v", err)
				}
			})
		}
		wg.Wait()
		wantSame(t, "releases at the backend", f.releases, 1)
	})
}

// A backend can report that a lock is lost, as after a broken connection. The handle then ends with the first cause
// that was reported, and the lock is released in case the server still has it.
func TestLossReportedByTheBackend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{}
		h := acquire(t, f.lock(f.defaultEngine(t), "a"))
		reportLoss := f.owners["a"].lost // the callback that the engine has given to the backend
		reportLoss(errDown)
		reportLoss(errors.New("a second cause"))

		if !doneIsClosed(h) {
			t.Error("Done is open after the loss")
		}
		if err := h.Err(); !errors.Is(err, core.ErrLost) || !errors.Is(err, errDown) {
			t.Errorf("Err is %v, want ErrLost with its first cause", err)
		}
		if err := h.Release(t.Context()); !errors.Is(err, core.ErrLost) {
			t.Errorf("Release: %v, want ErrLost", err)
		}
		synctest.Wait()
		if f.held("a") {
			t.Error("the lock that the server still had was not released")
		}
	})
}

// If the lock has vanished from the server unnoticed, as when an operator deletes it, Release returns ErrLost.
func TestLossDetectedByTheRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{}
		h := acquire(t, f.lock(f.defaultEngine(t), "a"))
		f.deleteOnServer("a")
		wantError(t, "Release", h.Release(t.Context()), core.ErrLost)
		wantError(t, "a second Release", h.Release(t.Context()), core.ErrLost)
	})
}

// If a program drops a handle without releasing it, the garbage collector releases the lock, and the observer is told.
func TestADroppedHandleIsReleased(t *testing.T) {
	f := &fakeBackend{}
	abandoned := make(chan core.Event, 1)
	e := f.engine(t, onEachEvent(func(ev core.Event) {
		if ev.Type == core.EventAbandoned {
			abandoned <- ev
		}
	}))
	acquire(t, f.lock(e, "a")) // The handle is dropped on purpose.
	for len(abandoned) == 0 {
		runtime.GC()
		time.Sleep(time.Millisecond)
	}

	if ev := <-abandoned; ev.Name != "a" || ev.Token == 0 {
		t.Errorf("the event is %+v, want the name of the lock and a token", ev)
	}
	acquire(t, f.lock(e, "a")).Release(t.Context()) // This would block if the lock were still held.
}

// Close fails a waiting Acquire at once, ends a held lock as lost, and returns only when the server has released that lock.
func TestCloseWithHoldersAndWaiters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{onRelease: succeedAfter(time.Second)} // The delay shows who waits for the release.
		e := f.defaultEngine(t)
		holder := acquire(t, f.lock(e, "a"))
		waiter := startAcquire(t.Context(), f.lock(e, "a"))

		start := time.Now()
		var closing sync.WaitGroup
		closing.Go(func() { e.Close() })
		if err := <-waiter; !errors.Is(err, core.ErrClosed) || time.Since(start) != 0 {
			t.Errorf("the waiter got %v after %v, want ErrClosed at once", err, time.Since(start))
		}
		<-holder.Done()
		if err := holder.Err(); !errors.Is(err, core.ErrLost) || !errors.Is(err, core.ErrClosed) {
			t.Errorf("Err of the holder is %v, want ErrLost because of ErrClosed", err)
		}

		closing.Wait()
		if f.held("a") {
			t.Error("Close returned before the lock was released")
		}
		if _, err := f.lock(e, "a").TryAcquire(t.Context()); !errors.Is(err, core.ErrClosed) {
			t.Errorf("TryAcquire after Close: %v, want ErrClosed", err)
		}
		e.Close() // A second Close must neither block nor panic.
	})
}

// If a slow server grants a lock after Close has begun, the Acquire fails, and Close releases the lock before it returns.
func TestClaimGrantedDuringCloseIsReleased(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{onClaim: succeedAfter(time.Second)}
		e := f.defaultEngine(t)
		result := startAcquire(t.Context(), f.lock(e, "a"))
		e.Close()
		if err := <-result; !errors.Is(err, core.ErrClosed) {
			t.Errorf("Acquire: %v, want ErrClosed", err)
		}
		if f.held("a") {
			t.Error("Close returned and left the lock held")
		}
	})
}

// A lock is acquired, renewed and released as usual although the program's observer panics at every event.
func TestAnObserverThatPanicsChangesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{}
		e := f.engine(t, onEachEvent(func(core.Event) { panic("observer") }))
		h := acquire(t, f.lock(e, "a"))
		time.Sleep(leaseDuration) // Only renewals keep the lock for so long.
		wantSame(t, "the error of Release", h.Release(t.Context()), nil)
		wantSame(t, "held at the server", f.held("a"), false)
	})
}

// The observer gets an event for each step in the life of a lock, in order, with its token and duration.
func TestEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const (
			waitTimeout  = time.Second
			firstRenewal = leaseDuration / 3 // when the engine renews a lease
			firstToken   = fakeTokenStep     // of the fake backend
			secondToken  = 2 * fakeTokenStep
		)
		f := &fakeBackend{}
		var mu sync.Mutex
		var got []core.Event
		e := f.engine(t, onEachEvent(func(ev core.Event) {
			mu.Lock()
			defer mu.Unlock()
			got = append(got, ev)
		}))

		// One caller gets the lock, and another waits for it in vain.
		first := acquire(t, f.lock(e, "a"))
		ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
		defer cancel()
		if _, err := f.lock(e, "a").Acquire(ctx); !errors.Is(err, core.ErrNotAcquired) || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Acquire: %v, want ErrNotAcquired and the context's error", err)
		}
		want := []core.Event{
			{Type: core.EventAcquired, Token: firstToken},
			{Type: core.EventWaiting},
			{Type: core.EventNotAcquired, Duration: waitTimeout},
		}

		// The holder releases the lock right after its first renewal.
		synctest.Sleep(firstRenewal - waitTimeout)
		first.Release(t.Context())
		want = append(want,
			core.Event{Type: core.EventRenewed, Token: firstToken},
			core.Event{Type: core.EventReleased, Token: firstToken, Duration: firstRenewal})

		// The backend reports that the next holder has lost the lock.
		second := acquire(t, f.lock(e, "a"))
		f.owners["a"].lost(errDown)
		<-second.Done()
		synctest.Wait()
		want = append(want,
			core.Event{Type: core.EventAcquired, Token: secondToken},
			core.Event{Type: core.EventLost, Token: secondToken})

		mu.Lock()
		defer mu.Unlock()
		if len(got) != len(want) {
			t.Fatalf("the events are %+v, want %+v", got, want)
		}
		for i, ev := range got {
			if ev.Backend != "fake" || ev.Kind != core.KindLock || ev.Name != "a" {
				t.Errorf("event %d has the wrong backend, kind or name: %+v", i, ev)
			}
			if ev.Type != want[i].Type || ev.Token != want[i].Token || ev.Duration != want[i].Duration {
				t.Errorf("event %d is %+v, want the type, token and duration of %+v", i, ev, want[i])
			}
		}
	})
}

// acquireObserved acquires the lock "a" on a new engine. errorIn returns the error in the last event of a type.
func acquireObserved(t *testing.T, f *fakeBackend) (h core.Handle, errorIn func(core.EventType) error) {
	var mu sync.Mutex
	errs := map[core.EventType]error{}
	e := f.engine(t, onEachEvent(func(ev core.Event) {
		mu.Lock()
		defer mu.Unlock()
		errs[ev.Type] = ev.Err
	}))
	return acquire(t, f.lock(e, "a")), func(event core.EventType) error {
		synctest.Wait()
		mu.Lock()
		defer mu.Unlock()
		return errs[event]
	}
}

// When renewals fail until the lease has run out, the errors in the observer's events wrap the backend's error.
func TestErrorsAndEventsHaveTheCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, errorIn := acquireObserved(t, &fakeBackend{onRenew: func(context.Context, int) error { return errDown }})
		defer h.Release(t.Context())
		time.Sleep(2 * leaseDuration)
		wantError(t, "the error in EventRenewFailed", errorIn(core.EventRenewFailed), errDown)
		wantError(t, "the error in EventLost", errorIn(core.EventLost), errDown)
	})
}

// When the backend fails a release, the error names the operation and the lock, and wraps the backend's error.
func TestTheErrorOfAReleaseNamesTheLockAndTheCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{onRelease: func(context.Context) error { return errDown }}
		err := acquire(t, f.lock(f.defaultEngine(t), "a")).Release(t.Context())
		var typed *core.Error
		if !errors.As(err, &typed) || typed.Op != "release" || typed.Name != "a" || !errors.Is(err, errDown) {
			t.Errorf("Release: %v, want an *Error that names the lock and the cause", err)
		}
	})
}

// When the caller cancels a release that hangs, both the caller and the observer get the context's error.
func TestACancelledReleaseReportsTheCancellation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, errorIn := acquireObserved(t, &fakeBackend{onRelease: neverReply})
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Second, cancel)
		if err := h.Release(ctx); !errors.Is(err, context.Canceled) || errors.Is(err, core.ErrUnavailable) {
			t.Errorf("a cancelled Release: %v, want only the context's error", err)
		}
		wantError(t, "the error in EventReleased", errorIn(core.EventReleased), context.Canceled)
	})
}

// While a slow Release is in flight, another Release of the same handle waits for its result, until its own context ends.
func TestALaterReleaseIsBoundedByItsOwnContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const (
			replyTime = 3 * time.Second
			timeout   = time.Second
		)
		f := &fakeBackend{onRelease: succeedAfter(replyTime)}
		h := acquire(t, f.lock(f.defaultEngine(t), "a"))
		go h.Release(t.Context())
		synctest.Wait()

		start := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		if err := h.Release(ctx); !errors.Is(err, context.DeadlineExceeded) || time.Since(start) != timeout {
			t.Errorf("Release returned %v after %v, want DeadlineExceeded after %v", err, time.Since(start), timeout)
		}

		// Release ignores a context that has ended before the call, as that of a deferred call often has.
		if err := h.Release(ctx); err != nil || time.Since(start) != replyTime {
			t.Errorf("Release with an ended context returned %v after %v, want nil after %v", err, time.Since(start), replyTime)
		}
		if err := h.Release(t.Context()); err != nil {
			t.Errorf("Release after the reply: %v, want nil", err)
		}
	})
}

// A failed Release returns the backend's error. That is not turned into ErrUnavailable, which the engine adds only
// when its own timeout runs out.
func TestFailedReleaseReturnsTheBackendError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		failing := &fakeBackend{onRelease: func(context.Context) error { return errDown }}
		h := acquire(t, failing.lockOnNewEngine(t))
		if err := h.Release(t.Context()); !errors.Is(err, errDown) || errors.Is(err, core.ErrUnavailable) {
			t.Errorf("Release: %v, want only the backend's error", err)
		}
	})
}

// If the caller's deadline passes before the server replies, Release returns the context's error. That is not turned
// into ErrUnavailable, which the engine adds only when its own timeout, 5 s by default, runs out.
func TestReleasePastTheCallersDeadlineIsNotUnavailable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		silent := &fakeBackend{onRelease: neverReply}
		h := acquire(t, silent.lockOnNewEngine(t))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := h.Release(ctx); !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, core.ErrUnavailable) {
			t.Errorf("Release: %v, want only the context's error", err)
		}
	})
}

// The engine gives each release a deadline, so that a silent server cannot block the caller. It saves that cost if
// the backend declares that its calls never block, or have time limits of their own.
func TestAReleaseIsBoundedOnlyIfItMustBe(t *testing.T) {
	for _, c := range []struct {
		cfg          Config
		wantDeadline bool
	}{
		{cfg: Config{Backend: "ordinary"}, wantDeadline: true},
		{cfg: Config{Backend: "never blocks", NeverBlocks: true}, wantDeadline: false},
		{cfg: Config{Backend: "has its own limits", BoundsItself: true}, wantDeadline: false},
	} {
		e, err := New(c.cfg)
		if err != nil {
			t.Fatal(err)
		}
		ctx, stop := e.releaseContext(context.Background())
		if _, got := ctx.Deadline(); got != c.wantDeadline {
			t.Errorf("backend %q: the release has a deadline: %v, want %v", c.cfg.Backend, got, c.wantDeadline)
		}
		stop()
		e.Close()
	}
}

// Neither the first nor a second Release leaves the handle's internal mutex locked, which would block all later calls.
func TestRepeatedReleaseUnlocksTheMutex(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := acquire(t, new(fakeBackend).lockOnNewEngine(t)).(*handle)
		for range 2 {
			if err := h.Release(t.Context()); err != nil {
				t.Errorf("Release: %v", err)
			}
			if !h.hold.mu.TryLock() {
				t.Fatal("Release has returned with the hold's mutex locked")
			}
			h.hold.mu.Unlock()
		}
	})
}

// An acquire does not record when it got the lock unless an observer or Config.LocalHandoff needs that time. This
// saves an allocation and a read of the clock. The engine here has neither.
func TestTimingIsRecordedOnlyIfNeeded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := acquire(t, new(fakeBackend).lockOnNewEngine(t)).(*handle)
		if h.hold.began != nil {
			t.Errorf("the start was recorded as %v, want nil", h.hold.began)
		}
	})
}

// A slow server grants a lock while Close is in progress, and then fails releases for a while. The retries of that
// release get a whole release timeout, counted from the grant and not from the call of Close.
func TestBackgroundReleaseDuringCloseGetsAWholeTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// Close is called at time 0.
		const (
			releaseTimeout = 5 * time.Second // the default of Config.ReleaseTimeout
			longestPause   = time.Second     // of the engine, between two attempts to release
			grantAt        = 4 * time.Second
			giveUpAt       = grantAt + releaseTimeout
			recoveryAt     = giveUpAt - longestPause // later than releaseTimeout, and in time for one more attempt
		)
		start := time.Now()
		f := &fakeBackend{
			onClaim: succeedAfter(grantAt),
			onRelease: func(context.Context) error {
				if time.Since(start) < recoveryAt {
					return errDown
				}
				return nil
			},
		}
		e := f.defaultEngine(t)
		result := startAcquire(t.Context(), f.lock(e, "a"))
		e.Close()

		if err := <-result; !errors.Is(err, core.ErrClosed) {
			t.Errorf("Acquire: %v, want ErrClosed", err)
		}
		if took := time.Since(start); took > giveUpAt {
			t.Errorf("Close took %v, want at most %v", took, giveUpAt)
		}
		wantSame(t, "held at the server after Close", f.held("a"), false)
	})
}

// Each further Release of a handle succeeds too, and sends no request.
func TestReleaseMayBeRepeatedManyTimes(t *testing.T) {
	f := new(fakeBackend)
	h := acquire(t, f.lock(f.defaultEngine(t), "a"))
	for range 3 {
		if err := h.Release(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	wantSame(t, "releases at the backend", f.releases, 1)
}

// GiveBack retries a release in the background. It cancels the context of a failed attempt before it makes the
// next, so that nothing of the failed request stays in flight.
func TestEachBackgroundReleaseEndsItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := new(fakeBackend).defaultEngine(t)
		var errOfFirstCtx func() error
		duringSecondAttempt := make(chan error)
		e.GiveBack(func(ctx context.Context) error {
			if errOfFirstCtx == nil {
				errOfFirstCtx = ctx.Err
				return errDown
			}
			duringSecondAttempt <- errOfFirstCtx()
			return nil
		})
		wantError(t, "the first context during the second attempt", <-duringSecondAttempt, context.Canceled)
	})
}
