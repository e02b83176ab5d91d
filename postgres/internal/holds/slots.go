package holds

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync/atomic"

	"github.com/distlock/distlock-go/postgres/internal/session"
)

// A permitRequest is one attempt at a permit.
type permitRequest struct {
	ctx        context.Context // the caller's, for the tracer
	limit      int
	behindGate bool          // another session of this process has the gate for the request
	notified   *atomic.Bool  // of a lazy attempt, which becomes urgent when it is set; else nil
	done       chan struct{} // closed when the following fields are valid

	op    *session.Op // the statement that has served the request
	index int         // of the request among those of the statement
}

// err returns the error of a request that is done, or nil if it was granted.
func (r *permitRequest) err() error { return attemptError(r.op, r.index < len(r.op.Numbers)) }

// semaphoreSlots are the slots of one semaphore on one session. The server would grant the
// session a slot that it already holds, so each statement skips those. They must be known when the
// statement is sent, so only one is in flight at a time, and the requests that arrive meanwhile
// share the next one. Guarded by the session's lock.
type semaphoreSlots struct {
	session  *session.Session
	keys     Keys
	held     []int64
	requests []*permitRequest // not sent yet
	inFlight bool
	limits   []int // that the session advertises
	idle     bool  // unused since the last call of LockSession.dropIdleSlots
}

func (s *semaphoreSlots) inUse() bool { return len(s.held) > 0 || len(s.requests) > 0 || s.inFlight }

// advertise records that the session advertises a limit, and reports whether that is new.
func (s *semaphoreSlots) advertise(limit int) bool {
	if slices.Contains(s.limits, limit) {
		return false
	}
	s.limits = append(s.limits, limit)
	return true
}

// withdraw removes a request unless it was sent, and reports whether it did. The lock is not held.
func (s *semaphoreSlots) withdraw(r *permitRequest) bool {
	s.session.Lock()
	defer s.session.Unlock()
	before := len(s.requests)
	s.requests = slices.DeleteFunc(s.requests, func(x *permitRequest) bool { return x == r })
	return len(s.requests) < before
}

// nextOp returns the op for the waiting requests, or none if there is no request or an op is in
// flight. The op assigns its slots in order of arrival, and then sends the next op.
func (s *semaphoreSlots) nextOp() []*session.Op {
	if s.inFlight || len(s.requests) == 0 {
		return nil
	}
	limit, n := s.requests[0].limit, 1
	behindGate := s.requests[0].behindGate
	for n < min(len(s.requests), session.MaxBatchOps) && s.requests[n].limit == limit && s.requests[n].behindGate == behindGate {
		n++
	}
	served, held := slices.Clone(s.requests[:n]), slices.Clone(s.held)
	s.requests, s.inFlight = slices.Delete(s.requests, 0, n), true

	o := session.TakePermits(s.keys.Data, limit, rand.N(limit), held, s.keys.Gate, n, behindGate)
	o.Ctx = served[0].ctx
	o.Lazy = !slices.ContainsFunc(served, func(r *permitRequest) bool { return r.notified == nil || r.notified.Load() })
	o.OnUndo(func() ([]*session.Op, bool) { return undoPermits(s.keys, limit, held) }).Then(func() {
		s.session.Lock()
		if s.inFlight = false; o.Err == nil {
			s.held = append(s.held, o.Numbers...)
		}
		s.session.AddAndUnlock(s.nextOp()...)
		for i, r := range served {
			r.op, r.index = o, i
			close(r.done)
		}
	})
	return []*session.Op{o}
}

// undoPermits returns the ops that free every slot that a failed statement may have taken, which
// is all that the session did not hold before. It returns false if those are too many.
func undoPermits(k Keys, limit int, held []int64) ([]*session.Op, bool) {
	const maxSlots = 4096
	if limit > maxSlots {
		return nil, false
	}
	undo := []*session.Op{session.Drop(k.LimitGate(0), true), session.Drop(k.LimitGate(limit), true)}
	for i := range int64(limit) {
		if !slices.Contains(held, i) {
			undo = append(undo, session.Drop(k.Slot(i), false))
		}
	}
	return undo, true
}
