// Package session is one connection to the server that many holds share. It has the SQL that
// takes and releases advisory locks and makes fencing tokens, and decodes the replies and errors.
// It does not track what is held or who waits: it reports to the layer above through [Events] and
// [Handler].
//
// A [Dialer] finds the primary and opens a [Conn]. A [Session] takes over the connection, and
// runs each [Op] that is added to it as part of a batch. The files whose names end in sql.go have the SQL.
package session

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/distlock/distlock-go/core"
)

// Events receives what happens to a session. Its methods are called without the session's lock.
type Events interface {
	// Ended is called once, when the session has ended. The connection may be closed when Ended
	// returns, and the server then frees the locks, so the holders must know by then.
	Ended(cause error)

	// Notified reports a release of the object with that notify flag.
	Notified(flag int64)

	// Stalled reports that a reply is late, long before the session would time out.
	Stalled()

	// ShouldClose is called periodically, and reports whether the session is no longer needed.
	ShouldClose() bool
}

// A Session is one connection, and the server process behind it, that many holds share. Callers
// add ops. All ops that are added while the server works on earlier ones are sent together, as
// one statement.
//
// Three parties use a session. Callers add ops, and write them to the connection if nothing
// holds them back. The reader is always receiving, so it sees at once when the connection is
// closed. The monitor notices a connection that is silent.
//
// When the session ends the server frees all its locks, so all holds must end. The first party
// that notices calls Events.Ended.
type Session struct {
	// The lock also guards what the layer above records about the session, because the two
	// change together: a key is reserved with the op that takes it, and is freed with the reply.
	sync.Mutex

	conn    *Conn
	net     net.Conn
	events  Events
	monitor monitor

	stale    atomic.Bool   // the session takes no new holds
	replaced chan struct{} // closed when attempts should move to another session
	done     chan struct{} // closed when the session has ended
	closed   chan struct{} // closed after done, when End has finished

	cause        error       // why the session has ended
	keepUntil    time.Time   // the latest time at which Close closes the connection of a silent session; else zero
	lastReceived time.Time   // when the server last sent a message
	lastUsed     time.Time   // when an op was last sent
	confirmed    time.Time   // when the last batch that has a reply was sent
	waitEnded    time.Time   // when the last batch that may wait at the server had its reply
	pending      []*Op       // added and not sent yet
	inFlight     []*batch    // sent and without a reply, at most maxInFlight besides the monitor's pings
	pings        int         // of the monitor, in inFlight
	lazyTimer    *time.Timer // sends the lazy ops, or nil
	holdBack     bool        // nothing is sent, while the reader gathers ops or undoes a failed batch
	writing      bool        // a batch is being written, without the lock
	encoder      encoder
	decoder      decoder
}

// maxInFlight allows one batch that the server works on, and one that is sent meanwhile. With
// more, each batch would only be smaller.
const maxInFlight = 2

// New returns a session that owns the connection from now on. Run serves it.
func New(c *Conn, events Events) *Session {
	now := time.Now()
	s := &Session{
		conn: c, net: c.pg.Conn(), events: events, lastReceived: now, lastUsed: now, confirmed: now,
		replaced: make(chan struct{}), done: make(chan struct{}), closed: make(chan struct{}),
		encoder: encoder{facts: &c.Facts, commonFlag: c.config.CommonFlag},
		decoder: decoder{facts: &c.Facts, lastBase: c.tokenBase},
	}
	s.monitor = monitor{session: s, interval: c.config.PingInterval, timeout: c.config.PingTimeout,
		stallAfter: max(c.config.BriefTimeout/15, 2*c.roundTrip)}
	return s
}

// Run serves the session until it has ended and its goroutines have returned. Close must follow.
func (s *Session) Run() {
	var reading sync.WaitGroup
	reading.Go(func() { s.End(reader{session: s}.run()) })
	s.End(s.monitor.run())
	reading.Wait()
	<-s.closed
}

// Close closes the connection after Run. That of a session which has ended because its server was silent is still
// open: the server may be receiving, and would free the locks as soon as it saw the close, while their holders are
// still stopping. So Close first waits until holdersStopped is closed, ctx ends, or the server would drop an
// unreachable client by itself. Nothing is sent or read meanwhile, and no hold is valid.
func (s *Session) Close(ctx context.Context, holdersStopped <-chan struct{}) {
	select {
	case <-holdersStopped:
	case <-ctx.Done():
	case <-time.After(time.Until(s.keepUntil)):
	}
	_ = s.net.Close()
	s.conn.Close() // For the user's hook.
}

// Cause returns why the session has ended, or nil. The lock is held.
func (s *Session) Cause() error { return s.cause }

// Done returns a channel that is closed when the session has ended.
func (s *Session) Done() <-chan struct{} { return s.done }

// Alive reports whether the session has not ended, as far as is known.
func (s *Session) Alive() bool { return !isClosed(s.done) }

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// Stale reports whether the session can no longer generate tokens, or was replaced. A stale
// session keeps its holds and takes no new ones.
func (s *Session) Stale() bool { return s.stale.Load() }

// Replace makes the session stale, and closes the channel of Replaced.
func (s *Session) Replace() {
	s.Lock()
	defer s.Unlock()
	s.stale.Store(true)
	if !isClosed(s.replaced) {
		close(s.replaced)
	}
}

// Replaced returns a channel that is closed when attempts should move to another session.
func (s *Session) Replaced() <-chan struct{} { return s.replaced }

// Activity returns when the session last sent an op, and when it last received a message.
func (s *Session) Activity() (used, received time.Time) {
	s.Lock()
	defer s.Unlock()
	return s.lastUsed, s.lastReceived
}

// Facts returns what the session knows of its server.
func (s *Session) Facts() *Facts { return &s.conn.Facts }

// Add queues ops, in this order. If the session has ended they fail with its cause, unsent.
func (s *Session) Add(ops ...*Op) {
	s.Lock()
	s.AddAndUnlock(ops...)
}

// AddNow is Add for a session without holds. It writes o and all earlier ops before it returns, however many
// batches are in flight. The exceptions are a failed batch that is being undone, and a write that blocks.
func (s *Session) AddNow(o *Op) {
	s.Add(o)
	s.Lock()
	defer s.Unlock()
	for start := time.Now(); s.writing && time.Since(start) < time.Second; { // Another goroutine's write takes microseconds.
		s.Unlock()
		time.Sleep(50 * time.Microsecond)
		s.Lock()
	}
	s.flushUpTo(math.MaxInt)
}

// Fail gives ops that were not added an error as their result.
func (s *Session) Fail(err error, ops ...*Op) { s.finish(err, ops...) }

// AddAndUnlock is Add for a caller that holds the lock, which it releases.
func (s *Session) AddAndUnlock(ops ...*Op) {
	ended := s.Enqueue(ops...)
	s.Unlock()
	if ended != nil {
		s.finish(ended, ops...)
	}
}

// Enqueue queues ops for a caller that holds the lock, which may be released during a write. The ops are sent as
// soon as possible, unless all are lazy. If the session has ended it returns the cause, and the ops never finish.
func (s *Session) Enqueue(ops ...*Op) (ended error) {
	if s.cause != nil {
		return s.cause
	}
	s.pending = append(s.pending, ops...)
	urgent := slices.ContainsFunc(ops, func(o *Op) bool { return !o.Lazy })
	if urgent {
		s.flush()
	} else if len(ops) > 0 {
		s.flushLater()
	}
	return nil
}

// flushLater sends the pending ops within Config.LazyDelay, so that others can share their round trip. The lock is held.
func (s *Session) flushLater() {
	if s.lazyTimer != nil {
		return
	}
	s.lazyTimer = time.AfterFunc(s.conn.config.LazyDelay, func() {
		s.Lock()
		defer s.Unlock()
		s.lazyTimer = nil
		s.flush()
	})
}

// Attach queues ops that are sent with whatever is sent next, unless the session has ended. The
// lock is held.
func (s *Session) Attach(ops ...*Op) {
	if s.cause == nil {
		s.pending = append(s.pending, ops...)
	}
}

// Flush sends the pending ops, including the lazy ones.
func (s *Session) Flush() {
	s.Lock()
	defer s.Unlock()
	s.flush()
}

// flush sends pending ops while fewer than maxInFlight batches are in flight. The lock is held,
// except during a write, so that others can add ops meanwhile; the writing goroutine sends those
// too. Little is ever in flight, so a write blocks only on a dead connection, which the monitor
// then closes.
func (s *Session) flush() { s.flushUpTo(maxInFlight) }

// maySend reports whether another batch can be written without exceeding that many in flight. The lock is held.
func (s *Session) maySend(batches int) bool {
	return len(s.inFlight)-s.pings < batches && !s.holdBack && !s.writing
}

// flushUpTo is flush with another limit of batches in flight.
func (s *Session) flushUpTo(batches int) {
	for len(s.pending) > 0 && s.maySend(batches) {
		var b *batch
		b, s.pending = takeBatch(s.pending)
		b.sent = time.Now()
		for _, o := range b.ops {
			o.Sent = true
		}
		s.lastUsed = b.sent
		s.monitor.expectReply()
		s.send(b)
	}
}

// send writes a batch. Nobody else is writing. The lock is held, except during the write.
func (s *Session) send(b *batch) {
	s.inFlight = append(s.inFlight, b)
	err := s.encoder.encode(b)
	if err == nil {
		b.traced = traceStart(s.conn, b)
		s.writing = true
		s.Unlock()
		b.traced() // This calls the user's tracer, which must not run under the lock.
		_, err = s.net.Write(s.encoder.out)
		s.Lock()
		s.writing = false
	}
	if err != nil && s.cause == nil {
		_ = s.net.Close() // The reader notices, and ends the session.
	}
}

// Await waits for the result of o, which was added. If ctx ends or interrupt is closed first, an
// op that was not sent is withdrawn, and the error is that of [Op.Wait]. An op that was sent goes
// on, and the error also matches ErrInFlight. Await ignores that the provider closes: the result
// is known within the ping timeout, and Close waits for it anyway.
func (s *Session) Await(ctx context.Context, o *Op, interrupt <-chan struct{}) error {
	err := o.Wait(ctx, interrupt)
	if err == nil {
		return o.Err
	}
	s.Lock()
	if i := slices.Index(s.pending, o); i >= 0 {
		s.pending = slices.Delete(s.pending, i, i+1)
		s.Unlock()
		s.finish(err, o)
		return err
	}
	s.Unlock()
	if o.Finished() { // The reply came at the same time.
		return o.Err
	}
	return fmt.Errorf("%w: %w", ErrInFlight, err)
}

// Cancel makes the server abort an op that is blocked there, and returns when the op has finished. If that does
// not happen in time, Cancel ends the session.
//
// A cancel request travels on a connection of its own, and has no effect if it overtakes the statement, so it
// is repeated. It hardly ever aborts the next statement by mistake, because the server signals its process
// before it answers the request. A statement that is aborted in that way is undone or sent again.
func (s *Session) Cancel(o *Op) {
	const timeout = 3 * time.Second
	const repeatAfter = 20 * time.Millisecond
	ctx, stop := context.WithTimeout(context.Background(), timeout)
	defer stop()
	for !o.Finished() {
		if s.lacksReply(o) {
			_ = s.conn.pg.CancelRequest(ctx)
		}
		select {
		case <-o.Done:
		case <-time.After(repeatAfter):
		case <-ctx.Done():
			s.End(fmt.Errorf("a wait could not be cancelled within %v", timeout))
			<-o.Done
		}
	}
}

// lacksReply reports whether o is pending or in flight. An op that has failed is neither, but finishes only after its undo.
func (s *Session) lacksReply(o *Op) bool {
	s.Lock()
	defer s.Unlock()
	hasOp := func(b *batch) bool { return slices.Contains(b.ops, o) }
	return slices.Contains(s.pending, o) || slices.ContainsFunc(s.inFlight, hasOp)
}

// Ping adds and returns an op that only asks for a reply.
func (s *Session) Ping() *Op {
	ping := newRequest(unprepared).isolated()
	s.Add(ping)
	return ping
}

// End ends the session, and with it all its locks. Only the first call has an effect: it calls
// Events.Ended, closes the connection and fails the ops, in this order. A silent connection is left to Close.
func (s *Session) End(cause error) {
	s.Lock()
	if s.cause != nil {
		s.Unlock()
		return
	}
	if !errors.Is(cause, core.ErrClosed) {
		cause = fmt.Errorf("the session ended: %w", Unavailable(cause))
	}
	_, silent := errors.AsType[silenceError](cause)
	if silent {
		// A process that was paused has used up the time, and its holders have not been told yet.
		serverTimeout := s.conn.config.ServerTimeout
		s.keepUntil = time.Now().Add(max(serverTimeout-s.unconfirmedFor(), serverTimeout/3))
	}
	inFlight := s.inFlight
	pending := s.pending
	s.cause = cause
	s.inFlight = nil
	s.pending = nil
	for _, t := range []*time.Timer{s.lazyTimer, s.monitor.stallTimer} {
		if t != nil {
			t.Stop()
		}
	}
	s.Unlock()

	close(s.done)
	s.events.Ended(cause)
	if errors.Is(cause, core.ErrClosed) {
		s.sendTerminate()
	}
	// A deadline interrupts the reader and a blocked write, and the server sees nothing of it.
	if !silent || s.net.SetDeadline(time.Now()) != nil {
		_ = s.net.Close()
	}
	for _, b := range inFlight {
		traceEnd(s.conn, b, cause)
		s.finish(cause, b.ops...)
	}
	s.finish(cause, pending...)
	close(s.closed)
}

// sendTerminate announces an orderly close. Otherwise the server would log a broken connection.
func (s *Session) sendTerminate() {
	_ = s.net.SetWriteDeadline(time.Now().Add(time.Second))
	terminate, _ := (&pgproto3.Terminate{}).Encode(nil) // It has no fields, and cannot fail.
	_, _ = s.net.Write(terminate)
}

// finish gives ops their result, and wakes their callers. The lock is not held.
func (s *Session) finish(err error, ops ...*Op) {
	s.Lock()
	before := len(s.pending)
	record(err, ops)
	if len(s.pending) > before { // A handler has attached an op.
		s.flush()
	}
	s.Unlock()
	deliver(ops)
}
