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

func TestDoWithoutTheLockDoesNotRunFn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := open(t, nil)
		l := p.NewLock("a")
		if _, err := l.Acquire(t.Context()); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		err := core.Do(ctx, l, func(context.Context) error {
			t.Error("fn was called")
			return nil
		})
		if !errors.Is(err, core.ErrNotAcquired) || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Do returned %v", err)
		}
	})
}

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

func TestDoReportsALoss(t *testing.T) {
	p := open(t, nil)
	failure := errors.New("something went wrong")
	for _, fnErr := range []error{nil, failure} {
		err := core.Do(t.Context(), p.NewLock("a"), func(ctx context.Context) error {
			lose(t, p, "a")
			<-ctx.Done()
			if !errors.Is(context.Cause(ctx), core.ErrLost) || ctx.Err() != context.Canceled {
				t.Errorf("fn's context ended with %v, %v", ctx.Err(), context.Cause(ctx))
			}
			return fnErr
		})
		if !errors.Is(err, core.ErrLost) || fnErr != nil && !errors.Is(err, fnErr) {
			t.Errorf("fn returned %v and Do %v, which must match ErrLost too", fnErr, err)
		}
	}
}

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
		t.Errorf("Do returned %v", err)
	}
	if !isFree(t, l) {
		t.Error("the lock is held: Do must release it although its context was cancelled")
	}
}

func TestDoReportsAFailedRelease(t *testing.T) {
	failure := errors.New("connection reset")
	l := loggedLock{Lock: open(t, nil).NewLock("a"), callLog: &callLog{}, release: failure}
	err := core.Do(t.Context(), l, func(context.Context) error { return nil })
	if !errors.Is(err, failure) {
		t.Errorf("Do returned %v; it must report that the release failed", err)
	}
}

func TestHoldEndsTheHandle(t *testing.T) {
	l := open(t, nil).NewLock("a")
	h, err := l.TryAcquire(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	err = core.Hold(t.Context(), h, func(ctx context.Context) error { return ctx.Err() })
	if err != nil || !errors.Is(h.Err(), core.ErrReleased) || !isFree(t, l) {
		t.Errorf("Hold returned %v and left a handle whose Err is %v", err, h.Err())
	}
}

// TestWithHandle runs in a synctest bubble, which detects a leaked goroutine.
func TestWithHandle(t *testing.T) {
	for name, test := range map[string]struct {
		end   func(p *memory.Provider, h core.Handle, parent, cancel context.CancelFunc)
		cause error
	}{
		"release":                      {func(_ *memory.Provider, h core.Handle, _, _ context.CancelFunc) { _ = h.Release(context.Background()) }, core.ErrReleased},
		"loss":                         {func(p *memory.Provider, _ core.Handle, _, _ context.CancelFunc) { lose(t, p, "a") }, core.ErrLost},
		"close":                        {func(p *memory.Provider, _ core.Handle, _, _ context.CancelFunc) { _ = p.Close() }, core.ErrClosed},
		"the parent context ends":      {func(_ *memory.Provider, _ core.Handle, parent, _ context.CancelFunc) { parent() }, context.Canceled},
		"the returned cancel function": {func(_ *memory.Provider, _ core.Handle, _, cancel context.CancelFunc) { cancel() }, context.Canceled},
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
				test.end(p, h, cancelParent, cancel)
				synctest.Wait()
				if ctx.Err() != context.Canceled || !errors.Is(context.Cause(ctx), test.cause) {
					t.Errorf("the context ended with %v, %v; want the cause %v", ctx.Err(), context.Cause(ctx), test.cause)
				}
				if held := h.Err() == nil; held != errors.Is(test.cause, context.Canceled) {
					t.Errorf("Err of the handle is %v", h.Err())
				}
				cancel()
				cancelParent()
			})
		})
	}
}

func TestWithHandleThatHasEnded(t *testing.T) {
	h, err := open(t, nil).NewLock("a").Acquire(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	_ = h.Release(t.Context())
	ctx, cancel := core.WithHandle(t.Context(), h)
	defer cancel()
	if !errors.Is(context.Cause(ctx), core.ErrReleased) {
		t.Errorf("the context of a hold that has ended has the cause %v", context.Cause(ctx))
	}
}

// Once fn has succeeded, Do succeeds, whenever its context ends.
func TestDoIgnoresCancellationAfterFn(t *testing.T) {
	for _, left := range []time.Duration{-1, 0, time.Second, 3 * time.Second, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			l := open(t, &memory.Options{Fault: func(ctx context.Context, m memory.Message) error {
				if m.Op != memory.OpRelease {
					return nil
				}
				select {
				case <-time.After(time.Second):
					return nil
				case <-ctx.Done():
					return ctx.Err()
				}
			}}).NewLock("a")
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			err := core.Do(ctx, l, func(context.Context) error {
				if left < 0 {
					cancel()
				} else {
					time.AfterFunc(left, cancel)
				}
				return nil
			})
			if err != nil {
				t.Errorf("the work succeeded %v before the end of its context, and Do returned %v", left, err)
			}
		})
	}
}

func TestTryDo(t *testing.T) {
	p := open(t, nil)
	l := p.NewLock("a")
	failure := errors.New("something went wrong")
	ran, err := core.TryDo(t.Context(), l, func(ctx context.Context) error {
		ran, err := core.TryDo(ctx, l, func(context.Context) error {
			t.Error("fn runs although the lock is held")
			return nil
		})
		if ran || err != nil {
			t.Errorf("TryDo of a lock that is held returned %v, %v", ran, err)
		}
		return failure
	})
	if !ran || !errors.Is(err, failure) || !isFree(t, l) {
		t.Errorf("TryDo returned %v, %v", ran, err)
	}
	// If fn returns the ErrNotAcquired of another lock, TryDo still reports that fn ran.
	if ran, err := core.TryDo(t.Context(), l, func(context.Context) error { return core.ErrNotAcquired }); !ran || err == nil {
		t.Errorf("TryDo returned %v, %v", ran, err)
	}
	if ran, err := core.TryDo(t.Context(), p.NewLock(""), nil); ran || !errors.Is(err, core.ErrInvalid) {
		t.Errorf("TryDo with a bad name returned %v, %v", ran, err)
	}
}

func TestWithin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := open(t, nil)
		l := p.NewLock("a")
		h, err := l.Acquire(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for _, limit := range []time.Duration{-1, 0, 2 * time.Second, time.Hour} {
			start := time.Now()
			_, err := core.Within(l, limit).Acquire(ctx)
			if took := time.Since(start); took != min(max(limit, 0), time.Minute-2*time.Second) || !errors.Is(err, core.ErrNotAcquired) {
				t.Errorf("within %v: %v after %v", limit, err, took)
			}
		}
		time.AfterFunc(time.Second, func() { _ = h.Release(context.Background()) })
		err = core.Do(t.Context(), core.Within(l, 2*time.Second), func(ctx context.Context) error {
			time.Sleep(time.Hour)
			return ctx.Err()
		})
		if err != nil {
			t.Errorf("the limit of the wait ended the work: %v", err)
		}
		if core.Within(l, 1).(core.Identified).Identity() != l.(core.Identified).Identity() {
			t.Error("a lock has another identity with a limit")
		}
	})
}

func TestHandleFromContext(t *testing.T) {
	p := open(t, nil)
	if core.HandleFromContext(t.Context()) != nil {
		t.Error("HandleFromContext returned a handle outside of Do")
	}
	err := core.Do(t.Context(), p.NewLock("a"), func(ctx context.Context) error {
		if h := core.HandleFromContext(ctx); h == nil || h.Name() != "a" || h.Token() == 0 {
			t.Errorf("HandleFromContext returned %v", h)
		}
		return core.Do(ctx, p.NewLock("b"), func(ctx context.Context) error {
			if h := core.HandleFromContext(ctx); h == nil || h.Name() != "b" {
				t.Errorf("in an inner Do, HandleFromContext returned %v", h)
			}
			return nil
		})
	})
	if err != nil {
		t.Fatal(err)
	}
}

// A handle that is dropped together with its context, without a call of cancel, is released even
// if the parent context is still in use.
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
	for deadline := time.Now().Add(30 * time.Second); !isFree(t, l); time.Sleep(time.Millisecond) {
		runtime.GC()
		if time.Now().After(deadline) {
			t.Fatal("the lock is still held")
		}
	}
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
