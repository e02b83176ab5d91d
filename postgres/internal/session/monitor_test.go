package session

import (
	"errors"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/postgres/internal/scripted"
)

// A monitor that was paused for longer than the server's timeout pings the server instead of
// declaring the locks lost.
func TestAPauseEndsNoSession(t *testing.T) {
	t.Parallel()
	server, conn := scripted.New(t)
	s := startWith(t, &Config{PingInterval: 5 * time.Millisecond, PingTimeout: time.Hour, BriefTimeout: time.Hour, ServerTimeout: 3 * time.Hour}, server, conn)
	s.session.Lock()
	s.session.confirmed = time.Now().Add(-4 * time.Hour)
	s.session.Unlock()
	for range 2 {
		s.Expect()
		s.Ready()
	}
	if !s.session.Alive() {
		t.Error("the session has ended")
	}
}

// After a pause only the reply to a new request confirms the locks, not a reply that was in
// flight during the pause.
func TestConfirmAfterAPause(t *testing.T) {
	t.Parallel()
	for _, kept := range []bool{true, false} {
		s := start(t)
		if err := s.session.Confirm(); err != nil { // The server is not asked.
			t.Fatal(err)
		}
		o := Limits(0, 0)
		s.session.Add(o)
		s.Expect("distlock_limits")
		s.session.Lock()
		s.session.inFlight[0].sent = time.Now().Add(-3 * time.Hour)
		s.session.Unlock()
		s.Row(nil, scripted.Number(0))
		s.Ready()
		<-o.Done

		confirmed := make(chan error, 1)
		go func() { confirmed <- s.session.Confirm() }()
		s.Expect()
		if len(confirmed) > 0 {
			t.Fatalf("before the reply: %v", <-confirmed)
		}
		if kept {
			s.Ready()
		} else {
			_ = s.Conn.Close()
		}
		if err := <-confirmed; kept && err != nil || !kept && !errors.Is(err, core.ErrUnavailable) {
			t.Errorf("the server has kept the session: %v; Confirm: %v", kept, err)
		}
	}
}
