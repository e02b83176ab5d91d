package schedules

import (
	"context"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/verify/history"
)

// A fleetStyle is how the processes of a fleet acquire. A fleet has one style, because one that makes progress
// would hide another that makes none.
type fleetStyle string

const (
	noFleet        fleetStyle = ""
	singleTries    fleetStyle = "try once"
	shortWaits     fleetStyle = "wait until a deadline"
	cancelledWaits fleetStyle = "wait until they are cancelled"
	killedWaits    fleetStyle = "wait until they are killed"
	lateWaits      fleetStyle = "wait when the holders are long dead"
)

// lifetime is how long a process of a fleet waits.
const lifetime = defaultLease / 3

// pauseAfterKill is the time after which the entry of a killed waiter delays nobody.
const pauseAfterKill = 2*defaultLease + 2*clockSkew

// fleetStyle chooses the fleet of a schedule. Fleets are rare where the server ends leases by itself, because
// each costs as much as the rest of its schedule.
func (s Schedule) fleetStyle(p plan) fleetStyle {
	r, oneIn := s.rng(6, 0), 24
	if s.Backend == Inexact {
		oneIn = 3
	}
	otherDefect := s.Defect != None && s.Defect != TimersDropped
	switch {
	case s.Defect == SkewExceeded && p.workload == holding:
		return singleTries // A process that has watched the record notices that the clock is wrong.
	case otherDefect || p.workload != holding || r.IntN(oneIn) > 0:
		return noFleet
	case p.wrongClocks:
		return cancelledWaits
	case s.Metered && r.IntN(2) == 0:
		return lateWaits
	}
	return []fleetStyle{singleTries, shortWaits, cancelledWaits, killedWaits}[r.IntN(4)]
}

// runFleet lets nodes hold the object, wait for it and hold its gate, and then crashes them. Short-lived
// processes come one after the other, and each wants the whole object. The history shows that none gets it
// before the crash. Afterwards one must get it in time.
func (sim *simulation) runFleet() {
	if sim.Backend == Inexact && sim.Kind == history.Semaphore {
		sim.clearGate()
	}
	r := sim.rng(7, 0)
	var doomed []*node
	for i := range 1 + r.IntN(4) {
		a := sim.startProcess()
		if a == nil {
			return
		}
		doomed = append(doomed, a.n)
		lock, op := a.wholeObject()
		if i%2 == 0 {
			op = history.Op{Actor: a.id, Shared: a.Kind == history.RWLock}
			lock = a.n.lock(op.Shared)
		}
		sim.watchers.Go(func() {
			n := a.acquiring(op)
			h, err := lock.Acquire(a.n.ctx)
			a.acquired(n, h, err)
		})
		time.Sleep(between(r, defaultLease/20, defaultLease/4))
	}
	for range r.IntN(6) {
		sim.runShortProcess()
	}
	for _, n := range doomed {
		sim.crash(n)
	}
	crashed := time.Now()
	limit := sim.timeToFree(len(doomed))
	if sim.fleet == lateWaits {
		time.Sleep(limit + longDead + longDead/100) // The table's clock drifts.
		sim.takeOverFromLongDead()
		return
	}
	if sim.fleet == singleTries || sim.fleet == shortWaits {
		time.Sleep(between(r, 0, 2*limit)) // These need nobody to have watched the dead.
	}
	for late := false; !late; {
		began := time.Now()
		if sim.runShortProcess() {
			return
		}
		if sim.store != nil && sim.store.lastOvertakenGrant().After(crashed) {
			crashed = sim.store.lastOvertakenGrant() // That hold is another dead holder.
		}
		late = began.Sub(crashed) > limit
	}
	sim.failf("short-lived processes that %s have not got the object %v after a crash", sim.fleet, time.Since(crashed))
}

// clearGate outwaits a node that has crashed with the semaphore's gate. Its lease may be longer than those of the fleet,
// and with inexact clocks it lasts until somebody has watched it.
func (sim *simulation) clearGate() {
	ctx, cancel := context.WithTimeout(context.Background(), 3*longLease)
	defer cancel()
	gate := sim.alive()[0].lock(false).(core.Gated).Gate()
	if err := core.Do(ctx, gate, func(context.Context) error { return nil }); err != nil {
		sim.failf("in the end the gate is not free: %v", err)
	}
}

// timeToFree returns how long after the crash of that many nodes a process of the fleet may still fail.
func (sim *simulation) timeToFree(dead int) time.Duration {
	const lease = defaultLease + defaultLease/20 // by a slow clock
	objects := 1
	if sim.Kind == history.Semaphore {
		objects++ // A waiter sees the permits only when it has the gate.
	}
	switch {
	case sim.Backend == Queue || sim.Backend.usesScripts():
		return lease + time.Duration(dead)*claimTimeout // Each dead waiter may get a grant.
	case sim.Backend != Inexact:
		return lease
	case sim.fleet == cancelledWaits:
		return time.Duration(3*objects) * lease // until the lease looks overdue to every clock, and until it has been watched
	case sim.fleet == killedWaits:
		return 10 * (lifetime + pauseAfterKill) // Each stores a quarter of a lease, and one may die just as it is granted.
	}
	return lease + 2*clockSkew + 2*clockResolution // The clocks differ, and the reader allows for that.
}

// startProcess opens a node, and returns its one actor, or nil after a failure.
func (sim *simulation) startProcess() *actor {
	if err := sim.open(false); err != nil {
		sim.failf("a new node: %v", err)
		return nil
	}
	return sim.newActor(sim.nodes[len(sim.nodes)-1])
}

// wholeObject returns a lock that conflicts with every other hold, and the operation that acquires it.
func (a *actor) wholeObject() (core.Lock, history.Op) {
	lock, op := a.n.lock(false), history.Op{Actor: a.id}
	if a.Kind == history.Semaphore && a.n.permits() > 1 {
		op.Permits = a.n.permits()
		lock = core.Permits(lock.(core.Semaphore), op.Permits)
	}
	return lock, op
}

// runShortProcess runs one process of the fleet, and reports whether it got the object.
func (sim *simulation) runShortProcess() bool {
	a := sim.startProcess()
	if a == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(a.n.ctx, lifetime)
	defer cancel()
	lock, op := a.wholeObject()
	get := lock.Acquire
	switch sim.fleet {
	case singleTries:
		op.Action, get = history.Try, lock.TryAcquire
	case cancelledWaits:
		get = hidingDeadline(get)
	case killedWaits:
		op.Permits = 0 // Otherwise each process would die with the gate, and be the next one's dead holder.
		get = hidingDeadline(a.n.lock(false).Acquire)
		defer time.AfterFunc(lifetime-time.Millisecond, func() { a.n.cutOff(true) }).Stop()
	}
	n := a.acquiring(op)
	h, err := get(ctx)
	a.acquired(n, h, err)
	if err == nil {
		a.release(h)
	}
	<-ctx.Done()
	time.Sleep(lifetime / 10) // for the release of an abandoned wait
	if sim.Metered {
		time.Sleep(writeInterval) // which the store may refuse for that long
	}
	sim.crash(a.n)
	if sim.fleet == killedWaits {
		time.Sleep(pauseAfterKill)
	}
	return err == nil
}
