package sqldb

import (
	"context"
	"slices"
	"sync"
	"time"
)

// A loginSet has the logins that go on in the background. Each takes up a place in the *sql.DB, also if its server
// is dead. The zero value is empty.
type loginSet struct {
	mu     sync.Mutex
	logins []*backgroundLogin
}

// A backgroundLogin is one member of a loginSet.
type backgroundLogin struct {
	began   time.Time
	aborted time.Time // when abortHung has called cancel, or zero
	cancel  context.CancelFunc
	ended   chan struct{} // closed by remove
}

// add records a login that cancel aborts. The caller must call remove when the login has ended.
func (s *loginSet) add(cancel context.CancelFunc) *backgroundLogin {
	login := &backgroundLogin{began: time.Now(), cancel: cancel, ended: make(chan struct{})}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.logins = append(s.logins, login)
	return login
}

func (s *loginSet) remove(login *backgroundLogin) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.logins = slices.DeleteFunc(s.logins, func(other *backgroundLogin) bool { return other == login })
	close(login.ended)
}

func (s *loginSet) isEmpty() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.logins) == 0
}

// abortHung aborts the logins that have taken probeTimeout or more. It is meant for a server that is not slow, whose
// logins take that long only on a dead connection. The channel is closed when one of them has ended. It is nil if none
// was aborted within passingTime, so that a login which ignores its context does not delay every request.
func (s *loginSet) abortHung() (ended <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, login := range s.logins {
		if login.aborted.IsZero() && time.Since(login.began) >= probeTimeout {
			login.aborted = time.Now()
			login.cancel()
		}
		if time.Since(login.aborted) < passingTime {
			ended = login.ended
		}
	}
	return ended
}
