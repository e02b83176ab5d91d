package waiting

import (
	"cmp"
	"context"
	"errors"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/postgres/internal/holds"
	"github.com/distlock/distlock-go/postgres/internal/scripted"
	"github.com/distlock/distlock-go/postgres/internal/session"
)

// A wait that times out just as it is granted may have released the turnstile, so it starts again
// at the turnstile.
func TestAWaitThatMayHaveLeftTheTurnstile(t *testing.T) {
	for _, granted := range []bool{false, true} {
		s := newFixture(t)
		st := s.newWait(session.OpWrite)
		served := make(chan waitState)
		go func() { served <- st.run(behindTurnstile) }()
		s.Expect("distlock_begin_wait", "", "distlock_wait_write")
		s.FailWith(session.CodeLockTimeout)
		s.Ready()
		if granted {
			s.Reply("distlock_undo", session.ReplySilent)
			s.Expect("distlock_unlock_all")
			s.Row(nil, scripted.Number(0))
			s.Ready()
			s.Expect("distlock_begin_wait", "", "distlock_wait_gate")
		} else {
			s.Reply("distlock_undo", notHeld)
			s.Expect("distlock_begin_wait", "", "distlock_wait_write")
		}
		s.session.End(core.ErrClosed)
		<-served
	}
}

// Once a writer is reported as waiting, later readers must be blocked. So the report comes when
// the server has confirmed that the writer holds the turnstile or is queued for it, and not after
// a delay. After a grant, the remaining callers wait until they are queued again.
func TestWaitIsReportedOnceQueued(t *testing.T) {
	t.Parallel()
	for _, free := range []bool{true, false} {
		s := newFixture(t)
		st := s.newWait(session.OpWrite)
		w := st.wait
		queued := w.join(newCaller(context.Background()))
		served := make(chan waitState)
		go func() { served <- st.run(atGate) }()
		s.Expect("distlock_begin_wait", "", "distlock_wait_gate")
		time.Sleep(20 * time.Millisecond) // The server is busy.
		if isClosed(queued) {
			t.Error("the wait is reported before it is queued")
		}
		if free {
			s.PreludeDone()
			s.Row(scripted.Number(session.ReplyTaken), scripted.Number(0))
			s.Ready()
			s.Expect("distlock_begin_wait", "", "distlock_wait_write")
		} else {
			s.SendInfo("distlock waits")
		}
		<-queued
		if w.deliver(nil); isClosed(w.join(newCaller(context.Background()))) {
			t.Error("the next caller counts as queued although the grant consumed the queue entry")
		}
		s.session.End(core.ErrClosed)
		<-served
	}
}

// A statement that is timing out gets no cancel request when its caller gives up, even if the reply
// is late. The request could hit the next statement, which is an error in the server's log.
func TestWaitThatIsTimingOutIsNotCancelled(t *testing.T) {
	const slice, late = time.Second, 50 * time.Millisecond
	for name, c := range map[string]struct {
		timeout   time.Duration // of the caller
		giveUp    time.Duration // when the caller leaves; 0 is just after the end of the slice
		cancelled bool
	}{
		"a shortened slice":            {timeout: slice / 2},
		"a whole slice":                {timeout: time.Hour},
		"a slice that is still to run": {timeout: time.Hour, giveUp: slice / 2, cancelled: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				client, server := net.Pipe()
				s, conn := scripted.Between(t, client, server)
				f := newFixtureOn(t, s, conn)
				st := f.newWait(session.OpLock)
				st.wait.callers[0].deadline = time.Now().Add(c.timeout)
				d := st.beginSlice()
				served := make(chan waitState)
				go func() { served <- st.block(session.WaitLock(st.Keys.Data, d, false), granted, atLock) }()
				s.Expect("distlock_begin_wait", "", "distlock_wait_lock")
				time.Sleep(cmp.Or(c.giveUp, d+time.Millisecond))
				st.wait.end()
				time.Sleep(late)
				s.PreludeDone()
				s.Row(scripted.Number(0), nil)
				s.Ready()
				if state := <-served; state != atLock {
					t.Errorf("the state is %d, want that of a timeout", state)
				}
				if n := s.Cancels.Load(); (n > 0) != c.cancelled {
					t.Errorf("%d cancel requests, want any: %v", n, c.cancelled)
				}
				_ = server.Close()
			})
		})
	}
}

// newWait returns a wait with one caller, on the session of the fixture.
func (f *fixture) newWait(take session.Opcode) *sessionWait {
	w := newSharedWait(f.object(take))
	w.join(newCaller(context.Background()))
	return &sessionWait{Object: w.object, wait: w, session: f.session, ctx: w.ctx}
}

// A wait that all callers have left before it had a session sends nothing to the server, which
// could still grant it the lock.
func TestWaitWithoutCallersSendsNothing(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	sw := &serverWaiter{pool: s.pool, wait: newSharedWait(s.object(session.OpLock))}
	if state, _ := sw.waitOn(t.Context(), s.session); state != stopped || !s.session.Alive() {
		t.Errorf("the state is %d; the session is alive: %v", state, s.session.Alive())
	}
}

// A notify flag that could not be set costs only that flag: by the time of its undo, the session
// may hold the permit that it waited for.
func TestAFailedFlagCostsNothingElse(t *testing.T) {
	s := newFixture(t)
	done := make(chan waitState)
	go func() { done <- s.newWait(0).run(behindGate) }()
	for listening, failed, undone := false, false, false; !undone; s.Ready() {
		names := s.Batch()
		if slices.Contains(names, "distlock_unlock_all") || slices.Contains(names, "distlock_wait_queue") && len(names) > 1 {
			t.Fatalf("the server gets %q", names)
		}
		switch names[0] {
		case "":
			listening = true
			s.PreludeDone()
		case "distlock_batch", "distlock_undo":
			if undone = names[0] == "distlock_undo"; listening && !failed {
				failed = true
				s.Fail()
			} else {
				s.Row(scripted.Replies(make([]int32, s.Ops)...), scripted.Number(0))
			}
		default:
			s.Row(nil, scripted.Number(0))
		}
	}
	s.session.End(core.ErrClosed)
	<-done
}

// An attempt that is behind an abandoned wait at an unreachable server reports why, and ends
// when the provider is closed.
func TestTryBehindAnAbandonedWait(t *testing.T) {
	s := newFixture(t)
	q, w := NewQueue(s.pool, 0, true), newSharedWait(s.object(session.OpLock))
	w.setError(errors.New("the network is down"))
	q.waits.Add(w.object.Keys.Data, w)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := q.Try(ctx, w.object); !errors.Is(err, core.ErrUnavailable) {
		t.Error("the reason is not reported:", err)
	}
	_ = s.pool.Engine.Close()
	if _, err := q.Try(t.Context(), w.object); !errors.Is(err, core.ErrClosed) {
		t.Error(err)
	}
}

type eventLog chan core.EventType

func (l eventLog) Observe(_ context.Context, e core.Event) { l <- e.Type }

// Waits that poll one after another are one degraded period.
func TestPollingIsReportedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		events := make(eventLog, 99)
		r := &pollingReporter{observer: events, quiet: time.Second}
		for range 9 {
			r.begin(t.Context(), &holds.Object{})
			r.end()
			time.Sleep(time.Second / 2)
		}
		time.Sleep(time.Hour)
		if len(events) != 2 || <-events != core.EventDegraded || <-events != core.EventRecovered {
			t.Error("want one degraded event, and then one recovered event")
		}
	})
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

func TestPollsWakeBeforeTheDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		w := newSharedWait(nil)
		w.join(newCaller(t.Context()))
		w.join(newCaller(ctx))
		if pause := w.limitPause(time.Hour); pause >= time.Second {
			t.Errorf("a shared wait pauses for %v", pause)
		}
		if new(pollingWait).Sleep(ctx, time.Hour); ctx.Err() != nil {
			t.Error("a wait without a session has slept until its deadline")
		}
	})
}
