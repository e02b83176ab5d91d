package driver

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
)

// countHolds checks the links of Engine.holds, and returns its length.
func (e *Engine) countHolds(t *testing.T) (n int) {
	t.Helper()
	e.mu.Lock()
	defer e.mu.Unlock()
	var prev *hold
	for h := e.holds.first; h != nil; prev, h = h, h.entry.next {
		if h.entry.prev != prev {
			t.Fatal("the list of holds is broken")
		}
		if n++; n > 1000 {
			t.Fatal("the list of holds has a cycle")
		}
	}
	return n
}

func TestEngineListsItsHolds(t *testing.T) {
	for _, order := range [][]int{{0, 1, 2, 3, 4}, {4, 3, 2, 1, 0}, {2, 1, 3, 0, 4}, {0, 4, 2, 1, 3}} {
		synctest.Test(t, func(t *testing.T) {
			f := &fakeBackend{}
			e := f.engine(t, nil)
			var handles []core.Handle
			for _, name := range []string{"a", "b", "c", "d", "e"} {
				handles = append(handles, acquire(t, f.lock(e, name)))
			}
			for left := len(order); left > 2; left-- {
				handles[order[len(order)-left]].Release(t.Context())
				if n := e.countHolds(t); n != left-1 {
					t.Fatalf("%d holds are known, want %d", n, left-1)
				}
			}
			e.Close()
			if n := e.countHolds(t); n != 0 {
				t.Errorf("%d holds are known after Close", n)
			}
			for i, at := range order {
				if err := handles[at].Err(); errors.Is(err, core.ErrLost) != (i >= 3) {
					t.Errorf("hold %d: %v", at, err)
				}
			}
		})
	}
}

// A bareClaim hides the optional methods of a fakeClaim.
type bareClaim struct{ *fakeClaim }

func (b bareClaim) Lease()   {}
func (b bareClaim) Watch()   {}
func (b bareClaim) Succeed() {}

type bareClaimer struct{ fakeClaimer }

func (c bareClaimer) Claim(ctx context.Context) (Claim, error) {
	claim, err := c.fakeClaimer.Claim(ctx)
	if err != nil {
		return nil, err
	}
	return bareClaim{claim.(*fakeClaim)}, nil
}

func TestClaimWithoutOptionalMethods(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{}
		e := f.engine(t, func(c *Config) { c.LocalHandoff = Handoff{Count: 10, For: time.Hour} })
		l := e.NewLock("a", bareClaimer{fakeClaimer{f, "a"}})
		h := acquire(t, l)
		next := make(chan core.Handle)
		go func() { next <- acquire(t, l) }()
		synctest.Wait()
		h.Release(t.Context())
		(<-next).Release(t.Context())

		plain := f.engine(t, func(c *Config) { c.Lease, c.Renewer = 0, nil })
		h = acquire(t, f.lock(plain, "b"))
		time.Sleep(time.Hour)
		if err := h.Err(); err != nil {
			t.Errorf("a provider without leases lost a hold: %v", err)
		}
	})
}

// A lostDuringLeaseClaim loses its hold while the engine calls Lease.
type lostDuringLeaseClaim struct {
	*fakeClaim
	engine *Engine
}

func (d lostDuringLeaseClaim) Lease() (time.Time, time.Duration) {
	d.engine.holds.first.lose(errDown)
	return d.fakeClaim.Lease()
}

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

func TestAHoldThatIsLostAsItBeginsIsNotRenewed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{}
		e := f.engine(t, nil)
		if _, err := e.NewLock("a", lostDuringLeaseClaimer{fakeClaimer{f, "a"}, e}).TryAcquire(t.Context()); !errors.Is(err, core.ErrUnavailable) {
			t.Errorf("Acquire: %v, want ErrUnavailable", err)
		}
		time.Sleep(10 * leaseDuration)
		if at := f.renewals(time.Now()); len(at) != 0 {
			t.Errorf("%d renewals were sent for a hold that never began", len(at))
		}
	})
}

// An acquire that succeeds while a later one still waits must leave no trace of either list in the other.
func TestActivityAfterTheReleaseOfAHoldThatHadWaited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{}
		e := f.engine(t, nil)
		l := f.lock(e, "a")
		first := acquire(t, l)
		granted := make(chan core.Handle)
		for range 2 {
			go func() { granted <- acquire(t, l) }()
			synctest.Wait()
		}
		first.Release(t.Context())
		for waiters := 1; waiters >= 0; waiters-- {
			h := <-granted
			if got := e.Activity(); len(got.Holds) != 1 || len(got.Waits) != waiters {
				t.Errorf("%d holds and %d waits, want 1 and %d", len(got.Holds), len(got.Waits), waiters)
			}
			h.Release(t.Context())
		}
	})
}
