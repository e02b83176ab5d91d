package record_test

import (
	"context"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

// A pollSpy is a batcher that shows a test the keys of each ReadAll.
type pollSpy struct {
	batcher
	onReadAll func(keys []string)
}

func (s pollSpy) ReadAll(ctx context.Context, keys []string) ([]record.Record, error) {
	s.onReadAll(keys)
	return s.batcher.ReadAll(ctx, keys)
}

func TestAPollReadsALimitedNumberOfRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		records := new(recordtest.Memory)
		holder := open(t, records, record.Options{Lease: time.Hour})
		for i := range 600 {
			defer release(t, acquire(t, holder.NewLock(strconv.Itoa(i))))
		}
		time.Sleep(time.Minute)
		sizes := make(chan int, 600)
		p := open(t, pollSpy{batcher{&counter{Store: records}}, func(keys []string) { sizes <- len(keys) }}, record.Options{})
		defer p.Close()
		for i := range 600 {
			go p.NewLock(strconv.Itoa(i)).Acquire(t.Context())
		}
		if n := <-sizes; n > 512 {
			t.Errorf("one request has read %d records", n)
		}
	})
}

func TestFrequentPollsTakeOthersAlongOnlyWhenTheseAreNearlyDue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		records := new(recordtest.Memory)
		holder := open(t, records, record.Options{Lease: time.Hour})
		defer release(t, acquire(t, holder.NewLock("old")))
		time.Sleep(time.Minute)
		defer release(t, acquire(t, holder.NewLock("young")))
		var shared atomic.Int64
		p := open(t, pollSpy{batcher{&counter{Store: records}}, func([]string) { shared.Add(1) }}, record.Options{})
		go p.NewLock("young").Acquire(t.Context())
		cancelledAfter(t, p.NewLock("old"), time.Second)
		if n := shared.Swap(0); n == 0 || n > 5 {
			t.Errorf("the old hold was polled along %d times in a second", n)
		}
		time.Sleep(time.Second)
		if shared.Load() > 0 {
			t.Error("a record was polled after the end of its wait")
		}
	})
}

// A round trip takes a millisecond here.
func TestFirstPollOfAWaiter(t *testing.T) {
	for name, c := range map[string]struct {
		heldFor     time.Duration
		ahead       int
		inexact     bool
		least, most time.Duration
	}{
		"each waiter ahead needs two round trips": {ahead: 3, least: 6 * ms, most: 7 * ms},
		"an inexact clock cannot tell a new hold": {ahead: 3, inexact: true, least: ms, most: 4 * ms},
		"a grant slightly in the future":          {heldFor: -20 * ms, ahead: 3, least: ms, most: 4 * ms},
		"the clock was set back":                  {heldFor: -time.Second, least: 40 * ms, most: 50 * ms},
		"the first waiter behind a young hold":    {heldFor: 7 * ms},
		"the first waiter behind an older hold":   {heldFor: 10 * ms, least: 4 * ms, most: 5 * ms},
	} {
		synctest.Test(t, func(t *testing.T) {
			records := new(recordtest.Memory)
			occupy(t, records, 1, 1+c.ahead)
			records.SetClock(c.heldFor)
			way := &traced{Store: records, delay: ms}
			var store record.Store = way
			if c.inexact {
				store = roundedClock{way, us}
			}
			cancelledAfter(t, open(t, store, record.Options{}).NewSemaphore("a", 1), 60*ms)
			requests := way.take() // The waiter reads, joins the queue, and polls.
			if pause := requests[2].sent.Sub(requests[1].sent) - way.delay; pause < c.least || pause > c.most {
				t.Errorf("%s: the pause is %v, want %v to %v", name, pause, c.least, c.most)
			}
		})
	}
}

func TestAWaiterDoesNotSpinOnAVeryQuickStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &traced{Store: new(recordtest.Memory), delay: 10 * us}
		occupy(t, store.Store, 1, 1)
		cancelledAfter(t, open(t, store, record.Options{}).NewSemaphore("a", 1), 10*ms)
		if n := len(store.take()); n > 30 {
			t.Errorf("%d requests in 10 ms", n)
		}
	})
}

func TestAWaiterDoesNotPollOnceItsWatchIsOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := newLeaseServer()
		server.writeExternal("other")
		store := &traced{Store: withExactClock(&leaseClient{leaseServer: server})}
		p := open(t, tracedWatcher{store}, record.Options{})
		go holdWithin(t.Context(), p.NewLock("a"), 6*time.Second, 0)
		time.Sleep(4 * time.Second)
		store.expect(t, "four seconds of waiting", "read swap")
	})
}

// After the store's clock has jumped forward, no lease expires for a while.
func TestAWaiterDoesNotSpinBehindALeaseThatOnlyLooksExpired(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := newLeaseServer()
		occupy(t, withExactClock(&leaseClient{leaseServer: server}), 1, 1)
		client := &leaseClient{leaseServer: server}
		time.AfterFunc(time.Second, func() { server.exactAhead.Store(int64(2 * time.Hour)) })
		cancelledAfter(t, open(t, withExactClock(client), record.Options{}).NewSemaphore("a", 1), 6*time.Second)
		if n := client.requests.Load(); n > 10 {
			t.Errorf("%d requests", n)
		}
	})
}
