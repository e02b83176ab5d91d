package sqldb

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"slices"
	"time"
)

// A spare is an idle connection that a pool keeps for its next request. A *sql.DB keeps only two by default, so a busy
// provider would otherwise log in for almost each hold.

const (
	// spareTime is how long a spare stays unused before it goes back to the *sql.DB.
	spareTime = 2 * time.Second

	// maxBorrowTime is after how long a connection goes back to a shared *sql.DB instead of becoming a spare again.
	// Only there does the program's SetConnMaxLifetime apply, by which it leaves a former primary.
	maxBorrowTime = 10 * time.Second
)

// maySpare reports whether an unused connection may stay in the pool. It never does if a query of the program could be
// waiting for it. limit is that of the *sql.DB. The caller holds p.mu.
func (p *pool) maySpare(conn *borrowedConn, limit int) bool {
	switch {
	case p.direct, p.ctx.Err() != nil:
		return false
	case p.private:
		return true
	}
	// While the *sql.DB has an idle connection, no query waits for one. That is so even if it has a hidden limit, as
	// that of pgx's OpenDBFromPool has.
	return limit == 0 && p.db.Stats().Idle > 0 && time.Since(conn.since) < maxBorrowTime
}

// addSpare keeps a connection for spareTime. The caller holds p.mu.
func (p *pool) addSpare(conn *borrowedConn) {
	conn.idleSince = time.Now()
	p.spares = append(p.spares, conn)
	if len(p.spares) == 1 { // Otherwise the timer runs for an older one.
		resetTimer(&p.spareTimer, spareTime, func() { p.returnSpares(spareTime) })
	}
}

// returnSpares gives back the spares that have been idle for at least that long, and sets the timer for the others.
func (p *pool) returnSpares(idleFor time.Duration) {
	p.mu.Lock()
	defer p.unlock()
	for len(p.spares) > 0 {
		oldest := p.spares[0]
		if idle := time.Since(oldest.idleSince); idle < idleFor {
			p.spareTimer.Reset(idleFor - idle)
			return
		}
		p.spares = slices.Delete(p.spares, 0, 1)
		p.drop(oldest)
	}
}

// closeIdle closes the spares, and the idle connections of a private *sql.DB. The reserved connection stays.
func (p *pool) closeIdle() {
	p.db.SetMaxIdleConns(0)
	p.returnSpares(0)
	p.db.SetMaxIdleConns(ownIdleConns)
}

// resetSession does for a spare what a *sql.DB does before it reuses a connection: the driver looks whether the server has
// closed the connection, and runs the program's hooks. resetSession reports whether the connection is usable.
func resetSession(ctx context.Context, conn *sql.Conn) bool {
	err := conn.Raw(func(driverConn any) error {
		if resetter, ok := driverConn.(driver.SessionResetter); ok {
			return resetter.ResetSession(ctx)
		}
		return nil
	})
	return !errors.Is(err, driver.ErrBadConn) // Like the *sql.DB, ignore any other error.
}
