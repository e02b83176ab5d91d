package session

import (
	"cmp"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
)

// A reader is the goroutine of a session that receives the server's messages, and gives the ops their results.
type reader struct {
	session *Session
}

// run receives until the connection or the session ends, and returns why.
func (r reader) run() error {
	for {
		m, err := r.session.conn.pg.Frontend().Receive()
		if err != nil {
			return err
		}
		switch m := m.(type) {
		case *pgproto3.BindComplete:
			continue // It is part of every reply, and says nothing.
		case *pgproto3.ReadyForQuery:
			err = r.completeBatch()
		case *pgproto3.NotificationResponse:
			r.reportRelease(m.Channel)
		default:
			err = r.receive(m)
		}
		if err != nil {
			return err
		}
	}
}

// reportRelease passes on a notification, if its channel is that of a notify flag.
func (r reader) reportRelease(channel string) {
	digits, ours := strings.CutPrefix(channel, channelPrefix)
	flag, err := strconv.ParseUint(digits, 16, 64)
	if ours && err == nil {
		r.session.events.Notified(int64(flag))
	}
}

// receive handles one message within the reply to a batch. An error ends the session.
func (r reader) receive(m pgproto3.BackendMessage) error {
	s := r.session
	s.Lock()
	defer s.Unlock()
	if s.cause != nil {
		return s.cause // The ops already have their result.
	}
	if !arrivesWithEndOfBatch(m) { // The end of the batch records its own time.
		s.lastReceived = time.Now()
	}
	b, st := r.currentStep() // Each is nil if it is not awaiting a reply.
	switch m := m.(type) {
	case *pgproto3.ErrorResponse:
		err := pgconn.ErrorResponseToPgError(m)
		isFatal := cmp.Or(err.SeverityUnlocalized, err.Severity) != "ERROR"
		if b == nil || isFatal {
			return err
		}
		b.err = err // The server skips the rest of the batch.
	case *pgproto3.ParseComplete:
		if st != nil {
			st.preparing = false
		}
	case *pgproto3.NoticeResponse:
		if st != nil && m.Message == queuedNotice {
			st.ops[0].signalQueued()
		}
	case *pgproto3.DataRow:
		err := s.decoder.row(st, m.Values)
		if errors.Is(err, errTokenSource) {
			b.err = err // The fencing tokens are unusable. That fails the batch, but not the session.
			return nil
		}
		return err
	case *pgproto3.CommandComplete:
		if st == nil {
			return fmt.Errorf("%w: a reply without a request", errReply)
		}
		b.current++
	}
	return nil // The other messages confirm a step, or report a setting.
}

// arrivesWithEndOfBatch reports whether the server buffers such a message until the batch ends.
func arrivesWithEndOfBatch(m pgproto3.BackendMessage) bool {
	switch m.(type) {
	case *pgproto3.DataRow, *pgproto3.CommandComplete:
		return true
	default:
		return false
	}
}

// currentStep returns the batch and the statement that the server is replying to, or nil for each if there is none.
// The session's lock is held.
func (r reader) currentStep() (*batch, *step) {
	if len(r.session.inFlight) == 0 {
		return nil, nil
	}
	b := r.session.inFlight[0]
	if b.current >= len(b.steps) {
		return b, nil
	}
	return b, &b.steps[b.current]
}

// completeBatch ends the oldest batch, delivers its results, and sends the pending ops. An error ends the session.
func (r reader) completeBatch() error {
	s := r.session
	s.Lock()
	if len(s.inFlight) == 0 {
		s.Unlock()
		return nil // The session has just ended.
	}
	b := s.inFlight[0]
	if b.err == nil && b.current != len(b.steps) {
		s.Unlock()
		return fmt.Errorf("%w: replies to %d of %d statements", errReply, b.current, len(b.steps))
	}
	s.inFlight = slices.Delete(s.inFlight, 0, 1)
	r.recordReply(b)

	if b.err != nil {
		s.holdBack = true // The undo must be sent before the pending ops.
		s.Unlock()
		traceEnd(s.conn, b, b.err)
		r.undoBatch(b)
		return nil //nolint:nilerr // The batch has failed, not the session.
	}

	// The callers of a large batch are likely to add their next ops at once, which should be sent together.
	const largeBatch = 8
	worthGathering := len(b.ops) >= largeBatch
	s.holdBack = worthGathering
	record(nil, b.ops)
	s.flush()
	s.Unlock()
	traceEnd(s.conn, b, nil)
	deliver(b.ops)
	if worthGathering {
		r.gather(len(b.ops))
	}
	return nil
}

// recordReply tells the monitor that b has its reply. The session's lock is held.
func (r reader) recordReply(b *batch) {
	s := r.session
	s.lastReceived = time.Now()
	s.confirmed = b.sent
	if b.isMonitorPing() {
		s.pings--
	}
	if b.waitsAtServer() {
		s.waitEnded = s.lastReceived
	}
}

// gather delays the next batch for some microseconds, so that the callers who have just got their replies can
// add their next ops to it. Otherwise the first of those ops would be sent alone, and a statement costs the
// server as much as thirty more ops in a batch.
//
// gather yields the processor until there is an op for each caller, or no more arrive. The rounds and the time
// are limited, because in a busy process a yield can take long, while the next reply is waiting to be read.
func (r reader) gather(callers int) {
	const maxRounds = 32
	const maxTime = time.Millisecond
	s := r.session
	start := time.Now()
	s.Lock()
	defer s.Unlock()
	for round := range maxRounds {
		before := len(s.pending)
		if before >= callers || time.Since(start) >= maxTime {
			break
		}
		s.Unlock()
		runtime.Gosched()
		s.Lock()
		nothingArrived := len(s.pending) == before
		if nothingArrived && round > 0 { // After one round the callers may not have run yet.
			break
		}
	}
	s.holdBack = false
	s.flush()
}

// undoBatch cleans up after a batch that has failed. Advisory locks survive an error, and the error does not
// say which ops have run. So each op is undone, or its handler records that the outcome is unknown. If an op
// cannot be undone, or its undo fails, the session ends. The ops of a batch of several are then sent again,
// each alone, so that only the op that caused the error fails; see splitRetries.
//
// An undo cannot unlock what a later op has locked. Pending ops are held back and sent after it. A second batch
// that was already in flight may run before it, but has other keys, because package holds lets only one op at a
// time take a key. (Shared keys are the exception, and are the case in which the handler records an unknown
// outcome.) For this to hold, an undo may name keys beyond those of its op only if its handler can have nothing
// else in flight.
//
// Undos are batched only with undos, in a statement that takes no lock and generates no token. So a full lock
// table or a dropped sequence, which may have caused the error, cannot fail them too.
func (r reader) undoBatch(b *batch) {
	s := r.session
	undo, ok := b.undoOps()
	if !ok {
		s.End(fmt.Errorf("it is not known what the session holds after an error: %w", b.err))
	}
	if s.decoder.lostTokenSource(b) {
		s.stale.Store(true) // New holds need another session.
	}
	s.Lock()
	s.holdBack = false
	if cause := s.cause; cause != nil { // The session has ended, above or otherwise, which frees all its locks.
		s.Unlock()
		s.finish(cause, b.ops...)
		return
	}
	s.encoder.forgetUnprepared(b)
	retry, failed := b.splitRetries()

	// The callers get the error only after the last undo, or at once if there is none.
	reportFailure := func() { s.finish(b.err, failed...) }
	if len(undo) > 0 {
		undo[len(undo)-1].Then(reportFailure)
	}
	s.pending = slices.Concat(undo, retry, s.pending)
	s.flush()
	s.Unlock()
	if len(undo) == 0 {
		reportFailure()
	}
}
