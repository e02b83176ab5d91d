package session

import (
	"errors"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/postgres/internal/scripted"
)

// A testSession is a session and the fake server at the other end of its connection. It implements Events.
type testSession struct {
	*scripted.Server
	session *Session
	ended   func()       // or nil
	late    atomic.Int64 // delays each check of the monitor, in ns
}

func (s *testSession) Ended(error) {
	if s.ended != nil {
		s.ended()
	}
}

func (*testSession) Stalled() {}

func (*testSession) Notified(int64) {}

func (s *testSession) ShouldClose() bool {
	time.Sleep(time.Duration(s.late.Load()))
	return false
}

// start returns a session whose server may delay its replies indefinitely.
func start(t *testing.T) *testSession {
	t.Helper()
	s, conn := scripted.New(t)
	return startOn(t, time.Hour, s, conn)
}

func startOn(t *testing.T, ping time.Duration, s *scripted.Server, conn *pgconn.PgConn) *testSession {
	t.Helper()
	return startWith(t, &Config{PingInterval: ping, PingTimeout: time.Hour, BriefTimeout: time.Hour, ServerTimeout: 3 * time.Hour, LazyDelay: time.Hour}, s, conn)
}

func startWith(t *testing.T, config *Config, s *scripted.Server, conn *pgconn.PgConn) *testSession {
	t.Helper()
	e := &testSession{Server: s}
	e.session = New(NewConn(conn, Facts{PID: scripted.PID, Sequence: "tokens"}, config), e)
	over := make(chan struct{})
	go func() {
		defer close(over)
		e.session.Run()
		e.session.Close(t.Context(), e.session.Done())
	}()
	t.Cleanup(func() {
		e.session.End(core.ErrClosed)
		_ = s.Conn.Close()
		<-over
	})
	return e
}

// share returns an op that takes a key, shared.
func share(key int64) *Op { return Simple(OpShare, Int64Key(key)).DropOnUndo() }

// lock returns an op that takes a lock.
func lock(key int64) *Op {
	o := Simple(OpLock, Int64Key(key))
	o.Handler = Hooks{OnUndo: func() ([]*Op, bool) { return []*Op{Drop(Int64Key(key), false)}, true }}
	return o
}

// If the previous batch failed before it prepared a statement, the op that uses the statement
// does not fail: it is undone and retried once.
func TestAStatementThatWasNotPrepared(t *testing.T) {
	t.Parallel()
	for _, twice := range []bool{false, true} {
		s := start(t)
		first, second := share(1), share(2)
		s.session.Add(first)
		s.Expect("distlock_batch")
		s.session.Add(second) // It does not prepare the statement again.
		s.Expect("distlock_batch")
		s.Fail()
		s.Ready()
		s.Expect("distlock_undo")
		s.FailWith(codeNoStatement) // The reply to the second batch.
		s.Ready()
		s.Row(scripted.Replies(replyNotHeld), scripted.Number(0))
		s.Ready()
		s.Reply("distlock_undo", replyNotHeld)
		s.Expect("distlock_batch")
		if twice {
			s.FailWith(codeNoStatement)
			s.Ready()
			s.Reply("distlock_undo", replyNotHeld)
		} else {
			s.Row(scripted.Replies(ReplyTaken), scripted.Number(100))
			s.Ready()
		}
		<-first.Done
		<-second.Done
		if first.Err == nil || (second.Err != nil) != twice {
			t.Errorf("the ops got %v and %v", first.Err, second.Err)
		}
	}
}

// A transaction that failed after it had granted a lock is undone, and the attempt is retried. If
// another client has the lock by then, the attempt is refused.
func TestAnUndoneGrantIsNotReported(t *testing.T) {
	t.Parallel()
	s := start(t)
	o, other := lock(1), UnlockAll()
	s.session.Add(o, other)
	s.Expect("distlock_lock", "distlock_unlock_all")
	s.Row(scripted.Number(1), scripted.Number(100))
	s.Fail()
	s.Ready()
	s.Expect("distlock_undo") // The undo frees the lock for a moment.
	s.Row(scripted.Replies(ReplySilent), scripted.Number(0))
	s.Ready()
	s.Expect("distlock_lock")
	s.Row(scripted.Number(1), nil) // It is held elsewhere.
	s.Ready()
	<-o.Done
	if o.Reply != replyBusy || o.Token != 0 || o.Err != nil {
		t.Errorf("the attempt got %d, token %d, %v; the lock is held elsewhere", o.Reply, o.Token, o.Err)
	}
	s.Expect("distlock_unlock_all")
	s.Row(nil, scripted.Number(0))
	s.Ready()
	<-other.Done
}

// An op that is added while a batch is being undone is sent after the undo, because it may lock
// the same key that the undo unlocks.
func TestUndoIsSentFirst(t *testing.T) {
	t.Parallel()
	s := start(t)
	o, later := Simple(OpShare, Int64Key(1)), Limits(0, 0)
	o.Handler = Hooks{OnUndo: func() ([]*Op, bool) {
		s.session.Add(later)
		return []*Op{Drop(Int64Key(1), true)}, true
	}}
	s.session.Add(o)
	s.Expect("distlock_batch")
	s.Fail()
	s.Ready()
	s.Expect("distlock_undo")
	s.Row(scripted.Replies(ReplySilent), scripted.Number(0))
	s.Ready()
	s.Expect("distlock_limits")
	s.Row(nil, scripted.Number(0))
	s.Ready()
	<-o.Done
	<-later.Done
	if o.Err == nil || later.Err != nil {
		t.Errorf("the op that failed got %v, the later one %v", o.Err, later.Err)
	}
}

// An undo is sent in its own batch. Its cause, a full lock table, would fail any op that takes a
// lock, and with it the whole transaction.
func TestUndoIsSentInItsOwnBatch(t *testing.T) {
	t.Parallel()
	s := start(t)
	ops := make([]*Op, maxInFlight+1) // The last one waits.
	for i := range ops {
		ops[i] = lock(int64(i))
		s.session.Add(ops[i])
		if i < maxInFlight {
			s.Expect("distlock_lock")
		}
	}
	s.Fail()
	s.Ready()
	s.Expect("distlock_undo")
	if s.Ops != 1 {
		t.Errorf("%d ops are batched with the undo", s.Ops-1)
	}
	for range maxInFlight - 1 {
		s.Row(scripted.Number(1), scripted.Number(100))
		s.Ready()
	}
	s.Row(scripted.Replies(ReplySilent), scripted.Number(0))
	s.Ready()
	s.Expect("distlock_lock")
	s.Row(scripted.Number(1), scripted.Number(200))
	s.Ready()
	for i, o := range ops {
		<-o.Done
		if (o.Err != nil) != (i == 0) {
			t.Errorf("lock %d: %v", i, o.Err)
		}
	}
}

// An op that is added while a ping is being written is sent after the ping, even if the reply has
// arrived by then.
func TestOpAddedDuringAPingIsSent(t *testing.T) {
	t.Parallel()
	client, server := net.Pipe() // A write ends when all of it was read.
	end, conn := scripted.Between(t, client, server)
	s := startOn(t, 10*time.Millisecond, end, conn)
	s.Ping()
	o := Limits(0, 0)
	s.session.Add(o) // The op is queued: the ping is being written.
	s.Ready()
	for replied := false; !replied; {
		s.session.Lock()
		replied = len(s.session.inFlight) == 0
		s.session.monitor.interval = time.Hour
		s.session.Unlock()
		time.Sleep(time.Millisecond)
	}
	if _, err := io.ReadFull(s.Conn, make([]byte, 1)); err != nil { // Now the write ends.
		t.Fatal(err)
	}
	s.Expect("distlock_limits")
	s.Row(nil, scripted.Number(0))
	s.Ready()
	<-o.Done
}

// Events.Ended is called before the server can see the connection close or the Terminate message,
// and so before it grants the locks to others.
func TestALossIsReportedBeforeTheLocksAreFree(t *testing.T) {
	t.Parallel()
	for name, cause := range map[string]error{"lost": errors.New("no answer"), "closed": core.ErrClosed} {
		s := start(t)
		readErr := make(chan error, 1)
		s.ended = func() {
			if err := s.Conn.SetReadDeadline(time.Now().Add(20 * time.Millisecond)); err != nil {
				t.Error(err)
			}
			_, err := s.Conn.Read(make([]byte, 1))
			readErr <- err
		}
		s.session.End(cause)
		var timeout interface{ Timeout() bool }
		if err := <-readErr; !errors.As(err, &timeout) || !timeout.Timeout() {
			t.Errorf("%s: during Ended, the server reads %v; want nothing", name, err)
		}
	}
}
