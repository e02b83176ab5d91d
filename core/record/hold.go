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
	"github.com/distlock/distlock-go/core/option"
)

// A claimer takes one object in one mode. It implements driver.Queuer.
type claimer struct {
	p        *backend
	kind     core.Kind
	name     string
	key      string
	longName string // the name, if the key has only its beginning
	limit    uint64 // the limit of a semaphore, or exclusive, or unlimited
	lease    time.Duration
	limits   driver.Limits
}

func newClaimer(p *backend, kind core.Kind, name string, limit uint64) *claimer {
	key, longName := keyOf(kind, name)
	return &claimer{p: p, kind: kind, name: name, key: key, longName: longName, limit: limit, lease: p.opts.Lease}
}

// WithLease implements driver.Termed. Each entry of a record has its own lease.
func (c *claimer) WithLease(lease time.Duration) (driver.Claimer, error) {
	other, err := c.withLease(lease)
	if err == nil {
		c.p.allowLease(lease)
	}
	return other, err
}

func (c *claimer) withLease(lease time.Duration) (driver.Claimer, error) {
	if most := min(option.Lease(nil).Max, c.p.opts.Retention); lease > most {
		return nil, fmt.Errorf("%w: the lease is %v; it must be at most %v", core.ErrInvalid, lease, most)
	}
	other := newClaimer(c.p, c.kind, c.name, c.limit)
	other.lease = lease
	if c.kind == core.KindLock {
		return lockClaimer{other}, nil
	}
	return other, nil
}

// waitLease returns the lease of an entry while it waits.
func (c *claimer) waitLease() time.Duration { return min(c.lease, driver.MaxWaitLease) }

// kindGate is the kind of the gates of semaphores, which Inspect and List do not show.
const kindGate core.Kind = "gate"

// Gate implements driver.Gated.
func (c *claimer) Gate() driver.Claimer { return newClaimer(c.p, kindGate, c.name, exclusive) }

// Claim implements driver.Claimer.
func (c *claimer) Claim(ctx context.Context) (driver.Claim, error) {
	h := c.newHold(ctx)
	h.waitDeadline = deadlineOfTry(ctx)
	h.noteShortWait()
	if _, _, err := h.acquire(ctx, acquireOptions{}); err != nil {
		h.abandon()
		return nil, driver.MarkTransient(err)
	}
	return h, nil
}

// otherLimit returns a different limit that somebody uses for the semaphore, or 0.
func (c *claimer) otherLimit(s *state) int {
	for _, e := range s.entries {
		if c.kind == core.KindSemaphore && e.limit != c.limit {
			return int(min(e.limit, math.MaxInt))
		}
	}
	return 0
}

// A hold is one attempt, and the claim that the attempt becomes.
type hold struct {
	c          *claimer
	id         uint64      // of the attempt's entry in the record
	token      uint64      // the fencing token, once the attempt holds the object
	leaseStart time.Time   // from when the lease may be counted
	lease      ownLease    // what the attempt knows of its entry's lease
	hasEntry   bool        // the attempt was in the record when that was last seen
	sawHolder  bool        // the attempt was refused before, because the object was held
	pending    pendingSwap // the attempt's swaps whose outcome is unknown

	quickReads int           // how often the waiter has polled without a pause
	progress   queueProgress // how fast a long queue has moved

	overflows bool  // the attempt waits without an entry; see overflow.go
	place     place // from when the attempt last overflowed, or paused for a late holder

	waitDeadline waitDeadline // for how long the caller can watch the leases of others
	saveTimersAt time.Time    // when the waiter may next write only to store its lease timers; see timers.go

	reserved    atomic.Bool               // the store keeps a connection for the renewals
	renewedFrom atomic.Pointer[time.Time] // from when the last stored renewal counts, or nil
}

// newHold begins an attempt, which must end in abandon, Release or Export. The store reserves a connection
// from the first request on, because the program may use all connections as soon as it has the handle.
func (c *claimer) newHold(ctx context.Context) *hold {
	h := &hold{c: c, id: rand.Uint64(), lease: ownLease{whileWaiting: c.waitLease().Milliseconds() * 1000}}
	if pool, ok := c.p.store.(Pool); ok {
		h.reserved.Store(true)
		if err := pool.Reserve(); err != nil && !c.p.reserveReported.Swap(true) {
			c.p.engine.Observe(ctx, core.Event{Type: core.EventDegraded, Err: err})
		}
	}
	return h
}

// unreserve frees the reserved connection. It may be called several times.
func (h *hold) unreserve() {
	if h.reserved.Swap(false) {
		h.c.p.store.(Pool).Unreserve()
	}
}

// newEntry returns the entry of the attempt, as it is before it is added to a record.
func (h *hold) newEntry() entry {
	return entry{id: h.id, limit: h.c.limit, lease: h.c.lease.Milliseconds() * 1000, owner: h.c.p.opts.Owner}
}

// abandon releases in the background what a failed attempt has in the record, or may still get by a swap whose
// outcome is unknown.
func (h *hold) abandon() {
	if !h.hasEntry && !h.pending.exists {
		h.unreserve()
		return
	}
	likelyStored := h.hasEntry || h.pending.likely
	h.c.p.engine.GiveBack(func(ctx context.Context) error {
		err := h.Release(ctx)
		if !likelyStored && isPermanent(err) {
			// The store has denied all swaps of the attempt, and the release too. There is most likely no
			// entry, so Close should not wait for retries. If there is one, it expires.
			return nil
		}
		return err
	})
}

// Token implements driver.Claim.
func (h *hold) Token() uint64 { return h.token }

// Lease implements driver.Leased.
func (h *hold) Lease() (from time.Time, duration time.Duration) { return h.leaseStart, h.c.lease }

// Release implements driver.Claim. It ends the attempt whether that holds, waits, or has only
// sent a request.
func (h *hold) Release(ctx context.Context) error {
	return h.release(ctx, &change{key: h.c.key, priority: priorityRelease}, nil)
}

// ReleaseAndClaim implements driver.Chained: one swap releases h, and tries to acquire for the next caller of this
// process. The claim is nil if that try fails, and the error is that of the release.
//
// The swap is what a batch of the two changes would store, so it overtakes no waiter and is as idempotent.
func (h *hold) ReleaseAndClaim(ctx context.Context, next driver.Claimer) (driver.Claim, error) {
	successor := next.(interface{ newHold(context.Context) *hold }).newHold(ctx)
	if h.c.p.restartGrace.pending(ctx, successor.c.lease) != nil { // The store has just restarted, and grants nothing.
		successor.abandon()
		return nil, h.Release(ctx)
	}
	step := acquireStep{h: successor}
	c := change{key: h.c.key, priority: priorityRelease, startsLease: true}
	err := h.release(ctx, &c, step.apply)
	successor.pending = h.pending // A swap that got no reply may still add the successor.
	stored := err == nil || errors.Is(err, core.ErrLost)
	if stored && step.finish(ctx, &c) == nil {
		return successor, err
	}
	successor.abandon()
	return nil, err
}

// release removes the attempt from the record, by the change c, whose operation it fills in. If then is not nil,
// that operation follows in the same swap. The error matches core.ErrLost if the attempt had already been removed.
func (h *hold) release(ctx context.Context, c *change, then func(*state, clockBounds) bool) error {
	defer h.unreserve()
	// The client of a metered store may be a serverless process, which is frozen before it can retry in the
	// background. So its release retries transient errors here, until ctx ends.
	c.persists = h.c.p.metering.enabled
	hadPendingSwap := h.pending.exists
	var found bool
	c.apply = func(s *state, t clockBounds) (write bool) {
		h.noteReleaseToOverflow(s, t)
		found, write = s.release(h.id, c.pending, t)
		if then != nil && then(s, t) {
			write = true
		}
		return write
	}
	if err := h.c.p.queues.execute(ctx, c, &h.pending); err != nil {
		if c.lastFailure != nil && errors.Is(err, ctx.Err()) {
			return fmt.Errorf("%w, after: %w", err, c.lastFailure)
		}
		return err
	}
	h.c.p.maybeSweep()
	// If a reply was lost, an earlier swap of this attempt may have removed the entry, or never have added it.
	outcomeUnknown := hadPendingSwap || c.lostReply
	if !found && !outcomeUnknown {
		return lostError(c.state)
	}
	return nil
}

// Export implements driver.PortableClaim. The id alone identifies an entry.
func (h *hold) Export() string {
	h.unreserve()
	h.c.p.startTimers(h.c.key)
	h.c.p.maybeSweep() // A program that only calls core.HoldFor never releases.
	return strconv.FormatUint(h.id, 36)
}

// WriteWord implements driver.WordedClaim. A delayed swap fails once the next hold has begun,
// because that has changed the version.
func (h *hold) WriteWord(ctx context.Context, text string) error {
	held := false
	c := change{key: h.c.key, priority: priorityRelease, apply: func(s *state, t clockBounds) bool {
		held = s.setValue(h.id, text, t)
		return held
	}}
	if err := h.c.p.queues.execute(ctx, &c, nil); err != nil || held {
		return driver.MarkTransient(err)
	}
	return lostError(c.state)
}

// lostError returns the error of a hold that is no longer in the state s.
func lostError(s *state) error {
	if s.version == 0 {
		return fmt.Errorf("%w: the record of the lock is gone: it was deleted, or its table was dropped", core.ErrLost)
	}
	if s.hasExternalHolder() {
		return fmt.Errorf("%w: another program has taken the lock, as %q", core.ErrLost, s.published.Identity)
	}
	return fmt.Errorf("%w: the lease has run out, or an operator broke the lock", core.ErrLost)
}
