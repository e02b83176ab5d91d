package record_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

// serveRequests runs 8 servers for that long. Each request takes a permit for 10 ms, and gives up after the timeout.
// serveRequests returns the number of requests, and the errors of those that got no permit.
func serveRequests(t *testing.T, s *site, timeout, lasts time.Duration) (requests int, failures []error) {
	var mu sync.Mutex
	var all sync.WaitGroup
	began := time.Now()
	for i := range 8 {
		permits := crowd{permits: 100}.semaphore(t, s.at(3*ms))
		take := []func(context.Context) (core.Handle, error){permits.Acquire, permits.TryAcquire}[i%2]
		serve := func() {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			h, err := take(ctx)
			if err == nil {
				time.Sleep(10 * ms)
				release(t, h)
			}
			mu.Lock()
			defer mu.Unlock()
			requests++
			if err != nil {
				failures = append(failures, err)
			}
		}
		random := rand.New(rand.NewPCG(s.seed+3, uint64(i)))
		all.Go(func() {
			for time.Since(began) < lasts {
				time.Sleep(100*ms + time.Duration(random.Int64N(int64(200*ms))))
				all.Go(serve)
			}
		})
	}
	all.Wait()
	return requests, failures
}

// Acquires whose timeout is shorter than a pause leave room for the renewals of a distant holder.
func TestSimulatedShortTimeoutsStarveNoHolder(t *testing.T) {
	onEachSite(t, "semaphore", func(t *testing.T, s *site) {
		h := acquire(t, crowd{permits: 100}.semaphore(t, s.at(140*ms)))
		requests, failures := serveRequests(t, s, 200*ms, 30*time.Second)
		release(t, h)
		t.Logf("%d of %d requests got no permit", len(failures), requests)
		if len(failures) > requests/20 {
			t.Errorf("that is too many: %v", failures[0])
		}
	})
}

// A dead holder makes short acquires fail only in its last pauses, and not at all where renewals can lock the record.
func TestSimulatedShortTimeoutsBesideADeadHolder(t *testing.T) {
	onEachSite(t, "semaphore", func(t *testing.T, s *site) {
		deadHolder(t, &s.records, 100, 15*time.Second)
		requests, failures := serveRequests(t, s, 200*ms, 15*time.Second)
		t.Logf("%d of %d requests got no permit", len(failures), requests)
		most := requests / 15
		if s.kind == "locking" {
			most = 0
		}
		if len(failures) > most {
			t.Error("that is too many")
		}
		for _, err := range failures {
			if !errors.Is(err, core.ErrUnavailable) || !strings.Contains(err.Error(), "late with its renewal") {
				t.Fatalf("the error does not give the reason: %v", err)
			}
		}
	})
}

// A wait that is cancelled during a pause has seen the holder, although it has not joined the queue.
func TestAWaitThatEndsInAPauseNamesTheHolder(t *testing.T) {
	onEachSite(t, "semaphore", func(t *testing.T, s *site) {
		deadHolder(t, &s.records, 1, 15*time.Second)
		for range 45 {
			permit := open(t, s.at(2*ms), record.Options{}).NewSemaphore("a", 1)
			ctx, cancel := context.WithCancel(t.Context())
			time.AfterFunc(300*ms, cancel)
			_, err := permit.Acquire(ctx)
			if _, ok := errors.AsType[*core.HeldError](err); !ok || !errors.Is(err, context.Canceled) {
				t.Fatalf("a cancelled wait returns %v", err)
			}
		}
	})
}

// A countingRoute counts how often a process locks a record.
type countingRoute struct {
	lockingRoute
	locks *atomic.Int64
}

func (r countingRoute) Change(ctx context.Context, key string, f func(record.Record) (record.Record, bool)) (record.Record, bool, error) {
	r.locks.Add(1)
	return r.lockingRoute.Change(ctx, key, f)
}

// One lost swap may show only that the cache was outdated. A transaction would keep a slow connection
// for twice as long as another swap.
func TestAHurriedReleaseDoesNotLockAQuietRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite("locking")
		var locks atomic.Int64
		distant := crowd{permits: 2}.semaphore(t, countingRoute{s.at(300 * ms).(lockingRoute), &locks})
		h := acquire(t, distant)
		acquire(t, crowd{permits: 2}.semaphore(t, s.at(2*ms)))
		ctx, cancel := context.WithTimeout(t.Context(), 1300*ms)
		defer cancel()
		if err := h.Release(ctx); err != nil || locks.Load() > 0 {
			t.Errorf("the release has locked the record %d times, and returns %v", locks.Load(), err)
		}
	})
}

// A starvedRoute belongs to a program that keeps all connections for itself.
type starvedRoute struct{ *route }

func (starvedRoute) MaxConns() int    { return 1 }
func (starvedRoute) Reserve() error   { return nil }
func (starvedRoute) Unreserve()       {}
func (starvedRoute) Exhausted() error { return errors.New("no free connection") }

func (starvedRoute) Read(ctx context.Context, _ string) (record.Record, error) {
	<-ctx.Done()
	return record.Record{}, ctx.Err()
}

func TestAShortAcquireSaysThatThePoolIsExhausted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := open(t, starvedRoute{newSite("plain").at(ms).(*route)}, record.Options{})
		for _, take := range []func(core.Lock, context.Context) (core.Handle, error){core.Lock.Acquire, core.Lock.TryAcquire} {
			ctx, cancel := context.WithTimeout(t.Context(), 300*ms)
			_, err := take(p.NewLock("a"), ctx)
			cancel()
			if !errors.Is(err, core.ErrUnavailable) || !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "no free connection") {
				t.Errorf("the acquire returns %v", err)
			}
		}
	})
}

// An explainingRoute is starved, and says so when a request times out, as package sqldb does.
type explainingRoute struct{ starvedRoute }

func (r explainingRoute) Read(ctx context.Context, _ string) (record.Record, error) {
	<-ctx.Done()
	return record.Record{}, r.Exhausted()
}

// Acquires that wait in the process give the same reason as those whose requests wait for a connection.
func TestQueuedAcquiresSayThatThePoolIsExhausted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := open(t, explainingRoute{starvedRoute{newSite("plain").at(ms).(*route)}}, record.Options{})
		var all sync.WaitGroup
		for i := range 30 {
			all.Go(func() {
				_, err := p.NewLock(fmt.Sprint(i)).TryAcquire(t.Context())
				if !errors.Is(err, core.ErrUnavailable) || !strings.Contains(err.Error(), "no free connection") {
					t.Errorf("the acquire returns %v", err)
				}
			})
		}
		all.Wait()
	})
}

// A hushedRoute stops replying to reads.
type hushedRoute struct {
	*route
	silent *atomic.Bool
}

func (r hushedRoute) Read(ctx context.Context, key string) (record.Record, error) {
	if r.silent.Load() {
		return starvedRoute{}.Read(ctx, key)
	}
	return r.route.Read(ctx, key)
}

// A pause that is long over is not the reason why an acquire gets no reply.
func TestAnOutageIsNotBlamedOnAPause(t *testing.T) {
	for began := 6 * time.Second; began < 9*time.Second; began += 400 * ms { // Some of these times are in a pause.
		synctest.Test(t, func(t *testing.T) {
			s := newSite("plain")
			deadHolder(t, &s.records, 100, 15*time.Second)
			time.Sleep(began)
			ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second)
			defer cancel()
			hurried, stop := context.WithTimeout(ctx, 30*ms)
			defer stop()
			if _, err := (crowd{permits: 100}).semaphore(t, s.at(ms)).Acquire(hurried); err != nil { // The record is now young.
				t.Fatal(err)
			}
			var silent atomic.Bool
			time.AfterFunc(50*ms, func() { silent.Store(true) })
			_, err := crowd{permits: 100}.semaphore(t, hushedRoute{s.at(ms).(*route), &silent}).Acquire(ctx)
			if err != nil && !strings.Contains(err.Error(), "no reply in time") {
				t.Errorf("the acquire returns %v", err)
			}
		})
	}
}

// Many distant holders outlast a few busy processes. On a table, their locks alone would keep each other out, and
// elsewhere they do not fit into a pause of the usual length.
func TestSimulatedManyDistantHoldersKeepTheirHolds(t *testing.T) {
	onEachBackend(t, "semaphore", func(t *testing.T, s *site) {
		var held []core.Handle
		for i := range 20 {
			p := open(t, s.at(100*ms), record.Options{Owner: core.Owner{PID: i + 1}})
			held = append(held, acquire(t, p.NewSemaphore("a", 100)))
			time.Sleep(time.Duration(i*370%1000) * ms)
		}
		for range 3 {
			defer keepBusy(t, crowd{permits: 100}.semaphore(t, s.at(5*ms)), 30*ms)()
		}
		time.Sleep(30 * time.Second)
		for _, h := range held {
			if err := h.Err(); err != nil {
				t.Error(err)
			}
		}
	})
}

// beginRenewalPause leaves a dead holder and a recent acquire in the semaphore "a", and returns 50 ms into a pause
// of a second for that holder. It must be called at the start of virtual time.
func beginRenewalPause(t *testing.T, store record.Store, permits int) {
	dead := &traced{Store: store}
	h := acquire(t, open(t, dead, record.Options{}).NewSemaphore("a", permits))
	dead.onRequest(failAll)
	t.Cleanup(func() { _ = h.Release(context.Background()) })
	time.Sleep(7400 * ms)
	occupy(t, store, permits, 1)
	time.Sleep(150 * ms)
}

func TestATryPausesForAThirdOfItsLeaseAndAWaitForAWholeOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := new(recordtest.Memory)
		beginRenewalPause(t, store, 10)
		permit := open(t, store, record.Options{Lease: 300 * ms}).NewSemaphore("a", 10)
		began := time.Now()
		if _, err := permit.TryAcquire(t.Context()); err != nil || time.Since(began) != 100*ms {
			t.Errorf("the try returned %v after %v", err, time.Since(began))
		}
		permit = open(t, store, record.Options{Lease: 300 * ms}).NewSemaphore("a", 10)
		began = time.Now()
		if _, err := permit.Acquire(t.Context()); err != nil || time.Since(began) != 300*ms {
			t.Errorf("the wait returned %v after %v", err, time.Since(began))
		}
	})
}

func TestAWaiterThatWouldOnlyQueueSitsOutAWholePause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &traced{Store: new(recordtest.Memory)}
		beginRenewalPause(t, store.Store, 1)
		go open(t, store, record.Options{Lease: 300 * ms}).NewSemaphore("a", 1).Acquire(t.Context())
		time.Sleep(900 * ms)
		if swaps := len(store.take().only("swap")); swaps > 0 {
			t.Errorf("%d swaps during the pause", swaps)
		}
	})
}

func TestAQueuedWaiterKeepsItsEntryThroughAPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := new(recordtest.Memory)
		go open(t, &traced{Store: store, delay: ms}, record.Options{Lease: 600 * ms}).NewSemaphore("a", 1).Acquire(t.Context())
		beginRenewalPause(t, store, 1)
		time.Sleep(900 * ms)
		if waiters := waitersOf(t, store); len(waiters) != 2 {
			t.Errorf("near the end of the pause, the waiters are %+v", waiters)
		}
	})
}

// A short wait stays outside the queue during a pause. Here it polls so rarely that a later waiter joins first.
func TestAShortWaitKeepsItsPlaceThroughAPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := new(recordtest.Memory)
		beginRenewalPause(t, store, 1)
		short := open(t, store, record.Options{Poll: 2 * time.Second, Owner: core.Owner{Host: "short"}})
		go holdWithin(t.Context(), short.NewSemaphore("a", 1), 14*time.Second, 0)
		time.Sleep(100 * ms)
		occupy(t, store, 1, 1)
		time.Sleep(2200 * ms)
		if waiters := waitersOf(t, store); len(waiters) != 3 || waiters[1].Owner.Host != "short" {
			t.Errorf("the waiters are %+v", waiters)
		}
	})
}

func TestAReadDuringAPauseServesTheNextAcquire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &traced{Store: new(recordtest.Memory)}
		beginRenewalPause(t, store.Store, 10)
		p := open(t, store, record.Options{})
		release(t, acquire(t, p.NewLock("first"))) // The provider learns that swaps return the time.
		permit := p.NewSemaphore("a", 10)
		cancelledAfter(t, permit, 100*ms)
		time.Sleep(time.Second)
		store.take()
		acquire(t, permit)
		store.expect(t, "after the pause", "swap")
	})
}

// cancelledAfter waits for a lock without a deadline, and cancels that wait after d.
func cancelledAfter(t *testing.T, lock core.Lock, d time.Duration) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	time.AfterFunc(d, cancel)
	if _, err := lock.Acquire(ctx); !errors.Is(err, context.Canceled) {
		t.Fatalf("the wait returned %v", err)
	}
	synctest.Wait()
}

// The first read takes all the time that this wait can spare for others.
func TestLostSwapsAreNotBlamedOnAPauseThatWasSkipped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &traced{Store: new(recordtest.Memory), delay: 40 * ms}
		beginRenewalPause(t, store.Store, 10)
		store.onRequest(store.defeatSwap)
		err := holdWithin(t.Context(), open(t, store, record.Options{}).NewSemaphore("a", 10), 100*ms, 0)
		if err == nil || strings.Contains(err.Error(), "late with its renewal") {
			t.Errorf("the wait returned %v", err)
		}
	})
}

func TestAHolderThatIsLateOnlyInTheCacheCausesNoPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := new(recordtest.Memory)
		defer release(t, acquire(t, permit(open(t, store, record.Options{}))))
		busy := permit(open(t, store, record.Options{}))
		for range 5 {
			release(t, acquire(t, busy))
		}
		time.Sleep(7550 * ms) // Had the holder not renewed, a pause would just have begun.
		began := time.Now()
		release(t, acquire(t, busy))
		if took := time.Since(began); took > 0 {
			t.Errorf("an acquire and its release took %v", took)
		}
	})
}
