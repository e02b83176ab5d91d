package driver

import (
	"context"
	"errors"
	"io/fs"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
)

// Acquire and TryAcquire refuse an invalid name or semaphore limit with ErrInvalid, and send no request.
func TestBadArguments(t *testing.T) {
	f := &fakeBackend{onClaim: func(context.Context) error { t.Error("the backend was asked"); return nil }}
	e := f.engine(t, nil)
	for what, l := range map[string]core.Lock{
		"empty name":      f.lock(e, ""),
		"long name":       f.lock(e, strings.Repeat("x", MaxName+1)),
		"not UTF-8":       f.lock(e, "a\xff"),
		"limit 0":         e.NewSemaphore("s", 0, fakeClaimer{f, "s"}),
		"limit -1":        e.NewSemaphore("s", -1, fakeClaimer{f, "s"}),
		"reader, no name": core.Reader(e.NewRWLock("", fakeClaimer{f, ""}, fakeClaimer{f, ""})),
	} {
		for _, acquire := range []func(context.Context) (core.Handle, error){l.Acquire, l.TryAcquire} {
			h, err := acquire(t.Context())
			var typed *core.Error
			if h != nil || !errors.Is(err, core.ErrInvalid) || !errors.As(err, &typed) {
				t.Errorf("%s: %v, %v; want an *Error that matches ErrInvalid", what, h, err)
			}
		}
	}
}

// The shortest name, the longest name and the smallest limit of a semaphore are valid.
func TestArgumentsAtTheLimits(t *testing.T) {
	f := &fakeBackend{}
	e := f.engine(t, nil)
	for _, l := range []core.Lock{
		f.lock(e, "x"),
		f.lock(e, strings.Repeat("x", MaxName)),
		e.NewSemaphore("s", 1, fakeClaimer{f, "s"}),
	} {
		acquire(t, l) // It fails the test after an error.
	}
}

// If both the name and the limit of a semaphore are invalid, the error is about the name.
func TestAnInvalidNameIsReportedBeforeAnInvalidLimit(t *testing.T) {
	const name, limit = "", 0
	f := &fakeBackend{}
	_, err := f.engine(t, nil).NewSemaphore(name, limit, fakeClaimer{f, name}).Acquire(t.Context())
	if !strings.Contains(err.Error(), "the name is empty") {
		t.Errorf("%v, want the invalid name to be reported first", err)
	}
}

// New refuses each invalid setting with ErrInvalid. Every case spoils one setting of a valid configuration.
func TestBadConfig(t *testing.T) {
	good := Config{Backend: "fake", Lease: leaseDuration, Renewer: &fakeBackend{}}
	e, err := New(good)
	wantSame(t, "the error with the valid configuration", err, nil)
	e.Close()

	for what, change := range map[string]func(*Config){
		"no backend name":         func(c *Config) { c.Backend = "" },
		"negative lease":          func(c *Config) { c.Lease = -1 },
		"lease below the minimum": func(c *Config) { c.Lease = MinLease - 1 },
		"lease without a renewer": func(c *Config) { c.Renewer = nil },
		"negative MaxHold":        func(c *Config) { c.MaxHold = -1 },
		"MaxHold without a lease": func(c *Config) {
			c.Lease = 0
			c.MaxHold = 1
		},
		"shrinking polling interval":    func(c *Config) { c.Backstop = Backstop{Min: 2, Max: 1} },
		"negative polling interval":     func(c *Config) { c.Backstop.Min = -1 },
		"negative release timeout":      func(c *Config) { c.ReleaseTimeout = -1 },
		"negative count of hand-offs":   func(c *Config) { c.LocalHandoff.Count = -1 },
		"hand-off without a time limit": func(c *Config) { c.LocalHandoff.Count = 1 },
	} {
		c := good
		change(&c)
		if _, err := New(c); !errors.Is(err, core.ErrInvalid) {
			t.Errorf("%s: %v, want ErrInvalid", what, err)
		}
	}
}

// With a context that has already ended, Acquire and TryAcquire send no request. They return the context's error
// and its cause, and do not claim that the lock is held.
func TestCancelledContextSendsNoRequest(t *testing.T) {
	f := &fakeBackend{onClaim: func(context.Context) error { t.Error("the backend was asked"); return nil }}
	l := f.lock(f.engine(t, nil), "a")
	cause := errors.New("shutting down")
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(cause)
	for _, acquire := range []func(context.Context) (core.Handle, error){l.Acquire, l.TryAcquire} {
		_, err := acquire(ctx)
		if !errors.Is(err, context.Canceled) || !errors.Is(err, cause) || errors.Is(err, core.ErrNotAcquired) {
			t.Errorf("%v, want the context's error with its cause, and not ErrNotAcquired", err)
		}
	}
}

// The cause of a cancelled context may be the error of another lock or of a file, as under errgroup. The error of
// the acquire must not match the library's sentinel errors in that cause, or the caller would misjudge this lock.
// The program's own errors still match.
func TestErrorHidesSentinelsOfTheContextCause(t *testing.T) {
	own := errors.New("the program's own")
	otherLockHeld := &core.Error{Op: "acquire", Name: "other", Err: &core.HeldError{}} // matches ErrNotAcquired
	cause := errors.Join(own, otherLockHeld, core.ErrLost, core.ErrReleased, core.ErrClosed, core.ErrDeadlock, core.ErrInvalid,
		core.ErrUnavailable, &core.DoneError{}, fs.ErrPermission, errors.ErrUnsupported, context.DeadlineExceeded)
	hidden := []error{core.ErrNotAcquired, core.ErrLost, core.ErrReleased, core.ErrClosed, core.ErrDeadlock, core.ErrInvalid,
		core.ErrUnavailable, core.ErrDone, fs.ErrPermission, errors.ErrUnsupported, context.DeadlineExceeded}
	f := &fakeBackend{onClaim: neverReply}
	l := f.lock(f.engine(t, nil), "a")

	for _, cancelBeforeTheCall := range []bool{true, false} {
		ctx, cancel := context.WithCancelCause(t.Context())
		if cancelBeforeTheCall {
			cancel(cause)
		} else {
			time.AfterFunc(10*time.Millisecond, func() { cancel(cause) }) // during the request
		}
		_, err := l.Acquire(ctx)

		if !errors.Is(err, context.Canceled) || !errors.Is(err, own) || !strings.Contains(err.Error(), own.Error()) {
			t.Errorf("%v; want the end of the context, and the program's own cause", err)
		}
		for _, sentinel := range hidden {
			if errors.Is(err, sentinel) {
				t.Errorf("the error matches %q, which came from the context's cause", sentinel)
			}
		}
		if _, held := errors.AsType[*core.HeldError](err); held {
			t.Error("the error names the holder of another lock")
		}
		if e, ok := errors.AsType[*core.Error](err); !ok || e.Name != "a" {
			t.Errorf(`the first *core.Error is %v, want one about the lock "a"`, e)
		}
	}
}

// The context of Acquire limits only the wait. After it has ended, the hold is still renewed, for many leases.
func TestTheContextOfAnAcquireDoesNotBoundTheHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{}
		ctx, cancel := context.WithCancel(t.Context())
		h, err := f.lock(f.engine(t, nil), "a").Acquire(ctx)
		if err != nil {
			t.Fatal(err)
		}
		cancel()
		time.Sleep(10 * leaseDuration)
		if err := h.Err(); err != nil {
			t.Errorf("the hold ended with the context of its acquire: %v", err)
		}
	})
}

// If the dial hangs until the caller's deadline, Acquire reports an unavailable backend and the deadline.
// It does not report ErrNotAcquired, which would mean that somebody holds the lock.
func TestABackendThatIsDownIsNotAHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{onClaim: func(ctx context.Context) error {
			<-ctx.Done()
			return &core.Error{Op: "dial", Err: core.ErrUnavailable}
		}}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := f.lock(f.engine(t, nil), "a").Acquire(ctx)
		if !errors.Is(err, core.ErrUnavailable) || !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, core.ErrNotAcquired) {
			t.Errorf("%v, want ErrUnavailable and the context's error, and not ErrNotAcquired", err)
		}
	})
}

// The server never replies. If the caller's deadline passes, the error blames the backend (ErrUnavailable) and not
// a holder (ErrNotAcquired). If the caller cancels, the error blames neither.
func TestDeadlineWithoutAReplyIsUnavailable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{onClaim: neverReply}
		l := f.lock(f.engine(t, nil), "a")
		for _, acquire := range []func(context.Context) (core.Handle, error){l.Acquire, l.TryAcquire} {
			withDeadline, cancel := context.WithTimeout(t.Context(), time.Second)
			_, err := acquire(withDeadline)
			cancel()
			if !errors.Is(err, core.ErrUnavailable) || !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, core.ErrNotAcquired) {
				t.Errorf("after a deadline: %v, want ErrUnavailable and the context's error, and not ErrNotAcquired", err)
			}

			cancelledLater, cancel := context.WithCancel(t.Context())
			time.AfterFunc(time.Second, cancel)
			_, err = acquire(cancelledLater)
			if !errors.Is(err, context.Canceled) || errors.Is(err, core.ErrUnavailable) || errors.Is(err, core.ErrNotAcquired) {
				t.Errorf("after a cancellation: %v, want only the context's error", err)
			}
		}
	})
}

// A wakingClaimer is a backend that notifies its waiters when the lock changes, as by publish and subscribe.
type wakingClaimer struct {
	fakeClaimer
	wake    chan struct{} // the test sends the notifications here
	stopped *atomic.Bool  // the waiter has unsubscribed
}

func newWakingClaimer(f *fakeBackend, name string) wakingClaimer {
	return wakingClaimer{fakeClaimer: fakeClaimer{f, name}, wake: make(chan struct{}, 1), stopped: new(atomic.Bool)}
}

func (w wakingClaimer) Wake() (<-chan struct{}, func(), error) {
	return w.wake, func() { w.stopped.Store(true) }, nil
}

// While another process holds the lock, a waiter asks the server, subscribes to notifications, asks again at once,
// and then polls with growing pauses.
func TestTheWaitLoop(t *testing.T) {
	const (
		heldFor = 10 * time.Second

		// By default the pauses double from 50 ms up to 1 s. Jitter shortens each by up to a half.
		firstPause   = 50 * time.Millisecond
		longestPause = time.Second
		rampUp       = firstPause * (1 + 2 + 4 + 8 + 16) // the five pauses below longestPause

		earlyRequests  = 2 + 5                                                    // one before and one after subscribing, and one after each pause of rampUp
		fewestRequests = earlyRequests + int((heldFor-rampUp)/longestPause)       // if no pause is shortened
		mostRequests   = earlyRequests + int((heldFor-rampUp/2)/(longestPause/2)) // if each is halved
	)
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{}
		holdUntilCleanup(t, f.lock(f.engine(t, nil), "a"))
		start := time.Now()
		var requests []time.Duration
		f.onClaim = func(context.Context) error {
			requests = append(requests, time.Since(start))
			return nil
		}
		notifier := newWakingClaimer(f, "a") // It accepts the subscription, but sends nothing.
		startAcquire(t.Context(), f.engine(t, nil).NewLock("a", notifier))

		synctest.Sleep(heldFor)
		if requests[0] != 0 || requests[1] != 0 || requests[2] > firstPause {
			t.Errorf("requests at %v, want two at once and the third within %v", requests, firstPause)
		}
		if n := len(requests); n < fewestRequests || n > mostRequests {
			t.Errorf("%d requests, want %d to %d", n, fewestRequests, mostRequests)
		}
	})
}

// When the backend notifies a waiter that another process has released the lock, the waiter gets it at once, without
// waiting for its next poll, and unsubscribes.
func TestANotificationEndsTheWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{}
		holder := acquire(t, f.lock(f.engine(t, nil), "a"))
		notifier := newWakingClaimer(f, "a")
		result := startAcquire(t.Context(), f.engine(t, nil).NewLock("a", notifier))
		synctest.Sleep(10 * time.Second) // The pauses between the waiter's polls grow to their limit of 1 s.

		released := time.Now()
		holder.Release(t.Context())
		notifier.wake <- struct{}{}
		wantSame(t, "the error of Acquire", <-result, nil)
		wantSame(t, "the time from the release to the grant", time.Since(released), 0)
		synctest.Wait()
		wantSame(t, "the waiter has unsubscribed", notifier.stopped.Load(), true)
	})
}

// A waiter that is not notified of a release still gets the lock at its next poll. The fake backend sends no
// notifications at all.
func TestMissedEventOnlyDelaysTheWakeUp(t *testing.T) {
	const longestPause = time.Second // between polls; the default of Config.Backstop.Max
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{}
		holder := acquire(t, f.lock(f.engine(t, nil), "a"))
		granted := make(chan core.Handle)
		go func() { granted <- acquire(t, f.lock(f.engine(t, nil), "a")) }()
		synctest.Sleep(time.Minute) // The waiter's pauses grow to their limit.

		holder.Release(t.Context())
		released := time.Now()
		(<-granted).Release(t.Context())
		if delay := time.Since(released); delay > longestPause {
			t.Errorf("the waiter got the lock %v after the release, want at most %v", delay, longestPause)
		}
	})
}

// Callers that want a lock which their own process holds queue within the process. They send no request to the
// server meanwhile, and get the lock in the order of their arrival.
func TestOnlyTheHeadOfTheLocalQueueAsksTheServer(t *testing.T) {
	const waiters = 10
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{}
		e := f.engine(t, nil)
		holder := acquire(t, f.lock(e, "a"))
		var requests atomic.Int32
		f.onClaim = func(context.Context) error {
			requests.Add(1)
			return nil
		}
		served := make(chan int, waiters)
		for i := range waiters {
			go func() {
				h := acquire(t, f.lock(e, "a"))
				served <- i
				h.Release(t.Context())
			}()
			synctest.Wait() // This waiter has queued before the next one starts.
		}

		// Neither the waiters nor a try ask the server.
		synctest.Sleep(time.Minute)
		wantSame(t, "requests of the waiters", requests.Load(), 0)
		_, err := f.lock(e, "a").TryAcquire(t.Context())
		wantError(t, "TryAcquire", err, core.ErrNotAcquired)
		wantSame(t, "requests of TryAcquire", requests.Load(), 0)

		holder.Release(t.Context())
		for want := range waiters {
			wantSame(t, "the waiter that is served next", <-served, want)
		}
	})
}

// A backend calls GiveBack to undo a request whose outcome is unknown. The engine retries that release in the
// background, and stops at the first success, without telling the observer of a failure.
func TestBackgroundReleaseIsRetriedUntilItSucceeds(t *testing.T) {
	const failures = 2
	synctest.Test(t, func(t *testing.T) {
		var events []core.EventType
		e := new(fakeBackend).engine(t, recordEventTypes(&events))
		calls := 0
		e.GiveBack(func(context.Context) error {
			calls++
			if calls <= failures {
				return errDown
			}
			return nil
		})
		synctest.Sleep(time.Minute) // far beyond the 10 s for which the engine retries by default
		wantSame(t, "calls of the release", calls, failures+1)
		wantSame(t, "the number of events", len(events), 0)
	})
}

// A backend calls GiveBack to undo a request whose outcome is unknown. If the server stays down, the engine retries
// that release in the background until GiveBackTimeout has passed, and then tells the observer.
func TestBackgroundReleaseIsRetriedUntilItsTimeout(t *testing.T) {
	const giveBackTimeout = 10 * time.Second // the default
	synctest.Test(t, func(t *testing.T) {
		events := make(chan core.Event, 1)
		e := new(fakeBackend).engine(t, func(c *Config) {
			c.Observer = core.ObserverFunc(func(_ context.Context, ev core.Event) { events <- ev })
		})

		start := time.Now()
		e.GiveBack(func(context.Context) error { return errDown })
		ev := <-events
		wantSame(t, "the event", ev.Type, core.EventGiveBackFailed)
		wantError(t, "the error of the event", ev.Err, errDown)
		wantSame(t, "the time until the event", time.Since(start), giveBackTimeout)
	})
}

// Close waits for a background release that is already in flight, but only for ReleaseTimeout,
// even if GiveBackTimeout is longer. The observer then learns that the release has failed.
func TestCloseEndsBackgroundReleases(t *testing.T) {
	const (
		releaseTimeout = time.Second
		closeAfter     = releaseTimeout * 3 / 2 // The first request has timed out, and the second is in flight.
	)
	synctest.Test(t, func(t *testing.T) {
		events := make(chan core.Event, 1)
		e := new(fakeBackend).engine(t, func(c *Config) {
			c.ReleaseTimeout = releaseTimeout
			c.GiveBackTimeout = time.Minute
			c.Observer = core.ObserverFunc(func(_ context.Context, ev core.Event) { events <- ev })
		})
		e.GiveBack(func(ctx context.Context) error {
			<-ctx.Done() // The server does not reply.
			return errDown
		})
		time.Sleep(closeAfter)

		start := time.Now()
		wantSame(t, "the error of Close", e.Close(), nil)
		wantSame(t, "the duration of Close", time.Since(start), releaseTimeout)

		ev := <-events
		wantSame(t, "the event", ev.Type, core.EventGiveBackFailed)
		wantError(t, "the error of the event", ev.Err, errDown)
		wantSame(t, "the duration in the event", ev.Duration, closeAfter+releaseTimeout)
	})
}

// Engine.Retry, the wait loop, repeats its attempt while the lock is held, and returns the first error that the backend
// has not marked as transient. It reports why it waits once, and not again for each attempt with the same result.
func TestAnErrorEndsTheWaitLoop(t *testing.T) {
	const attemptsThatFindAHolder = 3
	synctest.Test(t, func(t *testing.T) {
		attempts := 0
		attempt := func(context.Context) (Claim, error) {
			attempts++
			if attempts <= attemptsThatFindAHolder {
				return nil, core.ErrNotAcquired
			}
			return nil, errDown // a plain error, without that mark
		}
		reports := 0
		reportReason := func(error) { reports++ }
		var noNotifications Waker

		_, err := new(fakeBackend).engine(t, nil).Retry(t.Context(), noNotifications, reportReason, attempt)
		wantError(t, "Retry", err, errDown)
		wantSame(t, "attempts", attempts, attemptsThatFindAHolder+1)
		wantSame(t, "reports of the reason", reports, 1)
	})
}

// A waiter that is notified of a change, and still finds the lock held, polls quickly again: its pauses start
// anew from the shortest.
func TestEventResetsThePollingInterval(t *testing.T) {
	const (
		firstPause = 50 * time.Millisecond            // the default of Config.Backstop.Min
		watched    = firstPause + 10*time.Millisecond // far less than a pause that has grown to its limit of 1 s
	)
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{}
		notifier := newWakingClaimer(f, "a")
		var attempts atomic.Int32
		alwaysHeld := func(context.Context) (Claim, error) {
			attempts.Add(1)
			return nil, core.ErrNotAcquired
		}
		e := f.engine(t, nil)
		ignoreReason := func(error) {}
		go e.Retry(t.Context(), notifier, ignoreReason, alwaysHeld) // The wait loop; it ends with the test.
		time.Sleep(20 * time.Second)                                // The pauses grow to their limit.

		attempts.Store(0)
		notifier.wake <- struct{}{}
		time.Sleep(watched)
		if n := attempts.Load(); n < 2 {
			t.Errorf("%d attempts in the %v after a notification, want one at once and another within %v", n, watched, firstPause)
		}
	})
}
