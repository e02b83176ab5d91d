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

// openFailing returns a provider whose requests for the name "a" fail for a time after a call of failFor.
func openFailing(t *testing.T, lease time.Duration, ops ...memory.Op) (p *memory.Provider, failFor func(time.Duration)) {
	var until atomic.Int64
	p = open(t, &memory.Options{Lease: lease, Fault: func(_ context.Context, m memory.Message) error {
		if m.Name == "a" && slices.Contains(ops, m.Op) && time.Now().UnixNano() < until.Load() {
			return errors.New("connection reset")
		}
		return nil
	}})
	return p, func(d time.Duration) { until.Store(time.Now().Add(d).UnixNano()) }
}

func checkLostAfterWork(t *testing.T, err error) {
	t.Helper()
	_, named := errors.AsType[*core.Error](err)
	likeAnAcquire := core.Retryable(err) || core.IsMistake(err) || errors.Is(err, core.ErrUnavailable) || errors.Is(err, core.ErrNotAcquired)
	if !errors.Is(err, core.ErrLost) || !named || likeAnAcquire {
		t.Errorf("got %v, want only a loss", err)
	}
}

func TestFailedReleaseAfterFinishedWork(t *testing.T) {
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
		for _, lease := range []time.Duration{0, time.Hour} {
			t.Run(name+"/"+lease.String(), func(t *testing.T) {
				testUnobserved(t, func(t *testing.T, u *unobserved) {
					p, failFor := openFailing(t, lease, memory.OpRelease)
					calls := 0
					err := c.call(p, func(context.Context) error {
						calls++
						failFor(time.Second)
						return nil
					})
					if lease == 0 && !c.writes {
						checkLostAfterWork(t, err)
					} else if err != nil {
						t.Errorf("got %v after finished work", err)
					}
					time.Sleep(3 * time.Second)
					if lease > 0 {
						u.expectAfter(0, "a release was not confirmed")
					}
					if calls != 1 || !isFree(t, p.NewLock("a")) {
						t.Errorf("%d calls, or the release has not gone on", calls)
					}
				})
			})
		}
	}
}

func TestReleaseKeepsTheErrorThatDoExcuses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, failFor := openFailing(t, time.Hour, memory.OpRelease)
		failure := errors.New("the card was declined")
		var h core.Handle
		err := core.Do(t.Context(), p.NewLock("a"), func(ctx context.Context) error {
			h = core.HandleFromContext(ctx)
			failFor(time.Second)
			return failure
		})
		if !errors.Is(err, failure) || err.Error() != failure.Error() {
			t.Errorf("Do returned %v, want only the error of its function", err)
		}
		if err := h.Release(t.Context()); !core.Retryable(err) || errors.Is(err, core.ErrLost) {
			t.Errorf("Release returned %v", err)
		}
	})
}

func TestLeaseOfOneMemberExcusesNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leased, failLeased := openFailing(t, time.Hour, memory.OpRelease)
		session, failSession := openFailing(t, 0, memory.OpRelease)
		h, err := core.AcquireAll(t.Context(), leased.NewLock("a"), session.NewLock("a"))
		if err != nil {
			t.Fatal(err)
		}
		failLeased(time.Second)
		failSession(time.Second)
		checkLostAfterWork(t, core.Hold(t.Context(), h, succeedAtOnce))
	})
}

func TestLossInAnOutageIsNotRetryable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, failFor := openFailing(t, time.Second, memory.OpRenew)
		failFor(time.Hour)
		checkLostAfterWork(t, core.Do(t.Context(), p.NewLock("a"), leadUntilLost))
		err := core.Do(t.Context(), p.NewLock("a"), func(ctx context.Context) error {
			<-ctx.Done()
			return context.Cause(ctx)
		})
		if !errors.Is(err, core.ErrLost) || core.Retryable(err) || core.IsMistake(err) {
			t.Errorf("a function that returns the cause of the loss gives %v", err)
		}
	})
}

func TestUnrecordedSuccessIsNotRetryable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, failFor := openFailing(t, 0, memory.OpWriteWord)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		err := core.Once(ctx, p.NewLock("a"), midnight, func(context.Context) error {
			failFor(time.Hour)
			return nil
		})
		if err == nil || core.Retryable(err) || core.IsMistake(err) {
			t.Errorf("Once returned %v", err)
		}
	})
}

func TestLostLeadershipIsLogged(t *testing.T) {
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		returns := make(chan struct{})
		ended := make(chan error)
		go func() {
			ended <- core.Elect(t.Context(), u.NewLock("a"), func(ctx context.Context) error {
				<-returns
				return leadUntilLost(ctx)
			})
		}()
		const line = "leadership was lost backend=memory name=a"
		u.expectAfter(time.Second)
		lose(t, u.Provider, "a")
		u.expectAfter(time.Second, line) // The function still hangs.
		close(returns)
		for range 10 {
			time.Sleep(time.Second)
			lose(t, u.Provider, "a")
		}
		u.expectAfter(time.Hour, line, line)
		_ = u.Close()
		<-ended
		u.expectAfter(time.Second)
	})
}
