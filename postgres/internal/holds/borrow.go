package holds

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/postgres/internal/session"
)

// maxBriefWait limits how long a wait delays the requests of other holds. It is half of the server's default
// deadlock_timeout, so two such waits that block each other simply end.
const maxBriefWait = 500 * time.Millisecond

// WaitBriefly waits in the server's queue for a moment, on a session that has other holds. It is for a pool in which all
// sessions have holds and none may be added, because a poll never passes the waiters of other processes. waited is
// false in any other pool. The claim is nil unless the object was granted.
//
//   - The server would grant a key again to the session that has it. So the session has no hold of the object and no
//     attempt in progress, and the pool offers it to nobody until the result is known.
//   - The statement has the same time for its reply as any other, so the other holds learn of a loss as early as ever.
//   - If the statement fails, its undo unlocks only the awaited key. If the reply is lost, the session ends.
//   - If ctx ends, the wait is abandoned, and what it is granted is released.
func (o *Object) WaitBriefly(ctx context.Context) (_ driver.Claim, waited bool) {
	p := o.Pool
	limit := min(maxBriefWait, p.Dialer.PingTimeout/6)
	if deadline, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(deadline))
	}
	if limit < time.Millisecond { // The server would read 0 as no limit.
		return nil, false
	}
	s := p.borrow(o.Keys.Data)
	if s == nil {
		return nil, false
	}
	key := o.Keys.Data
	var ops []*session.Op
	s.Lock()
	if o.Take == 0 {
		key = o.Keys.Slot(rand.Int64N(int64(o.Limit)))
		if s.slots(o.Keys).advertise(o.Limit) {
			ops = append(ops, session.Simple(session.OpShare, o.Keys.LimitKey(o.Limit)).DropOnUndo())
		}
	}
	wait := session.WaitBesideHolds(key, o.Take == session.OpRead, limit)
	s.AddAndUnlock(append(ops, wait)...)

	result := func() (*Claim, error) {
		defer p.endBorrow(s)
		if !wait.Granted() {
			s.Unreserve()
			return nil, attemptError(wait, false)
		}
		return o.Granted(s, key, wait.Token), nil
	}
	if p.Await(ctx, wait.Done, nil) != nil {
		o.abandon(wait.Done, result)
	} else if c, err := result(); err == nil {
		return c, true
	}
	return nil, true // The next poll reports any error of the server.
}

// borrow withdraws the session that has been idle for longest, and reserves room on it. It returns nil unless
// the pool is at its bound and no wait has a session to give up.
func (p *Pool) borrow(key session.Key) (idlest *LockSession) {
	p.mu.Lock()
	defer p.mu.Unlock()
	atBound := p.excess() >= spareSessions && p.unused() == nil
	if !atBound || p.waiters > p.borrowed || p.waiters >= p.MaxWaiters || p.admit() != nil {
		return nil
	}
	var oldest time.Time
	for _, s := range p.ready[1:] { // The first one serves the attempts.
		used, _ := s.Activity()
		idler := idlest == nil || used.Before(oldest)
		if idler && s.load.Load() < int64(p.HoldsPerSession) && s.mayWaitFor(key) {
			idlest = s
			oldest = used
		}
	}
	if idlest != nil {
		p.waiters++
		p.borrowed++
		p.withdraw(idlest)
		idlest.Reserve()
	}
	return idlest
}

// endBorrow makes the session ready again. The reservation stays with the caller.
func (p *Pool) endBorrow(s *LockSession) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.waiters--
	p.borrowed--
	p.offer(s)
}

// mayWaitFor reports whether the session has only established holds, and none of the object with that key. The
// pool's lock is held, so no attempt can begin.
func (s *LockSession) mayWaitFor(key session.Key) bool {
	s.Lock()
	defer s.Unlock()
	slots := s.semaphores[key]
	hasPermit := slots != nil && slots.inUse()
	onlyHolds := s.load.Load() == int64(len(s.onLoss)) && len(s.listeners) == 0
	return onlyHolds && s.keys[key] == nil && !hasPermit && s.Cause() == nil && !s.Stale()
}
