package core_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

// newMemory returns a provider that is closed when the test ends. fault may be nil.
func newMemory(t *testing.T, fault memory.Fault) *memory.Provider {
	p, err := memory.New(&memory.Options{Fault: fault})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = p.Close() })
	return p
}

// mustDo runs fn under lock, and fails the test if Do returns an error.
func mustDo(ctx context.Context, t *testing.T, lock core.Lock, fn func(context.Context)) {
	t.Helper()
	if err := core.Do(ctx, lock, func(ctx context.Context) error { fn(ctx); return nil }); err != nil {
		t.Errorf("under %q: %v", lock.Name(), err)
	}
}

// Inside a hold that covers it, a Reentrant lock uses that hold, at any depth, and sends nothing to the backend.
func TestReentrantNestsWithoutARequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var messages atomic.Int64
		p := newMemory(t, func(context.Context, memory.Message) error {
			messages.Add(1)
			return nil
		})
		lock := p.NewLock("a")
		rw := p.NewRWLock("a")
		gpu := p.NewSemaphore("gpu", 2)
		for name, c := range map[string]struct{ outer, inner core.Lock }{
			"a lock":              {outer: lock, inner: core.Reentrant(lock)},
			"in Within":           {outer: lock, inner: core.Within(core.Reentrant(lock), time.Second)},
			"around Within":       {outer: lock, inner: core.Reentrant(core.Within(lock, 0))},
			"a reader in writer":  {outer: core.Writer(rw), inner: core.Reentrant(core.Reader(rw))},
			"a permit in several": {outer: core.Permits(gpu, 2), inner: core.Reentrant(gpu)},
			"several permits":     {outer: core.Permits(gpu, 2), inner: core.Reentrant(core.Permits(gpu, 2))},
		} {
			mustDo(t.Context(), t, c.outer, func(ctx context.Context) {
				before := messages.Load()
				mustDo(ctx, t, c.inner, func(ctx context.Context) {
					if ran, err := core.TryDo(ctx, c.inner, func(context.Context) error { return nil }); !ran || err != nil {
						t.Errorf("%s: TryDo at the third level returned %t, %v; want true, nil", name, ran, err)
					}
				})
				if sent := messages.Load() - before; sent != 0 {
					t.Errorf("%s: the nested calls have sent %d messages, want none", name, sent)
				}
			})
		}
	})
}

// AcquireAll accepts Reentrant locks, of which the caller already holds one. Its release frees only the lock that it
// has acquired itself.
func TestReentrantIsAMemberOfAcquireAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newMemory(t, nil)
		mustDo(t.Context(), t, p.NewLock("a"), func(ctx context.Context) {
			both, err := core.AcquireAll(ctx, core.Reentrant(p.NewLock("a")), core.Reentrant(p.NewLock("b")))
			if err != nil {
				t.Fatal(err)
			}
			if err := both.Release(ctx); err != nil {
				t.Error(err)
			}
			if held, _ := p.List(ctx, ""); len(held) != 1 || held[0].Name != "a" {
				t.Errorf("after the release of both, these are held: %v; want only a", held)
			}
		})
	})
}

// If the outer hold is lost, a nested acquire fails with that loss. It must not take the free lock anew, which would
// hide the gap from the work.
func TestReentrantFailsAfterALoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newMemory(t, nil)
		lock := core.Reentrant(p.NewLock("a"))
		_ = core.Do(t.Context(), lock, func(ctx context.Context) error {
			if _, err := p.Break(ctx, core.KindLock, "a"); err != nil {
				t.Fatal(err)
			}
			// The lock is free now, and this context has not ended.
			_, err := core.AcquireAll(context.WithoutCancel(ctx), lock)
			if !errors.Is(err, core.ErrLost) || core.Retryable(err) {
				t.Errorf("the nested acquire returned %v, want ErrLost that is not retryable", err)
			}
			return nil
		})
	})
}

// A nested call borrows the outer hold, and does not prolong it. So a goroutine that still works when the outer Do
// returns is cancelled, and gets ErrLost.
func TestReentrantReportsWorkThatOutlivesItsCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lock := core.Reentrant(newMemory(t, nil).NewLock("a"))
		result := make(chan error)
		mustDo(t.Context(), t, lock, func(ctx context.Context) {
			detached := context.WithoutCancel(ctx) // So only the end of the hold can cancel the nested work.
			go func() {
				result <- core.Do(detached, lock, func(ctx context.Context) error { <-ctx.Done(); return nil })
			}()
			synctest.Wait() // The nested work has begun.
		})
		if err := <-result; !errors.Is(err, core.ErrLost) {
			t.Errorf("the nested Do returned %v, want ErrLost", err)
		}
	})
}

// A context may outlive the hold that it carries. Work that begins with such a context takes the lock itself, and so
// has a higher fencing token.
func TestReentrantTakesTheLockAnewAfterTheOuterRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lock := core.Reentrant(newMemory(t, nil).NewLock("a"))
		var afterRelease context.Context
		var firstToken uint64
		mustDo(t.Context(), t, lock, func(ctx context.Context) {
			afterRelease = context.WithoutCancel(ctx) //nolint:fatcontext // The test keeps it for later.
			firstToken = core.HandleOf(ctx, lock).Token()
		})

		mustDo(afterRelease, t, lock, func(ctx context.Context) {
			if token := core.HandleOf(ctx, lock).Token(); token <= firstToken {
				t.Errorf("the token is %d, want more than the first, %d", token, firstToken)
			}
		})
	})
}

// The context of a nested call that has returned still leads to the outer hold. A later call with that context uses the
// outer hold too.
func TestReentrantOutlivesAFinishedNestedCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lock := core.Reentrant(newMemory(t, nil).NewLock("a"))
		mustDo(t.Context(), t, lock, func(ctx context.Context) {
			var finished context.Context
			mustDo(ctx, t, lock, func(ctx context.Context) { finished = context.WithoutCancel(ctx) }) //nolint:fatcontext // The test keeps it for later.
			// The limit 0 allows one try, which would fail if it went to the backend: the lock is held.
			mustDo(finished, t, core.Within(lock, 0), func(context.Context) {})
		})
	})
}

// The handle of a nested acquire can write the lock's value until it is released. It cannot be exported to another
// process, because the hold belongs to the outer handle.
func TestNestedHandleWritesValuesButIsNotExported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lock := core.Reentrant(newMemory(t, nil).NewLock("a"))
		mustDo(t.Context(), t, lock, func(ctx context.Context) {
			nested, err := lock.Acquire(ctx)
			if err != nil {
				t.Fatal(err)
			}
			const advice = "the hold is nested; export the outer handle"
			if _, err := core.Export(ctx, nested); err == nil || !strings.Contains(err.Error(), advice) {
				t.Errorf("Export returned %v, want an error that says %q", err, advice)
			}
			if err := errors.Join(core.WriteValue(ctx, nested, "first"), nested.Release(ctx)); err != nil {
				t.Error(err)
			}
			if err := core.WriteValue(ctx, nested, "late"); !errors.Is(err, core.ErrReleased) {
				t.Errorf("a write after the release returned %v, want ErrReleased", err)
			}
			if value, _ := core.ReadValue(ctx, lock); value.Text != "first" {
				t.Errorf("the value is %q, want first", value.Text)
			}
		})
	})
}

// Reentrant refuses a user's wrapper that has no Unwrap. It could not tell which lock that is, so it would miss the
// caller's hold and wait for itself.
func TestReentrantRefusesAWrapperWithoutUnwrap(t *testing.T) {
	opaque := struct{ core.Lock }{newMemory(t, nil).NewLock("a")}
	if _, err := core.Reentrant(opaque).Acquire(t.Context()); !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("the error is %v, want ErrUnsupported", err)
	}
}

// When the outer Do returns, nested work that still runs is cancelled before the release is sent. Otherwise that work
// could overlap with the next holder.
func TestNestedWorkIsCancelledBeforeTheLockIsFree(t *testing.T) {
	var nested atomic.Pointer[context.Context]
	// The check runs when the release reaches the backend.
	p := newMemory(t, func(_ context.Context, m memory.Message) error {
		if m.Op == memory.OpRelease && (*nested.Load()).Err() == nil {
			t.Error("the server gets the release while the nested work goes on")
		}
		return nil
	})
	lock := core.Reentrant(p.NewLock("a"))
	mustDo(t.Context(), t, lock, func(ctx context.Context) {
		h, err := lock.Acquire(ctx)
		if err != nil {
			t.Fatal(err)
		}
		// This context stands for the nested work. Only its handle can end it.
		detached, cancel := core.WithHandle(context.Background(), h)
		t.Cleanup(cancel)
		nested.Store(&detached)
	})
}

// A caller that holds a read lock would wait for itself if it asked for the write lock, so Reentrant returns
// ErrDeadlock. That holds even if the context also carries an older write hold, which has been released.
func TestAReleasedWriterDoesNotHideAReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rw := newMemory(t, nil).NewRWLock("a")
		var afterWriting context.Context
		mustDo(t.Context(), t, core.Writer(rw), func(ctx context.Context) { afterWriting = context.WithoutCancel(ctx) }) //nolint:fatcontext // The test keeps it for later.
		mustDo(afterWriting, t, core.Reader(rw), func(ctx context.Context) {
			if _, err := core.Reentrant(core.Writer(rw)).TryAcquire(ctx); !errors.Is(err, core.ErrDeadlock) {
				t.Errorf("the error is %v, want ErrDeadlock", err)
			}
		})
	})
}
