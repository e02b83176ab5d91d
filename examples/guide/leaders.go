package guide

import (
	"context"
	"errors"
	"log"
	"time"

	"github.com/distlock/distlock-go/distlock"
)

// LeadWhileHealthy steps down after an error, and stands by again a minute later.
func LeadWhileHealthy(ctx context.Context, locks distlock.Provider, consume Work) {
	for ctx.Err() == nil {
		err := distlock.Elect(ctx, locks.NewLock("outbox-leader"), consume)
		log.Print("this replica does not lead: ", err)
		select {
		case <-time.After(time.Minute): // Another replica leads meanwhile.
		case <-ctx.Done():
		}
	}
}

// LeadWithAddress campaigns, and publishes an address while it leads.
func LeadWithAddress(ctx context.Context, locks distlock.Provider, ownAddress string, lead Work) error {
	election := distlock.NewElection(locks.NewLock("scheduler-leader"), ownAddress)
	return election.Run(ctx, lead)
}

// FollowLeader passes on the address of each new leader.
func FollowLeader(ctx context.Context, election *distlock.Election, forwardTo func(address string)) error {
	for leader, err := range election.Watch(ctx, time.Second) { // It asks once a second.
		if err != nil {
			return err // a configuration error, or a closed provider
		}
		forwardTo(leader.Text) // The text is empty while no leader is known.
	}
	return nil
}

// OnlyInstance fails if another instance runs.
func OnlyInstance(ctx context.Context, locks distlock.Provider, serve Work) error {
	h, err := locks.NewLock("importer").TryAcquire(ctx)
	if err != nil {
		return err // It matches distlock.ErrNotAcquired if another instance runs.
	}
	distlock.Keep(h)
	ctx, cancel := distlock.WithHandle(ctx, h) // This context ends if the lock is lost.
	defer cancel()
	return serve(ctx)
}

// LeaderAddress asks the backend who leads.
func LeaderAddress(ctx context.Context, election *distlock.Election) (string, error) {
	leader, err := election.Leader(ctx)
	return leader.Text, err // The text is empty while no leader is known.
}

// RunOrExit runs a manager under a lock, and ends the process at once if the lock is lost.
func RunOrExit(ctx context.Context, lock distlock.Lock, mgr interface{ Start(context.Context) error }) error {
	return distlock.Do(ctx, lock, func(ctx context.Context) error {
		h := distlock.HandleOf(ctx, lock)
		go func() {
			<-h.Done() // The lock is lost or released.
			if errors.Is(h.Err(), distlock.ErrLost) {
				log.Fatal(h.Err())
			}
		}()
		return mgr.Start(ctx)
	})
}
