package schedules

import (
	"context"
	"errors"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/verify/history"
)

// errNotNested is the result of an acquire that core.Reentrant passes on to its lock.
var errNotNested = errors.New("the acquire is an ordinary one")

// A nestingOnlyLock sends no request, so it cannot take a hold that the history lacks.
type nestingOnlyLock struct{ core.Lock }

// Unwrap returns the lock of the object.
func (l nestingOnlyLock) Unwrap() core.Lock { return l.Lock }

// Acquire implements core.Lock.
func (nestingOnlyLock) Acquire(context.Context) (core.Handle, error) { return nil, errNotNested }

// nest judges core.Reentrant under a hold that the actor has not released. One nested hold is released at once,
// one outlives the outer hold, and a third is asked for afterwards. The history judges the outer hold, and so
// each nested hold that lies within it.
func (a *actor) nest(outer core.Handle) {
	if brief := a.acquireNested(outer); brief != nil {
		err := brief.Release(context.Background())
		failsWithoutLoss := err != nil && outer.Err() == nil
		if failsWithoutLoss || errors.Is(outer.Err(), core.ErrReleased) {
			a.failf("a nested release returns %v, and leaves the outer hold with %v", err, outer.Err())
		}
	}
	lasting := a.acquireNested(outer)
	if lasting == nil {
		return
	}
	a.watchers.Go(func() {
		<-outer.Done()
		if !closesWithin(lasting.Done(), time.Nanosecond) || !errors.Is(lasting.Err(), core.ErrLost) {
			a.failf("a nested hold was not lost when the outer hold ended with %v", outer.Err())
		}
		a.acquireNested(outer)
	})
}

// acquireNested acquires under a context that has the outer hold, and judges the result. It returns a hold, or nil.
func (a *actor) acquireNested(outer core.Handle) core.Handle {
	lock := a.n.lock(a.Kind == history.RWLock) // A reader nests in a writer too.
	if permits, ok := outer.(core.Composite); ok {
		lock = core.Permits(lock.(core.Semaphore), len(permits.Handles()))
	}
	ctx, cancel := core.WithHandle(context.Background(), outer)
	defer cancel()
	ended := outer.Err()
	if a.Defect == LostHoldForgotten && ended != nil {
		ctx = context.Background()
	}
	nested, err := core.Reentrant(nestingOnlyLock{lock}).Acquire(context.WithoutCancel(ctx))
	var correct bool
	switch {
	case errors.Is(ended, core.ErrReleased):
		correct = errors.Is(err, errNotNested)
	case err != nil:
		correct = errors.Is(err, core.ErrLost) && outer.Err() != nil
	default:
		correct = ended == nil
		if nested.Token() != outer.Token() {
			a.failf("a nested hold has the token %d, and the outer hold %d", nested.Token(), outer.Token())
		}
	}
	if !correct {
		a.failf("a nested acquire returns %v, under a hold whose error was %v", err, ended)
	}
	return nested
}

// closesWithin reports whether done is closed before the limit has passed.
func closesWithin(done <-chan struct{}, limit time.Duration) bool {
	select {
	case <-done:
		return true
	case <-time.After(limit):
		return false
	}
}
