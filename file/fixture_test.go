package file

import (
	"context"
	"errors"
	"path/filepath"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/file/internal/lockdir"
)

// hang is the timeout for something that should happen at once. Every fallback that could
// hide its absence takes longer.
const hang = time.Minute

// provider returns a provider of a directory, which the test closes. Waiters that nothing
// wakes sleep for an hour.
func provider(t testing.TB, dir string, o *Options) *Provider {
	t.Helper()
	p, err := New(dir, o)
	if err != nil {
		t.Fatal(err)
	}
	p.store.Monitor.WakeInterval = time.Hour
	t.Cleanup(func() {
		if err := p.Close(); err != nil {
			t.Error(err)
		}
	})
	return p
}

// acquire acquires an object that is free, or soon will be.
func acquire(t testing.TB, l core.Lock) core.Handle {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), hang)
	defer cancel()
	h, err := l.Acquire(ctx)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { runtime.KeepAlive(h) }) // The garbage collector would release the hold of a dropped handle.
	return h
}

// try acquires a free object without waiting.
func try(t testing.TB, l core.Lock) core.Handle {
	t.Helper()
	h, err := l.TryAcquire(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { runtime.KeepAlive(h) }) // The garbage collector would release the hold of a dropped handle.
	return h
}

// busy checks that an object is held.
func busy(t testing.TB, l core.Lock) {
	t.Helper()
	h, err := l.TryAcquire(t.Context())
	if err == nil {
		_ = h.Release(t.Context())
	}
	if !errors.Is(err, core.ErrNotAcquired) {
		t.Fatalf("TryAcquire of a held lock: %v", err)
	}
}

// granted returns the hold that a waiter gets.
func granted(t testing.TB, got <-chan core.Handle) core.Handle {
	t.Helper()
	select {
	case h := <-got:
		if h == nil {
			t.FailNow() // The waiter has reported the error.
		}
		return h
	case <-time.After(hang):
		t.Fatal("the waiter was not woken")
		return nil
	}
}

func release(t testing.TB, h core.Handle) {
	t.Helper()
	if err := h.Release(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// refuses checks that both Acquire and TryAcquire fail, with errors that match the
// targets.
func refuses(t *testing.T, l core.Lock, targets ...error) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), hang)
	defer cancel()
	var last error
	for _, acquire := range []func(context.Context) (core.Handle, error){l.TryAcquire, l.Acquire} {
		h, err := acquire(ctx)
		if err == nil {
			_ = h.Release(ctx)
			t.Fatal("the lock was acquired; want an error")
		}
		for _, target := range targets {
			if !errors.Is(err, target) {
				t.Errorf("the error is %q; it must match %q", err, target)
			}
		}
		last = err
	}
	return last
}

// eventually waits for a condition.
func eventually(t testing.TB, what string, cond func() bool) {
	t.Helper()
	for end := time.Now().Add(hang); !cond(); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("timed out waiting until: %s", what)
		}
	}
}

// lostSoon checks that a loss is reported by Done, without a call of Err.
func lostSoon(t testing.TB, h core.Handle) {
	t.Helper()
	select {
	case <-h.Done():
	case <-time.After(hang):
		t.Fatal("Done is not closed")
	}
	if err := h.Err(); !errors.Is(err, core.ErrLost) {
		t.Errorf("Err is %v, want ErrLost", err)
	}
}

// mainPath returns the path of an object's main file.
func mainPath(dir string, kind core.Kind, name string) string {
	return filepath.Join(dir, lockdir.NewObject(kind, name).Main)
}

// A recorder is an observer that keeps the events.
type recorder struct {
	mu     sync.Mutex
	events []core.Event
}

func (r *recorder) Observe(_ context.Context, e core.Event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.events = append(r.events, e)
}

// count returns how many events there were of a type.
func (r *recorder) count(t core.EventType) (n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, e := range r.events {
		if e.Type == t {
			n++
		}
	}
	return n
}
