package schedules

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
	"github.com/distlock/distlock-go/internal/verify/history"
)

// A table is the server of a schedule that runs core/record. It keeps a record, which may
// be locked for a moment, and has a clock that jumps.
type table struct {
	Schedule
	records  recordtest.Memory
	began    time.Time
	rate     float64
	ahead    atomic.Int64    // by how much its clock was set
	was      []time.Duration // all earlier values of ahead
	jumped   time.Time       // when it was last set ahead
	row      chan struct{}
	watchers watchers
	cores    chan struct{}        // has a value for each busy core; see work
	written  map[string]time.Time // when each record was last written; guarded by row
}

// minJump is the smallest forward jump of the clock. A jump shorter than two requests is
// not detected, and no request takes longer than 5 s.
const minJump = 10 * time.Second

// unsafeAfterJump returns for how long after a forward jump there are leases that were
// counted by the old time. No node that has not seen the old time may start meanwhile.
func (t *table) unsafeAfterJump() time.Duration { return t.plan().longestLease() + time.Second }

func newTable(s Schedule) *table {
	r := s.rng(800, 0)
	t := &table{Schedule: s, began: time.Now(), rate: 0.9991 + 0.0018*r.Float64(), row: make(chan struct{}, 1)}
	t.cores = make(chan struct{}, 2)
	t.written = make(map[string]time.Time)
	t.records.Terse = r.IntN(2) == 0
	return t
}

// The processor time that the table needs. In proportion to the usual lease of 15 s, it is 1.5 ms and 0.15 ms.
const (
	requestCost = defaultLease / 10_000
	eventCost   = requestCost / 10
)

// work waits for a core and uses it, so that a crowd makes the table slow. In other schedules, the faults do that.
func (t *table) work(cost time.Duration) {
	if t.Crowd {
		t.cores <- struct{}{}
		time.Sleep(cost)
		<-t.cores
	}
}

func (t *table) now() time.Time {
	return t.began.Add(time.Duration(t.rate*float64(time.Since(t.began))) + time.Duration(t.ahead.Load())).Round(0)
}

// dated replaces the time in a record, if it has one, by the table's time.
func (t *table) dated(r record.Record) record.Record {
	if !r.Now.IsZero() {
		r.Now = t.now()
	}
	return r
}

// jumpClock sets the clock back or ahead.
func (t *table) jumpClock(r *rand.Rand) {
	d := between(r, 0, 2*defaultLease)
	if r.IntN(2) == 0 {
		d *= 1000
	}
	ahead := time.Duration(t.ahead.Load())
	t.was = append(t.was, ahead)
	if r.IntN(2) == 0 {
		t.ahead.Store(int64(ahead - d))
		return
	}
	// A node also misses a jump back to a value at which it last read the clock.
	for ahead += minJump + d; slices.ContainsFunc(t.was, func(was time.Duration) bool { return (ahead - was).Abs() < minJump }); {
		ahead += minJump
	}
	t.ahead.Store(int64(ahead))
	t.jumped = time.Now()
}

func (t *table) read(key string) record.Record {
	r, _ := t.records.Read(context.Background(), key)
	return t.dated(r)
}

// swap carries out a swap of a node.
func (t *table) swap(n *node, key string, old, next record.Record) swapped {
	if t.Defect == ImportKeepsLease && n.repeatsImport(t.read(key), next) {
		return swapped{Now: t.now(), done: true}
	}
	if t.Defect == TimersDropped {
		next.Timers = nil
	}
	if t.Defect == SwapUnchecked {
		old = t.read(key)
	}
	r, done, _ := t.records.Swap(context.Background(), key, old, next)
	if done {
		t.watchers.notify(key, next)
	}
	return swapped{Record: t.dated(r), done: done}
}

type swapped struct {
	record.Record
	done      bool
	throttled bool // the swap has come too soon after the last write
}

// A client is a node's record.Store for the table.
type client struct {
	*table
	n *node
}

// Read implements record.Store.
func (c client) Read(ctx context.Context, key string) (record.Record, error) {
	return exchange(ctx, c.n.link, true, func() record.Record {
		c.work(requestCost)
		return c.read(key)
	})
}

// Swap implements record.Store.
func (c client) Swap(ctx context.Context, key string, old, next record.Record) (record.Record, bool, error) {
	rolledBack := c.isDeadlockVictim()
	r, err := exchange(ctx, c.n.link, true, func() swapped {
		c.work(requestCost)
		if rolledBack {
			return swapped{}
		}
		c.row <- struct{}{}
		defer func() { <-c.row }()
		return c.swapWithinLimit(key, old, next)
	})
	if r.throttled {
		err = record.ErrThrottled
	}
	return r.Record, r.done, err
}

// isDeadlockVictim decides whether the table refuses the next swap, although the record may have the expected version.
func (c client) isDeadlockVictim() bool {
	l := c.n.link
	return !l.healed.Load() && l.rng(2000+l.node, l.calls.Load()).Float64() < l.faultRate/8
}

// transactionLimit returns after how long the table ends a transaction that has just locked the row. abandoned says
// that its client has closed the connection meanwhile, which a real server notices once the network works. Only groups
// need that: all their records share the one simulated row, where abandoned transactions would queue for ever.
func (c client) transactionLimit(abandoned bool) time.Duration {
	if abandoned && c.Group && c.n.healed.Load() {
		return 0
	}
	return max(defaultLease/2, 4*c.n.replyDelay()) // The limit of package sqldb follows the round trip too.
}

// Change implements record.Locker, by a transaction that the table ends if it stays idle.
func (c client) Change(ctx context.Context, key string, f func(record.Record) (record.Record, bool)) (record.Record, bool, error) {
	var released atomic.Bool
	end := func() bool { return released.CompareAndSwap(false, true) }
	old, err := exchange(ctx, c.n.link, false, func() record.Record {
		c.row <- struct{}{}
		limit := c.transactionLimit(ctx.Err() != nil)
		c.n.inFlight.Go(func() {
			time.Sleep(limit)
			if end() {
				<-c.row
			}
		})
		return c.read(key)
	})
	if err != nil {
		return record.Record{}, false, err
	}
	next, write := record.Record{}, false
	if old.Version != 0 {
		next, write = f(old)
	}
	type response struct {
		swapped
		err error
	}
	a, err := exchange(ctx, c.n.link, false, func() response {
		if !end() {
			return response{err: errReset}
		}
		defer func() { <-c.row }()
		if !write {
			return response{}
		}
		return response{swapped: c.swap(c.n, key, old, next)}
	})
	if err == nil {
		err = a.err
	}
	return a.Record, a.done, err
}

// queuesAtServer reports whether the node's provider of core/record has the option FIFO.
func (n *node) queuesAtServer() bool { return n.rng(801, uint64(n.id)).IntN(2) == 0 }

// openRecord opens the provider of a node, which has seen the table's clock.
func (n *node) openRecord(t *table) error {
	opts := &record.Options{
		Lease: n.lease(), FIFO: n.queuesAtServer(),
		Owner: core.Owner{Host: "node", PID: n.id},
		Observer: core.ObserverFunc(func(ctx context.Context, ev core.Event) {
			noteToken(ctx, ev)
			if ev.Type == core.EventGiveBackFailed {
				n.gaveUp.Store(true)
			}
		}),
	}
	var p interface {
		core.Provider
		core.Inspector
	}
	var err error
	if t.Backend == SQL {
		p, err = n.openSQL(t, opts)
	} else {
		p, err = record.New(client{t, n}.store(), opts)
	}
	if err != nil {
		return err
	}
	n.provider = p
	if t.Defect != ClockUnseen {
		time.Sleep(time.Until(t.jumped.Add(t.unsafeAfterJump())))
	}
	healed := n.healed
	n.healed = new(atomic.Bool)
	n.healed.Store(true)
	_, err = p.Inspect(context.Background(), "object")
	n.healed = healed
	return err
}

// undated is a view of the table in which time stands still, so that nothing expires.
type undated func(key string) record.Record

// Read implements record.Store.
func (u undated) Read(_ context.Context, key string) (record.Record, error) {
	r := u(key)
	r.Now = time.UnixMicro(1)
	return r, nil
}

// Swap implements record.Store.
func (undated) Swap(context.Context, string, record.Record, record.Record) (record.Record, bool, error) {
	return record.Record{}, false, errReset
}

// inspect returns the holders and waiters of the object.
func (u undated) inspect() ([]core.Status, error) {
	p, err := record.New(u, nil)
	if err != nil {
		return nil, err
	}
	defer p.Close()
	return p.Inspect(context.Background(), "object")
}

// repeatsImport reports whether a swap finds a hold that the node has imported, in an import
// that has not returned yet.
func (n *node) repeatsImport(old, next record.Record) (repeats bool) {
	holder := func(r record.Record) core.Holder {
		if all, _ := undated(func(string) record.Record { return r }).inspect(); len(all) > 0 && len(all[0].Holders) > 0 {
			return all[0].Holders[0]
		}
		return core.Holder{}
	}
	n.imports.Range(func(exported, _ any) bool {
		a, b := holder(old), holder(next)
		repeats = a.Owner.PID == n.id && a.Token > exported.(uint64) && a.Token == b.Token &&
			!n.log.succeeded(history.Import, a.Token) && !n.log.succeeded(history.Acquire, a.Token)
		return !repeats
	})
	return repeats
}

// leaked returns the holds and queue entries that nobody has released, except those of
// nodes that may leak, and holds that were exported.
func (t *table) leaked(mayLeak func(node int) bool, exported func(token uint64) bool) (left []string, err error) {
	all, err := undated(t.read).inspect()
	for _, s := range all {
		for _, h := range s.Holders {
			if !mayLeak(h.Owner.PID) && !exported(h.Token) {
				left = append(left, fmt.Sprintf("a hold of node %d", h.Owner.PID))
			}
		}
		for _, w := range s.Waiters {
			if !mayLeak(w.Owner.PID) {
				left = append(left, fmt.Sprintf("a queue entry of node %d", w.Owner.PID))
			}
		}
	}
	return left, err
}
