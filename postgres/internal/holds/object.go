package holds

import (
	"cmp"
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

	limits  driver.Limits
	refused atomic.Pointer[time.Time] // see JustRefused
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

// errNotSent is the result of an attempt that has not reached the server, and can be repeated.
var errNotSent = errors.New("the attempt was not sent")

// maxFailedSessions is how often one attempt moves on from a session that was opened during the
// attempt, and has ended or lost its source of tokens. A migration may change the source twice or so;
// if new sessions keep failing, the cause is another. Each older session fails once, and does not count.
const maxFailedSessions = 3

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
	p := o.Pool
	var left *LockSession // the session on which a request got no reply
	began, failed := time.Now(), 0
	mayLeave := func(s *LockSession) bool {
		if !s.opened.Before(began) {
			failed++
		}
		return failed <= maxFailedSessions
	}
	for {
		abandoned := p.abandoned.Get(o.Keys.Data)
		s, err := p.Reserve(ctx)
		if err == nil {
			var interrupt <-chan struct{}
			if left == nil {
				interrupt = s.Replaced()
			}
			try := o.tryLock
			if o.Take == 0 {
				try = o.tryPermit
			}
			var c *Claim
			switch c, err = try(ctx, s, lazy, interrupt); {
			case err == nil:
				return c, nil
			case errors.Is(err, core.ErrNotAcquired):
			case ctx.Err() != nil, errors.Is(err, core.ErrClosed):
				return nil, session.Classify(ctx, err)
			case errors.Is(err, errNotSent):
				if s.Alive() || mayLeave(s) {
					continue
				}
				return nil, session.Unavailable(err)
			case errors.Is(err, session.ErrInterrupted), left == nil && !s.Alive() && session.Transient(err):
				left = s
				continue
			case s.Stale() && s.Alive() && mayLeave(s):
				continue // The next session finds out whether there are tokens.
			default:
				return nil, session.Unavailable(err)
			}
		}
		refused := errors.Is(err, core.ErrNotAcquired)
		switch abandoned = append(abandoned, p.abandoned.Get(o.Keys.Data)...); {
		case len(abandoned) > 0 && (refused || errors.Is(err, session.ErrTooManyHolds)):
			if err := p.Await(ctx, abandoned[0], nil); err != nil {
				return nil, err
			}
		case refused && left != nil && !left.Alive():
			return nil, session.Unavailable(errors.New("the connection was lost during the attempt, and the server may still hold the lock for it"))
		default:
			return nil, err
		}
	}
}

// tryLock is one attempt on s. Unless it returns a claim, it undoes the reservation.
func (o *Object) tryLock(ctx context.Context, s *LockSession, lazy *Listener, interrupt <-chan struct{}) (*Claim, error) {
	c := o.newClaim(s)
	c.op.Init(ctx, o.Take, o.Keys.Data, o.Keys.Gate, c)
	c.op.Lazy = lazy != nil
	s.Lock()
	var changed <-chan struct{}
	if c.entry, changed = s.keys.add(o.Keys.Data, c.shared); c.entry == nil {
		ended := s.Cause()
		s.Unlock()
		s.Unreserve()
		switch {
		case ended != nil:
			return nil, fmt.Errorf("%w: %w", errNotSent, ended)
		case changed != nil:
			return nil, cmp.Or(o.Pool.Await(ctx, changed, interrupt), errNotSent)
		}
		return nil, core.ErrNotAcquired
	}
	s.AddAndUnlock(&c.op)
	lazy.flushIfNotified(s)
	if err := s.Await(ctx, &c.op, interrupt); errors.Is(err, session.ErrInFlight) {
		o.abandon(c.op.Done, func() (*Claim, error) { return c, attemptError(&c.op, c.op.Granted()) })
		return nil, err
	}
	return c, attemptError(&c.op, c.op.Granted())
}

// tryPermit is tryLock for a semaphore. If there is an observer, the first attempt of a session
// with each limit also looks for other limits.
func (o *Object) tryPermit(ctx context.Context, s *LockSession, lazy *Listener, interrupt <-chan struct{}) (*Claim, error) {
	r := &permitRequest{ctx: ctx, limit: o.Limit, done: make(chan struct{})}
	if lazy != nil {
		r.notified = &lazy.notified
	}
	slots, others := o.requestPermit(s, r)
	lazy.flushIfNotified(s)

	result := func() (*Claim, error) {
		if err := r.err(); err != nil {
			s.Unreserve()
			return nil, err
		}
		return o.permitClaim(s, slots, r), nil
	}
	if err := o.Pool.Await(ctx, r.done, interrupt); err != nil {
		if slots.withdraw(r) {
			s.Unreserve()
		} else {
			o.abandon(r.done, result)
		}
		return nil, err
	}
	if others != nil && others.Finished() && others.Err == nil && len(others.Numbers) > 0 {
		o.limits.Compare(ctx, o.Pool.Engine, o.Name, 0, o.Limit, int(slices.Max(others.Numbers)))
	}
	return result()
}

// requestPermit sends r. others is the op that looks for other limits, or nil.
func (o *Object) requestPermit(s *LockSession, r *permitRequest) (slots *semaphoreSlots, others *session.Op) {
	var ops []*session.Op
	s.Lock()
	slots = s.slots(o.Keys)
	if slots.advertise(o.Limit) {
		ops = append(ops, session.Simple(session.OpShare, o.Keys.LimitKey(o.Limit)).DropOnUndo())
		if o.Pool.Observed {
			others = session.Limits(o.Keys.Limits, min(o.Limit, maxAdvertisedLimit))
			ops = append(ops, others)
		}
	}
	slots.requests = append(slots.requests, r)
	s.AddAndUnlock(append(ops, slots.nextOp()...)...)
	return slots, others
}

// permitClaim returns the claim of a request that was granted.
func (o *Object) permitClaim(s *LockSession, slots *semaphoreSlots, r *permitRequest) *Claim {
	c := o.newClaim(s)
	c.slots = slots
	c.op.Key = o.Keys.Slot(r.op.Numbers[r.index])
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

// abandon releases, in the background, what an attempt is granted after its caller has left, and
// records the attempt in the pool until then. result may be called once done is closed.
//
// The reply may take longer than the engine allows for a background release, and nobody else
// would release a late grant. So the end of the context counts only once the provider is closing,
// which ends the session and the grant with it.
func (o *Object) abandon(done <-chan struct{}, result func() (*Claim, error)) {
	p, released := o.Pool, make(chan struct{})
	remove, result := p.abandoned.Add(o.Keys.Data, released), sync.OnceValues(result)
	p.Engine.GiveBack(func(ctx context.Context) (err error) {
		await := func(done <-chan struct{}) error {
			select {
			case <-done:
				return nil
			case <-p.Engine.Context().Done():
			}
			select {
			case <-done:
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		if err := await(done); err != nil {
			return err
		}
		if c, refused := result(); refused == nil {
			c.sendUnlock(ctx, false)
			if err := await(c.op.Done); err != nil {
				return err
			}
			err = c.Release(ctx) // It has its result: nil or core.ErrLost.
		}
		remove()
		close(released)
		return err
	})
}

func (o *Object) newClaim(s *LockSession) *Claim {
	return &Claim{pool: o.Pool, session: s, flag: o.Keys.Flag, shared: o.Take == session.OpRead}
}

// Granted returns a claim for a key that s was granted after a wait. The claim takes over a
// reservation. For a slot, the wait has advertised the limit.
func (o *Object) Granted(s *LockSession, key session.Key, token uint64) *Claim {
	c := o.newClaim(s)
	c.op.Key, c.token = key, token
	s.Lock()
	defer s.Unlock()
	if o.Take == 0 {
		c.slots = s.slots(o.Keys)
		c.slots.held = append(c.slots.held, key.Value^o.Keys.Data.Value)
		c.slots.advertise(o.Limit)
	} else {
		c.entry, _ = s.keys.add(key, c.shared) // The session holds nothing that conflicts.
		c.entry.opFinished()
	}
	return c
}

// ReadValue returns the value of a lock, or the zero Value.
func (o *Object) ReadValue(ctx context.Context) (core.Value, error) {
	s, err := o.Pool.Reserve(ctx)
	if err == nil {
		op := session.ReadValue(o.Keys.Data).Then(s.Unreserve)
		op.Ctx = ctx
		s.Add(op)
		// After an interrupt the engine reads again, on the new session.
		if err = s.Await(ctx, op, s.Replaced()); err == nil {
			return op.Value, nil
		}
	}
	if isMissingTable(err) {
		return core.Value{}, nil // Nobody has written a value yet.
	}
	return core.Value{}, valueError(ctx, o.Pool.Dialer, err)
}
