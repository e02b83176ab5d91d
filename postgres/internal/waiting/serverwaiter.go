package waiting

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/postgres/internal/holds"
	"github.com/distlock/distlock-go/postgres/internal/session"
)

// A serverWaiter runs a sharedWait at the server, on one session after another, until all callers
// have been served or have left.
type serverWaiter struct {
	pool     *holds.Pool
	wait     *sharedWait
	maxQueue int
	yield    func() bool // makes another wait give up its session, if one has had it long enough
	holder   int64       // see sessionWait.holder
}

// run returns when the wait has ended. After a transient error it retries with a backoff; any
// other error goes to the callers.
func (sw *serverWaiter) run() {
	_, err := sw.pool.Engine.Retry(sw.wait.ctx, nil, nil, func(ctx context.Context) (_ driver.Claim, err error) {
		for err == nil && ctx.Err() == nil {
			err = sw.useNextSession(ctx)
		}
		return nil, err
	})
	sw.wait.fail(err) // Without an error it has no callers.
}

// useNextSession gets a session and waits there.
func (sw *serverWaiter) useNextSession(ctx context.Context) error {
	s, err := sw.pool.BeginWait()
	if errors.Is(err, holds.ErrNoFurtherSession) {
		sw.pool.Warn(ctx, "other processes may pass a wait that has no connection", err)
		err = nil
	}
	switch {
	case err != nil && session.Transient(err):
		sw.wait.setError(err)
		return driver.MayPass(err)
	case err != nil:
		return err
	case s == nil && sw.yield():
		sw.pool.AwaitFreed(ctx, 50*time.Millisecond)
		return nil
	case s == nil:
		return ErrNoSession
	}
	state, spare := sw.waitOn(ctx, s)
	for _, c := range spare {
		_ = c.Release(context.Background()) // If it fails, the session has ended.
	}
	switch {
	case state == queueFull:
		// The wait stays away, without a connection, for three to six slices. The processes in the
		// queue are still woken by the release. If they have all left or had their turn when the
		// lock becomes free, nobody takes it until the next process comes back.
		sw.pool.CloseIfUnused(s)
		sw.wait.markQueued() // Callers that join are waiting too.
		_ = driver.Sleep(ctx, sw.wait.limitPause(3*sw.pool.WaitSlice+rand.N(3*sw.pool.WaitSlice)))
	case state == granted && sw.wait.endIfEmpty():
	case state == sessionLost, !s.Alive():
		return sw.lossError(s)
	}
	return nil
}

// lossError returns the error of a wait whose session has ended or is stale. The wait goes on after
// a pause, unless the next session would end in the same way.
func (sw *serverWaiter) lossError(s *holds.LockSession) error {
	s.Lock()
	defer s.Unlock()
	if session.Forbidden(s.Cause(), sw.pool.Dialer.TokenSequence) {
		return s.Cause()
	}
	return driver.MayPass(errors.New("the session that waited has ended"))
}

// waitOn waits on one session, gives it back to the pool, and serves the callers. It returns the final state, and
// the claims whose callers have left.
func (sw *serverWaiter) waitOn(ctx context.Context, s *holds.LockSession) (_ waitState, spare []*holds.Claim) {
	w := &sessionWait{Object: sw.wait.object, wait: sw.wait, session: s, maxQueue: sw.maxQueue, holder: sw.holder}
	state, tokens := sw.runOn(ctx, w)
	if w.permit != nil { // A withdrawal does not reach the session of the permit.
		sw.wait.sender.detach(func() {})
		sw.pool.EndWait(s)
		return granted, sw.deliver(w.permit)
	}
	withdrawn := sw.wait.sender.detach(func() {
		if state == granted {
			spare = sw.serve(s, w.key, tokens)
		}
	})
	if withdrawn {
		s.Flush() // BeginWait may have attached ops.
		state = stopped
	}
	if state != granted {
		s.Unreserve()
		sw.pool.EndWait(s)
	}
	return state, spare
}

// serve makes a claim of each token, ends the wait on s, and returns the claims that no caller has taken.
func (sw *serverWaiter) serve(s *holds.LockSession, key session.Key, tokens []uint64) []*holds.Claim {
	var claims []*holds.Claim
	for i, token := range tokens {
		if i > 0 { // The first claim has the reservation of the wait.
			s.Reserve()
		}
		claims = append(claims, sw.wait.object.Granted(s, key, token))
	}
	sw.pool.EndWait(s)
	return sw.deliver(claims...)
}

// deliver gives claims to the callers, and returns those that are left.
func (sw *serverWaiter) deliver(claims ...*holds.Claim) []*holds.Claim {
	for len(claims) > 0 && sw.wait.deliver(claims[0]) {
		claims = claims[1:]
	}
	return claims
}

// runOn runs a sessionWait, and returns its final state. After a grant it returns a token for each hold.
func (sw *serverWaiter) runOn(ctx context.Context, w *sessionWait) (waitState, []uint64) {
	if sw.wait.endIfEmpty() { // The callers have left while the session was being opened.
		return stopped, nil
	}
	ctx, yield := context.WithCancel(ctx)
	defer yield()
	sw.wait.setSession(yield)
	defer sw.wait.setSession(nil)
	w.ctx = ctx
	state := w.firstState()
	if w.holder != 0 { // The wait has checked the queue before.
		state = checkingQueue
	}
	state = w.run(state)
	if state == granted && w.permit == nil {
		if err := w.session.ConfirmGrant(); err != nil {
			state = w.afterError(err)
		}
	}
	if sw.holder = w.holder; state != granted {
		return state, nil
	}
	return granted, w.tokens()
}
