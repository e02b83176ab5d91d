package schedules

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/internal/verify/history"
)

// A resource is what the object guards. It checks tokens.
type resource struct {
	mu      sync.Mutex
	highest uint64
}

func (r *resource) write(token uint64, unchecked bool) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if token < r.highest && !unchecked {
		return false
	}
	r.highest = max(r.highest, token)
	return true
}

// An actor is one goroutine of a node.
type actor struct {
	*simulation
	n  *node
	id uint64
	r  *rand.Rand

	writes uint64 // to the resource
	values uint64 // that it has written

	offline   time.Time // until when the node is cut off after the start of the hold
	faults    int64     // the node's count when the actor's last acquire began
	handovers int       // of an importer: how often its hold has been exported
	impatient bool      // in a crowd: its acquires have a very short timeout
}

// actorsPerNode is more than a node ever has.
const actorsPerNode = 1000

func nodeOf(actor uint64) int { return int(actor / actorsPerNode) }

// newActor adds an actor to a node.
func (sim *simulation) newActor(n *node) *actor {
	id := uint64(n.id)*actorsPerNode + n.actorCount.Add(1)
	return &actor{simulation: sim, n: n, id: id, r: sim.rng(400, id)}
}

// run performs the actor's rounds.
func (a *actor) run() {
	for round := 0; round < a.rounds; round++ {
		a.pause(between(a.r, 0, defaultLease))
		if a.n.ctx.Err() != nil {
			return
		}
		switch a.workload {
		case jobs:
			a.once()
		case election:
			a.campaign()
		case holding:
			if a.hot {
				a.contend()
				continue
			}
			if a.Kind == history.Lock && a.r.IntN(4) == 0 {
				a.readValue()
			}
			if a.holdsForFixedTime(round) {
				a.holdFor()
				continue
			}
			if h, lease := a.acquire(); h != nil && a.use(h, lease) {
				round++ // The importer performs that round.
			}
		}
	}
}

// contend acquires and releases several times without a pause. The actors of a node, and of every
// second node, begin at the same instants, so on Redis a release often carries the next acquire.
func (a *actor) contend() {
	a.pause(defaultLease - time.Since(a.log.began)%defaultLease + time.Duration(a.n.id%2)*defaultLease/2)
	for i := 0; i < 5 && a.n.ctx.Err() == nil; i++ {
		h, lease := a.acquire()
		switch {
		case h == nil:
		case a.r.IntN(10) == 0:
			if a.use(h, lease) {
				return
			}
		default:
			a.pause(between(a.r, 0, 300*time.Microsecond))
			a.release(h)
		}
	}
}

// use keeps a hold for a while and ends it. It reports whether the hold was exported.
func (a *actor) use(h core.Handle, lease time.Duration) (exported bool) {
	exports := a.Kind == history.Lock && a.Backend != RedLock && a.handovers < 4 && a.r.Float64() < a.exports
	if !exports && a.r.IntN(3) == 0 {
		a.do(h)
		return false
	}
	a.hold(h, !exports && a.r.IntN(3) == 0)
	if exports && a.export(h, lease) {
		return true
	}
	a.release(h)
	return false
}

// lock returns one side of the object, at times with a lease of its own, and the lease.
func (a *actor) lock(shared bool) (core.Lock, time.Duration) {
	if a.ownLease == 0 || a.r.IntN(2) == 0 {
		return a.n.lock(shared), defaultLease
	}
	return core.WithTerms(a.n.lock(shared), core.Terms{Lease: a.ownLease}), a.ownLease
}

// until returns the history.Op.Until of a lease that starts now or later.
func (a *actor) until(lease time.Duration) int64 {
	if a.Backend == RedLock {
		return 0
	}
	return a.log.after(lease * 9 / 10)
}

// timeout returns a context that ends at a random time within limit.
func (a *actor) timeout(limit time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeout(a.n.ctx, between(a.r, 0, limit))
}

func (a *actor) pause(d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-a.n.ctx.Done():
	}
}

// acquire returns a hold, or nil, and its lease.
func (a *actor) acquire() (core.Handle, time.Duration) {
	op := history.Op{Actor: a.id, Shared: a.Kind == history.RWLock && a.r.IntN(3) > 0}
	lock, lease := a.lock(op.Shared)
	var cleanup time.Duration
	if a.Kind == history.Semaphore && a.n.permits() > 1 && a.r.IntN(3) == 0 {
		op.Permits = 2 + a.r.IntN(a.n.permits()-1)
		lock = core.Permits(lock.(core.Semaphore), op.Permits)
		cleanup = 2 * a.releaseTimeout() // It releases the gate, and then the permits that it has.
	}
	ctx, cancel := a.timeout(4 * defaultLease)
	defer cancel()
	get := lock.Acquire
	if a.r.IntN(4) == 0 {
		op.Action, get = history.Try, lock.TryAcquire
	}
	if a.wrongClocks && a.Defect != WaiterTrustsClock {
		ctx = driver.AsWait(ctx)
		if deadline, _ := ctx.Deadline(); op.Permits > 0 || !a.n.queuesAtServer() || time.Until(deadline) < 2*a.longestLease() {
			get = hidingDeadline(get)
		}
	}
	// A client that learns of its grant late, from the server's time, counts the lease
	// from a conservative start. That may be before the call.
	if a.table == nil && (a.redisServers == nil || op.Action == history.Try) {
		op.Until = a.until(lease)
	}
	n := a.acquiring(op)
	ctx, ended := a.judgeWait(ctx)
	h, err := get(ctx)
	ended(err)
	a.acquired(n, h, err)
	a.checkPrompt(ctx, cleanup, "an acquire")
	// A table with a steady clock loses holds only by outages, which a wait must outlast.
	if op.Action != history.Try && a.table != nil && a.steadyClock && ctx.Err() == nil && errors.Is(err, core.ErrLost) {
		a.failf("a wait ends in an outage: %v", err)
	}
	return h, lease
}

// An acquireFunc is Acquire or TryAcquire of a lock.
type acquireFunc = func(context.Context) (core.Handle, error)

// hidingDeadline returns an acquire that does not know when its context will end, like one that a signal cancels.
func hidingDeadline(get acquireFunc) acquireFunc {
	return func(ctx context.Context) (core.Handle, error) { return get(noDeadline{ctx}) }
}

type noDeadline struct{ context.Context }

// Deadline implements context.Context.
func (noDeadline) Deadline() (time.Time, bool) { return time.Time{}, false }

// acquiring records the call of an acquire, and returns its number.
func (a *actor) acquiring(op history.Op) int {
	a.n.faultState.focusNextCalls()
	a.faults = a.n.faultState.faults.Load()
	return a.log.begin(op)
}

// acquired records the end of the acquire with the number n.
//
// Whether a holder counts its lease correctly shows only if no renewal follows. So a node
// that had a fault during the acquire is sometimes cut off just when the hold begins, and
// the actor keeps the hold meanwhile.
func (a *actor) acquired(n int, h core.Handle, err error) {
	a.log.end(n, func(op *history.Op) {
		op.Outcome = history.OutcomeOf(err)
		if err == nil {
			op.Token = lastToken(h)
		}
	})
	if err != nil {
		a.checkSupported(err, "an acquire")
		return
	}
	a.watch(n, h)
	if d := between(a.r, 3*defaultLease/4, 3*a.longestLease()/2); a.r.Float64() < a.cutOffs && a.n.faultState.faults.Load() > a.faults && !a.healed.Load() {
		a.n.cutOff(true)
		a.offline = time.Now().Add(d)
		a.watchers.Go(func() {
			time.Sleep(d)
			a.n.cutOff(a.n.ctx.Err() != nil)
		})
	}
}

// lastToken returns the token of a hold, or of the permit that it has acquired last.
func lastToken(h core.Handle) uint64 {
	if c, ok := h.(core.Composite); ok {
		members := c.Handles()
		return members[len(members)-1].Token()
	}
	return h.Token()
}

// checkPrompt reports a call that has outlived its context by more than it may need to clean
// up. A node that has crashed has nobody to wait for it.
func (a *actor) checkPrompt(ctx context.Context, cleanup time.Duration, what string) {
	if until, ok := ctx.Deadline(); ok && time.Since(until) > cleanup+10*time.Millisecond {
		a.failf("%s has returned %v after its context had ended", what, time.Since(until))
	}
}

// watch records the loss of the hold of the acquire with the number n, at the instant at which it is reported.
func (a *actor) watch(n int, h core.Handle) {
	a.watchers.Go(func() {
		<-h.Done()
		if errors.Is(h.Err(), core.ErrLost) {
			a.log.lost(a.id, n)
		}
	})
}

// hold keeps the hold for a while and writes under it, sometimes without checking that it
// is still valid. It also nests further holds in it.
func (a *actor) hold(h core.Handle, long bool) {
	a.nest(h)
	for range 1 + a.r.IntN(3) {
		if a.Kind != history.Semaphore && a.r.IntN(2) == 0 {
			a.write(h.Token())
		}
		if a.Kind == history.Lock && a.workload == holding {
			a.useValue(h)
		}
		d := between(a.r, 0, defaultLease/8)
		if long {
			d = between(a.r, 0, 2*defaultLease)
		}
		d = max(d, time.Until(a.offline))
		timer := time.NewTimer(d)
		select {
		case <-timer.C:
		case <-h.Done():
			timer.Stop()
			if h.Err() == nil {
				a.failf("Done is closed, and Err is nil")
			}
			if a.r.IntN(2) == 0 {
				return
			}
			a.pause(d) // The holder ignores the loss.
		}
	}
}

// write sends a write to the resource that may take long to arrive.
func (a *actor) write(token uint64) {
	outbound, back := between(a.r, 0, defaultLease), between(a.r, 0, defaultLease/4)
	lost := a.r.IntN(8) == 0
	if a.r.IntN(3) > 0 {
		outbound /= 100
	}
	a.writes++
	n := a.log.begin(history.Op{Object: theResource, Actor: a.id<<32 | a.writes, Action: history.Write, Token: token})
	a.watchers.Go(func() {
		time.Sleep(outbound)
		accepted := a.resource.write(token, a.Defect == UncheckedResource)
		time.Sleep(back)
		if lost {
			return
		}
		a.log.end(n, func(op *history.Op) {
			op.Outcome = history.Refused
			if accepted {
				op.Outcome = history.OK
			}
		})
	})
}

// release releases, at times with a context that has ended or ends meanwhile.
func (a *actor) release(h core.Handle) {
	ctx, cancel := a.n.ctx, context.CancelFunc(func() {})
	if a.r.IntN(3) == 0 {
		ctx, cancel = context.WithTimeout(ctx, between(a.r, -defaultLease/8, defaultLease/3))
	}
	defer cancel()
	began := time.Now()
	n := a.log.begin(history.Op{Actor: a.id, Action: history.Release})
	a.recordRelease(n, h.Release(ctx))
	if took := time.Since(began); took > a.releaseTimeout()+10*time.Millisecond {
		a.failf("a release took %v, with a timeout of %v", took, a.releaseTimeout())
	}
}

// recordRelease records the end of the release with the number n.
func (a *actor) recordRelease(n int, err error) {
	a.log.end(n, func(op *history.Op) {
		op.Outcome = history.OutcomeOf(err)
		if op.Outcome == history.Gone {
			// No loss had been reported, so nobody else may have been granted the object
			// before.
			op.Action = history.Lost
			op.Outcome = history.Unknown
		}
	})
}
