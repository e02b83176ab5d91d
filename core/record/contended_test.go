package record_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

// A contended store refuses some swaps, as if others were always quicker. Its records can be locked.
type contended struct {
	*recordtest.Memory
	refuse     atomic.Int64
	beforeLock func() // or nil
}

func (c *contended) Swap(ctx context.Context, key string, old, next record.Record) (record.Record, bool, error) {
	if c.refuse.Add(-1) >= 0 {
		return record.Record{}, false, nil
	}
	return c.Memory.Swap(ctx, key, old, next)
}

// Change implements record.Locker.
func (c *contended) Change(ctx context.Context, key string, f func(record.Record) (record.Record, bool)) (record.Record, bool, error) {
	if c.beforeLock != nil {
		c.beforeLock()
	}
	old, err := c.Read(ctx, key)
	if err != nil || old.Version == 0 {
		return record.Record{}, false, err
	}
	next, write := f(old)
	if !write {
		return record.Record{}, false, nil
	}
	return c.Memory.Swap(ctx, key, old, next)
}

// A record that is deleted under contention is created again: there is nothing to lock then.
func TestContendedRecordIsDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &contended{Memory: new(recordtest.Memory)}
		p := open(t, s, record.Options{})
		release(t, acquire(t, p.NewLock("a")))
		synctest.Wait() // The provider may sweep, which has a record of its own.
		deletions := 0
		s.beforeLock = func() {
			deletions++
			if n, err := s.Sweep(t.Context(), 1<<62); n == 0 || err != nil {
				t.Errorf("%d records were deleted, %v", n, err)
			}
		}
		s.refuse.Store(2) // one update and one insert
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		h, err := p.NewLock("a").Acquire(ctx)
		if err != nil || deletions != 1 {
			t.Fatalf("after %d deletions: %v", deletions, err)
		}
		release(t, h)
	})
}

// Tokens grow even if a change locks the record after a failover that has lost the last changes, to a server
// whose clock is behind.
func TestContendedRecordIsOld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &contended{Memory: new(recordtest.Memory)}
		p := open(t, s, record.Options{})
		release(t, acquire(t, p.NewLock("a")))
		restore := s.Snapshot()
		time.Sleep(time.Second)
		before := acquire(t, p.NewLock("a"))
		release(t, before)
		restore()
		s.SetClock(-time.Hour)
		s.refuse.Store(5)
		after := acquire(t, p.NewLock("a"))
		if after.Token() <= before.Token() {
			t.Errorf("the token %d comes after %d", after.Token(), before.Token())
		}
		release(t, after)
	})
}

// A distant store takes a round trip for each request, and has no watches.
type distant struct {
	store     record.Store
	roundTrip time.Duration
}

func (d distant) Read(ctx context.Context, key string) (record.Record, error) {
	time.Sleep(d.roundTrip / 2)
	defer time.Sleep(d.roundTrip / 2)
	return d.store.Read(ctx, key)
}

func (d distant) Swap(ctx context.Context, key string, old, next record.Record) (record.Record, bool, error) {
	time.Sleep(d.roundTrip / 2)
	defer time.Sleep(d.roundTrip / 2)
	return d.store.Swap(ctx, key, old, next)
}

// Each holder queues again after its release. That costs the next holder's release no conflict, with
// which a pair would take more than twice a hold and a round trip.
func TestABusyLockOfSeveralProcessesIsReleasedByOneSwap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const processes, rounds, hold, roundTrip = 8, 50, 2 * time.Millisecond, 2 * time.Millisecond
		s := distant{new(recordtest.Memory), roundTrip}
		began := time.Now()
		var all sync.WaitGroup
		for range processes {
			p := open(t, s, record.Options{})
			all.Go(func() {
				for range rounds {
					h := acquire(t, p.NewLock("a"))
					time.Sleep(hold)
					release(t, h)
				}
			})
		}
		all.Wait()
		ratio := float64(time.Since(began)) / float64(processes*rounds*(hold+roundTrip))
		t.Logf("%.2f times the limit", ratio)
		if ratio > 1.6 {
			t.Errorf("a pair takes %.2f times a hold and a round trip", ratio)
		}
	})
}

// An unlockable store cannot lock a record for a while, and says so at once.
type unlockable struct {
	contended
	until time.Time
	locks atomic.Int64
}

func (u *unlockable) Change(ctx context.Context, key string, f func(record.Record) (record.Record, bool)) (record.Record, bool, error) {
	if u.locks.Add(1) > 200 {
		return record.Record{}, false, errors.New("the writer locks without a pause")
	}
	if time.Now().Before(u.until) {
		return record.Record{}, false, nil
	}
	return u.contended.Change(ctx, key, f)
}

// A server may refuse the swap that creates a record although there is none, as the victim of a deadlock.
func TestARefusedInsertIsRepeated(t *testing.T) {
	for refusals := range int64(15) {
		synctest.Test(t, func(t *testing.T) {
			s := &unlockable{Memory: new(recordtest.Memory)}
			s.refuse.Store(refusals)
			h, err := open(t, s, record.Options{}).NewLock("a").TryAcquire(t.Context())
			if err != nil || s.locks.Load() > refusals/4 {
				t.Fatalf("%d refusals: %d attempts to lock, %v", refusals, s.locks.Load(), err)
			}
			release(t, h)
		})
	}
}

func TestAFailedLockIsRepeatedAfterAPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &unlockable{Memory: new(recordtest.Memory)}
		h := acquire(t, open(t, s, record.Options{}).NewLock("a"))
		synctest.Wait()
		s.until = time.Now().Add(time.Second)
		s.refuse.Store(1)
		release(t, h)
		if n := s.locks.Load(); n < 2 || n > 110 {
			t.Errorf("%d attempts to lock in a second", n)
		}
	})
}

// A caller that gives up while the record is being locked does not cost the others of its batch that lock.
func TestALockOutlastsACallerThatGivesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &unlockable{Memory: new(recordtest.Memory)}
		permits := open(t, s, record.Options{}).NewSemaphore("a", 2)
		release(t, acquire(t, permits))
		synctest.Wait()

		impatient, giveUp := context.WithCancel(t.Context())
		defer giveUp()
		locks := 0
		s.beforeLock = func() {
			locks++
			giveUp()
			time.Sleep(time.Millisecond)
		}
		s.until = time.Now().Add(100 * time.Millisecond) // Both acquires are in one batch by then.
		s.refuse.Store(1000)
		var other sync.WaitGroup
		other.Go(func() {
			if _, err := permits.Acquire(impatient); !errors.Is(err, context.Canceled) {
				t.Errorf("the cancelled acquire returns %v", err)
			}
		})
		h := acquire(t, permits)
		other.Wait()
		if locks != 1 {
			t.Errorf("the record was locked %d times, want once", locks)
		}

		s.refuse.Store(0)
		second, err := permits.TryAcquire(t.Context())
		if err != nil {
			t.Fatalf("the cancelled acquire has kept a permit: %v", err)
		}
		release(t, second)
		release(t, h)
	})
}
