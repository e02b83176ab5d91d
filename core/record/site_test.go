package record_test

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

const (
	us = time.Microsecond
	ms = time.Millisecond
)

// A model describes a kind of server.
type model struct {
	read, swap time.Duration // processor time of a request; a refused swap costs as much as any other
	event      time.Duration // processor time of an event for one watcher; 0: the server has no watches
	commit     time.Duration // for how long a successful write keeps its row
	resolution time.Duration // of an inexact clock; 0: the clock is exact
	locks      bool          // the server can lock a row
	poll       time.Duration // record.Options.Poll of the backend
}

// costPerByte is the processor time for each byte of a record. It allows for the owners, which
// are all the same here, and make up most of a real record.
const costPerByte = 50 * time.Nanosecond

// modelOf returns a model by its name. The first three are very quick servers. The others are estimates of real
// servers on a slow machine.
func modelOf(kind string) model {
	return map[string]model{
		"plain":      {read: 20 * us, swap: 40 * us},
		"inexact":    {read: 20 * us, swap: 40 * us, resolution: time.Second},
		"locking":    {read: 20 * us, swap: 40 * us, locks: true},
		"table":      {read: 200 * us, swap: 400 * us, commit: ms, locks: true},
		"kubernetes": {read: 1200 * us, swap: 2400 * us, event: 60 * us, commit: 2 * ms, resolution: time.Second, poll: 200 * ms},
		"mongodb":    {read: 800 * us, swap: 1000 * us, event: 300 * us, commit: 2 * ms, resolution: ms},
	}[kind]
}

// onEachSite runs a test in virtual time, on each kind of very quick server.
func onEachSite(t *testing.T, name string, test func(*testing.T, *site)) {
	onSites(t, name, test, "plain", "inexact", "locking")
}

// onEachBackend runs a test in virtual time, on the model of each real server.
func onEachBackend(t *testing.T, name string, test func(*testing.T, *site)) {
	onSites(t, name, test, "table", "kubernetes", "mongodb")
}

func onSites(t *testing.T, name string, test func(*testing.T, *site), kinds ...string) {
	for _, kind := range kinds {
		t.Run(name+"/"+kind, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, newSite(kind)) })
		})
	}
}

// A site is a server that processes reach from different distances. Its two cores serve requests and
// events in their order of arrival, so that load makes it slow.
type site struct {
	model
	kind     string // see modelOf
	seed     uint64 // varies the delays of the routes
	records  recordtest.Memory
	row      chan struct{} // has a value while a transaction is open
	routes   atomic.Uint64
	requests atomic.Int64
	events   atomic.Int64
	watches  sync.Map // chan struct{}, which announces a write -> key

	coresMu sync.Mutex
	freeAt  [2]time.Time // when each core has done the work that it was given
}

func newSite(kind string) *site {
	return &site{model: modelOf(kind), kind: kind, row: make(chan struct{}, 1)}
}

// at returns the store of a process at that distance.
func (s *site) at(roundTrip time.Duration) record.Store { return s.newRoute(roundTrip).store() }

func (s *site) newRoute(roundTrip time.Duration) *route {
	return &route{site: s, roundTrip: roundTrip, random: rand.New(rand.NewPCG(s.seed+1, s.routes.Add(1)))}
}

// A route leads from one process to a site.
type route struct {
	*site
	roundTrip time.Duration
	dead      atomic.Bool // the process has died, so its requests do not arrive
	congested atomic.Bool // each round trip takes 100 ms more
	mu        sync.Mutex
	random    *rand.Rand
}

// store returns the route with the abilities of its server.
func (r *route) store() record.Store {
	switch {
	case r.event > 0:
		return watchingRoute{inexactRoute{r}}
	case r.resolution > 0:
		return inexactRoute{r}
	case r.locks:
		return lockingRoute{r}
	}
	return r
}

// about returns d, give or take a fifth.
func (r *route) about(d time.Duration) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	return time.Duration((0.8 + 0.4*r.random.Float64()) * float64(d))
}

// travel takes about half a round trip.
func (r *route) travel() {
	time.Sleep(r.about(r.roundTrip / 2))
	if r.congested.Load() {
		time.Sleep(50 * ms)
	}
}

// work waits for a core, and uses it for a message about the record of key.
func (r *route) work(ctx context.Context, cost time.Duration, key string) {
	found, _ := r.records.Read(ctx, key)
	cost = r.about(cost + time.Duration(len(found.Value)+len(found.Timers))*costPerByte)
	r.coresMu.Lock()
	slices.SortFunc(r.freeAt[:], time.Time.Compare)
	takes := max(time.Until(r.freeAt[0]), 0) + cost
	r.freeAt[0] = time.Now().Add(takes)
	r.coresMu.Unlock()
	time.Sleep(takes)
}

// send takes a request to the server, and returns when a core has worked on it.
func (r *route) send(ctx context.Context, cost time.Duration, key string) error {
	if r.dead.Load() {
		<-ctx.Done()
		return ctx.Err()
	}
	r.requests.Add(1)
	r.travel()
	r.work(ctx, cost, key)
	return nil
}

func (r *route) dated(found record.Record) record.Record {
	found.Now = found.Now.Truncate(r.resolution)
	return found
}

func (r *route) Read(ctx context.Context, key string) (record.Record, error) {
	if err := r.send(ctx, r.read, key); err != nil {
		return record.Record{}, err
	}
	defer r.travel()
	found, err := r.records.Read(ctx, key)
	return r.dated(found), err
}

func (r *route) Swap(ctx context.Context, key string, old, next record.Record) (record.Record, bool, error) {
	if err := r.send(ctx, r.swap, key); err != nil {
		return record.Record{}, false, err
	}
	defer r.travel()
	r.row <- struct{}{}
	defer func() { <-r.row }()
	return r.write(ctx, key, old, next)
}

// write carries out a swap. The caller has locked the row.
func (r *route) write(ctx context.Context, key string, old, next record.Record) (record.Record, bool, error) {
	if found, err := r.records.Read(ctx, key); err != nil || found.Version != old.Version {
		return record.Record{}, false, err
	}
	time.Sleep(r.about(r.commit))
	found, done, err := r.records.Swap(ctx, key, old, next)
	for news, watched := range r.watches.Range {
		if watched == key {
			select {
			case news.(chan struct{}) <- struct{}{}:
			default:
			}
		}
	}
	return r.dated(found), done, err
}

type inexactRoute struct{ *route }

func (r inexactRoute) ClockError() (resolution, skew time.Duration) {
	return r.resolution, 30 * time.Second
}

type watchingRoute struct{ inexactRoute }

// Watch implements record.Watcher. Writes that pile up become one event.
func (r watchingRoute) Watch(ctx context.Context, key string, _ record.Record, changed func(record.Record)) error {
	if err := r.send(ctx, r.read, key); err != nil {
		return err
	}
	news := make(chan struct{}, 1)
	r.watches.Store(news, key)
	defer r.watches.Delete(news)
	for {
		found, err := r.records.Read(ctx, key)
		if err != nil {
			return err
		}
		found.Now = time.Time{}
		r.events.Add(1)
		r.work(ctx, r.event, key)
		r.travel()
		changed(found)
		select {
		case <-news:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

type lockingRoute struct{ *route }

// Change implements record.Locker as a table does: it waits briefly for the row, and keeps it for two round trips.
func (r lockingRoute) Change(ctx context.Context, key string, f func(record.Record) (record.Record, bool)) (record.Record, bool, error) {
	time.Sleep(2 * r.roundTrip)
	if err := r.send(ctx, 2*r.read, key); err != nil {
		return record.Record{}, false, err
	}
	defer r.travel()
	select {
	case r.row <- struct{}{}:
		defer func() { <-r.row }()
	case <-time.After(time.Second):
		return record.Record{}, false, nil
	}
	old, err := r.records.Read(ctx, key)
	if err != nil || old.Version == 0 {
		return record.Record{}, false, err
	}
	time.Sleep(r.roundTrip)
	next, write := f(old)
	if !write {
		return record.Record{}, false, nil
	}
	r.work(ctx, r.swap, key)
	time.Sleep(r.roundTrip)
	return r.write(ctx, key, old, next)
}
