package record_test

import (
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

// scriptRequests runs one step before each of the next requests. A nil step lets its request pass.
func scriptRequests(store *traced, steps ...func() error) {
	var sent atomic.Int64
	store.onRequest(func(_, _ string) error {
		if i := int(sent.Add(1)) - 1; i < len(steps) && steps[i] != nil {
			return steps[i]()
		}
		return nil
	})
}

// delayedStep returns a step of scriptRequests that takes d and ends in err.
func delayedStep(d time.Duration, err error) func() error {
	return func() error {
		time.Sleep(d)
		return err
	}
}

// The first request seems stuck, so a second writer begins after 1.1 s. That request ends after 1.5 s. A change that
// is queued by then must go with the second writer, which is free after 1.8 s.
func TestAReplacedWriterLeavesTheQueueToABetterOne(t *testing.T) {
	for name, steps := range map[string][]func() error{
		"both have a reply": {delayedStep(1500*ms, nil), delayedStep(200*ms, nil), delayedStep(500*ms, nil)},
		"the first fails":   {delayedStep(1500*ms, errReset), delayedStep(700*ms, nil), delayedStep(time.Second, nil)},
	} {
		synctest.Test(t, func(t *testing.T) {
			store := &traced{Store: new(recordtest.Memory)}
			lock := openBareLock(t, store)
			scriptRequests(store, steps...)
			began := time.Now()
			var earlier sync.WaitGroup
			defer earlier.Wait()
			for _, gap := range []time.Duration{100 * ms, 1100 * ms, 200 * ms} {
				earlier.Go(func() { _, _ = lock.ReadWord(t.Context()) })
				time.Sleep(gap)
			}
			if _, err := lock.ReadWord(t.Context()); err != nil || time.Since(began) != 1800*ms {
				t.Errorf("%s: the read returned %v after %v", name, err, time.Since(began))
			}
		})
	}
}

func TestAReleaseThatJoinsAThrottledBatchDoesNotBackOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := open(t, smallPool{&traced{Store: new(recordtest.Memory), delay: ms}}, record.Options{})
		h := acquire(t, permit(p))
		flood(t.Context(), p)
		go permit(p).Acquire(t.Context())
		synctest.Wait()
		began := time.Now()
		release(t, h)
		if took := time.Since(began); took > 9*ms {
			t.Errorf("the release took %v", took)
		}
	})
}

func TestAReleaseWakesAQueuedWaiterOfItsOwnProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lock := openBareLock(t, new(recordtest.Memory))
		first := claimBareLock(t, lock)
		var granted atomic.Bool
		go func() {
			_, err := lock.Wait(t.Context(), func(error) {})
			granted.Store(err == nil)
		}()
		time.Sleep(time.Second + 1)
		if err := first.Release(t.Context()); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if !granted.Load() {
			t.Error("the waiter sleeps on")
		}
	})
}

func TestARenewalReturnsWhenAnEarlierOneHasDoneItsWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &traced{Store: new(recordtest.Memory), delay: 10 * ms}
		lock := openBareLock(t, store)
		claims := []driver.Claim{claimBareLock(t, lock)}
		var renewed atomic.Int64
		for range 2 {
			go lock.RenewEach(t.Context(), claims, func(results ...driver.RenewResult) {
				if results[0].Err == nil {
					renewed.Add(1)
				}
			})
			time.Sleep(ms)
		}
		time.Sleep(10 * ms)
		if n := renewed.Load(); n != 2 {
			t.Errorf("%d of 2 renewals have succeeded", n)
		}
	})
}

type oneWriteASecond struct{ roundedClock }

func (oneWriteASecond) WriteInterval() time.Duration { return time.Second }

func TestASlowTryBlamesTheHolderAndNotTheWriteLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &traced{Store: new(recordtest.Memory)}
		lock := record.NewBareLock(open(t, oneWriteASecond{roundedClock{store, ms}}, record.Options{Lease: 12 * time.Second}))
		other := openBareLock(t, store.Store)
		scriptRequests(store, nil, delayedStep(0, record.ErrThrottled), func() error {
			time.Sleep(4500 * ms)
			_, err := other.Claim(t.Context())
			return err
		})
		var held *core.HeldError
		if _, err := lock.Claim(t.Context()); !errors.As(err, &held) {
			t.Errorf("the try returned %v", err)
		}
	})
}
