package schedules

import (
	"context"
	"math"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/record"
)

// A sessionProvider is the engine over locks without leases, like advisory locks. Each hold has a connection, and
// lasts until that is closed. A holder sends nothing, so only driver.Failover can tell it of a new primary.
type sessionProvider struct {
	p      *failoverProcess
	engine *driver.Engine
}

func newSessionProvider(p *failoverProcess) (sessionProvider, error) {
	engine, err := driver.New(driver.Config{
		Backend:  "sessions",
		Failover: p.failover,
		Backstop: driver.Backstop{Min: 200 * time.Millisecond, Max: 2 * time.Second},
	})
	return sessionProvider{p, engine}, err
}

// NewLock implements core.Provider.
func (s sessionProvider) NewLock(name string) core.Lock {
	return s.engine.NewLock(name, sessionClaimer{s.p, "lock " + name, 1})
}

// NewRWLock implements core.Provider.
func (s sessionProvider) NewRWLock(name string) core.RWLock {
	return s.engine.NewRWLock(name, sessionClaimer{s.p, "rwlock " + name, math.MaxInt}, sessionClaimer{s.p, "rwlock " + name, 1})
}

// NewSemaphore implements core.Provider.
func (s sessionProvider) NewSemaphore(name string, limit int) core.Semaphore {
	return s.engine.NewSemaphore(name, limit, sessionClaimer{s.p, "semaphore " + name, limit})
}

// Close implements core.Provider.
func (s sessionProvider) Close() error { return s.engine.Close() }

type sessionClaimer struct {
	p     *failoverProcess
	key   string
	limit int // how many holders there may be, with this one
}

// sessionTimeout limits a request.
const sessionTimeout = 3 * time.Second

// Gate implements driver.Gated.
func (c sessionClaimer) Gate() driver.Claimer { return sessionClaimer{c.p, "gate " + c.key, 1} }

// Claim implements driver.Claimer.
func (c sessionClaimer) Claim(ctx context.Context) (driver.Claim, error) {
	ctx, cancel := context.WithTimeout(ctx, sessionTimeout)
	defer cancel()
	conn, err := c.p.takeConn(ctx)
	if err != nil {
		return nil, driver.MarkTransient(errConnFailed)
	}
	claim := &sessionClaim{sessionClaimer: c, conn: conn}
	if !claim.execute(ctx, claim.take) {
		return nil, driver.MarkTransient(errConnFailed)
	}
	if claim.token == 0 {
		claim.returnConn()
		return nil, core.ErrNotAcquired
	}
	return claim, nil
}

// ReadWord implements driver.Worded.
func (c sessionClaimer) ReadWord(ctx context.Context) (core.Value, error) {
	ctx, cancel := context.WithTimeout(ctx, sessionTimeout)
	defer cancel()
	reply, err := c.p.request(ctx, func(s *failoverServer) any { return s.rows[c.key] })
	if err != nil {
		return core.Value{}, driver.MarkTransient(errConnFailed)
	}
	row := reply.(record.Record)
	return core.Value{Text: string(row.Value), Token: row.Version}, nil
}

type sessionClaim struct {
	sessionClaimer
	conn  *failoverConn
	token uint64 // 0 unless it was granted
}

// execute runs a statement in the session, at most once. If it reports false, the session has ended.
func (c *sessionClaim) execute(ctx context.Context, statement func(*failoverServer)) bool {
	ctx, cancel := context.WithTimeout(ctx, sessionTimeout)
	defer cancel()
	done := false
	_, err := c.p.sendOn(ctx, c.conn, func(s *failoverServer) any {
		if c.conn.closed || done {
			return errConnFailed
		}
		done = true
		statement(s)
		return nil
	})
	return err == nil
}

// take is the statement that grants the claim if it fits.
func (c *sessionClaim) take(s *failoverServer) {
	holders := 0
	limit := c.limit
	for _, other := range s.locks {
		if other.key == c.key {
			holders++
			limit = min(limit, other.limit)
		}
	}
	if holders < limit {
		c.token = uint64(s.now().UnixNano())
		s.locks[c.conn] = c
	}
}

func (c *sessionClaim) returnConn() {
	c.p.locked(func() {
		c.conn.busy = false
		c.conn.lost = nil
	})
}

// Token implements driver.Claim.
func (c *sessionClaim) Token() uint64 { return c.token }

// Watch implements driver.Watched.
func (c *sessionClaim) Watch(lost func(error)) {
	var closed bool
	c.p.locked(func() {
		c.conn.lost = lost
		closed = c.conn.closed
	})
	if closed {
		lost(errConnFailed)
	}
}

// Release implements driver.Claim. A failure ends the session, which frees the lock too.
func (c *sessionClaim) Release(ctx context.Context) error {
	c.execute(ctx, func(s *failoverServer) { delete(s.locks, c.conn) })
	c.returnConn()
	return nil
}

// ReleaseAndClaim implements driver.Chained.
func (c *sessionClaim) ReleaseAndClaim(ctx context.Context, next driver.Claimer) (driver.Claim, error) {
	claim := &sessionClaim{sessionClaimer: next.(sessionClaimer), conn: c.conn}
	replied := c.execute(ctx, func(s *failoverServer) {
		delete(s.locks, c.conn)
		claim.take(s)
	})
	if !replied || claim.token == 0 {
		c.returnConn()
		return nil, nil
	}
	return claim, nil
}

// WriteWord implements driver.WordedClaim.
func (c *sessionClaim) WriteWord(ctx context.Context, text string) error {
	held := false
	replied := c.execute(ctx, func(s *failoverServer) {
		if held = s.locks[c.conn] == c; held {
			s.write(c.key, c.token, []byte(text))
		}
	})
	if !replied || !held {
		return core.ErrLost
	}
	return nil
}
