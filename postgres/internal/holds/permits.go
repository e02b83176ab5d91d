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

// isUrgent reports whether the request must be sent at once.
func (r *permitRequest) isUrgent() bool { return r.notified == nil || r.notified.Load() }

// semaphorePermits are the permits of one semaphore on one session. The server would grant the
// session a permit that it already holds, so each statement skips those. They must be known when the
// statement is sent, so only one is in flight at a time, and the requests that arrive meanwhile
// share the next one. Guarded by the session's lock.
type semaphorePermits struct {
	session  *session.Session
	keys     Keys
	held     []int64          // the numbers of the permits that the session holds
	requests []*permitRequest // not sent yet
	inFlight bool             // a statement for permits has no result yet
	limits   []int            // that the session advertises
	idle     bool             // unused since the last call of LockSession.dropIdlePermits
}

func (s *semaphorePermits) inUse() bool { return len(s.held) > 0 || len(s.requests) > 0 || s.inFlight }

// advertise records that the session advertises a limit, and reports whether that is new.
func (s *semaphorePermits) advertise(limit int) bool {
	if slices.Contains(s.limits, limit) {
		return false
	}
	s.limits = append(s.limits, limit)
	return true
}

// clearLimitOps returns the ops that stop advertising the limits.
func (s *semaphorePermits) clearLimitOps() (ops []*session.Op) {
	for _, limit := range s.limits {
		ops = append(ops, session.ClearMarker(s.keys.LimitKey(limit)))
	}
	return ops
}

// withdraw removes a request unless it was sent, and reports whether it did. The lock is not held.
func (s *semaphorePermits) withdraw(r *permitRequest) bool {
	s.session.Lock()
	defer s.session.Unlock()
	before := len(s.requests)
	s.requests = slices.DeleteFunc(s.requests, func(x *permitRequest) bool { return x == r })
	return len(s.requests) < before
}

// nextOp returns one op that asks for the permits of the oldest waiting requests, which the caller must send. It
// returns none if there is no request, or if the previous op is still in flight.
func (s *semaphorePermits) nextOp() []*session.Op {
	if s.inFlight || len(s.requests) == 0 {
		return nil
	}
	requests := s.takeRequests()
	first := requests[0]
	heldBefore := slices.Clone(s.held)
	s.inFlight = true

	startPermit := rand.N(first.limit)
	o := session.TakePermits(s.keys.Data, first.limit, startPermit, heldBefore, s.keys.Gate, len(requests), first.behindGate)
	o.Ctx = first.ctx
	o.Lazy = !slices.ContainsFunc(requests, (*permitRequest).isUrgent)
	o.OnUndo(func() ([]*session.Op, bool) { return undoPermits(s.keys, first.limit, heldBefore) })
	o.Then(func() { s.finishOp(o, requests) })
	return []*session.Op{o}
}

// takeRequests removes and returns the oldest request, and those right behind it that can share its statement.
func (s *semaphorePermits) takeRequests() []*permitRequest {
	first := s.requests[0]
	most := min(len(s.requests), session.MaxBatchOps)
	n := 1
	for n < most && s.requests[n].limit == first.limit && s.requests[n].behindGate == first.behindGate {
		n++
	}
	taken := slices.Clone(s.requests[:n])
	s.requests = slices.Delete(s.requests, 0, n)
	return taken
}

// finishOp records the permits that o has taken, sends the next op, and assigns the permits to the requests of o in
// order of arrival. The lock is not held.
func (s *semaphorePermits) finishOp(o *session.Op, requests []*permitRequest) {
	s.session.Lock()
	s.inFlight = false
	if o.Err == nil {
		s.held = append(s.held, o.Numbers...)
	}
	s.session.AddAndUnlock(s.nextOp()...)
	for i, r := range requests {
		r.op = o
		r.index = i
		close(r.done)
	}
}

// undoPermits returns the ops that free every permit that a failed statement may have taken, which
// is all that the session did not hold before. It returns false if those are too many.
func undoPermits(k Keys, limit int, held []int64) ([]*session.Op, bool) {
	const maxPermits = 4096
	if limit > maxPermits {
		return nil, false
	}
	undo := []*session.Op{session.Drop(k.LimitGate(0), session.Shared), session.Drop(k.LimitGate(limit), session.Shared)}
	for i := range int64(limit) {
		if !slices.Contains(held, i) {
			undo = append(undo, session.Drop(k.Permit(i), session.Exclusive))
		}
	}
	return undo, true
}
