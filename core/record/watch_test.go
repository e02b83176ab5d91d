package record_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

// A leaseServer behaves like Kubernetes: it compares tags, keeps the holder, and reports changes.
type leaseServer struct {
	mu         sync.Mutex
	records    map[string]record.Record
	writes     int
	exactAhead atomic.Int64
	changed    chan struct{} // closed at each write
}

func newLeaseServer() *leaseServer {
	return &leaseServer{records: make(map[string]record.Record), changed: make(chan struct{})}
}

func (s *leaseServer) get(key string) (record.Record, <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.records[key], s.changed
}

// update stores the record as f has changed it, unless f returns false. Version 0 deletes it.
func (s *leaseServer) update(key string, f func(*record.Record) bool) (record.Record, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.records[key]
	if !f(&r) {
		return record.Record{}, false
	}
	if s.writes++; r.Version != 0 {
		r.Tag = fmt.Sprint(s.writes)
	}
	s.records[key] = r
	close(s.changed)
	s.changed = make(chan struct{})
	return r, true
}

// writeExternal sets the holder of the lock "a" as another program would.
func (s *leaseServer) writeExternal(identity string) {
	s.update("la", func(r *record.Record) bool {
		r.Version = max(r.Version, 1)
		r.Holder = record.PublicHolder{Identity: identity, Renewed: time.Now().Add(-time.Hour), Lease: 10 * time.Second, Foreign: true}
		return true
	})
}

// A leaseClient is a store on a leaseServer, with a clock of its own that shows whole seconds.
type leaseClient struct {
	*leaseServer
	ahead             time.Duration
	cut, dropEvents   atomic.Bool
	watchErr          atomic.Pointer[error]
	requests, watches atomic.Int64
}

func (c *leaseClient) ClockError() (resolution, skew time.Duration) {
	return time.Second, 30 * time.Second
}

func (c *leaseClient) reply(ctx context.Context, r record.Record) (record.Record, error) {
	c.requests.Add(1)
	r.Now = time.Now().Add(c.ahead).Truncate(time.Second)
	if c.cut.Load() {
		return record.Record{}, errReset
	}
	return r, ctx.Err()
}

func (c *leaseClient) Read(ctx context.Context, key string) (record.Record, error) {
	r, _ := c.get(key)
	return c.reply(ctx, r)
}

func (c *leaseClient) Swap(ctx context.Context, key string, old, next record.Record) (record.Record, bool, error) {
	r, done := c.update(key, func(r *record.Record) bool {
		same := r.Tag == old.Tag && (r.Version == 0) == (old.Version == 0)
		*r = next
		return same && !c.cut.Load() && ctx.Err() == nil
	})
	r, err := c.reply(ctx, r)
	return r, done, err
}

func (c *leaseClient) Watch(ctx context.Context, key string, from record.Record, changed func(record.Record)) error {
	c.watches.Add(1)
	defer c.watches.Add(-1)
	for ctx.Err() == nil {
		if err := c.watchErr.Load(); err != nil {
			return *err
		}
		r, next := c.get(key)
		if r.Tag != from.Tag && !c.dropEvents.Load() && !c.cut.Load() {
			from = r
			changed(r)
		}
		select {
		case <-next:
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}

// exactWatcher is a leaseClient with an exact clock, which is ahead by leaseServer.exactAhead.
type exactWatcher struct {
	record.Watcher
	server *leaseServer
}

func withExactClock(c *leaseClient) record.Store { return exactWatcher{c, c.leaseServer} }

func (w exactWatcher) Read(ctx context.Context, key string) (record.Record, error) {
	r, err := w.Watcher.Read(ctx, key)
	r.Now = time.Now().Add(time.Duration(w.server.exactAhead.Load()))
	return r, err
}

func (w exactWatcher) Swap(ctx context.Context, key string, old, next record.Record) (record.Record, bool, error) {
	r, done, err := w.Watcher.Swap(ctx, key, old, next)
	r.Now = time.Now().Add(time.Duration(w.server.exactAhead.Load()))
	return r, done, err
}

// waitFor starts to acquire the lock "a". The function that it returns waits for the hold.
func waitFor(t *testing.T, p core.Provider) (hold func() (h core.Handle, after time.Duration)) {
	got := make(chan core.Handle, 1)
	go func() { got <- acquire(t, p.NewLock("a")) }()
	synctest.Wait()
	return func() (core.Handle, time.Duration) {
		began := time.Now()
		h := <-got
		return h, time.Since(began)
	}
}

// tryOnce is a process that lives for one attempt.
func tryOnce(t *testing.T, s record.Store) bool {
	p := open(t, s, record.Options{})
	defer p.Close()
	_, err := p.NewLock("a").TryAcquire(t.Context())
	if err != nil && !errors.Is(err, core.ErrNotAcquired) {
		t.Fatal(err)
	}
	return err == nil
}

func TestLeaseServerKeepsTheContract(t *testing.T) {
	t.Parallel()
	s := newLeaseServer()
	recordtest.Run(t, func(testing.TB) record.Store { return &leaseClient{leaseServer: s} })
}

// A waiter with a watch only renews its entry, and needs no request between the release and its hold.
func TestWatchHandsOverWithoutARequest(t *testing.T) {
	for _, exact := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s := newLeaseServer()
			c := &leaseClient{leaseServer: s}
			stores := []record.Store{&leaseClient{leaseServer: s}, c}
			if exact {
				stores = []record.Store{withExactClock(&leaseClient{leaseServer: s}), withExactClock(c)}
			}
			h := acquire(t, open(t, stores[0], record.Options{}).NewLock("a"))
			hold := waitFor(t, open(t, stores[1], record.Options{}))
			time.Sleep(time.Minute + time.Second)
			before := c.requests.Load()
			release(t, h)
			if _, after := hold(); after > 0 || before > 22 || c.requests.Load() != before {
				t.Errorf("exact %v: the hand-over took %v, with %d requests in a minute before it and %d during it", exact, after, before, c.requests.Load()-before)
			}
		})
	}
}

// The waiters for one object share a watch, which closes soon after the last of them. The number of watches
// is bounded, and further waiters poll.
func TestWatchesAreSharedAndBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newLeaseServer()
		c := &leaseClient{leaseServer: s}
		holder, p := open(t, &leaseClient{leaseServer: s}, record.Options{}), open(t, c, record.Options{FIFO: true})
		var held []core.Handle
		var all sync.WaitGroup
		contend := func(name string, waiters int) {
			held = append(held, acquire(t, holder.NewLock(name)))
			for range waiters {
				all.Go(func() { release(t, acquire(t, p.NewLock(name))) })
			}
			synctest.Wait()
		}
		expect := func(when string, want int64) {
			if n := c.watches.Load(); n != want {
				t.Errorf("%s there are %d watches, want %d", when, n, want)
			}
		}
		record.SetLimits(p, 3, 100)
		contend("shared", 5)
		expect("with five waiters for one lock", 1)
		for i := range 5 {
			contend(fmt.Sprint(i), 1)
		}
		expect("with waiters for six locks", 3)
		for _, h := range held {
			release(t, h)
		}
		all.Wait()
		expect("right after the waits", 3)
		time.Sleep(10 * time.Second)
		expect("later", 0)
	})
}

// Waiters poll while the watch fails, and the observer is told once of that and once of the recovery. A
// watch that silently loses events delays a waiter by a third of its lease at most.
func TestWatchFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newLeaseServer()
		c := &leaseClient{leaseServer: s}
		var mu sync.Mutex
		var events []core.EventType
		holder := open(t, &leaseClient{leaseServer: s}, record.Options{})
		p := open(t, c, record.Options{Observer: core.ObserverFunc(func(_ context.Context, ev core.Event) {
			mu.Lock()
			defer mu.Unlock()
			if ev.Type == core.EventDegraded || ev.Type == core.EventRecovered {
				events = append(events, ev.Type)
			}
		})})
		for _, step := range []struct {
			fault func()
			most  time.Duration
		}{
			{func() { c.watchErr.Store(&errReset) }, 500 * time.Millisecond},
			{func() { c.watchErr.Store(nil) }, 0},
			{func() { c.dropEvents.Store(true) }, 5 * time.Second},
		} {
			h := acquire(t, holder.NewLock("a"))
			hold := waitFor(t, p)
			step.fault()
			time.Sleep(time.Minute + 100*time.Millisecond)
			release(t, h)
			next, after := hold()
			if after > step.most {
				t.Errorf("the hand-over took %v, want at most %v", after, step.most)
			}
			release(t, next)
		}
		p.Close()
		if !slices.Equal(events, []core.EventType{core.EventDegraded, core.EventRecovered}) {
			t.Errorf("the events are %v", events)
		}
	})
}

// A waiter follows a dead holder after one lease, whatever its clock shows, and after the dead holder has
// given up.
func TestWaiterFollowsADeadHolder(t *testing.T) {
	for name, store := range map[string]func(*leaseClient) record.Store{
		"behind": func(c *leaseClient) record.Store { c.ahead = -time.Hour; return c },
		"exact":  withExactClock,
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newLeaseServer()
			c := &leaseClient{leaseServer: s}
			var own record.Store = c
			if name == "exact" {
				own = withExactClock(c)
			}
			dead := acquire(t, open(t, own, record.Options{}).NewLock("a"))
			hold := waitFor(t, open(t, store(&leaseClient{leaseServer: s}), record.Options{}))
			time.Sleep(time.Second)
			c.cut.Store(true)
			if h, after := hold(); dead.Err() == nil || after > 14100*time.Millisecond || h.Token() <= dead.Token() {
				t.Errorf("%s: %d follows %d after %v, whose hold reports %v", name, h.Token(), dead.Token(), after, dead.Err())
			}
		})
	}
}

// An event has no time. A waiter whose estimate of the clock is older than the record must not expire a
// lease by that estimate.
func TestEventAfterTheClockWasSetBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newLeaseServer()
		store := func() record.Store { return withExactClock(&leaseClient{leaseServer: s}) }
		p := open(t, store(), record.Options{})
		h := acquire(t, p.NewLock("a"))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		time.AfterFunc(time.Second, func() {
			s.exactAhead.Store(int64(-time.Hour))
			_, _ = open(t, store(), record.Options{}).NewLock("a").TryAcquire(ctx) // It corrects the leases.
		})
		if _, err := open(t, store(), record.Options{}).NewLock("a").Acquire(ctx); err == nil || h.Err() != nil {
			t.Errorf("the waiter got %v, and the holder reports %v", err, h.Err())
		}
	})
}

// Processes that try only once never take the lock of a live holder while the clocks are within the
// allowance, and take that of a dead holder within a minute.
func TestSingleAttemptsOnAnInexactClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newLeaseServer()
		c := &leaseClient{leaseServer: s}
		acquire(t, open(t, c, record.Options{}).NewLock("a"))
		for range 50 {
			if time.Sleep(1300 * time.Millisecond); tryOnce(t, &leaseClient{leaseServer: s, ahead: 30 * time.Second}) {
				t.Fatal("the lock of a live holder was taken")
			}
		}
		c.cut.Store(true)
		time.Sleep(40 * time.Second)
		if found, err := open(t, &leaseClient{leaseServer: s}, record.Options{}).Inspect(t.Context(), "a"); len(found) != 1 {
			t.Errorf("Inspect hides a hold that still blocks others: %v", err)
		}
		if time.Sleep(8 * time.Second); !tryOnce(t, &leaseClient{leaseServer: s}) {
			t.Error("the lock of a dead holder was not taken")
		}
	})
}

// A hold that was exported and imported lasts although the clocks disagree, and tokens grow when the record
// is deleted and then created again by a clock that is behind.
func TestImportAndDeletionOnAnInexactClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newLeaseServer()
		ahead, behind := open(t, &leaseClient{leaseServer: s, ahead: 29 * time.Second}, record.Options{}), &leaseClient{leaseServer: s}
		text, err := core.Export(t.Context(), acquire(t, ahead.NewLock("a")))
		hold := waitFor(t, open(t, &leaseClient{leaseServer: s, ahead: 29 * time.Second}, record.Options{}))
		time.Sleep(14 * time.Second)
		h, importErr := core.Import(t.Context(), open(t, behind, record.Options{}).NewLock("a"), text)
		if err := errors.Join(err, importErr); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		release(t, h)
		last, _ := hold()
		release(t, last)
		s.update("la", func(r *record.Record) bool { *r = record.Record{}; return true })
		if h := acquire(t, open(t, behind, record.Options{}).NewLock("a")); h.Token() <= last.Token() {
			t.Errorf("the token %d comes after %d", h.Token(), last.Token())
		}
	})
}

// An external holder keeps the lock for as long as it renews, whatever time it writes. A waiter follows its
// release at once, and its death after its lease. An external holder ends our own hold.
func TestExternalHolder(t *testing.T) {
	for _, releases := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			s := newLeaseServer()
			p := open(t, &leaseClient{leaseServer: s}, record.Options{})
			s.writeExternal("other")
			hold := waitFor(t, p)
			for range 10 {
				time.Sleep(9 * time.Second)
				found, err := p.Inspect(t.Context(), "a")
				if r, _ := s.get("la"); err != nil || !r.Holder.Foreign || found[0].Holders[0].Owner.Program != "other" || len(found[0].Waiters) != 1 || tryOnce(t, &leaseClient{leaseServer: s}) {
					t.Fatalf("the record shows %+v, and Inspect %+v, %v", r.Holder, found, err)
				}
				s.writeExternal("other")
			}
			want := 10 * time.Second
			if releases {
				s.writeExternal("")
				want = 0
			}
			h, after := hold()
			if r, _ := s.get("la"); after < want || after > want+100*time.Millisecond || r.Holder.Foreign || r.Holder.Identity == "" {
				t.Errorf("the waiter followed after %v, want %v; the record shows %+v", after, want, r.Holder)
			}
			s.writeExternal("other")
			if time.Sleep(6 * time.Second); !errors.Is(h.Err(), core.ErrLost) {
				t.Errorf("after an external write the hold reports %v", h.Err())
			}
		})
	}
}

// The timer of a dead holder's lease survives any number of other names.
func TestTimersSurviveAFullCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newLeaseServer()
		p := open(t, &leaseClient{leaseServer: s}, record.Options{})
		s.writeExternal("other")
		record.SetLimits(p, 1, 8)
		for i := range 200 {
			_, _ = p.NewLock("a").TryAcquire(t.Context())
			release(t, acquire(t, p.NewLock(fmt.Sprint(i))))
			time.Sleep(50 * time.Millisecond)
		}
		time.Sleep(20 * time.Millisecond)
		if _, err := p.NewLock("a").TryAcquire(t.Context()); err != nil || record.Cached(p) > 8 {
			t.Errorf("TryAcquire returned %v, and %d records are cached", err, record.Cached(p))
		}
	})
}
