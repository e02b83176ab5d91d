package record_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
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

// A store that swaps a record forty times a second serves a hundred callers, and no hold is lost because its
// renewal waits behind acquires.
func TestOverload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := rowLocking{&network{Memory: new(recordtest.Memory), roundTrip: 20 * time.Millisecond}, make(chan struct{}, 1)}
		var all sync.WaitGroup
		for range 2 {
			p := open(t, store, record.Options{Lease: 3 * time.Second, FIFO: true})
			for range 50 {
				all.Go(func() {
					h := acquire(t, p.NewSemaphore("a", 10))
					time.Sleep(time.Second + rand.N(time.Second))
					if h.Err() != nil {
						t.Errorf("a hold is lost: %v", h.Err())
					}
					_ = h.Release(t.Context())
				})
			}
		}
		all.Wait()
	})
}

// A request that gets no reply delays only the changes that are part of it.
func TestStuckRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &hangingOnce{Memory: new(recordtest.Memory)}
		p := open(t, store, record.Options{FIFO: true})
		release(t, acquire(t, p.NewLock("a")))
		synctest.Wait() // The release has started a sweep, whose request must not be the one that hangs.
		store.hangNext.Store(true)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		go p.NewLock("a").TryAcquire(ctx)
		time.Sleep(time.Millisecond)
		start := time.Now()
		release(t, acquire(t, p.NewLock("a")))
		if took := time.Since(start); took > 3*time.Second {
			t.Errorf("the calls beside the stuck request took %v", took)
		}
	})
}

// A pooled store has a few connections, and serves renewals no sooner than other requests.
type pooled struct {
	*recordtest.Memory
	conns    chan struct{}
	silent   atomic.Bool
	reserved atomic.Int64
}

func (p *pooled) MaxConns() int  { return cap(p.conns) }
func (p *pooled) Reserve() error { p.reserved.Add(1); return nil }
func (p *pooled) Unreserve()     { p.reserved.Add(-1) }

func (p *pooled) send(ctx context.Context) error {
	select {
	case p.conns <- struct{}{}:
		defer func() { <-p.conns }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if p.silent.Load() {
		<-ctx.Done()
	}
	return driver.Sleep(ctx, 100*time.Millisecond)
}

func (p *pooled) Read(ctx context.Context, key string) (record.Record, error) {
	if err := p.send(ctx); err != nil {
		return record.Record{}, err
	}
	return p.Memory.Read(ctx, key)
}

func (p *pooled) Swap(ctx context.Context, key string, old, next record.Record) (record.Record, bool, error) {
	if err := p.send(ctx); err != nil {
		return record.Record{}, false, err
	}
	return p.Memory.Swap(ctx, key, old, next)
}

// Far more acquires than the store can serve within a lease cost no hold, and none of them fails.
func TestSimulatedAcquiresDoNotStarveRenewals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &pooled{Memory: new(recordtest.Memory), conns: make(chan struct{}, 5)}
		p := open(t, store, record.Options{})
		long := acquire(t, p.NewLock("long"))
		var all sync.WaitGroup
		for i := range 600 {
			all.Go(func() {
				if err := core.Do(t.Context(), p.NewLock(fmt.Sprint(i)), func(context.Context) error { return nil }); err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
		release(t, long)
		if n := store.reserved.Load(); n != 0 {
			t.Errorf("%d reservations are left", n)
		}
	})
}

// If the store stops replying, attempts that wait in the limiter fail about as soon as those in flight.
func TestQueuedAttemptsFailInAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &pooled{Memory: new(recordtest.Memory), conns: make(chan struct{}, 2)}
		store.silent.Store(true)
		p, start := open(t, store, record.Options{}), time.Now()
		var all sync.WaitGroup
		for i := range 100 {
			all.Go(func() {
				if _, err := p.NewLock(fmt.Sprint(i)).TryAcquire(context.Background()); !errors.Is(err, core.ErrUnavailable) {
					t.Errorf("the error is %v", err)
				}
			})
		}
		all.Wait()
		if took := time.Since(start); took > 35*time.Second || store.reserved.Load() != 0 {
			t.Errorf("the attempts failed after %v, and %d reservations are left", took, store.reserved.Load())
		}
	})
}

// Processes hold many permits of one semaphore, which are due for renewal at different times. On a slow
// store the renewals of one process could follow each other without a gap, so that every swap of another
// process would find the record changed.
func TestRenewalsDoNotStarveOtherProcesses(t *testing.T) {
	for _, processes := range []int{2, 3} {
		for _, roundTrip := range []time.Duration{200 * time.Millisecond, 300 * time.Millisecond} {
			t.Run(fmt.Sprint(processes, "/", roundTrip), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					store := &network{Memory: new(recordtest.Memory), roundTrip: roundTrip}
					var all sync.WaitGroup
					for range processes {
						p := open(t, store, record.Options{})
						for i := range 50 {
							all.Go(func() {
								time.Sleep(time.Duration(i) * 100 * time.Millisecond)
								h := acquire(t, p.NewSemaphore("a", 1000))
								time.Sleep(time.Minute)
								if h.Err() != nil {
									t.Errorf("a hold is lost: %v", h.Err())
								}
								_ = h.Release(t.Context())
							})
						}
					}
					all.Wait()
				})
			})
		}
	}
}

// An inexactNetwork leads to a store that cannot lock a record, and whose clock is inexact.
type inexactNetwork struct{ *network }

func (inexactNetwork) ClockError() (resolution, skew time.Duration) {
	return time.Millisecond, time.Second
}

// busyProcess returns a function that takes and releases permits of the semaphore "a" for a while, near the
// store, and returns how often that paused. Each acquire has the given timeout.
func busyProcess(t *testing.T, store *recordtest.Memory) func(d, timeout, idle time.Duration) (pauses int) {
	p := open(t, inexactNetwork{&network{Memory: store, roundTrip: 10 * time.Millisecond}}, record.Options{})
	return func(d, timeout, idle time.Duration) (pauses int) {
		for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(idle) {
			began := time.Now()
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			h, err := p.NewSemaphore("a", 10).TryAcquire(ctx)
			cancel()
			if err != nil {
				t.Fatal(err)
			}
			if release(t, h); time.Since(began) > time.Second/2 {
				pauses++
			}
		}
		return pauses
	}
}

// deadHolder leaves a permit of the semaphore "a" that is never renewed.
func deadHolder(t *testing.T, store *recordtest.Memory, permits int, lease time.Duration) {
	n := &network{Memory: store}
	h := acquire(t, open(t, inexactNetwork{n}, record.Options{Lease: lease}).NewSemaphore("a", permits))
	n.set(func() { n.cut = true })
	t.Cleanup(func() { _ = h.Release(context.Background()) })
}

// A process that takes permits without a break lets a more distant holder renew, also beside a dead
// holder with a longer lease.
func TestSimulatedABusyProcessPausesForADistantHolder(t *testing.T) {
	for _, far := range []time.Duration{15 * time.Millisecond, 150 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			store := new(recordtest.Memory)
			h := acquire(t, open(t, inexactNetwork{&network{Memory: store, roundTrip: far}}, record.Options{}).NewSemaphore("a", 10))
			deadHolder(t, store, 10, time.Minute)
			if busyProcess(t, store)(time.Minute, time.Minute, 0); h.Err() != nil {
				t.Fatalf("the hold at a distance of %v is lost: %v", far, h.Err())
			}
			release(t, h)
		})
	}
}

// A dead holder costs a busy process three pauses and no acquire, and costs other processes nothing.
func TestRenewalPausesForADeadHolder(t *testing.T) {
	for _, c := range []struct {
		timeout, idle time.Duration
		least, most   int // pauses
	}{
		{timeout: time.Minute, least: 3, most: 3},
		{timeout: time.Minute, idle: 200 * time.Millisecond, least: 3, most: 3}, // That would starve a holder 200 ms away.
		{timeout: time.Minute, idle: 600 * time.Millisecond},
		{timeout: 250 * time.Millisecond, most: 3}, // A release may pause.
	} {
		synctest.Test(t, func(t *testing.T) {
			store := new(recordtest.Memory)
			deadHolder(t, store, 10, 15*time.Second)
			if pauses := busyProcess(t, store)(20*time.Second, c.timeout, c.idle); pauses < c.least || pauses > c.most {
				t.Errorf("%+v: the process paused %d times", c, pauses)
			}
		})
	}
}
