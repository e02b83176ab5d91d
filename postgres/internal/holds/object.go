package holds

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/postgres/internal/session"
)

// An Object is a lock, one side of a reader-writer lock, or a semaphore with one limit.
type Object struct {
	Pool  *Pool
	Kind  core.Kind
	Name  string
	Keys  Keys
	Take  session.Opcode // OpLock, OpRead or OpWrite; 0 for permits
	Limit int            // of permits

	limits  driver.Limits             // reports that other processes use another limit
	refused atomic.Pointer[time.Time] // when a release last found the lock held for the next acquire; see JustRefused
}

// JustRefused reports, once, that a release has made the first attempt for the next acquire, and
// has found the lock held. It is only a hint, which saves a round trip. It expires, because the
// acquire that it was meant for may have been cancelled.
func (o *Object) JustRefused() bool {
	const maxAge = 10 * time.Millisecond
	at := o.refused.Swap(nil)
	return at != nil && time.Since(*at) < maxAge
}

// LastQueued is driver.Engine.LastQueued for this object.
func (o *Object) LastQueued() (deadline time.Time, ok bool) {
	isGate := o.Kind == core.KindSemaphore && o.Take == session.OpLock
	return o.Pool.Engine.LastQueued(o.Kind, o.Name, isGate)
}

// TakesPermits reports whether the object is a semaphore.
func (o *Object) TakesPermits() bool { return o.Take == 0 }

// Try makes one attempt: a statement that takes the lock and, only if it is granted, generates
// the token. With a listener the attempt is lazy: it may be delayed to share a round trip with
// others, but only until the listener is notified.
//
// If ctx ends before the request is sent, it is withdrawn. If ctx ends later, the attempt is
// abandoned, and what it is granted is released in the background.
//
// An attempt moves to another session once if its own is replaced or lost. The first request may
// have been granted all the same. So a refusal counts only when every abandoned attempt at the
// key has been released; and after the loss of a session, whose locks the server may still keep,
// the result is that loss.
func (o *Object) Try(ctx context.Context, lazy *Listener) (driver.Claim, error) {
	a := attempt{object: o, lazy: lazy, began: time.Now()}
	for {
		c, err := a.tryOnce(ctx)
		if err == nil {
			return c, nil
		}
		if !errors.Is(err, errTryAgain) {
			return nil, err
		}
	}
}

// tryLock sends one request for the lock on s, where the caller has reserved room for a hold. Unless the lock
// is granted, that reservation is undone. If lazy is not nil, the request may be delayed to share a round trip
// with others, but not once that listener has heard of a release. Closing interrupt ends the wait for the
// reply.
func (o *Object) tryLock(ctx context.Context, s *LockSession, lazy *Listener, interrupt <-chan struct{}) (*Claim, error) {
	c := o.newClaim(s)
	c.op.Init(ctx, o.Take, o.Keys.Data, o.Keys.Gate, c)
	c.op.Lazy = lazy != nil

	s.Lock()
	entry, changed := s.keys.add(o.Keys.Data, c.shared)
	if entry == nil {
		// Another caller uses the key on this session. The server must not be asked: it would grant the key again.
		ended := s.Cause()
		s.Unlock()
		s.Unreserve()
		if ended != nil {
			return nil, fmt.Errorf("%w: %w", errNotSent, ended)
		}
		return nil, o.awaitOtherCaller(ctx, changed, interrupt)
	}
	c.entry = entry
	s.AddAndUnlock(&c.op)
	lazy.flushIfNotified(s)

	if err := s.Await(ctx, &c.op, interrupt); errors.Is(err, session.ErrInFlight) {
		// The caller leaves, but the server may still grant the lock.
		o.abandon(c.op.Done, func() (*Claim, error) { return c, attemptError(&c.op, c.op.Granted()) })
		return nil, err
	}
	return c, attemptError(&c.op, c.op.Granted())
}

// awaitOtherCaller returns the error of an attempt whose key another caller uses on the same session. If changed
// is nil, that caller holds the lock. Otherwise its request is in flight, and the attempt can be repeated as soon
// as changed is closed.
func (o *Object) awaitOtherCaller(ctx context.Context, changed, interrupt <-chan struct{}) error {
	if changed == nil {
		return core.ErrNotAcquired
	}
	if err := o.Pool.Await(ctx, changed, interrupt); err != nil {
		return err
	}
	return errNotSent
}

// tryPermit sends one request for a permit on s, where the caller has reserved room for a hold. Unless a permit
// is granted, that reservation is undone. If there is an observer, the first attempt of a session with each limit
// also checks whether other processes use the semaphore with another limit.
//
// If lazy is nil, the request is sent at once. Otherwise it may be delayed to share a round trip with others, until
// that listener is notified of a release.
func (o *Object) tryPermit(ctx context.Context, s *LockSession, lazy *Listener, interrupt <-chan struct{}) (*Claim, error) {
	r := &permitRequest{ctx: ctx, limit: o.Limit, done: make(chan struct{})}
	if lazy != nil {
		r.notified = &lazy.notified
	}
	permits, limitsQuery := o.requestPermit(s, r)
	lazy.flushIfNotified(s) // The notification may have come before the request was queued. This does nothing for nil.

	result := func() (*Claim, error) {
		if err := r.err(); err != nil {
			s.Unreserve()
			return nil, err
		}
		return o.permitClaim(s, permits, r), nil
	}
	if err := o.Pool.Await(ctx, r.done, interrupt); err != nil {
		// The caller leaves. A request that was already sent cannot be withdrawn, and may still be granted.
		if permits.withdraw(r) {
			s.Unreserve()
		} else {
			o.abandon(r.done, result)
		}
		return nil, err
	}
	o.reportOtherLimit(ctx, limitsQuery)
	return result()
}

// reportOtherLimit tells the observer if the query, which may be nil, has found another limit in use.
func (o *Object) reportOtherLimit(ctx context.Context, query *session.Op) {
	succeeded := query != nil && query.Finished() && query.Err == nil
	if succeeded && len(query.Numbers) > 0 {
		o.limits.Compare(ctx, o.Pool.Engine, o.Name, 0, o.Limit, int(slices.Max(query.Numbers)))
	}
}

// requestPermit queues the request r on s, without waiting for the reply. The first request of a session with a
// limit also advertises that limit to other processes, by a shared lock. If there is an observer, it then asks
// which limits they use; otherwise limitsQuery is nil.
func (o *Object) requestPermit(s *LockSession, r *permitRequest) (permits *semaphorePermits, limitsQuery *session.Op) {
	var ops []*session.Op
	s.Lock()
	permits = s.permits(o.Keys)
	isNewLimit := permits.advertise(o.Limit)
	if isNewLimit {
		ops = append(ops, session.Simple(session.OpShare, o.Keys.LimitKey(o.Limit)).DropOnUndo())
		if o.Pool.Observed {
			limitsQuery = session.Limits(o.Keys.Limits, min(o.Limit, maxAdvertisedLimit))
			ops = append(ops, limitsQuery)
		}
	}
	permits.requests = append(permits.requests, r)
	ops = append(ops, permits.nextOp()...)
	s.AddAndUnlock(ops...)
	return permits, limitsQuery
}

// permitClaim returns the claim of a request that was granted.
func (o *Object) permitClaim(s *LockSession, permits *semaphorePermits, r *permitRequest) *Claim {
	c := o.newClaim(s)
	c.permits = permits
	c.op.Key = o.Keys.Permit(r.op.Numbers[r.index])
	if r.op.Token != 0 {
		c.token = r.op.Token + uint64(r.index)
	}
	return c
}

// attemptError returns the error of an attempt whose op has finished, or nil.
func attemptError(op *session.Op, granted bool) error {
	switch {
	case op.Err != nil && !op.Sent:
		return fmt.Errorf("%w: %w", errNotSent, op.Err)
	case op.Err == nil && !granted:
		return core.ErrNotAcquired
	}
	return op.Err
}

// abandon handles a request whose caller has left before the reply. It waits for the reply in the background,
// and releases the lock if that was granted. Until then the pool lists the request, so that later attempts at the
// key can wait for the release. result returns the outcome of the request once done is closed.
func (o *Object) abandon(done <-chan struct{}, result func() (*Claim, error)) {
	released := make(chan struct{})
	unlist := o.Pool.abandoned.Add(o.Keys.Data, released)
	resultOnce := sync.OnceValues(result) // The engine may repeat the function below.
	o.Pool.Engine.GiveBack(func(ctx context.Context) error {
		if err := o.awaitLateReply(ctx, done); err != nil {
			return err
		}
		var releaseErr error
		if c, err := resultOnce(); err == nil {
			c.sendUnlock(ctx, unlockOnly)
			if err := o.awaitLateReply(ctx, c.op.Done); err != nil {
				return err
			}
			releaseErr = c.Release(ctx) // This only reads the reply: nil or core.ErrLost.
		}
		unlist()
		close(released)
		return releaseErr
	})
}

// awaitLateReply waits, during a background release, until done is closed.
//
// The reply may take longer than the engine allows for a background release, and nobody else
// would release a late grant. So the end of the context counts only once the provider is closing,
// which ends the session and the grant with it.
func (o *Object) awaitLateReply(ctx context.Context, done <-chan struct{}) error {
	select {
	case <-done:
		return nil
	case <-o.Pool.Engine.Context().Done():
	}
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (o *Object) newClaim(s *LockSession) *Claim {
	return &Claim{pool: o.Pool, session: s, flag: o.Keys.Flag, shared: o.Take == session.OpRead}
}

// Granted records that s was granted key at the end of a wait, and returns the claim. It sends nothing. The claim
// takes over the room that the caller has reserved on s.
func (o *Object) Granted(s *LockSession, key session.Key, token uint64) *Claim {
	c := o.newClaim(s)
	c.op.Key = key
	c.token = token
	s.Lock()
	defer s.Unlock()
	if o.TakesPermits() {
		c.permits = s.permits(o.Keys)
		c.permits.held = append(c.permits.held, o.Keys.permitNumber(key))
		c.permits.advertise(o.Limit) // The wait has already locked the key that advertises the limit.
	} else {
		c.entry, _ = s.keys.add(key, c.shared) // The session holds nothing that conflicts.
		c.entry.opFinished()                   // add counts a request in flight, but the reply is already there.
	}
	return c
}

// ReadValue returns the value of a lock, or the zero Value.
func (o *Object) ReadValue(ctx context.Context) (core.Value, error) {
	value, err := o.queryValue(ctx, session.ReadValue(o.Keys.Data))
	if isMissingTable(err) {
		return core.Value{}, nil // Nobody has written a value yet.
	}
	if value.Token == session.TokenIfPolicyApplies {
		return core.Value{}, o.confirmVisible(ctx)
	}
	return value, valueError(ctx, o.Pool.Dialer, err)
}

// queryValue runs a read of the table of values on any session. If that session is replaced before it replies, queryValue fails, and
// the engine reads again on the new one.
func (o *Object) queryValue(ctx context.Context, read *session.Op) (core.Value, error) {
	s, err := o.Pool.Reserve(ctx)
	if err != nil {
		return core.Value{}, err
	}
	op := read.Then(s.Unreserve)
	op.Ctx = ctx
	s.Add(op)
	if err := s.Await(ctx, op, s.Replaced()); err != nil {
		return core.Value{}, err
	}
	return op.Value, nil
}
