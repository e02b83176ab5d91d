package core_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

func TestAcquireAllAcquiresInOrder(t *testing.T) {
	p := open(t, nil)
	d := &callLog{}
	logged := func(as string, l core.Lock) core.Lock { return loggedLock{Lock: l, callLog: d, as: as} }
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
	if h.Token() != 0 || h.Name() != "a+b+b+b+c" {
		t.Errorf("the composite has the token %d and the name %q", h.Token(), h.Name())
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
		t.Errorf("the members are %q", names)
	}
	if err := h.Release(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := h.Release(t.Context()); err != nil {
		t.Errorf("the second Release returned %v", err)
	}
	slices.Sort(d.lines[5:]) // They are released concurrently.
	want := "+a +b/lock +b/rwlock +b/semaphore +c -a -b/lock -b/rwlock -b/semaphore -c"
	if got := strings.Join(d.lines, " "); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
	if !errors.Is(h.Err(), core.ErrReleased) {
		t.Errorf("Err is %v", h.Err())
	}
}

func TestAcquireAllReleasesOnFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := open(t, nil)
		if _, err := p.NewLock("c").Acquire(t.Context()); err != nil {
			t.Fatal(err)
		}
		for name, acquire := range map[string]func(context.Context, ...core.Lock) (core.Handle, error){
			"AcquireAll": core.AcquireAll, "TryAcquireAll": core.TryAcquireAll,
		} {
			d := &callLog{}
			var locks []core.Lock
			for _, n := range []string{"d", "c", "b", "a"} {
				locks = append(locks, loggedLock{Lock: p.NewLock(n), callLog: d, as: n})
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			h, err := acquire(ctx, locks...)
			if h != nil || !errors.Is(err, core.ErrNotAcquired) {
				t.Errorf("%s returned %v, %v", name, h, err)
			}
			slices.Sort(d.lines[min(3, len(d.lines)):]) // They are released concurrently.
			if got := strings.Join(d.lines, " "); got != "+a +b no c -a -b" {
				t.Errorf("%s: %s", name, got)
			}
		}
	})
}

// AcquireAll fails if a member is lost while it acquires another member.
func TestAcquireAllFailsIfAMemberIsLost(t *testing.T) {
	p := open(t, nil)
	h, err := core.AcquireAll(t.Context(), p.NewLock("a"), hookLock{p.NewLock("b"), func() { lose(t, p, "a") }})
	if h != nil || !errors.Is(err, core.ErrLost) {
		t.Errorf("AcquireAll returned %v, %v", h, err)
	}
	if !isFree(t, p.NewLock("b")) {
		t.Error("the other lock is still held")
	}
}

// The loss of a member ends the wait for the other members at once.
func TestAcquireAllStopsWaitingWhenAMemberIsLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := open(t, nil)
		if _, err := p.NewLock("z").Acquire(t.Context()); err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(time.Second, func() { lose(t, p, "a") })
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		start := time.Now()
		h, err := core.AcquireAll(ctx, p.NewLock("a"), p.NewLock("b"), p.NewLock("z"))
		if took := time.Since(start); h != nil || took != time.Second || !errors.Is(err, core.ErrLost) {
			t.Errorf("AcquireAll returned %v, %v after %v; want the loss, when it came", h, err, took)
		}
		if !isFree(t, p.NewLock("b")) {
			t.Error("the other lock is still held")
		}
	})
}

// The loss of a collected permit, which another waiter then gets, ends the wait for the others.
func TestPermitsStopWaitingWhenAPermitIsLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := open(t, nil)
		s := p.NewSemaphore("a", 2)
		if _, err := s.Acquire(t.Context()); err != nil {
			t.Fatal(err)
		}
		rival := func() {
			go func() { _, _ = s.Acquire(t.Context()) }()
			synctest.Wait()
		}
		time.AfterFunc(time.Second, func() {
			all, err := p.Inspect(t.Context(), "a")
			if err != nil || len(all) != 1 || len(all[0].Holders) != 2 {
				t.Errorf("Inspect: %+v, %v", all, err)
				return
			}
			last := slices.MaxFunc(all[0].Holders, func(a, b core.Holder) int { return cmp.Compare(a.Token, b.Token) })
			if n, err := p.BreakHolds(t.Context(), core.KindSemaphore, "a", last); n != 1 || err != nil {
				t.Errorf("BreakHolds: %d, %v", n, err)
			}
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		h, err := core.Permits(&contestedSemaphore{Semaphore: s, rival: rival}, 2).Acquire(ctx)
		if h != nil || ctx.Err() != nil || !errors.Is(err, core.ErrLost) {
			t.Errorf("Acquire returned %v, %v; want the loss, when it came", h, err)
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

// After its context has ended, AcquireAll releases its members within one release timeout, not
// one for each member.
func TestAcquireAllReleasesConcurrently(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := open(t, nil)
		if _, err := p.NewLock("z").Acquire(t.Context()); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		start := time.Now()
		_, err := core.AcquireAll(ctx, slowReleaseLock{p.NewLock("a")}, slowReleaseLock{p.NewLock("b")}, slowReleaseLock{p.NewLock("c")}, p.NewLock("z"))
		if took := time.Since(start); took != time.Second+releaseTimeout || !errors.Is(err, core.ErrNotAcquired) {
			t.Errorf("AcquireAll returned %v after %v; want one release timeout after its deadline", err, took)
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

func TestAcquireAllReleasesTheOthersOnAPanic(t *testing.T) {
	p := open(t, nil)
	func() {
		defer func() { _ = recover() }()
		_, _ = core.AcquireAll(t.Context(), p.NewLock("a"), panickingLock{p.NewLock("b")})
	}()
	if !isFree(t, p.NewLock("a")) {
		t.Error("a lock stays held because another one panicked")
	}
}

type panickingLock struct{ core.Lock }

func (panickingLock) Acquire(context.Context) (core.Handle, error) { panic("boom") }

func TestAcquireAllRejectsInvalidArguments(t *testing.T) {
	p, q := open(t, nil), open(t, nil)
	same := loggedLock{Lock: p.NewLock("a"), callLog: &callLog{}}
	anonymous := struct{ core.Lock }{p.NewLock("a")}
	for name, locks := range map[string][]core.Lock{
		"none":                             {},
		"nil":                              {p.NewLock("a"), nil},
		"twice":                            {p.NewLock("a"), p.NewLock("b"), p.NewLock("a")},
		"decorated":                        {p.NewLock("a"), same},
		"reader and writer":                {core.Reader(p.NewRWLock("a")), core.Writer(p.NewRWLock("a"))},
		"semaphores with different limits": {p.NewSemaphore("a", 2), p.NewSemaphore("a", 3)},
		"unidentified locks with one name": {anonymous, anonymous},
		"a negative number of permits":     {core.Permits(p.NewSemaphore("a", 2), -1), core.Permits(p.NewSemaphore("a", 2), 2)},
	} {
		h, err := core.AcquireAll(t.Context(), locks...)
		if !errors.Is(err, core.ErrInvalid) {
			t.Errorf("%s: AcquireAll returned %v", name, err)
		}
		if h != nil {
			_ = h.Release(t.Context())
		}
	}
	h, err := core.AcquireAll(t.Context(), p.NewLock("a"), q.NewLock("a"), p.NewSemaphore("a", 1), core.Reader(p.NewRWLock("a")))
	if err != nil {
		t.Fatalf("locks of one name and different kinds or providers: %v", err)
	}
	_ = h.Release(t.Context())
}

func TestCompositeIsLostWithAMember(t *testing.T) {
	p := open(t, nil)
	h, err := core.AcquireAll(t.Context(), p.NewLock("a"), p.NewLock("b"))
	if err != nil {
		t.Fatal(err)
	}
	lose(t, p, "b")
	<-h.Done()
	if !errors.Is(h.Err(), core.ErrLost) || !strings.Contains(h.Err().Error(), `"b"`) {
		t.Errorf("Err is %v; it must name the lock that was lost", h.Err())
	}
	if isFree(t, p.NewLock("a")) {
		t.Error("the other lock was released before the composite")
	}
	if err := h.Release(t.Context()); !errors.Is(err, core.ErrLost) {
		t.Errorf("Release returned %v", err)
	}
	if !isFree(t, p.NewLock("a")) {
		t.Error("the other lock is held after the release of the composite")
	}
}

// The clock of a member may know of a loss before any timer has run.
func TestCompositeErrAsksTheMembers(t *testing.T) {
	p := open(t, nil)
	stale := &staleHandle{}
	h, err := core.AcquireAll(t.Context(), p.NewLock("a"), staleLock{p.NewLock("b"), stale})
	if err != nil {
		t.Fatal(err)
	}
	if h.Err() != nil {
		t.Fatalf("Err is %v", h.Err())
	}
	stale.late = true
	if !errors.Is(h.Err(), core.ErrLost) {
		t.Errorf("Err is %v although a member is past its deadline", h.Err())
	}
	select {
	case <-h.Done():
	default:
		t.Error("Err reports the loss, but Done is open")
	}
	_ = h.Release(t.Context())
}

type staleLock struct {
	core.Lock
	h *staleHandle
}

func (l staleLock) Acquire(ctx context.Context) (h core.Handle, err error) {
	l.h.Handle, err = l.Lock.Acquire(ctx)
	return l.h, err
}

type staleHandle struct {
	core.Handle
	late bool
}

func (h *staleHandle) Err() error {
	if h.late {
		return core.ErrLost
	}
	return h.Handle.Err()
}

func TestCompositeReleaseContinuesAfterAFailure(t *testing.T) {
	p := open(t, nil)
	failure := errors.New("connection reset")
	h, err := core.AcquireAll(t.Context(), p.NewLock("a"), loggedLock{Lock: p.NewLock("b"), callLog: &callLog{}, release: failure}, p.NewLock("c"))
	if err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if err := h.Release(t.Context()); !errors.Is(err, failure) {
			t.Errorf("Release returned %v", err)
		}
	}
	for _, name := range []string{"a", "c"} {
		if !isFree(t, p.NewLock(name)) {
			t.Errorf("%s is still held: its release was skipped", name)
		}
	}
}

// Each Release of a composite waits until its own context ends, and at most one release timeout,
// however many members there are. The context of the first call is not used after that call has
// returned.
func TestCompositeReleaseReturnsWithItsContext(t *testing.T) {
	for _, test := range []struct{ first, after time.Duration }{{time.Second, time.Second}, {0, releaseTimeout}, {time.Hour, releaseTimeout}} {
		synctest.Test(t, func(t *testing.T) {
			p := open(t, nil)
			h, err := core.AcquireAll(t.Context(), slowReleaseLock{p.NewLock("a")}, slowReleaseLock{p.NewLock("b")}, slowReleaseLock{p.NewLock("c")})
			if err != nil {
				t.Fatal(err)
			}
			lose(t, p, "a")
			<-h.Done()
			start := time.Now()
			var callers sync.WaitGroup
			release := func(ctx context.Context, after time.Duration) {
				callers.Go(func() {
					err := h.Release(ctx)
					if took := time.Since(start); took != after || !errors.Is(err, context.DeadlineExceeded) || !errors.Is(err, core.ErrLost) {
						t.Errorf("Release returned %v after %v; want the deadline, and ErrLost, after %v", err, took, after)
					}
				})
				synctest.Wait()
			}
			first, cancel := context.WithTimeout(t.Context(), test.first)
			defer cancel()
			brief, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
			defer cancel()
			over, cancel := context.WithCancel(t.Context())
			cancel()
			release(first, test.after)
			release(brief, 10*time.Millisecond)
			release(over, test.after)
			release(context.Background(), test.after)
			callers.Wait()
			for _, name := range []string{"a", "b", "c"} {
				if !isFree(t, p.NewLock(name)) {
					t.Errorf("%s is held after the release", name)
				}
			}
		})
	}
}

// A slowReleaseLock simulates a backend that does not reply to a release, which then times out
// as it does with a real provider.
type slowReleaseLock struct{ core.Lock }

const releaseTimeout = 5 * time.Second

func (l slowReleaseLock) Acquire(ctx context.Context) (core.Handle, error) {
	h, err := l.Lock.Acquire(ctx)
	return slowReleaseHandle{h}, err
}

type slowReleaseHandle struct{ core.Handle }

func (h slowReleaseHandle) Release(ctx context.Context) error {
	if ctx.Err() != nil {
		ctx = context.WithoutCancel(ctx)
	}
	ctx, cancel := context.WithTimeout(ctx, releaseTimeout)
	defer cancel()
	<-ctx.Done()
	return errors.Join(ctx.Err(), h.Handle.Release(ctx))
}

// ctx limits the whole wait: the time spent on the first lock counts for the next.
func TestAcquireAllHasOneDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := open(t, nil)
		a, err := p.NewLock("a").Acquire(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if _, err := p.NewLock("b").Acquire(t.Context()); err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(3*time.Second, func() { _ = a.Release(context.Background()) })
		start := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		_, err = core.AcquireAll(ctx, p.NewLock("a"), p.NewLock("b"))
		if took := time.Since(start); took != 5*time.Second || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("AcquireAll returned %v after %v", err, took)
		}
		if !isFree(t, p.NewLock("a")) {
			t.Error("the first lock is held after AcquireAll has failed")
		}
	})
}

func TestReaderAndWriterAreSidesOfOneLock(t *testing.T) {
	p := open(t, nil)
	rw := p.NewRWLock("a")
	r, w := core.Reader(rw), core.Writer(rw)
	if r.Name() != "a" || w.Name() != "a" {
		t.Errorf("the sides are named %q and %q", r.Name(), w.Name())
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
		t.Errorf("the identity is %+v", same)
	}
}

// AcquireAll needs at most one goroutine per lock, even for thousands of locks.
func TestAcquireAllOfManyLocks(t *testing.T) {
	p := open(t, nil)
	const n = 2000
	locks := make([]core.Lock, n)
	for i := range locks {
		locks[i] = p.NewLock(fmt.Sprint(i))
	}
	before, most := runtime.NumGoroutine(), 0
	locks[n/2] = hookLock{locks[n/2], func() { most = runtime.NumGoroutine() }}
	h, err := core.AcquireAll(t.Context(), locks...)
	if err != nil {
		t.Fatal(err)
	}
	if most > before+n+50 {
		t.Errorf("%d goroutines watch %d locks while AcquireAll waits for the next", most-before, n)
	}
	if err := h.Release(t.Context()); err != nil {
		t.Fatal(err)
	}
}
