package sqldb

import (
	"context"
	"database/sql/driver"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// A try behind a slow waiter fails with that waiter's reason, so the pool must not blame the program for its own use.
func TestOnlyOtherCodeExhaustsThePool(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, db := openStore(t, &fakeServer{login: time.Second}, 1)
		time.AfterFunc(time.Second/2, func() {
			if err := s.Exhausted(); err != nil {
				t.Errorf("while the pool connects: %v", err)
			}
		})
		wantReplies(t, s, 1)
		takeConns(t, db, 1)
		if err := s.Exhausted(); err != nil {
			t.Errorf("while the connection may be passing to the next request: %v", err)
		}
		time.Sleep(passingTime)
		if s.Exhausted() == nil {
			t.Error("other code keeps the only connection, and the pool does not say so")
		}
	})
}

// Requests that begin together share the one connection that the program has left.
func TestNoRequestWaitsBesideTheReservedConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, db := openStore(t, new(fakeServer), 2)
		takeConns(t, db, 2)
		began := time.Now()
		for range 2000 {
			_ = s.Reserve()
			wantReplies(t, s, 4)
			s.Unreserve()
		}
		if waited := time.Since(began); waited > 0 {
			t.Errorf("requests have waited for %v", waited)
		}
	})
}

// Bursts of requests and of the program's queries meet, after pauses that leave the pool's connections idle.
func TestTheLimitHoldsWhileTheServerReplies(t *testing.T) {
	onPools(t, map[string]int{"Open": ownPool, "limit 2": 2, "limit 8": 8}, func(t *testing.T, limit int) {
		server := &fakeServer{login: 100 * time.Millisecond, reply: 10 * time.Millisecond}
		s, db := openStore(t, server, limit)
		hold(t, s)
		for range 3 {
			var program sync.WaitGroup
			for range 2 * limit {
				program.Go(func() {
					time.Sleep(server.login / 2)
					_, _ = db.ExecContext(t.Context(), "SELECT 1")
				})
			}
			wantReplies(t, s, 2*ownConns)
			program.Wait()
			time.Sleep(spareTime * 3 / 4)
		}
		most := limit + 1
		if limit == ownPool {
			most = ownConns
		}
		// Whether the last connection is needed depends on the order of goroutines at one instant.
		if _, peak := server.count(0); peak > most || peak < most-1 || server.aborted.Load() > 0 {
			t.Errorf("%d connections were open at once, and the limit is %d; %d logins were aborted", peak, most, server.aborted.Load())
		}
	})
}

// The login of the first request ends after 11 s, which is during the third request.
func TestASlowLoginOutlastsItsRequest(t *testing.T) {
	onPools(t, map[string]int{"Open": ownPool, "no limit": 0, "limit 2": 2}, func(t *testing.T, limit int) {
		s, _ := openStore(t, &fakeServer{login: 11 * time.Second, reply: 3 * time.Second}, limit)
		hold(t, s)
		wantTimeouts(t, s, 2)
		wantReplies(t, s, 1)
	})
}

func TestALoginToADeadServerDoesNotDelayRecovery(t *testing.T) {
	onPools(t, map[string]int{"Open": ownPool, "no limit": 0, "limit 1": 1, "limit 2": 2}, func(t *testing.T, limit int) {
		server := &fakeServer{login: time.Millisecond, reply: time.Millisecond}
		s, _ := openStore(t, server, limit)
		hold(t, s)
		for range 2 { // The server is dead from the start, and then dies after a reply.
			server.dead.Store(true)
			wantTimeouts(t, s, 20)
			server.dead.Store(false)
			wantReplies(t, s, 1)
		}
	})
}

// crowdInAnOutage sends twice as many requests at a time as any pool logs in for, for that long.
func crowdInAnOutage(t *testing.T, s *Store, length time.Duration) {
	var crowd sync.WaitGroup
	for range 2 * ownConns {
		crowd.Go(func() { wantTimeouts(t, s, int(length/(5*time.Second))) })
	}
	crowd.Wait()
}

func TestADeadServerGetsALoginASecond(t *testing.T) {
	onPools(t, map[string]int{"Open": ownPool, "no limit": 0, "limit 4": 4, "limit 200": 200}, func(t *testing.T, limit int) {
		const seconds = 25 // No login times out.
		server := new(fakeServer)
		server.dead.Store(true)
		s, _ := openStore(t, server, limit)
		crowdInAnOutage(t, s, seconds*time.Second)
		if n := server.logins.Load(); n > ownConns+seconds {
			t.Errorf("%d logins, want at most %d at first and one a second", n, ownConns)
		}
	})
}

// The program has its whole share at once after an outage. Its limit is restored by the end of the logins, or by Close.
func TestHungLoginsTakeNothingFromTheProgram(t *testing.T) {
	for name, end := range map[string]func(*Store){
		"timeout": func(*Store) { time.Sleep(loginTimeout) },
		"Close":   func(s *Store) { s.Close() },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const limit = 4
				server := new(fakeServer)
				server.dead.Store(true)
				s, db := openStore(t, server, limit)
				crowdInAnOutage(t, s, 10*time.Second)
				server.dead.Store(false)
				takeConns(t, db, limit)
				end(s)
				server.wantOpen(t, "afterwards", limit)
				if n := db.Stats().MaxOpenConnections; n != limit {
					t.Errorf("the limit is %d, want %d", n, limit)
				}
			})
		})
	}
}

// A deafServer's logins ignore their context, as those of lib/pq do, and end with the test.
type deafServer struct {
	*fakeServer
	test context.Context
}

func (s deafServer) Connect(context.Context) (driver.Conn, error) {
	return s.fakeServer.Connect(s.test)
}

func TestLoginsThatNeverEndAreBoundedAndDoNotBlockClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := new(fakeServer)
		server.dead.Store(true)
		s, _ := openStore(t, deafServer{server, t.Context()}, 0)
		crowdInAnOutage(t, s, 5*time.Minute)
		s.Close()
		server.wantOpen(t, "after the outage", maxFetches)
	})
}

func TestPoolWithoutALimitReservesOnlyWhileTheServerIsSlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := new(fakeServer)
		s, db := openStore(t, server, 0)
		hold(t, s)
		for _, reply := range []time.Duration{time.Millisecond, time.Second, time.Millisecond} {
			server.reply = reply
			wantReplies(t, s, 1)
			time.Sleep(spareTime)
			synctest.Wait()
			if reserved := db.Stats().InUse == 1; reserved != (reply == time.Second) {
				t.Errorf("after a reply in %v, a connection is reserved: %v", reply, reserved)
			}
		}
	})
}

// The server turns slow just before the check.
func TestACheckOfTheAddressLeavesASlowConnectionOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := new(fakeServer)
		p, err := Open(t.Context(), server, MySQL, nil)
		if err != nil {
			t.Fatal(err)
		}
		defer p.Close()
		hold(t, p.store)
		wantReplies(t, p.store, 1)
		server.reply = 2 * time.Second
		server.login = 4 * time.Second
		_, _ = p.store.address.Follow(t.Context()) // This server answers no query.
		if err := execWithin(t.Context(), p.store, server.login); err != nil {
			t.Errorf("a request with no time for a login: %v", err)
		}
	})
}

// The second login ends when no request waits any longer. This server answers no query, so a connection
// that has to compare its server with the new primary is closed.
func TestAnUnusedConnectionLeavesAFormerPrimary(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := &fakeServer{login: 100 * time.Millisecond, reply: 10 * time.Millisecond}
		s, _ := openStore(t, server, ownPool)
		time.AfterFunc(server.login/2, func() { wantReplies(t, s, 1) })
		wantReplies(t, s, 1)
		time.Sleep(server.login)
		server.wantOpen(t, "before the failover", 2)

		s.address.conns.suspectAll(history{timeline: 2})
		wantReplies(t, s, 1)
		if n := server.logins.Load(); n != 3 {
			t.Errorf("%d logins, want one more after the failover", n)
		}
	})
}
