package record_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

// A contended store refuses some swaps, as if others were always quicker, and then calls a function.
// Its records can be locked.
type contended struct {
	*recordtest.Memory
	refuse atomic.Int64
	then   func()
}

func (c *contended) Swap(ctx context.Context, key string, old, next record.Record) (record.Record, bool, error) {
	switch n := c.refuse.Add(-1); {
	case n > 0:
		return record.Record{}, false, nil
	case n == 0:
		c.then()
		return record.Record{}, false, nil
	}
	return c.Memory.Swap(ctx, key, old, next)
}

// Change implements record.Locker.
func (c *contended) Change(ctx context.Context, key string, f func(record.Record) (record.Record, bool)) (record.Record, bool, error) {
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
		s.then = func() {
			if n, err := s.Sweep(t.Context(), 1<<62); n != 1 || err != nil {
				t.Errorf("%d records were deleted, %v", n, err)
			}
		}
		p := open(t, s, record.Options{})
		release(t, acquire(t, p.NewLock("a")))
		s.refuse.Store(5)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		h, err := p.NewLock("a").Acquire(ctx)
		if err != nil {
			t.Fatal(err)
		}
		release(t, h)
	})
}

// Tokens grow even if a change locks the record after a failover that has lost the last changes, to a server
// whose clock is behind.
func TestContendedRecordIsOld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &contended{Memory: new(recordtest.Memory), then: func() {}}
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
