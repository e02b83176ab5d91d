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

// This file decides how many sessions a pool has: it opens them for waits, and closes those that are no longer needed.

// ErrNoFurtherSession is the error of a dial for a wait, if the wait can poll on the existing sessions instead.
var ErrNoFurtherSession = errors.New("the server has no room for a further connection")

// errNearlyFull is the cause of an ErrNoFurtherSession although the server has accepted the login.
var errNearlyFull = errors.New("three quarters of the connections are in use, and the rest is left to the application")

// BeginWait returns a session without holds, for an acquire that will block at the server: an unused session, or
// else a new one. It reserves room there for the hold that the wait is for, and EndWait must follow. It returns
// nil and no error if MaxWaiters is reached, or the server has recently been full or nearly so.
func (p *Pool) BeginWait() (*LockSession, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.awaitTurnToDial()
	if err := p.admit(); err != nil {
		return nil, err
	}
	if !p.canWait() {
		return nil, nil
	}
	s := p.unusedForWait()
	p.waiters++
	if s != nil && s.clearIfUnused() {
		p.withdraw(s) // No other caller may use the session during the wait.
		s.Reserve()
		return s, nil
	}
	s, err := p.dialForWait()
	if err != nil {
		p.waiters--
		return nil, err
	}
	s.Reserve()
	return s, nil
}

// awaitTurnToDial delays a wait that needs a new session while as many are being opened as the headroom allows. A dial
// may hang, so the delay is at most a second. mu is held, except during the delay.
func (p *Pool) awaitTurnToDial() {
	mustQueue := func() bool {
		return p.LeaveHeadroom && !p.headroom.allowsDial() && p.canWait() && p.unusedForWait() == nil
	}
	if !mustQueue() {
		return
	}
	ctx, cancel := context.WithTimeout(p.ctx, time.Second)
	defer cancel()
	for ctx.Err() == nil && mustQueue() {
		dialEnded := p.headroom.nextDialEnd()
		p.mu.Unlock()
		select {
		case <-dialEnded:
		case <-ctx.Done():
		}
		p.mu.Lock()
	}
}

// dialForWait opens a session for a wait. If the server is full or nearly so, and the wait can poll instead, the
// error matches ErrNoFurtherSession. mu is held, except during the dial.
func (p *Pool) dialForWait() (*LockSession, error) {
	ctx := p.ctx
	if p.LeaveHeadroom {
		ctx = session.WithHeadroom(ctx)
	}
	delay := p.dialDelay()
	p.load.Add(1) // The wait counts towards MaxHolds during the dial too.
	p.headroom.beginDial()
	p.mu.Unlock()
	s, err := p.dial(ctx, delay)
	p.mu.Lock()
	p.headroom.endDial()
	p.load.Add(-1)
	if err != nil {
		return nil, p.explainFailedDial(err)
	}
	p.headroom.record(s.Facts().Headroom)
	// The only wait keeps its session, so that processes take turns also on a server that is always nearly full.
	if p.headroom.exhausted() && p.waiters > 1 {
		p.running.Go(func() { s.End(core.ErrClosed) })
		return nil, fmt.Errorf("%w: %w", ErrNoFurtherSession, errNearlyFull)
	}
	return s, nil
}

// explainFailedDial records whether a dial for a wait has found the server full, and returns its error. mu is held.
func (p *Pool) explainFailedDial(err error) error {
	serverIsFull := session.SQLState(err) == session.CodeTooManyConnections
	proxyIsFull := session.Transient(err) && len(p.ready) > 0 // A proxy refuses or delays a connection without a code.
	if serverIsFull || proxyIsFull {
		p.lastFull = time.Now()
		if len(p.all) > 0 {
			return fmt.Errorf("%w: %w", ErrNoFurtherSession, err)
		}
	}
	return err
}

// EndWait makes the session of a wait ready. The reservation stays with the caller.
func (p *Pool) EndWait(s *LockSession) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.waiters--
	p.offer(s)
	driver.Signal(p.freed)
}

// CanWait reports whether a session to wait on is available, or may be opened.
func (p *Pool) CanWait() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.canWait()
}

func (p *Pool) canWait() bool {
	if p.waiters >= p.MaxWaiters {
		return false
	}
	if p.unusedForWait() != nil {
		return true
	}
	hasRoom := !p.headroom.exhausted() || p.headroom.recountIsDue()
	return hasRoom && time.Since(p.lastFull) > p.WaitSlice
}

// unusedForWait returns the unused session that a further wait may take, or nil. On a nearly full server only one wait has
// a session, so that the others close. A granted lock stays on the session of its wait, and the next wait needs a new
// one. A pool that kept using all of these would grow until the server is full. mu is held.
func (p *Pool) unusedForWait() *LockSession {
	if p.headroom.exhausted() && p.waiters > 0 {
		return nil
	}
	return p.unused()
}

// sessionsForHolds returns how many sessions should have holds: those that the holds would fill, and MaxWaiters
// more, because a lock that is granted after a wait stays on the session of that wait.
func (p *Pool) sessionsForHolds() int { return int(p.load.Load())/p.HoldsPerSession + 1 + p.MaxWaiters }

// excess returns by how many sessions the pool exceeds those for holds and those for waits. mu is held.
func (p *Pool) excess() int { return len(p.ready) + p.waiters - p.sessionsForHolds() - p.MaxWaiters }

// holding returns the ready sessions that have holds or attempts. mu is held.
func (p *Pool) holding() []*LockSession {
	return slices.DeleteFunc(slices.Clone(p.ready), func(s *LockSession) bool { return s.load.Load() == 0 })
}

// unused returns the last ready session on which nothing relies, or nil; the first ones have the
// holds. It does not return the only session while the server accepts no other. mu is held.
func (p *Pool) unused() *LockSession {
	if len(p.ready) == 1 && time.Since(p.lastFull) <= p.WaitSlice {
		return nil
	}
	for _, s := range slices.Backward(p.ready) {
		if !s.Stale() && s.unused() {
			return s
		}
	}
	return nil
}

// CloseIfUnused closes a ready session that will not be needed soon, unless it is in use.
func (p *Pool) CloseIfUnused(s *LockSession) {
	p.mu.Lock()
	unused := s.unused() && p.withdraw(s)
	p.mu.Unlock()
	if unused {
		s.End(core.ErrClosed)
	}
}

// retire withdraws a session that holds nothing, if it is stale or has been idle for too long, and
// reports whether it did. Each session calls it periodically. A spare session goes early, because a burst of
// waits in each IdleTimeout would otherwise keep it for ever.
func (p *Pool) retire(s *LockSession) bool {
	lastUsed, _ := s.Activity()
	p.mu.Lock()
	defer p.mu.Unlock()
	idle := time.Since(lastUsed)
	goesEarly := idle >= p.Dialer.PingInterval && p.isSpare(s)
	unwanted := s.Stale() || idle >= p.IdleTimeout || goesEarly
	if unwanted && s.load.Load() == 0 && p.withdraw(s) {
		return true
	}
	p.checkPrimary()
	return false
}

// isSpare reports whether s is unused, and the pool has enough sessions without it. With CloseSurplus, one other unused
// session is enough, which serves the next wait. mu is held.
func (p *Pool) isSpare(s *LockSession) bool {
	if !s.unused() {
		return false
	}
	couldReplace := func(other *LockSession) bool { return other != s && !other.Stale() && other.unused() }
	isSurplus := p.CloseSurplus && slices.ContainsFunc(p.ready, couldReplace)
	return isSurplus || p.excess() > 0
}
