package record_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

// A cluster has processes that watch one leaseServer, and counts what they receive.
type cluster struct {
	t       *testing.T
	server  *leaseServer
	clients []*leaseClient
	bytes   atomic.Int64
}

// count adds a record, with about as much as Kubernetes sends around it.
func (c *cluster) count(r record.Record) { c.bytes.Add(int64(1400 + len(r.Value)*4/3)) }

type meteredClient struct {
	*leaseClient
	cluster *cluster
}

func (m meteredClient) Read(ctx context.Context, key string) (record.Record, error) {
	r, err := m.leaseClient.Read(ctx, key)
	m.cluster.count(r)
	return r, err
}

func (m meteredClient) Watch(ctx context.Context, key string, from record.Record, changed func(record.Record)) error {
	return m.leaseClient.Watch(ctx, key, from, func(r record.Record) {
		m.cluster.count(r)
		changed(r)
	})
}

func (c *cluster) process() *record.Provider {
	client := &leaseClient{leaseServer: c.server}
	c.clients = append(c.clients, client)
	return open(c.t, meteredClient{client, c}, record.Options{Owner: core.Owner{Host: fmt.Sprint("node-agent-", len(c.clients))}})
}

func (c *cluster) waiters() int {
	all, err := c.process().Inspect(c.t.Context(), "a")
	if err != nil {
		c.t.Fatal(err)
	}
	return len(all[0].Waiters)
}

func inCluster(t *testing.T, test func(*testing.T, *cluster)) {
	synctest.Test(t, func(t *testing.T) { test(t, &cluster{t: t, server: newLeaseServer()}) })
}

func TestAnIdleElection(t *testing.T) { testIdleElection(t, 100) }
func TestNightlyALargeIdleElection(t *testing.T) {
	locktest.Nightly(t)
	testIdleElection(t, 1000)
}

// Each candidate of an idle election costs the same, however many there are.
func testIdleElection(t *testing.T, candidates int64) {
	inCluster(t, func(t *testing.T, c *cluster) {
		leader := acquire(t, c.process().NewLock("a"))
		for range candidates {
			go c.process().NewLock("a").Acquire(t.Context())
			time.Sleep(30 * time.Second / time.Duration(candidates))
		}
		c.bytes.Store(0)
		time.Sleep(15 * time.Second)
		each := c.bytes.Load() / 15 / candidates
		if t.Logf("%d bytes a second for each candidate", each); each > 3000 || leader.Err() != nil {
			t.Errorf("the traffic is too high, or the leader is lost: %v", leader.Err())
		}
	})
}

// Overflow waiters are served in their order of arrival, although each holder queues again at once.
func TestOverflowWaitersDoNotStarve(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		const processes = 10
		served := make(chan int, 2*processes)
		var all sync.WaitGroup
		for i := range processes {
			lock := c.process().NewLock("a")
			all.Go(func() {
				for range 2 {
					h := acquire(t, lock)
					served <- i
					time.Sleep(40 * time.Second)
					release(t, h)
				}
			})
			time.Sleep(3 * time.Second)
		}
		if n := c.waiters(); n != 4 {
			t.Errorf("%d waiters have an entry", n)
		}
		all.Wait()
		for i := range 2 * processes {
			if got := <-served; got != i%processes {
				t.Errorf("turn %d went to process %d", i, got)
			}
		}
	})
}

// An overflow waiter follows promptly when all who are ahead of it have left, and within a lease when they have died.
func TestAnOverflowWaiterFollows(t *testing.T) {
	for die, most := range map[bool]time.Duration{false: 500 * ms, true: 15100 * ms} {
		inCluster(t, func(t *testing.T, c *cluster) {
			h := acquire(t, c.process().NewLock("a"))
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			for range 4 {
				go c.process().NewLock("a").Acquire(ctx)
			}
			ahead := slices.Clone(c.clients)
			time.Sleep(20 * time.Second)
			hold := waitFor(t, c.process())
			time.Sleep(10100 * ms)
			for _, client := range ahead {
				client.cut.Store(die)
			}
			if !die {
				cancel()
				release(t, h)
			}
			if _, after := hold(); after > most || h.Err() == nil {
				t.Errorf("dead %v: the overflow waiter followed after %v, and the holder reports %v", die, after, h.Err())
			}
		})
	}
}

// A writer always has an entry, so that later readers stay out when those ahead of it give up.
func TestAWriterNeverOverflows(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		acquire(t, core.Reader(c.process().NewRWLock("a")))
		for range 8 {
			go core.Writer(c.process().NewRWLock("a")).Acquire(t.Context())
		}
		time.Sleep(time.Minute)
		if n := c.waiters(); n != 8 {
			t.Errorf("%d of 8 writers have an entry", n)
		}
	})
}

// All who have waited through a long hold get a brief turn before that holder's next one.
func TestALongHolderDoesNotOvertakeOverflowWaiters(t *testing.T) {
	for name, sides := range map[string]func(*record.Provider) (long, brief core.Lock){
		"lock": func(p *record.Provider) (_, _ core.Lock) { return p.NewLock("a"), p.NewLock("a") },
		"rwlock": func(p *record.Provider) (_, _ core.Lock) {
			return core.Writer(p.NewRWLock("a")), core.Reader(p.NewRWLock("a"))
		},
	} {
		inCluster(t, func(t *testing.T, c *cluster) {
			long, _ := sides(c.process())
			h := acquire(t, long)
			var served atomic.Int64
			var all sync.WaitGroup
			for range 12 {
				_, brief := sides(c.process())
				all.Go(func() {
					h := acquire(t, brief)
					served.Add(1)
					release(t, h)
				})
				time.Sleep(2 * time.Second)
			}
			release(t, h)
			h = acquire(t, long)
			if n := served.Load(); n != 12 {
				t.Errorf("%s: %d of 12 waiters were served", name, n)
			}
			release(t, h)
			all.Wait()
		})
	}
}

// How soon an overflow waiter follows dead processes depends on their lease, and not on its own.
func TestAnOverflowWaiterWithALongLeaseFollows(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		h := acquire(t, c.process().NewLock("a"))
		for range 4 {
			go c.process().NewLock("a").Acquire(t.Context())
		}
		time.Sleep(6 * time.Minute)
		hold := waitFor(t, open(t, &leaseClient{leaseServer: c.server}, record.Options{Lease: 10 * time.Minute}))
		time.Sleep(10100 * ms)
		for _, client := range c.clients {
			client.cut.Store(true)
		}
		if _, after := hold(); after > 15100*ms || h.Err() == nil {
			t.Errorf("the overflow waiter followed after %v, and the holder reports %v", after, h.Err())
		}
	})
}

// A former holder does not wait for overflow waiters once the queue has run empty.
func TestAFreeLockComesAtOnceAfterALongQueue(t *testing.T) {
	onEachBackend(t, "lock", func(t *testing.T, s *site) {
		process := func() core.Lock { return open(t, s.at(2*ms), record.Options{Poll: s.poll}).NewLock("a") }
		first := process()
		h := acquire(t, first)
		var others sync.WaitGroup
		for range 4 {
			others.Go(func() { release(t, acquire(t, process())) })
		}
		time.Sleep(20 * time.Second)
		release(t, h)
		others.Wait()
		began := time.Now()
		release(t, acquire(t, first))
		if took := time.Since(began); took > 50*ms {
			t.Errorf("the free lock took %v", took)
		}
	})
}

func TestThePauseForOverflowWaitersLeavesTimeForTheWait(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		lock := c.process().NewLock("a")
		h := acquire(t, lock)
		for range 4 {
			go holdWithin(t.Context(), c.process().NewLock("a"), time.Hour, 50*ms)
		}
		time.Sleep(21 * time.Second)
		release(t, h)
		if err := holdWithin(t.Context(), lock, 750*ms, 0); err != nil {
			t.Error(err)
		}
	})
}

func TestSimulatedEvenALongQueueOfWritersDoesNotOverflow(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		defer release(t, acquire(t, core.Reader(c.process().NewRWLock("a"))))
		for range 66 {
			go core.Writer(c.process().NewRWLock("a")).Acquire(t.Context())
			synctest.Wait()
		}
		if n := c.waiters(); n != 66 {
			t.Errorf("%d of 66 writers have an entry", n)
		}
	})
}

func TestAnOverflowWaiterWithoutAWatchPolls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := new(recordtest.Memory)
		leave := occupy(t, store, 1, 130)
		time.Sleep(ms)
		began := time.Now()
		time.AfterFunc(ms, leave)
		acquire(t, open(t, store, record.Options{}).NewSemaphore("a", 1))
		if took := time.Since(began); took > time.Second {
			t.Errorf("the waiter followed after %v", took)
		}
	})
}

// A lateReader is a store whose replies to reads take 100 ms. Events overtake them.
type lateReader struct {
	record.Watcher
	read chan struct{} // gets a value at a read, if anybody is receiving
}

func (l lateReader) Read(ctx context.Context, key string) (record.Record, error) {
	r, err := l.Watcher.Read(ctx, key)
	driver.Signal(l.read)
	time.Sleep(100 * ms)
	return r, err
}

func TestAnOverflowWaiterNoticesAnEventDuringItsRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := newLeaseServer()
		leave := occupy(t, withExactClock(&leaseClient{leaseServer: server}), 1, 5)
		time.Sleep(20 * time.Second)
		store := lateReader{exactWatcher{&leaseClient{leaseServer: server}, server}, make(chan struct{})}
		result := make(chan error)
		go func() {
			result <- holdWithin(t.Context(), open(t, store, record.Options{}).NewSemaphore("a", 1), time.Hour, 0)
		}()
		time.Sleep(time.Second)
		<-store.read
		leave()
		began := time.Now()
		if err := <-result; err != nil || time.Since(began) > time.Second {
			t.Errorf("the wait returned %v after %v", err, time.Since(began))
		}
	})
}

func TestAnEndedWaitLeavesNothingInAClosedProvider(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		occupy(t, &leaseClient{leaseServer: c.server}, 1, 5)
		time.Sleep(20 * time.Second) // The next waiter overflows.
		p := c.process()
		cancelledAfter(t, p.NewSemaphore("a", 1), time.Second)
		if err := p.Close(); err != nil || record.Waiting(p) > 0 {
			t.Errorf("Close returned %v, and %d things are left", err, record.Waiting(p))
		}
	})
}

// By this waiter's clock the dead entries never look overdue, so only its timers show that they have ended.
func TestAnOverflowWaiterWithASlowClockFollowsWhenTheLastLeaseEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dead := &leaseClient{leaseServer: newLeaseServer()}
		lock := open(t, dead, record.Options{FIFO: true}).NewLock("a")
		h := acquire(t, lock)
		for range 64 {
			go lock.Acquire(t.Context())
		}
		synctest.Wait()
		dead.cut.Store(true)
		hold := waitFor(t, open(t, &leaseClient{leaseServer: dead.leaseServer, ahead: -7 * time.Second}, record.Options{}))
		if _, after := hold(); after > 15100*ms || h.Err() == nil {
			t.Errorf("the overflow waiter followed after %v, and the holder reports %v", after, h.Err())
		}
	})
}
