package sqldb

import (
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

const (
	idleInDB = 2 // the idle connections that a *sql.DB keeps by default
	burst    = 6 // the requests that these tests send at once, which is more than that
)

// afterBurst returns a server that has replied to a burst of requests, each on its own connection, and the store.
func afterBurst(t *testing.T, limit int) (*fakeServer, *Store) {
	t.Helper()
	server := &fakeServer{login: time.Millisecond, reply: 10 * time.Millisecond}
	s, _ := openStore(t, server, limit)
	sendBurst(t, s, burst)
	return server, s
}

// sendBurst is wantConcurrentReplies for requests that overlap, but end one after another. Requests that end at the same instant
// may all find the *sql.DB without an idle connection, so chance would decide how many spares they leave.
func sendBurst(t *testing.T, s *Store, n int) {
	var requests sync.WaitGroup
	for range n {
		requests.Go(func() { wantReply(t, s) })
		time.Sleep(time.Microsecond)
	}
	requests.Wait()
}

// The store keeps an idle connection for spareTime (2 s). So bursts of requests that follow each other sooner need no further logins.
func TestRepeatedBurstsNeedNoLogins(t *testing.T) {
	forEachConnLimit(t, []int{providerOwnsPool, noLimit}, func(t *testing.T, limit int) {
		server, s := afterBurst(t, limit) // It has logged in once for each of its burst (6) requests.
		for range 5 {
			time.Sleep(spareTime / 2)
			sendBurst(t, s, burst)
		}
		if n := server.logins.Load(); n != burst {
			t.Errorf("%d logins, want only the %d of the first burst", n, burst)
		}
	})
}

// When the load falls, the store keeps only the connections that it has used in the last spareTime (2 s). The others go back
// to the *sql.DB, which by default leaves idleInDB (2) of them open and closes the rest.
func TestConnectionsAreReusedAndThenClosed(t *testing.T) {
	forEachConnLimit(t, []int{providerOwnsPool, noLimit}, func(t *testing.T, limit int) {
		const stillUsed = 3
		server, s := afterBurst(t, limit) // It leaves 6 idle connections.
		time.Sleep(spareTime / 2)
		sendBurst(t, s, stillUsed)

		time.Sleep(spareTime / 2)
		server.wantOpen(t, "spareTime after the first burst", stillUsed+idleInDB)
		time.Sleep(spareTime / 2)
		server.wantOpen(t, "spareTime after the second burst", idleInDB)
	})
}

// If the program's *sql.DB has a limit, its queries could be waiting for a connection. So the store keeps none after its requests.
func TestALimitedPoolGetsItsConnectionsBackAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = 2 * burst // The rule applies even far below the limit.
		_, s := afterBurst(t, limit)
		if n := s.pool.db.Stats().InUse; n != 0 {
			t.Errorf("the store keeps %d connections, want none", n)
		}
	})
}

// A closed store keeps no connection of the program's *sql.DB: neither the idle ones that a burst has left, nor that of a request
// which was still running.
func TestCloseGivesTheSparesBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, s := afterBurst(t, noLimit)
		time.AfterFunc(server.reply/2, func() { s.Close() }) // during the next request
		wantReply(t, s)
		if n := s.pool.db.Stats().InUse; n != 0 {
			t.Errorf("the store keeps %d connections, want none", n)
		}
	})
}

// If one idle connection is known to lead to a former primary, a failover closes all idle ones, because the others may lead there too.
func TestAFailoverClosesTheSpares(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, s := afterBurst(t, providerOwnsPool)
		idle := connKey(s.pool.spares[0].Conn)
		s.address.conns.update(idle, func(known *connState) { known.server = "former primary" })
		s.address.LeaveOthers("new primary")
		server.wantOpen(t, "after the failover", 0)
	})
}

// A restart of the server closes the idle connections that the store has kept from a burst. The next request notices that before
// it sends anything, and succeeds on a new connection.
func TestARestartFailsNoRequestOnASpare(t *testing.T) {
	forEachConnLimit(t, []int{providerOwnsPool, noLimit}, func(t *testing.T, limit int) {
		server, s := afterBurst(t, limit)
		server.restarts.Add(1)
		wantReply(t, s)
	})
}

// The program's SetConnMaxLifetime applies to a connection only while the *sql.DB has it. So the store gives a connection
// back after maxBorrowTime (10 s), even if it is never idle for spareTime (2 s), after which it would go back anyway.
func TestASpareInSteadyUseStillExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := afterBurst(t, noLimit)
		used := s.pool.spares[len(s.pool.spares)-1] // Each request takes the newest idle connection.
		isKept := func() bool {
			s.pool.mu.Lock()
			defer s.pool.mu.Unlock()
			return slices.Contains(s.pool.spares, used)
		}
		for time.Since(used.since) < maxBorrowTime {
			if !isKept() {
				t.Fatalf("the connection has gone back after only %v", time.Since(used.since))
			}
			time.Sleep(spareTime / 2)
			wantReply(t, s)
		}
		if isKept() {
			t.Error("the connection has not gone back to the *sql.DB")
		}
	})
}

// The *sql.DB of pgx's OpenDBFromPool shows no limit and keeps no idle connection, but borrows from a pool that has a limit.
// The program's queries could be waiting there, so the store keeps no connection of such a *sql.DB.
func TestNoSpareOnADatabaseThatKeepsNoIdleConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, db := openStore(t, new(fakeServer), noLimit)
		db.SetMaxIdleConns(0) // as OpenDBFromPool does
		for range 2 {         // Neither a first burst of requests nor a repeated one may leave a connection in the store.
			wantConcurrentReplies(t, s, burst)
		}
		synctest.Wait()
		if n := db.Stats().InUse; n != 0 {
			t.Errorf("the store keeps %d connections, want none", n)
		}
	})
}
