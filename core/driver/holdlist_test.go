package driver

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
)

// countHolds checks the links of Engine.holds, and returns its length.
func (e *Engine) countHolds(t *testing.T) (n int) {
	t.Helper()
	const moreThanAnyTestHolds = 1000
	e.mu.Lock()
	defer e.mu.Unlock()
	var prev *hold
	for h := e.holds.first; h != nil; h = h.entry.next {
		if h.entry.prev != prev {
			t.Fatal("the list of holds is broken")
		}
		prev = h
		n++
		if n > moreThanAnyTestHolds {
			t.Fatal("the list of holds has a cycle")
		}
	}
	return n
}

// The engine keeps its held locks in a linked list, so that Close can end them. The list stays intact whether locks
// are released from its ends or from its middle, and Close ends exactly those that remain.
func TestEngineListsItsHolds(t *testing.T) {
	names := []string{"a", "b", "c", "d", "e"}
	for _, released := range [][]string{{"a", "b", "c"}, {"e", "d", "c"}, {"c", "b", "d"}, {"a", "e", "c"}} {
		synctest.Test(t, func(t *testing.T) {
			f := &fakeBackend{}
			e := f.defaultEngine(t)
			handles := map[string]core.Handle{}
			for _, name := range names {
				handles[name] = acquire(t, f.lock(e, name))
			}

			remaining := len(names)
			for _, name := range released {
				handles[name].Release(t.Context())
				remaining--
				wantSame(t, "the length of the list after the release of "+name, e.countHolds(t), remaining)
			}

			e.Close()
			wantSame(t, "the length of the list after Close", e.countHolds(t), 0)
			for name, h := range handles {
				wantLost := !slices.Contains(released, name)
				if err := h.Err(); errors.Is(err, core.ErrLost) != wantLost {
					t.Errorf("after releasing %v and Close, Err of %s is %v; want ErrLost: %v", released, name, err, wantLost)
				}
			}
		})
	}
}

// A bareClaim hides the optional methods of a fakeClaim, by methods of the same names that fit no interface.
type bareClaim struct{ *fakeClaim }

func (b bareClaim) Lease()   {}
func (b bareClaim) Watch()   {}
func (b bareClaim) Succeed() {}

// A bareClaimer grants claims that have only the required methods.
type bareClaimer struct{ fakeClaimer }

func (c bareClaimer) Claim(ctx context.Context) (Claim, error) {
	claim, err := c.fakeClaimer.Claim(ctx)
	if err != nil {
		return nil, err
	}
	return bareClaim{claim.(*fakeClaim)}, nil
}

// Config.LocalHandoff lets a release pass the lock directly to a waiter in the same process, if the backend supports that.
// A backend with only the required methods does not, and its waiter must still get the lock, by an ordinary acquire.
func TestClaimWithoutOptionalMethods(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{}
		e := f.engine(t, func(c *Config) { c.LocalHandoff = Handoff{Count: 10, For: time.Hour} }) // generous limits
		// The grants of a bareClaimer have none of the optional methods.
		l := e.NewLock("a", bareClaimer{fakeClaimer{f, "a"}})
		first := acquire(t, l)
		granted := make(chan core.Handle)
		go func() { granted <- acquire(t, l) }()
		synctest.Wait()

		first.Release(t.Context())
		second := <-granted // The test fails with a deadlock if the waiter never gets the lock.
		second.Release(t.Context())
	})
}

// An engine that is configured without leases lets no lock expire, even if the backend's grant names a lease.
func TestEngineWithoutLeasesLosesNoHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{}
		e := f.engine(t, func(c *Config) {
			c.Lease = 0
			c.Renewer = nil
		})
		h := acquire(t, f.lock(e, "a"))
		time.Sleep(time.Hour) // far longer than the lease that the fake backend names
		wantSame(t, "Err after an hour", h.Err(), nil)
	})
}

// A lostDuringLeaseClaim marks its lock as lost when the engine calls Lease, which the engine does just after the
// grant to schedule the renewals.
type lostDuringLeaseClaim struct {
	*fakeClaim
	engine *Engine
}

func (d lostDuringLeaseClaim) Lease() (time.Time, time.Duration) {
	d.engine.holds.first.lose(errDown)
	return d.fakeClaim.Lease()
}

// A lostDuringLeaseClaimer grants claims of the type lostDuringLeaseClaim.
type lostDuringLeaseClaimer struct {
	fakeClaimer
	engine *Engine
}

func (c lostDuringLeaseClaimer) Claim(ctx context.Context) (Claim, error) {
	claim, err := c.fakeClaimer.Claim(ctx)
	if err != nil {
		return nil, err
	}
	return lostDuringLeaseClaim{claim.(*fakeClaim), c.engine}, nil
}

// A lock may be lost just after its grant, while the engine is setting up its renewals. The acquire then fails with
// ErrUnavailable, because ErrLost is for callers that have had the lock, and no renewal is ever sent. The claimer of
// this test causes a loss at exactly that moment.
func TestAHoldThatIsLostAsItBeginsIsNotRenewed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{}
		e := f.defaultEngine(t)
		l := e.NewLock("a", lostDuringLeaseClaimer{fakeClaimer: fakeClaimer{f, "a"}, engine: e})
		start := time.Now()
		if _, err := l.TryAcquire(t.Context()); !errors.Is(err, core.ErrUnavailable) {
			t.Errorf("TryAcquire: %v, want ErrUnavailable", err)
		}
		time.Sleep(10 * leaseDuration)
		if at := f.renewals(start); len(at) != 0 {
			t.Errorf("renewals were sent after %v, want none", at)
		}
	})
}

// Activity lists who holds a lock and who waits for it. As the lock passes along a queue of waiters, each moves from
// the waits to the holds, and disappears with its release.
func TestActivityAfterTheReleaseOfAHoldThatHadWaited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const waiters = 2
		f := &fakeBackend{}
		e := f.defaultEngine(t)
		l := f.lock(e, "a")
		first := acquire(t, l)
		granted := make(chan core.Handle)
		for range waiters {
			go func() { granted <- acquire(t, l) }()
			synctest.Wait()
		}

		first.Release(t.Context())
		for served := 1; served <= waiters; served++ {
			h := <-granted
			if got := e.Activity(); len(got.Holds) != 1 || len(got.Waits) != waiters-served {
				t.Errorf("%d holds and %d waits, want 1 and %d", len(got.Holds), len(got.Waits), waiters-served)
			}
			h.Release(t.Context())
		}
	})
}
