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

// A fetchMode says what a fetch does besides asking the *sql.DB for a connection.
type fetchMode struct {
	ping    bool // it tests the connection
	first   bool // the pool has no other connection, so the fetch exceeds the limit if the program has used that up
	overdue bool // it exceeds the limit in any case
}

// supply starts the fetches that the waiting requests need, and runs again while any of them waits. The caller holds p.mu.
func (p *pool) supply() {
	if len(p.requests) > 0 && p.reserved != nil { // See reservesForSecondRequest.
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
			p.startFetch(req, fetchMode{ping: req.probing, first: first})
		case stats.MaxOpenConnections != 1 && p.isOverdue(req):
			req.probing = false
			for range stats.Idle + 1 { // database/sql logs in only when no connection is idle.
				p.startFetch(req, fetchMode{ping: mayPing, overdue: true})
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

// startFetch takes a connection from the *sql.DB in the background. An error goes to req; see endFetch for the
// connection. The caller holds p.mu.
func (p *pool) startFetch(req *connRequest, mode fetchMode) {
	req.fetches++
	p.fetches++
	p.lastAttempt = time.Now()
	p.running.Go(func() {
		var conn *borrowedConn
		var err error
		f, hasRoom := p.beginFetch(mode)
		if hasRoom {
			conn, err = p.connect(req.ctx, f.single, mode.ping)
		}
		if conn != nil && p.fetched != nil {
			p.fetched(conn.Conn)
		}
		if kept := p.endFetch(f, req, conn, err); conn != nil && !kept {
			p.giveBackSurplus(conn)
		}
	})
}

// A fetch is what one call of startFetch has changed in its pool. The pool's mutex guards it.
type fetch struct {
	single bool        // the *sql.DB has a limit of 1
	queued bool        // that connection was in use
	raised int         // what the fetch has added to the limit
	timer  *time.Timer // raises the limit if the fetch is slow; nil if that is not needed, or the fetch has ended
}

// beginFetch raises the limit if the fetch may exceed it, and otherwise once the fetch is slow. It reports false if
// others have taken the room meanwhile. A fetch must not queue in a full *sql.DB, which would log in for it without a
// deadline, and for nobody else until that login ends.
func (p *pool) beginFetch(mode fetchMode) (f *fetch, hasRoom bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	stats := p.db.Stats()
	f = &fetch{single: stats.MaxOpenConnections == 1}
	switch {
	case stats.MaxOpenConnections == 0:
	case f.single:
		f.queued = full(stats)
		if f.queued {
			p.queued++
		}
	case mode.overdue, mode.first && full(stats):
		// After an earlier fetch, the *sql.DB may have more connections than its limit.
		p.setRaised(f, 1+max(stats.InUse-stats.MaxOpenConnections, 0))
	case full(stats) && stats.Idle == 0:
		return f, false
	default:
		f.timer = time.AfterFunc(overdueAfter, func() {
			p.mu.Lock()
			defer p.mu.Unlock()
			if f.timer != nil {
				p.setRaised(f, 1)
			}
		})
	}
	return f, true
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
func (p *pool) connect(request context.Context, endsWithRequest, ping bool) (*borrowedConn, error) {
	deadline, _ := request.Deadline()
	if !endsWithRequest { // A later request needs the login, and MySQL blocks a host after too many aborted ones.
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
	case ping && conn.PingContext(ctx) != nil:
		discardConn(conn)
		return nil, nil
	}
	return &borrowedConn{Conn: conn, since: time.Now()}, nil
}

// endFetch restores the limit, and passes the result of connect on. If it reports false, the caller must call giveBackSurplus.
func (p *pool) endFetch(f *fetch, req *connRequest, conn *borrowedConn, err error) (kept bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	defer p.supply()
	if f.timer != nil {
		f.timer.Stop()
		f.timer = nil
	}
	if f.queued {
		p.queued--
	}
	p.setRaised(f, 0)
	req.fetches--
	p.fetches--
	if err != nil {
		p.serve(req, nil, err)
	}
	if conn == nil {
		return false
	}
	p.borrowed++
	if len(p.requests) == 0 {
		return p.keep(conn)
	}
	// If req still waits, only a renewal goes before it. Otherwise req would log in again, beside the login of that other request.
	next := p.requests[0]
	if !next.renewal && slices.Contains(p.requests, req) {
		next = req
	}
	p.serve(next, conn, nil)
	return true
}
