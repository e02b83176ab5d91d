package schedules

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/verify/history"
)

// A groupRun is the state of a schedule in which the nodes share partitions.
type groupRun struct {
	*simulation
	r       *rand.Rand
	terms   history.TermLog
	members map[*node]*groupNode
	list    []string // the newest list, which new members get
	rests   []history.Rest

	trouble  atomic.Pointer[trouble] // of the current incident, or nil
	panicked chan *node              // gets each node whose process a panic has ended
}

// A groupNode is the member of one node.
type groupNode struct {
	group *core.PartitionGroup
	list  []string
	leave context.CancelFunc
	left  bool

	panicking atomic.Bool // the function of badPartition has panicked
}

const (
	groupName       = "group"
	troubleInterval = 250 * time.Millisecond
	groupPhases     = 2
	groupRecovery   = 40 * time.Second // from the last fault to the rest
	groupRest       = 8 * time.Second

	// failureRecovery is added if functions have failed. It covers the pauses of the partitions, and that
	// of a member before it asks for its share again.
	failureRecovery = 2 * time.Minute
)

// runGroup runs phases of faults, each followed by a recovery and a rest, and then an incident. It judges the terms.
func (sim *simulation) runGroup() {
	g := &groupRun{simulation: sim, r: sim.rng(900, 0), members: make(map[*node]*groupNode), panicked: make(chan *node, 1)}
	g.drawList()
	for range groupPhases {
		sim.healed.Store(false)
		g.startMembers()
		for range 2 + g.r.IntN(8) {
			time.Sleep(between(g.r, 0, 2*defaultLease))
			g.disturb()
			g.startMembers()
		}
		sim.heal()
		if g.r.IntN(3) > 0 {
			g.completeRollout()
		}
		if g.functionsFail() {
			time.Sleep(failureRecovery)
		}
		g.expectRestAfter(groupRecovery)
	}
	g.prepareIncident()
	g.runIncident()
	time.Sleep(10 * time.Second) // The incident may end with a crash, whose requests hang until their timeout.
	for _, m := range g.members {
		m.leave()
	}
	sim.actors.Wait()
	for _, n := range sim.alive() {
		sim.close(n, "in the end")
	}
	if err := history.CheckGroup(g.terms.Terms(), g.rests); err != nil {
		sim.failf("%v", err)
	}
}

func (g *groupRun) now() int64 {
	g.log.mu.Lock()
	defer g.log.mu.Unlock()
	return g.log.tick()
}

// functionsFail reports whether functions return early in this schedule.
func (g *groupRun) functionsFail() bool { return g.rng(901, 0).IntN(4) == 0 }

// drawList makes a new list.
func (g *groupRun) drawList() {
	g.list = nil
	for _, i := range g.r.Perm(12)[:1+g.r.IntN(12)] {
		g.list = append(g.list, fmt.Sprint("p", i))
	}
}

// active returns the nodes whose members have neither crashed nor left.
func (g *groupRun) active() (nodes []*node) {
	for _, n := range g.alive() {
		if !g.members[n].left {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// disturb changes the group, or injects a fault. A node that is cut off is like a paused process.
func (g *groupRun) disturb() {
	active := g.active()
	m := g.members[active[g.r.IntN(len(active))]]
	switch what := g.r.IntN(7); {
	case what == 0 && len(active) < 5:
		g.addMember()
	case what == 1 && len(active) > 1:
		m.left = true
		m.leave()
	case what == 2:
		g.drawList()
		g.setList(m)
	case what == 3:
		g.setList(m)
	default:
		g.injectFault(g.r)
	}
}

func (g *groupRun) setList(m *groupNode) {
	m.list = g.list
	if err := m.group.SetPartitions(m.list); err != nil {
		g.failf("SetPartitions: %v", err)
	}
}

// startMembers starts a member on each new node.
func (g *groupRun) startMembers() {
	for _, n := range g.alive() {
		if g.members[n] != nil {
			continue
		}
		ctx, leave := context.WithCancel(n.ctx)
		m := &groupNode{list: g.list, leave: leave}
		m.group = core.NewPartitionGroup(g.locksOf(n, m), groupName, g.list)
		g.members[n] = m
		g.actors.Go(func() { g.runMember(ctx, n, m) })
	}
}

// runMember calls Run until ctx ends. Only a refused login before the first partition may end it earlier.
func (g *groupRun) runMember(ctx context.Context, n *node, m *groupNode) {
	for {
		err := m.group.Run(ctx, func(ctx context.Context, partition string) error {
			term := history.Term{Member: n.id, Partition: partition}
			err := history.RecordTerm(ctx, term, g.now, defaultLease/8, g.terms.Record, func() error { return g.work(ctx, n, partition) })
			if errors.Is(err, errPanic) {
				m.panicking.Store(true)
				panic(err)
			}
			return err
		})
		if ctx.Err() != nil {
			return
		}
		if !core.IsMistake(err) || n.actorCount.Load() > 0 {
			g.failf("Run of node %d returns %v", n.id, err)
			return
		}
		time.Sleep(defaultLease / 2)
	}
}

// work is the function of a partition. It may fail during the faults and in an incident, and may return late.
func (g *groupRun) work(ctx context.Context, n *node, partition string) error {
	r := g.rng(910+uint64(n.id), n.actorCount.Add(1))
	if g.functionsFail() && !g.healed.Load() && r.IntN(4) == 0 {
		time.Sleep(between(r, 0, defaultLease))
		return errPlanned
	}
	for ctx.Err() == nil {
		if t := g.trouble.Load(); t != nil {
			if err := (*t)(n, partition); err != nil {
				return err
			}
		}
		select {
		case <-ctx.Done():
		case <-time.After(troubleInterval):
		}
	}
	if r.IntN(3) == 0 {
		time.Sleep(between(r, 0, 2*defaultLease))
	}
	return nil
}

// completeRollout gives all members the newest list.
func (g *groupRun) completeRollout() {
	for _, n := range g.active() {
		g.setList(g.members[n])
	}
}

func (g *groupRun) expectRestAfter(recovery time.Duration) {
	rest := history.Rest{Lists: make(map[int][]string)}
	for _, n := range g.active() {
		rest.Lists[n.id] = g.members[n].list
	}
	time.Sleep(recovery)
	rest.From = g.now()
	time.Sleep(groupRest)
	rest.To = g.now()
	g.rests = append(g.rests, rest)
}
