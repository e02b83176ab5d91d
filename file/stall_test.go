package file

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/file/internal/flock"
	"github.com/distlock/distlock-go/file/internal/lockdir"
	"github.com/distlock/distlock-go/file/internal/lockfile"
)

// keepHighWaterMark locks the high-water file of a directory, like a process that is stopped while it has
// it.
func keepHighWaterMark(t testing.TB, dir string) (free func()) {
	t.Helper()
	f, err := flock.Open(filepath.Join(dir, lockdir.HighWaterFile), 0o600)
	if err != nil {
		t.Fatal(err)
	}
	free = sync.OnceFunc(func() { _ = f.Close() })
	t.Cleanup(free)
	if ok, err := f.TryLock(false); !ok || err != nil {
		t.Fatal(ok, err)
	}
	return free
}

// startHighWaterMarkWait starts an acquire that needs the high-water file, and returns when it waits for
// it.
func startHighWaterMarkWait(t *testing.T, p *Provider, l core.Lock) <-chan core.Handle {
	t.Helper()
	got := make(chan core.Handle, 1)
	go func() {
		h, err := l.Acquire(context.Background())
		if err != nil {
			t.Error(err)
		}
		got <- h
	}()
	eventually(t, "somebody waits for the high-water file", func() bool { return p.store.HighWaterMark.InUse() })
	return got
}

// notBlocked checks that an operation does not wait until the high-water file is free.
func notBlocked(t *testing.T, free func(), what string, do func()) {
	t.Helper()
	timer := time.AfterFunc(hang, func() {
		t.Errorf("%s waits for the high-water file", what)
		free()
	})
	defer timer.Stop()
	do()
}

// While one acquire waits for the high-water file, holders of the same object can check and release
// it, others can try it, and the loss of another lock is reported.
func TestLockedHighWaterMarkBlocksNothingElse(t *testing.T) {
	for kind, of := range map[core.Kind]func(*Provider) core.Lock{
		core.KindRWLock:    func(p *Provider) core.Lock { return core.Reader(p.NewRWLock("a")) },
		core.KindSemaphore: func(p *Provider) core.Lock { return p.NewSemaphore("a", 3) },
	} {
		t.Run(string(kind), func(t *testing.T) {
			dir := t.TempDir()
			p := provider(t, dir, &Options{CheckInterval: time.Hour})
			p.store.HighWaterMark.Timeout = time.Hour
			lock, held := try(t, p.NewLock("lock")), try(t, of(p))
			path := mainPath(dir, kind, "a")
			if err := overwrite(path, lockfile.AtBoot, garbage(8)); err != nil { // The next token needs the high-water file.
				t.Fatal(err)
			}
			free := keepHighWaterMark(t, dir)
			got := startHighWaterMarkWait(t, p, of(p))
			notBlocked(t, free, "a change of the file", func() {
				if err := os.Chmod(path, 0o600); err != nil {
					t.Error(err)
				}
				if runtime.GOOS == "windows" {
					return // Windows cannot remove an open file.
				}
				if err := os.Remove(mainPath(dir, core.KindLock, "lock")); err != nil {
					t.Error(err)
				}
				lostSoon(t, lock)
			})
			notBlocked(t, free, "Err", func() {
				if err := held.Err(); err != nil {
					t.Error(err)
				}
			})
			notBlocked(t, free, "Inspect", func() {
				if _, err := p.Inspect(t.Context(), "a"); err != nil {
					t.Error(err)
				}
			})
			notBlocked(t, free, "the monitor", func() { p.store.Monitor.Scan(true) })
			notBlocked(t, free, "Release", func() { release(t, held) })
			notBlocked(t, free, "an acquire that is given up", func() {
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
				defer cancel()
				if _, err := of(p).Acquire(ctx); !errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("Acquire: %v, want DeadlineExceeded", err)
				}
			})
			free()
			if h := <-got; h != nil {
				release(t, h)
			}
		})
	}
}

// A wait for the high-water file ends with its context, both for the goroutine that polls the
// high-water file and for those queued behind it.
func TestAWaitForTheHighWaterMarkIsCancelled(t *testing.T) {
	dir := t.TempDir()
	p := provider(t, dir, nil)
	p.store.HighWaterMark.Timeout = time.Hour
	release(t, try(t, p.NewLock("a")))
	free := keepHighWaterMark(t, dir)
	ctx, cancel := context.WithCancel(t.Context())
	errs := make(chan error)
	for _, l := range []core.Lock{p.NewLock("b"), p.NewLock("c")} {
		go func() {
			_, err := l.Acquire(ctx)
			errs <- err
		}()
	}
	eventually(t, "both acquires have their files", func() bool {
		used := p.store.Files.InUse()
		for _, lf := range used {
			p.store.Files.Put(lf)
		}
		return len(used) == 2
	})
	eventually(t, "somebody waits for the high-water file", func() bool { return p.store.HighWaterMark.InUse() })
	cancel()
	notBlocked(t, free, "the cancelled acquires", func() {
		for range 2 {
			if err := <-errs; !errors.Is(err, context.Canceled) || errors.Is(err, core.ErrUnavailable) {
				t.Errorf("%v, want Canceled alone", err)
			}
		}
	})
	notBlocked(t, free, "a break that is cancelled", func() {
		if _, err := p.Break(ctx, core.KindLock, "a"); !errors.Is(err, context.Canceled) {
			t.Errorf("Break: %v, want Canceled", err)
		}
	})
}

// If the file is removed while its new holder waits for the high-water file, the hold is on the new
// file.
func TestRemovalDuringTheWaitForTheHighWaterMark(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("an open file cannot be removed on this system")
	}
	for _, kind := range kinds {
		t.Run(string(kind), func(t *testing.T) {
			dir := t.TempDir()
			p, q := provider(t, dir, nil), provider(t, dir, nil)
			p.store.HighWaterMark.Timeout = time.Hour
			path := mainPath(dir, kind, "a")
			release(t, try(t, of(p, kind)))
			if err := overwrite(path, lockfile.AtBoot, garbage(8)); err != nil {
				t.Fatal(err)
			}
			free := keepHighWaterMark(t, dir)
			got := startHighWaterMarkWait(t, p, of(p, kind))
			busy(t, of(q, kind))
			if kind == core.KindSemaphore {
				path += ".0"
			}
			if err := os.Remove(path); err != nil {
				t.Fatal(err)
			}
			free()
			h := <-got
			if h == nil {
				return
			}
			busy(t, of(q, kind))
			if err := h.Err(); err != nil {
				t.Error(err)
			}
			release(t, h)
			release(t, try(t, of(q, kind)))
		})
	}
}
