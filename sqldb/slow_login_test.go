package sqldb

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	lockdriver "github.com/distlock/distlock-go/core/driver"
)

// A distantServer is a driver.Connector whose logins and replies take time.
type distantServer struct {
	driver.Connector
	login, reply time.Duration
	dead         atomic.Bool // it replies to nothing
}

func (s *distantServer) await(ctx context.Context, d time.Duration) error {
	if s.dead.Load() {
		<-ctx.Done()
		return ctx.Err()
	}
	return lockdriver.Sleep(ctx, d)
}

func (s *distantServer) Connect(ctx context.Context) (driver.Conn, error) {
	if err := s.await(ctx, s.login); err != nil {
		return nil, err
	}
	return &distantConn{server: s}, nil
}

// A distantConn breaks when a call is interrupted, as the connections of real drivers do.
type distantConn struct {
	closableConn
	server *distantServer
	err    error
}

func (c *distantConn) IsValid() bool { return c.err == nil }

func (c *distantConn) Ping(ctx context.Context) error {
	c.err = c.server.await(ctx, c.server.reply)
	return c.err
}

func (c *distantConn) ExecContext(ctx context.Context, _ string, _ []driver.NamedValue) (driver.Result, error) {
	return driver.RowsAffected(0), c.Ping(ctx)
}

// QueryContext takes as long as a reply, and has no result.
func (c *distantConn) QueryContext(ctx context.Context, _ string, _ []driver.NamedValue) (driver.Rows, error) {
	return nil, cmp.Or(c.Ping(ctx), sql.ErrNoRows)
}

// onEachPool runs a test on each kind of pool, with a connection reserved as during an acquire.
func onEachPool(t *testing.T, login, reply time.Duration, test func(*testing.T, *distantServer, *Store)) {
	const own = -1
	for name, limit := range map[string]int{"Open": own, "no limit": 0, "limit 1": 1, "limit 2": 2, "limit 4": 4} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := &distantServer{login: login, reply: reply}
				var p *Provider
				var err error
				if limit == own {
					p, err = Open(t.Context(), server, PostgreSQL, nil)
				} else {
					db := sql.OpenDB(server)
					defer db.Close()
					db.SetMaxOpenConns(limit)
					p, err = New(db, PostgreSQL, nil)
				}
				if err != nil {
					t.Fatal(err)
				}
				defer p.Close()
				if err := p.store.Reserve(); err != nil && limit != 1 {
					t.Fatal(err)
				}
				defer p.store.Unreserve()
				test(t, server, p.store)
			})
		})
	}
}

// execWithin sends a request of one statement.
func execWithin(ctx context.Context, s *Store, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	_, err := s.do(ctx, locating, func(c session) error { return c.execAll(ctx, "SELECT 1") })
	return err
}

// wantTimeouts sends n requests of 5 s, each of which must fail.
func wantTimeouts(t *testing.T, s *Store, n int) {
	t.Helper()
	for i := range n {
		if execWithin(t.Context(), s, 5*time.Second) == nil {
			t.Fatalf("request %d has succeeded", i+1)
		}
	}
}

// The first login ends with its request. The second goes on, and a later request finds its connection.
func TestASlowLoginOutlastsItsRequest(t *testing.T) {
	for login, timeouts := range map[time.Duration]int{14 * time.Second: 4, 24 * time.Second: 6} {
		onEachPool(t, login, 3*time.Second, func(t *testing.T, _ *distantServer, s *Store) {
			wantTimeouts(t, s, timeouts)
			if s.MaxConns() == 1 { // The program's only connection is not spent on a login that may hang.
				wantTimeouts(t, s, 20)
			} else if err := execWithin(t.Context(), s, 5*time.Second); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestACrowdOfRequestsGetsASlowLoginThrough(t *testing.T) {
	onEachPool(t, 14*time.Second, time.Second, func(t *testing.T, _ *distantServer, s *Store) {
		var crowd sync.WaitGroup
		var served atomic.Bool
		for range s.MaxConns() - 1 {
			time.Sleep(10 * time.Millisecond)
			crowd.Go(func() {
				for range 6 {
					if execWithin(t.Context(), s, 5*time.Second) == nil {
						served.Store(true)
					}
				}
			})
		}
		crowd.Wait()
		if s.pool.maxConns() > 1 && !served.Load() {
			t.Error("no request has got a connection")
		}
	})
}

func TestALoginToADeadServerDoesNotDelayRecovery(t *testing.T) {
	onEachPool(t, time.Millisecond, time.Millisecond, func(t *testing.T, server *distantServer, s *Store) {
		for range 2 { // It is dead from the start, and then dies after a reply.
			server.dead.Store(true)
			wantTimeouts(t, s, 20)
			server.dead.Store(false)
			if err := execWithin(t.Context(), s, 5*time.Second); err != nil {
				t.Fatalf("after the outage: %v", err)
			}
		}
	})
}

func TestAHangingLoginLeavesRoomForRenewals(t *testing.T) {
	onEachPool(t, 0, 0, func(t *testing.T, server *distantServer, s *Store) {
		usual := s.MaxConns()
		server.dead.Store(true)
		wantTimeouts(t, s, 2)
		if spare := usual - s.MaxConns(); usual == ownConns && spare < 3 {
			t.Errorf("%d connections are left for the login and for further attempts of a renewal", spare)
		}
		time.Sleep(time.Minute)
		if n := s.MaxConns(); n != usual {
			t.Errorf("after the login, requests may use %d of %d connections", n, usual)
		}
	})
}

// sharedStore returns a store on a *sql.DB of four connections.
func sharedStore(t *testing.T, server driver.Connector) (*sql.DB, *Store) {
	t.Helper()
	db := sql.OpenDB(server)
	db.SetMaxOpenConns(4)
	p, err := New(db, PostgreSQL, &Options{CloseDB: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Close() })
	return db, p.store
}

// borrowConn takes a connection as a request does. The caller must put it back.
func borrowConn(t *testing.T, s *Store) *sql.Conn {
	t.Helper()
	conn, err := s.pool.get(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return conn
}

// A server can reply quickly and log in slowly, as when it looks up its clients' names.
func TestQuickRepliesDoNotAbortASlowLogin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, s := sharedStore(t, &distantServer{login: 6 * time.Second})
		conn := borrowConn(t, s)
		wantTimeouts(t, s, 1)
		s.pool.put(conn, true)
		if err := execWithin(t.Context(), s, time.Second); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Second)
		if n := db.Stats().Idle; n != 2 {
			t.Errorf("the pool has %d idle connections, want 2", n)
		}
	})
}

func TestAFullPoolDoesNotAbortItsFirstSlowLogin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, s := sharedStore(t, &distantServer{login: 8 * time.Second})
		wantTimeouts(t, s, 2) // The second login goes on in the background.
		db.SetMaxOpenConns(1)
		if err := execWithin(t.Context(), s, 5*time.Second); err != nil {
			t.Error(err)
		}
	})
}

// An uninterruptible server ignores the context of a login, as lib/pq does.
type uninterruptible struct{ *distantServer }

func (s uninterruptible) Connect(ctx context.Context) (driver.Conn, error) {
	return s.distantServer.Connect(context.WithoutCancel(ctx))
}

func TestALoginThatCannotBeAbortedDelaysOnlyOneRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, s := sharedStore(t, uninterruptible{&distantServer{login: time.Minute}})
		if err := s.Reserve(); err != nil {
			t.Fatal(err)
		}
		defer s.Unreserve()
		conn := borrowConn(t, s)
		wantTimeouts(t, s, 1)
		s.pool.put(conn, true)
		for !full(db.Stats()) {
			go db.PingContext(t.Context())
			synctest.Wait()
		}
		began := time.Now()
		for range 10 {
			if err := execWithin(t.Context(), s, time.Second); err != nil {
				t.Fatal(err)
			}
		}
		if took := time.Since(began); took > passingTime {
			t.Errorf("ten requests on the reserved connection took %v", took)
		}
		time.Sleep(2 * time.Minute) // The logins end.
	})
}

// The server turns slow just before the check.
func TestACheckOfTheAddressLeavesASlowConnectionOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := new(distantServer)
		p, err := Open(t.Context(), server, MySQL, nil)
		if err != nil {
			t.Fatal(err)
		}
		defer p.Close()
		if err := p.store.Reserve(); err != nil {
			t.Fatal(err)
		}
		defer p.store.Unreserve()
		if err := execWithin(t.Context(), p.store, time.Second); err != nil {
			t.Fatal(err)
		}
		server.reply = 2 * time.Second
		server.login = 4 * time.Second
		_, _ = p.store.address.Follow(t.Context()) // This server answers no query.
		if err := execWithin(t.Context(), p.store, server.login); err != nil {
			t.Errorf("a request with no time for a login: %v", err)
		}
	})
}
