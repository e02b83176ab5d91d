package driver

import (
	"context"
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

// abandonedNames records the locks that were released because their handles were garbage-collected.
type abandonedNames struct{ names sync.Map }

func (a *abandonedNames) record(ev core.Event) {
	if ev.Type == core.EventAbandoned {
		a.names.Store(ev.Name, true)
	}
}

func (a *abandonedNames) has(name string) bool {
	_, ok := a.names.Load(name)
	return ok
}

// If a program drops a handle without releasing it, the garbage collector releases the lock, and the observer gets
// EventAbandoned. A handle that the program keeps is left alone. This works by a runtime cleanup, which a timer of
// the engine (the leak detector) attaches to each handle that has been held for 100 to 200 ms.
func TestOldHoldGetsACleanup(t *testing.T) {
	f := &fakeBackend{}
	var abandoned abandonedNames
	e := f.engine(t, onEachEvent(abandoned.record))
	kept := acquire(t, f.lock(e, "kept"))
	for range 100 { // Short holds must not hide the older holds from the leak detector.
		acquire(t, f.lock(e, "short")).Release(t.Context())
	}

	acquireWithCleanup(t, f.lock(e, "dropped"), e) // The handle is dropped on purpose.
	for !abandoned.has("dropped") {
		runtime.GC()
		time.Sleep(time.Millisecond)
	}
	acquire(t, f.lock(e, "dropped")).Release(t.Context()) // This would block if the lock were still held.

	wantSame(t, "the kept handle was reported as abandoned", abandoned.has("kept"), false)
	wantSame(t, "Err of the kept handle", kept.Err(), nil)
	wantSame(t, "Release of the kept handle", kept.Release(t.Context()), nil)
	e.waitUntil(t, "the leak timer has stopped", e.leakTimerStopped)
}

// acquireWithCleanup acquires the lock, and waits until the engine has attached the runtime cleanup that detects a
// dropped handle. From then on only the caller keeps the handle alive.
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

// The garbage collector normally releases the lock of a dropped handle. But a program that has called Done may keep only
// that channel, and drop both the handle and the provider. The lock must then stay held, and its state (the type hold)
// in memory, until the lock ends. The test watches that state through a weak pointer, which does not keep it alive.
func TestDoneKeepsAnOldHoldUntilItEnds(t *testing.T) {
	acquireAndDropEverything := func() weak.Pointer[hold] {
		e, err := New(Config{Backend: "test", NeverBlocks: true})
		if err != nil {
			t.Fatal(err)
		}
		h := acquireWithCleanup(t, e.NewLock("a", new(nopClaimer)), e)
		_ = h.Done()
		return weak.Make(h.hold)
	}
	weakHold := acquireAndDropEverything()
	for range 3 { // One collection finds the handle, and only a later one could free the hold.
		collectGarbage()
	}
	if weakHold.Value() == nil || weakHold.Value().Err() != nil {
		t.Fatal("the hold was collected or released")
	}

	// Close ends the lock, after which the hold must not stay in memory.
	e := weakHold.Value().mode.engine
	_ = e.Close()
	e.waitUntil(t, "the hold is garbage", func() bool {
		runtime.GC()
		return weakHold.Value() == nil
	})
}

// Release is often the program's last use of a handle. A garbage collection during that call must not mistake the
// handle for one that was dropped without a release.
func TestHandleIsNotAbandonedDuringRelease(t *testing.T) {
	// Release begins by reading the clock, so a fake clock can run the garbage collector inside it.
	var collectAtNextRead atomic.Bool
	clock := lease.Clock{Now: func() time.Time {
		if collectAtNextRead.Swap(false) {
			for range 3 { // The further rounds give the handle's cleanup time to run.
				collectGarbage()
			}
		}
		return time.Now()
	}}
	f := &fakeBackend{}
	var abandoned abandonedNames
	e := f.engineAt(t, clock, onEachEvent(abandoned.record))
	h := acquireWithCleanup(t, f.lock(e, "a"), e)

	collectAtNextRead.Store(true)
	if err := h.Release(t.Context()); err != nil {
		t.Error(err)
	}
	if collectAtNextRead.Load() {
		t.Error("Release did not read the clock, so the garbage collector did not run")
	}
	wantSame(t, "reported as abandoned", abandoned.has("a"), false)
}

// collectGarbage runs the garbage collector, and returns once a cleanup has run.
func collectGarbage() {
	cleaned := make(chan struct{})
	runtime.AddCleanup(new([64]byte), func(c chan struct{}) { close(c) }, cleaned)
	runtime.GC()
	<-cleaned
}

// Close stops the timer by which the engine watches for dropped handles, at whatever moment it is called. Many
// engines are closed at random times, half of them with their lock still held.
func TestCloseStopsTheLeakDetector(t *testing.T) {
	const engines = 100
	var all sync.WaitGroup
	for i := range engines {
		releaseBeforeClose := i%2 == 0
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
			// The timer fires 100 ms (cleanupDelay) and 200 ms after the acquire. This sleep of 50 to 250 ms
			// ends before, between or after these times.
			time.Sleep(cleanupDelay/2 + rand.N(2*cleanupDelay))
			if releaseBeforeClose {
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

// A runtime cleanup releases the lock of a dropped handle, but is too costly for locks that are held briefly. So a timer,
// which ticks every cleanupDelay (100 ms), attaches the cleanup only at its second tick after the acquire. An older
// handle that has its cleanup already must not change that.
func TestNewHoldGetsNoCleanupTooEarly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const halfTick = cleanupDelay / 2 // keeps each check away from the ticks
		f := &fakeBackend{}
		e := f.defaultEngine(t)
		e.leaks.enabled = true // It is off by default in virtual time.
		hasCleanup := func(h core.Handle) bool {
			synctest.Wait()
			e.mu.Lock()
			defer e.mu.Unlock()
			return h.(*handle).hold.gc.hasCleanup
		}
		older := acquire(t, f.lock(e, "older"))
		defer older.Release(t.Context())
		time.Sleep(2*cleanupDelay + halfTick) // The timer has served that handle, and stopped.

		newer := acquire(t, f.lock(e, "newer")) // This starts the timer again.
		defer newer.Release(t.Context())
		time.Sleep(cleanupDelay + halfTick)
		wantSame(t, "after one tick, the older handle has a cleanup", hasCleanup(older), true)
		wantSame(t, "after one tick, the newer handle has a cleanup", hasCleanup(newer), false)

		time.Sleep(cleanupDelay)
		wantSame(t, "after two ticks, the older handle has a cleanup", hasCleanup(older), true)
		wantSame(t, "after two ticks, the newer handle has a cleanup", hasCleanup(newer), true)
	})
}

// An acquire starts the timer by which the engine watches for dropped handles. Close does not wait for that timer to fire.
func TestCloseDoesNotWaitForTheLeakDetector(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{}
		e := f.defaultEngine(t)
		e.leaks.enabled = true // It is off by default in virtual time.
		acquire(t, f.lock(e, "a")).Release(t.Context())
		start := time.Now()
		e.Close()
		wantSame(t, "the time that Close took", time.Since(start), 0)
	})
}

// A program may drop its handles and leave their release to Close. If the garbage collector finds such a handle
// before Close has reached it, the lock still ends with ErrClosed, and is not reported as abandoned.
func TestHandleIsNotAbandonedDuringClose(t *testing.T) {
	f := &fakeBackend{}
	var abandoned abandonedNames
	e := f.engine(t, onEachEvent(abandoned.record))
	older := acquire(t, f.lock(e, "older")).(*handle)
	newer := acquire(t, f.lock(e, "newer")).(*handle)
	// Close ends the newer lock first. At that moment, do what the garbage collector would do to the older one.
	newer.AfterEnd(func(error) { older.hold.abandon() })

	_ = e.Close()
	wantError(t, "Err of the older handle", older.Err(), core.ErrClosed)
	wantSame(t, "the older handle was reported as abandoned", abandoned.has("older"), false)
	wantSame(t, "the newer handle was reported as abandoned", abandoned.has("newer"), false)
	runtime.KeepAlive(newer)
}
