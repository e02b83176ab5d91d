package record

import (
	"cmp"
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
	limit    uint64 // see entry.limit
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
	h.waitDeadline = waitDeadlineOf(ctx, false)
	h.noteShortWait()
	if _, _, err := h.acquire(ctx, false, 0, nil); err != nil {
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
	id         uint64
	token      uint64
	leaseStart time.Time // from when the lease may be counted
	lease      ownLease
	hasEntry   bool // the attempt was in the record when that was last seen
	sawHolder  bool // the attempt was refused before, because the object was held
	pending    pendingSwap
	quickReads int           // see maxQuickReads
	progress   queueProgress // see waiterBackoff

	overflows bool  // the attempt waits without an entry; see overflow.go
	place     place // from when the attempt last overflowed, or paused for a late holder

	waitDeadline waitDeadline
	saveTimersAt time.Time // see saveTimersAfter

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

// acquire takes the object if it is free. Otherwise, if the attempt may wait, it joins the queue or
// keeps its place there. It returns an error unless the attempt holds the object. With
// core.ErrNotAcquired it also returns the state and the time that a waiter has seen. The waiters of a
// process share a read that is at most maxAge old. For slow, see change.
func (h *hold) acquire(ctx context.Context, mayWait bool, maxAge time.Duration, slow func()) (*state, clockBounds, error) {
	if err := h.c.p.restartGrace.pending(ctx, h.c.lease); err != nil {
		return nil, clockBounds{}, err
	}
	a := acquireStep{h: h, mayWait: mayWait, savesTimers: mayWait && !time.Now().Before(h.saveTimersAt), arrived: h.place.arrived}
	c := change{key: h.c.key, priority: priorityAcquire, startsLease: true, maxAge: maxAge, apply: a.apply, slow: slow}
	c.maxBackoff = h.c.lease / 2
	c.begins = !h.hasEntry
	switch {
	case h.hasEntry: // The entry may be granted at any time, and needs its renewal.
		c.maxBackoff = h.c.waitLease() / 30
		c.mayPauseUntil = h.lease.confirmed.Add(h.c.waitLease() * 2 / 3)
	case mayWait:
		c.mayPauseUntil = time.Now().Add(h.c.lease)
		c.stillWaits = func(s *state) bool { return s.pausedForRenewal && s.holder(h.id) == nil }
	default: // Among many holders, one or another may always be late.
		c.mayPauseUntil = time.Now().Add(h.c.lease / 3)
	}
	err := h.c.p.queues.execute(ctx, &c, &h.pending)
	switch {
	case err == nil:
		if err = a.finish(ctx, &c); errors.Is(err, errWaitLease) {
			return h.acquire(ctx, mayWait, 0, slow)
		}
		return c.state, a.t, err
	case errors.Is(err, ctx.Err()):
		err = cmp.Or(h.obstacle(ctx, &c), err)
	}
	return nil, clockBounds{}, err
}

// errWaitLease means that an entry was granted after its own step, by the same swap, and so still has a waiter's lease.
var errWaitLease = errors.New("the grant does not have its whole lease yet")

var errPausedForRenewal = notReady(errors.New("another holder is late with its renewal, and acquires pause briefly to let that through"))

// obstacle returns why the change of an acquire had no result when ctx ended, or nil if that is not known.
func (h *hold) obstacle(ctx context.Context, c *change) error {
	paused := c.postponed != nil && time.Since(c.postponedAt) < renewalPause
	switch {
	case paused && c.postponed.holder(h.id) == nil && c.postponed.holders() > 0:
		return &core.HeldError{Holder: holderOf(h.c.kind, c.postponed.entries[0])}
	case h.hasEntry || h.overflows: // The attempt has waited for a holder.
		return nil
	case !errors.Is(ctx.Err(), context.DeadlineExceeded):
		return nil
	case paused:
		return errPausedForRenewal
	case c.rateLimited && !h.sawHolder:
		return errNoSpareWrite
	}
	return h.c.p.exhausted()
}

// An acquireStep is the part of a change that acquires the object for an attempt.
type acquireStep struct {
	h           *hold
	mayWait     bool
	savesTimers bool  // the step writes if the record lacks what the timers of this process show
	arrived     int64 // see place.arrived

	// The result of the last call of apply.
	t         clockBounds
	extended  bool
	refusal   error // why the attempt has no entry
	overflows bool
	place     place // of an overflow waiter
}

func (a *acquireStep) apply(s *state, t clockBounds) (write bool) {
	var at int
	t.waitDeadline = a.h.waitDeadline
	a.t, a.refusal, s.name = t, nil, a.h.c.longName
	a.overflows = false
	before := s.find(a.h.id)
	added := before < 0 || s.entries[before].expired(t)
	if a.arrived == 0 && before < 0 && s.pausedForRenewal && s.fresh { // The waiter keeps this place through the pause.
		a.arrived = s.nextArrival(t)
	}
	at, write, a.extended = a.h.lease.acquire(s, a.h.newEntry(), a.mayJoin(s), t)
	if a.leaveBeforeDeadline(s, at) {
		at = -1
		write = true
	}
	if at >= 0 && write && s.entries[at].token == 0 {
		a.settle(s, at, added)
	}
	if a.overflows {
		write = before >= 0
	}
	if at < 0 || a.overflows {
		a.refusal = &core.HeldError{Holder: holderOf(a.h.c.kind, s.entries[0])}
		// With a short queue, there may be no waiter in the record that would store its timers.
		if !a.h.c.p.metering.shortQueue || a.overflows {
			return write
		}
	}
	unsaved := a.savesTimers && s.hasUnsavedTimers(t)
	return write || unsaved
}

// mayJoin reports whether the attempt may join the queue now. A short wait stays outside during a pause for a
// late holder, and so learns who holds the object before its deadline.
func (a *acquireStep) mayJoin(s *state) bool {
	if a.h.mustLeaveWithin(time.Second + a.h.c.p.metering.interval) {
		return false
	}
	until := a.h.waitDeadline.until
	short := !until.IsZero() && time.Until(until) < a.h.c.lease
	staysOutside := s.pausedForRenewal && short
	return a.mayWait && !staysOutside
}

// finish updates the attempt after the change has succeeded. It returns an error unless the attempt holds the object.
func (a *acquireStep) finish(ctx context.Context, c *change) error {
	h := a.h
	h.place.arrived = a.arrived
	if h.overflows = a.overflows; h.overflows {
		h.place = a.place
	}
	h.hasEntry = a.refusal == nil
	if mayHaveSaved := h.hasEntry || h.c.p.metering.shortQueue; a.savesTimers && mayHaveSaved {
		h.saveTimersAt = time.Now().Add(max(time.Since(h.waitDeadline.since), saveTimersAfter))
	}
	if !h.hasEntry {
		h.sawHolder = true
		return a.refusal
	}
	if a.extended {
		h.lease.confirmed = c.appliedAt
	}
	own := c.state.holder(h.id)
	if own == nil {
		return &core.HeldError{Holder: holderOf(h.c.kind, c.state.entries[0])}
	}
	if own.lease != h.newEntry().lease {
		return errWaitLease
	}
	if err := h.c.p.restartGrace.confirm(ctx, h.c.lease, c.appliedAt); err != nil {
		return err
	}
	h.token, h.leaseStart = own.token, h.lease.start(own, a.t, c.appliedAt)
	h.c.limits.Compare(ctx, h.c.p.engine, h.c.name, h.token, int(min(h.c.limit, math.MaxInt)), h.c.otherLimit(c.state))
	return nil
}

// newEntry returns the entry of the attempt, as it is before it is added to a record.
func (h *hold) newEntry() entry {
	return entry{id: h.id, limit: h.c.limit, lease: h.c.lease.Milliseconds() * 1000, owner: h.c.p.opts.Owner}
}

// abandon releases in the background what the attempt has, or may still get. If the attempt has
// seen all its swaps end in a permanent error, another such error ends that: there is most likely no entry, and
// Close should not wait for retries. If there is one, it expires. A swap that was in flight may have been stored.
func (h *hold) abandon() {
	if !h.hasEntry && !h.pending.exists {
		h.unreserve()
		return
	}
	likelyStored := h.hasEntry || h.pending.likely
	h.c.p.engine.GiveBack(func(ctx context.Context) error {
		if err := h.Release(ctx); likelyStored || !isPermanent(err) {
			return err
		}
		return nil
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

// ReleaseAndClaim implements driver.Chained, by one swap. That swap is what a batch of the two changes
// would store, so it overtakes no waiter and is as idempotent. A swap that got no reply may still add the
// new attempt, which therefore shares the pending swaps, and is abandoned like any other.
func (h *hold) ReleaseAndClaim(ctx context.Context, next driver.Claimer) (driver.Claim, error) {
	a := acquireStep{h: next.(interface{ newHold(context.Context) *hold }).newHold(ctx)}
	if h.c.p.restartGrace.pending(ctx, a.h.c.lease) != nil {
		a.h.abandon()
		return nil, h.Release(ctx)
	}
	c := change{key: h.c.key, priority: priorityRelease, startsLease: true}
	err := h.release(ctx, &c, a.apply)
	a.h.pending = h.pending
	if stored := err == nil || errors.Is(err, core.ErrLost); stored && a.finish(ctx, &c) == nil {
		return a.h, err
	}
	a.h.abandon()
	return nil, err
}

// release executes c as the release of the attempt, followed by then, unless that is nil.
func (h *hold) release(ctx context.Context, c *change, then func(*state, clockBounds) bool) error {
	defer h.unreserve()
	c.persists = h.c.p.metering.enabled
	wasPending := h.pending.exists
	var found bool
	c.apply = func(s *state, t clockBounds) (write bool) {
		if s.holder(h.id) != nil && h.c.mayHaveOverflow(s, t) {
			h.c.p.cache.updateTraffic(h.c.key, func(tr *traffic) { tr.releasedToOverflow = time.Now() })
		}
		found, write = s.release(h.id, c.pending, t)
		return then != nil && then(s, t) || write
	}
	if err := h.c.p.queues.execute(ctx, c, &h.pending); err != nil {
		if c.lastFailure != nil && errors.Is(err, ctx.Err()) {
			return fmt.Errorf("%w, after: %w", err, c.lastFailure)
		}
		return err
	}
	h.c.p.maybeSweep()
	if !found && !wasPending && !c.lostReply {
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
	if s.heldByOther() {
		return fmt.Errorf("%w: another program has taken the lock, as %q", core.ErrLost, s.published.Identity)
	}
	return fmt.Errorf("%w: the lease has run out, or an operator broke the lock", core.ErrLost)
}
