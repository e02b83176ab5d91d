package conn

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
)

// steadyCopies is how many copies of a request follow each other at the same interval, which gets the
// request through an election. Then the interval doubles, so that a slow request gets few more.
const steadyCopies = 10

// Call sends a request and returns its first reply. The request must be idempotent.
//
// The client sends requests to the members in turn, and does not notice a member that hangs or is
// cut off. A proposal that was forwarded to a dead leader gets no reply either. So Call sends the
// request again while there is no reply, and after a transient error. Earlier attempts stay in
// flight, or a slow server would never get to reply. A reply from another cluster counts as a transient
// error; see [History].
//
// The error is ctx.Err(), or matches core.ErrUnavailable. Call returns at once if no member is
// reachable, or the client is closed.
func Call[T any](caller context.Context, c *Conn, request func(context.Context) (T, error)) (T, error) {
	return send(caller, c.transport, steadyCopies, func(ctx context.Context) (reply T, err error) {
		h := c.History()
		known := h.revision.Load()
		err = c.auth.withLogin(ctx, func() (err error) {
			sent := time.Now()
			if reply, err = request(ctx); err == nil {
				c.addReplyTime(time.Since(sent))
			}
			return err
		})
		if err == nil {
			err = c.cluster.accept(ctx, h, known, reply)
		}
		return reply, err
	})
}

// AwaitLateReplies returns a context for the requests of a renewal. [Call] sends copies of such a request only for
// resendFor, and then waits for those in flight until ctx ends, whatever the timeout. The caller must send another
// request meanwhile, because all of these copies may be lost.
func AwaitLateReplies(ctx context.Context, resendFor time.Duration) context.Context {
	return context.WithValue(ctx, resendForKey{}, resendFor)
}

type resendForKey struct{}

// send is [Call] without the login and the check of the reply. After steady copies of the request, their
// interval doubles.
func send[T any](caller context.Context, t *transport, steady int, request func(context.Context) (T, error)) (T, error) {
	if err := t.clientClosed(); err != nil {
		return *new(T), err
	}
	timeout := t.timeout()
	resendFor := timeout
	if limit, awaits := caller.Value(resendForKey{}).(time.Duration); awaits {
		resendFor = min(resendFor, limit)
		if deadline, ok := caller.Deadline(); ok {
			timeout = max(timeout, time.Until(deadline))
		}
	}
	ctx, cancel := context.WithTimeout(clientv3.WithRequireLeader(caller), timeout)
	defer cancel()
	defer context.AfterFunc(t.Client.Ctx(), cancel)() // A closed client would retry, and log each attempt.

	deadline, _ := ctx.Deadline()
	k := call[T]{
		transport: t, caller: caller, ctx: ctx, cancel: cancel, request: request, replies: make(chan reply[T], 1),
		resendAfter: t.resendAfter(min(resendFor, time.Until(deadline))), resendUntil: time.Now().Add(resendFor), timeout: timeout, steady: steady,
	}

	// The first attempt needs no goroutine of its own, and usually is the only one.
	retried := make(chan reply[T], 1)
	slow := time.AfterFunc(k.resendAfter, func() { retried <- k.retry(0) })
	r := k.attempt()
	switch {
	case !slow.Stop():
		k.deliver(r)
		r = <-retried
	case r.err != nil:
		k.replies <- r
		r = k.retry(k.resendAfter)
	}
	return r.value, r.err
}

// A call is the attempts of one [Call].
type call[T any] struct {
	transport   *transport
	caller, ctx context.Context // ctx also ends with the timeout, and with the call
	cancel      context.CancelFunc
	request     func(context.Context) (T, error)
	replies     chan reply[T]
	resendAfter time.Duration
	resendUntil time.Time // after which the call only waits for the attempts in flight
	timeout     time.Duration
	steady      int
}

type reply[T any] struct {
	value T
	err   error
}

func (k *call[T]) attempt() (r reply[T]) {
	sent := time.Now()
	if r.err = k.transport.connect(k.ctx); r.err == nil {
		r.value, r.err = k.request(k.ctx)
	}
	if r.err == nil {
		k.transport.Latency.Record(time.Since(sent), false)
	}
	return r
}

func (k *call[T]) deliver(r reply[T]) {
	select {
	case k.replies <- r:
	case <-k.ctx.Done():
	}
}

// retry starts further attempts, the first after delay, until it has the result of the call. Then it
// cancels all attempts.
func (k *call[T]) retry(delay time.Duration) reply[T] {
	var attempts sync.WaitGroup
	defer attempts.Wait()
	defer k.cancel()
	backoff := driver.Backoff{Min: 10 * time.Millisecond, Max: k.resendAfter}
	resend := time.NewTimer(delay)
	defer resend.Stop()
	var lastErr error
	unanswered := 0 // copies since the last reply
	inFlight := 1
	for {
		select {
		case <-resend.C:
			if time.Now().After(k.resendUntil) {
				if inFlight == 0 && lastErr != nil {
					return reply[T]{err: lastErr}
				}
				continue
			}
			if unanswered > 0 {
				k.transport.reconnector.suspect()
			}
			attempts.Go(func() { k.deliver(k.attempt()) })
			inFlight++
			unanswered++
			resend.Reset(k.resendAfter << max(0, unanswered-k.steady))
		case r := <-k.replies:
			inFlight--
			if r.err == nil {
				return r
			}
			if codeOf(r.err) == codes.DeadlineExceeded || k.ctx.Err() != nil {
				continue // The server may notice the deadline a moment before ctx does.
			}
			if lastErr = k.transport.Classify(r.err); !errclass.IsTransient(lastErr) || errors.Is(lastErr, errUnreachable) {
				return reply[T]{err: lastErr}
			}
			unanswered = 0
			resend.Reset(backoff.Next())
		case <-k.ctx.Done():
			err := cmp.Or(k.transport.clientClosed(), lastErr, k.caller.Err())
			if err == nil {
				k.transport.Latency.Record(k.timeout, true)
				err = noReply(k.timeout)
			}
			return reply[T]{err: err}
		}
	}
}
