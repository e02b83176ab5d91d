package schedules

import (
	"context"
	"strconv"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core/record"
)

// store returns the client with the abilities that the schedule gives it. Two of three nodes have watches.
func (c client) store() record.Store {
	watches := c.n.rng(803, uint64(c.n.id)).IntN(3) > 0
	switch inexact := (inexactClient{c}); {
	case c.Metered:
		return meteredClient{inexact}
	case c.Backend == Inexact && watches:
		return struct {
			record.InexactClock
			watcher
		}{inexact, watcher{c}}
	case c.Backend == Inexact:
		return inexact
	case watches:
		return struct {
			record.Locker
			watcher
		}{c, watcher{c}}
	case c.n.id%3 != 0: // The other nodes are like earlier releases.
		return freeClient{c}
	}
	return c
}

// The error of the clocks that an inexactClient reads.
const (
	clockResolution = defaultLease / 4
	clockSkew       = 2 * defaultLease
	usualResolution = defaultLease / 15 // a second, in proportion to the usual lease
)

// An inexactClient reads another clock in each request, as if a balancer chose among several servers. Its
// swaps compare tags instead of versions.
type inexactClient struct{ c client }

// ClockError implements record.InexactClock.
func (i inexactClient) ClockError() (resolution, skew time.Duration) {
	switch {
	case i.c.Defect == SkewExceeded:
		return clockResolution, 0
	case i.c.n.usualClocks:
		return usualResolution, clockSkew
	}
	return clockResolution, clockSkew
}

// Read implements record.Store.
func (i inexactClient) Read(ctx context.Context, key string) (record.Record, error) {
	r, err := i.c.Read(ctx, key)
	return i.skewed(tagged(r)), err
}

// Swap implements record.Store.
func (i inexactClient) Swap(ctx context.Context, key string, old, next record.Record) (record.Record, bool, error) {
	old.Version, _ = strconv.ParseUint(old.Tag, 10, 64)
	r, done, err := i.c.Swap(ctx, key, old, next)
	r.Tag = tagged(next).Tag
	return i.skewed(r), done, err
}

func (i inexactClient) skewed(r record.Record) record.Record {
	switch n := i.c.n; {
	case r.Now.IsZero():
	case n.usualClocks:
		r.Now = r.Now.Truncate(usualResolution)
	default:
		ahead := clockSkew / 2 * time.Duration(n.rng(1000+n.node, n.calls.Load()).IntN(3))
		if n.wrongClocks { // Each node has a router of its own.
			ahead += n.routerOffset()
		}
		r.Now = r.Now.Add(ahead).Truncate(clockResolution)
	}
	return r
}

func tagged(r record.Record) record.Record {
	r.Tag = strconv.FormatUint(r.Version, 10)
	return r
}

// watchers has the open watches of a table.
type watchers struct {
	open sync.Map // chan record.Record -> key
}

// notify sends a record to its watches. A watch that is far behind misses it.
func (ws *watchers) notify(key string, r record.Record) {
	ws.open.Range(func(events, watched any) bool {
		if watched == key {
			select {
			case events.(chan record.Record) <- record.Record{Version: r.Version, Value: r.Value, Timers: r.Timers}:
			default:
			}
		}
		return true
	})
}

// A watcher adds Watch to a client.
type watcher struct{ c client }

// Watch implements record.Watcher. Events get the faults of other messages: they are lost silently, arrive
// late or twice, or break the watch.
func (w watcher) Watch(ctx context.Context, key string, _ record.Record, changed func(record.Record)) error {
	events, link := make(chan record.Record, 16), w.c.n.link
	w.c.watchers.open.Store(events, key)
	defer w.c.watchers.open.Delete(events)
	for r := w.c.read(key); ; {
		w.c.work(eventCost)
		f := link.nextDelivery()
		select {
		case <-time.After(f.back):
		case <-ctx.Done():
			return ctx.Err()
		}
		switch r.Now = (time.Time{}); {
		case f.reset > 0 || link.down.Load():
			return errReset
		case f.twice > 0:
			changed(tagged(r))
			changed(tagged(r))
		case !f.replyLost && !link.cut.Load():
			changed(tagged(r))
		}
		select {
		case r = <-events:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
