package record_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

// checkShortWaits releases an old hold at several moments of a wait of that length, and at the latest margin before its end.
func checkShortWaits(t *testing.T, holder, waiter core.Provider, wait, margin time.Duration) {
	t.Helper()
	for after := wait - margin; after > 0; after -= wait / 7 {
		h := acquire(t, holder.NewLock("a"))
		time.Sleep(21 * time.Second)
		time.AfterFunc(after, func() { release(t, h) })
		if err := holdWithin(t.Context(), waiter.NewLock("a"), wait, time.Second); err != nil {
			t.Errorf("a release after %v of %v: %v", after, wait, err)
		}
	}
}

func TestShortWaitSeesTheRelease(t *testing.T) {
	onEachSite(t, "polled", func(t *testing.T, s *site) {
		holder := open(t, s.at(ms), record.Options{})
		waiter := open(t, s.at(ms), record.Options{})
		checkShortWaits(t, holder, waiter, 400*ms, 30*ms)
		checkShortWaits(t, holder, waiter, 3*time.Second, 30*ms)
	})
	synctest.Test(t, func(t *testing.T) {
		b := newBucket(0)
		checkShortWaits(t, b.start(t), b.start(t), 1500*ms, 400*ms)
		checkShortWaits(t, b.start(t), b.start(t), 5*time.Second, 400*ms)
	})
}

func longLease() record.Options { return record.Options{Lease: 10 * time.Minute} }

// The dead waiter has first tried to take the lock from a cached record in which it was free.
func TestDeadWaiterDoesNotKeepItsLongLease(t *testing.T) {
	onEachBackend(t, "lock", func(t *testing.T, s *site) {
		for _, tries := range []bool{false, true} {
			dying := s.newRoute(ms)
			lock := open(t, dying.store(), longLease()).NewLock("a")
			release(t, acquire(t, lock))
			h := acquire(t, open(t, s.at(ms), longLease()).NewLock("a"))
			ctx, cancel := context.WithCancel(t.Context())
			go lock.Acquire(ctx)
			time.Sleep(time.Second)
			dying.dead.Store(true)
			cancel()
			release(t, h)

			next := open(t, s.at(ms), longLease()).NewLock("a")
			if !tries {
				began := time.Now()
				release(t, acquire(t, next))
				if took := time.Since(began); took > driver.MaxWaitLease+time.Second {
					t.Errorf("the next waiter took %v", took)
				}
				continue
			}
			time.Sleep(driver.MaxWaitLease + 33*time.Second) // A try allows for the clock's skew.
			h, err := next.TryAcquire(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			release(t, h)
		}
	})
}

// checkWholeLease cuts off a holder, which must keep the others out for most of its long lease.
func checkWholeLease(t *testing.T, way *route, h core.Handle, other core.Lock) {
	t.Helper()
	way.dead.Store(true)
	if err := holdWithin(t.Context(), other, 9*time.Minute, 0); !errors.Is(err, core.ErrNotAcquired) || h.Err() != nil {
		t.Errorf("another process: %v; the holder: %v", err, h.Err())
	}
	way.dead.Store(false)
	release(t, h)
}

func TestWaiterWithALongLeaseKeepsItsPlaceAndGetsThatLease(t *testing.T) {
	onEachBackend(t, "lock", func(t *testing.T, s *site) {
		other := open(t, s.at(ms), record.Options{})
		h := acquire(t, other.NewLock("a"))
		way := s.newRoute(ms)
		options := longLease()
		options.Poll = time.Minute
		lock := open(t, way.store(), options).NewLock("a")
		granted := make(chan core.Handle)
		go func() { granted <- acquire(t, lock) }()
		for range 300 {
			time.Sleep(time.Second)
			if found, err := other.Inspect(t.Context(), "a"); err != nil || len(found[0].Waiters) != 1 {
				t.Fatalf("%+v, %v; want one waiter", found, err)
			}
		}
		release(t, h)
		checkWholeLease(t, way, <-granted, other.NewLock("a"))
	})
}

// One swap queues a waiter behind a dead holder, and lets a try of the same process remove that holder by the clock.
func TestGrantByALaterStepOfTheSameSwapGetsTheWholeLease(t *testing.T) {
	onSites(t, "lock", func(t *testing.T, s *site) {
		dying := s.newRoute(ms)
		core.Keep(acquire(t, open(t, dying.store(), record.Options{Observer: core.MultiObserver()}).NewLock("a")))
		dying.dead.Store(true)
		time.Sleep(time.Minute)

		way := s.newRoute(100 * ms)
		options := longLease()
		options.FIFO = true
		p := open(t, way.store(), options)
		var calls sync.WaitGroup
		var h core.Handle
		calls.Go(func() { _, _ = p.NewLock("a").TryAcquire(driver.AsWait(t.Context())) }) // The next two calls queue behind this one.
		time.Sleep(ms)
		calls.Go(func() { h = acquire(t, p.NewLock("a")) })
		time.Sleep(ms)
		calls.Go(func() { _, _ = p.NewLock("a").TryAcquire(t.Context()) })
		calls.Wait()
		checkWholeLease(t, way, h, open(t, s.at(ms), record.Options{}).NewLock("a"))
	}, "inexact")
}

func TestOnlyALongLeaseCostsAWriteAfterTheGrant(t *testing.T) {
	onSites(t, "lock", func(t *testing.T, s *site) {
		for lease, writes := range map[time.Duration]bool{driver.MaxWaitLease: false, time.Minute: true} {
			h := acquire(t, open(t, s.at(ms), record.Options{}).NewLock("a"))
			lock := open(t, s.at(50*ms), record.Options{Lease: lease}).NewLock("a")
			granted := make(chan core.Handle)
			go func() { granted <- acquire(t, lock) }()
			time.Sleep(time.Second)
			release(t, h)
			before, _ := s.records.Read(t.Context(), "la")
			h = <-granted
			if after, _ := s.records.Read(t.Context(), "la"); (after.Version != before.Version) != writes {
				t.Errorf("a lease of %v: the version was %d, and is %d", lease, before.Version, after.Version)
			}
			release(t, h)
		}
	}, "plain")
}

// A lateCanceller ends a call when the writer leaves the limiter, which is between a stored swap and the delivery of
// its result.
type lateCanceller struct {
	recordtest.Memory
	cancel context.CancelFunc
}

func (*lateCanceller) Reserve() error { return nil }
func (*lateCanceller) Unreserve()     {}

func (l *lateCanceller) MaxConns() int {
	if r, _ := l.Read(context.Background(), "la"); len(r.Value) > 0 {
		l.cancel()
		time.Sleep(ms)
	}
	return 0
}

func TestAcquireThatIsCancelledJustAfterItsSwapLeavesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		store := &lateCanceller{cancel: cancel}
		if _, err := open(t, store, record.Options{}).NewLock("a").Acquire(ctx); !errors.Is(err, context.Canceled) {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		if r, _ := store.Read(t.Context(), "la"); len(r.Value) > 0 {
			t.Error("the lock is still held")
		}
	})
}
