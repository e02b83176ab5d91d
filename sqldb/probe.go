package sqldb

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// probeAfterIdle is how long the store must have been idle before it probes its next connection. With the
	// default lease, holders and waiters send a request every 5 s, and so never probe.
	probeAfterIdle = 6 * time.Second

	loginTimeout   = 15 * time.Second       // for a login that outlasts its request
	probeSlowAfter = 200 * time.Millisecond // after which further connections are tried
	probeTimeout   = 5 * time.Second        // after which a connection counts as dead, unless its request has longer
)

// A prober finds a live connection of a *sql.DB whose idle connections a balancer may have dropped silently.
type prober struct {
	db      *sql.DB
	ctx     context.Context // ends when the store is closed
	cancel  context.CancelFunc
	running sync.WaitGroup
	logins  loginSet // in progress in the background

	loginTimedOut atomic.Bool               // the last login has run out of time
	lateLoginAt   atomic.Pointer[time.Time] // when a login last succeeded after its request had given up, or nil
}

// close cancels the pings that are still in flight, and waits for them.
func (p *prober) close() {
	p.cancel()
	p.running.Wait()
}

// liveConn returns a connection that has replied to a ping, or nil if all pings have failed or ctx has ended.
//
// It pings one connection. If that is slow, it pings all other idle connections and one more: database/sql
// opens a new connection only when none is idle. The first reply wins. The other pings continue, so a
// connection that is only slow returns to the *sql.DB unharmed. Only if the *sql.DB has no room for a new
// connection is the first one closed early.
func (p *prober) liveConn(ctx context.Context) *sql.Conn {
	results := make(chan *sql.Conn)
	done := make(chan struct{})
	defer close(done)
	deadline, _ := ctx.Deadline()
	cancelFirst := p.ping(max(probeTimeout, time.Until(deadline)), results, done)
	slow := time.NewTicker(probeSlowAfter)
	defer slow.Stop()
	inFlight := 1
	pingedOthers := false
	for inFlight > 0 {
		select {
		case conn := <-results:
			if conn != nil {
				return conn
			}
			inFlight--
		case <-slow.C:
			if !pingedOthers {
				pingedOthers = true
				for range p.db.Stats().Idle + 1 {
					inFlight++
					p.ping(probeTimeout, results, done)
				}
			} else if full(p.db.Stats()) {
				cancelFirst()
			}
		case <-ctx.Done():
			return nil
		}
	}
	return nil
}

// ping takes a connection and pings it, in the background. It sends the connection to results, or nil after
// an error. Once done is closed, it returns the connection to the *sql.DB instead.
func (p *prober) ping(timeout time.Duration, results chan<- *sql.Conn, done <-chan struct{}) context.CancelFunc {
	ctx, cancel := context.WithTimeout(p.ctx, timeout)
	p.running.Go(func() {
		defer cancel()
		conn, err := p.db.Conn(ctx)
		if err == nil && conn.PingContext(ctx) != nil {
			discardConn(conn)
			conn = nil
		}
		select {
		case results <- conn:
		case <-done:
			if conn != nil {
				conn.Close()
			}
		}
	})
	return cancel
}

// connect gets a connection of a *sql.DB that is not full, and records whether the login has timed out.
func (p *prober) connect(ctx context.Context) (*sql.Conn, error) {
	conn, err := p.db.Conn(ctx)
	p.loginTimedOut.Store(err != nil && errors.Is(cmp.Or(ctx.Err(), err), context.DeadlineExceeded))
	return conn, err
}

// hasFreshConn reports whether a login has just left its connection in the *sql.DB, which hands the newest out first.
func (p *prober) hasFreshConn() bool {
	at := p.lateLoginAt.Load()
	return at != nil && time.Since(*at) < probeAfterIdle
}

// connectInBackground gets a connection of the *sql.DB, and waits for it until waiting ends. The login goes on
// after that, because MySQL blocks a host after too many aborted logins, and its connection stays in the *sql.DB.
// The login has the context values of request, and may take timeout, but at least loginTimeout, unless the pool
// aborts it as hung.
func (p *prober) connectInBackground(request, waiting context.Context, timeout time.Duration) (*sql.Conn, error) {
	type result struct {
		conn *sql.Conn
		err  error
	}
	if waiting.Err() != nil {
		return nil, waiting.Err()
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(request), max(timeout, loginTimeout))
	login := p.logins.add(cancel)
	results := make(chan result)
	p.running.Go(func() {
		defer p.logins.remove(login)
		defer cancel()
		stop := context.AfterFunc(p.ctx, cancel) // Closing the store does abort the login.
		defer stop()
		conn, err := p.connect(ctx)
		if aborted := errors.Is(err, context.Canceled) && p.ctx.Err() == nil; aborted {
			err = context.DeadlineExceeded // The caller has cancelled nothing.
		}
		select {
		case results <- result{conn, err}:
		case <-waiting.Done():
			if conn != nil {
				p.lateLoginAt.Store(new(time.Now()))
				conn.Close()
			}
		}
	})
	select {
	case r := <-results:
		return r.conn, r.err
	case <-waiting.Done():
		return nil, waiting.Err()
	}
}

// addConn takes a connection and returns it, in the background. After a limit was raised, that serves a
// query that has been waiting since before.
func (p *prober) addConn() {
	done := make(chan struct{})
	close(done)
	p.ping(probeTimeout, nil, done)
}
