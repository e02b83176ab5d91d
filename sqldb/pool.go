package sqldb

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock-go/core/record"
)

// A pool borrows connections from a *sql.DB, which the program may use too. While anything is held
// it reserves one connection, so that a renewal never waits for the program's own queries. That
// connection does not come out of the program's share: the limit of the *sql.DB is one higher meanwhile.
//
// Every request may use the reserved connection. Otherwise a program that holds all the others, as a
// migration tool on a small pool does, could not even release its lock.
type pool struct {
	db      *sql.DB
	remote  bool // the connections go over a network
	private bool // the program has no access to db, so its limit stays
	prober  prober
	replied atomic.Bool // the server has replied to a request
	slow    atomic.Bool // the last reply of a remote server took slowReply or more

	mu       sync.Mutex
	holds    int            // calls of reserve that were not undone
	borrowed int            // connections that get has returned, and the reserved one
	reserved *sql.Conn      // idle, or nil
	requests []*connRequest // that have no connection yet, oldest first
	lastUsed time.Time      // when a connection last served a request
}

// A connRequest is a call of get that asks the *sql.DB for a connection.
type connRequest struct {
	renewal   bool
	blocked   bool               // the *sql.DB was full, so the request waits; otherwise it connects or pings
	impatient bool               // a renewal that logs in, but takes any connection that becomes free first
	growsPool bool               // its login goes on even if the request gives up
	began     time.Time          // when the request has checked whether the *sql.DB is full
	conn      *sql.Conn          // the connection that another request has handed over, or nil
	cancel    context.CancelFunc // ends the wait for the *sql.DB
}

const ownDBRemedy = "give the locks a *sql.DB of their own and set Options.CloseDB, or raise SetMaxOpenConns above what the program uses at a time"

var errNoSpare = errors.New("the *sql.DB has only one connection, so none can be kept for renewals, and a hold is lost " +
	"if other code keeps that connection busy for most of a lease: " + ownDBRemedy)

var errStillConnecting = errors.New("no free connection: all of them are still being opened or tested; check that the server accepts logins")

func (p *pool) maxConns() int { return p.db.Stats().MaxOpenConnections }

// usableConns returns how many connections the requests may count on. While a login hangs in the background, a quarter
// is left for such logins and for the attempts of renewals. Otherwise the *sql.DB fills up in an outage. It then opens
// its connections one at a time, and a renewal waits behind a login to the dead server.
func (p *pool) usableConns() int {
	limit := p.maxConns()
	if !p.prober.logins.isEmpty() {
		return limit - limit/4
	}
	return limit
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

// unreserve undoes one call of reserve. The last call restores the limit of the *sql.DB, and gives the reserved
// connection back.
func (p *pool) unreserve() {
	p.mu.Lock()
	var conn *sql.Conn
	p.holds--
	if p.holds == 0 {
		p.adjustLimit(-1)
		conn = p.reserved
		p.reserved = nil
		if conn != nil {
			p.borrowed--
		}
	}
	p.mu.Unlock()
	if conn != nil {
		conn.Close()
	}
}

// adjustLimit changes the connection limit of a shared *sql.DB by n. With 0, it only raises the limit again if
// the program has overwritten it. The caller holds p.mu.
func (p *pool) adjustLimit(n int) (changed bool) { return !p.private && raisedLimits.add(p.db, n) }

// get returns the reserved connection if that is idle, and otherwise one from the *sql.DB or from a request that
// ends meanwhile. The caller must give the connection to put.
func (p *pool) get(ctx context.Context) (*sql.Conn, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	p.makeRoom()
	p.mu.Lock()
	stats := p.awaitSettledRoom()
	if conn := p.reserved; conn != nil {
		p.reserved = nil
		p.mu.Unlock()
		// Closing the *sql.DB leaves the reserved connection open, but the request must fail all the same.
		if err := p.closed(ctx); err != nil {
			p.drop(conn)
			return nil, err
		}
		return conn, nil
	}

	// Join the queue. If another request hands its connection to this one, it cancels the context waiting.
	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	req := &connRequest{renewal: record.IsRenewal(ctx), blocked: full(stats), began: time.Now(), cancel: cancel}
	mayBeatLogin := p.remote && p.borrowed > 0 // A borrowed connection may come back before a new one is open.
	// A renewal is urgent, so it takes whichever comes first: a new connection or a returned one.
	req.impatient = req.renewal && !req.blocked && mayBeatLogin
	p.requests = append(p.requests, req)
	idleMayBeDead := p.remote && stats.Idle > 0 && time.Since(p.lastUsed) > probeAfterIdle && !p.prober.hasFreshConn()
	req.growsPool = !req.blocked && p.shouldGrow(stats)
	p.mu.Unlock()

	if idleMayBeDead {
		if conn := p.prober.liveConn(waiting); conn != nil {
			return p.finish(ctx, req, conn, nil)
		}
	}
	deadline, _ := ctx.Deadline()
	var conn *sql.Conn
	var err error
	switch {
	case req.blocked || !p.remote:
		conn, err = p.db.Conn(waiting)
	case req.impatient:
		conn, err = p.prober.connectInBackground(ctx, waiting, time.Until(deadline))
	case req.growsPool:
		conn, err = p.prober.connectInBackground(ctx, waiting, requestsPerLogin*max(time.Until(deadline), 0))
	default:
		conn, err = p.prober.connect(waiting)
	}
	return p.finish(ctx, req, conn, err)
}

// makeRoom aborts the hung logins if the *sql.DB is full. In an outage, those of earlier attempts would otherwise keep
// out the renewal that finds the server back. Other requests should not queue in the *sql.DB either, because it logs in
// for them one at a time, and without a deadline. Until the server has replied, its logins may just be slow.
func (p *pool) makeRoom() {
	knownToBeQuick := p.replied.Load() && !p.slow.Load()
	if !knownToBeQuick || !full(p.db.Stats()) {
		return
	}
	if ended := p.prober.logins.abortHung(); ended != nil {
		select {
		case <-ended:
		case <-time.After(passingTime): // lib/pq ignores the context while it logs in.
		}
	}
}

// requestsPerLogin is how many timeouts of a request a login may take. With TLS and SCRAM it has seven round trips.
const requestsPerLogin = 5

// shouldGrow reports whether the next login should go on even if its request gives up. A login to a slow server
// may take longer than any request. One at a time goes on, or the pool would never grow. But a login to a dead server
// takes up its place in the pool for as long, so that place must not be needed for renewals. The caller holds p.mu.
func (p *pool) shouldGrow(stats sql.DBStats) bool {
	// A request that was chosen may not have begun its login yet.
	chosen := slices.ContainsFunc(p.requests, func(req *connRequest) bool { return req.growsPool })
	if chosen || stats.Idle > 0 || !p.prober.logins.isEmpty() {
		return false
	}
	inUse := stats.InUse
	if p.prober.loginTimedOut.Load() {
		if !slices.ContainsFunc(p.requests, func(req *connRequest) bool { return req.renewal }) {
			inUse = p.borrowed // The other logins will time out too, and leave their places.
		}
	} else if p.borrowed == 0 {
		return false // The first login ends with its request, so that the driver says where it was stuck.
	}
	return stats.MaxOpenConnections == 0 || inUse < stats.MaxOpenConnections/2
}

// settlingTime is how long the statistics of the *sql.DB may lack a request that has found room in it.
const settlingTime = 5 * time.Millisecond

// awaitSettledRoom returns the statistics of the *sql.DB, once they reliably say whether it is full. The caller
// holds p.mu, which is released meanwhile.
//
// A request that has just begun may not be counted in the statistics yet. If it takes the last connection, the
// caller would see room and yet have to wait. Only requests that saw a full *sql.DB are marked as blocked, and
// are handed connections; doing that for all would abort their logins. So the caller could wait even while the
// reserved connection is idle.
func (p *pool) awaitSettledRoom() sql.DBStats {
	for {
		stats := p.db.Stats()
		expected := stats // as they would be if each recent request took one more connection
		for _, req := range p.requests {
			if !req.blocked && time.Since(req.began) < settlingTime {
				expected.InUse++
			}
		}
		if p.reserved != nil || full(stats) == full(expected) {
			return stats
		}
		p.mu.Unlock()
		const pollInterval = settlingTime / 50
		time.Sleep(pollInterval)
		p.mu.Lock()
	}
}

// finish removes a request from the queue, and returns its connection. conn and err are what the *sql.DB has
// returned; a connection that another request has handed over meanwhile takes precedence.
func (p *pool) finish(ctx context.Context, req *connRequest, conn *sql.Conn, err error) (*sql.Conn, error) {
	p.mu.Lock()
	p.requests = slices.DeleteFunc(p.requests, func(other *connRequest) bool { return other == req })
	if conn != nil {
		p.borrowed++
	}
	p.mu.Unlock()
	if req.conn != nil {
		if conn != nil { // The request has got two.
			const reusable = true
			p.put(conn, reusable)
		}
		return req.conn, nil
	}
	gaveUpOnFullDB := err != nil && ctx.Err() != nil && req.blocked
	if !gaveUpOnFullDB {
		return conn, err
	}
	if reason := p.exhausted(); reason != nil { // That says more than the error of ctx.
		return nil, reason
	}
	return nil, err
}

// slowReply is the round trip from which the pool reserves a connection even of a *sql.DB without a limit.
const slowReply = 500 * time.Millisecond

// noteReply records how long a request has taken on its connection.
func (p *pool) noteReply(took time.Duration) {
	p.slow.Store(p.remote && took >= slowReply)
	p.replied.Store(true)
}

// put takes back a connection that get returned. A connection that may be broken is not reusable,
// and goes back to the *sql.DB, which checks it.
func (p *pool) put(conn *sql.Conn, reusable bool) {
	limit := p.maxConns()
	p.mu.Lock()
	if reusable {
		p.lastUsed = time.Now()
	}
	if p.holds > 0 {
		// While locks are held, the connection limit is raised by one. If the program has set its own limit
		// since, raise it again. A higher limit wakes no query that already waits, so add a connection for it.
		if raisedAgain := p.adjustLimit(0); raisedAgain {
			p.prober.addConn()
		}
	}
	kept := reusable && p.keep(conn, limit)
	if !kept {
		p.borrowed--
	}
	p.mu.Unlock()
	if !kept {
		conn.Close()
	}
}

// drop is put for a connection that is not reusable.
func (p *pool) drop(conn *sql.Conn) { p.put(conn, false) }

// keep hands a free connection to a waiting request, or reserves it for renewals. It reports false if the
// connection should go back to the *sql.DB instead, where the program's own queries may wait. A renewal always
// goes before those; another request does so only if the pool would otherwise lose its last connection. limit is
// the connection limit of the *sql.DB. The caller holds p.mu.
func (p *pool) keep(conn *sql.Conn, limit int) bool {
	renewal := slices.IndexFunc(p.requests, func(req *connRequest) bool { return req.blocked && req.renewal })
	if renewal >= 0 {
		p.handOver(conn, renewal)
		return true
	}
	if !p.needsReserved(limit) {
		return false
	}
	oldestWaiter := slices.IndexFunc(p.requests, func(req *connRequest) bool { return req.blocked })
	if oldestWaiter < 0 {
		p.reserved = conn
		return true
	}
	if p.borrowed > 1 { // This is not the pool's last connection.
		return false
	}
	p.handOver(conn, oldestWaiter)
	return true
}

// needsReserved reports whether the pool should have a connection for renewals, and has none that is idle. limit
// is that of the *sql.DB. The caller holds p.mu.
func (p *pool) needsReserved(limit int) bool {
	if p.holds == 0 || p.reserved != nil {
		return false
	}
	if limit == 0 { // A renewal can always connect, but a slow server leaves it no time for a ping or a login.
		return p.slow.Load()
	}
	return limit > 1 // A single connection cannot be spared.
}

// offerToRenewal hands a working connection to a renewal that is still logging in, which takes a slow server or a busy
// process several round trips. It reports whether there was such a renewal; otherwise the caller must call put.
func (p *pool) offerToRenewal(conn *sql.Conn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	next := slices.IndexFunc(p.requests, func(req *connRequest) bool { return req.impatient })
	if next >= 0 {
		p.handOver(conn, next)
	}
	return next >= 0
}

// handOver ends the request with that index. The caller holds p.mu.
func (p *pool) handOver(conn *sql.Conn, index int) {
	req := p.requests[index]
	p.requests = slices.Delete(p.requests, index, index+1)
	req.conn = conn
	req.cancel()
}

// passingTime is how long a connection may take from one request of the pool, through the *sql.DB, to the next one.
const passingTime = 100 * time.Millisecond

// exhausted returns an error if other code of the program has all connections. The *sql.DB also counts a connection
// as in use while it is on its way to a request of the pool, or back from one.
func (p *pool) exhausted() error {
	stats := p.db.Stats()
	p.mu.Lock()
	defer p.mu.Unlock()
	connecting := slices.ContainsFunc(p.requests, func(req *connRequest) bool { return !req.blocked })
	mayBeOurs := p.borrowed > 0 || connecting || time.Since(p.lastUsed) < passingTime
	if mayBeOurs || !full(stats) {
		return nil
	}
	if p.private { // There is no other code to blame.
		return errStillConnecting
	}
	return &exhaustedError{p.db, stats.InUse}
}

// An exhaustedError says that other code of the program has all connections of a *sql.DB. The statistics of a *sql.DB
// do not distinguish those from the connections that it opens in the background.
type exhaustedError struct {
	db    *sql.DB
	inUse int
}

func (e *exhaustedError) Error() string {
	return fmt.Sprintf("no free connection: other code of this program is using all of the *sql.DB (%d), or they are still being opened: %s", e.inUse, ownDBRemedy)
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

// closed returns an error if the program has closed the *sql.DB, which leaves the reserved connection
// open. A closed *sql.DB reports that before it checks the context.
func (p *pool) closed(ctx context.Context) error {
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
