package sqldb

import (
	"context"
	"database/sql"
	"slices"
	"time"
)

// This file has how a pool takes connections from its *sql.DB.

const (
	loginTimeout = 30 * time.Second       // for a fetch, unless its request has longer
	overdueAfter = time.Second            // without a reply, after which the pool tries a further connection
	probeTimeout = 200 * time.Millisecond // the same, while the pool pings an idle connection

	// probeAfterIdle is how long the pool must have been idle before it pings its next connection, which a balancer
	// may have dropped silently. With the default lease, holders and waiters send a request every 5 s, and so never ping.
	probeAfterIdle = 6 * time.Second

	// maxFetches bounds the hung logins of a driver that ignores its context. Those of other drivers end after loginTimeout.
	maxFetches = 64
)

// A fetch takes one connection from the *sql.DB. The pool's mutex guards raised and timer.
type fetch struct {
	req     *connRequest // that gets the error; see endFetch for the connection
	ping    bool         // the fetch tests the connection
	first   bool         // the pool has no other connection, so the fetch exceeds the limit if the program has used that up
	overdue bool         // the fetch exceeds the limit in any case

	raised int         // what the fetch has added to the limit
	timer  *time.Timer // raises the limit if the fetch is slow; nil if that is not needed, or the fetch has ended
}

// supply starts the fetches that the waiting requests need, and runs again while any of them waits. The caller holds p.mu.
func (p *pool) supply() {
	if len(p.requests) > 0 && p.reserved != nil { // See put.
		p.serve(p.requests[0], p.reserved, nil)
		p.reserved = nil
	}
	if len(p.requests) == 0 {
		return
	}
	stats := p.stats()
	mayPing := !p.direct && stats.Idle > 0
	for ahead, req := range p.requests {
		first := p.borrowed+p.fetches == 0
		switch {
		case first, req.fetches == 0 && p.hasRoom(stats, ahead):
			req.probing = mayPing && time.Since(p.lastReply) > probeAfterIdle
			p.startFetch(&fetch{req: req, ping: req.probing, first: first})
		case stats.MaxOpenConnections != 1 && p.isOverdue(req):
			req.probing = false
			for range stats.Idle + 1 { // database/sql logs in only when no connection is idle.
				p.startFetch(&fetch{req: req, ping: mayPing, overdue: true})
			}
		}
	}
	resetTimer(&p.supplyTimer, probeTimeout, p.resupply)
}

// resupply is supply for a caller that does not hold p.mu.
func (p *pool) resupply() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.supply()
}

// resetTimer makes a timer call f after d, and creates the timer at its first use.
func resetTimer(timer **time.Timer, d time.Duration, f func()) {
	if *timer == nil {
		*timer = time.AfterFunc(d, f)
		return
	}
	(*timer).Reset(d)
}

// hasRoom reports whether a request may fetch a connection now, with so many requests ahead of it. The caller holds p.mu.
func (p *pool) hasRoom(stats sql.DBStats, ahead int) bool {
	switch {
	case stats.Idle > ahead:
		return true
	case p.fetches >= ownConns: // In an outage, each request would leave a hung login behind.
		return false
	}
	// A fetch that has reached the *sql.DB counts twice, which only delays the growth of the pool.
	return stats.MaxOpenConnections == 0 || stats.InUse+p.fetches < stats.MaxOpenConnections
}

// isOverdue reports whether a request should try a further connection, because nothing has happened for too long.
// Only a renewal does so beside a login of its own. The caller holds p.mu.
func (p *pool) isOverdue(req *connRequest) bool {
	quietFor := min(time.Since(p.lastReply), time.Since(p.lastAttempt))
	switch {
	case p.fetches >= maxFetches:
		return false
	case req.probing:
		return quietFor >= probeTimeout
	case req.renewal, req.fetches == 0:
		return quietFor >= overdueAfter
	}
	return false
}

// startFetch runs a fetch in the background. The caller holds p.mu.
func (p *pool) startFetch(f *fetch) {
	f.req.fetches++
	p.fetches++
	p.lastAttempt = time.Now()
	p.running.Go(func() {
		var conn *borrowedConn
		var err error
		if p.makeRoom(f) {
			conn, err = p.connect(f)
		}
		if conn != nil && p.fetched != nil {
			p.fetched(conn.Conn)
		}
		p.endFetch(f, conn, err)
	})
}

// makeRoom raises the limit if the fetch may exceed it, and otherwise once the fetch is slow. It reports false if
// others have taken the room meanwhile. A fetch must not queue in a full *sql.DB, which would log in for it without a
// deadline, and for nobody else until that login ends.
func (p *pool) makeRoom(f *fetch) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	stats := p.db.Stats()
	p.foundFull = full(stats)
	switch {
	case stats.MaxOpenConnections <= 1: // There is no limit, or one that is never raised.
	case f.overdue, f.first && full(stats):
		// After an earlier fetch, the *sql.DB may have more connections than its limit.
		p.setRaised(f, 1+max(stats.InUse-stats.MaxOpenConnections, 0))
	case full(stats) && stats.Idle == 0:
		return false
	default:
		f.timer = time.AfterFunc(overdueAfter, func() {
			p.mu.Lock()
			defer p.mu.Unlock()
			if f.timer != nil {
				p.setRaised(f, 1)
			}
		})
	}
	return true
}

// setRaised sets what a fetch adds to the limit of the *sql.DB. The caller holds p.mu.
func (p *pool) setRaised(f *fetch, n int) {
	if change := n - f.raised; change != 0 {
		f.raised = n
		p.raised += change
		raisedLimits.add(p.db, change)
	}
}

// connect returns a connection of the *sql.DB. It returns neither a connection nor an error if the ping has failed, or
// if it has ended with its request. The login has the values of the request's context.
func (p *pool) connect(f *fetch) (*borrowedConn, error) {
	request := f.req.ctx
	deadline, _ := request.Deadline()
	if p.db.Stats().MaxOpenConnections != 1 { // A later request needs the login, and MySQL blocks a host after too many aborted ones.
		request = context.WithoutCancel(request)
	}
	ctx, cancel := context.WithTimeout(request, max(loginTimeout, time.Until(deadline)))
	defer cancel()
	stop := context.AfterFunc(p.ctx, cancel)
	defer stop()
	conn, err := p.db.Conn(ctx)
	switch {
	case err != nil && request.Err() != nil: // The request finds a better error by itself.
		return nil, nil
	case err != nil:
		return nil, err
	case f.ping && conn.PingContext(ctx) != nil:
		discardConn(conn)
		return nil, nil
	}
	return &borrowedConn{Conn: conn, since: time.Now()}, nil
}

// endFetch restores the limit, and passes the result of connect on.
func (p *pool) endFetch(f *fetch, conn *borrowedConn, err error) {
	p.mu.Lock()
	defer p.unlock()
	defer p.supply()
	if f.timer != nil {
		f.timer.Stop()
		f.timer = nil
	}
	p.setRaised(f, 0)
	f.req.fetches--
	p.fetches--
	if err != nil {
		p.serve(f.req, nil, err)
	}
	if conn == nil {
		return
	}
	p.borrowed++
	if len(p.requests) == 0 {
		p.keep(conn)
		return
	}
	// Only a renewal goes before the fetch's own request, which would log in again, beside the login of the other request.
	next := p.requests[0]
	if !next.renewal && slices.Contains(p.requests, f.req) {
		next = f.req
	}
	p.serve(next, conn, nil)
}
