package sqldb

import (
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// burst is how many requests these tests send at once. A *sql.DB keeps only two idle connections.
const burst = 6

// afterBurst returns a server that has replied to a burst of requests, each on its own connection, and the store.
func afterBurst(t *testing.T, limit int) (*fakeServer, *Store) {
	t.Helper()
	server := &fakeServer{login: time.Millisecond, reply: 10 * time.Millisecond}
	s, _ := openStore(t, server, limit)
	sendBurst(t, s, burst)
	return server, s
}

// sendBurst is wantReplies for requests that overlap, but end one after another. Requests that end at the same instant
// may all find the *sql.DB without an idle connection, so chance would decide how many spares they leave.
func sendBurst(t *testing.T, s *Store, n int) {
	var requests sync.WaitGroup
	for range n {
		requests.Go(func() { wantReplies(t, s, 1) })
		time.Sleep(time.Microsecond)
	}
	requests.Wait()
}

func poolsWithSpares() map[string]int { return map[string]int{"Open": ownPool, "no limit": 0} }

func TestConnectionsAreReusedAndThenClosed(t *testing.T) {
	onPools(t, poolsWithSpares(), func(t *testing.T, limit int) {
		server, s := afterBurst(t, limit)
		for range 5 {
			time.Sleep(time.Second)
			sendBurst(t, s, burst)
		}
		if n := server.logins.Load(); n != burst {
			t.Errorf("%d logins, want %d", n, burst)
		}
		time.Sleep(time.Second)
		sendBurst(t, s, 3)
		time.Sleep(time.Second)
		server.wantOpen(t, "2 s after the last burst", 3+2) // the three that were used since, and two in the *sql.DB
		time.Sleep(time.Second)
		server.wantOpen(t, "2 s after the last request", 2)
	})
}

func TestALimitedPoolGetsItsConnectionsBackAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := afterBurst(t, 2*burst)
		if n := s.pool.db.Stats().InUse; n != 0 {
			t.Errorf("the pool keeps %d connections", n)
		}
	})
}

func TestCloseGivesTheSparesBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := afterBurst(t, 0)
		time.AfterFunc(time.Millisecond, func() { s.Close() })
		wantReplies(t, s, 1) // Its connection comes back after Close.
		if n := s.pool.db.Stats().InUse; n != 0 {
			t.Errorf("the pool keeps %d connections", n)
		}
	})
}

func TestAFailoverClosesTheSpares(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, s := afterBurst(t, ownPool)
		conn := s.pool.spares[0].conn
		s.address.conns.update(connKey(conn.Conn), func(known *connState) { known.server = "former" })
		s.address.LeaveOthers("new")
		server.wantOpen(t, "after the failover", 0)
	})
}

func TestARestartFailsNoRequestOnASpare(t *testing.T) {
	onPools(t, poolsWithSpares(), func(t *testing.T, limit int) {
		server, s := afterBurst(t, limit)
		server.restarts.Add(1)
		wantReplies(t, s, 1)
	})
}

// The program's SetConnMaxLifetime is what makes it leave a former primary.
func TestASpareInSteadyUseStillExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := afterBurst(t, 0)
		used := s.pool.spares[len(s.pool.spares)-1].conn
		isSpare := func() bool {
			s.pool.mu.Lock()
			defer s.pool.mu.Unlock()
			return slices.ContainsFunc(s.pool.spares, func(x spare) bool { return x.conn == used })
		}
		for time.Since(used.since) < maxBorrowTime {
			if !isSpare() {
				t.Fatalf("the spare has gone after %v", time.Since(used.since))
			}
			time.Sleep(time.Second)
			wantReplies(t, s, 1)
		}
		if isSpare() {
			t.Error("the connection has not gone back to the *sql.DB")
		}
	})
}

// The *sql.DB of pgx's OpenDBFromPool has no limit and keeps no idle connection, but borrows from a pool with a limit.
func TestNoSpareOnADatabaseThatKeepsNoIdleConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, db := openStore(t, new(fakeServer), 0)
		db.SetMaxIdleConns(0)
		wantReplies(t, s, 4)
		wantReplies(t, s, 4)
		synctest.Wait()
		if n := db.Stats().InUse; n != 0 {
			t.Errorf("the pool keeps %d connections", n)
		}
	})
}
