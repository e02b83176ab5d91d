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
func (m *monitor) run() error {
	pause := m.interval
	for {
		select {
		case <-m.session.done:
			return core.ErrClosed
		case <-time.After(pause):
		}
		if m.session.events.ShouldClose() {
			return core.ErrClosed
		}
		untilNextCheck, err := m.check()
		if err != nil {
			return err
		}
		pause = untilNextCheck
	}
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
	if left := m.timeLeft(s.inFlight[0], due); left > 0 {
		return min(left, nextPing), nil
	}
	return 0, fmt.Errorf("no reply from the server for %v", due.Sub(s.inFlight[0].sent).Round(time.Millisecond))
}

// timeLeft returns how long to wait before looking for the reply to the oldest batch again. If that is not
// positive, the session must end. The session's lock is held.
//
// After a pause of the process, a reply that seems late may be there, and the reader has just not run yet. So a
// batch gets a short grace period from when it is first found to be late: past its due time, or slower than
// Config.BriefTimeout allows.
func (m *monitor) timeLeft(oldest *batch, due time.Time) time.Duration {
	if m.late != oldest {
		brief := m.session.conn.config.BriefTimeout
		untilDue := time.Until(due)
		untilSlow := brief + oldest.extraTime - time.Since(oldest.sent)
		if untilLate := min(untilDue, untilSlow); untilLate > 0 {
			return untilLate
		}
		m.late = oldest
		m.graceEnd = time.Now().Add(brief / 10)
	}
	return max(time.Until(due), time.Until(m.graceEnd))
}

// pingIfDue pings the server if no request was sent for the interval, and returns when the next ping may be due.
// The session's lock is held, except during the write.
func (m *monitor) pingIfDue() time.Duration {
	s := m.session
	sinceLastRequest := s.unconfirmedFor() // the last one that has a reply; those in flight are later
	for _, b := range s.inFlight {
		if b.waitsAtServer() {
			return m.interval // Such a session holds nothing, and needs no ping.
		}
		sinceLastRequest = time.Since(b.sent)
	}
	if sinceLastRequest < m.interval || s.writing {
		shortestPause := m.interval / 10
		return max(m.interval-sinceLastRequest, shortestPause)
	}
	m.ping()
	return m.interval
}

// ping writes a ping. Behind requests that a dead network has not taken, that write can block the monitor itself,
// so a timer then ends the session in its place. The session's lock is held, except during the write.
func (m *monitor) ping() {
	s := m.session
	config := s.conn.config
	limit := max(config.BriefTimeout, config.safeSilence()-s.unconfirmedFor())
	watchdog := time.AfterFunc(limit, func() {
		s.End(fmt.Errorf("no request could be sent for %v", limit.Round(time.Millisecond)))
	})
	defer watchdog.Stop()
	s.pings++
	s.send(&batch{sent: time.Now()}) // A Sync alone is the cheapest request that has a reply.
	s.flush()                        // Ops may have been added during the write, and the reply may be there already.
}

// replyDue returns when the oldest batch in flight must have its reply. The session's lock is held.
func (m *monitor) replyDue() time.Time {
	s := m.session
	oldest := s.inFlight[0]
	config := s.conn.config
	if oldest.waitsAtServer() {
		// No hold is at stake, so a long ServerTimeout must not keep a waiter on a dead connection.
		return m.silentSince().Add(oldest.extraTime + min(m.timeout, 3*config.BriefTimeout))
	}
	// The server's timeout counts from the last request that it has confirmed. If that was a long wait for a lock,
	// it counts as sent one interval before its reply; Session.ConfirmGrant makes that safe.
	confirmed := latest(s.confirmed, s.waitEnded.Add(-m.interval))
	// The holders must stop before the server frees their locks, but even a request that is sent late gets a moment.
	byServerTimeout := latest(confirmed.Add(config.safeSilence()), oldest.sent.Add(config.BriefTimeout))
	byPingTimeout := m.silentSince().Add(m.timeout)
	if byServerTimeout.Before(byPingTimeout) {
		return byServerTimeout
	}
	return byPingTimeout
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

// checkStall runs on the stall timer. It reports a late reply, and sets the timer again until nothing is in flight.
func (m *monitor) checkStall() {
	s := m.session
	s.Lock()
	if len(s.inFlight) == 0 {
		m.stallTimer = nil
		s.Unlock()
		return
	}
	allowedSilence := m.stallAfter + s.inFlight[0].extraTime
	untilStall := time.Until(m.silentSince().Add(allowedSilence))
	if untilStall > 0 {
		m.stallTimer.Reset(min(untilStall, m.stallAfter))
		s.Unlock()
		return
	}
	m.stallTimer.Reset(m.stallAfter)
	s.Unlock()
	s.events.Stalled()
}

// silentSince returns since when the oldest batch in flight has waited without any message from
// the server. The session's lock is held.
func (m *monitor) silentSince() time.Time {
	return latest(m.session.inFlight[0].sent, m.session.lastReceived)
}
