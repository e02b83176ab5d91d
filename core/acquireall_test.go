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
	p := open(t, nil)
	calls := &callLog{} // gets "+a" for an acquire of a, and "-a" for a release
	logged := func(as string, l core.Lock) core.Lock { return loggedLock{Lock: l, callLog: calls, as: as} }
	locks := []core.Lock{
		logged("c", p.NewLock("c")),
		logged("b/semaphore", p.NewSemaphore("b", 2)),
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

	// The second Release does nothing.
	if err := h.Release(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := h.Release(t.Context()); err != nil {
		t.Errorf("the second Release returned %v", err)
	}
	slices.Sort(calls.lines[len(locks):]) // They are released concurrently.
	want := "+a +b/lock +b/rwlock +b/semaphore +c -a -b/lock -b/rwlock -b/semaphore -c"
	if got := strings.Join(calls.lines, " "); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
	if !errors.Is(h.Err(), core.ErrReleased) {
		t.Errorf("Err is %v, want ErrReleased", h.Err())
	}
}

// The handle of AcquireAll lists a member for each lock, sorted by name. Only the members have fencing tokens, and the
// name of the whole joins their names.
func TestAcquireAllListsItsMembers(t *testing.T) {
	p := open(t, nil)
	h, err := core.AcquireAll(t.Context(), p.NewLock("c"), p.NewSemaphore("b", 2), p.NewLock("a"), core.Reader(p.NewRWLock("b")), p.NewLock("b"))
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
// later ones.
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
			const acquires = 3                                         // of a, b and c
			slices.Sort(calls.lines[min(acquires, len(calls.lines)):]) // The releases are concurrent.
			if got, want := strings.Join(calls.lines, " "), "+a +b no c -a -b"; got != want {
				t.Errorf("%s made the calls %q, want %q", name, got, want)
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

// A caller that wants two permits has got one, and waits for the other. An operator breaks the permit that it has, and
// a rival gets that permit. The wait ends with the loss, and does not last until the deadline.
func TestPermitsStopWaitingWhenAPermitIsLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := open(t, nil)
		s := p.NewSemaphore("a", 2)
		holdUntilTestEnds(t, s) // Somebody else has one of the two permits.

		// Permits acquires one permit at a time. The rival queues between the caller's two acquires, so the broken permit
		// goes to the rival. Otherwise it would go to the caller, and end the wait anyway.
		rival := func() {
			go func() {
				if h, err := s.Acquire(t.Context()); err == nil {
					core.Keep(h)
				}
			}()
			synctest.Wait()
		}

		// The operator acts while the caller waits.
		time.AfterFunc(time.Second, func() {
			all, err := p.Inspect(t.Context(), "a")
			if err != nil || len(all) != 1 || len(all[0].Holders) != 2 {
				t.Errorf("Inspect returned %+v, %v; want one semaphore with two holders", all, err)
				return
			}
			// The caller's permit is the later one, so it has the greater token.
			last := slices.MaxFunc(all[0].Holders, func(a, b core.Holder) int { return cmp.Compare(a.Token, b.Token) })
			if n, err := p.BreakHolds(t.Context(), core.KindSemaphore, "a", last); n != 1 || err != nil {
				t.Errorf("BreakHolds returned %d, %v; want 1, nil", n, err)
			}
		})

		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		contested := &contestedSemaphore{Semaphore: s, rival: rival} // It calls rival before its second Acquire.
		h, err := core.Permits(contested, 2).Acquire(ctx)
		if h != nil || ctx.Err() != nil || !errors.Is(err, core.ErrLost) {
			t.Errorf("Acquire returned %v, %v; want ErrLost before the deadline", h, err)
		}
	})
}

// A contestedSemaphore calls rival between its first and its second Acquire.
type contestedSemaphore struct {
	core.Semaphore
	rival func()
	asked atomic.Int32
}

func (s *contestedSemaphore) Gate() core.Lock { return s.Semaphore.(core.Gated).Gate() }

func (s *contestedSemaphore) Acquire(ctx context.Context) (core.Handle, error) {
	if s.asked.Add(1) == 2 {
		synctest.Wait()
		s.rival()
	}
	return s.Semaphore.Acquire(ctx)
}

// AcquireAll has got three locks when its wait for a fourth times out. The backend does not reply to releases, so each
// takes a whole release timeout. They run concurrently, so the caller waits for one timeout and not for three.
func TestAcquireAllReleasesConcurrently(t *testing.T) {
	const deadline = time.Second
	const releaseTimeout = 5 * time.Second // after which a slowReleaseLock gives up, as a provider does by default
	synctest.Test(t, func(t *testing.T) {
		p := open(t, nil)
		holdUntilTestEnds(t, p.NewLock("z"))
		ctx, cancel := context.WithTimeout(t.Context(), deadline)
		defer cancel()
		start := time.Now()
		_, err := core.AcquireAll(ctx, slowReleaseLock{p.NewLock("a")}, slowReleaseLock{p.NewLock("b")}, slowReleaseLock{p.NewLock("c")}, p.NewLock("z"))
		if took := time.Since(start); took != deadline+releaseTimeout || !errors.Is(err, core.ErrNotAcquired) {
			t.Errorf("AcquireAll returned %v after %v; want ErrNotAcquired after %v", err, took, deadline+releaseTimeout)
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
	p, q := open(t, nil), open(t, nil)
	wrapped := loggedLock{Lock: p.NewLock("a"), callLog: &callLog{}} // a wrapper that tells which lock it wraps
	anonymous := struct{ core.Lock }{p.NewLock("a")}                 // a wrapper that does not, so only its name is known
	for name, locks := range map[string][]core.Lock{
		"none":                             {},
		"nil":                              {p.NewLock("a"), nil},
		"twice":                            {p.NewLock("a"), p.NewLock("b"), p.NewLock("a")},
		"decorated":                        {p.NewLock("a"), wrapped},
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

	// Locks of different kinds or providers are different locks, even with one name.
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

// Locks with the same name, kind and provider have the same identity, and no others do.
func TestIdentity(t *testing.T) {
	server := memory.NewServer()
	p, q := open(t, &memory.Options{Server: server}), open(t, &memory.Options{Server: server})
	id := func(l core.Lock) core.Identity { return l.(core.Identified).Identity() }
	same := id(p.NewLock("a"))
	for name, other := range map[string]core.Identity{
		"name": id(p.NewLock("b")), "kind": id(p.NewSemaphore("a", 1)), "provider": id(q.NewLock("a")),
	} {
		if other == same {
			t.Errorf("locks of another %s have the same identity", name)
		}
	}
	if id(p.NewLock("a")) != same || same.Backend != "memory" || same.Kind != core.KindLock || same.Name != "a" {
		t.Errorf("the identity is %+v, want the same for each lock a of this memory provider", same)
	}
}

// AcquireAll needs at most one goroutine per lock, even for thousands of locks.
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
