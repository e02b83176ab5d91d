package driver

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
)

// retryByPolling calls Retry without a source of wake-ups, and without a callback for the reasons of the wait.
func (e *Engine) retryByPolling(ctx context.Context, try func(context.Context) (Claim, error)) (Claim, error) {
	return e.Retry(ctx, nil, nil, try)
}

// wantUnmarked checks that got matches want, and lacks the mark of MayPass.
func wantUnmarked(t *testing.T, what string, got, want error) {
	t.Helper()
	if marked, _ := unwrapTransient(got); marked || !errors.Is(got, want) {
		t.Errorf("%s: %v (marked as transient: %v), want %v without the mark", what, got, marked, want)
	}
}

// Retry, the engine's wait loop, pauses and tries again after an error that MayPass has marked as transient, as it does
// when the lock is held. The same error without the mark ends the loop.
func TestRetryContinuesAfterTransientErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const shortestPause = 25 * time.Millisecond // The first is 50 ms by default, and jitter takes up to half off.
		starting := fmt.Errorf("%w: it is starting", core.ErrUnavailable)
		replies := []error{MayPass(starting), MayPass(starting), core.ErrNotAcquired, starting}
		attempts := 0
		start := time.Now()
		_, err := new(fakeBackend).defaultEngine(t).Retry(t.Context(), nil /* no Waker */, nil /* busy */, func(context.Context) (Claim, error) {
			attempts++
			return nil, replies[attempts-1]
		})

		wantUnmarked(t, "Retry", err, starting)
		wantSame(t, "attempts", attempts, len(replies))
		if took := time.Since(start); took < shortestPause {
			t.Errorf("Retry took %v, want a pause of at least %v", took, shortestPause)
		}
	})
}

// Retry, the engine's wait loop, tells a callback why it waits. A reason that repeats is reported once, and without the
// mark by which MayPass has declared it transient. The error that ends the loop is not reported.
func TestRetryReportsEachReasonOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		starting := fmt.Errorf("%w: it is starting", core.ErrUnavailable)
		replies := []error{MayPass(starting), MayPass(starting), core.ErrNotAcquired, starting} // The last has no mark, and ends the loop.
		attempts := 0
		var reasons []error
		record := func(reason error) { reasons = append(reasons, reason) }
		_, err := new(fakeBackend).defaultEngine(t).Retry(t.Context(), nil /* no Waker */, record, func(context.Context) (Claim, error) {
			attempts++
			return nil, replies[attempts-1]
		})

		wantUnmarked(t, "Retry", err, starting)
		if len(reasons) != 2 {
			t.Fatalf("the callback got %v, want the transient error and ErrNotAcquired, once each", reasons)
		}
		wantUnmarked(t, "the first reason", reasons[0], starting)
		wantError(t, "the second reason", reasons[1], core.ErrNotAcquired)
	})
}

// MayPass marks an error as transient, without hiding what it matches. If an outage outlasts the context, the wait
// loop returns the last error without that mark.
func TestRetryReturnsATransientErrorWhenItsContextEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		starting := fmt.Errorf("%w: it is starting", core.ErrUnavailable)
		wantError(t, "the marked error", MayPass(starting), core.ErrUnavailable)

		e := new(fakeBackend).defaultEngine(t)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := e.retryByPolling(ctx, func(context.Context) (Claim, error) { return nil, MayPass(starting) })
		wantUnmarked(t, "Retry", err, starting)
	})
}

// After a transient error of its first request, Acquire sends EventWaiting and pauses before it asks again. That
// holds whether the engine polls the backend, or the backend has a queue of its own.
func TestAcquireBacksOffAfterATransientError(t *testing.T) {
	for name, wrap := range map[string]func(fakeClaimer) Claimer{
		"polling":   func(c fakeClaimer) Claimer { return c },
		"own queue": func(c fakeClaimer) Claimer { return singleAttemptQueuer{c} },
	} {
		synctest.Test(t, func(t *testing.T) {
			requests := 0
			f := &fakeBackend{onClaim: func(context.Context) error {
				requests++
				if requests == 1 {
					return MayPass(errUnreachable)
				}
				return nil
			}}
			var types []core.EventType
			e := f.engine(t, recordEventTypes(&types))
			start := time.Now()
			h := acquire(t, e.NewLock("a", wrap(fakeClaimer{f, "a"})))
			defer h.Release(t.Context())

			wantSame(t, name+": the first event", types[0], core.EventWaiting)
			if time.Since(start) == 0 {
				t.Errorf("%s: Acquire asked again without a pause", name)
			}
		})
	}
}

// A singleAttemptQueuer is a Queuer whose Wait makes one attempt.
type singleAttemptQueuer struct{ fakeClaimer }

func (q singleAttemptQueuer) Wait(ctx context.Context, _ func(error)) (Claim, error) {
	return q.Claim(ctx)
}

// pauseAfterReplies gives these replies to the attempts of a wait loop with that polling interval, and returns the loop's
// pause after the last of them.
func pauseAfterReplies(t *testing.T, pollInterval time.Duration, replies []error) (pause time.Duration) {
	synctest.Test(t, func(t *testing.T) {
		e := new(fakeBackend).engine(t, func(c *Config) { c.Backstop = Backstop{Min: pollInterval, Max: pollInterval} })
		var sentAt []time.Time
		_, _ = e.retryByPolling(t.Context(), func(context.Context) (Claim, error) {
			attempt := len(sentAt)
			sentAt = append(sentAt, time.Now())
			if attempt == len(replies) {
				return nil, errDown // It is not marked as transient, and so ends the loop.
			}
			return nil, replies[attempt]
		})
		pause = sentAt[len(replies)].Sub(sentAt[len(replies)-1])
	})
	return pause
}

// A backend may poll a held lock very rarely. The wait loop still retries a transient error within a second, and
// begins each new outage with a short pause.
func TestRetryDelaysForOutagesAndForHolders(t *testing.T) {
	const (
		pollInterval       = time.Hour
		firstOutagePause   = 50 * time.Millisecond // of the engine; each further one is twice as long
		longestOutagePause = time.Second           // where the doubling stops
	)
	transient := MayPass(errUnreachable)
	longOutage := slices.Repeat([]error{transient}, 10) // enough for the doubling to stop

	t.Run("in a long outage", func(t *testing.T) {
		if got := pauseAfterReplies(t, pollInterval, longOutage); got > longestOutagePause {
			t.Errorf("the pause is %v, want at most %v", got, longestOutagePause)
		}
	})
	t.Run("for a holder after an outage", func(t *testing.T) {
		replies := slices.Concat(longOutage, []error{core.ErrNotAcquired})
		if got := pauseAfterReplies(t, pollInterval, replies); got < pollInterval/2 { // Jitter takes up to half off.
			t.Errorf("the pause is %v, want at least %v", got, pollInterval/2)
		}
	})
	t.Run("in a second outage", func(t *testing.T) {
		replies := slices.Concat(longOutage, []error{core.ErrNotAcquired, transient})
		if got := pauseAfterReplies(t, pollInterval, replies); got > firstOutagePause {
			t.Errorf("the pause is %v, want at most %v", got, firstOutagePause)
		}
	})
}

// A grant that takes a whole lease has expired when it arrives, so Acquire pauses and asks again. If the caller's
// deadline falls into that pause, the error names both the late grant and the deadline.
func TestTimeoutAfterALateGrantReportsIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{onClaim: succeedAfter(leaseDuration)}
		ctx, cancel := context.WithTimeout(t.Context(), leaseDuration+time.Millisecond) // The pause lasts at least 25 ms.
		defer cancel()
		_, err := f.lockOnNewEngine(t).Acquire(ctx)
		wantError(t, "Acquire", err, errTooLate)
		wantError(t, "Acquire", err, context.DeadlineExceeded)
	})
}

// A grant that takes a whole lease has expired when it arrives, and makes Acquire start over. The observer still gets
// only one EventWaiting, whether the late grant comes before the wait for a holder or in the middle of it.
func TestWaitIsAnnouncedOnceAroundALateGrant(t *testing.T) {
	const successfulRequest = 6 // Those before it find the lock held, except the late one.
	for _, lateRequest := range []int{1, 3} {
		synctest.Test(t, func(t *testing.T) {
			requests := 0
			f := &fakeBackend{onClaim: func(context.Context) error {
				requests++
				if requests == lateRequest {
					time.Sleep(leaseDuration)
				} else if requests < successfulRequest {
					return core.ErrNotAcquired
				}
				return nil
			}}
			waitingEvents := 0
			e := f.engine(t, onEachEvent(func(ev core.Event) {
				if ev.Type == core.EventWaiting {
					waitingEvents++
				}
			}))
			h := acquire(t, f.lock(e, "a"))
			defer h.Release(t.Context())
			if waitingEvents != 1 {
				t.Errorf("with a late grant for request %d, EventWaiting was sent %d times, want once", lateRequest, waitingEvents)
			}
		})
	}
}

// A request that the end of its context cuts off fails like an outage, even on a healthy server. So the wait loop returns
// the error that named the last holder. It returns the outage only if that request took most of the wait, or the one before it failed too.
func TestRetryReturnsTheReasonOfMostOfTheWait(t *testing.T) {
	firstHolder := fmt.Errorf("first: %w", core.ErrNotAcquired)
	lastHolder := fmt.Errorf("last: %w", core.ErrNotAcquired)
	outage := MayPass(errUnreachable) // MayPass marks the error as transient.
	causeOfOutage := errDown          // which errUnreachable wraps
	type request struct {
		takes time.Duration
		err   error
	}
	for name, c := range map[string]struct {
		requests []request // The context ends during the last one.
		want     error
	}{
		"mostly a wait for holders": {
			requests: []request{{takes: time.Hour, err: firstHolder}, {err: lastHolder}, {takes: time.Minute, err: outage}},
			want:     lastHolder,
		},
		"mostly a wait for the last reply": {
			requests: []request{{takes: time.Minute, err: firstHolder}, {err: lastHolder}, {takes: time.Hour, err: outage}},
			want:     causeOfOutage,
		},
		"an outage before the last request": {
			requests: []request{{takes: time.Hour, err: firstHolder}, {err: outage}, {takes: time.Minute, err: outage}},
			want:     causeOfOutage,
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			remaining := c.requests
			_, err := new(fakeBackend).defaultEngine(t).retryByPolling(ctx, func(context.Context) (Claim, error) {
				r := remaining[0]
				remaining = remaining[1:]
				time.Sleep(r.takes)
				if len(remaining) == 0 {
					cancel()
				}
				return nil, r.err
			})
			if !errors.Is(err, c.want) {
				t.Errorf("%s: Retry returned %v, want %v", name, err, c.want)
			}
		})
	}
}

// MarkTransient marks an outage as worth a retry, but neither a refused login nor nil. The error itself is kept.
func TestMarkTransient(t *testing.T) {
	for _, c := range []struct {
		err        error
		wantMarked bool
	}{
		{err: nil, wantMarked: false},
		{err: errclass.New(core.Unreachable, errDown, ""), wantMarked: true},
		{err: errclass.New(core.Denied, errDown, ""), wantMarked: false},
	} {
		marked, cause := unwrapTransient(MarkTransient(c.err))
		if marked != c.wantMarked {
			t.Errorf("%v is marked: %v, want %v", c.err, marked, c.wantMarked)
		}
		wantError(t, "the error below the mark", cause, c.err)
	}
}

// AsWait marks the context of a TryAcquire whose caller will go on to wait, and IsWait detects the mark.
func TestAsWait(t *testing.T) {
	wantSame(t, "IsWait of a plain context", IsWait(t.Context()), false)
	wantSame(t, "IsWait after AsWait", IsWait(AsWait(t.Context())), true)
}

// core.AcquireAll learns why an acquire waits from a callback, which it stores in the context under the key core.EventWaiting.
// The engine still finds and calls that callback after AsWait has wrapped the context.
func TestAsWaitKeepsTheCallbackForReasons(t *testing.T) {
	var reason error
	withCallback := context.WithValue(t.Context(), core.EventWaiting, func(err error) { reason = err })
	reportWait(AsWait(withCallback), errDown)
	wantError(t, "the reason that the callback got", reason, errDown)
}
