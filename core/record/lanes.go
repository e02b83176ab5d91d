package record

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core"
)

// lanes are where the changes wait that this process wants to make, one lane for each record. One
// goroutine leads a lane: it makes everything that waits there by one swap. So a hundred changes
// take as long as one, and a renewal never stands behind newcomers, however slow the store is.
type lanes struct {
	p        *Provider
	patience time.Duration // for how long a request may take before another one is tried beside it

	mu  sync.Mutex
	all map[string]*lane // that are led
}

// A lane is guarded by lanes.mu.
type lane struct {
	key     string
	waiting []*change
	leader  *leader
	hurry   chan struct{} // has a value if somebody has come for whom the leader should not pause
	seized  chan struct{} // closed when it is free again; nil: it is not part of a renewal of many records
}

// A leader makes the changes of a lane. Only one goroutine uses it.
type leader struct {
	p     *Provider
	lane  *lane
	batch []*change // that it is about to make
	state *state    // that it has made of the record

	tried     uint64 // the version of the last record that was of no use
	conflicts int    // since the last success
	stale     int    // reads that returned less than is known

	// Guarded by lanes.mu.
	began  time.Time // its attempt
	queued bool      // it waits for a slot of the limiter, and not for a reply
}

func newLanes(p *Provider) *lanes {
	return &lanes{p: p, patience: min(time.Second, p.opts.Lease/5), all: make(map[string]*lane)}
}

// join has a change wait in its lane. If nobody leads that, the caller must see to it that the leader
// runs that join returns.
func (l *lanes) join(c *change) (*leader, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if a := l.all[c.key]; a != nil {
		a.waiting = append(a.waiting, c)
		if c.rank != newcomer {
			select {
			case a.hurry <- struct{}{}:
			default:
			}
		}
		return nil, nil
	}
	return l.open(c.key, c)
}

// open opens a lane that nobody leads. Its caller holds l.mu.
func (l *lanes) open(key string, c *change) (*leader, error) {
	if err := l.p.requests.begin(); err != nil {
		return nil, err
	}
	a := &lane{key: key, waiting: []*change{c}, hurry: make(chan struct{}, 1)}
	a.leader = &leader{p: l.p, lane: a, began: time.Now()}
	l.all[key] = a
	return a.leader, nil
}

// seize returns a leader that is about to make the change, unless the lane is led. Its caller makes
// one attempt and then calls free. If another one has seized the lane, seize returns a channel that is
// closed when it is free.
func (l *lanes) seize(c *change) (x *leader, seized <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if a := l.all[c.key]; a != nil {
		return nil, a.seized
	}
	x, err := l.open(c.key, c)
	if err != nil {
		return nil, nil
	}
	x.lane.seized = make(chan struct{})
	x.batch, x.lane.waiting = x.lane.waiting, nil
	return x, nil
}

// free gives up the lanes of leaders. If somebody has come meanwhile, the leader goes on.
func (l *lanes) free(ctx context.Context, leaders map[string]*leader) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, x := range leaders {
		close(x.lane.seized)
		x.batch, x.lane.seized = nil, nil
		if x.stay() {
			l.p.requests.background(func() { x.run(context.WithoutCancel(ctx), nil) })
		} else {
			l.p.requests.under.Done()
		}
	}
}

// relieve has another goroutine lead the lane of a change that has waited for long, if the request of
// the leader does not return: the connection may be dead. What is part of that request waits on.
func (l *lanes) relieve(ctx context.Context, c *change) {
	l.mu.Lock()
	defer l.mu.Unlock()
	a := l.all[c.key]
	if a == nil || c.taken || a.leader.queued && c.rank != renewal {
		return
	}
	if time.Since(a.leader.began) < l.patience || l.p.requests.begin() != nil {
		return
	}
	a.leader = &leader{p: l.p, lane: a, began: time.Now()}
	lead := a.leader
	l.p.requests.background(func() { lead.run(context.WithoutCancel(ctx), nil) })
}

// withdraw ends a change whose caller gives up, unless it is over. It returns what is to be doubted
// then.
func (l *lanes) withdraw(c *change) (d doubt, left bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if c.isOver() {
		return d, false
	}
	c.gone = true
	if c.flies {
		return doubt{open: true, base: max(c.unsure.base, c.base)}, true
	}
	return c.unsure, true
}

// run makes the changes of the lane until none is left. If own is not nil, run returns as soon as that
// is over, or the deadline of ctx has passed, and another goroutine goes on.
func (x *leader) run(ctx context.Context, own *change) {
	for x.round(ctx) {
		if own != nil && (own.isOver() || left(ctx) <= 0) {
			x.p.requests.background(func() { x.run(context.WithoutCancel(ctx), nil) })
			return
		}
	}
	x.p.requests.under.Done()
}

// round makes one attempt at everything that waits, and reports whether there is more to do.
func (x *leader) round(ctx context.Context) bool {
	if !x.take() {
		return false
	}
	at, over, err := x.attemptWhenAdmitted(ctx)
	switch {
	case errors.Is(err, errResigned):
		return false
	case errors.Is(err, errRequeue):
		return true
	}
	if over && err == nil {
		x.conflicts, x.stale = 0, 0
		x.p.waiters.wake(x.state)
	}
	if !x.deliver(at, over, err) {
		return false
	}
	if pause := min(x.pause(over, err), left(ctx)); pause > 0 {
		t := time.NewTimer(pause)
		defer t.Stop()
		select {
		case <-t.C:
		case <-x.lane.hurry:
		case <-x.p.requests.ctx.Done():
		}
	}
	return true
}

// attemptWhenAdmitted makes an attempt as soon as the limiter admits it. A batch with a renewal is
// admitted at once.
func (x *leader) attemptWhenAdmitted(ctx context.Context) (at time.Time, over bool, err error) {
	if x.batch[0].rank == renewal {
		return x.attempt(asRenewal(ctx))
	}
	if req := x.p.limiter.acquire(x.batch[0].rank); req != nil {
		if err := x.await(ctx, req); err != nil {
			x.p.limiter.cancel(req)
			return at, false, err
		}
	}
	at, over, err = x.attempt(ctx)
	x.p.limiter.release(err == nil)
	return at, over, err
}

// These end a round before its attempt. No caller sees them.
var (
	errResigned = errors.New("the leader has nothing left to do")
	errRequeue  = errors.New("the leader must queue anew")
)

var errStalled = fmt.Errorf("%w: no answer in time to the earlier requests of this process", core.ErrUnavailable)

// await waits for a slot of the limiter, and keeps the batch up to date meanwhile. It waits for as long
// as the store answers other requests; otherwise the wait counts as a request that has timed out.
func (x *leader) await(ctx context.Context, req *slotRequest) error {
	rank, hurry := x.batch[0].rank, x.setQueued(true)
	defer x.setQueued(false)
	timer := time.NewTimer(left(ctx))
	defer timer.Stop()
	for granted := false; !granted; {
		select {
		case <-req.granted:
			granted = true
		case <-hurry:
		case <-x.p.requests.ctx.Done():
			return core.ErrClosed
		case <-timer.C:
			if left(ctx) <= 0 {
				return errRequeue // in another goroutine than the caller's
			}
			if x.p.limiter.stalled() {
				return errStalled
			}
			timer.Reset(left(ctx))
		}
		if !x.take() {
			return errResigned
		}
		if r := x.batch[0].rank; r == renewal || r < rank && !granted {
			return errRequeue
		}
	}
	return nil
}

// setQueued notes whether the leader waits for a slot. It returns the lane's hurry, or nil if another
// goroutine leads the lane by now.
func (x *leader) setQueued(queued bool) <-chan struct{} {
	x.p.lanes.mu.Lock()
	defer x.p.lanes.mu.Unlock()
	if x.queued = queued; x.lane.leader != x {
		return nil
	}
	return x.lane.hurry
}

// take adds to the batch what waits, and removes those who have given up. If nothing is left, or another
// goroutine leads the lane by now, the leader has resigned and take returns false.
func (x *leader) take() bool {
	l := x.p.lanes
	l.mu.Lock()
	defer l.mu.Unlock()
	if x.lane.leader == x {
		x.batch = append(x.batch, x.lane.waiting...)
		x.lane.waiting = nil
		select {
		case <-x.lane.hurry:
		default:
		}
	}
	return x.stay()
}

// stay reports whether the leader has something to do, and resigns otherwise. Its caller holds lanes.mu.
func (x *leader) stay() bool {
	x.batch = slices.DeleteFunc(x.batch, func(c *change) bool { return c.gone })
	for _, c := range x.batch {
		c.taken = true
	}
	slices.SortStableFunc(x.batch, func(a, b *change) int { return cmp.Compare(a.rank, b.rank) })
	x.began = time.Now()
	if x.lane.leader != x {
		return len(x.batch) > 0
	}
	if len(x.batch)+len(x.lane.waiting) == 0 {
		delete(x.p.lanes.all, x.lane.key)
		return false
	}
	return true
}

// launch notes that the batch is about to be swapped. If somebody has given up since it was put
// together, it returns false, and the batch is without them.
func (x *leader) launch(version uint64) bool {
	x.p.lanes.mu.Lock()
	defer x.p.lanes.mu.Unlock()
	n := len(x.batch)
	x.batch = slices.DeleteFunc(x.batch, func(c *change) bool { return c.gone })
	if len(x.batch) < n {
		return false
	}
	for _, c := range x.batch {
		c.flies, c.base = true, version
	}
	return true
}

// land notes what has come of that swap.
func (x *leader) land(version uint64, done bool, err error) {
	x.p.lanes.mu.Lock()
	defer x.p.lanes.mu.Unlock()
	for _, c := range x.batch {
		c.flies = false
		switch {
		case err != nil:
			c.unanswered = true
			c.unsure = doubt{open: true, base: max(c.unsure.base, version)}
		case done:
			c.unsure = doubt{} // No earlier swap can happen any more.
		}
	}
}

// deliver tells the callers of the changes that are over, and reports whether there is more to do.
func (x *leader) deliver(at time.Time, over bool, err error) bool {
	x.p.lanes.mu.Lock()
	defer x.p.lanes.mu.Unlock()
	if !over && err == nil {
		x.conflicts++
	}
	x.batch = slices.DeleteFunc(x.batch, func(c *change) bool {
		if err != nil {
			c.failures++
		}
		if !over && (err == nil || c.failures < maxFailures && !needsHelp(err)) {
			return false
		}
		if !c.gone {
			c.state, c.at, c.err = x.state, at, err
			close(c.over)
		}
		return true
	})
	return x.stay()
}

// pause returns how long to wait before the next attempt, after a conflict or an error.
func (x *leader) pause(over bool, err error) time.Duration {
	switch {
	case over || len(x.batch) == 0:
		return 0
	case err != nil:
		least := maxFailures
		for _, c := range x.batch {
			least = min(least, c.failures)
		}
		return 10 * time.Millisecond << least
	case x.conflicts == 1:
		return 0
	case x.batch[0].rank == newcomer:
		return rand.N(time.Millisecond << min(x.conflicts, 6))
	}
	return rand.N(2 * time.Millisecond)
}
