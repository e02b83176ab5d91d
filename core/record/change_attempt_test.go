package record_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

// errScriptedRefusal makes a scriptedLocker refuse a swap, although the record has not changed.
var errScriptedRefusal = errors.New("refuse the swap")

// A scriptedLocker is a traced store that can lock a record. Its clock is ahead by jump while it does.
type scriptedLocker struct {
	*traced
	jump time.Duration
}

// newScriptedLocker returns a store that has the record of a free lock.
func newScriptedLocker(t *testing.T) scriptedLocker {
	records := new(recordtest.Memory)
	release(t, acquire(t, open(t, &traced{Store: records}, record.Options{}).NewLock("a")))
	return scriptedLocker{traced: &traced{Store: records}}
}

func (s scriptedLocker) Swap(ctx context.Context, key string, old, next record.Record) (record.Record, bool, error) {
	r, done, err := s.traced.Swap(ctx, key, old, next)
	if errors.Is(err, errScriptedRefusal) {
		return record.Record{}, false, nil
	}
	return r, done, err
}

func (s scriptedLocker) Change(ctx context.Context, key string, f func(record.Record) (record.Record, bool)) (record.Record, bool, error) {
	if err := s.send("lock", key); err != nil {
		return record.Record{}, false, err
	}
	records := shiftedClock{s.Store, s.jump}
	old, err := records.Read(ctx, key)
	if err != nil {
		return record.Record{}, false, err
	}
	if next, write := f(old); write {
		return records.Swap(ctx, key, old, next)
	}
	return record.Record{}, false, nil
}

func TestALeaseCountsFromTheTimeOfTheLockedRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newScriptedLocker(t)
		store.jump = time.Hour
		scriptRequests(store.traced, nil, delayedStep(1500*ms, errReset))
		claimBareLock(t, openBareLock(t, store))
		other := openBareLock(t, shiftedClock{store.Store, store.jump})
		if _, err := other.Claim(t.Context()); !errors.Is(err, core.ErrNotAcquired) {
			t.Errorf("a try beside the holder returned %v", err)
		}
	})
}

func TestAFailedLockAfterAHungSwapIsFollowedByASwap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newScriptedLocker(t)
		scriptRequests(store.traced, nil, delayedStep(1500*ms, errReset), nil, delayedStep(0, errReset))
		claimBareLock(t, openBareLock(t, store))
		store.expect(t, "the try", "read swap read lock read swap")
	})
}

func TestATryEndsWhenTheLockedRecordShowsAHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newScriptedLocker(t)
		other := openBareLock(t, store.Store)
		scriptRequests(store.traced, nil, delayedStep(1500*ms, errReset), nil, func() error {
			_, err := other.Claim(t.Context())
			return err
		})
		if _, err := openBareLock(t, store).Claim(t.Context()); !errors.Is(err, core.ErrNotAcquired) {
			t.Errorf("the try returned %v", err)
		}
		synctest.Wait() // The failed swap may have taken effect, so one more read in the background looks for its entry.
		store.expect(t, "the try and its cleanup", "read swap read lock read")
	})
}

func TestTheBatchAfterALockedOneSwapsAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newScriptedLocker(t)
		lock := openBareLock(t, store)
		scriptRequests(store.traced, nil, delayedStep(0, errScriptedRefusal), nil, delayedStep(100*ms, nil))
		go lock.Claim(t.Context())
		time.Sleep(50 * ms)
		store.expect(t, "the try", "read swap read lock")
		ctx, cancel := context.WithCancel(t.Context())
		defer synctest.Wait() // The waiter leaves before the provider is closed.
		defer cancel()
		go lock.Wait(ctx, func(error) {})
		time.Sleep(100 * ms)
		if requests := store.take(); len(requests.only("swap")) != 1 || len(requests.only("lock")) != 0 {
			t.Errorf("the requests of the waiter are %q", requests)
		}
	})
}

// A mostlyStale store finds no record in 20 of 21 reads.
type mostlyStale struct {
	record.Store
	reads     atomic.Int64
	onCurrent func() // is called during the other reads
}

func (s *mostlyStale) Read(ctx context.Context, key string) (record.Record, error) {
	if s.reads.Add(1)%21 != 0 {
		return record.Record{Now: time.Now()}, nil
	}
	s.onCurrent()
	return s.Store.Read(ctx, key)
}

func TestEachBatchOutlastsTwentyStaleReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &mostlyStale{Store: new(recordtest.Memory)}
		lock := openBareLock(t, store)
		claimBareLock(t, lock)
		read := func() {
			if _, err := lock.ReadWord(t.Context()); err != nil {
				t.Error(err)
			}
		}
		var second sync.WaitGroup
		store.reads.Store(0)
		store.onCurrent = sync.OnceFunc(func() {
			second.Go(read)
			time.Sleep(ms)
		})
		read()
		second.Wait()
	})
}
