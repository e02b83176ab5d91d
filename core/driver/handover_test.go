package driver

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
)

// In a hand-over, one request releases a lock and claims it for the next waiter of the same process; see Chained.

// A chainingClaimer makes Chained claims whose hand-over takes a second, so that a test can act meanwhile.
type chainingClaimer struct {
	fakeClaimer
	calls *int // counts the hand-overs
}

type chainedClaim struct {
	Claim
	calls *int
}

func (c chainingClaimer) Claim(ctx context.Context) (Claim, error) {
	claim, err := c.fakeClaimer.Claim(ctx)
	if err != nil {
		return nil, err
	}
	return chainedClaim{claim, c.calls}, nil
}

func (c chainedClaim) ReleaseAndClaim(ctx context.Context, next Claimer) (Claim, error) {
	*c.calls++
	time.Sleep(time.Second)
	err := c.Release(ctx)
	if !claimEnded(err) {
		return nil, err
	}
	claim, _ := next.Claim(ctx)
	return claim, err
}

// A handoverTest is a holder and two waiters of one process, on a backend whose hand-overs take a second.
type handoverTest struct {
	backend   *fakeBackend
	engine    *Engine
	handovers int // requests that have both released and claimed
	holder    core.Handle

	firstWaiter, secondWaiter chan core.Handle // the result of each waiter: its handle, or nil after an error
	cancelFirstWaiter         context.CancelFunc
}

// newHolderWithTwoWaiters takes the lock "a", and queues two waiters behind the holder.
func newHolderWithTwoWaiters(t *testing.T) *handoverTest {
	t.Helper()
	s := &handoverTest{backend: &fakeBackend{}}
	s.engine = s.backend.engine(t, nil)
	lock := s.engine.NewLock("a", chainingClaimer{fakeClaimer{s.backend, "a"}, &s.handovers})
	s.holder = acquire(t, lock)
	startWaiter := func(ctx context.Context) chan core.Handle {
		result := make(chan core.Handle, 1)
		go func() {
			h, _ := lock.Acquire(ctx)
			result <- h
		}()
		synctest.Wait()
		return result
	}
	firstCtx, cancel := context.WithCancel(t.Context())
	s.cancelFirstWaiter = cancel
	s.firstWaiter = startWaiter(firstCtx)
	s.secondWaiter = startWaiter(t.Context())
	return s
}

// heldAtServer reports whether the server has an owner for the lock.
func (s *handoverTest) heldAtServer() bool { return s.backend.held("a") }

// wantServedInOrder checks that the waiters get the lock in order and with growing tokens. It releases each hold,
// after which the lock must be free.
func (s *handoverTest) wantServedInOrder(t *testing.T, waiters ...chan core.Handle) {
	t.Helper()
	last := s.holder.Token()
	for _, waiter := range waiters {
		h := <-waiter
		if h == nil || h.Token() <= last || !s.heldAtServer() {
			t.Fatalf("a waiter got %v, held at the server: %t; want a hold with a token above %d", h, s.heldAtServer(), last)
		}
		last = h.Token()
		if err := h.Release(t.Context()); err != nil {
			t.Errorf("Release: %v", err)
		}
	}
	if s.heldAtServer() {
		t.Error("the lock is held at the end")
	}
}

// On a backend that can do so, one request releases the lock and claims it for the next waiter of the process,
// which saves a round trip. The last release has no waiter, and is a plain one.
func TestReleaseClaimsForTheNextWaiter(t *testing.T) {
	const waiters = 2
	synctest.Test(t, func(t *testing.T) {
		s := newHolderWithTwoWaiters(t)
		wantSame(t, "the error of the release", s.holder.Release(t.Context()), nil)
		s.wantServedInOrder(t, s.firstWaiter, s.secondWaiter) // Each waiter releases the lock in its turn.
		wantSame(t, "releases that also claimed", s.handovers, waiters)
		wantSame(t, "all releases", s.backend.releases, waiters+1) // and the first holder
	})
}

// A waiter gives up while the holder's release, which also claims the lock for that waiter, is in flight. The waiter
// returns at once. The engine releases the unused claim, with a retry if necessary, so the next waiter need not
// wait for its lease (leaseDuration, 10 s) to expire.
func TestClaimForACancelledWaiterIsReleased(t *testing.T) {
	const releaseOfUnusedClaim = 2 // The holder's release is the first.
	for name, resultOfThatRelease := range map[string]error{"at the first attempt": nil, "with a retry": errDown} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newHolderWithTwoWaiters(t)
				s.backend.onRelease = func(context.Context) error {
					if s.backend.releases == releaseOfUnusedClaim {
						return resultOfThatRelease
					}
					return nil
				}
				start := time.Now()
				go s.holder.Release(t.Context())
				synctest.Wait() // The fake server takes a second, so the request is still in flight.

				s.cancelFirstWaiter()
				wantSame(t, "the handle of the cancelled waiter", <-s.firstWaiter, nil) // Its Acquire has failed.
				wantSame(t, "the time until the cancelled waiter returns", time.Since(start), 0)

				s.wantServedInOrder(t, s.secondWaiter)
				if took := time.Since(start); took >= leaseDuration {
					t.Errorf("the next waiter was served after %v, want less than the lease of %v", took, leaseDuration)
				}
			})
		})
	}
}

// The provider is closed while a release that also claims the lock for the next waiter is in flight. Close releases
// that new claim too.
func TestCloseDuringAHandoverLeavesNoClaim(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newHolderWithTwoWaiters(t)
		go s.holder.Release(t.Context())
		synctest.Wait() // The fake server is slow, so the request is still in flight.

		s.engine.Close()
		wantSame(t, "held at the server after Close", s.heldAtServer(), false)
	})
}

// If the request that releases a lock and claims it for the next waiter fails, Release returns the error of the
// release. The waiters still get the lock, in order.
func TestHandoverReportsTheErrorOfTheRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newHolderWithTwoWaiters(t)
		s.backend.onRelease = func(context.Context) error {
			if s.backend.releases == 1 { // Only the first release fails.
				return errDown
			}
			return nil
		}

		wantError(t, "Release", s.holder.Release(t.Context()), errDown)
		s.wantServedInOrder(t, s.firstWaiter, s.secondWaiter)
	})
}

// If the request that releases a lock and claims it for the next waiter finds that the server no longer has the hold,
// Release returns ErrLost. The waiters still get the lock, in order.
func TestHandoverReportsALostHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newHolderWithTwoWaiters(t)
		clear(s.backend.owners) // The server forgets the hold.

		wantError(t, "Release", s.holder.Release(t.Context()), core.ErrLost)
		s.wantServedInOrder(t, s.firstWaiter, s.secondWaiter)
	})
}

// A busyLock is the lock "a" of a process that always has a holder and often a waiter. Its hand-overs take no time.
type busyLock struct {
	core.Lock
	backend *fakeBackend
	engine  *Engine
	holder  core.Handle // the latest one
}

// An instantClaimer makes Chained claims whose hand-over takes no time.
type instantClaimer struct{ fakeClaimer }

type instantClaim struct{ Claim }

func (c instantClaimer) Claim(ctx context.Context) (Claim, error) {
	claim, err := c.fakeClaimer.Claim(ctx)
	if err != nil {
		return nil, err
	}
	return instantClaim{claim}, nil
}

func (c instantClaim) ReleaseAndClaim(ctx context.Context, next Claimer) (Claim, error) {
	if err := c.Release(ctx); err != nil {
		return nil, err
	}
	return next.Claim(ctx)
}

// newBusyLock returns a lock that has a holder.
func newBusyLock(t *testing.T) *busyLock {
	t.Helper()
	b := &busyLock{backend: &fakeBackend{}}
	b.engine = b.backend.engine(t, nil)
	b.Lock = b.engine.NewLock("a", instantClaimer{fakeClaimer{b.backend, "a"}})
	b.holder = acquire(t, b)
	return b
}

// queueAcquire queues an Acquire. The returned function waits for its result, and makes its handle b.holder.
func (b *busyLock) queueAcquire(ctx context.Context) (await func() error) {
	result := make(chan error, 1)
	var h core.Handle
	go func() {
		var err error
		h, err = b.Acquire(ctx)
		result <- err
	}()
	synctest.Wait()
	return func() error {
		err := <-result
		b.holder = h
		return err
	}
}

// heldAtServer reports whether the server has an owner for the lock.
func (b *busyLock) heldAtServer() bool { return b.backend.held("a") }

// passOn releases the lock to a new waiter n times, and returns for how long the lock was free in all.
func (b *busyLock) passOn(t *testing.T, n int) (freeFor time.Duration) {
	t.Helper()
	for range n {
		await := b.queueAcquire(t.Context())
		start := time.Now()
		wantSame(t, "the error of the release", b.holder.Release(t.Context()), nil)
		wantSame(t, "the duration of the release", time.Since(start), 0)
		synctest.Wait()
		wasFree := !b.heldAtServer()
		wantSame(t, "the error of the waiter", await(), nil)
		waited := time.Since(start)
		if wasFree != (waited > 0) {
			t.Fatalf("the waiter paused for %v, and the lock was free: %t; want it free just during a pause", waited, wasFree)
		}
		freeFor += waited
	}
	return freeFor
}

// makeChain hands the lock over count times, and returns when the first hand-over has the given age. The others come
// halfway, so that a test can tell from which one the age counts. The test ends if the lock is ever free meanwhile.
func (b *busyLock) makeChain(t *testing.T, count int, age time.Duration) {
	t.Helper()
	freeFor := b.passOn(t, 1)
	time.Sleep(age / 2)
	freeFor += b.passOn(t, count-1)
	time.Sleep(age - age/2)
	wantSame(t, "the time free within the chain", freeFor, 0)
}

// freeTimeAtNextRelease hands the lock over once, and returns for how long it was free.
func (b *busyLock) freeTimeAtNextRelease(t *testing.T) time.Duration {
	t.Helper()
	return b.passOn(t, 1)
}

// A process that passes a lock from waiter to waiter never leaves it free, so a process that polls would starve.
// Once such a chain has both 8 hand-overs and an age of 100 ms, the next release therefore leaves the lock free for 5 ms.
func TestAChainEndsAfterItsCountAndItsTime(t *testing.T) {
	const maxCount, maxAge, pause = 8, 100 * time.Millisecond, 5 * time.Millisecond
	for name, c := range map[string]struct {
		count     int
		age       time.Duration
		wantPause time.Duration
	}{
		"old, but too short":       {count: maxCount - 1, age: time.Second, wantPause: 0},
		"long, but too young":      {count: maxCount, age: maxAge - 1, wantPause: 0},
		"very long, but too young": {count: 50, age: maxAge - 1, wantPause: 0},
		"just long and old enough": {count: maxCount, age: maxAge, wantPause: pause},
		"longer, and old enough":   {count: maxCount + 1, age: maxAge, wantPause: pause},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				lock := newBusyLock(t)
				time.Sleep(time.Second) // The age counts from the first hand-over, so this time does not matter.
				lock.makeChain(t, c.count, c.age)
				wantSame(t, "the time free at the next release", lock.freeTimeAtNextRelease(t), c.wantPause)
			})
		})
	}
}

// After a chain of at least 8 hand-overs within one process and 100 ms, a release leaves the lock free for 5 ms, so
// that other processes get a chance. Then a new chain begins, which has the same limits.
func TestANewChainBeginsAfterThePause(t *testing.T) {
	const maxCount, maxAge, pause = 8, 100 * time.Millisecond, 5 * time.Millisecond
	for _, count := range []int{maxCount, maxCount + 1} {
		synctest.Test(t, func(t *testing.T) {
			lock := newBusyLock(t)
			lock.makeChain(t, count, maxAge)
			wantSame(t, "the time free after the first chain", lock.freeTimeAtNextRelease(t), pause)

			lock.makeChain(t, count, maxAge) // It fails the test if a pause comes early.
			wantSame(t, "the time free after the second chain", lock.freeTimeAtNextRelease(t), pause)
		})
	}
}

// lockAfterLongChain returns a lock that its process has handed over so often and for so long that the next release
// leaves it free for chainPause.
func lockAfterLongChain(t *testing.T) *busyLock {
	t.Helper()
	b := newBusyLock(t)
	b.passOn(t, chainCount)
	time.Sleep(chainTime)
	return b
}

// After a long chain of hand-overs within one process, a release leaves the lock free for chainPause (5 ms). Another
// process that polls can take the lock until the last moment of that pause. The waiters of the first process follow
// in order.
func TestAPollerGetsInAtTheEndOfAChain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lock := lockAfterLongChain(t) // It is held, and its next release ends the chain.
		firstResult := lock.queueAcquire(t.Context())
		secondResult := lock.queueAcquire(t.Context())
		lock.holder.Release(t.Context())

		time.Sleep(chainPause - time.Nanosecond)
		otherProcess := lock.backend.engine(t, nil)
		poller, err := lock.backend.lock(otherProcess, "a").TryAcquire(t.Context())
		wantSame(t, "the error of the poller", err, nil)
		time.Sleep(time.Second) // The pause ends, and the first waiter finds the lock held.
		poller.Release(t.Context())

		// Tokens grow with each grant, so they show that both waiters come after the poller.
		for _, waiterResult := range []func() error{firstResult, secondResult} {
			wantSame(t, "the error of a waiter", waiterResult(), nil) // The waiter is now lock.holder.
			if lock.holder.Token() <= poller.Token() {
				t.Fatalf("a waiter has the token %d, want more than the poller's %d", lock.holder.Token(), poller.Token())
			}
			lock.holder.Release(t.Context())
		}
	})
}

// After a long chain of hand-overs within one process, the next waiter pauses to give other processes a chance.
// If its deadline passes in that pause, it fails as for a held lock, and the waiter behind it does not pause again.
func TestThePauseOfAChainEndsWithItsWaiter(t *testing.T) {
	const timeout = time.Millisecond // of the first waiter; it runs out in the pause, which lasts 5 ms
	synctest.Test(t, func(t *testing.T) {
		lock := lockAfterLongChain(t) // It is held, and its next release ends the chain.
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		firstResult := lock.queueAcquire(ctx)
		secondResult := lock.queueAcquire(t.Context())
		start := time.Now()
		lock.holder.Release(t.Context())

		err := firstResult()
		wantError(t, "the first waiter", err, context.DeadlineExceeded)
		wantError(t, "the first waiter", err, core.ErrNotAcquired)
		wantSame(t, "the error of the second waiter", secondResult(), nil)
		wantSame(t, "the wait of the second waiter", time.Since(start), timeout)
	})
}

// After a long chain of hand-overs within one process, the next waiter pauses to give other processes a chance.
// Close ends that pause at once, and the waiter does not take the lock.
func TestCloseEndsThePauseOfAChain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lock := lockAfterLongChain(t) // It is held, and its next release ends the chain.
		waiterResult := lock.queueAcquire(t.Context())
		start := time.Now()
		lock.holder.Release(t.Context())

		lock.engine.Close()
		wantError(t, "the waiter", waiterResult(), core.ErrClosed)
		wantSame(t, "the duration of the wait", time.Since(start), 0)
		wantSame(t, "held at the server", lock.heldAtServer(), false)
	})
}

// After a long chain of hand-overs within one process, the next waiter usually pauses to give other processes a
// chance. If the release finds the hold already lost, the waiter asks the server at once instead.
func TestNoPauseFollowsAFailedRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lock := lockAfterLongChain(t) // It is held, and its next release ends the chain.
		waiterResult := lock.queueAcquire(t.Context())
		start := time.Now()
		clear(lock.backend.owners) // The server forgets the hold.

		wantError(t, "Release", lock.holder.Release(t.Context()), core.ErrLost)
		wantSame(t, "the error of the waiter", waiterResult(), nil)
		wantSame(t, "the duration of the wait", time.Since(start), 0)
	})
}

// Goroutines of one process hold a lock in turn, with or without LocalHandoff. No lease is renewed after the last release.
func TestAReleasedHoldIsNotRenewedAfterAHandover(t *testing.T) {
	const holders, holdTime = 3, time.Second // All end before the first renewal, at a third of leaseDuration (10 s).
	for name, limit := range map[string]Handoff{"without LocalHandoff": {}, "with LocalHandoff": {Count: 1, For: time.Hour}} {
		synctest.Test(t, func(t *testing.T) {
			f := &fakeBackend{}
			e := f.engine(t, func(c *Config) { c.LocalHandoff = limit })
			start := time.Now()
			var all sync.WaitGroup
			for range holders {
				all.Go(func() {
					h := acquire(t, f.lock(e, "a"))
					time.Sleep(holdTime)
					_ = h.Release(t.Context())
				})
			}
			all.Wait()

			time.Sleep(leaseDuration)
			if at := f.renewals(start); len(at) > 0 {
				t.Errorf("%s: renewals at %v, want none", name, at)
			}
		})
	}
}

// A hold that follows another in the same process may get its predecessor's lease through the field link. It must empty
// that field when it begins, or a busy lock would keep all its former holds in memory.
func TestAHoldDoesNotKeepItsPredecessorInMemory(t *testing.T) {
	const holders = 3
	for name, limit := range map[string]Handoff{"without LocalHandoff": {}, "with LocalHandoff": {Count: 1, For: time.Hour}} {
		synctest.Test(t, func(t *testing.T) {
			f := &fakeBackend{}
			e := f.engine(t, func(c *Config) { c.LocalHandoff = limit })
			var all sync.WaitGroup
			for range holders {
				all.Go(func() {
					h := acquire(t, f.lock(e, "a"))
					time.Sleep(time.Second) // Meanwhile the others queue up.
					if link := h.(*handle).hold.link; link != nil && link.lease != nil {
						t.Errorf("%s: the hold still refers to its predecessor's lease", name)
					}
					_ = h.Release(t.Context())
				})
			}
			all.Wait()
		})
	}
}
