package holds

import (
	"context"
	"fmt"
	"slices"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/postgres/internal/session"
)

// This file keeps the holds that are granted after waits on few sessions. Progress comes first: a wait always gets a
// session without holds, and a hold that cannot be moved keeps that session.

// ShouldMove reports whether a claim that a wait has just got occupies one session too many. A lock that is known to be
// busy stays, so a process that keeps using that lock loses a turn only once.
func (o *Object) ShouldMove() bool {
	p := o.Pool
	p.mu.Lock()
	defer p.mu.Unlock()
	if o.TakesPermits() || len(p.ready) <= p.sessionsForHolds() { // For permits, see TryBehindGate.
		return false
	}
	busy := slices.ContainsFunc(p.ready, func(s *LockSession) bool { return s.keptFor != nil && *s.keptFor == o.Keys.Data })
	return !busy && len(p.holding()) > p.sessionsForHolds()
}

// IsAwaited reports whether another process waits for the object of a claim, or true if that is not known.
func (o *Object) IsAwaited(ctx context.Context, c driver.Claim) bool {
	atLock := session.QueueLength(o.Keys.Data)
	atTurnstile := session.QueueLength(session.Int64Key(o.Keys.Gate))
	c.(*Claim).session.Add(atLock, atTurnstile)
	for _, op := range []*session.Op{atLock, atTurnstile} {
		if o.Pool.Await(ctx, op.Done, nil) != nil || len(op.Numbers) != 2 {
			return true
		}
	}
	waitersAtLock := atLock.Numbers[1]
	turnstileHolder := atTurnstile.Numbers[0]
	return waitersAtLock > 0 || turnstileHolder != 0
}

// Keep records that a claim stays on the session of its wait, because its lock is too busy to be moved. It logs if
// such claims and MaxWaiters waits need more connections than the manual tells users to plan for.
func (o *Object) Keep(ctx context.Context, c driver.Claim) {
	const planned = 4 // sessions for busy locks
	p := o.Pool
	p.mu.Lock()
	c.(*Claim).session.keptFor = new(o.Keys.Data)
	holding := len(p.holding())
	p.mu.Unlock()
	if holding > p.sessionsForHolds()+planned {
		p.Warn(ctx, "more connections than usual are open", fmt.Errorf("%d have holds, because each hold of a busy lock keeps one; allow for that in max_connections, or use mode=table", holding))
	}
}

// Warn writes a problem of the whole pool to the default log.
func (p *Pool) Warn(ctx context.Context, message string, err error) {
	driver.LogError(ctx, p.Engine.NewLock("", nil), message, err)
}

// permitSessions is the number of sessions with holds from which a waiter takes its permit on one of them. That keeps
// the gate for one more round trip, which would halve the speed of a small semaphore with brief holds.
const permitSessions = 4

// TryBehindGate makes one attempt at a permit for the first waiter of a semaphore. The session waiter holds the
// gate, the lock at which the other waiters queue. The attempt runs on another session, which already has
// holds, so that the permit does not occupy a connection of its own.
//
// If no permit is free, c is nil and tried is true. If there is no such session, or the request fails, tried is
// false, and the waiter should try on its own session.
//
// The gate only orders waiters, so it is safe for the request to skip it. The result is always awaited: a
// statement that fails is undone, and a lost reply ends the session.
func (o *Object) TryBehindGate(waiter *LockSession) (c *Claim, tried bool) {
	s := o.Pool.reserveBesideHolds()
	if s == nil {
		return nil, false
	}
	r := &permitRequest{ctx: o.Pool.ctx, limit: o.Limit, behindGate: true, done: make(chan struct{})}
	permits, _ := o.requestPermit(s, r)
	<-r.done
	// Both sessions now count the one hold in their load. Take it off the session that does not need it.
	if r.err() != nil {
		s.load.Add(-1) // The reservation stays with the waiter.
		refused := r.op.Err == nil
		return nil, refused
	}
	waiter.load.Add(-1) // The reservation has moved to s, where the claim owns it.
	return o.permitClaim(s, permits, r), true
}

// reserveBesideHolds reserves room for a waiter's permit on a session that has holds. It returns nil if none has
// room, or if so few sessions have holds that the permit may stay on the waiter's own.
func (p *Pool) reserveBesideHolds() *LockSession {
	p.mu.Lock()
	defer p.mu.Unlock()
	holding := p.holding()
	i := slices.IndexFunc(holding, p.hasRoom)
	if len(holding) < min(permitSessions, p.sessionsForHolds()) || i < 0 {
		return nil
	}
	holding[i].load.Add(1) // The load of the pool already counts the waiter.
	return holding[i]
}
