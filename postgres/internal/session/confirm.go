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

// ConfirmGrant checks that a lock which a wait was granted is still safe to use. It must be called before the
// user gets a handle. It returns why the session has ended, or nil.
//
// No pings are sent during a wait, and the grant may have been read long after the server sent it. So much of
// ServerTimeout, after which the server frees the lock, may have passed. ConfirmGrant sends the ping that is
// due, and waits for the reply only if the monitor could otherwise notice a dead connection too late.
func (s *Session) ConfirmGrant() error {
	s.Lock()
	age := s.unconfirmedFor()
	s.Unlock()
	config := s.conn.config
	if age < config.PingInterval {
		return nil // No ping is due.
	}
	ping := s.Ping()
	// An unanswered ping ends the session after PingTimeout. That must be before the server frees the locks,
	// with half a PingTimeout to spare. With the defaults: age + 8 s + 4 s < 15 s, so an age below 3 s.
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
