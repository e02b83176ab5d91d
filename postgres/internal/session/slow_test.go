package session

import (
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/distlock/distlock-go/postgres/internal/scripted"
)

const serverTimeout = 15 * time.Second

// startLate returns a session with the default timeouts, in virtual time. The replies to its pings are late, and no
// request arrives after cutAfter. lastRequest returns when the last one did, from which the server counts its timeout.
func startLate(t *testing.T, delay, cutAfter time.Duration) (_ *Session, lastRequest func() time.Time) {
	t.Helper()
	client, end := net.Pipe()
	server, conn := scripted.Between(t, client, end)
	ready, _ := (&pgproto3.ReadyForQuery{TxStatus: 'I'}).Encode(nil)
	began := time.Now()
	last := began
	var reader sync.WaitGroup
	reader.Go(func() {
		for {
			if _, err := server.Backend.Receive(); err != nil {
				return
			}
			if time.Since(began) < cutAfter {
				last = time.Now()
				time.AfterFunc(delay, func() { _, _ = end.Write(ready) })
			}
		}
	})
	config := &Config{PingInterval: 2 * time.Second, PingTimeout: 8 * time.Second, BriefTimeout: 3 * time.Second, ServerTimeout: serverTimeout}
	return startWith(t, config, server, conn).session, func() time.Time {
		reader.Wait()
		return last
	}
}

func TestSlowSessionLastsAndEndsBeforeTheServerFreesItsLocks(t *testing.T) {
	for _, delay := range []time.Duration{time.Millisecond, 3 * time.Second, 6100 * time.Millisecond, 7900 * time.Millisecond} {
		for cutAfter := time.Minute; cutAfter < 70*time.Second; cutAfter += 700 * time.Millisecond {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				s, lastRequest := startLate(t, delay, cutAfter)
				<-s.Done()
				lasted := time.Since(began)
				if silence := time.Since(lastRequest()); lasted < cutAfter || silence > 10*time.Second {
					t.Errorf("replies after %v, cut after %v: the session ended after %v, and %v after its last request", delay, cutAfter, lasted, silence)
				}
			})
		}
	}
}

// The network fails just after a grant, whose statement was sent some time before.
func TestGrantIsNotUsedBeyondTheServersTimeout(t *testing.T) {
	for age := time.Duration(0); age < serverTimeout; age += 700 * time.Millisecond {
		synctest.Test(t, func(t *testing.T) {
			s, _ := startLate(t, 0, 0)
			sent := time.Now().Add(-age)
			s.Lock()
			s.confirmed = sent
			s.Unlock()
			used := s.ConfirmGrant() == nil
			<-s.Done()
			if used != (age < 3*time.Second) {
				t.Errorf("a grant after %v was used without a reply: %v", age, used)
			}
			if used && time.Since(sent) >= serverTimeout {
				t.Errorf("a grant after %v was used for %v", age, time.Since(sent))
			}
		})
	}
}

// In a busy process the monitor wakes late each time, by up to 128 time slices of 20 ms.
func TestLateMonitorEndsTheSessionBeforeTheServerFreesItsLocks(t *testing.T) {
	for late := time.Duration(0); late <= 2600*time.Millisecond; late += 100 * time.Millisecond {
		synctest.Test(t, func(t *testing.T) {
			s, _ := startLate(t, 0, 0)
			began := time.Now()
			s.events.(*testSession).late.Store(int64(late))
			<-s.Done()
			if lasted := time.Since(began); lasted >= serverTimeout {
				t.Errorf("timers late by %v: the session lasted for %v", late, lasted)
			}
		})
	}
}

func TestSessionWhosePingCannotBeWrittenEndsInTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, end := net.Pipe() // It has no buffer, and nobody reads.
		server, conn := scripted.Between(t, client, end)
		began := time.Now()
		config := &Config{PingInterval: 2 * time.Second, PingTimeout: 8 * time.Second, BriefTimeout: 3 * time.Second, ServerTimeout: serverTimeout}
		<-startWith(t, config, server, conn).session.Done()
		if lasted := time.Since(began); lasted >= serverTimeout {
			t.Errorf("the session lasted for %v", lasted)
		}
	})
}
