package record_test

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

// An elastic store is 8 ms away, and notes how many swaps it has had at once. A swap of a key that contains "slow" takes 1.2 s.
type elastic struct {
	record.Store
	mu             sync.Mutex
	inFlight, peak int
}

func (*elastic) MaxConns() int   { return 16 }
func (*elastic) UsualConns() int { return 4 }
func (*elastic) Reserve() error  { return nil }
func (*elastic) Unreserve()      {}

func (e *elastic) add(n int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.inFlight += n
	e.peak = max(e.peak, e.inFlight)
}

func (e *elastic) takePeak() int {
	e.mu.Lock()
	defer e.mu.Unlock()
	defer func() { e.peak = 0 }()
	return e.peak
}

func (e *elastic) Swap(ctx context.Context, key string, old, next record.Record) (record.Record, bool, error) {
	e.add(1)
	defer e.add(-1)
	time.Sleep(8 * ms)
	if strings.Contains(key, "slow") {
		time.Sleep(1200 * ms)
	}
	return e.Store.Swap(ctx, key, old, next)
}

func onElasticPool(t *testing.T, test func(t *testing.T, store *elastic, work func(prefix string, names int, lasts time.Duration))) {
	synctest.Test(t, func(t *testing.T) {
		store := &elastic{Store: new(recordtest.Memory)}
		p := open(t, store, record.Options{})
		work := func(prefix string, names int, lasts time.Duration) {
			end := time.Now().Add(lasts)
			var all sync.WaitGroup
			for i := range names {
				all.Go(func() {
					for more := true; more; more = time.Now().Before(end) {
						release(t, acquire(t, p.NewLock(fmt.Sprint(prefix, i))))
					}
				})
			}
			all.Wait()
		}
		work("first", 1, time.Second) // The first release starts a sweep.
		test(t, store, work)
	})
}

func TestElasticPoolGrowsOnlyWhileRequestsKeepWaiting(t *testing.T) {
	onElasticPool(t, func(t *testing.T, store *elastic, work func(string, int, time.Duration)) {
		expect := func(what string, want int) {
			t.Helper()
			if got := store.takePeak(); got != want {
				t.Errorf("%s: %d requests were in flight, want %d", what, got, want)
			}
		}
		bursts := func() {
			for range 30 {
				work("a", 12, 0)
				time.Sleep(time.Second)
			}
		}
		bursts()
		expect("a burst each second", 3)
		work("a", 5, time.Second)
		expect("five busy goroutines", 5)
		work("a", 64, 2*time.Second)
		expect("64 busy goroutines", 15)
		time.Sleep(time.Second)
		work("a", 64, 0)
		expect("after a short break", 15)
		bursts()
		store.takePeak()
		bursts()
		expect("bursts again", 3)
	})
}

func TestElasticPoolPassesStuckRequestsButDoesNotFloodTheStore(t *testing.T) {
	onElasticPool(t, func(t *testing.T, store *elastic, work func(string, int, time.Duration)) {
		var all sync.WaitGroup
		defer all.Wait()
		all.Go(func() { work("slow", 3, 0) })
		time.Sleep(ms)
		began := time.Now()
		if work("a", 1, 0); time.Since(began) > 600*ms {
			t.Errorf("another name has waited for %v", time.Since(began))
		}
		all.Wait()
		time.Sleep(time.Minute)
		for i := range 20 {
			all.Go(func() { work(fmt.Sprint("slow", i), 1, 0) })
			time.Sleep(50 * ms)
		}
		if peak := store.takePeak(); peak > 5 {
			t.Errorf("a stall of a second has put %d requests in flight", peak)
		}
	})
}

// A sizedPool has up to 16 connections, and usually the given number.
type sizedPool struct {
	smallPool
	usual int
}

func (sizedPool) MaxConns() int     { return 16 }
func (p sizedPool) UsualConns() int { return p.usual }

func TestSomeBurstsDoNotWaitForThePoolToGrow(t *testing.T) {
	for name, c := range map[string]struct {
		usual     int
		roundTrip time.Duration
		want      int
	}{
		"a pool that is not elastic": {usual: 0, roundTrip: ms, want: 15},
		"a distant store":            {usual: 4, roundTrip: 50 * ms, want: 10},
	} {
		synctest.Test(t, func(t *testing.T) {
			store := &traced{Store: new(recordtest.Memory), delay: c.roundTrip}
			p := open(t, sizedPool{smallPool{store}, c.usual}, record.Options{})
			release(t, acquire(t, p.NewLock("first")))
			store.take()
			flood(t.Context(), p)
			if n := len(store.take()); n != c.want {
				t.Errorf("%s: %d requests are in flight, want %d", name, n, c.want)
			}
		})
	}
}

func TestCloseDoesNotWaitForThePoolToGrow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &elastic{Store: new(recordtest.Memory)}
		p := open(t, store, record.Options{})
		for i := range 20 {
			defer acquire(t, p.NewLock(strconv.Itoa(i))).Release(t.Context())
		}
		if err := p.Close(); err != nil {
			t.Fatal(err)
		}
		if peak := store.takePeak(); peak != 15 {
			t.Errorf("%d releases were in flight", peak)
		}
	})
}

func TestElasticPoolShrinksByOneEveryTwoSeconds(t *testing.T) {
	onElasticPool(t, func(t *testing.T, store *elastic, work func(string, int, time.Duration)) {
		work("a", 64, 2*time.Second)
		for range 5 {
			time.Sleep(time.Second)
			work("a", 1, 0)
		}
		store.takePeak()
		work("a", 16, 0)
		if peak := store.takePeak(); peak != 13 {
			t.Errorf("five seconds after a load of 15 requests, %d were in flight", peak)
		}
	})
}
