package record_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

// Most waiters of a long queue do not watch it, and yet each is awake for its turn.
func TestSimulatedALongQueueCostsFewEvents(t *testing.T) {
	onSites(t, "lock", func(t *testing.T, s *site) {
		w := workload{permits: 1, processes: 40, work: 50 * ms, lasts: 10 * time.Second}
		o := w.run(t, s)
		events := int(s.events.Load()) / o.holds
		t.Logf("%v, and %d events for each hold", o, events)
		if possible := int(w.lasts / w.work); o.holds < possible*3/4 || events > w.processes/2 {
			t.Error("the queue is too slow or too costly")
		}
	}, "mongodb")
}

// A waiter that backs off finds its grant before its deadline, although all who were ahead of it leave at once.
func TestWaiterBackoffEndsBeforeTheDeadline(t *testing.T) {
	onSites(t, "lock", func(t *testing.T, s *site) {
		lock := func() core.Lock { return open(t, s.at(ms), record.Options{Poll: s.poll, FIFO: true}).NewLock("a") }
		h := acquire(t, lock())
		ctx, leave := context.WithCancel(t.Context())
		var all sync.WaitGroup
		others := lock()
		for range 60 {
			all.Go(func() { _, _ = others.Acquire(ctx) }) // They leave before the release.
		}
		time.Sleep(50 * ms)
		all.Go(func() {
			if _, err := core.Within(lock(), 2*time.Second).Acquire(t.Context()); err != nil {
				t.Error(err)
			}
		})
		time.Sleep(1400 * ms)
		leave()
		time.Sleep(50 * ms)
		release(t, h)
		all.Wait()
	}, "kubernetes")
}

// A hundred processes do not saturate the server. Without the waiters' backoff and the backoff by the duration of a swap,
// they get about 600 holds on Kubernetes and MongoDB.
func TestNightlyAHundredProcessesKeepTheirPace(t *testing.T) {
	seed := locktest.Nightly(t)
	onEachBackend(t, "semaphore", func(t *testing.T, s *site) {
		s.seed = seed
		o := workload{permits: 20, processes: 100, work: 200 * ms, long: 100 * ms, lasts: 30 * time.Second}.run(t, s)
		t.Log(o)
		if o.lost+o.refused+o.failedReleases > 0 || o.holds < 900 {
			t.Error("want 900 holds without a failure")
		}
	})
}

func TestOnlyAWaiterNearItsTurnWatchesALongQueue(t *testing.T) {
	for name, c := range map[string]struct {
		permits, ahead int
		watches        bool
	}{
		"the second waiter":                      {permits: 1, ahead: 1, watches: true},
		"the third waiter":                       {permits: 1, ahead: 2},
		"the first waiter for one of 16 permits": {permits: 16},
		"an overflow waiter":                     {permits: 1, ahead: 64},
	} {
		synctest.Test(t, func(t *testing.T) {
			server := newLeaseServer()
			others := withExactClock(&leaseClient{leaseServer: server})
			occupy(t, others, c.permits, c.permits+c.ahead)
			client := &leaseClient{leaseServer: server}
			store := tracedWatcher{&traced{Store: withExactClock(client), delay: ms}}
			go open(t, store, record.Options{}).NewSemaphore("a", c.permits).Acquire(t.Context())
			time.Sleep(10 * ms)
			occupy(t, others, c.permits, 20)
			time.Sleep(300 * ms)
			if watches := client.watches.Load() > 0; watches != c.watches {
				t.Errorf("%s: watches %v, want %v", name, watches, c.watches)
			}
		})
	}
}

func TestWaiterBackoffEndsForTheRenewalOfTheEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const lease = 600 * ms
		store := &traced{Store: new(recordtest.Memory), delay: ms}
		occupy(t, store.Store, 1, 25)
		cancelledAfter(t, open(t, store, record.Options{Lease: lease}).NewSemaphore("a", 1), 400*ms)
		if gap := store.take().only("swap").longestGap(); gap > lease/2+2*ms {
			t.Errorf("the entry was renewed after %v", gap)
		}
	})
}

func TestAWaiterThatLeavesItsWatchPollsBeforeItsDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		others := withExactClock(&leaseClient{leaseServer: newLeaseServer()})
		leave := occupy(t, others, 1, 19)
		p := open(t, tracedWatcher{&traced{Store: others, delay: 50 * ms}}, record.Options{Poll: time.Second})
		result := make(chan error)
		go func() { result <- holdWithin(t.Context(), p.NewSemaphore("a", 1), time.Second, 0) }()
		time.Sleep(150 * ms)
		occupy(t, others, 1, 1) // The queue becomes long.
		time.Sleep(300 * ms)
		leave()
		if err := <-result; err != nil {
			t.Error(err)
		}
	})
}
