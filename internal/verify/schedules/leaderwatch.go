package schedules

import (
	"context"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/internal/verify/history"
)

// watchLeader runs Election.Watch on the actor's node, until the node crashes or ends its watch.
func (a *actor) watchLeader() {
	ctx, cancel := context.WithCancel(a.n.ctx)
	a.n.endLeaderWatch = cancel
	returned := make(chan struct{})
	a.watchers.Go(func() {
		defer close(returned)
		for ctx.Err() == nil {
			a.recordLeaders(ctx)
			_ = driver.Sleep(ctx, defaultLease/8) // A refused first login ends a watch.
		}
	})
	a.watchers.Go(func() {
		<-ctx.Done()
		if !closesWithin(returned, 10*time.Millisecond) {
			a.failf("a watch of the leader outlives its context")
		}
	})
}

// recordLeaders runs one loop over Election.Watch. Watch asks only while the loop waits for it, so the history
// has each value as a read of the leader that was called after the value before.
func (a *actor) recordLeaders(ctx context.Context) {
	read := history.Op{Actor: a.id, Action: history.ReadLeader}
	n := a.log.begin(read)
	answered := false
	for leader, err := range core.NewElection(a.n.lock(false), "").Watch(ctx, between(a.r, defaultLease/8, defaultLease)) {
		a.recordRead(n, leader, err)
		if err != nil {
			if answered || !core.IsMistake(err) {
				a.failf("a watch of the leader yields an error that it must outlast: %v", err)
			}
			return
		}
		answered = true
		a.n.watchedLeader.Store(leader.Token)
		n = a.log.begin(read)
	}
	if ctx.Err() == nil {
		a.failf("a watch of the leader ends before its context")
	}
}

// finishLeaderWatches elects a last leader after the faults, whom every watch must yield, and ends the watches.
func (sim *simulation) finishLeaderWatches() {
	nodes := sim.alive()
	a := sim.newActor(nodes[0])
	// Allow for a question of Watch whose reply was lost just before the faults ended.
	ctx, cancel := context.WithTimeout(context.Background(), 40*defaultLease)
	defer cancel()
	n := a.acquiring(history.Op{Actor: a.id, Action: history.Campaign, Value: a.id})
	err := core.NewElection(a.n.lock(false), text(a.id)).Run(ctx, func(ctx context.Context) error {
		h := core.Leading(ctx)
		a.acquired(n, h, nil)
		defer a.log.note(history.Op{Actor: a.id, Action: history.Release})
		for _, watching := range nodes {
			for watching.watchedLeader.Load() != h.Token() && ctx.Err() == nil {
				a.pause(defaultLease / 8)
			}
		}
		return ctx.Err()
	})
	if err != nil {
		sim.failf("in the end a watch does not yield the present leader: %v", err)
	}
	for _, watching := range nodes {
		watching.endLeaderWatch()
	}
}
