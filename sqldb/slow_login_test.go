package sqldb

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	lockdriver "github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/record"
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

// wantTimeouts sends n requests of 5 s. Each must fail, and match record.ErrSlow or not.
func wantTimeouts(t *testing.T, s *Store, n int, slow bool) {
	t.Helper()
	for i := range n {
		if err := execWithin(t.Context(), s, 5*time.Second); err == nil || errors.Is(err, record.ErrSlow) != slow {
			t.Fatalf("request %d returned %v; want a timeout that matches ErrSlow: %v", i+1, err, slow)
		}
	}
}

// The first login ends with its request. The second goes on, and a later request finds its connection.
func TestASlowLoginOutlastsItsRequest(t *testing.T) {
	for login, timeoutsBefore := range map[time.Duration]int{14 * time.Second: 3, 24 * time.Second: 5} {
		onEachPool(t, login, time.Millisecond, func(t *testing.T, _ *distantServer, s *Store) {
			wantTimeouts(t, s, timeoutsBefore, false)
			if s.MaxConns() == 1 { // The program's only connection is not spent on a login that may hang.
				wantTimeouts(t, s, 20, false)
				return
			}
			wantTimeouts(t, s, 1, true)
			if err := execWithin(t.Context(), s, 5*time.Second); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestASlowServerRepliesWithinTheTimeoutAfterErrSlow(t *testing.T) {
	onEachPool(t, 14*time.Second, 2*time.Second, func(t *testing.T, _ *distantServer, s *Store) {
		wantTimeouts(t, s, 3, false)
		loginWentOn := s.MaxConns() != 1
		wantTimeouts(t, s, 1, loginWentOn)
		if err := execWithin(t.Context(), s, 40*time.Second); err != nil {
			t.Error(err)
		}
	})
}

func TestADeadServerNeverGivesErrSlow(t *testing.T) {
	onEachPool(t, time.Millisecond, time.Millisecond, func(t *testing.T, server *distantServer, s *Store) {
		for range 2 { // It is dead from the start, and then dies after a reply.
			server.dead.Store(true)
			wantTimeouts(t, s, 20, false)
			server.dead.Store(false)
			if err := execWithin(t.Context(), s, 5*time.Second); err != nil {
				t.Fatalf("after the outage: %v", err)
			}
		}
	})
}

func TestErrSlowNeedsARecentSlowLogin(t *testing.T) {
	for name, c := range map[string]struct {
		login, pause time.Duration
		slow         bool
	}{
		"slow and recent": {slowReply, 3*time.Second - 1, true},
		"quick":           {slowReply - 1, 0, false},
		"too long ago":    {slowReply, 3 * time.Second, false},
	} {
		t.Run(name, func(t *testing.T) {
			onEachPool(t, c.login, 0, func(t *testing.T, server *distantServer, s *Store) {
				if err := execWithin(t.Context(), s, 5*time.Second); err != nil {
					t.Fatal(err)
				}
				time.Sleep(c.pause)
				server.dead.Store(true)
				wantTimeouts(t, s, 1, c.slow)
				wantTimeouts(t, s, 3, false)
			})
		})
	}
}

func TestACancelledRequestDoesNotGiveErrSlow(t *testing.T) {
	onEachPool(t, time.Second, time.Minute, func(t *testing.T, _ *distantServer, s *Store) {
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(2*time.Second, cancel)
		if err := execWithin(ctx, s, 5*time.Second); err == nil || errors.Is(err, record.ErrSlow) {
			t.Errorf("the request returned %v", err)
		}
	})
}
