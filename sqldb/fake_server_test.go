package sqldb

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	lockdriver "github.com/distlock/distlock-go/core/driver"
)

// A fakeServer is a driver.Connector whose logins and replies take time. It counts its connections.
type fakeServer struct {
	driver.Connector
	login    time.Duration // how long a login takes
	reply    time.Duration // how long a statement or a ping takes
	dead     atomic.Bool   // what begins meanwhile never gets a reply, as behind a firewall that drops packets
	restarts atomic.Int64  // each has closed all connections
	logins   atomic.Int64  // that have begun
	aborted  atomic.Int64  // logins that the client has given up

	mu   sync.Mutex
	open int // connections, including those that are logging in
	peak int // the most that were open at once
}

// deadServer returns a server that accepts connections, and replies to nothing until the test clears its field dead.
func deadServer() *fakeServer {
	server := new(fakeServer)
	server.dead.Store(true)
	return server
}

func (s *fakeServer) await(ctx context.Context, d time.Duration) error {
	if s.dead.Load() {
		<-ctx.Done()
		return ctx.Err()
	}
	return lockdriver.Sleep(ctx, d)
}

// count changes the number of connections by n, and returns that number and its maximum.
func (s *fakeServer) count(n int) (open, peak int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open += n
	s.peak = max(s.peak, s.open)
	return s.open, s.peak
}

// peakOpen returns the most connections that were open at once.
func (s *fakeServer) peakOpen() int {
	_, peak := s.count(0)
	return peak
}

// wantOpen checks the number of open connections, once all goroutines are blocked.
func (s *fakeServer) wantOpen(t *testing.T, when string, want int) {
	t.Helper()
	synctest.Wait()
	if open, _ := s.count(0); open != want {
		t.Errorf("%s, %d connections are open, want %d", when, open, want)
	}
}

func (s *fakeServer) Connect(ctx context.Context) (driver.Conn, error) {
	s.logins.Add(1)
	s.count(1)
	if err := s.await(ctx, s.login); err != nil {
		s.aborted.Add(1)
		s.count(-1)
		return nil, err
	}
	return &fakeConn{server: s, restarts: s.restarts.Load()}, nil
}

// A fakeConn breaks when a call is interrupted, as the connections of real drivers do.
type fakeConn struct {
	driver.Conn
	server   *fakeServer
	restarts int64 // of the server, at the login
	err      error
}

func (c *fakeConn) Close() error {
	c.server.count(-1)
	return nil
}

func (c *fakeConn) IsValid() bool { return c.err == nil }

// ResetSession finds that the server has closed the connection, as the driver of MySQL does.
func (c *fakeConn) ResetSession(context.Context) error {
	if c.restarts != c.server.restarts.Load() {
		return driver.ErrBadConn
	}
	return nil
}

func (c *fakeConn) Ping(ctx context.Context) error {
	if c.restarts != c.server.restarts.Load() {
		c.err = sql.ErrConnDone // Any error after which nothing is repeated.
	} else {
		c.err = c.server.await(ctx, c.server.reply)
	}
	return c.err
}

func (c *fakeConn) ExecContext(ctx context.Context, _ string, _ []driver.NamedValue) (driver.Result, error) {
	return driver.RowsAffected(0), c.Ping(ctx)
}

// QueryContext takes as long as a reply, and has no result.
func (c *fakeConn) QueryContext(ctx context.Context, _ string, _ []driver.NamedValue) (driver.Rows, error) {
	return nil, cmp.Or(c.Ping(ctx), sql.ErrNoRows)
}

// The limit of a test is that of the program's *sql.DB, or one of these.
const (
	noLimit          = 0  // the program has not called SetMaxOpenConns
	providerOwnsPool = -1 // the provider makes its own connections, as one of Open or a URL does
)

// requestTimeout is how long each request of these tests waits for its reply.
const requestTimeout = 5 * time.Second

// openStore returns the store of a provider, and its *sql.DB with that limit. The end of the test closes both.
func openStore(t *testing.T, server driver.Connector, limit int) (*Store, *sql.DB) {
	t.Helper()
	var p *Provider
	var err error
	if limit == providerOwnsPool {
		p, err = Open(t.Context(), server, PostgreSQL, nil)
	} else {
		db := sql.OpenDB(server)
		t.Cleanup(func() { db.Close() })
		db.SetMaxOpenConns(limit)
		p, err = New(db, PostgreSQL, nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Close() })
	return p.store, p.store.pool.db
}

// forEachConnLimit runs a test in virtual time, once for each limit of connections.
func forEachConnLimit(t *testing.T, limits []int, test func(t *testing.T, limit int)) {
	for _, limit := range limits {
		special := map[int]string{noLimit: "no limit", providerOwnsPool: "Open"}
		name := cmp.Or(special[limit], fmt.Sprint("limit ", limit))
		t.Run(name, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { test(t, limit) }) })
	}
}

// reserveConnForRenewals makes the store reserve a connection for renewals, as it does while a lock is held, until the end of the test.
func reserveConnForRenewals(t *testing.T, s *Store) {
	_ = s.Reserve() // It only warns of a limit of 1.
	t.Cleanup(s.Unreserve)
}

// execWithin sends a request of one statement.
func execWithin(ctx context.Context, s *Store, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	_, err := s.do(ctx, locating, func(c session) error { return c.execAll(ctx, "SELECT 1") })
	return err
}

// wantReply sends one request, which must succeed within requestTimeout.
func wantReply(t *testing.T, s *Store) {
	t.Helper()
	wantConcurrentReplies(t, s, 1)
}

// openConnection makes the store log in, by sending it a request.
func openConnection(t *testing.T, s *Store) {
	t.Helper()
	wantReply(t, s)
}

// wantConcurrentReplies sends n requests at once, each of which must succeed within requestTimeout.
func wantConcurrentReplies(t *testing.T, s *Store, n int) {
	t.Helper()
	var requests sync.WaitGroup
	for range n {
		requests.Go(func() {
			if err := execWithin(t.Context(), s, requestTimeout); err != nil {
				t.Error(err)
			}
		})
	}
	requests.Wait()
}

// wantTimeoutsInARow sends n requests in a row, each of which must fail, as it does after requestTimeout.
func wantTimeoutsInARow(t *testing.T, s *Store, n int) {
	t.Helper()
	for i := range n {
		if execWithin(t.Context(), s, requestTimeout) == nil {
			t.Fatalf("request %d has succeeded", i+1)
		}
	}
}

// programTakesConns takes n connections until the end of the test, as other code of the program does.
func programTakesConns(t *testing.T, db *sql.DB, n int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), requestTimeout)
	defer cancel()
	for range n {
		conn, err := db.Conn(ctx)
		if err != nil {
			t.Fatalf("the program gets no connection: %v", err)
		}
		t.Cleanup(func() { conn.Close() })
	}
}
