package holds

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/postgres/internal/session"
)

// An attempt is one call of [Object.Try]. It may need several requests, because sessions can fail.
type attempt struct {
	object *Object
	lazy   *Listener // if not nil, a request may be delayed until this listener is notified
	began  time.Time

	unanswered     *LockSession // the session on which a request got no reply, or nil
	failedSessions int          // how many sessions were opened during the attempt, and have failed
}

var (
	// errNotSent is the result of a request that has not reached the server, and can be repeated.
	errNotSent = errors.New("the attempt was not sent")

	// errTryAgain makes Object.Try send another request. Its caller never sees this error.
	errTryAgain = errors.New("the attempt needs another request")
)

// maxFailedSessions is how often one attempt moves on from a session that was opened during the
// attempt, and has ended or lost its source of tokens. A migration may change the source twice or so;
// if new sessions keep failing, the cause is another. Each older session fails once, and does not count.
const maxFailedSessions = 3

// tryOnce gets a session and sends one request there. It returns errTryAgain if the result is not final.
func (a *attempt) tryOnce(ctx context.Context) (*Claim, error) {
	pool := a.object.Pool
	// A request whose caller has left may hold the lock briefly, and so get this one refused. List such
	// requests now, for afterRefusal: they may be gone by the time the refusal arrives.
	abandonedBefore := pool.abandoned.Get(a.object.Keys.Data)
	s, err := pool.Reserve(ctx)
	if err != nil {
		return nil, a.afterRefusal(ctx, err, abandonedBefore)
	}
	c, err := a.request(ctx, s)
	if errors.Is(err, core.ErrNotAcquired) {
		return nil, a.afterRefusal(ctx, err, abandonedBefore)
	}
	if err != nil {
		return nil, a.afterFailure(ctx, s, err)
	}
	return c, nil
}

// request asks for the lock or a permit on s, and waits for the reply.
func (a *attempt) request(ctx context.Context, s *LockSession) (*Claim, error) {
	var interrupt <-chan struct{}
	if a.unanswered == nil { // An attempt leaves a silent session only once.
		interrupt = s.Replaced()
	}
	if a.object.TakesPermits() {
		return a.object.tryPermit(ctx, s, a.lazy, interrupt)
	}
	return a.object.tryLock(ctx, s, a.lazy, interrupt)
}

// afterFailure handles a request on s that was neither granted nor refused. It returns errTryAgain if another
// request may succeed, and otherwise the error for the caller.
func (a *attempt) afterFailure(ctx context.Context, s *LockSession, err error) error {
	if ctx.Err() != nil || errors.Is(err, core.ErrClosed) {
		return session.Classify(ctx, err)
	}
	if errors.Is(err, errNotSent) {
		if s.Alive() {
			return errTryAgain
		}
		return a.leaveFailedSession(s, err)
	}
	wasReplaced := errors.Is(err, session.ErrInterrupted)
	if wasReplaced || a.isFirstConnectionLoss(s, err) {
		a.unanswered = s
		return errTryAgain
	}
	if s.Stale() && s.Alive() {
		// The session has lost its source of fencing tokens. The next session finds out whether there is one.
		return a.leaveFailedSession(s, err)
	}
	return session.Unavailable(err)
}

// isFirstConnectionLoss reports whether s has ended for a transient reason, and no earlier request of the attempt
// went without a reply.
func (a *attempt) isFirstConnectionLoss(s *LockSession, err error) bool {
	return a.unanswered == nil && !s.Alive() && session.Transient(err)
}

// leaveFailedSession returns errTryAgain, or the error of s if too many new sessions have failed.
func (a *attempt) leaveFailedSession(s *LockSession, err error) error {
	if !s.opened.Before(a.began) {
		a.failedSessions++
	}
	if a.failedSessions > maxFailedSessions {
		return session.Unavailable(err)
	}
	return errTryAgain
}

// afterRefusal handles an attempt that has found the lock held, or has got no session. It returns err, unless this
// process itself may have caused the refusal:
//
//   - A request whose caller has left may hold the lock, and counts towards MaxHolds, until it is released in the
//     background. afterRefusal waits for one such release, and returns errTryAgain. abandonedBefore has a channel
//     for each release that was pending before the refusal.
//   - An earlier request of this attempt may hold the lock on a lost connection. The error then says so.
func (a *attempt) afterRefusal(ctx context.Context, err error, abandonedBefore []chan struct{}) error {
	pool := a.object.Pool
	held := errors.Is(err, core.ErrNotAcquired)
	releaseMayHelp := held || errors.Is(err, session.ErrTooManyHolds)
	abandoned := slices.Concat(abandonedBefore, pool.abandoned.Get(a.object.Keys.Data))
	if releaseMayHelp && len(abandoned) > 0 {
		if err := pool.Await(ctx, abandoned[0], nil); err != nil {
			return err
		}
		return errTryAgain
	}
	if held && a.unanswered != nil && !a.unanswered.Alive() {
		return session.Unavailable(errors.New("the connection was lost during the attempt, and the server may still hold the lock for it"))
	}
	return err
}
