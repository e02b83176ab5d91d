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
	interval   time.Duration // the longest time between two requests
	timeout    time.Duration // how long a reply may take
	late       *batch        // the last batch whose reply was found to be late
	graceEnd   time.Time     // before which the session does not end for lack of that reply
	stallAfter time.Duration // how late a reply is when Events.Stalled is called
	stallTimer *time.Timer   // runs checkStall, or nil
}

// run returns why the session must end. A server process that dies closes the connection, which
// the reader sees at once; a network partition produces no error.
//
// A holder must stop before the server frees its locks. The server does so at the earliest
// Options.ServerTimeout after it last received anything from the client. The client sends a request in
// each interval, whether or not the earlier ones have their replies, and gives up if one is overdue. So however late
// the replies are, it gives up two thirds of that time after the last confirmed request was sent. The last third is
// for a busy process, whose timers are late. A ping that is sent late gets only Config.BriefTimeout, so these delays do not add up.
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

// check sends the ping that is due, and returns when to check again, or an error if a reply is overdue.
func (m *monitor) check() (time.Duration, error) {
	s := m.session
	s.Lock()
	defer s.Unlock()
	if s.cause != nil {
		return 0, s.cause
	}
	nextPing := m.pingIfDue()
	if len(s.inFlight) == 0 {
		return nextPing, nil
	}
	due := m.replyDue()
	if oldest := s.inFlight[0]; m.late != oldest {
		brief := s.conn.config.BriefTimeout
		if left := min(time.Until(due), brief+oldest.extraTime-time.Since(oldest.sent)); left > 0 {
			return min(left, nextPing), nil
		}
		m.late = oldest
		m.graceEnd = time.Now().Add(brief / 10) // After a pause the reply may be there, and the reader has not run yet.
	}
	if left := max(time.Until(due), time.Until(m.graceEnd)); left > 0 {
		return min(left, nextPing), nil
	}
	return 0, fmt.Errorf("no reply from the server for %v", due.Sub(s.inFlight[0].sent).Round(time.Millisecond))
}

// pingIfDue pings the server if no request was sent for the interval, and returns when the next ping may be due. A session that
// waits at the server holds nothing, and needs none. The session's lock is held, except during the write.
func (m *monitor) pingIfDue() time.Duration {
	s := m.session
	quiet := s.unconfirmedFor()
	for _, b := range s.inFlight {
		if b.extraTime > 0 {
			return m.interval
		}
		quiet = time.Since(b.sent)
	}
	if quiet < m.interval || s.writing {
		return max(m.interval-quiet, m.interval/10)
	}
	// Behind requests that a dead network has not taken, the write can block the monitor itself.
	config := s.conn.config
	limit := max(config.BriefTimeout, config.ServerTimeout*2/3-s.unconfirmedFor())
	blocked := time.AfterFunc(limit, func() { s.End(fmt.Errorf("no request could be sent for %v", limit.Round(time.Millisecond))) })
	defer blocked.Stop()
	s.pings++
	s.send(&batch{sent: time.Now()}) // A Sync alone is the cheapest request that has a reply.
	s.flush()                        // Ops may have been added during the write, and the reply may be there already.
	return m.interval
}

// replyDue returns when the oldest batch in flight must have its reply. The session's lock is held.
func (m *monitor) replyDue() time.Time {
	s := m.session
	oldest := s.inFlight[0]
	config := s.conn.config
	if oldest.extraTime > 0 { // No hold is at stake, so a long ServerTimeout must not keep a waiter on a dead connection.
		return m.silentSince().Add(oldest.extraTime + min(m.timeout, 3*config.BriefTimeout))
	}
	confirmed := latest(s.confirmed, s.waitEnded.Add(-m.interval)) // see Session.ConfirmGrant
	byServer := latest(confirmed.Add(config.ServerTimeout*2/3), oldest.sent.Add(config.BriefTimeout))
	bySilence := m.silentSince().Add(m.timeout)
	if byServer.Before(bySilence) {
		return byServer
	}
	return bySilence
}

func latest(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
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
	return latest(m.session.inFlight[0].sent, m.session.lastReceived)
}
