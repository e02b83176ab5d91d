package record_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

// Whatever is lost or delayed, nobody acquires before the former holder knows that its hold has ended, tokens
// grow, and nothing is left behind: with a lease of an hour, one orphan would block everybody.
func TestFaults(t *testing.T) {
	for _, terse := range []bool{false, true} {
		for range 10 {
			synctest.Test(t, func(t *testing.T) { testFaults(t, terse) })
		}
	}
}

func testFaults(t *testing.T, terse bool) {
	n := &network{Memory: &recordtest.Memory{Terse: terse}, roundTrip: 3 * time.Millisecond, faultRate: 0.03}
	var mu sync.Mutex
	var last core.Handle
	var all sync.WaitGroup
	for i := range 6 {
		p := open(t, n, record.Options{Lease: time.Hour, FIFO: i%2 == 0})
		all.Go(func() {
			for range 40 {
				ctx, cancel := context.WithTimeout(t.Context(), rand.N(3*time.Second))
				h, err := p.NewLock("a").Acquire(ctx)
				cancel()
				if err != nil {
					continue
				}
				mu.Lock()
				if last != nil && (last.Err() == nil || last.Token() >= h.Token()) {
					t.Errorf("%d acquired after %d, whose hold is %v", h.Token(), last.Token(), last.Err())
				}
				last = h
				mu.Unlock()
				time.Sleep(rand.N(20 * time.Millisecond))
				_ = h.Release(t.Context())
			}
			p.Close() // Waits for the background releases.
		})
	}
	all.Wait()
	n.delayed.Wait()
	if last == nil {
		t.Error("nobody ever acquired the lock")
	}
	if left, err := open(t, n.Memory, record.Options{}).Inspect(t.Context(), "a"); len(left) > 0 || err != nil {
		t.Errorf("left behind: %+v, %v", left, err)
	}
}

// A swap that arrives after its sender got an error must fail, although nobody else has changed the record in
// between.
func TestLateSwap(t *testing.T) {
	for _, used := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			n := &network{Memory: new(recordtest.Memory)}
			p := open(t, n, record.Options{Lease: time.Hour})
			if used {
				release(t, acquire(t, p.NewLock("a")))
			}
			n.set(func() { n.late = true })
			if _, err := p.NewLock("a").TryAcquire(t.Context()); !errors.Is(err, errReset) || !errors.Is(err, core.ErrUnavailable) {
				t.Fatalf("the error is %v", err)
			}
			n.set(func() { n.late = false })
			n.delayed.Wait()
			time.Sleep(time.Minute)
			h, err := p.NewLock("a").TryAcquire(t.Context())
			if err != nil {
				t.Fatalf("an orphan is left (used before: %v): %v", used, err)
			}
			release(t, h)
		})
	}
}

// A denyingStore denies all swaps while denied is set.
type denyingStore struct {
	record.Store
	denied    atomic.Bool
	losesNext atomic.Bool // the next swap is stored, but gets no reply and sets denied
}

func (s *denyingStore) Swap(ctx context.Context, key string, old, next record.Record) (record.Record, bool, error) {
	if s.denied.Load() {
		return record.Record{}, false, errclass.New(core.Denied, errors.New("wrong password"), "")
	}
	r, done, err := s.Store.Swap(ctx, key, old, next)
	if s.losesNext.Swap(false) {
		s.denied.Store(true)
		<-ctx.Done()
		return record.Record{}, false, ctx.Err()
	}
	return r, done, err
}

// The release of a swap without a reply outlasts a refused login.
func TestAnAbandonedSwapIsReleasedAfterARefusedLogin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		memory := new(recordtest.Memory)
		store := &denyingStore{Store: memory}
		store.losesNext.Store(true)
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		if _, err := open(t, store, record.Options{Lease: time.Hour}).NewLock("a").Acquire(ctx); err == nil {
			t.Fatal("the lock was acquired without a reply")
		}
		time.Sleep(8 * time.Second)
		store.denied.Store(false)
		time.Sleep(2 * time.Second)
		if left, err := open(t, memory, record.Options{}).Inspect(t.Context(), "a"); len(left) > 0 || err != nil {
			t.Errorf("left behind: %+v, %v", left, err)
		}
	})
}

// Close does not wait for the release of a swap that the store has denied.
func TestCloseDoesNotRetryAfterADeniedSwap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &denyingStore{Store: new(recordtest.Memory)}
		store.denied.Store(true)
		p := open(t, store, record.Options{})
		began := time.Now()
		if _, err := p.NewLock("a").Acquire(t.Context()); err == nil {
			t.Fatal("the lock was acquired without a write")
		}
		if err := p.Close(); err != nil || time.Since(began) > 0 {
			t.Errorf("Close returned %v after %v", err, time.Since(began))
		}
	})
}

// A holder whose store is unreachable notices before the next one acquires, and a dead waiter is skipped.
func TestLeases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := new(recordtest.Memory)
		near, far := &network{Memory: store}, &network{Memory: store}
		o := record.Options{Lease: 10 * time.Second}
		a, b, c := open(t, far, o), open(t, far, o), open(t, near, o)
		h := acquire(t, a.NewLock("a"))
		time.Sleep(time.Minute)
		if h.Err() != nil {
			t.Fatalf("a hold that is renewed has ended: %v", h.Err())
		}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go b.NewLock("a").Acquire(ctx) // It waits before c, and dies.
		time.Sleep(time.Second)
		far.set(func() { far.cut = true })
		start := time.Now()
		var lostAfter time.Duration
		go func() {
			<-h.Done()
			lostAfter = time.Since(start)
		}()
		next := acquire(t, c.NewLock("a"))
		took := time.Since(start)
		synctest.Wait()
		if lostAfter == 0 || lostAfter >= took || took > 22*time.Second {
			t.Errorf("the holder noticed after %v, and the next one acquired after %v", lostAfter, took)
		}
		if next.Token() <= h.Token() {
			t.Errorf("the token %d comes after %d", next.Token(), h.Token())
		}
	})
}

// During an outage, holds last and waits continue; only an attempt that does not wait fails.
func TestOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &network{Memory: new(recordtest.Memory), roundTrip: time.Millisecond}
		a, b := open(t, n, record.Options{}), open(t, n, record.Options{})
		h := acquire(t, a.NewLock("a"))
		var err error
		var next core.Handle
		done := make(chan struct{})
		go func() {
			next, err = b.NewLock("a").Acquire(t.Context())
			close(done)
		}()
		time.Sleep(time.Second)
		n.set(func() { n.cut = true })
		if _, err := a.NewLock("b").TryAcquire(t.Context()); !errors.Is(err, core.ErrUnavailable) {
			t.Errorf("an attempt without a store returned %v", err)
		}
		time.Sleep(8 * time.Second)
		n.set(func() { n.cut = false })
		time.Sleep(time.Minute)
		if h.Err() != nil {
			t.Errorf("the hold has ended: %v", h.Err())
		}
		select {
		case <-done:
			t.Fatalf("the wait has ended: %v", err)
		default:
		}
		release(t, h)
		<-done
		if err != nil || next.Token() <= h.Token() {
			t.Errorf("the waiter got %v, %v", next, err)
		}
	})
}

// A process that has sampled the store's clock expires no valid lease when that clock is set forward. When it
// is set back, the lease of a dead holder still expires.
func TestClockOfTheStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := new(recordtest.Memory)
		n := &network{Memory: store}
		a, b := open(t, store, record.Options{}), open(t, n, record.Options{})
		release(t, acquire(t, b.NewLock("other")))
		h := acquire(t, a.NewLock("a"))
		store.SetClock(time.Hour)
		if _, err := b.NewLock("a").TryAcquire(t.Context()); !errors.Is(err, core.ErrNotAcquired) {
			t.Errorf("with the clock set forward a second holder gets %v", err)
		}
		time.Sleep(time.Minute)
		if _, err := b.NewLock("a").TryAcquire(t.Context()); !errors.Is(err, core.ErrNotAcquired) || h.Err() != nil {
			t.Errorf("a minute later a second holder gets %v, and the first one %v", err, h.Err())
		}
		release(t, h)
		dead := acquire(t, b.NewLock("a"))
		n.set(func() { n.cut = true })
		store.SetClock(-time.Hour)
		start := time.Now()
		next := acquire(t, a.NewLock("a"))
		if took := time.Since(start); took > 35*time.Second || dead.Err() == nil || next.Token() <= dead.Token() {
			t.Errorf("with the clock set back, %d follows %d after %v", next.Token(), dead.Token(), took)
		}
	})
}

// After a failover that loses the last swaps, holds that the store no longer knows end at their next renewal,
// and tokens grow.
func TestFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := new(recordtest.Memory)
		a, b := open(t, store, record.Options{}), open(t, store, record.Options{})
		release(t, acquire(t, a.NewLock("a")))
		restore := store.Snapshot()
		h := acquire(t, a.NewLock("a"))
		time.Sleep(time.Millisecond)
		restore()
		next := acquire(t, b.NewLock("a"))
		if next.Token() <= h.Token() {
			t.Errorf("the token %d comes after %d", next.Token(), h.Token())
		}
		time.Sleep(6 * time.Second)
		if h.Err() == nil || next.Err() != nil {
			t.Errorf("the former holder reports %v, and the new one %v", h.Err(), next.Err())
		}
	})
}

// Stale reads from a replica never end a hold, or start a second one; and if reads are always stale, the error
// says so.
func TestReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := new(recordtest.Memory)
		n := &network{Memory: store, roundTrip: time.Millisecond}
		p, other := open(t, n, record.Options{}), open(t, store, record.Options{})
		release(t, acquire(t, p.NewLock("a")))
		old, _ := store.Read(t.Context(), "la")
		h := acquire(t, p.NewLock("a"))
		n.set(func() { n.replica = func(string) (record.Record, bool) { return old, true } })
		time.Sleep(time.Minute)
		if h.Err() != nil {
			t.Errorf("a hold has ended because a replica is behind: %v", h.Err())
		}
		if _, err := other.NewLock("a").TryAcquire(t.Context()); !errors.Is(err, core.ErrNotAcquired) {
			t.Errorf("a second holder gets %v", err)
		}
		if _, err := p.NewLock("a").TryAcquire(t.Context()); !errors.Is(err, core.ErrNotAcquired) && !errors.Is(err, core.ErrUnavailable) {
			t.Errorf("a second holder behind the replica gets %v", err)
		}
		release(t, h)
	})
}

func TestLateSwapFailsAlthoughItsRetriesWereThrottled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &network{Memory: new(recordtest.Memory), late: true}
		store := &traced{Store: n}
		began := time.Now()
		store.onRequest(func(op, _ string) error {
			if elapsed := time.Since(began); op == "swap" && elapsed > 0 && elapsed < 100*ms {
				n.set(func() { n.late = false })
				return record.ErrThrottled
			}
			return nil
		})
		if err := holdWithin(t.Context(), open(t, store, record.Options{}).NewLock("a"), 100*ms, 0); err == nil {
			t.Fatal("granted without a swap")
		}
		n.delayed.Wait()
		if !tryOnce(t, n.Memory) {
			t.Error("the late swap has left an orphan")
		}
	})
}

func TestLastingStaleReadsAreReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &network{Memory: new(recordtest.Memory), roundTrip: ms}
		lock := open(t, n, record.Options{}).NewLock("a")
		release(t, acquire(t, lock))
		tryOnce(t, n.Memory) // The cached record becomes outdated.
		n.set(func() { n.replica = func(string) (record.Record, bool) { return record.Record{}, true } })
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if _, err := lock.TryAcquire(ctx); err == nil || !strings.Contains(err.Error(), "lagging replica") {
			t.Errorf("the try returned %v", err)
		}
	})
}

func TestTokensOfAProcessGrowAfterAFailoverToAClockThatIsBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := new(recordtest.Memory)
		lock := open(t, store, record.Options{}).NewLock("a")
		loseWrites := store.Snapshot()
		first := acquire(t, lock)
		release(t, first)
		loseWrites()
		store.SetClock(-time.Hour)
		if next := acquire(t, lock); next.Token() <= first.Token() {
			t.Errorf("the token %d follows %d", next.Token(), first.Token())
		}
	})
}
