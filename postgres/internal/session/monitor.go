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

// A silenceError is the cause with which a monitor ends its session.
type silenceError struct {
	what string
	took time.Duration
}

func (e silenceError) Error() string {
	return fmt.Sprintf("%s for %v", e.what, e.took.Round(time.Millisecond))
}

// run pings the server and watches for overdue replies until the session must end, and returns the reason. It
// exists for network partitions, which produce no error. (A server process that dies closes the connection, and
// the reader sees that at once.)
//
// A holder must stop before the server frees its locks, which happens no sooner than Options.ServerTimeout
// after the server last heard from the client. So the client sends a request in each interval, even if earlier
// ones are unanswered, and gives up two thirds of ServerTimeout after it sent the last request that was
// answered: after 10 s of 15 s. The last third is a margin for a busy process, whose timers fire late. A ping
// that is sent late gets only Config.BriefTimeout for its reply, so a late ping and a slow reply do not add up.
//
// A process that was paused beyond that limit does not know whether it still has its locks: it does if the
// kernel kept the connection alive, and not if the whole machine was suspended or the server ends silent
// sessions. So it pings at once, and Session.Confirm waits for the reply.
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
	return 0, silenceError{"no reply from the server", due.Sub(s.inFlight[0].sent)}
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
	// Find the age of the newest request: the last one in flight, or else the last one that was answered.
	sinceLastRequest := s.unconfirmedFor()
	for _, b := range s.inFlight {
		if b.waitsAtServer() {
			return m.interval // A session that is blocked in a wait has no holds, and needs no ping.
		}
		sinceLastRequest = time.Since(b.sent)
	}
	if sinceLastRequest < m.interval || s.writing {
		// While another write blocks a ping that is due, the minimum pause keeps the monitor from spinning.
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
		s.End(silenceError{"no request could be sent", limit})
	})
	defer watchdog.Stop()
	s.pings++
	s.send(&batch{sent: time.Now()}) // A Sync alone is the cheapest request that has a reply.
	s.flush()                        // Ops may have been added during the write, and the reply may be there already.
}

// replyDue returns when the oldest batch in flight must have its reply. That is normally the earlier of two
// deadlines: the ping timeout, and the time at which holders must stop because the server may soon free their
// locks. The session's lock is held.
func (m *monitor) replyDue() time.Time {
	s := m.session
	oldest := s.inFlight[0]
	config := s.conn.config
	if oldest.waitsAtServer() {
		// The batch waits for a lock for up to extraTime, and the session has no holds to lose. The ping
		// timeout is capped here: its default grows with ServerTimeout, and would keep a waiter on a dead
		// connection.
		cappedTimeout := min(m.timeout, 3*config.BriefTimeout)
		return m.silentSince().Add(oldest.extraTime + cappedTimeout)
	}
	// The holders' deadline counts from when the last answered request was sent. After a long wait for a lock
	// it would already be past, so such a request counts as sent one ping interval before its reply. That is
	// safe because Session.ConfirmGrant pings the server before the lock is used.
	confirmed := latest(s.confirmed, s.waitEnded.Add(-m.interval))
	// A request that is sent close to that deadline, or after it, still gets BriefTimeout for its reply.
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

// checkStall runs on the stall timer, and calls Events.Stalled if the server has been silent for too long while
// a reply is due. It sets the timer again as long as a batch is in flight.
func (m *monitor) checkStall() {
	s := m.session
	s.Lock()
	if len(s.inFlight) == 0 {
		m.stallTimer = nil
		s.Unlock()
		return
	}
	// extraTime is how long the batch may block at the server, as when it waits for a lock.
	allowedSilence := m.stallAfter + s.inFlight[0].extraTime
	untilStall := time.Until(m.silentSince().Add(allowedSilence))
	if untilStall > 0 {
		// Look again within stallAfter: by then another batch, with an earlier limit, may be the oldest.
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
