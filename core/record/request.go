package record

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
)

// requestTimeout bounds one request to the store.
const requestTimeout = 5 * time.Second

// requests are those of a provider that are under way. If the context of a caller ends, the
// caller returns at once and its request goes on: most clients of databases would have to
// close the connection to interrupt it.
type requests struct {
	mu     sync.Mutex
	closed bool
	ctx    context.Context // ends with the provider
	cancel context.CancelFunc
	under  sync.WaitGroup

	work    chan func() // for workers that rest
	resting atomic.Int32
	workers sync.WaitGroup
}

// maxResting is how many workers may wait for more to do.
const maxResting = 4

func newRequests() *requests {
	r := &requests{work: make(chan func())}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	return r
}

// close ends all requests, and returns when they have ended.
func (r *requests) close() {
	r.mu.Lock()
	r.closed = true
	r.mu.Unlock()
	r.cancel()
	r.under.Wait()
	r.workers.Wait()
}

// background has a worker call f, which must be part of a request that has begun. A worker is a
// goroutine that then waits for more to do, until the provider is closed: its stack has grown to what
// the client of a database needs, which takes a new one as long as a short request.
func (r *requests) background(f func()) {
	select {
	case r.work <- f:
	default:
		r.workers.Go(func() { r.serve(f) })
	}
}

func (r *requests) serve(f func()) {
	for f != nil {
		f()
		f = r.rest()
	}
}

// rest waits for what a worker does next. It returns nil if enough others wait, or the provider is closed.
func (r *requests) rest() (f func()) {
	defer r.resting.Add(-1)
	if r.resting.Add(1) > maxResting {
		return nil
	}
	select {
	case f = <-r.work:
	case <-r.ctx.Done():
	}
	return f
}

func (r *requests) begin() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return core.ErrClosed
	}
	r.under.Add(1)
	return nil
}

// A deadline is that of a caller who waits for nothing but the requests themselves, and for whom
// they must end by then. The context does not end by itself.
type deadline struct {
	context.Context
	at time.Time
}

// Deadline implements context.Context.
func (d deadline) Deadline() (time.Time, bool) { return d.at, true }

// uninterrupted returns a context for requests in the goroutine of a caller who cannot interrupt
// them: only its deadline is left.
func uninterrupted(ctx context.Context) context.Context {
	at, ok := ctx.Deadline()
	ctx = context.WithoutCancel(ctx)
	if !ok {
		return ctx
	}
	return deadline{ctx, at}
}

// asRenewal returns a context for which IsRenewal reports true.
func asRenewal(ctx context.Context) context.Context {
	if d, ok := ctx.(deadline); ok {
		return deadline{asRenewal(d.Context), d.at}
	}
	return context.WithValue(ctx, renewalKey{}, true)
}

// left returns how long the caller may still wait.
func left(ctx context.Context) time.Duration {
	if d, ok := ctx.(deadline); ok {
		return time.Until(d.at)
	}
	return requestTimeout
}

// limit returns the context of one request, which ends with the provider, too.
func (r *requests) limit(ctx context.Context) (context.Context, context.CancelFunc) {
	limited, cancel := context.WithTimeout(context.WithoutCancel(ctx), min(left(ctx), requestTimeout))
	unhook := context.AfterFunc(r.ctx, cancel)
	return limited, func() {
		unhook()
		cancel()
	}
}

// ask has the store answer one request.
func ask[T any](ctx context.Context, r *requests, request func(context.Context) (T, error)) (answer T, err error) {
	if ctx.Err() != nil {
		return answer, ctx.Err()
	}
	if err := r.begin(); err != nil {
		return answer, err
	}
	limited, cancel := r.limit(ctx)
	end := func() {
		cancel()
		r.under.Done()
	}
	if driver.Uninterrupted(ctx) {
		defer end()
		answer, err = request(limited)
		return answer, unavailable(err)
	}
	type result struct {
		answer T
		err    error
	}
	done := make(chan result, 1)
	r.background(func() {
		defer end()
		answer, err := request(limited)
		done <- result{answer, err}
	})
	select {
	case x := <-done:
		return x.answer, unavailable(x.err)
	case <-ctx.Done():
		return answer, ctx.Err()
	}
}

// askInTime is ask for a request that ends with the time of its caller, which may cost a connection. Many
// that nobody waits for any more would keep a slow store from the next ones.
func askInTime[T any](ctx context.Context, r *requests, request func(context.Context) (T, error)) (T, error) {
	return ask(ctx, r, func(limited context.Context) (T, error) {
		if at, ok := ctx.Deadline(); ok {
			var cancel context.CancelFunc
			limited, cancel = context.WithDeadline(limited, at)
			defer cancel()
		}
		return request(limited)
	})
}

// unavailable returns the error of the store as one that matches core.ErrUnavailable.
func unavailable(err error) error {
	if err == nil || errors.Is(err, core.ErrUnavailable) || errors.Is(err, core.ErrClosed) {
		return err
	}
	if errors.Is(err, context.DeadlineExceeded) {
		// It must not look like the end of the caller's context.
		return fmt.Errorf("%w: no answer in time: %s", core.ErrUnavailable, err.Error())
	}
	return fmt.Errorf("%w: %w", core.ErrUnavailable, err)
}

// needsHelp reports whether somebody must remove the cause of an error, because waiting does
// not help; see core.ErrUnavailable.
func needsHelp(err error) bool {
	return errors.Is(err, fs.ErrPermission) || errors.Is(err, errors.ErrUnsupported) || errors.Is(err, core.ErrClosed)
}
