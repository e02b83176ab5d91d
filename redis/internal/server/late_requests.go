package server

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// lateRequests knows the attempts that have a late request: one whose connection has failed, and which was
// retried at once. A proxy may still deliver that request, and the server accepts it until its time limit. If the
// attempt has ended by then, the request takes the object for nobody, and blocks others for a lease.
//
// So an attempt that ends before the limit is cancelled again after the limit. An attempt that ends later needs
// nothing, because its release or cancellation is sent after the server's last chance to accept the request. An
// attempt that has ended never becomes a hold, so the second cancellation ends nobody's hold. If that cancellation
// fails, or the process dies or closes the provider first, the lease expires as after a crash. So it does if the
// limit was by the local clock, before the server's first reply, and the server's clock is behind.
type lateRequests struct {
	provider *Provider
	count    atomic.Int64 // of requests, so that a release usually needs no mutex

	mu       sync.Mutex
	attempts map[string]*lateAttempt // by attempt ID
}

type lateAttempt struct {
	requests int      // that the server may still accept
	ended    *Claimer // of the attempt, once it has ended
}

// limitMargin is added to the time limit of a request, for the error of the server's estimated time.
const limitMargin = 50 * time.Millisecond

// add records a request of an acquire whose connection has failed, but which the server may still execute until
// limit. It is called before the retry is sent.
func (s *lateRequests) add(call *wire.Call, limit time.Time) {
	attempt := attemptOfCall(call)
	s.mu.Lock()
	defer s.mu.Unlock()
	late := s.attempts[attempt.AttemptID]
	if late == nil {
		late = new(lateAttempt)
		s.attempts[attempt.AttemptID] = late
	}
	late.requests++
	s.count.Add(1)
	s.provider.background.Go(func() { s.cancelIfEndedBy(attempt, limit) })
}

// attemptOfCall recovers the ID and the queue record of an attempt from the arguments of its acquire script.
func attemptOfCall(call *wire.Call) Attempt {
	args := call.Args
	if call.Part != nil {
		args = call.Part.Args(nil)
	}
	return Attempt{AttemptID: args[0].(string), Record: args[3].(string)}
}

// cancelIfEndedBy waits for the time limit of a late request, and forgets the request. If the attempt has ended by
// then, the request may have taken the object for nobody, so the attempt is cancelled again.
func (s *lateRequests) cancelIfEndedBy(attempt Attempt, limit time.Time) {
	untilClose := s.provider.engine.Context()
	err := driver.Sleep(untilClose, time.Until(limit)+limitMargin)
	endedClaimer := s.remove(attempt.AttemptID)
	if endedClaimer == nil || err != nil {
		return
	}
	ctx, cancel := context.WithTimeout(untilClose, s.provider.Servers.CallTimeout())
	defer cancel()
	_ = endedClaimer.sendCancel(ctx, attempt)
}

// remove forgets one request of an attempt. It returns the attempt's claimer if the attempt has ended.
func (s *lateRequests) remove(attemptID string) *Claimer {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.count.Add(-1)
	late := s.attempts[attemptID]
	late.requests--
	if late.requests == 0 {
		delete(s.attempts, attemptID)
	}
	return late.ended
}

// attemptEnds must be called before the release or cancellation of an attempt is sent, or after its final refusal.
// It reports whether a second cancellation follows, which may overtake a slow release.
func (s *lateRequests) attemptEnds(c *Claimer, attemptID string) (cancelsAgain bool) {
	if s.count.Load() == 0 {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	late := s.attempts[attemptID]
	if late != nil {
		late.ended = c
	}
	return late != nil
}
