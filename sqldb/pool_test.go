package sqldb

import (
	"context"
	"database/sql/driver"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// With a *sql.DB of one connection, Exhausted tells the user that other code of the program keeps that connection.
// It must not blame the program while the store itself has the connection.
func TestOnlyOtherCodeExhaustsThePool(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = 1
		server := &fakeServer{login: time.Second}
		s, db := openStore(t, server, limit)
		time.AfterFunc(server.login/2, func() {
			if err := s.Exhausted(); err != nil {
				t.Errorf("while the store logs in: %v", err)
			}
		})
		wantReplies(t, s, 1)

		// For passingTime after a reply, the connection could still be on its way to the store's next request.
		takeConns(t, db, limit)
		if err := s.Exhausted(); err != nil {
			t.Errorf("directly after a reply: %v", err)
		}

		time.Sleep(passingTime)
		if s.Exhausted() == nil {
			t.Error("other code keeps the only connection, and the store does not say so")
		}
	})
}

// The program keeps all connections of its *sql.DB, so the store has only the one that it adds while a lock is held. Requests
// that begin together must share that connection. The server replies at once, so virtual time passes only if a request is stuck.
func TestNoRequestWaitsBesideTheReservedConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const (
			limit      = 2
			concurrent = 4    // requests
			rounds     = 2000 // to meet many orders of the goroutines
		)
		s, db := openStore(t, new(fakeServer), limit)
		takeConns(t, db, limit)
		began := time.Now()
		for range rounds {
			_ = s.Reserve() // A hold begins.
			wantReplies(t, s, concurrent)
			s.Unreserve()
		}
		if waited := time.Since(began); waited > 0 {
			t.Errorf("requests have waited for %v", waited)
		}
	})
}

// A healthy server never gets more connections than the limit allows, although the store and the program both send
// bursts that could use many more.
func TestTheLimitHoldsWhileTheServerReplies(t *testing.T) {
	forEachLimit(t, []int{ownPool, 2, 8}, func(t *testing.T, limit int) {
		allowed := limit + 1 // The store adds one for the renewals of its lock.
		queries := 2 * limit // of the program, in each burst
		if limit == ownPool {
			allowed = ownConns
			queries = 0 // The program has no access to these connections.
		}
		server := &fakeServer{login: 100 * time.Millisecond, reply: 10 * time.Millisecond}
		s, db := openStore(t, server, limit)
		holdALock(t, s)

		for range 3 {
			var program sync.WaitGroup
			for range queries {
				program.Go(func() {
					time.Sleep(server.login / 2) // The queries begin during the store's logins.
					_, _ = db.ExecContext(t.Context(), "SELECT 1")
				})
			}
			wantReplies(t, s, 2*ownConns)
			program.Wait()
			time.Sleep(spareTime * 3 / 4) // The next burst finds the connections idle, but still open.
		}

		// Whether the last connection is needed depends on the order of goroutines at one instant.
		if _, peak := server.count(0); peak > allowed || peak < allowed-1 {
			t.Errorf("%d connections were open at once, want %d or one less", peak, allowed)
		}
		if n := server.aborted.Load(); n > 0 {
			t.Errorf("%d logins were aborted, want none", n)
		}
	})
}

// On an overloaded server, a login takes longer than a request waits. The login goes on when its request has timed out,
// so a later request gets the connection.
func TestASlowLoginOutlastsItsRequest(t *testing.T) {
	forEachLimit(t, []int{ownPool, noLimit, 2}, func(t *testing.T, limit int) {
		// The first login ends a second after the third request has begun, which leaves time for the reply.
		server := &fakeServer{login: 2*requestTimeout + time.Second, reply: requestTimeout - 2*time.Second}
		s, _ := openStore(t, server, limit)
		holdALock(t, s)
		wantTimeouts(t, s, 2)
		wantReplies(t, s, 1)
	})
}

// Logins that began during an outage hang. The first request after the outage must not wait for them.
func TestALoginToADeadServerDoesNotDelayRecovery(t *testing.T) {
	forEachLimit(t, []int{ownPool, noLimit, 1, 2}, func(t *testing.T, limit int) {
		const requestsInOutage = ownConns + 4 // more than any of these pools has connections
		server := &fakeServer{login: time.Millisecond, reply: time.Millisecond}
		s, _ := openStore(t, server, limit)
		holdALock(t, s)
		for range 2 { // The first outage meets a store without a connection, and the second a store that has one.
			server.dead.Store(true)
			wantTimeouts(t, s, requestsInOutage)
			server.dead.Store(false)
			wantReplies(t, s, 1)
		}
	})
}

// keepRequesting keeps a crowd of requests waiting for that long, each of which must time out. The crowd is twice as large as
// the number of logins that any pool begins at once.
func keepRequesting(t *testing.T, s *Store, length time.Duration) {
	var crowd sync.WaitGroup
	for range 2 * ownConns {
		crowd.Go(func() { wantTimeouts(t, s, int(length/requestTimeout)) })
	}
	crowd.Wait()
}

// However many requests wait, and however high the limit is, a server that does not reply gets at most ownConns logins
// at first, and then one a second.
func TestADeadServerGetsALoginASecond(t *testing.T) {
	forEachLimit(t, []int{ownPool, noLimit, 4, 200}, func(t *testing.T, limit int) {
		const outage = loginTimeout - requestTimeout // No login times out, which would make room for another.
		server := deadServer()
		s, _ := openStore(t, server, limit)
		keepRequesting(t, s, outage)
		if got, most := server.logins.Load(), ownConns+int64(outage/time.Second); got > most {
			t.Errorf("%d logins, want at most %d", got, most)
		}
	})
}

// After an outage the program can use its whole limit at once, because the store has raised the limit for each of its hung
// logins. The limit is restored when these logins time out, or when the store is closed.
func TestHungLoginsTakeNothingFromTheProgram(t *testing.T) {
	for name, endLogins := range map[string]func(*Store){
		"timeout": func(*Store) { time.Sleep(loginTimeout) },
		"Close":   func(s *Store) { s.Close() },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const limit = 4
				server := deadServer()
				s, db := openStore(t, server, limit)
				keepRequesting(t, s, 2*requestTimeout)

				server.dead.Store(false)
				takeConns(t, db, limit)

				endLogins(s)
				server.wantOpen(t, "when only the program's connections are left", limit)
				if n := db.Stats().MaxOpenConnections; n != limit {
					t.Errorf("the limit is %d, want %d", n, limit)
				}
			})
		})
	}
}

// A deafDriver's logins ignore their context, as those of lib/pq do, and end with the test.
type deafDriver struct {
	*fakeServer
	test context.Context
}

func (d deafDriver) Connect(context.Context) (driver.Conn, error) {
	return d.fakeServer.Connect(d.test)
}

// With a driver that cannot abort a login, the store stops at maxFetches hung logins, and Close returns without them.
func TestLoginsThatNeverEndAreBoundedAndDoNotBlockClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := deadServer()
		s, _ := openStore(t, deafDriver{fakeServer: server, test: t.Context()}, noLimit)
		keepRequesting(t, s, 5*maxFetches*time.Second) // At one login a second, that is time for five times as many.
		s.Close()
		server.wantOpen(t, "after the outage", maxFetches)
	})
}

// A provider of Open gives up a login after loginTimeout, even if the driver cannot abort it. If that login succeeds later,
// nobody can use its connection, so the provider closes it.
func TestAnAbandonedLoginLeavesNoConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := &fakeServer{login: 2 * loginTimeout}
		s, _ := openStore(t, deafDriver{fakeServer: server, test: t.Context()}, ownPool)
		wantTimeouts(t, s, 1)
		server.wantOpen(t, "during the login", 1)
		time.Sleep(server.login)
		server.wantOpen(t, "after the login", 0)
	})
}

// On a *sql.DB without a limit a renewal can always log in, so a holder normally keeps no connection. A slow server leaves
// no time for a login, so there the holder keeps one.
func TestPoolWithoutALimitReservesOnlyWhileTheServerIsSlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := new(fakeServer)
		s, db := openStore(t, server, noLimit)
		holdALock(t, s)
		for _, step := range []struct {
			reply    time.Duration
			wantKept int // connections
		}{
			{reply: time.Millisecond, wantKept: 0},
			{reply: 2 * slowReply, wantKept: 1},
			{reply: time.Millisecond, wantKept: 0},
		} {
			server.reply = step.reply
			wantReplies(t, s, 1)
			time.Sleep(spareTime) // A connection that is merely idle has gone back by then.
			synctest.Wait()
			if kept := db.Stats().InUse; kept != step.wantKept {
				t.Errorf("after a reply in %v the store keeps %d connections, want %d", step.reply, kept, step.wantKept)
			}
		}
	})
}

// Follow looks for a new primary. On MySQL it first asks a question on the connection of the renewals, and waits a second for
// the reply. If the server is slower, that connection must stay open, because the next request may have no time for a login.
func TestACheckOfTheAddressLeavesASlowConnectionOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := new(fakeServer)
		p, err := Open(t.Context(), server, MySQL, nil)
		if err != nil {
			t.Fatal(err)
		}
		defer p.Close()
		holdALock(t, p.store)
		wantReplies(t, p.store, 1)

		server.reply = 2 * time.Second
		server.login = 2 * server.reply
		_, _ = p.store.address.Follow(t.Context()) // It fails, because the fake server returns no rows.

		timeout := server.login // enough for a reply, but not for a login and a reply
		if err := execWithin(t.Context(), p.store, timeout); err != nil {
			t.Errorf("the request after the check: %v", err)
		}
	})
}

// After a failover, no request may use a connection to the former primary, not even one that the store has opened and never used.
func TestAnUnusedConnectionLeavesAFormerPrimary(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// Two requests each begin a login. The first connection serves both, before the second login ends.
		const oldConns = 2
		server := &fakeServer{login: 100 * time.Millisecond, reply: 10 * time.Millisecond}
		s, _ := openStore(t, server, ownPool)
		time.AfterFunc(server.login/2, func() { wantReplies(t, s, 1) })
		wantReplies(t, s, 1)
		time.Sleep(server.login)
		server.wantOpen(t, "before the failover", oldConns)

		// The store learns of a new primary. No old connection can show that it leads there, so the next request must log in.
		s.address.conns.suspectAll(history{timeline: 2})
		wantReplies(t, s, 1)
		if n := server.logins.Load(); n != oldConns+1 {
			t.Errorf("%d logins, want %d", n, oldConns+1)
		}
	})
}
