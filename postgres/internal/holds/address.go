package holds

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/postgres/internal/session"
)

// An Address asks, over new connections, which server the address of a pool leads to. It implements
// driver.Follower and driver.Primary.
type Address struct {
	Pool *Pool // set before the first call
}

// Follow implements driver.Follower. A successor has the same system identifier, and a greater timeline.
// Sessions report their own end, so the engine need not know of a move.
func (a *Address) Follow(ctx context.Context) (moved bool, err error) {
	if a.Pool.Dialer.SeveralHosts() {
		return false, nil // see Pool.checkPrimary
	}
	return false, a.Pool.followPrimary(ctx)
}

// open opens a connection for a check.
func (a *Address) open(ctx context.Context) (*session.Conn, error) {
	c, err := a.Pool.Dialer.Open(ctx)
	if errors.Is(err, session.ErrPooler) {
		return nil, session.RefusePooler()
	}
	if session.SQLState(err) == session.CodeTooManyConnections {
		a.Pool.makeRoom(err)
	}
	return c, err
}

// makeRoom frees connections after the server has refused one as too many. It ends the sessions without holds,
// with the error full, and opens no other for 5 to 10 s. With Options.Failover, all holders need a free connection
// for their periodic checks, and waiters would otherwise keep the server full until every hold has ended.
func (p *Pool) makeRoom(full error) {
	const least = 5 * time.Second
	p.mu.Lock()
	if time.Now().After(p.noDialUntil) {
		p.noDialUntil = time.Now().Add(least + rand.N(least))
	}
	p.mu.Unlock()
	for _, s := range p.sessions() {
		s.Lock()
		holds := len(s.onLoss) // Each hold has one callback.
		s.Unlock()
		if holds == 0 {
			s.End(full)
		}
	}
}

// Read implements driver.Primary.
func (a *Address) Read(ctx context.Context) (driver.Sighting, error) {
	c, err := a.open(ctx)
	if err != nil {
		return driver.Sighting{}, err
	}
	defer c.Close()
	marker, now, err := c.ReadMarker(ctx)
	seen := driver.Sighting{Server: c.Identity, Process: c.Postmaster, Marker: marker, Now: now}
	return seen, valueError(ctx, a.Pool.Dialer, err)
}

// Mark implements driver.Primary. It replaces the failover marker, unless the server or the marker has changed
// since they were seen. The marker is a row of the table of values, which Mark creates if it is missing.
func (a *Address) Mark(ctx context.Context, seen driver.Sighting, marker string) error {
	c, err := a.open(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	if c.Identity != seen.Server {
		return nil
	}
	err = c.SwapMarker(ctx, seen.Marker, marker)
	if isMissingTable(err) {
		err = c.CreateValueTable(ctx, a.Pool.Engine.Warn)
		if err == nil {
			err = c.SwapMarker(ctx, seen.Marker, marker)
		}
	}
	return valueError(ctx, a.Pool.Dialer, err)
}

// LeaveOthers implements driver.Primary.
func (a *Address) LeaveOthers(server string) {
	for _, s := range a.Pool.sessions() {
		if s.Facts().Identity != server {
			s.End(errors.New("the server has restarted, or another one has become the primary"))
		}
	}
}
