package record

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
)

// usualTimeout bounds one request to the store, unless the store has been slow; see driver.Latency.
const usualTimeout = 5 * time.Second

// A requestGroup tracks the requests that a provider has in flight. If the context of a caller
// ends, the caller returns at once and its request continues: most database clients would have to
// close the connection to interrupt it.
type requestGroup struct {
	mu       sync.Mutex
	ctx      context.Context // ends when the provider is closed
	cancel   context.CancelFunc
	inFlight sync.WaitGroup
	latency  driver.Latency
	pool     Pool // nil if the store is not a Pool

	replyTime    replyTime
	quick        atomic.Bool  // the last request has succeeded within quickReply
	longRenewals atomic.Int64 // requests in flight that may take a whole lease; see timeoutFor

	work    chan func() // to idle workers
	idle    atomic.Int32
	workers sync.WaitGroup
}

const maxIdleWorkers = 4

// close cancels all requests, and returns when they have ended. It waits for at most usualTimeout, because a store's
// client may ignore its context, as lib/pq does on a silent connection. A request that is left behind can still reach the
// store. That is safe, like any swap whose reply was lost: it compares the version, and what it may grant expires.
func (g *requestGroup) close() {
	g.mu.Lock()
	g.cancel()
	g.mu.Unlock()
	ended := make(chan struct{})
	go func() {
		g.inFlight.Wait()
		g.workers.Wait()
		close(ended)
	}()
	select {
	case <-ended:
	case <-time.After(usualTimeout):
	}
}

// background calls f, which must be part of work that has begun, in a worker goroutine. Workers are
// reused because growing a new stack to what a database client needs takes as long as a short request.
func (g *requestGroup) background(f func()) {
	select {
	case g.work <- f:
	default:
		g.workers.Go(func() {
			for ; f != nil; f = g.nextWork() {
				f()
			}
		})
	}
}

// nextWork waits for a worker's next task. It returns nil if enough workers are idle, or the provider is closed.
func (g *requestGroup) nextWork() (f func()) {
	defer g.idle.Add(-1)
	if g.idle.Add(1) <= maxIdleWorkers {
		select {
		case f = <-g.work:
		case <-g.ctx.Done():
		}
	}
	return f
}

// begin registers work that close must wait for. Unless it fails, the caller must call end.
func (g *requestGroup) begin() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.ctx.Err() != nil {
		return core.ErrClosed
	}
	g.inFlight.Add(1)
	return nil
}

func (g *requestGroup) end() { g.inFlight.Done() }

// timeout returns how long a request may take now.
func (g *requestGroup) timeout() time.Duration { return g.latency.RequestTimeout(usualTimeout) }

// timeoutFor returns how long the request of ctx may take, and a function to call when that request has ended.
//
// A timeout closes the connection, so a renewal gets as long as its reply can count. But a dead connection is then
// occupied for as long. So only half of the store's connections are used in that way, and none if there is just one.
func (g *requestGroup) timeoutFor(ctx context.Context) (timeout time.Duration, done func()) {
	usefulUntil, renews := ctx.Value(renewalKey{}).(time.Time)
	if !renews {
		return g.timeout(), func() {}
	}
	conns := defaultInFlight
	if g.pool != nil {
		conns = cmp.Or(g.pool.MaxConns(), conns)
	}
	if g.longRenewals.Add(1) > int64(conns/2) {
		g.longRenewals.Add(-1)
		return g.timeout(), func() {}
	}
	return max(g.timeout(), time.Until(usefulUntil)), func() { g.longRenewals.Add(-1) }
}

// request sends one request to the store. If ctx ends first, request returns at once and the request continues,
// until its own timeout or until the provider is closed. The context of send has the values of ctx.
func request[T any](ctx context.Context, g *requestGroup, send func(context.Context) (T, error)) (zero T, err error) {
	if ctx.Err() != nil {
		return zero, ctx.Err()
	}
	if err := g.begin(); err != nil {
		return zero, err
	}
	var reply T
	var sendErr error
	done := make(chan struct{})
	run := func() {
		defer g.end()
		defer close(done)
		reply, sendErr = sendWithTimeout(ctx, g, send)
	}
	if ctx.Done() == nil { // The caller cannot give up, so no other goroutine is needed.
		run()
	} else {
		g.background(run)
	}
	select {
	case <-done:
		return reply, unavailable(sendErr)
	case <-ctx.Done():
		return zero, ctx.Err()
	}
}

// sendWithTimeout calls send with a context that has the values of ctx, but ends only after the timeout of a request
// or when the provider is closed.
func sendWithTimeout[T any](ctx context.Context, g *requestGroup, send func(context.Context) (T, error)) (T, error) {
	sent := time.Now()
	timeout, ended := g.timeoutFor(ctx)
	defer ended()
	limited, cancel := g.withTimeout(ctx, timeout)
	defer cancel()
	stop := context.AfterFunc(g.ctx, cancel)
	defer stop()
	reply, err := send(limited)
	g.recordLatency(sent, timeout, err)
	return reply, err
}

// recordLatency lets later timeouts adapt to a request that has succeeded, or that has run into the usual timeout.
func (g *requestGroup) recordLatency(sent time.Time, timeout time.Duration, err error) {
	took := time.Since(sent)
	g.quick.Store(err == nil && took < quickReply)
	// A store may pass the deadline to its server, which then gives up a little earlier.
	timedOut := err != nil && took > timeout-timeout/10
	if err == nil {
		g.replyTime.record(sent, took)
		g.latency.Record(took, timedOut)
	} else if timedOut && timeout <= g.timeout() {
		g.latency.Record(took, timedOut)
	}
}

// A replyTime is the duration of the newest request that has succeeded. A request that a newer one has overtaken has
// waited for something else, such as the end of an outage. If its time counted, a quick store would seem slow, and a
// renewal on a dead connection would get its second attempt too late.
type replyTime struct {
	mu   sync.Mutex
	sent time.Time // when the newest successful request began
	took time.Duration
}

func (r *replyTime) record(sent time.Time, took time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !sent.Before(r.sent) {
		r.sent = sent
		r.took = took
	}
}

func (r *replyTime) get() time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.took
}

// longRequest runs work that takes many requests. Its context ends with ctx, or when the provider is closed.
func longRequest[T any](ctx context.Context, g *requestGroup, work func(context.Context) (T, error)) (result T, err error) {
	if err := g.begin(); err != nil {
		return result, err
	}
	defer g.end()
	workCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	stop := context.AfterFunc(g.ctx, cancel)
	defer stop()
	result, err = work(workCtx)
	if interrupted := err != nil && workCtx.Err() != nil; interrupted {
		if ctx.Err() != nil {
			return result, ctx.Err()
		}
		return result, core.ErrClosed
	}
	return result, unavailable(err)
}

// unavailable gives an error of the store a class, if it has none. Such an error counts as transient; see Store.
func unavailable(err error) error {
	if err == nil || errors.Is(err, core.ErrClosed) {
		return err
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return noReplyError(err)
	}
	if _, classified := errors.AsType[*core.BackendError](err); classified {
		return err
	}
	return notReady(err)
}

// noReplyError returns the error for a request that has timed out with err. It does not match
// context.DeadlineExceeded, because it must not look like the end of the caller's context.
func noReplyError(err error) error {
	e := core.Explain(err)
	e.Err = errors.New("no reply in time: " + e.Err.Error())
	if errors.Is(err, ErrLoggingIn) {
		e.Err = errclass.WithKind(e.Err, ErrLoggingIn)
	}
	if e.Class == "" {
		e.Class = core.Unreachable
		e.Fix = "check the host, the port and any firewall, and whether the server is overloaded"
	}
	return &e
}

// notReady returns a transient error, unless err matches a sentinel that says otherwise.
func notReady(err error) error { return errclass.New(core.NotReady, err, "") }

// isPermanent reports whether a retry cannot fix an error.
func isPermanent(err error) bool {
	return driver.IsPermanent(err) || errors.Is(err, core.ErrClosed)
}
