package schedules

import (
	"context"
	"errors"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/verify/history"
)

// errWork is the error of a function that fails under core.Do.
var errWork = errors.New("the work has failed")

// do is core.Do for a hold that the actor has already. Its release is likely to meet a fault.
//
// The history has a release, or a loss, from the end of the work. So the checker judges the promise of a result
// without core.ErrLost, that nobody else was granted the object before.
func (a *actor) do(h core.Handle) {
	work := drawOne(a.r, nil, nil, errWork)
	lock := a.n.lock(a.Kind == history.RWLock) // A reader finds the hold of a writer too.
	passed := h
	if a.Defect == DoIgnoresLease {
		passed = leaseHidingHandle{h}
	}
	var n int
	var endedBefore bool
	err := core.Do(a.n.ctx, acquiredLock{lock, passed}, func(ctx context.Context) error {
		if core.HandleOf(ctx, lock) == nil {
			a.failf("the context of Do has no hold of its lock")
		}
		a.hold(h, a.r.IntN(3) == 0)
		a.n.faultState.focusNextCalls()
		endedBefore = h.Err() != nil
		n = a.log.begin(history.Op{Actor: a.id, Action: history.Release})
		return work
	})
	released := h.Release(context.Background()) // A second call returns the result of the first.
	a.recordRelease(n, released)

	lost := endedBefore || errors.Is(released, core.ErrLost)
	switch {
	case core.Retryable(err), errors.Is(err, core.ErrUnavailable), errors.Is(err, core.ErrNotAcquired):
		a.failf("the error of Do after its work looks like one before it: %v", err)
	case lost && !errors.Is(err, core.ErrLost):
		a.failf("Do returns %v for a hold that was lost", err)
	case !lost && err != work: //nolint:errorlint // Do must add nothing.
		a.failf("Do returns %v under a valid lease, and its function %v", err, work)
	}
}

// An acquiredLock returns a hold whose acquire the actor has recorded.
type acquiredLock struct {
	core.Lock
	hold core.Handle
}

// Acquire implements core.Lock.
func (l acquiredLock) Acquire(context.Context) (core.Handle, error) { return l.hold, nil }

// A leaseHidingHandle has the defect DoIgnoresLease.
type leaseHidingHandle struct{ core.Handle }

// Unwrap returns the correct handle.
func (h leaseHidingHandle) Unwrap() core.Handle { return h.Handle }

// Release implements core.Handle.
func (h leaseHidingHandle) Release(ctx context.Context) error {
	err := h.Handle.Release(ctx)
	if history.OutcomeOf(err) == history.Unknown {
		return core.ErrUnavailable
	}
	return err
}
