package record_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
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

// A lateStore executes each request at once, and delays its reply. A request without an idle connection first
// logs in, which takes three round trips, and a request that is cancelled closes its connection.
type lateStore struct {
	memory *recordtest.Memory
	room   chan struct{} // has a value for each connection in use
	idle   chan struct{} // has a value for each idle connection

	delay            atomic.Int64 // of each reply
	dead             atomic.Int64 // so many of the next requests get lost
	requests, logins atomic.Int64
	locks            atomic.Int64 // calls of Change
}

func newLateStore(conns int) *lateStore {
	return &lateStore{memory: new(recordtest.Memory), room: make(chan struct{}, conns), idle: make(chan struct{}, conns)}
}

func (s *lateStore) roundTrip(ctx context.Context, execute func()) error {
	select {
	case s.room <- struct{}{}:
		defer func() { <-s.room }()
	case <-ctx.Done():
		return ctx.Err()
	}
	delay := time.Duration(s.delay.Load()) + time.Millisecond
	select {
	case <-s.idle:
	default:
		s.logins.Add(1)
		if err := driver.Sleep(ctx, 3*delay); err != nil {
			return err
		}
	}
	s.requests.Add(1)
	if s.dead.Add(-1) >= 0 {
		<-ctx.Done()
		return ctx.Err()
	}
	execute()
	if err := driver.Sleep(ctx, delay); err != nil {
		return err
	}
	s.idle <- struct{}{}
	return nil
}

func (s *lateStore) Read(ctx context.Context, key string) (r record.Record, err error) {
	err = s.roundTrip(ctx, func() { r, _ = s.memory.Read(ctx, key) })
	return r, err
}

func (s *lateStore) Swap(ctx context.Context, key string, old, next record.Record) (r record.Record, done bool, err error) {
	err = s.roundTrip(ctx, func() { r, done, _ = s.memory.Swap(ctx, key, old, next) })
	return r, done, err
}

func (s *lateStore) ReadAll(ctx context.Context, keys []string) (all []record.Record, err error) {
	err = s.roundTrip(ctx, func() {
		for _, key := range keys {
			r, _ := s.memory.Read(ctx, key)
			all = append(all, r)
		}
	})
	return all, err
}

func (s *lateStore) SwapAll(ctx context.Context, swaps []record.Exchange) (done []bool, now time.Time, err error) {
	err = s.roundTrip(ctx, func() {
		for _, x := range swaps {
			r, swapped, _ := s.memory.Swap(ctx, x.Key, x.Old, x.Next)
			done = append(done, swapped)
			now = r.Now
		}
	})
	return done, now, err
}

// Change takes the five round trips of a transaction in SQL.
func (s *lateStore) Change(ctx context.Context, key string, f func(record.Record) (record.Record, bool)) (r record.Record, done bool, err error) {
	s.locks.Add(1)
	for range 4 {
		if err := s.roundTrip(ctx, func() {}); err != nil {
			return r, false, err
		}
	}
	err = s.roundTrip(ctx, func() {
		old, _ := s.memory.Read(ctx, key)
		if next, write := f(old); write {
			r, done, _ = s.memory.Swap(ctx, key, old, next)
		}
	})
	return r, done, err
}

func (s *lateStore) Diagnose(context.Context) error {
	s.requests.Add(1)
	return errors.New("the table is locked")
}

func (s *lateStore) MaxConns() int { return cap(s.room) }
func (*lateStore) Reserve() error  { return nil }
func (*lateStore) Unreserve()      {}

// holdLocks takes the locks "0", "1" and so on, and returns a function that reports their losses.
func holdLocks(t *testing.T, store record.Store, n int) (losses func() error) {
	t.Helper()
	p := open(t, store, record.Options{})
	var handles []core.Handle
	for i := range n {
		handles = append(handles, acquire(t, p.NewLock(fmt.Sprint(i))))
	}
	return func() (err error) {
		for _, h := range handles {
			err = errors.Join(err, h.Err())
		}
		return err
	}
}

func TestSlowStoreKeepsHoldsAndGetsNoMoreLoad(t *testing.T) {
	for _, holds := range []int{1, 3} {
		for _, delay := range []time.Duration{2100 * ms, 3300 * ms, 4400 * ms, 6100 * ms} {
			for _, terse := range []bool{false, true} {
				if terse && delay > 5*time.Second {
					continue // A read and a swap would take more than two thirds of the lease.
				}
				synctest.Test(t, func(t *testing.T) {
					store := newLateStore(16)
					store.memory.Terse = terse
					losses := holdLocks(t, store, holds)
					time.Sleep(2*time.Minute + time.Second)
					usual := store.requests.Load()
					store.delay.Store(int64(delay))
					time.Sleep(time.Minute)
					store.requests.Store(0)
					time.Sleep(2 * time.Minute)
					if err := losses(); err != nil || store.requests.Load() > usual || store.logins.Load() > 5 {
						t.Errorf("%d holds, replies after %v, terse %v: %d requests instead of %d, and %d logins: %v",
							holds, delay, terse, store.requests.Load(), usual, store.logins.Load(), err)
					}
				})
			}
		}
	}
}

func TestRenewalGetsPastADeadConnection(t *testing.T) {
	for _, holds := range []int{1, 3} {
		for _, conns := range []int{1, 2, 16} {
			synctest.Test(t, func(t *testing.T) {
				store := newLateStore(conns)
				losses := holdLocks(t, store, holds)
				for range 3 {
					store.dead.Store(int64(min(conns, 2)))
					time.Sleep(time.Minute)
				}
				if err := losses(); err != nil {
					t.Errorf("%d holds, %d connections: %v", holds, conns, err)
				}
				store.dead.Store(1000)
				time.Sleep(time.Minute)
				if err := losses(); err == nil || !strings.Contains(err.Error(), "the table is locked") {
					t.Errorf("%d holds, %d connections: without any reply got %v, want the diagnosis", holds, conns, err)
				}
			})
		}
	}
}

// The reply to a renewal arrives after that of its second attempt. The next renewal then meets two dead connections.
func TestAnOvertakenReplyDoesNotDelayLaterAttempts(t *testing.T) {
	for _, holds := range []int{1, 3} {
		synctest.Test(t, func(t *testing.T) {
			store := newLateStore(16)
			losses := holdLocks(t, store, holds)
			time.Sleep(4 * time.Second)
			store.delay.Store(int64(6 * time.Second))
			time.Sleep(2 * time.Second)
			store.delay.Store(0)
			time.Sleep(5500 * ms)
			store.dead.Store(2)
			time.Sleep(time.Minute)
			if err := losses(); err != nil {
				t.Errorf("%d holds: %v", holds, err)
			}
		})
	}
}

// A leader that computes reads each reply late. Its standbys do not, and refresh their places in its record.
func TestSimulatedBusyHolderKeepsItsLockBesideStandbys(t *testing.T) {
	for _, standbys := range []int{1, 3, 7} {
		for _, terse := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				store := newLateStore(16)
				store.memory.Terse = terse
				losses := holdLocks(t, store, 1)
				for range standbys {
					lock := open(t, store.memory, record.Options{}).NewLock("0")
					go func() { _, _ = lock.Acquire(t.Context()) }()
					time.Sleep(2900 * ms)
				}
				store.delay.Store(int64(2100 * ms))
				observer := open(t, store.memory, record.Options{})
				for range 300 {
					time.Sleep(time.Second)
					all, err := observer.Inspect(t.Context(), "0")
					if err = errors.Join(err, losses()); err != nil || len(all[0].Waiters) != standbys {
						t.Fatalf("%d standbys, terse %v: %v, %+v", standbys, terse, err, all)
					}
				}
			})
		}
	}
}

// A quick reader comes and goes so often that it would defeat every swap of a slow one. The slow reader
// locks the record if the store can, and otherwise needs the other's pauses.
func TestSlowReaderKeepsItsLockBesideABusyReader(t *testing.T) {
	for name, c := range map[string]struct {
		canLock bool
		delay   time.Duration
	}{
		"a store that locks": {canLock: true, delay: 15 * time.Second / 14},
		"another store":      {delay: 450 * ms},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				late := newLateStore(16)
				var store record.Store = late
				if !c.canLock {
					store = struct{ record.Store }{late}
				}
				h := acquire(t, core.Reader(open(t, store, record.Options{}).NewRWLock("a")))
				quick := core.Reader(open(t, late.memory, record.Options{}).NewRWLock("a"))
				late.delay.Store(int64(c.delay))
				for range 200 {
					release(t, acquire(t, quick))
					time.Sleep(300 * ms)
				}
				late.delay.Store(0)
				if err := h.Err(); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// The renewal begins after 5 s, and each read and swap takes one delay. The other reader's first visit outdates the
// slow reader's cached record, and a second one defeats the swap that follows a read.
func TestWhenASlowRenewalLocksItsRecord(t *testing.T) {
	for name, c := range map[string]struct {
		delay  time.Duration
		terse  bool // the renewal begins with a read, as on MySQL
		visits []time.Duration
		locks  bool
	}{
		"not for an outdated cache":     {delay: 700 * ms, visits: []time.Duration{1000 * ms}},
		"after a lost race":             {delay: 800 * ms, terse: true, visits: []time.Duration{5500 * ms}, locks: true},
		"not for one race, if slower":   {delay: 1070 * ms, terse: true, visits: []time.Duration{5500 * ms}},
		"after two lost swaps":          {delay: 1070 * ms, visits: []time.Duration{1000 * ms, 6500 * ms}, locks: true},
		"not if only a swap is in time": {delay: 1200 * ms, visits: []time.Duration{1000 * ms, 6500 * ms}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				store := newLateStore(16)
				store.memory.Terse = c.terse
				h := acquire(t, core.Reader(open(t, store, record.Options{}).NewRWLock("a")))
				began := time.Now()
				quick := core.Reader(open(t, store.memory, record.Options{}).NewRWLock("a"))
				time.Sleep(500 * ms) // for the provider's first sweep
				store.delay.Store(int64(c.delay))
				for _, at := range c.visits {
					time.Sleep(time.Until(began.Add(at)))
					release(t, acquire(t, quick))
				}
				time.Sleep(time.Minute)
				store.delay.Store(0)
				if locked := store.locks.Load() > 0; locked != c.locks || h.Err() != nil {
					t.Errorf("the record was locked %d times, and the hold's error is %v", store.locks.Load(), h.Err())
				}
			})
		})
	}
}

func TestASlowStoreGetsOneRequestForARecordAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &traced{Store: new(recordtest.Memory), delay: 1200 * ms}
		lock := open(t, store, record.Options{}).NewLock("a")
		release(t, acquire(t, lock)) // The provider learns how slow the store is.
		store.take()
		var all sync.WaitGroup
		for range 100 {
			all.Go(func() { _, _ = core.ReadValue(t.Context(), lock) })
			time.Sleep(70 * ms)
		}
		all.Wait()
		requests := store.take()
		for i := 1; i < len(requests); i++ {
			if gap := requests[i].sent.Sub(requests[i-1].sent); gap < store.delay {
				t.Fatalf("request %d was sent %v after the one before it", i, gap)
			}
		}
	})
}
