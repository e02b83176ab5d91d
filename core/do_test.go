package core_test

import (
	"context"
	"errors"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

type memoryOptions = memory.Options

// Do holds the lock while its function runs, releases it afterwards, and returns the function's result.
func TestDoHoldsWhileFnRuns(t *testing.T) {
	p := open(t, nil)
	l := p.NewLock("a")
	failure := errors.New("something went wrong")
	for _, want := range []error{nil, failure} {
		err := core.Do(t.Context(), l, func(ctx context.Context) error {
			if isFree(t, l) {
				t.Error("the lock is free while fn runs")
			}
			if ctx.Err() != nil {
				t.Errorf("fn's context has ended: %v", context.Cause(ctx))
			}
			return want
		})
		if !errors.Is(err, want) {
			t.Errorf("Do returned %v, want %v", err, want)
		}
		if !isFree(t, l) {
			t.Error("the lock is held after Do")
		}
	}
}

// If the lock stays held elsewhere until the deadline, Do does not call its function. The error tells both facts.
func TestDoWithoutTheLockDoesNotRunFn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := open(t, nil)
		l := p.NewLock("a")
		holdUntilTestEnds(t, l)
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		err := core.Do(ctx, l, func(context.Context) error {
			t.Error("fn was called")
			return nil
		})
		if !errors.Is(err, core.ErrNotAcquired) || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Do returned %v, want ErrNotAcquired and DeadlineExceeded", err)
		}
	})
}

// If its function panics, Do releases the lock and lets the panic go on.
func TestDoReleasesOnPanic(t *testing.T) {
	l := open(t, nil).NewLock("a")
	func() {
		defer func() {
			if v := recover(); v != "boom" {
				t.Errorf("recovered %v, want the panic of fn", v)
			}
		}()
		_ = core.Do(t.Context(), l, func(context.Context) error { panic("boom") })
	}()
	if !isFree(t, l) {
		t.Error("the lock is held after a panic")
	}
}

// Do releases the lock if its function ends the goroutine, as t.Fatal does.
func TestDoReleasesOnGoexit(t *testing.T) {
	l := open(t, nil).NewLock("a")
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = core.Do(context.Background(), l, func(context.Context) error {
			runtime.Goexit()
			return nil
		})
	}()
	<-done
	if !isFree(t, l) {
		t.Error("the lock is held after runtime.Goexit")
	}
}

// The loss of the lock cancels the function's context with the cause ErrLost. Do then returns ErrLost, together with
// the function's own error if there is one.
func TestDoReportsALoss(t *testing.T) {
	p := open(t, nil)
	failure := errors.New("something went wrong")
	for _, fnErr := range []error{nil, failure} {
		err := core.Do(t.Context(), p.NewLock("a"), func(ctx context.Context) error {
			lose(t, p, "a")
			<-ctx.Done()
			if !errors.Is(context.Cause(ctx), core.ErrLost) || ctx.Err() != context.Canceled {
				t.Errorf("fn's context ended with %v and the cause %v, want Canceled and ErrLost", ctx.Err(), context.Cause(ctx))
			}
			return fnErr
		})
		dropsFnErr := fnErr != nil && !errors.Is(err, fnErr)
		if !errors.Is(err, core.ErrLost) || dropsFnErr {
			t.Errorf("fn returned %v and Do %v, which must match ErrLost too", fnErr, err)
		}
	}
}

// The function's context has the values of the caller's context, and ends with it. That is no loss, and Do still
// releases the lock.
func TestDoWithTheCallersContext(t *testing.T) {
	type key struct{}
	l := open(t, nil).NewLock("a")
	ctx, cancel := context.WithCancel(context.WithValue(t.Context(), key{}, "value"))
	err := core.Do(ctx, l, func(ctx context.Context) error {
		if ctx.Value(key{}) != "value" {
			t.Error("fn's context does not carry the caller's values")
		}
		cancel()
		<-ctx.Done()
		return ctx.Err()
	})
	if !errors.Is(err, context.Canceled) || errors.Is(err, core.ErrLost) {
		t.Errorf("Do returned %v, want Canceled without ErrLost", err)
	}
	if !isFree(t, l) {
		t.Error("the lock is held: Do must release it although its context was cancelled")
	}
}

// Without a lease, a hold ends with its connection, so a failed release may mean that the lock was lost during the work.
// Do therefore returns the error of the release, even though its function has succeeded.
func TestDoReportsAFailedRelease(t *testing.T) {
	failure := errors.New("connection reset")
	withoutLeases := open(t, &memory.Options{Lease: 0})
	l := loggedLock{Lock: withoutLeases.NewLock("a"), callLog: &callLog{}, release: failure} // Its Release returns failure.
	err := core.Do(t.Context(), l, func(context.Context) error { return nil })
	if !errors.Is(err, failure) {
		t.Errorf("Do returned %v; it must report that the release failed", err)
	}
}

// Hold runs a function under a handle that the caller has acquired, and releases the handle afterwards.
func TestHoldEndsTheHandle(t *testing.T) {
	l := open(t, nil).NewLock("a")
	h, err := l.TryAcquire(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	err = core.Hold(t.Context(), h, func(ctx context.Context) error { return ctx.Err() })
	if err != nil || !errors.Is(h.Err(), core.ErrReleased) || !isFree(t, l) {
		t.Errorf("Hold returned %v and left a handle whose Err is %v; want nil, ErrReleased and a free lock", err, h.Err())
	}
}

// The context of WithHandle ends with the hold, with its parent or by its cancel function, and its cause says which.
// The end of the context does not release the hold. The synctest bubble also detects a leaked goroutine.
func TestWithHandle(t *testing.T) {
	type fixture struct {
		provider             *memory.Provider
		handle               core.Handle
		cancelParent, cancel context.CancelFunc
	}
	for name, test := range map[string]struct {
		end       func(fixture)
		cause     error
		stillHeld bool
	}{
		"release":                      {end: func(f fixture) { _ = f.handle.Release(context.Background()) }, cause: core.ErrReleased},
		"loss":                         {end: func(f fixture) { lose(t, f.provider, "a") }, cause: core.ErrLost},
		"close":                        {end: func(f fixture) { _ = f.provider.Close() }, cause: core.ErrClosed},
		"the parent context ends":      {end: func(f fixture) { f.cancelParent() }, cause: context.Canceled, stillHeld: true},
		"the returned cancel function": {end: func(f fixture) { f.cancel() }, cause: context.Canceled, stillHeld: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := open(t, nil)
				h, err := p.NewLock("a").Acquire(t.Context())
				if err != nil {
					t.Fatal(err)
				}
				parent, cancelParent := context.WithCancel(t.Context())
				ctx, cancel := core.WithHandle(parent, h)
				synctest.Wait()
				if ctx.Err() != nil {
					t.Fatalf("the context has ended before the hold: %v", context.Cause(ctx))
				}

				test.end(fixture{provider: p, handle: h, cancelParent: cancelParent, cancel: cancel})
				synctest.Wait()
				if ctx.Err() != context.Canceled || !errors.Is(context.Cause(ctx), test.cause) {
					t.Errorf("the context ended with %v, %v; want the cause %v", ctx.Err(), context.Cause(ctx), test.cause)
				}
				if held := h.Err() == nil; held != test.stillHeld {
					t.Errorf("Err of the handle is %v; want it still held: %t", h.Err(), test.stillHeld)
				}
				cancel()
				cancelParent()
			})
		})
	}
}

// For a handle that is already released, WithHandle returns a context that has already ended.
func TestWithHandleThatHasEnded(t *testing.T) {
	h, err := open(t, nil).NewLock("a").Acquire(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	_ = h.Release(t.Context())
	ctx, cancel := core.WithHandle(t.Context(), h)
	defer cancel()
	if !errors.Is(context.Cause(ctx), core.ErrReleased) {
		t.Errorf("the context of a hold that has ended has the cause %v, want ErrReleased", context.Cause(ctx))
	}
}

// Once its function has succeeded, Do succeeds, whether its context ends before, during or after the release. The
// backend is slow to release, and would fail if the cancellation reached it.
func TestDoIgnoresCancellationAfterFn(t *testing.T) {
	const oneWay = time.Second // the delay of the release request, and again of its reply
	const roundTrip = 2 * oneWay
	slowRelease := func(ctx context.Context, m memory.Message) error {
		if m.Op != memory.OpRelease {
			return nil
		}
		select {
		case <-time.After(oneWay):
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	for name, scheduleCancel := range map[string]func(cancel func()){
		"before the function returns": func(cancel func()) { cancel() },
		"as the release begins":       func(cancel func()) { time.AfterFunc(0, cancel) },
		"during the release":          func(cancel func()) { time.AfterFunc(oneWay, cancel) },
		"soon after the release":      func(cancel func()) { time.AfterFunc(roundTrip+time.Second, cancel) },
		"long after the release":      func(cancel func()) { time.AfterFunc(time.Hour, cancel) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := open(t, &memory.Options{Fault: slowRelease}).NewLock("a")
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				err := core.Do(ctx, l, func(context.Context) error {
					scheduleCancel(cancel)
					return nil
				})
				if err != nil {
					t.Errorf("Do returned %v, want nil", err)
				}
			})
		})
	}
}

// TryDo of a free lock runs its function, reports that it ran, returns its error and releases the lock. That holds even
// if the function returns the ErrNotAcquired of another lock.
func TestTryDo(t *testing.T) {
	l := open(t, nil).NewLock("a")
	for _, fnErr := range []error{errors.New("something went wrong"), core.ErrNotAcquired} {
		ran, err := core.TryDo(t.Context(), l, func(context.Context) error {
			if isFree(t, l) {
				t.Error("the lock is free while fn runs")
			}
			return fnErr
		})
		if !ran || !errors.Is(err, fnErr) || !isFree(t, l) {
			t.Errorf("TryDo returned %v, %v; want true, %v, and a free lock", ran, err, fnErr)
		}
	}
}

// TryDo of a lock that is held skips its function, and returns no error.
func TestTryDoSkipsAHeldLock(t *testing.T) {
	l := open(t, nil).NewLock("a")
	holdUntilTestEnds(t, l)
	ran, err := core.TryDo(t.Context(), l, func(context.Context) error {
		t.Error("fn runs although the lock is held")
		return nil
	})
	if ran || err != nil {
		t.Errorf("TryDo returned %v, %v; want false, nil", ran, err)
	}
}

// TryDo returns an error if the acquire fails for another reason than a holder. Here the name is empty.
func TestTryDoReportsAFailedAcquire(t *testing.T) {
	if ran, err := core.TryDo(t.Context(), open(t, nil).NewLock(""), succeedAtOnce); ran || !errors.Is(err, core.ErrInvalid) {
		t.Errorf("TryDo returned %v, %v; want false, ErrInvalid", ran, err)
	}
}

// Within limits the wait for a lock that stays held. A limit of 0 or less makes one try, and an earlier deadline of the
// context still applies.
func TestWithin(t *testing.T) {
	const deadline = time.Minute
	for _, test := range []struct{ limit, wantWait time.Duration }{
		{limit: -1, wantWait: 0},
		{limit: 0, wantWait: 0},
		{limit: 2 * time.Second, wantWait: 2 * time.Second},
		{limit: time.Hour, wantWait: deadline},
	} {
		synctest.Test(t, func(t *testing.T) {
			l := open(t, nil).NewLock("a")
			holdUntilTestEnds(t, l)
			ctx, cancel := context.WithTimeout(t.Context(), deadline)
			defer cancel()
			start := time.Now()
			_, err := core.Within(l, test.limit).Acquire(ctx)
			if took := time.Since(start); took != test.wantWait || !errors.Is(err, core.ErrNotAcquired) {
				t.Errorf("within %v: got %v after %v, want ErrNotAcquired after %v", test.limit, err, took, test.wantWait)
			}
		})
	}
}

// Within limits only the wait. Here the lock becomes free in time, and the work lasts much longer than the limit.
func TestWithinDoesNotLimitTheWork(t *testing.T) {
	const limit = 2 * time.Second
	synctest.Test(t, func(t *testing.T) {
		l := open(t, nil).NewLock("a")
		h, err := l.Acquire(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(limit/2, func() { _ = h.Release(context.Background()) })
		err = core.Do(t.Context(), core.Within(l, limit), func(ctx context.Context) error {
			time.Sleep(time.Hour)
			return ctx.Err()
		})
		if err != nil {
			t.Errorf("the limit of the wait ended the work: %v", err)
		}
	})
}

// Within keeps the identity of its lock, by which AcquireAll orders locks and finds duplicates.
func TestWithinKeepsTheIdentity(t *testing.T) {
	l := open(t, nil).NewLock("a")
	got, want := core.Within(l, time.Second).(core.Identified).Identity(), l.(core.Identified).Identity()
	if got != want {
		t.Errorf("with a limit the identity is %+v, want %+v", got, want)
	}
}

// HandleFromContext returns the handle of the innermost Do, and nil outside of any.
func TestHandleFromContext(t *testing.T) {
	p := open(t, nil)
	if core.HandleFromContext(t.Context()) != nil {
		t.Error("HandleFromContext returned a handle outside of Do")
	}
	err := core.Do(t.Context(), p.NewLock("a"), func(ctx context.Context) error {
		if h := core.HandleFromContext(ctx); h == nil || h.Name() != "a" || h.Token() == 0 {
			t.Errorf("HandleFromContext returned %v, want the handle of a, with a token", h)
		}
		return core.Do(ctx, p.NewLock("b"), func(ctx context.Context) error {
			if h := core.HandleFromContext(ctx); h == nil || h.Name() != "b" {
				t.Errorf("in an inner Do, HandleFromContext returned %v, want the handle of b", h)
			}
			return nil
		})
	})
	if err != nil {
		t.Fatal(err)
	}
}

// The garbage collector releases a handle that the program has dropped together with its context from WithHandle. That
// works even if cancel was never called and the parent context is still in use.
func TestWithHandleKeepsNoDroppedHandle(t *testing.T) {
	l := open(t, nil).NewLock("a")
	parent, cancel := context.WithCancel(t.Context())
	defer cancel()
	func() {
		h, err := l.Acquire(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		_, _ = core.WithHandle(parent, h)
	}()
	collectUntil(t, "the lock is free", func() bool { return isFree(t, l) })
}

func BenchmarkDo(b *testing.B) {
	lock := open(b, &memory.Options{Lease: time.Minute}).NewLock("a")
	b.ReportAllocs()
	for b.Loop() {
		if err := core.Do(context.Background(), lock, succeedAtOnce); err != nil {
			b.Fatal(err)
		}
	}
}
