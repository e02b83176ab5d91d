package waiting

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/postgres/internal/holds"
	"github.com/distlock/distlock-go/postgres/internal/scripted"
	"github.com/distlock/distlock-go/postgres/internal/session"
)

// A fixture is a session and the fake server at the other end of its connection. The server may
// delay its replies indefinitely.
type fixture struct {
	*scripted.Server
	session *holds.LockSession
	pool    *holds.Pool
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	s, conn := scripted.New(t)
	return newFixtureOn(t, s, conn)
}

// newFixtureOn is newFixture for a given server and the connection of its client.
func newFixtureOn(t *testing.T, s *scripted.Server, conn *pgconn.PgConn) *fixture {
	t.Helper()
	engine, err := driver.New(driver.Config{Backend: "postgres", BoundsItself: true, ReleaseTimeout: 2 * time.Millisecond, GiveBackTimeout: 4 * time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	d := &session.Dialer{PingInterval: time.Hour, PingTimeout: time.Hour, BriefTimeout: time.Hour, ServerTimeout: 3 * time.Hour, LazyDelay: time.Hour}
	p := holds.NewPool(holds.Config{Engine: engine, Dialer: d, MaxHolds: 99, HoldsPerSession: 99, MaxWaiters: 8, WaitSlice: time.Second, IdleTimeout: time.Hour})
	t.Cleanup(func() { _ = s.Conn.Close() })
	c, err := p.Adopt(session.NewConn(conn, session.Facts{PID: scripted.PID, Sequence: "tokens", Timeline: 1}, &d.Config))
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { p.Close(); _ = engine.Close() })
	return &fixture{s, c, p}
}

// object returns an object of the pool; take is 0 for a semaphore with two permits.
func (f *fixture) object(take session.Opcode) *holds.Object {
	return &holds.Object{Pool: f.pool, Take: take, Limit: 2, Keys: holds.Keys{Data: session.Int64Key(1), Gate: 2, Flag: 3}}
}

// notHeld is the server's reply to unlocking a key that was not held.
const notHeld = -3
