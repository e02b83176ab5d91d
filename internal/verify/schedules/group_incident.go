package schedules

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/verify/history"
)

// A trouble decides whether a function fails at this moment. The functions ask it several times a second.
type trouble func(n *node, partition string) error

var (
	errPlanned = errors.New("a planned failure")
	errPanic   = errors.New("a planned panic") // the function panics instead of returning
)

// badPartition is the first of the list during an incident.
const badPartition = "p0"

// goodWork is the time after which a group forgets the failures of a partition and of a member.
const goodWork = 45 * time.Second

// longestHang is the length from which a failed call no longer counts as one that may have hung.
const longestHang = 150 * time.Second

// longestPause is the longest time between two calls of a function that keeps failing.
const longestPause = time.Minute

// askingTime is the time in which a member that lacks a partition asks for one and gets one.
const askingTime = 20 * time.Second

// runIncident lets the work of a group at rest fail in one way, without other faults, and judges how much of the
// healthy work keeps running. With one seed, the backends have different incidents.
func (g *groupRun) runIncident() {
	incidents := []func(){g.failOnce, g.failOnePartition, g.failEverywhere, g.breakOneMember, g.crashInALoop, g.panicInOnePartition}
	incidents[(g.Seed+uint64(slices.Index(groupBackends(), g.Backend)))%uint64(len(incidents))]()
}

// groupBackends returns the backends on which groups run.
func groupBackends() []Backend {
	return []Backend{Memory, Redis, Cluster, RedLock, Record, Inexact, SQL}
}

// prepareIncident gives the group at least three members, and one list.
func (g *groupRun) prepareIncident() {
	g.list = nil
	for i := range 12 {
		g.list = append(g.list, fmt.Sprint("p", i))
	}
	for len(g.active()) < 3 {
		g.addMember()
	}
	g.completeRollout()
	g.expectRestAfter(groupRecovery)
}

func (g *groupRun) addMember() *node {
	if err := g.open(false); err != nil {
		g.failf("a new node: %v", err)
	}
	g.startMembers()
	return g.nodes[len(g.nodes)-1]
}

// cause has the trouble last for d. Meanwhile it replaces the processes that have panicked.
func (g *groupRun) cause(d time.Duration, t trouble) {
	g.trouble.Store(&t)
	defer g.trouble.Store(nil)
	for end := time.After(d); ; {
		select {
		case n := <-g.panicked:
			g.crash(n)
			g.addMember()
		case <-end:
			return
		}
	}
}

// expectUptime requires that the partitions run for that part of the time that during takes.
func (g *groupRun) expectUptime(incident string, least float64, partitions []string, during func()) {
	from := g.now()
	during()
	if got := history.Uptime(g.terms.Terms(), partitions, from, g.now()); got < least {
		g.failf("%s: %q have run for %.3f of the time, want %.3f", incident, partitions, got, least)
	}
}

func inBadPartition(err error) trouble {
	return func(_ *node, partition string) error {
		if partition == badPartition {
			return err
		}
		return nil
	}
}

// oneShare is the largest part of the work that one of the members has.
func (g *groupRun) oneShare(members int) float64 {
	return float64((len(g.list)+members-1)/members) / float64(len(g.list))
}

func (g *groupRun) failOnce() {
	g.expectUptime("one failure", 1, g.list[1:], func() {
		g.expectUptime("one failure", 0.8, g.list[:1], func() {
			g.cause(2*troubleInterval, inBadPartition(errPlanned))
			time.Sleep(20 * time.Second)
		})
	})
}

func (g *groupRun) failOnePartition() {
	g.expectUptime("a bad partition", 1, g.list[1:], func() { g.cause(time.Minute, inBadPartition(errPlanned)) })
}

// failEverywhere is an outage of something that all functions need, and a blip after some good work.
func (g *groupRun) failEverywhere() {
	always := func(*node, string) error { return errPlanned }
	outage := between(g.r, 10*time.Second, 30*time.Second)
	if callsAreYoung := g.r.IntN(2) == 0; callsAreYoung {
		g.cause(outage, always)
		g.expectRestAfterHangs(outage)
	}
	time.Sleep(longestHang + goodWork)
	g.cause(outage, always)
	g.expectRestAfter(outage + groupRecovery)
	time.Sleep(goodWork - groupRest) // A member may have got its share only just before the rest.
	g.expectUptime("a blip after an outage", 0.6, g.list, func() {
		g.cause(2*troubleInterval, always)
		time.Sleep(10 * time.Second)
	})
}

// expectRestAfterHangs follows an outage of that length, whose calls may have hung. A member may keep a partition
// beyond its share until the pause has ended and a call has outlasted the failed one. The work must go on meanwhile.
func (g *groupRun) expectRestAfterHangs(outage time.Duration) {
	even := time.Now().Add(longestPause + longestHang + goodWork + askingTime)
	time.Sleep(outage + groupRecovery)
	g.expectUptime("the time after an outage", 0.95, g.list, func() { time.Sleep(longestHang) })
	g.expectRestAfter(time.Until(even))
}

func (g *groupRun) breakOneMember() {
	active := g.active()
	broken := active[g.r.IntN(len(active))]
	g.expectUptime("a broken member", 1-g.oneShare(len(active))/2, g.list, func() {
		g.cause(90*time.Second, func(n *node, _ string) error {
			if n == broken {
				return errPlanned
			}
			return nil
		})
	})
}

// crashInALoop judges the loop from the time at which the group can know of the first crashes.
func (g *groupRun) crashInALoop() {
	life := between(g.r, defaultLease/4, 2*defaultLease)
	loop := func() {
		for began := time.Now(); time.Since(began) < 15*time.Second; {
			n := g.addMember()
			time.Sleep(life)
			g.crash(n)
		}
	}
	loop()
	g.expectUptime("a crash loop", 1-g.oneShare(len(g.active())+1), g.list, loop)
}

func (g *groupRun) panicInOnePartition() {
	nodes := len(g.nodes)
	g.expectUptime("a panic", 1-g.oneShare(len(g.active()))/2, g.list[1:], func() { g.cause(55*time.Second, inBadPartition(errPanic)) })
	if crashes := len(g.nodes) - nodes; crashes != 1 {
		g.failf("a partition that panics has ended %d processes within its pause", crashes)
	}
}

// panicLocks lets a panic in badPartition end one node instead of the test. The release of the lock is a deferred call, in
// which runtime.Goexit ends the panic.
type panicLocks struct {
	core.LockProvider
	exitIfPanicking func()
}

func (p panicLocks) NewLock(name string) core.Lock {
	if name == groupName+"/"+badPartition {
		return panicLock{p.LockProvider.NewLock(name), p.exitIfPanicking}
	}
	return p.LockProvider.NewLock(name)
}

type panicLock struct {
	core.Lock
	exitIfPanicking func()
}

func (l panicLock) TryAcquire(ctx context.Context) (core.Handle, error) {
	h, err := l.Lock.TryAcquire(ctx)
	if err != nil {
		return nil, err
	}
	return panicHandle{h, l.exitIfPanicking}, nil
}

type panicHandle struct {
	core.Handle
	exitIfPanicking func()
}

func (h panicHandle) Release(ctx context.Context) error {
	defer h.exitIfPanicking()
	return h.Handle.Release(ctx)
}

// locksOf returns the locks for the member of a node.
func (g *groupRun) locksOf(n *node, m *groupNode) core.LockProvider {
	return panicLocks{n.provider, func() {
		if m.panicking.Swap(false) {
			n.cutOff(true)
			g.panicked <- n
			runtime.Goexit()
		}
	}}
}
