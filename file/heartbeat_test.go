package file

import (
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
)

// atGate takes the gate of the object "a" as a waiter does, and never looks at the object.
func atGate(t *testing.T, p *Provider, kind core.Kind) *gate {
	t.Helper()
	ts := &turnstile{p: p, object: newObject(kind, "a")}
	s := newSleeper(p, nil)
	defer s.stop()
	g, err := ts.takeGate(s)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ts.leaveGate(g) })
	main, err := p.files.get(ts.main, ts.name)
	if err != nil {
		t.Fatal(err)
	}
	defer p.files.put(main)
	main.setGated(true)
	return g
}

// stopHeartbeat stops the heartbeats, and writes a word of the gate's entry.
func stopHeartbeat(t *testing.T, g *gate, at int, value int64) {
	t.Helper()
	err := g.lf.withMutex(func() {
		if g.timer != nil {
			g.timer.Stop()
			g.timer = nil
		}
		g.lf.page.Store(entryAt(0)+at, uint64(value))
	})
	if err != nil {
		t.Fatal(err)
	}
}

// A waiter that was stopped at the gate is passed, by waiters and by single attempts, but
// holders are not.
func TestStoppedWaiterIsPassed(t *testing.T) {
	t.Parallel()
	for _, kind := range kinds {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			p, q := provider(t, dir, nil), provider(t, dir, nil)
			g := atGate(t, provider(t, dir, nil), kind)
			stopHeartbeat(t, g, entryAlive, time.Now().Add(300*time.Millisecond-stallTimeout).UnixNano())
			release(t, acquire(t, of(p, kind))) // Nothing wakes it but its own timer.
			h := try(t, of(p, kind))
			if kind != core.KindSemaphore {
				busy(t, of(q, kind))
			}
			got := waitAsync(t, q, of(q, kind), kind)
			release(t, h)
			release(t, granted(t, got))

			stopHeartbeat(t, g, entryAliveOf, 0) // An older release writes none.
			busy(t, of(p, kind))
		})
	}
}

// A waiter that runs keeps its place however long it waits.
func TestWaiterAtTheGateWritesHeartbeats(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	g := atGate(t, provider(t, dir, nil), core.KindLock)
	other := &turnstile{p: provider(t, dir, nil), object: newObject(core.KindLock, "a")}
	for range 2 {
		if err := g.lf.withMutex(func() { g.lf.page.Store(entryAt(0)+entryAlive, 1) }); err != nil {
			t.Fatal(err)
		}
		eventually(t, "a heartbeat is written", func() bool { return other.untilStalled() > 0 })
	}
}
