package file

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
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

// waitAsync begins to wait, and returns when it has the gate.
func waitAsync(t *testing.T, p *Provider, l core.Lock, kind core.Kind) <-chan core.Handle {
	t.Helper()
	got := make(chan core.Handle, 1)
	go func() {
		h, err := l.Acquire(context.Background())
		if err != nil {
			t.Error(err)
		}
		got <- h
	}()
	gate := lockdir.NewObject(kind, l.Name()).Gate
	eventually(t, "somebody waits at the gate", func() bool {
		s, err := inspector{p.store}.read(gate)
		return err == nil && len(s.holders) > 0
	})
	return got
}

// A waiter is queued when EventWaiting is sent: a reader that arrives right then does not
// overtake a writer.
func TestWaitingEventMeansQueued(t *testing.T) {
	for name, open := range map[string]func(string, *Options) (*Provider, error){"local": New, "remote": newRemote} {
		t.Run(name, func(t *testing.T) {
			dir, passed := t.TempDir(), make(chan error, 1)
			opened := func(o *Options) *Provider {
				p, err := open(dir, o)
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { _ = p.Close() })
				return p
			}
			p, r := opened(&Options{}), opened(&Options{})
			q := opened(&Options{Observer: core.ObserverFunc(func(ctx context.Context, ev core.Event) {
				if ev.Type != core.EventWaiting {
					return
				}
				h, err := r.NewRWLock("a").TryAcquireRead(ctx)
				if err == nil {
					_ = h.Release(ctx)
				}
				passed <- err
			})})
			h := acquire(t, core.Reader(p.NewRWLock("a")))
			got := make(chan core.Handle, 1)
			go func() {
				h, err := q.NewRWLock("a").AcquireWrite(context.Background())
				if err != nil {
					t.Error(err)
				}
				got <- h
			}()
			if err := <-passed; !errors.Is(err, core.ErrNotAcquired) {
				t.Errorf("a reader that came after a writer had begun to wait: %v", err)
			}
			release(t, h)
			release(t, <-got)
		})
	}
}

// Without events, waiters poll and are served.
func TestPolling(t *testing.T) {
	dir := t.TempDir()
	rec := new(recorder)
	p := provider(t, dir, nil)
	q := provider(t, dir, &Options{Polling: true, PollInterval: 2 * time.Millisecond, Observer: rec})
	for range 5 {
		h := acquire(t, p.NewLock("a"))
		got := waitAsync(t, p, q.NewLock("a"), core.KindLock)
		release(t, h)
		release(t, granted(t, got))
	}
	if rec.count(core.EventDegraded) > 0 {
		t.Error("polling was requested, and is reported as degraded")
	}
}

// A process that acquires again right after each release does not starve another.
func TestReacquiringDoesNotStarveOthers(t *testing.T) {
	for _, kind := range kinds {
		t.Run(string(kind), func(t *testing.T) {
			dir := t.TempDir()
			var rounds, before atomic.Int64
			greedy, modest := provider(t, dir, nil), provider(t, dir, &Options{Observer: core.ObserverFunc(func(_ context.Context, ev core.Event) {
				if ev.Type == core.EventWaiting { // It is queued.
					before.Store(rounds.Load())
				}
			})})
			ctx, stop := context.WithCancel(t.Context())
			var all sync.WaitGroup
			all.Go(func() {
				for l := of(greedy, kind); ; rounds.Add(1) {
					h, err := l.Acquire(ctx)
					if err != nil {
						return
					}
					time.Sleep(time.Millisecond)
					_ = h.Release(t.Context())
				}
			})
			for range 20 {
				before.Store(rounds.Load())
				h := acquire(t, of(modest, kind))
				if n := rounds.Load() - before.Load(); n > 20 {
					t.Errorf("the other process got in %d times before", n)
				}
				release(t, h)
			}
			stop()
			all.Wait()
		})
	}
}

// The gated flag of a dead waiter blocks nobody.
func TestDeadWaiterIsOvertaken(t *testing.T) {
	for _, kind := range kinds {
		t.Run(string(kind), func(t *testing.T) {
			dir := t.TempDir()
			p := provider(t, dir, nil)
			release(t, acquire(t, of(p, kind)))
			main, err := p.store.Files.Get(lockdir.NewObject(kind, "a").Main, "a")
			if err != nil {
				t.Fatal(err)
			}
			defer p.store.Files.Put(main)
			setFlag := func() { main.Access(func() { main.Page.Store(lockfile.AtGated, 1) }) }
			setFlag()
			release(t, try(t, of(p, kind)))
			if gated(main) {
				t.Error("the flag of the dead waiter is still set")
			}
			if kind == core.KindRWLock {
				setFlag()
				release(t, try(t, core.Reader(p.NewRWLock("a"))))
			}
		})
	}
}

func gated(main *lockfile.File) (on bool) {
	main.Access(func() { on = main.Page.Load(lockfile.AtGated) == 1 })
	return on
}

// filesInUse returns how many files of the provider have references.
func filesInUse(p *Provider) int {
	used := p.store.Files.InUse()
	for _, lf := range used {
		p.store.Files.Put(lf)
	}
	return len(used)
}

// A cancelled wait leaves nothing: no entry at the gate, no file in use.
func TestCancelledWaitLeavesNothing(t *testing.T) {
	for _, kind := range kinds {
		t.Run(string(kind), func(t *testing.T) {
			dir, rec := t.TempDir(), new(recorder)
			p, q := provider(t, dir, nil), provider(t, dir, &Options{Observer: rec})
			h := acquire(t, of(p, kind))
			for i := range 20 {
				ctx, cancel := context.WithCancel(t.Context())
				done := make(chan error)
				go func() {
					_, err := of(q, kind).Acquire(ctx)
					done <- err
				}()
				eventually(t, "the wait has begun", func() bool { return rec.count(core.EventWaiting) > i })
				time.Sleep(rand.N(time.Millisecond)) // It ends at the gate, or on the way there.
				cancel()
				if err := <-done; !errors.Is(err, core.ErrNotAcquired) || !errors.Is(err, context.Canceled) {
					t.Fatal(err)
				}
			}
			eventually(t, "no file is in use", func() bool { return filesInUse(q) == 0 })
			st, err := p.Inspect(t.Context(), "a")
			if err != nil || len(st) != 1 || len(st[0].Waiters) > 0 {
				t.Errorf("Inspect returns %+v, %v", st, err)
			}
			release(t, h)
			release(t, try(t, of(q, kind)))
		})
	}
}

// A thousand waiters need no threads, and return when they are cancelled.
func TestThousandWaiters(t *testing.T) {
	n := 1000
	if runtime.GOOS == "windows" {
		n = 100 // They poll, and more would leave them no time to queue.
	}
	dir := t.TempDir()
	p, q := provider(t, dir, &Options{IdleFiles: 4 * n}), provider(t, dir, &Options{IdleFiles: 4 * n})
	for i := range n {
		h := try(t, p.NewLock(fmt.Sprint(i)))
		defer func() { _ = h.Release(context.Background()) }()
	}
	before := threads()
	ctx, cancel := context.WithCancel(t.Context())
	var waiting, all sync.WaitGroup
	for i := range n {
		waiting.Add(1)
		all.Go(func() {
			waiting.Done()
			if _, err := q.NewLock(fmt.Sprint(i)).Acquire(ctx); !errors.Is(err, context.Canceled) {
				t.Error(err)
			}
		})
	}
	waiting.Wait()
	eventually(t, "all waiters have their gates", func() bool { return filesInUse(q) >= 2*n })
	if grown := threads() - before; grown > 20 {
		t.Errorf("the waiters need %d threads", grown)
	}
	cancel()
	all.Wait()
}

// threads returns how many threads this process has, where that is known.
func threads() int {
	b, _ := os.ReadFile("/proc/self/status")
	_, b2, _ := strings.Cut(string(b), "Threads:")
	var n int
	_, _ = fmt.Sscan(b2, &n)
	return n
}

// The kernel frees the lock of a process that is killed, and whoever
// waits is woken.
func TestKilledHolder(t *testing.T) {
	dir := t.TempDir()
	p := provider(t, dir, nil)
	for range 5 {
		child := exec.Command(os.Args[0])
		child.Env = append(os.Environ(), "DISTLOCK_FILE_HOLD="+dir)
		out, err := child.StdoutPipe()
		if err != nil {
			t.Fatal(err)
		}
		if err := child.Start(); err != nil {
			t.Fatal(err)
		}
		if _, err := out.Read(make([]byte, 1)); err != nil {
			t.Fatal(err)
		}
		st, err := p.Inspect(t.Context(), "a")
		if err != nil || len(st) != 1 || st[0].Holders[0].Owner.PID != child.Process.Pid {
			t.Fatalf("Inspect returns %+v, %v", st, err)
		}
		got := waitAsync(t, p, p.NewLock("a"), core.KindLock)
		if err := child.Process.Kill(); err != nil {
			t.Fatal(err)
		}
		h := granted(t, got)
		_ = child.Wait()
		release(t, h)
	}
}

// holdForever is the process that [TestKilledHolder] and [TestKilledWaiterLeavesItsTicket]
// kill.
func holdForever(dir string, kind core.Kind) {
	p, err := New(dir, nil)
	if err != nil {
		panic(err)
	}
	h, err := of(p, kind).Acquire(context.Background())
	if err != nil {
		panic(err)
	}
	core.Keep(h)
	_, _ = os.Stdout.WriteString("!")
	select {}
}

// Processes that use different limits get an event, and never hold more permits than the
// largest limit.
func TestLimitsDiffer(t *testing.T) {
	dir, rec := t.TempDir(), new(recorder)
	p, q := provider(t, dir, nil), provider(t, dir, &Options{Observer: rec})
	small, large := p.NewSemaphore("a", 2), q.NewSemaphore("a", 3)
	held := []core.Handle{try(t, small), try(t, small)}
	busy(t, small)
	held = append(held, try(t, large))
	busy(t, large)
	if n := rec.count(core.EventLimitMismatch); n != 1 {
		t.Errorf("the observer got %d events", n)
	}
	st, err := p.Inspect(t.Context(), "a")
	if err != nil || len(st) != 1 || len(st[0].Holders) != 3 || st[0].Limit != 3 {
		t.Errorf("Inspect returns %+v, %v", st, err)
	}
	for _, h := range held {
		release(t, h)
	}
}

// A process of the first release does not write its limit at the gate. Nobody bypasses it,
// and the limit of an earlier waiter is ignored.
func TestOldWaiterIsNotBypassed(t *testing.T) {
	dir := t.TempDir()
	p, q, r := provider(t, dir, nil), provider(t, dir, nil), provider(t, dir, nil)
	held := []core.Handle{try(t, p.NewSemaphore("a", 2)), try(t, p.NewSemaphore("a", 2))}
	got := waitAsync(t, p, q.NewSemaphore("a", 2), core.KindSemaphore)
	main, err := p.store.Files.Get(lockdir.NewObject(core.KindSemaphore, "a").Main, "a")
	if err != nil {
		t.Fatal(err)
	}
	defer p.store.Files.Put(main)
	eventually(t, "the waiter has set the flag", func() bool { return gated(main) })
	release(t, try(t, r.NewSemaphore("a", 3)))
	since := lockfile.EntryAt(0) + lockfile.EntrySince
	main.Access(func() { main.Page.Store(since, main.Page.Load(since)+1) })
	busy(t, r.NewSemaphore("a", 3))
	for _, h := range held {
		release(t, h)
	}
	release(t, granted(t, got))
}
