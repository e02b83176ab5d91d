package record_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/core/record"
)

// Most waiters of a long queue do not watch it, and yet each is awake for its turn.
func TestALongQueueCostsFewEvents(t *testing.T) {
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
