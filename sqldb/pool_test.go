package sqldb

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// A slowConnector takes a second for each connection. Its connections can only be closed.
type slowConnector struct{ driver.Connector }

type closableConn struct{ driver.Conn }

func (closableConn) Close() error { return nil }

func (slowConnector) Connect(context.Context) (driver.Conn, error) {
	time.Sleep(time.Second)
	return closableConn{}, nil
}

// A try behind a slow waiter fails with that waiter's reason, so the pool must not blame the program for its own use.
func TestOnlyOtherCodeExhaustsThePool(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := sql.OpenDB(slowConnector{})
		defer db.Close()
		db.SetMaxOpenConns(1)
		p := &pool{db: db}
		time.AfterFunc(time.Second/2, func() {
			if err := p.exhausted(); err != nil {
				t.Errorf("while the pool connects: %v", err)
			}
		})
		conn, err := p.get(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		p.put(conn, true)

		uncounted, err := db.Conn(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer uncounted.Close()
		if err := p.exhausted(); err != nil {
			t.Errorf("while the connection may be passing to the next request: %v", err)
		}
		time.Sleep(passingTime)
		if p.exhausted() == nil {
			t.Error("other code keeps the only connection, and the pool does not say so")
		}
	})
}

// A connectFunc is a driver.Connector.
type connectFunc func() (driver.Conn, error)

func (f connectFunc) Connect(context.Context) (driver.Conn, error) { return f() }
func (connectFunc) Driver() driver.Driver                          { return nil }

// Requests that begin together share the one connection that the program has left.
func TestNoRequestWaitsBesideTheReservedConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := sql.OpenDB(connectFunc(func() (driver.Conn, error) { return closableConn{}, nil }))
		defer db.Close()
		db.SetMaxOpenConns(2)
		for range 2 {
			conn, err := db.Conn(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
		}
		p := &pool{db: db}
		for i := 0; i < 5000 && !t.Failed(); i++ {
			p.reserve()
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			var requests sync.WaitGroup
			for range 4 {
				requests.Go(func() {
					if conn, err := p.get(ctx); err != nil {
						t.Error(err)
					} else {
						p.put(conn, true)
					}
				})
			}
			requests.Wait()
			cancel()
			p.unreserve()
		}
	})
}

// A slowLogin takes 100 ms for each connection, and counts those that it has to give up.
type slowLogin struct {
	driver.Connector
	aborted atomic.Int64
}

func (l *slowLogin) Connect(ctx context.Context) (driver.Conn, error) {
	select {
	case <-time.After(100 * time.Millisecond):
		return closableConn{}, nil
	case <-ctx.Done():
		l.aborted.Add(1)
		return nil, ctx.Err()
	}
}

// A request that opens the last connection finishes that, even if another connection becomes free first.
func TestABurstAbortsNoLogin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		logins := new(slowLogin)
		db := sql.OpenDB(logins)
		defer db.Close()
		db.SetMaxOpenConns(2)
		p := &pool{db: db}
		p.reserve()
		defer p.unreserve()
		var requests sync.WaitGroup
		for range 3 {
			requests.Go(func() {
				if conn, err := p.get(t.Context()); err != nil {
					t.Error(err)
				} else {
					p.put(conn, true)
				}
			})
			time.Sleep(30 * time.Millisecond)
		}
		requests.Wait()
		if n := logins.aborted.Load(); n > 0 {
			t.Errorf("%d logins were aborted", n)
		}
	})
}

func TestPoolWithoutALimitReservesOnlyWhileTheServerIsSlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := sql.OpenDB(slowConnector{})
		defer db.Close()
		p := &pool{db: db, remote: true, prober: prober{db: db}}
		p.reserve()
		for _, took := range []time.Duration{time.Millisecond, time.Second, time.Millisecond} {
			conn, err := p.get(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			p.noteReply(took)
			p.put(conn, true)
			if reserved := db.Stats().InUse == 1; reserved != (took == time.Second) {
				t.Errorf("after a reply in %v, a connection is reserved: %v", took, reserved)
			}
		}
	})
}
