package driver

import (
	"context"
	"errors"
	"math/rand/v2"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/internal/lease"
)

// waitUntil waits until f, which is called with Engine.mu held, returns true.
func (e *Engine) waitUntil(t *testing.T, what string, f func() bool) {
	t.Helper()
	for start := time.Now(); ; time.Sleep(time.Millisecond) {
		e.mu.Lock()
		ok := f()
		e.mu.Unlock()
		if ok {
			return
		}
		if time.Since(start) > time.Minute {
			t.Fatalf("timed out after a minute waiting until: %s", what)
		}
	}
}

// leakTimerStopped reports whether the leak detector is idle. The caller holds Engine.mu.
func (e *Engine) leakTimerStopped() bool { return !e.leaks.armed }

func TestOldHoldGetsACleanup(t *testing.T) {
	f := &fakeBackend{}
	var abandoned sync.Map
	e := f.engine(t, func(c *Config) {
		c.Observer = core.ObserverFunc(func(_ context.Context, ev core.Event) {
			if ev.Type == core.EventAbandoned {
				abandoned.Store(ev.Name, true)
			}
		})
	})
	kept := acquire(t, f.lock(e, "kept"))
	for range 100 { // Short holds must not hide the older holds from the leak detector.
		acquire(t, f.lock(e, "short")).Release(t.Context())
	}
	acquireWithCleanup(t, f.lock(e, "dropped"), e)
	for got := false; !got; _, got = abandoned.Load("dropped") {
		runtime.GC()
		time.Sleep(time.Millisecond)
	}
	acquire(t, f.lock(e, "dropped")).Release(t.Context())
	if _, wrong := abandoned.Load("kept"); wrong || kept.Err() != nil {
		t.Errorf("a hold whose handle is still there was ended: %v", kept.Err())
	}
	if err := kept.Release(t.Context()); err != nil {
		t.Errorf("Release of an old hold: %v", err)
	}
	e.waitUntil(t, "the leak timer has stopped", e.leakTimerStopped)
}

// acquireWithCleanup returns a handle that has its cleanup, so only the caller refers to it.
//
//go:noinline
func acquireWithCleanup(t *testing.T, l core.Lock, e *Engine) *handle {
	h := acquire(t, l).(*handle)
	e.waitUntil(t, "the handle has its cleanup", func() bool { return h.hold.gc.hasCleanup })
	e.waitUntil(t, "the leak timer has stopped", e.leakTimerStopped)
	h.hold.mu.Lock()
	defer h.hold.mu.Unlock()
	if h.hold.gc.handle != nil {
		t.Error("an old hold keeps its handle alive")
	}
	return h
}

// A kept hold may be all that refers to its provider, whose files the runtime would close.
func TestDoneKeepsAnOldHoldUntilItEnds(t *testing.T) {
	ref := func() weak.Pointer[hold] {
		e, err := New(Config{Backend: "test", NeverBlocks: true})
		if err != nil {
			t.Fatal(err)
		}
		h := acquireWithCleanup(t, e.NewLock("a", new(nopClaimer)), e)
		_ = h.Done()
		return weak.Make(h.hold)
	}()
	for range 3 {
		collectGarbage()
	}
	if ref.Value() == nil || ref.Value().Err() != nil {
		t.Fatal("the hold was collected or released")
	}
	e := ref.Value().mode.engine
	_ = e.Close()
	e.waitUntil(t, "the hold is garbage", func() bool {
		runtime.GC()
		return ref.Value() == nil
	})
}

// Only the Release that is in flight refers to the handle.
func TestHandleIsNotAbandonedDuringRelease(t *testing.T) {
	var releasing, abandoned atomic.Bool
	clock := lease.Clock{Now: func() time.Time {
		if releasing.Swap(false) {
			for range 3 {
				collectGarbage()
			}
		}
		return time.Now()
	}}
	f := &fakeBackend{}
	e := f.engineAt(t, clock, func(c *Config) {
		c.Observer = core.ObserverFunc(func(_ context.Context, ev core.Event) {
			if ev.Type == core.EventAbandoned {
				abandoned.Store(true)
			}
		})
	})
	h := acquireWithCleanup(t, f.lock(e, "a"), e)
	releasing.Store(true)
	if err := h.Release(t.Context()); err != nil {
		t.Error(err)
	}
	if releasing.Load() || abandoned.Load() {
		t.Errorf("garbage was collected: %v; the handle was reported as abandoned: %v", !releasing.Load(), abandoned.Load())
	}
}

// collectGarbage runs the garbage collector, and returns once a cleanup has run.
func collectGarbage() {
	cleaned := make(chan struct{})
	runtime.AddCleanup(new([64]byte), func(c chan struct{}) { close(c) }, cleaned)
	runtime.GC()
	<-cleaned
}

// Close and Release run before, while and after the handles get their cleanups.
func TestCloseStopsTheLeakDetector(t *testing.T) {
	var all sync.WaitGroup
	for i := range 100 {
		all.Go(func() {
			e, err := New(Config{Backend: "test", NeverBlocks: true})
			if err != nil {
				t.Error(err)
				return
			}
			held, err := e.NewLock("a", new(nopClaimer)).Acquire(context.Background())
			if err != nil {
				t.Error(err)
			}
			time.Sleep(cleanupDelay/2 + rand.N(2*cleanupDelay))
			if i%2 == 0 {
				if err := held.Release(context.Background()); err != nil {
					t.Error(err)
				}
			}
			_ = e.Close()
			if e.leaks.armed {
				t.Error("the timer is set after Close")
			}
			runtime.KeepAlive(held)
		})
	}
	all.Wait()
}

// The following tests enable the leak detector inside a synctest bubble. That is safe because
// they keep each handle with a cleanup until Release has stopped the cleanup.

func TestNewHoldGetsNoCleanupTooEarly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{}
		e := f.engine(t, nil)
		e.leaks.enabled = true
		first := acquire(t, f.lock(e, "first"))
		time.Sleep(2*cleanupDelay + cleanupDelay/2)
		second := acquire(t, f.lock(e, "second"))
		for _, c := range []struct {
			after      time.Duration
			hasCleanup bool
		}{{cleanupDelay + cleanupDelay/2, false}, {cleanupDelay, true}} {
			time.Sleep(c.after)
			synctest.Wait()
			e.mu.Lock()
			older, hasCleanup := first.(*handle).hold.gc.hasCleanup, second.(*handle).hold.gc.hasCleanup
			e.mu.Unlock()
			if !older || hasCleanup != c.hasCleanup {
				t.Errorf("%v later the old handle has a cleanup: %v, the new handle: %v", c.after, older, hasCleanup)
			}
		}
		first.Release(t.Context())
		second.Release(t.Context())
	})
}

func TestCloseDoesNotWaitForTheLeakDetector(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{}
		e := f.engine(t, nil)
		e.leaks.enabled = true
		acquire(t, f.lock(e, "a")).Release(t.Context())
		start := time.Now()
		e.Close()
		if took := time.Since(start); took != 0 {
			t.Errorf("Close took %v", took)
		}
	})
}

// Close needs a while to end thousands of holds, whose handles the program no longer needs.
func TestHandleIsNotAbandonedDuringClose(t *testing.T) {
	var abandoned atomic.Bool
	f := &fakeBackend{}
	e := f.engine(t, func(c *Config) {
		c.Observer = core.ObserverFunc(func(_ context.Context, ev core.Event) {
			if ev.Type == core.EventAbandoned {
				abandoned.Store(true)
			}
		})
	})
	dropped := acquire(t, f.lock(e, "dropped")).(*handle)
	newer := acquire(t, f.lock(e, "newer")).(*handle) // Close ends it first.
	newer.hold.state.onEnd.Add(&newer.hold.mu, &newer.hold.state.err, func(error) { dropped.hold.abandon() })
	_ = e.Close()
	if err := dropped.Err(); abandoned.Load() || !errors.Is(err, core.ErrClosed) {
		t.Errorf("the hold ended with %v; reported as abandoned: %v", err, abandoned.Load())
	}
	runtime.KeepAlive(newer)
}
