package schedules

import (
	"context"
	"time"

	"github.com/distlock/distlock-go/internal/verify/history"
)

// usualLease is the default of the real backends. A slow schedule uses it, so that their default timeouts are in proportion.
const usualLease = 15 * time.Second

// lease returns the lease of the providers.
func (s Schedule) lease() time.Duration {
	if !s.Slow {
		return defaultLease
	}
	if s.rng(30, 0).IntN(4) == 0 {
		return 4 * usualLease
	}
	return usualLease
}

// slowPlan returns the plan of a slow schedule, which has no faults.
func (s Schedule) slowPlan(usual plan) plan {
	maxNodes := 6
	if s.Backend.usesRecords() { // More nodes would only shorten the delay; see maxReplyDelay.
		maxNodes = 3
	}
	nodes := 1 + s.rng(31, 0).IntN(maxNodes)
	return plan{nodes: nodes, limit: usual.limit, former: usual.limit, rate: usual.rate, tombstones: usual.tombstones, steadyClock: true, usualClocks: true}
}

// maxReplyDelay returns the lasting delay that docs/scale.md promises to bear.
func (sim *simulation) maxReplyDelay() time.Duration {
	if sim.Backend.usesRecords() {
		return sim.lease() / 7 / time.Duration(sim.plan.nodes)
	}
	if sim.Backend == RedLock { // A hand-over takes three round trips, which must fit into half of the lease.
		return sim.lease() / 7
	}
	return sim.lease() / 5
}

// runSlow checks that lasting slowness costs no hold, and that acquires go on. The slowness begins at some
// moment of the first holds, and delays every reply and message to each node, or to only one.
func (sim *simulation) runSlow() {
	sim.healed.Store(true)
	r := sim.rng(32, 0)
	for _, n := range sim.alive() {
		sim.actors.Go(sim.newActor(n).takeLongTurns)
	}
	time.Sleep(between(r, time.Second, 2*sim.lease()))
	slowed := sim.alive()
	if r.IntN(3) == 0 {
		slowed = slowed[:1]
	}
	for _, n := range slowed {
		n.faultState.replyDelay.Store(int64(between(r, sim.maxReplyDelay()*3/4, sim.maxReplyDelay())))
	}
	sim.actors.Wait()
	for _, n := range sim.alive() {
		n.faultState.replyDelay.Store(0)
		sim.close(n, "in the end")
	}
}

// takeLongTurns acquires a few times, and holds for up to three leases.
func (a *actor) takeLongTurns() {
	for range 3 {
		// A slow node may be served last, after three turns of every other node.
		ctx, cancel := context.WithTimeout(a.n.ctx, time.Duration(10+10*a.plan.nodes)*a.lease())
		op := history.Op{Actor: a.id, Shared: a.Kind == history.RWLock && a.r.IntN(2) == 0}
		n := a.acquiring(op)
		h, err := a.n.lock(op.Shared).Acquire(ctx)
		cancel()
		a.acquired(n, h, err)
		if err != nil {
			a.failf("with replies that are %v late, an acquire has failed: %v", a.n.replyDelay(), err)
			return
		}
		a.pause(between(a.r, time.Second, 3*a.lease()))
		if h.Err() != nil {
			a.failf("with replies that are %v late, a lease of %v is lost among %d nodes: %v", a.n.replyDelay(), a.lease(), a.plan.nodes, h.Err())
			return
		}
		n = a.log.begin(history.Op{Actor: a.id, Action: history.Release})
		err = h.Release(a.n.ctx) // The first slow request may time out, and goes on in the background.
		a.log.end(n, func(op *history.Op) { op.Outcome = history.OutcomeOf(err) })
	}
}
