package gocronlock

import (
	"context"
	"errors"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
)

// An Elector lets the leading scheduler run all jobs. It is a [gocron.Elector], for
// [gocron.WithDistributedElector].
//
// After a change of leader, a job may be run a second time: the clock of the new leader
// may be behind that of the old one. [AddJob] prevents that.
type Elector struct {
	election *core.Election
	stop     context.CancelFunc
	ended    chan struct{}
	err      error // why the election has ended
}

// NewElector returns an Elector that runs the election from now until Close. The election
// reports who leads; see [core.NewElection].
func NewElector(election *core.Election) *Elector {
	ctx, stop := context.WithCancel(context.Background())
	e := &Elector{election: election, stop: stop, ended: make(chan struct{})}
	go func() {
		defer close(e.ended)
		e.err = election.Run(ctx, func(ctx context.Context) error {
			<-ctx.Done()
			return ctx.Err()
		})
		if ctx.Err() == nil && !errors.Is(e.err, core.ErrClosed) { // gocron takes any error for "not the leader".
			driver.LogError(ctx, election.Lock(), "the scheduler has left the election, and runs no jobs", e.err)
		}
	}()
	return e
}

// IsLeader returns nil if this scheduler leads. It does not wait. The error matches
// [core.ErrNotAcquired] if another scheduler leads, or none yet. Any other error says why
// this scheduler has left the election, such as an invalid lock name. That error is also logged, unless
// the provider has an observer.
func (e *Elector) IsLeader(context.Context) error {
	if e.election.Leading() != nil {
		return nil
	}
	select {
	case <-e.ended:
		return e.err
	default:
		return core.ErrNotAcquired
	}
}

// Close ends the leadership, so that another scheduler can lead. Close the Elector after
// its scheduler has been shut down.
func (e *Elector) Close() error {
	e.stop()
	<-e.ended
	return nil
}
