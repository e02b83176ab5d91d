package sqldb

import (
	"context"
	"database/sql/driver"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// Exhausted tells the user that other code of the program keeps all connections of the *sql.DB. It must not blame the
// program while the store itself is logging in on the only connection.
func TestTheStoresOwnLoginDoesNotExhaustThePool(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = 1
		server := &fakeServer{login: time.Second}
		s, _ := openStore(t, server, limit)
		time.AfterFunc(server.login/2, func() {
			if err := s.Exhausted(); err != nil {
				t.Errorf("while the store logs in: %v", err)
			}
		})
		openConnection(t, s) // The check above runs halfway through this login.
	})
}

// Exhausted tells the user that other code of the program keeps the only connection of the *sql.DB. It says so only from
// passingTime (100 ms) after the store's last reply, because until then the connection may be on its way to the store's next request.
func TestOnlyOtherCodeExhaustsThePool(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = 1
		s, db := openStore(t, &fakeServer{login: time.Second}, limit)
		openConnection(t, s) // This is the store's last reply.
		programTakesConns(t, db, limit)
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
		programTakesConns(t, db, limit)
		began := time.Now()
		for range rounds {
			_ = s.Reserve() // A hold begins.
			wantConcurrentReplies(t, s, concurrent)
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
	forEachConnLimit(t, []int{providerOwnsPool, 2, 8}, func(t *testing.T, limit int) {
		allowed := limit + 1 // The store adds one for the renewals of its lock.
		queries := 2 * limit // of the program, in each burst
		if limit == providerOwnsPool {
			allowed = ownConns // 16, the fixed limit of such a pool
			queries = 0        // The program has no access to these connections.
		}
		server := &fakeServer{login: 100 * time.Millisecond, reply: 10 * time.Millisecond}
		s, db := openStore(t, server, limit)
		reserveConnForRenewals(t, s)

		const (
			bursts        = 3
			storeRequests = 2 * ownConns // in each burst; more than any of these limits
		)
		for range bursts {
			var program sync.WaitGroup
			for range queries {
				program.Go(func() {
					time.Sleep(server.login / 2) // The queries begin during the store's logins.
					_, _ = db.ExecContext(t.Context(), "SELECT 1")
				})
			}
			wantConcurrentReplies(t, s, storeRequests)
			program.Wait()
			time.Sleep(spareTime * 3 / 4) // Idle connections stay open for spareTime (2 s), so the next burst finds them.
		}

		// Whether the last connection is needed depends on the order of goroutines at one instant.
		if peak := server.peakOpen(); peak > allowed || peak < allowed-1 {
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
	forEachConnLimit(t, []int{providerOwnsPool, noLimit, 2}, func(t *testing.T, limit int) {
		const timeouts = 2 // requests that give up during the first login, each after requestTimeout (5 s)
		server := &fakeServer{
			login: timeouts*requestTimeout + time.Second, // 11 s: it ends 1 s into the third request
			reply: requestTimeout - 2*time.Second,        // 3 s: it comes 4 s into that request, and so in time
		}
		s, _ := openStore(t, server, limit)
		reserveConnForRenewals(t, s)
		wantTimeoutsInARow(t, s, timeouts)
		wantReply(t, s)
	})
}

// Logins that began during an outage hang for 30 s, even when the server is back. The first request of a lock's holder
// after the outage must not wait for them: it gets its reply within the 5 s that each request of this test waits.
func TestALoginToADeadServerDoesNotDelayRecovery(t *testing.T) {
	forEachConnLimit(t, []int{providerOwnsPool, noLimit, 1, 2}, func(t *testing.T, limit int) {
		const requestsInOutage = ownConns + 4 // more than ownConns (16), the most logins that any pool begins at once
		server := &fakeServer{login: time.Millisecond, reply: time.Millisecond}
		s, _ := openStore(t, server, limit)
		reserveConnForRenewals(t, s)
		for range 2 { // The first outage meets a store without a connection, and the second a store that has one.
			server.dead.Store(true)
			wantTimeoutsInARow(t, s, requestsInOutage)
			server.dead.Store(false)
			wantReply(t, s)
		}
	})
}

// sendFailingRequestsFor keeps a crowd of requests waiting for that long, each of which must time out. The crowd is twice as large as
// the number of logins that any pool begins at once.
func sendFailingRequestsFor(t *testing.T, s *Store, length time.Duration) {
	var crowd sync.WaitGroup
	for range 2 * ownConns {
		crowd.Go(func() { wantTimeoutsInARow(t, s, int(length/requestTimeout)) })
	}
	crowd.Wait()
}

// The store does not flood a server that does not reply. However many requests wait, and however high the limit of connections
// is, it begins at most ownConns (16) logins at once, and then one more each second.
func TestADeadServerGetsALoginASecond(t *testing.T) {
	forEachConnLimit(t, []int{providerOwnsPool, noLimit, 4, 200}, func(t *testing.T, limit int) {
		const outage = loginTimeout - requestTimeout // 30 s - 5 s, so that no login times out and makes room for another
		server := deadServer()
		s, _ := openStore(t, server, limit)
		sendFailingRequestsFor(t, s, outage)
		const (
			least = 2 // The store does not merely wait for its first login.
			most  = ownConns + int64(outage/time.Second)
		)
		if got := server.logins.Load(); got < least || got > most {
			t.Errorf("%d logins, want %d to %d", got, least, most)
		}
	})
}

// The store shares a limited *sql.DB with the program. Its logins that hang in an outage would use up that limit, so the store
// raises the limit for each. The limit is restored when these logins time out, or when the store is closed.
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
				sendFailingRequestsFor(t, s, 2*requestTimeout) // 10 s; each of their logins hangs for loginTimeout (30 s).

				// The server is back. The test fails here unless the program gets its whole limit beside the hung logins.
				server.dead.Store(false)
				programTakesConns(t, db, limit)

				endLogins(s)
				server.wantOpen(t, "when only the program's connections are left", limit)
				if n := db.Stats().MaxOpenConnections; n != limit {
					t.Errorf("the limit is %d, want %d", n, limit)
				}
			})
		})
	}
}

// An unabortableDriver's logins ignore their context, as those of lib/pq do, and end with the test.
type unabortableDriver struct {
	*fakeServer
	test context.Context
}

func (d unabortableDriver) Connect(context.Context) (driver.Conn, error) {
	return d.fakeServer.Connect(d.test)
}

// In an outage the store begins a login each second. If the driver cannot abort them, they pile up, so the store stops at
// maxFetches (64), its limit for logins in progress. Close returns without waiting for them.
func TestLoginsThatNeverEndAreBoundedAndDoNotBlockClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := deadServer()
		s, _ := openStore(t, unabortableDriver{fakeServer: server, test: t.Context()}, noLimit)
		sendFailingRequestsFor(t, s, 5*maxFetches*time.Second) // At one login a second, that is time for five times as many.
		s.Close()                                              // If it waited, synctest would report a deadlock.
		server.wantOpen(t, "after Close", maxFetches)
	})
}

// A provider that makes its own connections gives up a login after loginTimeout (30 s), even if the driver cannot abort it. If that
// login succeeds later, nobody can use its connection, so the provider closes it.
func TestAnAbandonedLoginLeavesNoConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := &fakeServer{login: 2 * loginTimeout}
		s, _ := openStore(t, unabortableDriver{fakeServer: server, test: t.Context()}, providerOwnsPool)
		wantTimeoutsInARow(t, s, 1) // The request starts the login, and times out after 5 s.
		server.wantOpen(t, "during the login", 1)
		time.Sleep(server.login)
		server.wantOpen(t, "after the login", 0)
	})
}

// On a *sql.DB without a limit a renewal can always log in, so a holder normally keeps no connection. A server whose replies
// take slowReply (500 ms) or longer leaves no time for a login. So the holder keeps one connection until the server is fast again.
func TestPoolWithoutALimitReservesOnlyWhileTheServerIsSlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := new(fakeServer)
		s, db := openStore(t, server, noLimit)
		reserveConnForRenewals(t, s)
		for _, step := range []struct {
			reply    time.Duration
			wantKept int // connections
		}{
			{reply: time.Millisecond, wantKept: 0},
			{reply: 2 * slowReply, wantKept: 1},
			{reply: time.Millisecond, wantKept: 0},
		} {
			server.reply = step.reply
			wantReply(t, s)
			synctest.Sleep(spareTime) // After these 2 s, a connection that is merely idle has gone back.
			if kept := db.Stats().InUse; kept != step.wantKept {
				t.Errorf("after a reply in %v the store keeps %d connections, want %d", step.reply, kept, step.wantKept)
			}
		}
	})
}

// Follow checks whether the provider's address leads to a new primary. On MySQL it begins with a query on a connection of the
// pool, and stops waiting for the reply after a second. That must not close the connection, because the next renewal may have
// no time for a login.
func TestACheckOfTheAddressLeavesASlowConnectionOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := new(fakeServer)
		p, err := Open(t.Context(), server, MySQL, nil)
		if err != nil {
			t.Fatal(err)
		}
		defer p.Close()
		reserveConnForRenewals(t, p.store)
		openConnection(t, p.store) // It is the only one, so both Follow and the last request use it.

		const followWaits = time.Second
		server.reply = 2 * followWaits
		server.login = 2 * server.reply
		_, _ = p.store.address.Follow(t.Context()) // Only its effect on the connection matters.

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
		s, _ := openStore(t, server, providerOwnsPool)
		time.AfterFunc(server.login/2, func() { wantReply(t, s) })
		wantReply(t, s)
		time.Sleep(server.login)
		server.wantOpen(t, "before the failover", oldConns)

		// The store learns of a new primary: PostgreSQL's timeline starts at 1, and each promotion raises it. An old connection
		// must now prove by a query that it leads there. The fake server returns no rows, so the next request must log in.
		s.address.conns.suspectAll(history{timeline: 2})
		wantReply(t, s)
		if n := server.logins.Load(); n != oldConns+1 {
			t.Errorf("%d logins, want %d", n, oldConns+1)
		}
	})
}
