package schedules

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// longDead is how long after a lease and the skew nobody watches a holder on a metered store.
const longDead = 5 * time.Minute

// routerOffset returns by how much the clock that a node reads is ahead of the node's own, in a schedule with wrong
// clocks. In a metered one, a live holder looks long dead to one of the two clocks, or nearly so to both.
func (n *node) routerOffset() time.Duration {
	routers := [3]time.Duration{0, time.Minute, 2 * time.Minute}
	switch {
	case n.Defect == RouterFarBehind:
		routers = [3]time.Duration{0, -2 * longDead, -4 * longDead}
	case n.Metered:
		routers = [][3]time.Duration{
			{0, 2 * longDead, 4 * longDead},
			{-2 * longDead, -2*longDead - time.Minute, -2*longDead + time.Minute},
			{0, -longDead / 2, -longDead * 9 / 10},
		}[n.rng(805, 0).IntN(3)]
	}
	return routers[n.id%3]
}

// hasBlackout reports whether the schedule begins with a blackout.
func (sim *simulation) hasBlackout() bool {
	return sim.Metered && sim.workload == holding && sim.rng(806, 0).IntN(2) == 0
}

// blackout crashes all nodes. Their successors start when the holders are long dead, or are just becoming so, and race
// for the object under the usual faults.
func (sim *simulation) blackout() {
	r := sim.rng(807, 0)
	time.Sleep(between(r, 0, 2*defaultLease))
	for _, n := range sim.alive() {
		sim.crash(n)
	}
	time.Sleep(longDead + between(r, clockSkew, 4*clockSkew))
	for range sim.plan.nodes {
		if err := sim.open(true); err != nil {
			sim.failf("a new node: %v", err)
		}
	}
}

// takeOverFromLongDead lets three new processes wait without a deadline. One must get the object without watching a lease.
func (sim *simulation) takeOverFromLongDead() {
	var prompt atomic.Bool
	var waiters sync.WaitGroup
	for range 3 {
		a := sim.startProcess()
		if a == nil {
			break
		}
		waiters.Go(func() {
			ctx, cancel := context.WithTimeout(a.n.ctx, defaultLease*9/10)
			defer cancel()
			lock, op := a.wholeObject()
			n := a.acquiring(op)
			h, err := hidingDeadline(lock.Acquire)(ctx)
			a.acquired(n, h, err)
			if err == nil {
				prompt.Store(true)
				a.release(h)
			}
		})
	}
	waiters.Wait()
	if !prompt.Load() {
		sim.failf("long waits have watched holders that are long dead")
	}
}
