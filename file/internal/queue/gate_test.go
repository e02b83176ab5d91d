package queue

import (
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/file/internal/lockdir"
	"github.com/distlock/distlock-go/file/internal/lockfile"
)

// holdGate takes the gate of the object "a" as a waiter does, and never tries the object.
func holdGate(t *testing.T, p *Env, kind core.Kind) *gate {
	t.Helper()
	ts := &queue{env: p, Object: lockdir.NewObject(kind, "a")}
	s := newSleeper(p, nil)
	defer s.stop()
	g, err := ts.takeGate(s)
	if err != nil {
		t.Fatal(err)
	}
	g.announce(ts.shared, ts.limit)
	t.Cleanup(func() { ts.leaveGate(g) })
	main, err := p.Files.Get(ts.Main, ts.Name)
	if err != nil {
		t.Fatal(err)
	}
	defer p.Files.Put(main)
	setGated(main)
	return g
}

// stopHeartbeat stops the heartbeats, and writes a word of the gate's entry.
func stopHeartbeat(g *gate, at int, value int64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.timer != nil {
		g.timer.Stop()
		g.timer = nil
	}
	g.file.Access(func() { g.file.Page.Store(lockfile.EntryAt(0)+at, uint64(value)) })
}

// A waiter that was stopped at the gate is overtaken, by waiters and by single attempts,
// but holders are not.
func TestStoppedWaiterIsOvertaken(t *testing.T) {
	t.Parallel()
	for _, kind := range kinds {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			p, q := provider(t, dir), provider(t, dir)
			g := holdGate(t, provider(t, dir), kind)
			stopHeartbeat(g, lockfile.EntryHeartbeat, time.Now().Add(300*time.Millisecond-stallTimeout).UnixNano())
			release(t, acquire(t, of(p, kind))) // Nothing wakes it but its own timer.
			h := try(t, of(p, kind))
			if kind != core.KindSemaphore {
				busy(t, of(q, kind))
			}
			got := waitAsync(t, q, kind)
			release(t, h)
			release(t, granted(t, got))

			stopHeartbeat(g, lockfile.EntryHeartbeatStamp, 0) // An older release writes none.
			busy(t, of(p, kind))
		})
	}
}

// A waiter that is not stopped keeps the gate however long it waits.
func TestWaiterAtTheGateWritesHeartbeats(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	g := holdGate(t, provider(t, dir), core.KindLock)
	other := &queue{env: provider(t, dir), Object: lockdir.NewObject(core.KindLock, "a")}
	for range 2 {
		g.file.Access(func() { g.file.Page.Store(lockfile.EntryAt(0)+lockfile.EntryHeartbeat, 1) })
		eventually(t, "a heartbeat is written", func() bool { return other.untilStalled() > 0 })
	}
}
