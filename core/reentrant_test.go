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

func TestReentrantNestsWithoutARequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var messages atomic.Int64
		p := newMemory(t, func(context.Context, memory.Message) error { messages.Add(1); return nil })
		lock := p.NewLock("a")
		rw := p.NewRWLock("a")
		gpu := p.NewSemaphore("gpu", 2)
		for name, c := range map[string]struct{ outer, inner core.Lock }{
			"a lock":              {lock, core.Reentrant(lock)},
			"in Within":           {lock, core.Within(core.Reentrant(lock), time.Second)},
			"around Within":       {lock, core.Reentrant(core.Within(lock, 0))},
			"a reader in writer":  {core.Writer(rw), core.Reentrant(core.Reader(rw))},
			"a permit in several": {core.Permits(gpu, 2), core.Reentrant(gpu)},
			"several permits":     {core.Permits(gpu, 2), core.Reentrant(core.Permits(gpu, 2))},
		} {
			mustDo(t.Context(), t, c.outer, func(ctx context.Context) {
				before := messages.Load()
				mustDo(ctx, t, c.inner, func(ctx context.Context) {
					if ran, err := core.TryDo(ctx, c.inner, func(context.Context) error { return nil }); !ran || err != nil {
						t.Errorf("%s: TryDo at the third level ran: %t, %v", name, ran, err)
					}
				})
				if sent := messages.Load() - before; sent != 0 {
					t.Errorf("%s: the nested calls have sent %d messages", name, sent)
				}
			})
		}
	})
}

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
				t.Errorf("after the release of both, these are held: %v", held)
			}
		})
	})
}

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
				t.Errorf("the nested acquire returned %v", err)
			}
			return nil
		})
	})
}

func TestReentrantReportsWorkThatOutlivesItsCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lock := core.Reentrant(newMemory(t, nil).NewLock("a"))
		result := make(chan error)
		var detached context.Context
		var firstToken uint64
		mustDo(t.Context(), t, lock, func(ctx context.Context) {
			detached = context.WithoutCancel(ctx) //nolint:fatcontext // The test keeps it for later.
			firstToken = core.HandleOf(ctx, lock).Token()
			go func() {
				result <- core.Do(detached, lock, func(ctx context.Context) error { <-ctx.Done(); return nil })
			}()
			synctest.Wait()
		})
		if err := <-result; !errors.Is(err, core.ErrLost) {
			t.Errorf("the nested Do returned %v", err)
		}

		// Work that begins after the release takes the lock itself.
		mustDo(detached, t, lock, func(ctx context.Context) {
			if token := core.HandleOf(ctx, lock).Token(); token <= firstToken {
				t.Errorf("the token is %d, and the first was %d", token, firstToken)
			}
		})
	})
}

// The middle one of three calls has returned, and its context is used again while the outermost still holds the lock.
func TestReentrantOutlivesAFinishedNestedCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lock := core.Reentrant(newMemory(t, nil).NewLock("a"))
		mustDo(t.Context(), t, lock, func(ctx context.Context) {
			var finished context.Context
			mustDo(ctx, t, lock, func(ctx context.Context) { finished = context.WithoutCancel(ctx) }) //nolint:fatcontext // As above.
			mustDo(finished, t, core.Within(lock, 0), func(context.Context) {})
		})
	})
}

func TestNestedHandleWritesValuesButIsNotExported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lock := core.Reentrant(newMemory(t, nil).NewLock("a"))
		mustDo(t.Context(), t, lock, func(ctx context.Context) {
			nested, err := lock.Acquire(ctx)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := core.Export(ctx, nested); err == nil || !strings.Contains(err.Error(), "outer handle") {
				t.Errorf("Export returned %v", err)
			}
			if err := errors.Join(core.WriteValue(ctx, nested, "first"), nested.Release(ctx)); err != nil {
				t.Error(err)
			}
			if err := core.WriteValue(ctx, nested, "late"); !errors.Is(err, core.ErrReleased) {
				t.Errorf("a write after the release returned %v", err)
			}
			if value, _ := core.ReadValue(ctx, lock); value.Text != "first" {
				t.Errorf("the value is %q", value.Text)
			}
		})
	})
}

// Without its identity a lock could never find the caller's hold, and would wait for itself.
func TestReentrantRefusesAWrapperWithoutUnwrap(t *testing.T) {
	opaque := struct{ core.Lock }{newMemory(t, nil).NewLock("a")}
	if _, err := core.Reentrant(opaque).Acquire(t.Context()); !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("the error is %v", err)
	}
}

func TestNestedWorkIsCancelledBeforeTheLockIsFree(t *testing.T) {
	var nested atomic.Pointer[context.Context]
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
		detached, cancel := core.WithHandle(context.Background(), h)
		t.Cleanup(cancel)
		nested.Store(&detached)
	})
}

func TestAReleasedWriterDoesNotHideAReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rw := newMemory(t, nil).NewRWLock("a")
		var afterWriting context.Context
		mustDo(t.Context(), t, core.Writer(rw), func(ctx context.Context) { afterWriting = context.WithoutCancel(ctx) }) //nolint:fatcontext // The test keeps it for later.
		mustDo(afterWriting, t, core.Reader(rw), func(ctx context.Context) {
			if _, err := core.Reentrant(core.Writer(rw)).TryAcquire(ctx); !errors.Is(err, core.ErrDeadlock) {
				t.Errorf("the error is %v", err)
			}
		})
	})
}
