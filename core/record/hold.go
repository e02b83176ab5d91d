package record

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
)

// A claimer takes one object in one mode. It implements driver.Queuer.
type claimer struct {
	p         *Provider
	kind      core.Kind
	name      string
	key, long string
	admit     uint64
	lease     time.Duration
	limits    driver.Limits
}

// WithLease implements driver.Termed. Each entry of a record has its own lease.
func (c *claimer) WithLease(lease time.Duration) (driver.Claimer, error) {
	if most := min(maxLease, c.p.opts.Retention); lease > most {
		return nil, fmt.Errorf("%w: the lease is %v; it must be at most %v", core.ErrInvalid, lease, most)
	}
	c.p.clock.serve(lease)
	other := c.p.claimer(c.kind, c.name, c.admit)
	other.lease = lease
	return other, nil
}

// kindGate is the kind of the gates of semaphores, which nobody is shown.
const kindGate core.Kind = "gate"

// Gate implements driver.Gated.
func (c *claimer) Gate() driver.Claimer { return c.p.claimer(kindGate, c.name, exclusive) }

// Claim implements driver.Claimer.
func (c *claimer) Claim(ctx context.Context) (driver.Claim, error) {
	h := c.hold(ctx)
	if _, err := h.enter(ctx, false, 0); err != nil {
		h.abandon()
		return nil, mayPass(err)
	}
	return h, nil
}

// Wait implements driver.Queuer. It goes on while the store is away, unless somebody must help.
func (c *claimer) Wait(ctx context.Context, busy func(error)) (driver.Claim, error) {
	h := c.hold(ctx)
	granted := c.p.waiters.join(h.id)
	defer c.p.waiters.leave(h.id)
	var before error
	var recent time.Duration
	trouble := driver.Backoff{Min: 50 * time.Millisecond, Max: time.Second}
	for {
		pause, err := h.enter(ctx, true, recent)
		away := !errors.Is(err, core.ErrNotAcquired)
		switch {
		case err == nil:
			return h, nil
		case ctx.Err() != nil || needsHelp(err):
			h.abandon()
			return nil, err
		case !away:
			trouble.Reset()
		default:
			pause = trouble.Next()
		}
		if before == nil || away == errors.Is(before, core.ErrNotAcquired) {
			busy(err)
		}
		before, recent = err, pause/2
		timer := time.NewTimer(pause)
		select {
		case <-granted:
			recent = c.lease / 10 // The one who woke it has just seen the grant.
		case <-timer.C:
		case <-ctx.Done():
		}
		timer.Stop()
		if ctx.Err() != nil {
			h.abandon()
			if away {
				return nil, err
			}
			return nil, ctx.Err()
		}
	}
}

// A hold is one attempt, and the claim that it becomes.
type hold struct {
	c      *claimer
	id     uint64
	token  uint64
	from   time.Time // from which its lease may be counted
	asked  time.Time // when it last asked for a lease, or for a place with one
	inside bool      // it had a place in the record when this was last seen
	doubt  doubt

	reserved atomic.Bool // the store keeps a connection for its renewals
}

// hold begins an attempt, which must end in abandon, Release or Export. The store keeps a connection for
// it from its first request on, because the program may take all others as soon as it has the handle.
func (c *claimer) hold(ctx context.Context) *hold {
	h := &hold{c: c, id: rand.Uint64()}
	if pool, ok := c.p.store.(Pool); ok {
		h.reserved.Store(true)
		if err := pool.Reserve(); err != nil && !c.p.warned.Swap(true) {
			c.p.engine.Observe(ctx, core.Event{Type: core.EventDegraded, Err: err})
		}
	}
	return h
}

// unreserve frees the connection that the store keeps. It may be called several times.
func (h *hold) unreserve() {
	if h.reserved.Swap(false) {
		h.c.p.store.(Pool).Unreserve()
	}
}

// enter takes the object if it is free; or else, if it may wait, a place in the queue, or it
// looks after the place that it has. Unless it has got the object it returns an error. If that
// is core.ErrNotAcquired, it also returns for how long a waiter should pause. Waiters of one
// process share what they are told, if it is recent enough.
func (h *hold) enter(ctx context.Context, mayWait bool, recent time.Duration) (pause time.Duration, err error) {
	p := h.c.p
	e := h.entry()
	var t moment
	var refusal error
	c := change{p: p, key: h.c.key, rank: newcomer, lease: true, recent: recent, doubt: &h.doubt, apply: func(s *state, now moment) bool {
		t, refusal = now, nil
		s.name = h.c.long
		at, write := s.enter(e, mayWait, t)
		switch {
		case at < 0:
			refusal = h.c.held(s)
		case write && s.entries[at].until >= t.latest+e.lease:
			h.asked = time.Now()
		}
		return write
	}}
	now, err := c.do(ctx)
	if err != nil {
		return 0, err
	}
	h.inside = refusal == nil
	if !h.inside {
		return 0, refusal
	}
	s := c.state
	at := s.find(h.id)
	if s.entries[at].token == 0 {
		return h.c.pause(s, at, t), h.c.held(s)
	}
	h.token = s.entries[at].token
	// The lease may have been given some time ago, when this attempt waited. In the store it may
	// last for longer than a lease since then, if that was not known exactly, or the clock was set
	// back.
	age := t.latest - (s.entries[at].until - e.lease)
	h.from = now.Add(-time.Duration(max(age, 0)) * time.Microsecond)
	if h.from.After(h.asked) {
		h.from = h.asked
	}
	h.c.limits.Compare(ctx, p.engine, h.c.name, h.token, int(min(h.c.admit, math.MaxInt)), h.c.otherLimit(s))
	return 0, nil
}

// entry returns that of the attempt, as it is before its arrival.
func (h *hold) entry() entry {
	return entry{id: h.id, admit: h.c.admit, lease: h.c.lease.Microseconds() / 1000 * 1000, owner: h.c.p.opts.Owner}
}

// abandon gives back what the attempt has, or may still get.
func (h *hold) abandon() {
	if h.inside || h.doubt.open {
		h.c.p.engine.GiveBack(h.Release)
	} else {
		h.unreserve()
	}
}

// pause returns how long the waiter at that place should sleep; see Options.Poll.
func (c *claimer) pause(s *state, at int, t moment) time.Duration {
	n := s.holders()
	held := time.Duration(t.latest-s.entries[n-1].since) * time.Microsecond
	d := min(max(held/8, c.p.opts.Poll/10), 10*c.p.opts.Poll)
	d = min(d*time.Duration(at-n+1), c.lease/3)
	return d - rand.N(d/8+1)
}

// otherLimit returns another limit that somebody uses for the semaphore, or 0.
func (c *claimer) otherLimit(s *state) int {
	for _, e := range s.entries {
		if c.kind == core.KindSemaphore && e.admit != c.admit {
			return int(min(e.admit, math.MaxInt))
		}
	}
	return 0
}

// held returns the error that names the first holder.
func (c *claimer) held(s *state) error { return &core.HeldError{Holder: holder(c.kind, s.entries[0])} }

// Token implements driver.Claim.
func (h *hold) Token() uint64 { return h.token }

// Lease implements driver.Leased.
func (h *hold) Lease() (from time.Time, term time.Duration) { return h.from, h.c.lease }

// Release implements driver.Claim. It ends the attempt whether it holds, waits, or has only
// asked.
func (h *hold) Release(ctx context.Context) error {
	defer h.unreserve()
	doubtful := h.doubt.open
	var found bool
	c := change{p: h.c.p, key: h.c.key, rank: ending, doubt: &h.doubt}
	c.apply = func(s *state, t moment) (write bool) {
		found, write = s.leave(h.id, c.unsure, t)
		return write
	}
	if _, err := c.do(ctx); err != nil {
		return err
	}
	h.c.p.sweeper.wake(h.c.p)
	if !found && !doubtful && !c.unanswered {
		return lostFrom(c.state)
	}
	return nil
}

// Export implements driver.PortableClaim. The id is all that an entry is known by.
func (h *hold) Export() string {
	h.unreserve()
	return strconv.FormatUint(h.id, 36)
}

// WriteWord implements driver.WordedClaim. A swap that comes late fails once the next hold has
// begun, because that has changed the version.
func (h *hold) WriteWord(ctx context.Context, text string) error {
	stands := false
	c := change{p: h.c.p, key: h.c.key, rank: ending, apply: func(s *state, t moment) bool {
		stands = s.say(h.id, text, t)
		return stands
	}}
	if _, err := c.do(ctx); err != nil {
		return mayPass(err)
	}
	if !stands {
		return lostFrom(c.state)
	}
	return nil
}

var (
	errLost    = fmt.Errorf("%w: the lease has run out, or an operator broke the lock", core.ErrLost)
	errDeleted = fmt.Errorf("%w: the record of the lock is gone: it was deleted, or its table was dropped", core.ErrLost)
)

// lostFrom returns the error of a hold that is no longer in the state s.
func lostFrom(s *state) error {
	if s.version == 0 {
		return errDeleted
	}
	return errLost
}
