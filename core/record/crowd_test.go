package record_test

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/core/record"
)

// A crowd shares a semaphore. Four distant processes keep a permit, while the near ones take one again and again.
type crowd struct {
	processes, permits int
	near, far          time.Duration // round trips
	work               time.Duration // how long a near process holds, on average
	dead               int           // further holders, which die one after the other
	lasts              time.Duration
	seed               uint64
}

// A tally is what has happened to a crowd.
type tally struct {
	holds, lost, failedReleases atomic.Int64
}

func (n *tally) release(h core.Handle) {
	n.holds.Add(1)
	if h.Err() != nil {
		n.lost.Add(1)
	} else if h.Release(context.Background()) != nil {
		n.failedReleases.Add(1)
	}
}

func (c crowd) semaphore(t *testing.T, store record.Store) core.Lock {
	return open(t, store, record.Options{}).NewSemaphore("a", c.permits)
}

// run runs the crowd, but only until beside returns, unless that is nil.
func (c crowd) run(t *testing.T, s *site, beside func(context.Context)) *tally {
	s.seed = c.seed
	var long []core.Handle
	for range 4 {
		long = append(long, acquire(t, c.semaphore(t, s.at(c.far))))
	}
	for range c.dead {
		deadHolder(t, &s.records, c.permits, 15*time.Second)
		time.Sleep(5 * time.Second / time.Duration(c.dead))
	}
	ctx, cancel := context.WithCancel(t.Context())
	time.AfterFunc(c.lasts, cancel)
	n := new(tally)
	var all sync.WaitGroup
	for i := range c.processes {
		lock := c.semaphore(t, s.at(c.near))
		random := rand.New(rand.NewPCG(c.seed+2, uint64(i)))
		all.Go(func() {
			time.Sleep(time.Duration(random.Int64N(int64(time.Second))))
			for h, err := lock.Acquire(ctx); err == nil; h, err = lock.Acquire(ctx) {
				time.Sleep(c.work/2 + time.Duration(random.Int64N(int64(c.work))))
				n.release(h)
			}
		})
	}
	if beside != nil {
		beside(ctx)
		cancel()
	}
	all.Wait()
	for _, h := range long {
		n.release(h)
	}
	return n
}

// check fails the test if the crowd loses a hold, or gets fewer holds than it should.
func (c crowd) check(t *testing.T, name string, leastHolds, mostFailedReleases int64) {
	onEachSite(t, name, func(t *testing.T, s *site) {
		n := c.run(t, s, nil)
		t.Logf("%d holds took %d requests", n.holds.Load(), s.requests.Load())
		if n.lost.Load() > 0 || n.holds.Load() < leastHolds || n.failedReleases.Load() > mostFailedReleases {
			t.Errorf("of %d holds %d were lost, and %d releases failed", n.holds.Load(), n.lost.Load(), n.failedReleases.Load())
		}
	})
}

// On the slow store a rare release outlasts its timeout, and is finished in the background.
func TestSimulatedACrowdLosesNoHold(t *testing.T) {
	crowd{processes: 12, permits: 20, near: 25 * ms, far: 180 * ms, work: 100 * ms, lasts: 16 * time.Second}.check(t, "far", 80, 0)
	crowd{processes: 30, permits: 20, near: 100 * ms, far: 120 * ms, work: 200 * ms, lasts: 20 * time.Second}.check(t, "slow", 30, 4)
}

// A single process that never loses a swap pauses for late holders too.
func TestOneProcessStarvesNoHolder(t *testing.T) {
	crowd{processes: 1, permits: 20, near: 5 * ms, far: 170 * ms, work: 120 * ms, lasts: 30 * time.Second}.check(t, "one", 50, 0)
}

func TestNightlyLargeCrowdsLoseNoHold(t *testing.T) {
	seed := locktest.Nightly(t)
	const lasts = 20 * time.Second
	crowd{processes: 30, permits: 20, near: 5 * ms, far: 100 * ms, work: 200 * ms, lasts: lasts, seed: seed}.check(t, "quick", 300, 0)
	crowd{processes: 30, permits: 100, near: 10 * ms, far: 100 * ms, work: 100 * ms, dead: 15, lasts: lasts, seed: seed}.check(t, "dead", 300, 0)
	crowd{processes: 100, permits: 200, near: 5 * ms, far: 20 * ms, work: 100 * ms, lasts: lasts, seed: seed}.check(t, "busy", 500, 0)
	crowd{processes: 150, permits: 200, near: 5 * ms, far: 100 * ms, work: 30 * time.Second, lasts: lasts, seed: seed}.check(t, "idle", 150, 0)
}

// A distant process, of which the record shows nothing, gets a permit in a crowd.
func TestSimulatedAStarvedWriterGetsIntoACrowd(t *testing.T) {
	onEachSite(t, "semaphore", func(t *testing.T, s *site) {
		c := crowd{processes: 12, permits: 20, near: 15 * ms, far: 15 * ms, work: 50 * ms, lasts: 2 * time.Minute}
		c.run(t, s, func(ctx context.Context) {
			time.Sleep(2 * time.Second)
			if _, err := c.semaphore(t, s.at(70*ms)).Acquire(ctx); err != nil {
				t.Error(err)
			}
		})
	})
}

// keepBusy lets a process take the lock again and again, and returns a function that stops it.
func keepBusy(t *testing.T, lock core.Lock, work time.Duration) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var process sync.WaitGroup
	process.Go(func() {
		for h, err := lock.Acquire(ctx); err == nil; h, err = lock.Acquire(ctx) {
			time.Sleep(work)
			release(t, h)
		}
	})
	return func() {
		cancel()
		process.Wait()
	}
}

// A reader that changes the record more often than a distant writer can read it does not keep that writer out.
func TestADistantWriterGetsPastABusyReader(t *testing.T) {
	onEachSite(t, "rwlock", func(t *testing.T, s *site) {
		defer keepBusy(t, core.Reader(open(t, s.at(5*ms), record.Options{}).NewRWLock("a")), 30*ms)()
		time.Sleep(time.Second)
		most := 20 * time.Second
		if s.kind == "locking" {
			most = 2 * time.Second
		}
		ctx, cancel := context.WithCancel(t.Context()) // With a deadline the writer would hurry.
		defer time.AfterFunc(most, cancel).Stop()
		h, err := core.Writer(open(t, s.at(50*ms), record.Options{}).NewRWLock("a")).Acquire(ctx)
		if err != nil {
			t.Fatal(err)
		}
		release(t, h)
	})
}

// Among a few busy processes, the loser of some swaps does not back off as it would in a crowd.
func TestAFreePermitComesSoonInASmallGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite("locking")
		var all sync.WaitGroup
		for range 8 {
			permits := open(t, s.at(30*ms), record.Options{}).NewSemaphore("a", 100)
			all.Go(func() {
				for i := range 30 {
					began := time.Now()
					h := acquire(t, permits)
					if took := time.Since(began); took > 4*time.Second {
						t.Errorf("an acquire took %v", took)
					}
					time.Sleep(time.Duration(i%10) * 30 * ms)
					release(t, h)
				}
			})
		}
		all.Wait()
	})
}

// A queueingRoute counts the swaps that are given up at a locked row. MySQL keeps a connection for each of them.
type queueingRoute struct {
	lockingRoute
	givenUp *atomic.Int64
}

func (r queueingRoute) Swap(ctx context.Context, key string, old, next record.Record) (record.Record, bool, error) {
	select {
	case r.row <- struct{}{}:
		defer func() { <-r.row }()
		return r.records.Swap(ctx, key, old, next)
	case <-ctx.Done():
		r.givenUp.Add(1)
		return record.Record{}, false, ctx.Err()
	}
}

func TestSwapsDoNotPileUpAtALockedRow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite("locking")
		var givenUp atomic.Int64
		lock := open(t, queueingRoute{s.at(5 * ms).(lockingRoute), &givenUp}, record.Options{}).NewLock("a")
		release(t, acquire(t, lock))
		s.row <- struct{}{}
		for range 50 {
			if _, err := core.Within(lock, time.Second).Acquire(t.Context()); err == nil {
				t.Fatal("a locked row was changed")
			}
		}
		<-s.row
		release(t, acquire(t, lock))
		if n := givenUp.Load(); n > 8 {
			t.Errorf("%d swaps were left in the server", n)
		}
	})
}

// A row at which a swap has hung is deleted, while the process still has the row in its cache.
func TestALockedRowIsDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite("locking")
		p := open(t, queueingRoute{s.at(2 * ms).(lockingRoute), new(atomic.Int64)}, record.Options{})
		other := acquire(t, p.NewLock("other")) // Its renewals keep the store's time known.
		release(t, acquire(t, p.NewLock("a")))
		s.row <- struct{}{}
		if _, err := core.Within(p.NewLock("a"), time.Second).Acquire(t.Context()); err == nil {
			t.Fatal("a locked row was changed")
		}
		time.Sleep(5 * time.Second)
		if n, err := s.records.Sweep(t.Context(), 1<<62); n == 0 || err != nil {
			t.Fatalf("%d records were deleted, %v", n, err)
		}
		<-s.row
		time.Sleep(time.Minute)
		release(t, acquire(t, core.Within(p.NewLock("a"), time.Second)))
		release(t, other)
	})
}

// idleHolders lets n processes take a permit each, one after the other, and then waits for some leases.
func idleHolders(t *testing.T, n int, store func(i int) record.Store) (held []core.Handle) {
	for i := range n {
		held = append(held, acquire(t, crowd{permits: 100}.semaphore(t, store(i))))
		time.Sleep(time.Duration(i*370%1000) * ms)
	}
	time.Sleep(45 * time.Second)
	return held
}

// These renewals fit into a slow table as swaps, and would not as transactions.
func TestIdleHoldersDoNotLockEachOtherOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite("locking")
		for _, h := range idleHolders(t, 30, func(int) record.Store { return s.at(100 * ms) }) {
			if err := h.Err(); err != nil {
				t.Error(err)
			}
		}
	})
}

// An aheadRoute leads to a server whose clock is ahead.
type aheadRoute struct {
	inexactRoute
	by time.Duration
}

func (r aheadRoute) Read(ctx context.Context, key string) (record.Record, error) {
	found, err := r.inexactRoute.Read(ctx, key)
	found.Now = found.Now.Add(r.by)
	return found, err
}

func (r aheadRoute) Swap(ctx context.Context, key string, old, next record.Record) (record.Record, bool, error) {
	found, done, err := r.inexactRoute.Swap(ctx, key, old, next)
	if !found.Now.IsZero() {
		found.Now = found.Now.Add(r.by)
	}
	return found, done, err
}

// By a wrong clock some holders always seem late. A new process without a deadline does not pause for them for ever.
func TestRenewalPausesEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite("inexact")
		idleHolders(t, 30, func(int) record.Store { return s.at(5 * ms) })
		for range 10 {
			for most, take := range map[time.Duration]func(core.Lock, context.Context) (core.Handle, error){
				6 * time.Second:  core.Lock.TryAcquire,
				10 * time.Second: core.Lock.Acquire,
			} {
				ctx, cancel := context.WithCancel(t.Context())
				time.AfterFunc(most, cancel)
				h, err := take(crowd{permits: 100}.semaphore(t, aheadRoute{s.at(5 * ms).(inexactRoute), 5 * time.Second}), ctx)
				if err != nil {
					t.Fatalf("after %v: %v", most, err)
				}
				release(t, h)
				time.Sleep(700 * ms)
			}
		}
	})
}

// Waits follow each other beside a dead holder, so each finds a record that has just changed. A wait that is
// cancelled leaves the queue without a pause, because its process may exit at once.
func TestACancelledWaitDoesNotPauseForRenewals(t *testing.T) {
	onEachSite(t, "semaphore", func(t *testing.T, s *site) {
		const roundTrip = 2 * ms
		deadHolder(t, &s.records, 1, 15*time.Second)
		for range 18 {
			p := open(t, s.at(roundTrip), record.Options{})
			ctx, cancel := context.WithCancel(t.Context())
			time.AfterFunc(770*ms, cancel)
			if _, err := p.NewSemaphore("a", 1).Acquire(ctx); err == nil {
				t.Fatal("the permit was granted before its lease had ended")
			}
			cancelled := time.Now()
			if err := p.Close(); err != nil {
				t.Fatal(err)
			}
			if took := time.Since(cancelled); took > 5*roundTrip {
				t.Errorf("the waiter took %v to leave", took)
			}
		}
	})
}

// Processes that each wait once for a lock, and give up, leave room for the renewals of its distant holder.
func TestShortLivedWaitersStarveNoHolder(t *testing.T) {
	onEachSite(t, "lock", func(t *testing.T, s *site) {
		h := acquire(t, open(t, s.at(140*ms), record.Options{}).NewLock("a"))
		var all sync.WaitGroup
		for range 200 {
			lock := core.Within(open(t, s.at(2*ms), record.Options{}).NewLock("a"), 250*ms)
			all.Go(func() {
				if _, err := lock.Acquire(t.Context()); err == nil {
					t.Error("a waiter got the lock")
				}
			})
			time.Sleep(100 * ms)
		}
		all.Wait()
		release(t, h)
	})
}

// The pauses for a dead holder do not change the order of the waiters, even if their leases are shorter than a pause.
func TestSimulatedRenewalPausesKeepTheOrderOfWaiters(t *testing.T) {
	for _, lease := range []time.Duration{time.Second, 15 * time.Second} {
		onEachSite(t, lease.String(), func(t *testing.T, s *site) {
			gap := 300 * ms
			deadHolder(t, &s.records, 1, 15*time.Second)
			var served []int // guarded by the permit
			var all sync.WaitGroup
			for i := range 40 {
				permit := open(t, s.at(2*ms), record.Options{FIFO: true, Lease: lease}).NewSemaphore("a", 1)
				all.Go(func() {
					h := acquire(t, permit)
					served = append(served, i)
					release(t, h)
				})
				time.Sleep(gap)
			}
			all.Wait()
			for at, i := range served {
				overtaken := time.Duration(at-i) * gap
				sameSecond := s.kind == "inexact" && overtaken < time.Second // Its clock cannot tell who came first.
				if overtaken > 0 && !sameSecond {
					t.Fatalf("the waiters were served in the order %v", served)
				}
			}
		})
	}
}

// In a cached record, healthy holders look late. That costs an acquire one read, and no pause.
func TestAnOutdatedRecordCausesNoRenewalPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const roundTrip = 2 * ms
		s := newSite("locking")
		idleHolders(t, 7, func(int) record.Store { return s.at(roundTrip) })
		permits := crowd{permits: 100}.semaphore(t, s.at(roundTrip))
		for range 30 {
			for range 10 { // This process finds the record busy.
				began := time.Now()
				release(t, acquire(t, permits))
				if took := time.Since(began); took > 20*roundTrip {
					t.Fatalf("an acquire and its release took %v", took)
				}
			}
			time.Sleep(2300 * ms)
		}
	})
}

// A few processes that take turns at a lock let a distant process join their queue.
func TestSimulatedAStarvedWriterGetsIntoAShortQueue(t *testing.T) {
	onSites(t, "lock", func(t *testing.T, s *site) {
		o := workload{permits: 1, processes: 5, work: 30 * ms, guest: 60 * ms, lasts: 30 * time.Second}.run(t, s)
		if percentile(o.guestWaits, 100) > 18*time.Second {
			t.Error(o)
		}
	}, "kubernetes")
}
