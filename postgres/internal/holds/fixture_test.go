package holds

import (
	"testing"
	"time"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/postgres/internal/scripted"
	"github.com/distlock/distlock-go/postgres/internal/session"
)

// A fixture is a session and the fake server at the other end of its connection. The server may
// delay its replies indefinitely.
type fixture struct {
	*scripted.Server
	session *LockSession
	pool    *Pool
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	engine, err := driver.New(driver.Config{Backend: "postgres", BoundsItself: true, ReleaseTimeout: 2 * time.Millisecond, GiveBackTimeout: 4 * time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	d := &session.Dialer{PingInterval: time.Hour, PingTimeout: time.Hour, BriefTimeout: time.Hour, ServerTimeout: 3 * time.Hour, LazyDelay: time.Hour}
	p := NewPool(Config{Engine: engine, Dialer: d, MaxHolds: 99, HoldsPerSession: 99, MaxWaiters: 8, WaitSlice: time.Second, IdleTimeout: time.Hour})
	s, conn := connection(t, p, 1)
	c, err := p.Adopt(conn)
	if err != nil {
		t.Fatal(err)
	}
	p.mu.Lock()
	p.offer(c)
	p.mu.Unlock()
	t.Cleanup(func() { p.Close(); _ = engine.Close() })
	return &fixture{s, c, p}
}

// object returns an object of the pool; take is 0 for a semaphore with two permits.
func (fx *fixture) object(take session.Opcode) *Object {
	return &Object{Pool: fx.pool, Take: take, Limit: 2, Keys: Keys{Data: session.Int64Key(1), Gate: 2, Flag: 3}}
}

// connection returns a connection for p to a primary on that timeline.
func connection(t *testing.T, p *Pool, timeline uint64) (*scripted.Server, *session.Conn) {
	t.Helper()
	s, conn := scripted.New(t)
	t.Cleanup(func() { _ = s.Conn.Close() })
	return s, session.NewConn(conn, session.Facts{PID: scripted.PID, Sequence: "tokens", Timeline: timeline}, &p.Dialer.Config)
}

// inOneBatch puts the ops that f adds into one batch, by first filling the pipeline with other
// requests and then replying to them.
func (fx *fixture) inOneBatch(f func()) {
	fx.Helper()
	for range 2 {
		fx.session.Add(session.Limits(0, 0))
		fx.Expect("distlock_limits")
	}
	f()
	for range 2 {
		fx.Row(nil, scripted.Number(0))
		fx.Ready()
	}
}

// checkIdle checks that the session has nothing to send.
func (fx *fixture) checkIdle() {
	fx.Helper()
	o := session.Limits(0, 0)
	fx.session.Add(o)
	fx.Expect("distlock_limits")
	fx.Row(nil, scripted.Number(0))
	fx.Ready()
	<-o.Done
}

// notHeld is the server's reply to unlocking a key that was not held.
const notHeld = -3
