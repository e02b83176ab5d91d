package session

import "time"

// This file is how a session finds out that it still has its locks.

// Confirm returns nil if the session still has its locks, or else why it has ended. That is
// known at once, unless the process was paused: then Confirm waits for a ping, at most for the
// ping timeout.
//
// A reply proves something only about the time at which its request was sent, because the reply
// may have waited in a buffer during the whole pause.
func (s *Session) Confirm() error {
	s.Lock()
	age := s.unconfirmedFor()
	s.Unlock()
	if age <= s.conn.config.safeSilence() {
		return nil
	}
	ping := s.Ping()
	<-ping.Done
	return ping.Err
}

// ConfirmGrant must be called after a wait has got its lock, and before there is a handle. It returns why the
// session has ended, or nil.
//
// The grant may have come at any time of the wait, and may have been read late. The server's timeout may have run
// since then. So ConfirmGrant sends the ping that is due, and waits for the reply if the monitor could otherwise end
// the session too late. With the defaults, that is if the statement was sent more than 3 s ago.
func (s *Session) ConfirmGrant() error {
	s.Lock()
	age := s.unconfirmedFor()
	s.Unlock()
	config := s.conn.config
	if age < config.PingInterval {
		return nil // No ping is due.
	}
	ping := s.Ping()
	// If the ping gets no reply, the session must end before the server frees its locks, with half a timeout to spare.
	wouldEndInTime := age+config.PingTimeout*3/2 < config.ServerTimeout
	if wouldEndInTime {
		return nil
	}
	<-ping.Done
	s.Lock()
	defer s.Unlock()
	return s.cause
}

// unconfirmedFor returns the age of the last request that has a reply. It also uses the wall
// clock, because the monotonic clock stops while a machine is suspended. The lock is held.
func (s *Session) unconfirmedFor() time.Duration {
	now := time.Now()
	return max(now.Sub(s.confirmed), now.Round(0).Sub(s.confirmed))
}
