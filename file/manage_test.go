package file

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/file/internal/lockdir"
	"github.com/distlock/distlock-go/file/internal/lockfile"
)

func files(t *testing.T, dir string) (names []string) {
	t.Helper()
	all, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range all {
		if f.Name() != lockdir.HighWaterFile {
			names = append(names, f.Name())
		}
	}
	return names
}

// GC removes what nobody uses, and nothing else.
func TestGC(t *testing.T) {
	dir := t.TempDir()
	p, q := provider(t, dir, &Options{IdleFiles: 1}), provider(t, dir, nil)
	var held []core.Handle
	var tokens []uint64
	for _, kind := range kinds {
		held = append(held, acquire(t, of(q, kind)))
	}
	for range 3 {
		h := acquire(t, p.NewLock("idle"))
		tokens = append(tokens, h.Token())
		release(t, h)
	}
	for _, name := range []string{"mine", "a.lock", lockdir.NewObject(core.KindLock, "a").Main + ".old"} {
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	crashed := []string{lockdir.NewObject(core.KindLock, "x").Main + ".tmp-ABCDEFGH", lockdir.HighWaterFile + ".tmp-ABCDEFGH"}
	for _, name := range crashed {
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	before := len(files(t, dir))
	if n, err := p.GC(t.Context(), time.Hour); n != 0 || err != nil {
		t.Fatalf("GC of files older than an hour: %d, %v", n, err)
	}
	n, err := p.GC(t.Context(), 0)
	if err != nil || n != before-len(files(t, dir)) {
		t.Fatalf("GC says that it removed %d, %v; %d files were there, %d are", n, err, before, len(files(t, dir)))
	}
	for _, name := range append(crashed, lockdir.NewObject(core.KindLock, "idle").Main) {
		if _, err := os.Lstat(filepath.Join(dir, name)); err == nil {
			t.Errorf("%s, which nobody uses, is still there", name)
		}
	}
	for i, kind := range kinds {
		if err := held[i].Err(); err != nil {
			t.Errorf("GC ended the hold on the %s: %v", kind, err)
		}
		busy(t, of(p, kind))
		release(t, held[i])
	}
	for _, name := range []string{"mine", "a.lock", lockdir.NewObject(core.KindLock, "a").Main + ".old"} {
		if _, err := os.Lstat(filepath.Join(dir, name)); err != nil {
			t.Errorf("GC removed a foreign file: %v", err)
		}
	}
	nextToken(t, p.NewLock("idle"), tokens[2])
	if _, err := p.GC(t.Context(), -1); !errors.Is(err, core.ErrInvalid) {
		t.Errorf("GC with a limit in the future: %v", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := p.GC(ctx, 0); !errors.Is(err, context.Canceled) {
		t.Errorf("GC with a cancelled context: %v", err)
	}
}

// GC does not lock files that are too young for it, because others would take them for
// held.
func TestGCDoesNotLockYoungFiles(t *testing.T) {
	dir := t.TempDir()
	p, gc := provider(t, dir, nil), provider(t, dir, nil)
	l := p.NewLock("a")
	release(t, try(t, l))
	done := make(chan error, 1)
	go func() {
		var err error
		for i := 0; i < 1000 && err == nil; i++ {
			_, err = gc.GC(t.Context(), time.Hour)
		}
		done <- err
	}()
	for {
		select {
		case err := <-done:
			if err != nil {
				t.Error(err)
			}
			return
		default:
		}
		h, err := l.TryAcquire(t.Context())
		if err != nil {
			t.Errorf("TryAcquire of a free lock: %v", err)
			<-done
			return
		}
		release(t, h)
	}
}

// The name and the limit of a semaphore stay as long as there are permits.
func TestGCLeavesSemaphoresInUse(t *testing.T) {
	dir := t.TempDir()
	p, gc := provider(t, dir, nil), provider(t, dir, nil)
	h := acquire(t, p.NewSemaphore("a", 3))
	if n, err := gc.GC(t.Context(), 0); n != 0 || err != nil {
		t.Errorf("GC of a semaphore in use: %d, %v", n, err)
	}
	for _, inspect := range []func(context.Context, string) ([]core.Status, error){gc.List, gc.Inspect} {
		st, err := inspect(t.Context(), "a")
		if err != nil || len(st) != 1 || len(st[0].Holders) != 1 || st[0].Limit != 3 {
			t.Errorf("one of 3 permits is held; got %+v, %v", st, err)
		}
	}
	release(t, h)
	p.store.Files.CloseIdle()
	n, err := gc.GC(t.Context(), 0)
	if left := files(t, dir); n != 2 || err != nil || len(left) > 0 {
		t.Errorf("GC of a semaphore that nobody uses: %d, %v; it has left %v", n, err, left)
	}
}

// GC races with holders and harms none of them.
func TestGCAgainstEverybody(t *testing.T) {
	dir := t.TempDir()
	var inside atomic.Int32
	var all sync.WaitGroup
	var removed, holds atomic.Int64
	var last atomic.Uint64
	stop := make(chan struct{})
	gc := provider(t, dir, nil)
	all.Go(func() {
		for {
			select {
			case <-stop:
				return
			default:
			}
			n, err := gc.GC(t.Context(), 0)
			if err != nil {
				t.Error(err)
				return
			}
			removed.Add(int64(n))
		}
	})
	var workers sync.WaitGroup
	for range 4 {
		p := provider(t, dir, nil)
		workers.Go(func() {
			for holds.Load() < 500 || removed.Load() < 10 && runtime.GOOS != "windows" {
				h := acquire(t, p.NewLock("a"))
				if inside.Add(1) != 1 {
					t.Error("two holders overlap")
				}
				if was := last.Swap(h.Token()); h.Token() <= was {
					t.Errorf("token %d comes after token %d", h.Token(), was)
				}
				inside.Add(-1)
				holds.Add(1)
				if err := h.Release(t.Context()); err != nil {
					t.Error(err)
				}
			}
		})
	}
	workers.Wait()
	close(stop)
	all.Wait()
	t.Logf("%d holds, %d files removed", holds.Load(), removed.Load())
}

func TestBreak(t *testing.T) {
	if runtime.GOOS == "windows" {
		dir := t.TempDir()
		p := provider(t, dir, nil)
		h := acquire(t, p.NewLock("a"))
		n, err := provider(t, dir, nil).Break(t.Context(), core.KindLock, "a")
		if n != 0 || !errors.Is(err, errors.ErrUnsupported) || !errors.Is(err, core.ErrUnavailable) || h.Err() != nil {
			t.Errorf("Break of a lock whose file is open: %d, %v; its holder: %v", n, err, h.Err())
		}
		t.Skip("a file that is open cannot be removed on Windows")
	}
	dir := t.TempDir()
	p, q, b := provider(t, dir, nil), provider(t, dir, nil), provider(t, dir, nil)
	rw, s := p.NewRWLock("a"), p.NewSemaphore("a", 3)
	other := acquire(t, p.NewLock("b"))
	for _, c := range []struct {
		kind core.Kind
		held []core.Handle
		next core.Lock
	}{
		{core.KindLock, []core.Handle{acquire(t, p.NewLock("a"))}, q.NewLock("a")},
		{core.KindRWLock, []core.Handle{acquire(t, core.Reader(rw)), acquire(t, core.Reader(q.NewRWLock("a")))}, core.Writer(q.NewRWLock("a"))},
		{core.KindSemaphore, []core.Handle{acquire(t, s), acquire(t, s)}, q.NewSemaphore("a", 1)},
	} {
		n, err := b.Break(t.Context(), c.kind, "a")
		if n != len(c.held) || err != nil {
			t.Errorf("Break of a %s with %d holders: %d, %v", c.kind, len(c.held), n, err)
		}
		for _, h := range c.held {
			if err := h.Err(); !errors.Is(err, core.ErrLost) {
				t.Errorf("Err of a hold that was broken: %v", err)
			}
			lostSoon(t, h)
		}
		release(t, try(t, c.next))
		if n, err := b.Break(t.Context(), c.kind, "a"); n != 0 || err != nil {
			t.Errorf("Break of a %s that is free: %d, %v", c.kind, n, err)
		}
		if n, err := b.Break(t.Context(), c.kind, "never seen"); n != 0 || err != nil {
			t.Errorf("Break of a %s that was never used: %d, %v", c.kind, n, err)
		}
	}
	if err := other.Err(); err != nil {
		t.Errorf("Break ended another hold: %v", err)
	}
}

// An acquire that meets a break in progress waits until the break is over, and then has a
// hold that lasts.
func TestAcquireWaitsForABreak(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("an open file cannot be removed")
	}
	dir := t.TempDir()
	p, q := provider(t, dir, nil), provider(t, dir, nil)
	l := q.NewLock("a")
	release(t, try(t, l)) // Its next token does not need the high-water file.
	got := make(chan core.Handle, 1)
	main := lockdir.NewObject(core.KindLock, "a").Main
	err := p.store.HighWaterMark.Do(t.Context(), func() error {
		lf, err := p.store.Files.Get(main, "a")
		if err != nil {
			return err
		}
		defer p.store.Files.Put(lf)
		lf.Access(func() { lf.Page.Store(lockfile.AtBreak, 1) })
		go func() {
			h, err := l.TryAcquire(t.Context())
			if err != nil {
				t.Error(err)
			}
			got <- h
		}()
		eventually(t, "the newcomer has the lock, or waits for the high-water file", func() bool { return len(got) > 0 || q.store.HighWaterMark.InUse() })
		return lf.OS.Remove()
	})
	if err != nil {
		t.Fatal(err)
	}
	if h := <-got; h != nil {
		if err := h.Err(); err != nil {
			t.Errorf("the hold of the newcomer was ended: %v", err)
		}
		release(t, h)
	}
}

// A break whose process died in the middle blocks nobody.
func TestABreakThatWasNotFinished(t *testing.T) {
	p := provider(t, t.TempDir(), nil)
	l := p.NewLock("a")
	release(t, try(t, l))
	lf, err := p.store.Files.Get(lockdir.NewObject(core.KindLock, "a").Main, "a")
	if err != nil {
		t.Fatal(err)
	}
	defer p.store.Files.Put(lf)
	lf.Access(func() { lf.Page.Store(lockfile.AtBreak, 1) })
	for range 2 {
		release(t, try(t, l))
	}
}

// However holds and breaks interleave, only holds that were shown are ended.
func TestBreakHoldsEndsOnlyWhatWasShown(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("an open file cannot be removed")
	}
	dir := t.TempDir()
	b := provider(t, dir, nil)
	var shown sync.Map // tokens
	var workers sync.WaitGroup
	ctx, stop := context.WithCancel(t.Context())
	for range 2 {
		p := provider(t, dir, nil)
		for range 2 { // One passes the lock on to the other.
			workers.Go(func() {
				for ctx.Err() == nil {
					h, err := p.NewLock("a").Acquire(ctx)
					if err != nil {
						if ctx.Err() == nil {
							t.Error(err)
						}
						return
					}
					if err := h.Release(context.WithoutCancel(ctx)); err != nil {
						if _, ok := shown.Load(h.Token()); !ok {
							t.Errorf("the hold with the token %d was ended, and never shown: %v", h.Token(), err)
						}
					}
				}
			})
		}
	}
	ended := 0
	for i := 0; i < 500 && ended < 5; i++ {
		all, err := b.Inspect(t.Context(), "a")
		if err != nil {
			t.Fatal(err)
		}
		for _, st := range all {
			for _, h := range st.Holders {
				shown.Store(h.Token, true)
			}
			n, err := b.BreakHolds(t.Context(), core.KindLock, "a", st.Holders...)
			if err != nil {
				t.Fatal(err)
			}
			ended += n
		}
	}
	stop()
	workers.Wait()
	t.Logf("%d holds were ended", ended)
}

// A process that collects several permits holds the gate of the semaphore, which Inspect
// and List omit. A break ends it with the permits, and GC removes its file.
func TestGate(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("an open file cannot be removed")
	}
	dir := t.TempDir()
	p, q := provider(t, dir, nil), provider(t, dir, nil)
	gate := func(p *Provider) core.Lock { return p.NewSemaphore("a", 2).(core.Gated).Gate() }
	held := []core.Handle{acquire(t, gate(p)), acquire(t, p.NewSemaphore("a", 2))}
	busy(t, gate(q))
	release(t, try(t, q.NewLock("a")))
	inspected, err := q.Inspect(t.Context(), "a")
	listed, lerr := q.List(t.Context(), "")
	for _, all := range [][]core.Status{inspected, listed} {
		if err != nil || lerr != nil || len(all) != 1 || all[0].Kind != core.KindSemaphore || len(all[0].Holders) != 1 {
			t.Errorf("beside a semaphore with one holder there is: %+v, %v, %v", all, err, lerr)
		}
	}
	if n, err := q.Break(t.Context(), core.KindSemaphore, "a"); n != 1 || err != nil {
		t.Errorf("Break of one permit and the gate: %d, %v", n, err)
	}
	for _, h := range held {
		lostSoon(t, h)
		_ = h.Release(t.Context())
	}
	release(t, try(t, gate(q)))
	if _, err := q.GC(t.Context(), 0); err != nil {
		t.Error(err)
	}
	if left := files(t, dir); len(left) > 0 {
		t.Errorf("GC left %q", left)
	}
}

// Inspect reports the holder and the next waiter, and ignores entries that a crash has
// left.
func TestInspect(t *testing.T) {
	dir := t.TempDir()
	owner := core.Owner{Program: "biller", Host: "here", PID: 4711}
	p, q := provider(t, dir, &Options{Owner: owner}), provider(t, dir, nil)
	h := acquire(t, core.Writer(p.NewRWLock("a")))
	got := waitAsync(t, q, core.Reader(q.NewRWLock("a")), core.KindRWLock)
	st, err := q.Inspect(t.Context(), "a")
	if err != nil || len(st) != 1 || len(st[0].Holders) != 1 || len(st[0].Waiters) != 1 {
		t.Fatalf("Inspect returns %+v, %v", st, err)
	}
	holder, waiter := st[0].Holders[0], st[0].Waiters[0]
	if holder.Owner != owner || holder.Token != h.Token() || holder.Shared || time.Since(holder.Since) > time.Minute {
		t.Errorf("the holder is reported as %+v", holder)
	}
	if waiter.Owner != core.ThisProcess() || !waiter.Shared || time.Since(waiter.Since) > time.Minute {
		t.Errorf("the waiter is reported as %+v", waiter)
	}
	_, err = q.NewRWLock("a").TryAcquireWrite(t.Context())
	var held *core.HeldError
	if errors.As(err, &held) && held.Holder.Owner != owner {
		t.Errorf("the lock is said to be held by %+v", held.Holder)
	}
	release(t, h)
	release(t, <-got)

	release(t, acquire(t, p.NewLock("b")))
	lf, err := p.store.Files.Get(lockdir.NewObject(core.KindLock, "b").Main, "b")
	if err != nil {
		t.Fatal(err)
	}
	defer p.store.Files.Put(lf)
	lf.Access(func() { p.store.Owner.WriteEntry(lf.Page, 0, 1, time.Now(), false) })
	if st, err := q.Inspect(t.Context(), "b"); err != nil || len(st) > 0 {
		t.Errorf("of a lock that is free Inspect returns %+v, %v", st, err)
	}
}

// List shows each object under its own name, and skips other files.
func TestList(t *testing.T) {
	dir := t.TempDir()
	p := provider(t, dir, nil)
	if all, err := p.List(t.Context(), ""); len(all) > 0 || err != nil {
		t.Errorf("List of an empty directory: %v, %v", all, err)
	}
	names := []string{"a/b", "a", "\x00", "ä"}
	for _, n := range names {
		h := acquire(t, p.NewLock(n))
		defer func() { _ = h.Release(context.Background()) }()
	}
	defer release(t, acquire(t, p.NewLock("\x00distlock\x00internal")))
	for file, text := range map[string]string{
		"x.lock": "no lock file", "y.rw": "", lockdir.NewObject(core.KindLock, "forged").Main: "short",
	} {
		if err := os.WriteFile(filepath.Join(dir, file), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Mkdir(filepath.Join(dir, "z.sem"), 0o700); err != nil {
		t.Fatal(err)
	}
	all, err := p.List(t.Context(), "")
	if err != nil || len(all) != len(names) {
		t.Fatalf("List returns %+v, %v", all, err)
	}
	some, err := p.List(t.Context(), "a")
	if err != nil || len(some) != 2 || some[0].Name != "a" || some[1].Name != "a/b" {
		t.Errorf("List of a prefix returns %+v, %v", some, err)
	}
}

func TestCheck(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "a", "b")
	p := provider(t, dir, nil)
	if r, err := p.Check(t.Context()); err != nil || r.Facts["waiters"] == "" || len(r.Warnings) > 0 {
		t.Errorf("Check of a fine directory says %+v, %v", r, err)
	}
	if left := files(t, dir); len(left) > 0 {
		t.Errorf("Check has left %v", left)
	}
	warnsOfPolling(t, provider(t, dir, &Options{Polling: true}), "Options.Polling (polling in a URL) is set")
	remote := provider(t, dir, nil)
	remote.store.Dir.FSType = func(string) string { return "NFS" }
	if r, err := remote.Check(t.Context()); err != nil || r.Facts["waiters"] != "poll" || len(r.Warnings) > 0 {
		t.Errorf("Check of a sound mount says %+v, %v", r, err)
	}
	if err := os.Mkdir(mainPath(dir, core.KindLock, "a"), 0o700); err != nil {
		t.Fatal(err)
	}
	if _, err := p.Check(t.Context()); !errors.Is(err, core.ErrUnavailable) {
		t.Errorf("Check of a directory with something in the way: %v", err)
	}
}

// warnsOfPolling expects Check to warn that waiters poll, and why.
func warnsOfPolling(t *testing.T, p *Provider, why string) {
	t.Helper()
	r, err := p.Check(t.Context())
	if err != nil || r.Facts["waiters"] != "poll" || len(r.Warnings) != 1 || !strings.Contains(r.Warnings[0], why) {
		t.Errorf("Check says %+v, %v; want a warning that has %q", r, err, why)
	}
}

// A provider that was closed does nothing more.
func TestClosed(t *testing.T) {
	p, err := New(t.TempDir(), nil)
	if err != nil {
		t.Fatal(err)
	}
	h := acquire(t, p.NewLock("a"))
	for range 2 {
		if err := p.Close(); err != nil {
			t.Error(err)
		}
	}
	if err := h.Err(); !errors.Is(err, core.ErrLost) || !errors.Is(err, core.ErrClosed) {
		t.Errorf("Err of a hold when its provider was closed: %v", err)
	}
	refuses(t, p.NewLock("a"), core.ErrClosed)
	_, ierr := p.Inspect(t.Context(), "a")
	_, lerr := p.List(t.Context(), "a")
	_, gerr := p.GC(t.Context(), 0)
	_, berr := p.Break(t.Context(), core.KindLock, "a")
	_, cerr := p.Check(t.Context())
	for _, err := range []error{ierr, lerr, gerr, berr, cerr} {
		if !errors.Is(err, core.ErrClosed) || errors.Is(err, core.ErrUnavailable) {
			t.Errorf("%v, want ErrClosed alone", err)
		}
	}
}
