package driver

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
)

// runHandoffs lets one goroutine take a lock, queues that many waiters of the same process behind it, and releases
// the lock at once. Each waiter then holds the lock for holdTime, and the test fails if that hold is lost. The
// results are the waiters' tokens and the number of releases that have reached the server.
func runHandoffs(t *testing.T, limit Handoff, waiters int, holdTime time.Duration) (tokens []uint64, serverReleases int) {
	t.Helper()
	f := &fakeBackend{}
	e := f.engine(t, func(c *Config) { c.LocalHandoff = limit })
	first := acquire(t, f.lock(e, "a"))
	var all sync.WaitGroup
	for range waiters {
		all.Go(func() {
			h := acquire(t, f.lock(e, "a"))
			time.Sleep(holdTime)
			if err := h.Err(); err != nil {
				t.Errorf("a hold that was handed off has ended: %v", err)
			}
			tokens = append(tokens, h.Token())
			if err := h.Release(t.Context()); err != nil {
				t.Errorf("Release: %v", err)
			}
		})
		synctest.Wait()
	}
	first.Release(t.Context())
	all.Wait()
	synctest.Wait()
	if f.held("a") {
		t.Error("the lock is held at the end")
	}
	return tokens, f.releases
}

// With LocalHandoff, a release passes the lock to the next waiter of the process without a request, at most Count
// times in a row. Fencing tokens still grow from each hold to the next.
func TestLocalHandoff(t *testing.T) {
	const (
		count        = 4  // So one grant of the server serves 5 holds.
		waiters      = 11 // With the first holder, that makes 12 holds.
		wantReleases = 3  // after the 5th, the 10th and the last hold
		holdTime     = 0
	)
	synctest.Test(t, func(t *testing.T) {
		tokens, releases := runHandoffs(t, Handoff{Count: count, For: time.Hour}, waiters, holdTime)
		wantSame(t, "releases at the server", releases, wantReleases)
		wantSame(t, "the number of tokens", len(tokens), waiters)
		for i := 1; i < len(tokens); i++ {
			if tokens[i] <= tokens[i-1] {
				t.Errorf("tokens do not grow: %v", tokens)
			}
		}
	})
}

// With LocalHandoff, the waiters of a process pass a lock among themselves only until Handoff.For has passed since the
// server's grant. The next release goes to the server, so that other processes get a chance.
func TestLocalHandoffIsBoundedInTime(t *testing.T) {
	const (
		timeLimit    = 3 * time.Second
		waiters      = 11
		holdTime     = time.Second                         // of each waiter; the first holder releases at once
		wantReleases = int(waiters*holdTime/timeLimit) + 1 // after 3 s, 6 s and 9 s, and by the last waiter
	)
	synctest.Test(t, func(t *testing.T) {
		onlyTimeMatters := Handoff{Count: 100, For: timeLimit}
		_, releases := runHandoffs(t, onlyTimeMatters, waiters, holdTime)
		wantSame(t, "releases at the server", releases, wantReleases)
	})
}

// Each hand-off within the process uses one of the fencing tokens that the server has reserved with its grant.
// When none is left, the release goes to the server, even if the limits of LocalHandoff would allow more.
func TestLocalHandoffEndsWithTheTokensInReserve(t *testing.T) {
	const (
		grants        = 2
		holdsPerGrant = 1 + fakeSpareTokens      // The fake server reserves 5 further tokens with each grant.
		waiters       = grants*holdsPerGrant - 1 // all but the first holder
		holdTime      = 0
	)
	synctest.Test(t, func(t *testing.T) {
		generous := Handoff{Count: 100, For: time.Hour}
		_, releases := runHandoffs(t, generous, waiters, holdTime)
		wantSame(t, "releases at the server", releases, grants) // one when the tokens of each grant are used up
	})
}

// A hold that was handed off within the process has its lease renewed like any other, and so outlasts several leases.
func TestLeaseIsRenewedAfterAHandoff(t *testing.T) {
	const (
		waiters  = fakeSpareTokens   // A grant of the fake server allows that many (5) hand-offs.
		holdTime = 3 * leaseDuration // The fake server's lease is 10 s.
	)
	synctest.Test(t, func(t *testing.T) {
		// Each waiter keeps the lock for holdTime, and runHandoffs fails the test if its hold is lost meanwhile.
		_, releases := runHandoffs(t, Handoff{Count: 100, For: time.Hour}, waiters, holdTime)
		wantSame(t, "releases at the server", releases, 1) // the last; all others were hand-offs
	})
}

// A waiter that is handed a lock within the process already owns the lease when its Acquire returns. Otherwise it
// could pass the lock on without the lease, to a hold that nobody renews and that never ends. That would be a
// race, so several goroutines hand the lock around many times.
func TestSuccessorWakesWithTheLease(t *testing.T) {
	const goroutines, holdsEach = 4, 2000
	f := &fakeBackend{}
	e := f.engine(t, func(c *Config) { c.LocalHandoff = Handoff{Count: goroutines * holdsEach, For: time.Hour} })
	var all sync.WaitGroup
	for range goroutines {
		all.Go(func() {
			for range holdsEach {
				h, err := f.lock(e, "a").Acquire(t.Context())
				if err != nil {
					t.Errorf("Acquire: %v", err)
					return
				}
				inner := h.(*handle).hold
				inner.mu.Lock()
				hasLease := inner.lease != nil
				inner.mu.Unlock()
				if err := h.Release(t.Context()); err != nil {
					t.Errorf("Release: %v", err)
				}
				if !hasLease {
					t.Error("a hold began without its lease")
					return
				}
			}
		})
	}
	all.Wait()
}

// A leaselessClaimer makes claims that have no lease.
type leaselessClaimer struct{ fakeClaimer }

func (c leaselessClaimer) Claim(ctx context.Context) (Claim, error) {
	claim, err := c.fakeClaimer.Claim(ctx)
	if err != nil {
		return nil, err
	}
	return leaselessClaim{claim.(*fakeClaim)}, nil
}

// A leaselessClaim hides the Lease method of a fakeClaim.
type leaselessClaim struct{ inner *fakeClaim }

func (c leaselessClaim) Token() uint64                     { return c.inner.Token() }
func (c leaselessClaim) Release(ctx context.Context) error { return c.inner.Release(ctx) }
func (c leaselessClaim) Succeed() (Claim, bool) {
	next, ok := c.inner.Succeed()
	if !ok {
		return nil, false
	}
	return leaselessClaim{next.(*fakeClaim)}, true
}

// LocalHandoff also works on a backend whose claims have no lease: the waiter gets the next token, and the
// server sees no release.
func TestLocalHandoffWithoutLeases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{}
		e := f.engine(t, func(c *Config) { c.LocalHandoff = Handoff{Count: 10, For: time.Hour} })
		l := e.NewLock("a", leaselessClaimer{fakeClaimer{f, "a"}})
		holder := acquire(t, l)
		granted := make(chan core.Handle)
		go func() { granted <- acquire(t, l) }()
		synctest.Wait()

		wantSame(t, "the error of the holder's release", holder.Release(t.Context()), nil)
		successor := <-granted
		wantSame(t, "the successor's token", successor.Token(), holder.Token()+1)
		wantSame(t, "releases at the server", f.releases, 0)
		wantSame(t, "the error of the successor's release", successor.Release(t.Context()), nil)
	})
}

// LocalHandoff is off by default. Every release then goes to the server, even if the same process has waiters.
func TestWithoutLocalHandoffTheServerDecides(t *testing.T) {
	const waiters, holdTime = 5, 0
	synctest.Test(t, func(t *testing.T) {
		_, releases := runHandoffs(t, Handoff{}, waiters, holdTime)
		wantSame(t, "releases at the server", releases, waiters+1) // and the first holder
	})
}

var _ core.Identified = (*rwlock)(nil)

// After a hand-off within the process, a loss that the backend reports reaches the new holder.
func TestHoldCanBeLostAfterAHandoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{}
		e := f.engine(t, func(c *Config) { c.LocalHandoff = Handoff{Count: 10, For: time.Hour} })
		holder := acquire(t, f.lock(e, "a"))
		granted := make(chan core.Handle)
		go func() { granted <- acquire(t, f.lock(e, "a")) }()
		synctest.Wait()
		holder.Release(t.Context())
		successor := <-granted

		// The backend reports the loss, as after a broken connection.
		f.mu.Lock()
		reportLoss := f.owners["a"].lost
		f.mu.Unlock()
		reportLoss(errDown)
		wantError(t, "Err of the successor", successor.Err(), errDown)
	})
}

// A hookedClaim calls before at the start of Succeed.
type hookedClaim struct {
	*fakeClaim
	before func()
}

func (c hookedClaim) Succeed() (Claim, bool) {
	c.before()
	return c.fakeClaim.Succeed()
}

// A waiter gives up just as the holder hands it the lock within the process. The lock is then released at the
// server, and its lease is no longer renewed.
func TestHandoffToACancelledWaiterIsReleased(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{}
		e := f.engine(t, func(c *Config) { c.LocalHandoff = Handoff{Count: 10, For: time.Hour} })
		holder := acquire(t, f.lock(e, "a"))
		ctx, cancelWaiter := context.WithCancel(t.Context())
		waiter := startAcquire(ctx, f.lock(e, "a"))

		// The hook runs after the release has chosen the waiter, and before the waiter gets the lock.
		inner := holder.(*handle).hold
		inner.claim = hookedClaim{fakeClaim: inner.claim.(*fakeClaim), before: func() {
			cancelWaiter()
			synctest.Wait()
		}}
		wantSame(t, "the error of the release", holder.Release(t.Context()), nil)
		wantError(t, "the waiter", <-waiter, context.Canceled)
		wantSame(t, "held at the server", f.held("a"), false)

		released := time.Now()
		time.Sleep(leaseDuration)
		if at := f.renewals(released); len(at) > 0 {
			t.Errorf("the lease was renewed at %v, want no renewal", at)
		}
	})
}
