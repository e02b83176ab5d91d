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

// A Claim is one lock, shared lock or slot that a session holds for this process. It owns one
// reservation on that session. It contains the op that takes the lock, and reuses the op for the
// release, so that a short hold allocates little. That is safe because nobody reads an op after
// its caller has the result.
type Claim struct {
	pool    *Pool
	session *LockSession
	entry   *heldKey        // of a lock; nil for a slot
	slots   *semaphoreSlots // of a slot; nil for a lock
	op      session.Op      // has only the key at first, if another op has taken the lock
	token   uint64
	flag    int64 // the notify flag
	shared  bool

	releasing bool // the unlock was added; guarded by the session's lock
}

var (
	_ driver.Watched     = (*Claim)(nil)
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
		s.onLoss[&c.op] = lost
	}
	s.Unlock()
	if ended != nil {
		lost(ended)
	}
}

// Release implements driver.Claim. The unlock is sent once, and every call waits for its result.
// If no reply comes the session ends, and with it the lock. So a release that cannot be confirmed
// costs the other holds of the session, but leaves no lock behind.
func (c *Claim) Release(ctx context.Context) error {
	c.sendUnlock(ctx, false)
	ctx, cancel := c.pool.LimitCall(ctx)
	defer cancel()
	o := &c.op
	if err := c.awaitUnlock(ctx); err != nil && !o.Finished() {
		return CallError(ctx, err)
	}
	switch {
	case o.Err == nil && unlocked(o):
		return nil
	case o.Err == nil:
		return fmt.Errorf("%w: the session did not hold the lock", core.ErrLost)
	case session.SQLState(o.Err) != "" && c.session.Alive():
		return nil // The unlock has failed and was undone, which also frees the key.
	}
	return fmt.Errorf("%w: %w", core.ErrLost, o.Err)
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
	// A release does not see the flag of a wait that polls on its own session.
	if o.Take != session.OpLock || o.Keys.Data != c.op.Key || c.session.Stale() || len(c.pool.listeners.Get(c.flag)) > 0 {
		return nil, c.Release(ctx)
	}
	c.sendUnlock(ctx, true)
	ctx, cancel := c.pool.LimitCall(ctx)
	defer cancel()
	successor := func() (*Claim, error) {
		if !c.op.Granted() {
			return nil, core.ErrNotAcquired
		}
		n := o.newClaim(c.session)
		n.op.Key, n.token, n.entry = c.op.Key, c.op.Token, c.entry
		return n, nil
	}
	if err := c.op.Wait(ctx, c.session.Replaced()); err != nil {
		o.abandon(c.op.Done, successor)
		return nil, c.Release(ctx)
	}
	if n, err := successor(); err == nil {
		return n, nil
	}
	if c.op.Relock && c.op.Err == nil {
		o.refused.Store(new(time.Now()))
	}
	return nil, c.Release(ctx)
}

// sendUnlock adds the unlock, for a caller that will wait with ctx, unless it was already added.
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

// Undo implements session.Handler.
//
// The server counts how often a session holds a shared key. An error does not say whether the op
// has changed that count, so the server may count one share more than there are readers here. That
// stays so while there are other readers: lowering the count could take the key from them, and a
// count that is too high excludes only those whom the other readers exclude anyway. For the same
// reason a release is not sent again. When the last reader leaves, all shares are dropped.
func (c *Claim) Undo(o *session.Op) (undo []*session.Op, ok bool) {
	switch {
	case o.Releases():
		undo = append(undo, session.Drop(session.Int64Key(c.flag), false), session.Drop(session.Int64Key(c.pool.Dialer.CommonFlag), false))
	case o.PassesTurnstile():
		undo = append(undo, session.Drop(session.Int64Key(o.Gate), true))
	}
	c.session.Lock()
	defer c.session.Unlock()
	switch {
	case c.shared && c.entry.users > 1:
		c.entry.uncertain, o.NoRetry = true, o.Releases()
		return undo, true
	case c.shared && c.entry.uncertain:
		c.entry.uncertain = false
		return append(undo, c.dropAllShares()), true
	}
	return append(undo, session.Drop(o.Key, c.shared)), true
}

func (c *Claim) dropAllShares() *session.Op {
	return session.DropAllShares(c.op.Key).Then(func() { c.pool.notify(c.flag) })
}

// Record implements session.Handler. If the last user of an uncertain key leaves, all shares are
// dropped. No op can take the key before that, because such an op is added later.
func (c *Claim) Record(o *session.Op) {
	s := c.session
	if c.releasing {
		delete(s.onLoss, o)
	} else {
		c.token = o.Token
	}
	if o.Granted() {
		c.entry.opFinished()
		return
	}
	if c.slots != nil {
		c.slots.held = slices.DeleteFunc(c.slots.held, func(i int64) bool { return c.slots.keys.Slot(i) == o.Key })
		c.slots.idle = false
	} else if s.keys.remove(o.Key) {
		s.Attach(c.dropAllShares())
	}
	s.Unreserve()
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

// WriteWord implements driver.WordedClaim.
func (c *Claim) WriteWord(ctx context.Context, text string) error {
	seen := c.pool.valueTable.attempts.Load()
	err := c.writeValue(ctx, text)
	if isMissingTable(err) {
		if err := c.pool.valueTable.create(ctx, c.pool.Dialer, seen); err != nil {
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
