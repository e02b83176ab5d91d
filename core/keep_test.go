package core_test

import (
	"context"
	"log"
	"log/slog"
	"runtime"
	"strings"
	"testing"
	"time"
	"weak"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

// useAndDrop acquires the lock, passes the handle to use, and drops the handle.
//
//go:noinline
func useAndDrop(t *testing.T, l core.Lock, use func(core.Handle)) {
	h, err := l.Acquire(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	use(h)
}

// collectUntil runs the garbage collector until done returns true.
func collectUntil(t *testing.T, what string, done func() bool) {
	t.Helper()
	for start := time.Now(); !done(); time.Sleep(10 * time.Millisecond) {
		if time.Since(start) > time.Minute {
			t.Fatalf("timed out waiting until %s", what)
		}
		runtime.GC()
	}
}

// ignoreEvents is an observer that keeps a provider from writing to the default log.
func ignoreEvents(context.Context, core.Event) {}

// The garbage collector releases a hold whose handle the program has dropped. It leaves the hold alone if the program
// has called Keep, may still wait for the end of the hold, or has limited it by MaxHold.
func TestCollectorEndsOnlyForgottenHolds(t *testing.T) {
	p := open(t, &memory.Options{Lease: time.Hour, Observer: core.ObserverFunc(ignoreEvents)})
	forget := func(core.Handle) {}
	uses := []struct {
		name    string
		use     func(core.Handle) // what the program does before it drops the handle
		maxHold time.Duration
		kept    bool // the hold must outlast its handle
	}{
		{name: "Keep", kept: true, use: core.Keep},
		{name: "Done", kept: true, use: func(h core.Handle) { _ = h.Done() }},
		{name: "MaxHold", kept: true, use: forget, maxHold: time.Hour},
		{name: "watched context", kept: true, use: func(h core.Handle) {
			ctx, _ := core.WithHandle(t.Context(), h)
			_ = ctx.Done()
		}},
		{name: "cancelled context", use: func(h core.Handle) {
			ctx, cancel := core.WithHandle(t.Context(), h)
			_ = ctx.Done()
			cancel()
		}},
		{name: "unused context", use: func(h core.Handle) { _, _ = core.WithHandle(t.Context(), h) }},
		{name: "forgotten", use: forget},
	}
	var kept, forgotten []core.Lock
	// Each use is tried with a single handle, and with one that combines two permits.
	for _, u := range uses {
		for _, l := range []core.Lock{p.NewLock(u.name), core.Permits(p.NewSemaphore(u.name, 2), 2)} {
			useAndDrop(t, core.WithTerms(l, core.Terms{MaxHold: u.maxHold}), u.use)
			if u.kept {
				kept = append(kept, l)
			} else {
				forgotten = append(forgotten, l)
			}
		}
	}

	// Once the forgotten holds are gone, the collector has had its chance at the others.
	for _, l := range forgotten {
		collectUntil(t, l.Name()+" is free", func() bool { return isFree(t, l) })
	}
	for _, l := range kept {
		if isFree(t, l) {
			t.Errorf("%s: the garbage collector has released a %T", l.Name(), l)
		}
	}
}

// A contextKeeper keeps the context of its last acquire, as a driver may for a connection.
type contextKeeper struct {
	core.Lock
	last context.Context
}

func (k *contextKeeper) Acquire(ctx context.Context) (core.Handle, error) {
	k.last = ctx
	return k.Lock.Acquire(ctx)
}

// A driver may keep the context of an acquire, for example for a connection. That must not keep the garbage collector
// from releasing a handle of AcquireAll that the program has dropped.
func TestKeptContextKeepsNoDroppedSet(t *testing.T) {
	p := open(t, &memory.Options{Observer: core.ObserverFunc(ignoreEvents)})
	keeper := &contextKeeper{Lock: p.NewLock("a")}
	if _, err := core.AcquireAll(t.Context(), keeper, p.NewLock("b")); err != nil { // The handle is dropped on purpose.
		t.Fatal(err)
	}
	collectUntil(t, "the set is free", func() bool { return isFree(t, p.NewLock("a")) && isFree(t, p.NewLock("b")) })
	runtime.KeepAlive(keeper)
}

// A handle is kept from the garbage collector while somebody may wait on its context. That must end with the hold, or
// each lost hold would leak memory.
func TestWatchedHandleIsCollectedAfterItsEnd(t *testing.T) {
	p := open(t, nil)
	var ref weak.Pointer[wrappedHandle]
	useAndDrop(t, p.NewLock("a"), func(h core.Handle) {
		wrapped := &wrappedHandle{h}
		ref = weak.Make(wrapped)
		ctx, _ := core.WithHandle(t.Context(), wrapped)
		_ = ctx.Done() // This pins the handle.
	})
	lose(t, p, "a")
	collectUntil(t, "the handle is garbage", func() bool { return ref.Value() == nil })
}

// A lineWriter sends what it gets to a channel.
type lineWriter chan string

func (w lineWriter) Write(line []byte) (int, error) {
	w <- string(line)
	return len(line), nil
}

// When the garbage collector releases a hold, a provider without an observer logs one line, with the lock's quoted name
// and the fix, Keep. A provider with an observer logs nothing.
func TestCollectedHoldIsLoggedUnlessObserved(t *testing.T) {
	lines := make(lineWriter, 10)
	defer log.SetOutput(log.Writer()) // SetDefault redirects package log, and does not undo that.
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(slog.New(slog.NewTextHandler(lines, nil)))

	observed := open(t, &memory.Options{Observer: core.ObserverFunc(ignoreEvents)})
	withoutObserver := open(t, nil)
	for _, l := range []core.Lock{observed.NewLock("observed"), withoutObserver.NewLock("two\nlines")} {
		useAndDrop(t, l, func(core.Handle) {})
		collectUntil(t, "the lock is free", func() bool { return isFree(t, l) })
	}
	if len(lines) != 1 {
		t.Fatalf("%d lines were logged, want 1", len(lines))
	}
	if line := <-lines; !strings.Contains(line, `name="two\nlines"`) || !strings.Contains(line, "Keep") {
		t.Errorf("the line lacks the name or the fix: %s", line)
	}
}
