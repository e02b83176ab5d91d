package driver

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
)

// Retry retries after a transient error as it does for a holder. The same error without the mark
// ends the wait, and so does the context; neither result has the mark.
func TestRetryContinuesAfterTransientErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, err := New(Config{Backend: "test"})
		if err != nil {
			t.Fatal(err)
		}
		defer e.Close()
		unmarked := func(err, want error) bool {
			_, marked := errors.AsType[transientError](err)
			return !marked && errors.Is(err, want)
		}
		down := fmt.Errorf("%w: it is starting", core.ErrUnavailable)
		var reported []error
		tries, start := 0, time.Now()
		_, err = e.Retry(t.Context(), nil, func(err error) { reported = append(reported, err) }, func(context.Context) (Claim, error) {
			switch tries++; tries {
			case 1, 2:
				return nil, MayPass(down)
			case 3:
				return nil, core.ErrNotAcquired
			}
			return nil, down
		})
		if !unmarked(err, down) || tries != 4 {
			t.Errorf("after %d attempts Retry returned %v; want the first error, not marked as transient", tries, err)
		}
		if len(reported) != 2 || !unmarked(reported[0], down) || !errors.Is(reported[1], core.ErrNotAcquired) {
			t.Errorf("busy got %v; want the first error and ErrNotAcquired, once each", reported)
		}
		if took := time.Since(start); took < e.cfg.Backstop.Min/2 {
			t.Errorf("there was no delay: Retry took %v", took)
		}

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err = e.Retry(ctx, nil, nil, func(context.Context) (Claim, error) { return nil, MayPass(down) })
		if !unmarked(err, down) {
			t.Errorf("at the end of its context Retry returned %v; want the last error", err)
		}
		if !errors.Is(MayPass(down), core.ErrUnavailable) {
			t.Error("marking the error as transient hides what it matches")
		}
	})
}

// After a transient error an acquire sends EventWaiting and backs off, whether the error came
// from Claim or from Wait.
func TestAcquireBacksOffAfterATransientError(t *testing.T) {
	for name, claimer := range map[string]func(fakeClaimer) Claimer{
		"attempt": func(c fakeClaimer) Claimer { return c },
		"wait":    func(c fakeClaimer) Claimer { return singleAttemptQueuer{c} },
	} {
		synctest.Test(t, func(t *testing.T) {
			var types []core.EventType
			tries, start := 0, time.Now()
			f := &fakeBackend{onClaim: func(context.Context) error {
				if tries++; tries == 1 {
					return MayPass(errUnreachable)
				}
				return nil
			}}
			h := acquire(t, f.engine(t, recordEventTypes(&types)).NewLock("a", claimer(fakeClaimer{f, "a"})))
			defer h.Release(t.Context())
			if types[0] != core.EventWaiting || time.Since(start) == 0 {
				t.Errorf("%s: the events are %v after %v", name, types, time.Since(start))
			}
		})
	}
}

// A singleAttemptQueuer is a Queuer whose Wait makes one attempt.
type singleAttemptQueuer struct{ fakeClaimer }

func (q singleAttemptQueuer) Wait(ctx context.Context, _ func(error)) (Claim, error) {
	return q.Claim(ctx)
}

// However long the polling interval for a holder is, a transient error is retried within a
// second, and each new outage begins with short delays.
func TestRetryDelaysForOutagesAndForHolders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := new(fakeBackend).engine(t, func(c *Config) { c.Backstop.Min, c.Backstop.Max = time.Hour, time.Hour })
		var at []time.Time
		_, _ = e.Retry(t.Context(), nil, nil, func(context.Context) (Claim, error) {
			switch at = append(at, time.Now()); len(at) {
			case 11:
				return nil, core.ErrNotAcquired
			case 13:
				return nil, errDown
			}
			return nil, MayPass(errUnreachable)
		})
		long, held, again := at[10].Sub(at[9]), at[11].Sub(at[10]), at[12].Sub(at[11])
		if long > time.Second || held < time.Hour/2 || again > 50*time.Millisecond {
			t.Errorf("the delays are %v in a long outage, %v for a holder, and %v in a new outage", long, held, again)
		}
	})
}

func TestTimeoutAfterALateGrantReportsIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{onClaim: func(context.Context) error { time.Sleep(leaseDuration); return nil }}
		ctx, cancel := context.WithTimeout(t.Context(), leaseDuration+time.Millisecond)
		defer cancel()
		if _, err := f.lock(f.engine(t, nil), "a").Acquire(ctx); !errors.Is(err, errTooLate) || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Acquire: %v", err)
		}
	})
}

func TestWaitIsAnnouncedOnceAroundALateGrant(t *testing.T) {
	for _, lateClaim := range []int{1, 3} { // before the wait has begun, and during it
		synctest.Test(t, func(t *testing.T) {
			var claims, announced int
			f := &fakeBackend{onClaim: func(context.Context) error {
				claims++
				if claims == lateClaim {
					time.Sleep(leaseDuration)
				} else if claims < 6 {
					return core.ErrNotAcquired
				}
				return nil
			}}
			e := f.engine(t, func(c *Config) {
				c.Observer = core.ObserverFunc(func(_ context.Context, ev core.Event) {
					if ev.Type == core.EventWaiting {
						announced++
					}
				})
			})
			defer acquire(t, f.lock(e, "a")).Release(t.Context())
			if announced != 1 {
				t.Errorf("claim %d was granted too late, and EventWaiting was sent %d times", lateClaim, announced)
			}
		})
	}
}

// If the context ends during an attempt, Retry returns the last holder, unless the server was
// silent for longer than a holder was seen, or had failed before.
func TestRetryReturnsTheReasonOfMostOfTheWait(t *testing.T) {
	first, last := fmt.Errorf("first: %w", core.ErrNotAcquired), fmt.Errorf("last: %w", core.ErrNotAcquired)
	type step struct {
		takes time.Duration
		err   error
	}
	for name, c := range map[string]struct {
		steps []step // the context ends with the last one
		want  error
	}{
		"short silence": {[]step{{time.Hour, first}, {0, last}, {time.Minute, MayPass(errUnreachable)}}, last},
		"long silence":  {[]step{{time.Minute, first}, {0, last}, {time.Hour, MayPass(errUnreachable)}}, errDown},
		"outage":        {[]step{{time.Hour, first}, {0, MayPass(errUnreachable)}, {time.Minute, MayPass(errUnreachable)}}, errDown},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			steps := c.steps
			_, err := new(fakeBackend).engine(t, nil).Retry(ctx, nil, nil, func(context.Context) (Claim, error) {
				s := steps[0]
				time.Sleep(s.takes)
				if steps = steps[1:]; len(steps) == 0 {
					cancel()
				}
				return nil, s.err
			})
			if !errors.Is(err, c.want) {
				t.Errorf("%s: Retry returned %v, want %v", name, err, c.want)
			}
		})
	}
}

func TestMarkTransient(t *testing.T) {
	for _, c := range []struct {
		err  error
		want bool
	}{{nil, false}, {errclass.New(core.Unreachable, errDown, ""), true}, {errclass.New(core.Denied, errDown, ""), false}} {
		if transient, cause := unwrapTransient(MarkTransient(c.err)); transient != c.want || !errors.Is(cause, c.err) {
			t.Errorf("%v is marked: %v, and has become %v", c.err, transient, cause)
		}
	}
}

// AsWait keeps the callback by which core.AcquireAll learns why an attempt waits.
func TestAsWait(t *testing.T) {
	if IsWait(t.Context()) || !IsWait(AsWait(t.Context())) {
		t.Error("only the context from AsWait is that of a wait")
	}
	var reason error
	ctx := context.WithValue(t.Context(), core.EventWaiting, func(err error) { reason = err })
	if reportWait(AsWait(ctx), errDown); !errors.Is(reason, errDown) {
		t.Errorf("the callback got %v", reason)
	}
}
