package core_test

import (
	"context"
	"runtime"
	"sync"
	"testing"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

// open returns a provider in memory that the test closes.
func open(t testing.TB, opts *memory.Options) *memory.Provider {
	t.Helper()
	p, err := memory.New(opts)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := p.Close(); err != nil {
			t.Error(err)
		}
	})
	return p
}

// isFree reports whether TryAcquire succeeds, and releases the lock again.
func isFree(t testing.TB, l core.Lock) bool {
	t.Helper()
	h, err := l.TryAcquire(context.Background())
	if err != nil {
		return false
	}
	if err := h.Release(context.Background()); err != nil {
		t.Fatal(err)
	}
	return true
}

// lose breaks the hold on a lock of p, as an operator does. The holder sees that as a loss.
func lose(t testing.TB, p *memory.Provider, name string) {
	t.Helper()
	if n, err := p.Break(context.Background(), core.KindLock, name); n != 1 || err != nil {
		t.Fatalf("Break returned %d, %v; want 1, nil", n, err)
	}
}

// holdUntilTestEnds acquires l, and keeps the handle from the garbage collector, which would release the hold.
func holdUntilTestEnds(t testing.TB, l core.Lock) {
	t.Helper()
	h, err := l.Acquire(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { runtime.KeepAlive(h) })
}

// A callLog records the acquires and releases of the locks that share it.
type callLog struct {
	mu    sync.Mutex
	lines []string
}

func (l *callLog) write(line string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines = append(l.lines, line)
}

// A loggedLock writes to a callLog: "+a" for an acquire, "no a" for a failed acquire, and "-a" for a release.
type loggedLock struct {
	core.Lock
	*callLog
	as      string // the name of the lock in the log
	release error  // what Release returns
}

func (l loggedLock) Acquire(ctx context.Context) (core.Handle, error) {
	return l.get(l.Lock.Acquire(ctx))
}
func (l loggedLock) TryAcquire(ctx context.Context) (core.Handle, error) {
	return l.get(l.Lock.TryAcquire(ctx))
}

// Identity forwards the identity of the lock, as a wrapper should.
func (l loggedLock) Identity() core.Identity { return l.Lock.(core.Identified).Identity() }

func (l loggedLock) get(h core.Handle, err error) (core.Handle, error) {
	if err != nil {
		l.write("no " + l.as)
		return nil, err
	}
	l.write("+" + l.as)
	return loggedHandle{h, l}, nil
}

type loggedHandle struct {
	core.Handle
	l loggedLock
}

func (h loggedHandle) Release(ctx context.Context) error {
	h.l.write("-" + h.l.as)
	if err := h.Handle.Release(ctx); err != nil {
		return err
	}
	return h.l.release
}
