package record_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

// A rowLocking store locks a record for each swap, as a database does, and is one round trip away.
type rowLocking struct {
	*network
	lock chan struct{}
}

func (r rowLocking) Swap(ctx context.Context, key string, old, next record.Record) (record.Record, bool, error) {
	r.lock <- struct{}{}
	defer func() { <-r.lock }()
	return r.network.Swap(ctx, key, old, next)
}

// Change implements record.Locker, in five round trips as a transaction does.
func (r rowLocking) Change(ctx context.Context, key string, f func(record.Record) (record.Record, bool)) (record.Record, bool, error) {
	time.Sleep(2 * r.roundTrip)
	r.lock <- struct{}{}
	defer func() { <-r.lock }()
	old, err := r.Memory.Read(ctx, key)
	time.Sleep(r.roundTrip)
	if err != nil || old.Version == 0 {
		return record.Record{}, false, err
	}
	next, write := f(old)
	if !write {
		return record.Record{}, false, nil
	}
	time.Sleep(2 * r.roundTrip)
	return r.Memory.Swap(ctx, key, old, next)
}

// A swapCounter counts the swaps outside transactions.
type swapCounter struct {
	rowLocking
	swaps atomic.Int64
}

func (c *swapCounter) Swap(ctx context.Context, key string, old, next record.Record) (record.Record, bool, error) {
	c.swaps.Add(1)
	return c.rowLocking.Swap(ctx, key, old, next)
}

// A client that is 80 ms away gets its turn among ten that are near. Three lost swaps, their reads and one
// transaction take 1.4 s on average. About one wait in a hundred takes a second more, for a random backoff or a second
// poll, and these delays can add up. So the bound of a single wait is the number of swaps before the transaction.
func TestSimulatedFarClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const waits = 20
		const maxSwaps = 10
		store := new(recordtest.Memory)
		lock := make(chan struct{}, 1)
		at := func(trip time.Duration) rowLocking {
			return rowLocking{&network{Memory: store, roundTrip: trip}, lock}
		}
		var all sync.WaitGroup
		var stop atomic.Bool
		for range 10 {
			p := open(t, at(time.Millisecond), record.Options{})
			all.Go(func() {
				for !stop.Load() {
					h := acquire(t, p.NewLock("a"))
					time.Sleep(rand.N(4 * time.Millisecond))
					release(t, h)
				}
			})
		}
		farStore := &swapCounter{rowLocking: at(80 * time.Millisecond)}
		far := open(t, farStore, record.Options{})
		var total time.Duration
		for range waits {
			farStore.swaps.Store(0)
			start := time.Now()
			h := acquire(t, far.NewLock("a"))
			total += time.Since(start)
			if swaps := farStore.swaps.Load(); swaps > maxSwaps {
				t.Errorf("the distant client has sent %d swaps for one acquire", swaps)
			}
			release(t, h)
		}
		if mean := total / waits; mean > 1800*time.Millisecond {
			t.Errorf("the distant client waited for %v on average", mean)
		}
		stop.Store(true)
		all.Wait()
	})
}

// A counter counts the requests.
type counter struct {
	record.Store
	requests atomic.Int64
}

func (c *counter) Read(ctx context.Context, key string) (record.Record, error) {
	c.requests.Add(1)
	return c.Store.Read(ctx, key)
}

func (c *counter) Swap(ctx context.Context, key string, old, next record.Record) (record.Record, bool, error) {
	c.requests.Add(1)
	return c.Store.Swap(ctx, key, old, next)
}

// Many long-time waiters poll rarely, and a lock that changes hands quickly is handed over quickly.
func TestSimulatedPauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &counter{Store: &network{Memory: new(recordtest.Memory), roundTrip: time.Millisecond}}
		holder := open(t, store, record.Options{})
		h := acquire(t, holder.NewLock("idle"))
		ctx, cancel := context.WithCancel(t.Context())
		for range 100 {
			p := open(t, store, record.Options{})
			go p.NewLock("idle").Acquire(ctx)
		}
		time.Sleep(time.Minute)
		before := store.requests.Load()
		time.Sleep(time.Minute)
		if n := store.requests.Load() - before; n > 50*60 {
			t.Errorf("100 waiters send %d requests a minute", n)
		} else {
			t.Log(n)
		}
		cancel()
		release(t, h)

		var took []time.Duration
		providers := []*record.Provider{open(t, store, record.Options{}), open(t, store, record.Options{})}
		h = acquire(t, providers[0].NewLock("busy"))
		for i := range 100 {
			var released time.Time
			next := make(chan time.Time)
			go func() {
				h = acquire(t, providers[(i+1)%2].NewLock("busy"))
				next <- time.Now()
			}()
			time.Sleep(20 * time.Millisecond)
			old := h
			released = time.Now()
			release(t, old)
			took = append(took, (<-next).Sub(released))
		}
		slices.Sort(took)
		if p50 := took[len(took)/2]; p50 > 10*time.Millisecond {
			t.Errorf("half of the hand-overs take more than %v", p50)
		}
		release(t, h)
	})
}

// A lock that is held only briefly passes between processes about as fast as the store replies, and the
// waiters do not flood the store for that. The random pauses make one round take from 1 to about
// 8 requests for a pair, so the test judges the mean of many.
func TestSimulatedShortHoldsOfSeveralProcesses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const roundTrip, rounds = 300 * time.Microsecond, 16
		const pairs = rounds * 4 * 4 * 25
		store := &counter{Store: &network{Memory: new(recordtest.Memory), roundTrip: roundTrip}}
		start := time.Now()
		for round := range rounds {
			var all sync.WaitGroup
			for range 4 {
				p := open(t, store, record.Options{})
				for range 4 {
					all.Go(func() {
						for range 25 {
							release(t, acquire(t, p.NewLock(fmt.Sprint("a", round))))
						}
					})
				}
			}
			all.Wait()
		}
		took, requests := time.Since(start)/pairs, float64(store.requests.Load())/pairs
		t.Logf("%v and %.1f requests for a pair", took, requests)
		if lone := 2 * roundTrip; took > 3*lone || requests > 7 {
			t.Errorf("a pair takes %v and %.1f requests; without contention it takes %v and 2", took, requests, lone)
		}
	})
}

// A long queue drains quickly after a long hold: a waiter that is late does not make those behind it later still.
func TestSimulatedAQueueDrainsAfterALongHold(t *testing.T) {
	onSites(t, "lock", func(t *testing.T, s *site) {
		h := acquire(t, open(t, s.at(ms), record.Options{}).NewLock("a"))
		var all sync.WaitGroup
		for range 100 {
			p := open(t, s.at(ms), record.Options{})
			all.Go(func() { release(t, acquire(t, p.NewLock("a"))) })
			time.Sleep(100 * ms)
		}
		began := time.Now()
		release(t, h)
		all.Wait()
		if time.Since(began) > 3500*ms {
			t.Errorf("100 empty holds took %v", time.Since(began))
		}
	}, "plain", "locking")
}

func TestEveryTryBehindAWaiterFailsAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lock := open(t, new(recordtest.Memory), record.Options{}).NewLock("a")
		defer release(t, acquire(t, lock))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		go lock.Acquire(ctx)
		synctest.Wait()
		for try := 1; try <= 5; try++ {
			began := time.Now()
			_, err := lock.TryAcquire(ctx)
			if took := time.Since(began); took > 0 || !errors.Is(err, core.ErrNotAcquired) {
				t.Fatalf("try %d returned %v after %v", try, err, took)
			}
		}
	})
}
