package schedules

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/verify/history"
)

const (
	distantHolders = 3
	crowdLasts     = 3 * defaultLease / 2
)

// crowdPlan returns the plan of a crowd, which has no faults, and no nodes but those of runCrowd.
func (s Schedule) crowdPlan(usual plan) plan {
	limit := 12 + s.rng(20, 0).IntN(12)
	return plan{limit: limit, former: limit, rate: usual.rate, tombstones: usual.tombstones, steadyClock: true}
}

// runCrowd checks that no hold is lost without a fault. In proportion to the usual lease of 15 s, the busy nodes are
// 20 to 45 ms away, and the distant holders 90 to 120 ms.
func (sim *simulation) runCrowd() {
	sim.healed.Store(true)
	r := sim.rng(21, 0)
	distant := distantHolders
	if sim.Kind == history.Lock {
		distant = 1
	}
	var all []*actor
	for i := range distant + 10 + r.IntN(15) {
		sim.distance = between(r, 3*time.Millisecond, 6*time.Millisecond)
		if i < distant {
			sim.distance = between(r, 12*time.Millisecond, 16*time.Millisecond)
		}
		if a := sim.startProcess(); a != nil {
			all = append(all, a)
		}
	}
	var end time.Time
	for i, a := range all {
		if i >= distant {
			sim.actors.Go(func() { a.keepBusy(end) })
			continue
		}
		h := a.acquireInCrowd(context.Background())
		end = time.Now().Add(crowdLasts)
		sim.actors.Go(func() { a.holdInCrowd(h, crowdLasts) })
	}
	sim.actors.Wait()
	for _, n := range sim.alive() {
		sim.close(n, "in the end")
	}
	if sim.Backend.usesRecords() {
		sim.runShortLivedCrowd(r)
		sim.runImpatientCrowd(r)
	}
}

// runShortLivedCrowd keeps the object busy with processes that acquire once, and so cannot learn that there is a crowd.
// Only the clock can tell such a process that a holder is late.
func (sim *simulation) runShortLivedCrowd(r *rand.Rand) {
	sim.usualClocks = true
	time.Sleep(clockSkew) // until no version is ahead of the clock
	sim.distance = between(r, 12*time.Millisecond, 16*time.Millisecond)
	holder := sim.startProcess()
	if holder == nil {
		return
	}
	h := holder.acquireInCrowd(context.Background())
	sim.actors.Go(func() { holder.holdInCrowd(h, defaultLease) })
	sim.distance = 300 * time.Microsecond
	for end := time.Now().Add(defaultLease); time.Now().Before(end); time.Sleep(between(r, 0, defaultLease/150)) {
		if a := sim.startProcess(); a != nil {
			sim.actors.Go(func() {
				a.takeTurn()
				sim.close(a.n, "after one turn")
			})
		}
	}
	sim.actors.Wait()
	sim.close(holder.n, "in the end")
}

// runImpatientCrowd keeps the object busy with acquires whose timeout is shorter than a pause for a late holder,
// as the requests of a server have. Only these acquires may fail.
func (sim *simulation) runImpatientCrowd(r *rand.Rand) {
	sim.distance = between(r, 12*time.Millisecond, 16*time.Millisecond)
	holder := sim.startProcess()
	if holder == nil {
		return
	}
	h := holder.acquireInCrowd(context.Background())
	sim.actors.Go(func() { holder.holdInCrowd(h, defaultLease) })
	sim.distance = 300 * time.Microsecond
	end := time.Now().Add(defaultLease)
	for range 8 {
		if server := sim.startProcess(); server != nil {
			sim.actors.Go(func() { server.serveRequests(end) })
		}
	}
	sim.actors.Wait()
	for _, n := range sim.alive() {
		sim.close(n, "in the end")
	}
}

// serveRequests starts an impatient actor for each request to the node, until the given time.
func (a *actor) serveRequests(end time.Time) {
	for time.Now().Before(end) {
		a.pause(between(a.r, defaultLease/150, defaultLease/50))
		request := a.newActor(a.n)
		request.impatient = true
		a.actors.Go(request.takeTurn)
	}
}

// keepBusy takes turns until the given time.
func (a *actor) keepBusy(end time.Time) {
	for time.Now().Before(end) {
		a.takeTurn()
	}
}

// takeTurn acquires and releases once. A lock has no second holder, so there the actor joins the queue and leaves it.
func (a *actor) takeTurn() {
	patience := 20 * defaultLease
	work := between(a.r, defaultLease/50, defaultLease/15)
	switch {
	case a.impatient:
		patience = defaultLease / 75
		work = defaultLease / 1000
	case a.Kind == history.Lock:
		patience = between(a.r, defaultLease/40, defaultLease/10)
	}
	ctx, cancel := context.WithTimeout(a.n.ctx, patience)
	h := a.acquireInCrowd(ctx)
	cancel()
	a.holdInCrowd(h, work)
}

// acquireInCrowd returns a hold, or nil.
func (a *actor) acquireInCrowd(ctx context.Context) core.Handle {
	op := history.Op{Actor: a.id, Shared: a.Kind == history.RWLock}
	n := a.acquiring(op)
	h, err := a.n.lock(op.Shared).Acquire(ctx)
	a.acquired(n, h, err)
	mayGiveUp := a.Kind == history.Lock || a.impatient
	if gaveUp := mayGiveUp && ctx.Err() != nil; err != nil && !gaveUp {
		a.failf("without a fault, an acquire has failed: %v", err)
	}
	return h
}

// holdInCrowd keeps a hold for that long and releases it, unless the hold is nil.
func (a *actor) holdInCrowd(h core.Handle, d time.Duration) {
	if h == nil {
		return
	}
	a.pause(d)
	if h.Err() != nil {
		a.failf("without a fault, a hold at a distance of %v is lost: %v", a.n.distance, h.Err())
		return
	}
	n := a.log.begin(history.Op{Actor: a.id, Action: history.Release})
	err := h.Release(a.n.ctx)
	a.log.end(n, func(op *history.Op) { op.Outcome = history.OutcomeOf(err) })
	if err != nil {
		a.failf("without a fault, a release has failed: %v", err)
	}
}
