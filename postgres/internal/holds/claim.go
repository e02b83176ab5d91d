package holds

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/postgres/internal/session"
)

// A Claim is one lock, shared lock or permit that a session holds for this process. It owns one
// reservation on that session. It contains the op that takes the lock, and reuses the op for the
// release, so that a short hold allocates little. That is safe because nobody reads an op after
// its caller has the result.
type Claim struct {
	pool    *Pool
	session *LockSession
	entry   *heldKey          // of a lock; nil for a permit
	permits *semaphorePermits // of a permit; nil for a lock
	op      session.Op        // has only the key at first, if another op has taken the lock
	token   uint64
	flag    int64 // the notify flag
	shared  bool

	// The session's lock guards these.
	releasing     bool // the unlock was added
	holderStopped bool // the program no longer works under the claim
}

var (
	_ driver.Watched     = (*Claim)(nil)
	_ driver.Lingering   = (*Claim)(nil)
	_ driver.Checked     = (*Claim)(nil)
	_ driver.Chained     = (*Claim)(nil)
	_ driver.WordedClaim = (*Claim)(nil)
)

// Token implements driver.Claim.
func (c *Claim) Token() uint64 { return c.token }

// Check implements driver.Checked.
func (c *Claim) Check() error { return c.session.Confirm() }

// Watch implements driver.Watched.
func (c *Claim) Watch(lost func(error)) {
	s := c.session
	s.Lock()
	ended := s.Cause()
	if ended == nil {
		s.onLoss[c] = lost
	}
	s.Unlock()
	if ended != nil {
		lost(ended)
	}
}

// HolderStopped implements driver.Lingering. After the last holder, a silent connection can be closed.
func (c *Claim) HolderStopped() {
	s := c.session
	s.Lock()
	defer s.Unlock()
	c.holderStopped = true
	if !s.stopping[c] {
		return
	}
	delete(s.stopping, c)
	if len(s.stopping) == 0 {
		close(s.stopped)
	}
}

// Release implements driver.Claim. The unlock is sent once, and every call waits for its result.
// If no reply comes the session ends, and with it the lock. So a release that cannot be confirmed
// costs the other holds of the session, but leaves no lock behind.
func (c *Claim) Release(ctx context.Context) error {
	c.sendUnlock(ctx, unlockOnly)
	ctx, cancel := c.pool.LimitCall(ctx)
	defer cancel()
	if err := c.awaitUnlock(ctx); err != nil && !c.op.Finished() {
		return CallError(ctx, err)
	}
	return c.releaseError()
}

// releaseError returns the result of a release whose unlock has finished.
func (c *Claim) releaseError() error {
	unlock := &c.op
	if unlock.Err == nil {
		if !unlocked(unlock) {
			return fmt.Errorf("%w: the session did not hold the lock", core.ErrLost)
		}
		return nil
	}
	if session.SQLState(unlock.Err) != "" && c.session.Alive() {
		return nil // Only the statement has failed. The cleanup after that error has freed the key too.
	}
	return fmt.Errorf("%w: %w", core.ErrLost, unlock.Err)
}

// awaitUnlock waits for the reply to the unlock. Once a new connection has overtaken this one, it waits only a
// little longer: the session lasts until the ping timeout for the sake of its holds, and that may be minutes.
func (c *Claim) awaitUnlock(ctx context.Context) error {
	if err := c.op.Wait(ctx, c.session.Replaced()); !errors.Is(err, session.ErrInterrupted) {
		return err
	}
	select {
	case <-c.op.Done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(c.pool.Dialer.BriefTimeout * 11 / 10):
		return fmt.Errorf("%w: %w", core.ErrLost, session.Unavailable(errors.New("no reply to the release, although a new connection works")))
	}
}

// unlocked reports whether a release that has a reply has found its key held.
func unlocked(o *session.Op) bool {
	return o.Reply == session.ReplyReleased || o.Reply == session.ReplyTaken || o.Retried
}

// ReleaseAndClaim implements driver.Chained for a plain lock. One statement unlocks the key, tries
// to lock it again, and generates the token. It overtakes no waiter of another process; see
// session.relockSQL. The new claim takes over the reservation and the key of this one.
//
//   - The reply is lost, or the session dies: the session ends, and the server frees the key.
//     The release reports a loss, and there is no new claim.
//   - The statement fails halfway: the session holds the key once or not at all, so the undo
//     of any release frees it. The notification is sent again, without an attempt.
//   - ctx ends in flight: the attempt is abandoned, and what it is granted is released.
//   - The waiter is cancelled in flight: the engine releases the new claim.
func (c *Claim) ReleaseAndClaim(ctx context.Context, next driver.Claimer) (driver.Claim, error) {
	claimer, ok := next.(interface{ Object() *Object })
	if !ok {
		return nil, c.Release(ctx)
	}
	o := claimer.Object()
	if !c.canRelockFor(o) {
		return nil, c.Release(ctx)
	}
	c.sendUnlock(ctx, unlockAndRelock)

	// From here on, Release sends nothing, and only reports the result of that statement.
	ctx, cancel := c.pool.LimitCall(ctx)
	defer cancel()
	if err := c.op.Wait(ctx, c.session.Replaced()); err != nil {
		o.abandon(c.op.Done, func() (*Claim, error) { return c.successor(o) })
		return nil, c.Release(ctx)
	}
	if successor, err := c.successor(o); err == nil {
		return successor, nil
	}
	relockWasRefused := c.op.Relock && c.op.Err == nil // The session clears Relock if it has only unlocked.
	if relockWasRefused {
		o.refused.Store(new(time.Now())) // The next acquire can skip its first attempt.
	}
	return nil, c.Release(ctx)
}

// canRelockFor reports whether the release of c may take the lock again, for a caller that wants next.
func (c *Claim) canRelockFor(next *Object) bool {
	samePlainLock := next.Take == session.OpLock && next.Keys.Data == c.op.Key
	if !samePlainLock || c.session.Stale() {
		return false
	}
	// A release does not see a notify flag that its own session has set, so it could overtake a polling wait of
	// this process.
	return len(c.pool.listeners.Get(c.flag)) == 0
}

// successor returns the new claim if the finished release of c has taken the lock again.
func (c *Claim) successor(o *Object) (*Claim, error) {
	if !c.op.Granted() {
		return nil, core.ErrNotAcquired
	}
	next := o.newClaim(c.session)
	next.op.Key = c.op.Key
	next.token = c.op.Token
	next.entry = c.entry
	return next, nil
}

// The values for the parameter relock of sendUnlock.
const (
	unlockOnly      = false
	unlockAndRelock = true
)

// sendUnlock queues the unlock on the session, and does not wait for the reply. Only the first call has an effect.
// With relock, the same statement tries to take the lock again. ctx is only passed to the tracer.
func (c *Claim) sendUnlock(ctx context.Context, relock bool) {
	c.session.Lock()
	if c.releasing {
		c.session.Unlock()
		return
	}
	c.releasing = true
	code := session.OpUnlock
	if c.shared {
		code = session.OpUnlockRead
	}
	c.op.Init(ctx, code, c.op.Key, c.flag, c)
	c.op.Relock = relock
	if c.entry != nil {
		c.entry.inFlight++
	}
	c.session.AddAndUnlock(&c.op)
}

// Undo implements session.Handler. The statement that takes or releases the lock has failed at an unknown point.
// Undo returns the ops that unlock whatever that statement may have left locked.
func (c *Claim) Undo(o *session.Op) (undo []*session.Op, ok bool) {
	switch {
	case o.Releases(): // A release locks the notify flags for an instant, to find out whether anybody listens.
		undo = append(undo,
			session.Drop(session.Int64Key(c.flag), session.Exclusive),
			session.Drop(session.Int64Key(c.pool.Dialer.CommonFlag), session.Exclusive))
	case o.PassesTurnstile(): // Readers and writers lock the turnstile for an instant, on their way to the lock.
		undo = append(undo, session.Drop(session.Int64Key(o.SecondKey), session.Shared))
	}
	c.session.Lock()
	defer c.session.Unlock()
	if c.shared {
		return append(undo, c.undoShare(o)...), true
	}
	return append(undo, session.Drop(o.Key, session.Exclusive)), true
}

// undoShare returns the ops that unlock the key of a reader whose op has failed. The session's lock is held.
//
// The server counts how often a session holds a shared key. An error does not say whether the op
// has changed that count, so the server may count one share more than there are readers here. That
// stays so while there are other readers: lowering the count could take the key from them, and a
// count that is too high excludes only those whom the other readers exclude anyway. For the same
// reason a release is not sent again. When the last reader leaves, all shares are dropped.
func (c *Claim) undoShare(o *session.Op) []*session.Op {
	if c.entry.users > 1 {
		c.entry.uncertain = true
		o.NoRetry = o.Releases()
		return nil
	}
	if c.entry.uncertain {
		c.entry.uncertain = false
		return []*session.Op{c.dropAllShares()}
	}
	return []*session.Op{session.Drop(o.Key, session.Shared)}
}

func (c *Claim) dropAllShares() *session.Op {
	return session.DropAllShares(c.op.Key).Then(func() { c.pool.notify(c.flag) })
}

// Record implements session.Handler. It updates what the session is known to hold, after the op that takes or
// releases the lock has finished. The session's lock is held.
func (c *Claim) Record(o *session.Op) {
	if c.releasing {
		delete(c.session.onLoss, c) // The holder need not hear of the session's end any more.
	} else {
		c.token = o.Token
	}
	if o.Granted() { // by an acquire, or by a release that has taken the lock again for the next caller
		c.entry.opFinished()
		return
	}
	c.forgetKey(o.Key)
	c.session.Unreserve()
}

// forgetKey records that the claim does not hold its key. The session's lock is held.
func (c *Claim) forgetKey(key session.Key) {
	if c.permits != nil {
		c.permits.held = slices.DeleteFunc(c.permits.held, func(i int64) bool { return c.permits.keys.Permit(i) == key })
		c.permits.idle = false
		return
	}
	sharesMayRemain := c.session.keys.remove(key)
	if sharesMayRemain {
		// The last reader has left, but after an error the server may count further shares. No op can take the key
		// before they are dropped, because such an op is added later.
		c.session.Attach(c.dropAllShares())
	}
}

// Finish implements session.Handler.
func (c *Claim) Finish(o *session.Op) {
	if !o.Releases() {
		return
	}
	c.pool.notify(c.flag)
	if o.Err == nil && !unlocked(o) {
		c.session.End(errors.New("a lock that this session held was unlocked by somebody else"))
	}
}

// WriteWord implements driver.WordedClaim: it stores text as the value of the lock. If the table of values is
// missing, it creates the table and writes again.
func (c *Claim) WriteWord(ctx context.Context, text string) error {
	creationsBefore := c.pool.valueTable.attempts.Load() // Concurrent writers share one attempt to create the table.
	err := c.writeValue(ctx, text)
	if isMissingTable(err) {
		if err := c.pool.valueTable.create(ctx, c.pool, creationsBefore); err != nil {
			return valueError(ctx, c.pool.Dialer, err)
		}
		err = c.writeValue(ctx, text)
	}
	switch {
	case err == nil, errors.Is(err, core.ErrLost):
		return err
	case !c.session.Alive():
		return fmt.Errorf("%w: %w", core.ErrLost, err)
	}
	return valueError(ctx, c.pool.Dialer, err)
}

// writeValue sends the value, unless the release was sent before.
func (c *Claim) writeValue(ctx context.Context, text string) error {
	c.session.Lock()
	if c.releasing {
		c.session.Unlock()
		return fmt.Errorf("%w: the lock is being released", core.ErrLost)
	}
	o := session.WriteValue(c.op.Key, c.token, text)
	o.Ctx = ctx
	c.session.AddAndUnlock(o)
	return c.session.Await(ctx, o, nil)
}
