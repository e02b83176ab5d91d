package record_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

// An acquire and its release are two requests while the process knows the time, and one more after it has been
// idle for a lease. If swaps do not return the time, a clock sample lasts for a second.
func TestRequestsOfAPair(t *testing.T) {
	for terse, known := range map[bool]time.Duration{false: 14 * time.Second, true: 900 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			store := &counter{Store: &recordtest.Memory{Terse: terse}}
			l := open(t, store, record.Options{}).NewLock("a")
			release(t, acquire(t, l)) // There was no record, which only a read shows.
			for _, c := range []struct {
				idle time.Duration
				want int64
			}{{known, 2}, {16 * time.Second, 3}} {
				time.Sleep(c.idle)
				before := store.requests.Load()
				release(t, acquire(t, l))
				if n := store.requests.Load() - before; n != c.want {
					t.Errorf("after %v, and with swaps that return no time: %v, a pair took %d requests, want %d", c.idle, terse, n, c.want)
				}
			}
		})
	}
}

// The release of a hold and the acquire of the next waiter of the same process are one request.
func TestRequestsOfALocalHandOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &counter{Store: new(recordtest.Memory)}
		l := open(t, store, record.Options{}).NewLock("a")
		release(t, acquire(t, l))
		first, next := acquire(t, l), make(chan core.Handle)
		go func() { next <- acquire(t, l) }()
		synctest.Wait()
		before := store.requests.Load()
		release(t, first)
		second := <-next
		if n := store.requests.Load() - before; n != 1 || second.Token() <= first.Token() {
			t.Errorf("the hand-over took %d requests, and the token %d follows %d", n, second.Token(), first.Token())
		}
		release(t, second)
	})
}

// A batcher is a counter that executes many swaps in one request.
type batcher struct{ *counter }

func (b batcher) ReadAll(ctx context.Context, keys []string) (all []record.Record, err error) {
	b.requests.Add(1)
	for _, key := range keys {
		r, err := b.Store.Read(ctx, key)
		if err != nil {
			return nil, err
		}
		all = append(all, r)
	}
	return all, nil
}

func (b batcher) SwapAll(ctx context.Context, swaps []record.Exchange) (all []bool, now time.Time, err error) {
	b.requests.Add(1)
	for _, x := range swaps {
		r, done, err := b.Store.Swap(ctx, x.Key, x.Old, x.Next)
		if err != nil {
			return nil, now, err
		}
		all, now = append(all, done), r.Now
	}
	return all, now, nil
}

// The holds of a process on many names are renewed together, also while others change their records.
func TestRenewalsAreMadeTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := batcher{&counter{Store: new(recordtest.Memory)}}
		p, other := open(t, store, record.Options{}), open(t, store.Store, record.Options{})
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		renewals := func(most int64) {
			t.Helper()
			before := store.requests.Load()
			time.Sleep(time.Minute)
			if n := store.requests.Load() - before; n > 12*most {
				t.Errorf("100 holds took %d requests in a minute, want at most %d for each third of their lease", n, most)
			}
		}
		for i := range 100 {
			h := acquire(t, p.NewLock(fmt.Sprint(i)))
			defer release(t, h)
		}
		renewals(2)
		for i := range 100 {
			go other.NewLock(fmt.Sprint(i)).Acquire(ctx)
		}
		renewals(3)
		cancel()
	})
}

// A serial store has one connection, on which each request takes a while.
type serial struct {
	batcher
	conn      chan struct{}
	roundTrip time.Duration
}

// onConnection waits for the connection, and makes a request.
func onConnection[T any](ctx context.Context, s serial, f func() (T, error)) (reply T, err error) {
	select {
	case s.conn <- struct{}{}:
		defer func() { <-s.conn }()
	case <-ctx.Done():
		return reply, ctx.Err()
	}
	time.Sleep(s.roundTrip)
	return f()
}

func (s serial) Read(ctx context.Context, key string) (record.Record, error) {
	return onConnection(ctx, s, func() (record.Record, error) { return s.batcher.Read(ctx, key) })
}

func (s serial) Swap(ctx context.Context, key string, old, next record.Record) (r record.Record, done bool, err error) {
	done, err = onConnection(ctx, s, func() (bool, error) {
		r, done, err = s.batcher.Swap(ctx, key, old, next)
		return done, err
	})
	return r, done, err
}

func (s serial) ReadAll(ctx context.Context, keys []string) ([]record.Record, error) {
	return onConnection(ctx, s, func() ([]record.Record, error) { return s.batcher.ReadAll(ctx, keys) })
}

func (s serial) SwapAll(ctx context.Context, swaps []record.Exchange) (all []bool, now time.Time, err error) {
	all, err = onConnection(ctx, s, func() ([]bool, error) {
		all, now, err = s.batcher.SwapAll(ctx, swaps)
		return all, err
	})
	return all, now, err
}

// lostOnASlowStore returns how many of 60 holds, which began one after another, are lost in a minute.
func lostOnASlowStore(t *testing.T, trip time.Duration) (lost int) {
	synctest.Test(t, func(t *testing.T) {
		store := serial{batcher{&counter{Store: new(recordtest.Memory)}}, make(chan struct{}, 1), trip}
		p := open(t, store, record.Options{Lease: 6 * time.Second})
		var held []core.Handle
		for i := range 60 {
			held = append(held, acquire(t, p.NewLock(fmt.Sprint(i))))
		}
		time.Sleep(time.Minute)
		for _, h := range held {
			if h.Err() != nil {
				lost++
			}
		}
	})
	return lost
}

// Holds are renewed together on a store that is too slow to renew them one by one. If it is so slow that some
// renewals are late, abandoned requests rarely clog it.
func TestNightlyManyHoldsOnASlowStore(t *testing.T) {
	locktest.Nightly(t)
	if lost := lostOnASlowStore(t, 100*time.Millisecond); lost > 0 {
		t.Errorf("%d of 60 holds were lost", lost)
	}
	const tries = 15
	lost := 0
	for range tries {
		lost += lostOnASlowStore(t, 150*time.Millisecond)
	}
	if lost > tries*60/2 {
		t.Errorf("on a slower store %d of %d holds were lost", lost, tries*60)
	}
}

// A lateBatcher replies to its first batch of swaps after that renewal's deadline.
type lateBatcher struct {
	batcher
	first       sync.Once
	interrupted atomic.Bool
}

func (b *lateBatcher) SwapAll(ctx context.Context, swaps []record.Exchange) ([]bool, time.Time, error) {
	var delay time.Duration
	b.first.Do(func() { delay = 600 * time.Millisecond })
	if time.Sleep(delay); ctx.Err() != nil {
		b.interrupted.Store(true)
	}
	return b.batcher.SwapAll(ctx, swaps)
}

// To interrupt a request, a database client closes its connection, which may be the one reserved for renewals.
func TestOneLateBatchIsNotInterrupted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &lateBatcher{batcher: batcher{&counter{Store: new(recordtest.Memory)}}}
		p := open(t, store, record.Options{Lease: 2 * time.Second})
		defer release(t, acquire(t, p.NewLock("a")))
		defer release(t, acquire(t, p.NewLock("b")))
		if time.Sleep(5 * time.Second); store.interrupted.Load() {
			t.Error("the batch was interrupted")
		}
	})
}

// A process that waits for many names polls them together, and finds each grant as soon as it would alone.
func TestPollsAreMadeTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := batcher{&counter{Store: new(recordtest.Memory)}}
		p := open(t, serial{store, make(chan struct{}, 16), 2 * ms}, record.Options{})
		holder := open(t, store.Store, record.Options{})
		var held []core.Handle
		granted := make(chan core.Handle)
		for i := range 100 {
			held = append(held, acquire(t, holder.NewLock(fmt.Sprint(i))))
			go func() { granted <- acquire(t, p.NewLock(fmt.Sprint(i))) }()
			time.Sleep(7 * ms)
		}
		time.Sleep(5 * time.Second)
		before := store.requests.Load()
		time.Sleep(15 * time.Second)
		perSecond := (store.requests.Load() - before) / 15
		if t.Logf("%d requests a second", perSecond); perSecond > 40 {
			t.Error("the waiters send too many requests")
		}
		began := time.Now()
		for _, h := range held {
			release(t, h)
		}
		for range held {
			defer release(t, <-granted)
		}
		if took := time.Since(began); took > 550*ms {
			t.Errorf("the hand-overs took %v", took)
		}
	})
}

func TestRenewalsDoNotReadCachedRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := batcher{&counter{Store: new(recordtest.Memory)}}
		p := open(t, store, record.Options{})
		defer release(t, acquire(t, p.NewLock("a")))
		defer release(t, acquire(t, p.NewLock("b")))
		store.requests.Store(0)
		time.Sleep(6 * time.Second)
		if n := store.requests.Load(); n != 1 {
			t.Errorf("a renewal took %d requests", n)
		}
	})
}

func TestAnAcquireUsesTheReadThatItHasWaitedFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &traced{Store: new(recordtest.Memory), delay: 10 * ms}
		lock := open(t, store, record.Options{}).NewLock("a")
		release(t, acquire(t, lock))
		store.take()
		go core.ReadValue(t.Context(), lock)
		synctest.Wait()
		acquire(t, lock)
		store.expect(t, "a read of the value and an acquire", "read swap")
	})
}

func TestAReleaseTakesOneRequestOnAStoreWithTags(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &traced{Store: withExactClock(&leaseClient{leaseServer: newLeaseServer()})}
		h := acquire(t, open(t, store, record.Options{}).NewLock("a"))
		store.take()
		release(t, h)
		store.expect(t, "the release", "swap")
	})
}
