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
	holder   int64       // the server process that held the lock at the last check of the queue, or 0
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

// useNextSession gets a session from the pool and waits for the lock there. If the pool has none, it asks
// another wait to give up its session. After nil, or an error that driver.MayPass marks as transient, a wait
// that still has callers tries again. After ErrNoSession they poll instead.
func (sw *serverWaiter) useNextSession(ctx context.Context) error {
	s, err := sw.pool.BeginWait()
	switch {
	case errors.Is(err, holds.ErrNoFurtherSession): // The server, or a proxy, is full.
		sw.pool.Warn(ctx, "other processes may pass a wait that has no connection", err)
		return sw.freeSessionOfOtherWait(ctx)
	case err != nil && session.Transient(err):
		sw.wait.setError(err)
		return driver.MayPass(err)
	case err != nil:
		return err
	case s == nil: // MaxWaiters is reached, or the server has recently been full.
		return sw.freeSessionOfOtherWait(ctx)
	}
	return sw.useSession(ctx, s)
}

// freeSessionOfOtherWait makes another wait give up its session, or returns ErrNoSession if none will.
func (sw *serverWaiter) freeSessionOfOtherWait(ctx context.Context) error {
	if !sw.yield() {
		return ErrNoSession
	}
	sw.pool.AwaitFreed(ctx, 50*time.Millisecond)
	return nil
}

// useSession waits on s, and releases what was granted for callers that have left meanwhile. It returns an error
// if the session was lost before all callers were served.
func (sw *serverWaiter) useSession(ctx context.Context, s *holds.LockSession) error {
	state, unwanted := sw.waitOn(ctx, s)
	for _, c := range unwanted {
		_ = c.Release(context.Background()) // If it fails, the session has ended.
	}
	if state == queueFull { // Options.MaxQueue others wait already, so pause without a connection.
		sw.stayAway(ctx, s)
		return nil
	}
	if state == granted && sw.wait.endIfEmpty() {
		return nil // All callers are served.
	}
	if state == sessionLost || !s.Alive() {
		return sw.lossError(s)
	}
	return nil
}

// stayAway pauses a wait that has found the server's queue full, without a connection, for three to six slices.
// The processes in the queue are still woken by the release. If they have all left or had their turn when the
// lock becomes free, nobody takes it until the next process comes back.
func (sw *serverWaiter) stayAway(ctx context.Context, s *holds.LockSession) {
	sw.pool.CloseIfUnused(s)
	sw.wait.markQueued() // Callers that join are waiting too.
	pause := 3*sw.pool.WaitSlice + rand.N(3*sw.pool.WaitSlice)
	_ = driver.Sleep(ctx, sw.wait.limitPause(pause))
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
	if w.permit != nil {
		// The permit was granted on another session, so it is still held even if the wait on s was withdrawn.
		sw.wait.sender.detach(func() {}) // There is nothing to keep on s.
		sw.pool.EndWait(s)
		return granted, sw.deliver(w.permit)
	}
	// If all callers have given up, the last one has withdrawn the wait, which unlocks everything on s, even a
	// grant. So the grant is handed out inside detach, which skips the function after a withdrawal, and lets no
	// caller leave while it runs.
	withdrawn := sw.wait.sender.detach(func() {
		if state == granted {
			spare = sw.serve(s, w.key, tokens)
		}
	})
	if withdrawn {
		// The pool may have queued cleanup ops to go with the first statement of the wait, which a withdrawn
		// wait may never have sent.
		s.Flush()
		state = stopped
	}
	if state != granted { // After a grant, serve has given the session back.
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

// runOn runs the wait on one session, and returns its final state. After a grant it also returns a fencing token
// for each hold; there are several if readers have waited together.
func (sw *serverWaiter) runOn(ctx context.Context, w *sessionWait) (waitState, []uint64) {
	if sw.wait.endIfEmpty() { // The callers have left while the session was being opened.
		return stopped, nil
	}
	ctx, yield := context.WithCancel(ctx)
	defer yield()
	sw.wait.gotSession(yield) // Another wait that needs the session cancels ctx.
	defer sw.wait.leftSession()
	w.ctx = ctx
	state := w.firstState()
	// A known holder means that checkQueue ran on an earlier session, and may have found the server's queue
	// full. Check again before rejoining it.
	if w.holder != 0 {
		state = checkingQueue
	}
	state = w.run(state)
	grantedOnThisSession := state == granted && w.permit == nil // w.permit is a grant on another session.
	if grantedOnThisSession {
		// The reply may have been read so late that the server has ended the session.
		if err := w.session.ConfirmGrant(); err != nil {
			state = w.afterError(err)
		}
	}
	sw.holder = w.holder // for the check of the queue on the next session
	if state != granted {
		return state, nil
	}
	return granted, w.admitCallers()
}
