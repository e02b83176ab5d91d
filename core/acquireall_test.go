package core_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

// AcquireAll takes its locks in order of name and then of kind, whatever the order of its arguments, so that two
// callers cannot deadlock. It returns one handle, which releases each of them once.
func TestAcquireAllAcquiresInOrder(t *testing.T) {
	const permits = 2
	p := open(t, nil)
	calls := &callLog{} // gets "+a" for an acquire of a, and "-a" for a release
	logged := func(as string, l core.Lock) core.Lock { return loggedLock{Lock: l, callLog: calls, as: as} }
	locks := []core.Lock{
		logged("c", p.NewLock("c")),
		logged("b/semaphore", p.NewSemaphore("b", permits)),
		logged("a", p.NewLock("a")),
		logged("b/rwlock", core.Reader(p.NewRWLock("b"))),
		logged("b/lock", p.NewLock("b")),
	}
	given := slices.Clone(locks)
	h, err := core.AcquireAll(t.Context(), locks...)
	if err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(locks, given) {
		t.Error("AcquireAll has changed its argument")
	}
	wantAcquires := []string{"+a", "+b/lock", "+b/rwlock", "+b/semaphore", "+c"}
	if !slices.Equal(calls.lines, wantAcquires) {
		t.Errorf("AcquireAll made the calls %q, want %q", calls.lines, wantAcquires)
	}

	// The second Release does nothing.
	calls.lines = nil
	if err := h.Release(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := h.Release(t.Context()); err != nil {
		t.Errorf("the second Release returned %v", err)
	}
	slices.Sort(calls.lines) // The releases are concurrent, so they have no order.
	wantReleases := []string{"-a", "-b/lock", "-b/rwlock", "-b/semaphore", "-c"}
	if !slices.Equal(calls.lines, wantReleases) {
		t.Errorf("Release made the calls %q, want %q", calls.lines, wantReleases)
	}
	if !errors.Is(h.Err(), core.ErrReleased) {
		t.Errorf("Err is %v, want ErrReleased", h.Err())
	}
}

// The handle of AcquireAll lists a member for each lock, sorted by name. Only the members have fencing tokens, and the
// name of the whole joins their names.
func TestAcquireAllListsItsMembers(t *testing.T) {
	p := open(t, nil)
	h, err := core.AcquireAll(t.Context(),
		p.NewLock("c"),
		p.NewLock("a"),
		// Locks of three kinds share the name b, so the name of the whole has b three times.
		p.NewSemaphore("b", 2),
		core.Reader(p.NewRWLock("b")),
		p.NewLock("b"),
	)
	if err != nil {
		t.Fatal(err)
	}
	defer h.Release(t.Context())

	if h.Token() != 0 || h.Name() != "a+b+b+b+c" {
		t.Errorf("the composite has the token %d and the name %q, want 0 and a+b+b+b+c", h.Token(), h.Name())
	}
	members := h.(core.Composite).Handles()
	var names []string
	for _, m := range members {
		names = append(names, m.Name())
		if m.Token() == 0 {
			t.Errorf("the member %s has no token", m.Name())
		}
	}
	if strings.Join(names, "+") != h.Name() {
		t.Errorf("the members are %q, want those of %q", names, h.Name())
	}
}

// If one lock is held elsewhere, AcquireAll and TryAcquireAll release the locks that they have got, and do not try the
// later ones. They go in order of name, so they get a and b, fail at c, and never try d.
func TestAcquireAllReleasesOnFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := open(t, nil)
		holdUntilTestEnds(t, p.NewLock("c"))
		for name, acquire := range map[string]func(context.Context, ...core.Lock) (core.Handle, error){
			"AcquireAll": core.AcquireAll, "TryAcquireAll": core.TryAcquireAll,
		} {
			calls := &callLog{} // gets "+a" for an acquire of a, "no a" for a failed one, and "-a" for a release
			var locks []core.Lock
			for _, n := range []string{"d", "c", "b", "a"} {
				locks = append(locks, loggedLock{Lock: p.NewLock(n), callLog: calls, as: n})
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			h, err := acquire(ctx, locks...)
			if h != nil || !errors.Is(err, core.ErrNotAcquired) {
				t.Errorf("%s returned %v, %v; want ErrNotAcquired", name, h, err)
			}
			// The releases are concurrent, so either may come first.
			want := []string{"+a, +b, no c, -a, -b", "+a, +b, no c, -b, -a"}
			if got := strings.Join(calls.lines, ", "); !slices.Contains(want, got) {
				t.Errorf("%s made the calls %q, want one of %q", name, got, want)
			}
		}
	})
}

// AcquireAll fails if one of its locks is lost while it acquires another, and then releases the other lock.
func TestAcquireAllFailsIfAMemberIsLost(t *testing.T) {
	p := open(t, nil)
	b := hookLock{Lock: p.NewLock("b"), before: func() { lose(t, p, "a") }} // a is lost just before b is acquired.
	h, err := core.AcquireAll(t.Context(), p.NewLock("a"), b)
	if h != nil || !errors.Is(err, core.ErrLost) {
		t.Errorf("AcquireAll returned %v, %v; want ErrLost", h, err)
	}
	if !isFree(t, p.NewLock("b")) {
		t.Error("the other lock is still held")
	}
}

// AcquireAll has got a and b, and waits for z, which somebody else holds. The loss of a ends that wait at once.
func TestAcquireAllStopsWaitingWhenAMemberIsLost(t *testing.T) {
	const lostAfter = time.Second
	synctest.Test(t, func(t *testing.T) {
		p := open(t, nil)
		holdUntilTestEnds(t, p.NewLock("z"))
		time.AfterFunc(lostAfter, func() { lose(t, p, "a") })
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		start := time.Now()
		h, err := core.AcquireAll(ctx, p.NewLock("a"), p.NewLock("b"), p.NewLock("z"))
		if took := time.Since(start); h != nil || took != lostAfter || !errors.Is(err, core.ErrLost) {
			t.Errorf("AcquireAll returned %v, %v after %v; want ErrLost after %v", h, err, took, lostAfter)
		}
		if !isFree(t, p.NewLock("b")) {
			t.Error("the other lock is still held")
		}
	})
}

// Permits collects several permits of a semaphore, one Acquire at a time. If a permit that it has is lost while it waits
// for the next, the wait ends with ErrLost, and does not last until the deadline.
func TestPermitsStopWaitingWhenAPermitIsLost(t *testing.T) {
	const permits = 2
	synctest.Test(t, func(t *testing.T) {
		p := open(t, nil)
		s := p.NewSemaphore("a", permits)
		holdUntilTestEnds(t, s) // Somebody else has one permit, so the caller gets the other and then waits.

		// An operator breaks the caller's permit during that wait. A rival is first in the queue, and gets the permit.
		// Without a rival the permit would go back to the caller, and end the wait anyway.
		withRival := &contestedSemaphore{Semaphore: s, t: t}
		time.AfterFunc(time.Second, func() { breakNewerOfTwoPermits(t, p, "a") })

		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		h, err := core.Permits(withRival, permits).Acquire(ctx)
		if h != nil || ctx.Err() != nil || !errors.Is(err, core.ErrLost) {
			t.Errorf("Acquire returned %v, %v; want ErrLost before the deadline", h, err)
		}
	})
}

// breakNewerOfTwoPermits requires that the semaphore has two holders, and breaks the permit that was granted last.
func breakNewerOfTwoPermits(t *testing.T, p *memory.Provider, name string) {
	t.Helper()
	all, err := p.Inspect(t.Context(), name)
	if err != nil || len(all) != 1 || len(all[0].Holders) != 2 {
		t.Errorf("Inspect returned %+v, %v; want one semaphore with two holders", all, err)
		return
	}
	newer := slices.MaxFunc(all[0].Holders, func(a, b core.Holder) int { return cmp.Compare(a.Token, b.Token) })
	if n, err := p.BreakHolds(t.Context(), core.KindSemaphore, name, newer); n != 1 || err != nil {
		t.Errorf("BreakHolds returned %d, %v; want 1, nil", n, err)
	}
}

// A contestedSemaphore lets a rival join the queue just before its second Acquire. The rival keeps the permit that it gets.
type contestedSemaphore struct {
	core.Semaphore
	t     *testing.T
	asked atomic.Int32
}

func (s *contestedSemaphore) Gate() core.Lock { return s.Semaphore.(core.Gated).Gate() }

func (s *contestedSemaphore) Acquire(ctx context.Context) (core.Handle, error) {
	if s.asked.Add(1) == 2 {
		synctest.Wait()
		go func() {
			if h, err := s.Semaphore.Acquire(s.t.Context()); err == nil {
				core.Keep(h)
			}
		}()
		synctest.Wait() // The rival is in the queue.
	}
	return s.Semaphore.Acquire(ctx)
}

// AcquireAll has got three locks when its wait for a fourth times out. The backend does not reply to releases, so each
// takes a whole release timeout. They run concurrently, so the caller waits for one timeout and not for three.
func TestAcquireAllReleasesConcurrently(t *testing.T) {
	const deadline = time.Second
	const wantTook = deadline + slowReleaseTimeout // the wait for z, and one round of releases
	synctest.Test(t, func(t *testing.T) {
		p := open(t, nil)
		holdUntilTestEnds(t, p.NewLock("z"))
		ctx, cancel := context.WithTimeout(t.Context(), deadline)
		defer cancel()
		start := time.Now()
		_, err := core.AcquireAll(ctx, slowReleaseLock{p.NewLock("a")}, slowReleaseLock{p.NewLock("b")}, slowReleaseLock{p.NewLock("c")}, p.NewLock("z"))
		if took := time.Since(start); took != wantTook || !errors.Is(err, core.ErrNotAcquired) {
			t.Errorf("AcquireAll returned %v after %v; want ErrNotAcquired after %v", err, took, wantTook)
		}
	})
}

// A hookLock calls a function at the start of Acquire.
type hookLock struct {
	core.Lock
	before func()
}

func (l hookLock) Acquire(ctx context.Context) (core.Handle, error) {
	l.before()
	return l.Lock.Acquire(ctx)
}

// If the Acquire of one lock panics, as a user's wrapper may, AcquireAll releases the locks that it has got.
func TestAcquireAllReleasesTheOthersOnAPanic(t *testing.T) {
	p := open(t, nil)
	func() {
		defer func() {
			if recover() == nil {
				t.Error("the panic has not reached the caller")
			}
		}()
		_, _ = core.AcquireAll(t.Context(), p.NewLock("a"), panickingLock{p.NewLock("b")})
	}()
	if !isFree(t, p.NewLock("a")) {
		t.Error("a lock stays held because another one panicked")
	}
}

// A panickingLock panics in Acquire.
type panickingLock struct{ core.Lock }

func (panickingLock) Acquire(context.Context) (core.Handle, error) { panic("boom") }

// AcquireAll rejects an empty or invalid set, and a set that has one lock twice and would wait for itself.
func TestAcquireAllRejectsInvalidArguments(t *testing.T) {
	p := open(t, nil)
	wrapped := loggedLock{Lock: p.NewLock("a"), callLog: &callLog{}} // a wrapper that tells which lock it wraps
	anonymous := struct{ core.Lock }{p.NewLock("a")}                 // a wrapper that does not, so only its name is known
	for name, locks := range map[string][]core.Lock{
		"no locks":                         {},
		"a nil lock":                       {p.NewLock("a"), nil},
		"one lock twice":                   {p.NewLock("a"), p.NewLock("b"), p.NewLock("a")},
		"a lock and its wrapper":           {p.NewLock("a"), wrapped},
		"reader and writer":                {core.Reader(p.NewRWLock("a")), core.Writer(p.NewRWLock("a"))},
		"semaphores with different limits": {p.NewSemaphore("a", 2), p.NewSemaphore("a", 3)},
		"unidentified locks with one name": {anonymous, anonymous},
		"a negative number of permits":     {core.Permits(p.NewSemaphore("a", 2), -1), core.Permits(p.NewSemaphore("a", 2), 2)},
	} {
		h, err := core.AcquireAll(t.Context(), locks...)
		if !errors.Is(err, core.ErrInvalid) {
			t.Errorf("%s: AcquireAll returned %v, want ErrInvalid", name, err)
		}
		if h != nil {
			_ = h.Release(t.Context())
		}
	}
}

// Locks of different kinds or providers are different locks, even with one name. So AcquireAll does not reject them as
// duplicates.
func TestAcquireAllAcceptsDifferentLocksOfOneName(t *testing.T) {
	p := open(t, nil)
	q := open(t, nil)
	h, err := core.AcquireAll(t.Context(), p.NewLock("a"), q.NewLock("a"), p.NewSemaphore("a", 1), core.Reader(p.NewRWLock("a")))
	if err != nil {
		t.Fatalf("locks of one name and different kinds or providers: %v", err)
	}
	_ = h.Release(t.Context())
}

// The context limits the whole wait of AcquireAll: the time spent on the first lock counts for the next. Others hold
// both locks, and only the first becomes free.
func TestAcquireAllHasOneDeadline(t *testing.T) {
	const firstIsFreeAfter, deadline = 3 * time.Second, 5 * time.Second
	synctest.Test(t, func(t *testing.T) {
		p := open(t, nil)
		a, err := p.NewLock("a").Acquire(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		holdUntilTestEnds(t, p.NewLock("b"))
		time.AfterFunc(firstIsFreeAfter, func() { _ = a.Release(context.Background()) })
		start := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), deadline)
		defer cancel()
		_, err = core.AcquireAll(ctx, p.NewLock("a"), p.NewLock("b"))
		if took := time.Since(start); took != deadline || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("AcquireAll returned %v after %v, want DeadlineExceeded after %v", err, took, deadline)
		}
		if !isFree(t, p.NewLock("a")) {
			t.Error("the first lock is held after AcquireAll has failed")
		}
	})
}

// Reader and Writer turn one reader-writer lock into two ordinary locks, with its name and identity. Readers share the
// lock, and a writer excludes everybody.
func TestReaderAndWriterAreSidesOfOneLock(t *testing.T) {
	p := open(t, nil)
	rw := p.NewRWLock("a")
	r, w := core.Reader(rw), core.Writer(rw)
	if r.Name() != "a" || w.Name() != "a" {
		t.Errorf("the sides are named %q and %q, want a for both", r.Name(), w.Name())
	}
	if r.(core.Identified).Identity() != w.(core.Identified).Identity() {
		t.Error("the sides of one lock have different identities")
	}
	for _, acquire := range []func(context.Context) (core.Handle, error){r.Acquire, r.TryAcquire} {
		h, err := acquire(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if !isFree(t, r) || isFree(t, w) {
			t.Error("a reader must share with readers and exclude writers")
		}
		_ = h.Release(t.Context())
	}
	for _, acquire := range []func(context.Context) (core.Handle, error){w.Acquire, w.TryAcquire} {
		h, err := acquire(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if isFree(t, r) || isFree(t, w) {
			t.Error("a writer must exclude everybody")
		}
		_ = h.Release(t.Context())
	}
}

// AcquireAll finds duplicates by their Identity. Locks with the same name, kind and provider have the same identity, and
// no others do, even on the same server.
func TestIdentity(t *testing.T) {
	server := memory.NewServer()
	p, q := open(t, &memory.Options{Server: server}), open(t, &memory.Options{Server: server})
	id := func(l core.Lock) core.Identity { return l.(core.Identified).Identity() }
	first := id(p.NewLock("a"))
	for name, other := range map[string]core.Identity{
		"name": id(p.NewLock("b")), "kind": id(p.NewSemaphore("a", 1)), "provider": id(q.NewLock("a")),
	} {
		if other == first {
			t.Errorf("locks of another %s have the same identity", name)
		}
	}
	if second := id(p.NewLock("a")); second != first {
		t.Errorf("two values for one lock have the identities %+v and %+v, want the same", first, second)
	}
	if first.Backend != "memory" || first.Kind != core.KindLock || first.Name != "a" {
		t.Errorf("the identity is %+v, want that of the lock a of a memory provider", first)
	}
}

// While AcquireAll waits, it watches the locks that it has got for a loss. That takes at most one goroutine per lock, even
// for thousands of locks. The test counts the goroutines just before the last acquire, when the most locks are watched.
func TestAcquireAllOfManyLocks(t *testing.T) {
	p := open(t, nil)
	const n = 2000
	const slack = 50 // for goroutines of the runtime and of other tests
	locks := make([]core.Lock, n)
	for i := range locks {
		locks[i] = p.NewLock(fmt.Sprintf("%04d", i)) // The order of the names is that of the slice.
	}
	before := runtime.NumGoroutine()
	var atLastLock int
	locks[n-1] = hookLock{Lock: locks[n-1], before: func() { atLastLock = runtime.NumGoroutine() }}
	h, err := core.AcquireAll(t.Context(), locks...)
	if err != nil {
		t.Fatal(err)
	}
	if added := atLastLock - before; added > n+slack {
		t.Errorf("AcquireAll has started %d goroutines for %d locks, want at most %d", added, n, n+slack)
	}
	if err := h.Release(t.Context()); err != nil {
		t.Fatal(err)
	}
}
