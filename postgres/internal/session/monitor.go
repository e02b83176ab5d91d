package session

import (
	"fmt"
	"time"

	"github.com/distlock/distlock-go/core"
)

// A monitor notices when the server of a session is silent. It reports a late reply early, and
// ends the session before the server may have freed the locks. Guarded by the session's lock.
type monitor struct {
	session    *Session
	interval   time.Duration // how long the server may be silent before it is pinged
	timeout    time.Duration // how long a reply may take
	overdue    time.Time     // silentSince, once the reply was found to be overdue
	stallAfter time.Duration // how late a reply is when Events.Stalled is called
	stallTimer *time.Timer   // runs checkStall, or nil
}

// run returns why the session must end. A server process that dies closes the connection, which
// the reader sees at once; a network partition produces no error.
//
// A holder must stop before the server frees its locks. The server does so at the earliest
// Options.ServerTimeout after it last received anything from the client. The client gives up after
// interval + timeout, which is at most two thirds of that.
//
// A process that was paused for longer does not know whether it still has its locks: it does if
// the kernel kept the connection alive, and not if the whole machine was suspended or the session has a
// silence limit. So it pings at once, and Session.Confirm waits for the reply.
func (m *monitor) run() (err error) {
	for next := m.interval; err == nil; next, err = m.check() {
		select {
		case <-m.session.done:
			return core.ErrClosed
		case <-time.After(next):
		}
		if m.session.events.ShouldClose() {
			return core.ErrClosed
		}
	}
	return err
}

// check returns when to check again, or an error if a reply is overdue. If nothing is in flight
// and the server has been silent for the interval, check pings it.
func (m *monitor) check() (time.Duration, error) {
	s := m.session
	s.Lock()
	defer s.Unlock()
	if s.cause != nil {
		return 0, s.cause
	}
	if len(s.inFlight) == 0 {
		if quiet := s.unconfirmedFor(); quiet < m.interval || s.writing {
			return max(m.interval-quiet, m.interval/10), nil
		}
		s.send(&batch{sent: time.Now()}) // A Sync alone is the cheapest request that has a reply.
		s.flush()                        // Ops may have been added during the write, and the reply may be there already.
		return min(m.interval, m.timeout), nil
	}
	allowed, since := m.timeout+s.inFlight[0].extraTime, m.silentSince()
	switch due := time.Until(since.Add(allowed)); {
	case due > 0:
		return min(due, m.interval), nil
	case !m.overdue.Equal(since):
		m.overdue = since // On a very busy machine the reply may be there, and the reader has not run yet.
		return m.timeout / 10, nil
	}
	return 0, fmt.Errorf("no reply from the server for %v", allowed.Round(time.Millisecond))
}

// expectReply starts the stall timer unless it runs, so a busy session sets one timer in each
// stallAfter, and not one for each batch. The session's lock is held.
func (m *monitor) expectReply() {
	if m.stallTimer == nil {
		m.stallTimer = time.AfterFunc(m.stallAfter, m.checkStall)
	}
}

// checkStall reports a late reply, repeatedly, until nothing is in flight.
func (m *monitor) checkStall() {
	s := m.session
	s.Lock()
	if len(s.inFlight) == 0 {
		m.stallTimer = nil
		s.Unlock()
		return
	}
	due := time.Until(m.silentSince().Add(m.stallAfter + s.inFlight[0].extraTime))
	if due > 0 {
		m.stallTimer.Reset(min(due, m.stallAfter))
	} else {
		m.stallTimer.Reset(m.stallAfter)
		defer s.events.Stalled() // Without the lock.
	}
	s.Unlock()
}

// silentSince returns since when the oldest batch in flight has waited without any message from
// the server. The session's lock is held.
func (m *monitor) silentSince() time.Time {
	if sent := m.session.inFlight[0].sent; sent.After(m.session.lastReceived) {
		return sent
	}
	return m.session.lastReceived
}
