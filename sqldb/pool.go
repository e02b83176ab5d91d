package sqldb

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/record"
)

// A pool borrows connections from a *sql.DB, which the program may use too. It has three rules.
//
//  1. While anything is held, the pool reserves one connection, and the limit of a shared *sql.DB is one higher. Every
//     request may use that connection. Otherwise a program that holds all the others could not even release its lock.
//  2. Requests wait in one queue, renewals first. Connections are fetched in the background, and a request takes
//     whichever comes first. So a slow login outlasts its request, and a hung one holds up nobody.
//  3. The pool keeps to the limit of the *sql.DB, except for one login a second while it gets no reply. Such a login, and any
//     that is slow, raises the limit until it ends. So a hung login takes no place from the program or from a renewal.
//
// A limit of 1 is never raised. There a fetch queues in the *sql.DB, and ends with its request.
//
// No rule of the pool decides who holds a lock: a request that gets no connection has sent nothing.
type pool struct {
	db      *sql.DB
	direct  bool            // logins are not worth saving, so there are no spares and no pings
	private bool            // the program has no access to db, so the reserved connection is within the limit
	fetched func(*sql.Conn) // learns of each connection that a fetch has taken from db; may be nil
	ctx     context.Context // ends when the pool is closed
	cancel  context.CancelFunc
	running sync.WaitGroup // the fetches

	mu          sync.Mutex
	holds       int             // calls of reserve that were not undone
	borrowed    int             // connections that the pool has: those of requests, the reserved one and the spares
	reserved    *borrowedConn   // idle, or nil
	spares      []*borrowedConn // idle, the newest last
	dropped     []*borrowedConn // that unlock gives back; they no longer count as borrowed
	requests    []*connRequest  // that wait for a connection, in the order in which they get one
	fetches     int             // in progress
	foundFull   bool            // all connections of db were in use when the last fetch began
	raised      int             // what the fetches have added to the limit of db
	slow        bool            // the last reply took slowReply or more
	lastReply   time.Time       // when a connection last served a request
	lastAttempt time.Time       // when a fetch last began, or a request took an idle connection
	supplyTimer *time.Timer     // calls resupply while requests wait; nil before its first use
	spareTimer  *time.Timer     // calls returnSpares while there are spares; nil before its first use
}

// A borrowedConn is a connection that the pool has taken from its *sql.DB.
type borrowedConn struct {
	*sql.Conn
	since     time.Time // when the pool took it
	idleSince time.Time // when it last became a spare
}

// A connRequest is a call of get that waits for a connection.
type connRequest struct {
	ctx     context.Context
	renewal bool
	fetches int  // that were started for this request, and are in progress
	probing bool // its only fetch pings a connection that has been idle for long

	done chan struct{} // closed when conn or err is set
	conn *borrowedConn
	err  error
}

const ownDBRemedy = "give the locks a *sql.DB of their own and set Options.CloseDB, or raise SetMaxOpenConns above what the program uses at a time"

var errOneConnection = errors.New("the *sql.DB has only one connection, so none can be kept for renewals, and a hold is lost " +
	"if other code keeps that connection busy for most of a lease: " + ownDBRemedy)

// newPool returns a pool that the caller must close.
func newPool(db *sql.DB) *pool {
	ctx, cancel := context.WithCancel(context.Background())
	return &pool{db: db, ctx: ctx, cancel: cancel}
}

// close ends the waiting requests, gives the spares back, and aborts the fetches. It waits only briefly for those,
// because lib/pq ignores its context on a silent connection. Such a fetch restores the limit when the driver returns.
func (p *pool) close() {
	p.mu.Lock()
	p.cancel()
	for len(p.requests) > 0 {
		p.serve(p.requests[0], nil, core.ErrClosed)
	}
	p.mu.Unlock()
	p.returnSpares(0)
	ctx, cancel := context.WithTimeout(context.Background(), driverGrace) // A limitedConnector returns after that time.
	defer cancel()
	callDriver(ctx, p.running.Wait)
}

// maxConns returns the limit of the *sql.DB, without what the fetches have added.
func (p *pool) maxConns() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.stats().MaxOpenConnections
}

// stats returns the statistics of the *sql.DB, with the limit of maxConns. The caller holds p.mu.
func (p *pool) stats() sql.DBStats {
	stats := p.db.Stats()
	if stats.MaxOpenConnections > 1 { // The program may just have replaced the raised limit by a lower one.
		stats.MaxOpenConnections = max(stats.MaxOpenConnections-p.raised, 2)
	}
	return stats
}

// idleConns returns how many connections are open and unused, in the pool or in the *sql.DB.
func (p *pool) idleConns() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	idle := p.db.Stats().Idle + len(p.spares)
	if p.reserved != nil {
		idle++
	}
	return idle
}

// reserve makes the pool keep a connection, beginning with the next one that is put back. It raises the
// limit before the first request, because a new limit wakes nobody who already waits for a connection.
func (p *pool) reserve() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.holds++
	if p.holds == 1 {
		p.adjustLimit(1)
	}
}

// unreserve undoes one call of reserve. The last call restores the limit of the *sql.DB, and frees the reserved
// connection.
func (p *pool) unreserve() {
	p.mu.Lock()
	defer p.unlock()
	p.holds--
	if p.holds > 0 {
		return
	}
	p.adjustLimit(-1)
	if conn := p.reserved; conn != nil {
		p.reserved = nil
		p.keep(conn)
	}
}

// adjustLimit changes the connection limit of a shared *sql.DB by n. With 0, it only raises the limit again if
// the program has overwritten it. The caller holds p.mu.
func (p *pool) adjustLimit(n int) (changed bool) { return !p.private && raisedLimits.add(p.db, n) }

// get returns the reserved connection or the newest spare, or else waits for one. The caller must give it to put or giveBack.
func (p *pool) get(ctx context.Context) (*borrowedConn, error) {
	for {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		p.mu.Lock()
		conn := p.reserved
		p.reserved = nil
		isSpare := conn == nil && len(p.spares) > 0
		if isSpare {
			newest := len(p.spares) - 1
			conn = p.spares[newest]
			p.spares = slices.Delete(p.spares, newest, newest+1)
		}
		if conn == nil {
			return p.wait(ctx)
		}
		p.lastAttempt = time.Now()
		p.mu.Unlock()
		// Closing the *sql.DB leaves a borrowed connection open, but the request must fail all the same.
		if err := p.closedError(ctx); err != nil {
			p.giveBack(conn)
			return nil, err
		}
		if !isSpare || resetSession(ctx, conn.Conn) {
			return conn, nil
		}
		p.giveBack(conn)
	}
}

// wait queues a request, and returns when it has a connection or ctx has ended. The caller holds p.mu, which wait releases.
func (p *pool) wait(ctx context.Context) (*borrowedConn, error) {
	needsNoQueue := p.direct && p.stats().MaxOpenConnections == 0
	if needsNoQueue || p.ctx.Err() != nil {
		p.mu.Unlock()
		return p.borrowDirectly(ctx)
	}
	req := &connRequest{ctx: ctx, renewal: record.IsRenewal(ctx), done: make(chan struct{})}
	if req.renewal { // The newest attempt gains the longest lease, and makes older ones unnecessary.
		p.requests = slices.Insert(p.requests, 0, req)
	} else {
		p.requests = append(p.requests, req)
	}
	p.supply()
	p.mu.Unlock()

	select {
	case <-req.done:
	case <-ctx.Done():
		err := p.exhausted() // That says more than the error of ctx.
		if err == nil {
			err = fmt.Errorf("no connection to the database: %w", ctx.Err())
		}
		p.mu.Lock()
		p.serve(req, nil, err)
		p.mu.Unlock()
	}
	return req.conn, req.err
}

// borrowDirectly takes a connection from the *sql.DB, in the caller's goroutine and for the caller alone.
func (p *pool) borrowDirectly(ctx context.Context) (*borrowedConn, error) {
	conn, err := p.db.Conn(ctx)
	if err != nil {
		return nil, err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.borrowed++
	return &borrowedConn{Conn: conn, since: time.Now()}, nil
}

// serve ends a request with a connection or an error. It does nothing if the request has ended. The caller holds p.mu.
func (p *pool) serve(req *connRequest, conn *borrowedConn, err error) {
	if i := slices.Index(p.requests, req); i >= 0 {
		p.requests = slices.Delete(p.requests, i, i+1)
		req.conn = conn
		req.err = err
		close(req.done)
	}
}

// slowReply is the round trip from which the pool reserves a connection even of a *sql.DB without a limit.
const slowReply = 500 * time.Millisecond

// put takes back a connection on which a request has got its reply, after that time. renewal says that the request was one.
func (p *pool) put(conn *borrowedConn, took time.Duration, renewal bool) {
	p.mu.Lock()
	defer p.unlock()
	p.lastReply = time.Now()
	p.slow = !p.direct && took >= slowReply
	// If the program has set its own limit while locks are held, raise it again. A higher limit wakes
	// no query that already waits, so fetch a connection for that query.
	if p.holds > 0 && p.adjustLimit(0) && p.ctx.Err() == nil {
		p.startFetch(&fetch{req: &connRequest{ctx: p.ctx}})
	}
	// A renewal often reads and then writes. A further attempt that is logging in would take the connection in between, and
	// repeat the read. So the connection is reserved, and that attempt gets it at the next call of supply.
	attemptLogsIn := len(p.requests) > 0 && p.requests[0].renewal && p.requests[0].fetches > 0
	if renewal && attemptLogsIn && p.holds > 0 && p.reserved == nil {
		p.reserved = conn
		return
	}
	p.keep(conn)
}

// giveBack returns a connection to the *sql.DB, which checks whether it is broken. That may leave room for a fetch.
func (p *pool) giveBack(conn *borrowedConn) {
	conn.Close()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.borrowed--
	p.supply()
}

// drop gives up a connection. The connection stops counting at once, so that two callers cannot both give up the pool's
// last one. The caller holds p.mu, and must release it by unlock.
func (p *pool) drop(conn *borrowedConn) {
	p.borrowed--
	p.dropped = append(p.dropped, conn)
}

// unlock releases p.mu, and then gives back the dropped connections, because a driver may block while it closes one.
func (p *pool) unlock() {
	dropped := p.dropped
	p.dropped = nil
	p.mu.Unlock()
	for _, conn := range dropped {
		conn.Close()
		p.resupply()
	}
}

// keep hands a working connection to the first request, keeps it idle, or drops it. The caller holds p.mu, and must release it by unlock.
func (p *pool) keep(conn *borrowedConn) {
	limit := p.stats().MaxOpenConnections
	unwanted := len(p.requests) == 0
	switch {
	case !unwanted && p.goesBeforeProgram(p.requests[0], limit):
		p.serve(p.requests[0], conn, nil)
	case unwanted && p.needsReserved(limit):
		p.reserved = conn
	case unwanted && p.maySpare(conn, limit):
		p.addSpare(conn)
	default:
		p.drop(conn)
	}
}

// goesBeforeProgram reports whether a request gets a returned connection, for which the program's queries may wait too.
// limit is that of the *sql.DB. The caller holds p.mu.
func (p *pool) goesBeforeProgram(req *connRequest, limit int) bool {
	switch {
	case req.renewal, p.private, limit == 0:
		return true
	case limit == 1: // The program and the pool take turns.
		return false
	}
	// The request's own fetch will make up for the connection, or the pool would lose its last one.
	return req.fetches > 0 || p.borrowed == 1
}

// needsReserved reports whether the pool should have a connection for renewals, and has none that is idle. limit
// is that of the *sql.DB. The caller holds p.mu.
func (p *pool) needsReserved(limit int) bool {
	if p.holds == 0 || p.reserved != nil {
		return false
	}
	if limit == 0 { // A renewal can always connect, but a slow server leaves it no time for a ping or a login.
		return p.slow
	}
	return limit > 1 // A single connection cannot be spared.
}

// passingTime is how long a connection may take from one request of the pool, through the *sql.DB, to the next one.
const passingTime = 100 * time.Millisecond

// exhausted returns an error if other code of the program has the only connection of the *sql.DB. With any other limit,
// a fetch can make room for itself.
func (p *pool) exhausted() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	stats := p.stats()
	// The *sql.DB also counts a connection as in use during its login, and on its way from one request to the next.
	loggingIn := p.fetches > 0 && !p.foundFull
	mayBeOurs := p.private || p.borrowed > 0 || loggingIn || time.Since(p.lastReply) < passingTime
	if mayBeOurs || stats.MaxOpenConnections != 1 || !full(stats) {
		return nil
	}
	return &exhaustedError{p.db}
}

// An exhaustedError says that other code of the program has the only connection of a *sql.DB.
type exhaustedError struct{ db *sql.DB }

func (*exhaustedError) Error() string {
	return "no free connection: other code of this program is using the only one of the *sql.DB, or it is still being opened: " + ownDBRemedy
}

// WaitsFor reports whether conn is the only connection of the *sql.DB, so that whoever keeps conn waits
// for a lock in vain. Package gooselock calls it.
func (e *exhaustedError) WaitsFor(conn *sql.Conn) bool {
	if conn == nil || e.db.Stats().MaxOpenConnections != 1 {
		return false
	}
	owner := reflect.ValueOf(conn).Elem().FieldByName("db") // database/sql has no method for this.
	return owner.Kind() == reflect.Pointer && owner.Pointer() == reflect.ValueOf(e.db).Pointer()
}

// closedError returns an error if the program has closed the *sql.DB, which leaves borrowed connections
// open. A closed *sql.DB reports that before it checks the context.
func (p *pool) closedError(ctx context.Context) error {
	ended, cancel := context.WithCancel(ctx)
	cancel()
	conn, err := p.db.Conn(ended)
	if err == nil {
		return conn.Close()
	}
	if errors.Is(err, ended.Err()) {
		return nil
	}
	return err
}

func full(s sql.DBStats) bool { return s.MaxOpenConnections > 0 && s.InUse >= s.MaxOpenConnections }
