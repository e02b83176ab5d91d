// Package remote adapts file locks to a network file system. There any system call can block for as long as the
// server is away, and on NFSv4 the server frees the locks of a client from which it hears nothing for a lease.
package remote

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
)

const (
	// cancelTimeout is how long a call may take to return after its context has ended. A wait needs a few round
	// trips to leave its queue.
	cancelTimeout = time.Second

	// releaseTimeout is how long a caller waits for a release, or for files to be closed.
	releaseTimeout = 5 * time.Second

	// maxReleases is how many releases may be in system calls at a time. In an outage all holds end together.
	maxReleases = 16
)

var errNoReply = errclass.New(core.Unreachable, errors.New("the file system does not reply"), "check its server, and the network")

// A Mount runs the calls of one provider, or of one result of file.At.
type Mount struct {
	// IsLocal reports, without I/O, whether the files are known to be on a local disk. Callers then make their calls themselves.
	IsLocal func() bool

	// Engine ends all calls when it is closed.
	Engine *driver.Engine

	// SingleHost is Options.SingleHost. No other machine can be given a lock then, so holds have no lease.
	SingleHost bool

	releases sync.WaitGroup // in progress

	mu             sync.Mutex
	abandoned      int           // calls that have outlasted their callers
	recovered      chan struct{} // closed when the last of those returns; nil while there is none
	releaseLimiter chan struct{} // a semaphore of maxReleases, made with the first claim
	renewalLimiter chan struct{} // a semaphore of 1, likewise
	lease          time.Duration // of the server, or 0
	leaseRead      time.Time     // when that was looked up
}

// Do returns the result of call, or an error that matches core.ErrUnavailable if call is still blocked soon after
// ctx has ended. The abandoned call then goes on in the background, even beyond Close, because nothing interrupts it.
//
// No further call begins until that one has returned. So an outage does not cost a thread for each call, and a late write
// cannot replace a newer one.
func Do[T any](ctx context.Context, m *Mount, call func(context.Context) (T, error)) (T, error) {
	if m.IsLocal() {
		return call(ctx)
	}
	return doOrUndo(ctx, m, call, func(T) {})
}

// doOrUndo runs call in a goroutine, and waits for its result until cancelTimeout after ctx has ended or the
// engine was closed. Then it abandons the call, and if that succeeds later, undo gets the result. While an
// abandoned call is blocked, no new one begins.
func doOrUndo[T any](ctx context.Context, m *Mount, call func(context.Context) (T, error), undo func(T)) (T, error) {
	open, stop := m.Engine.UntilClosed(ctx)
	defer stop()
	var none T
	if !m.awaitRecovery(open) {
		return none, errclass.WithKind(errNoReply, open.Err())
	}
	type result struct {
		value T
		err   error
	}
	results := make(chan result) // Unbuffered, so that a result goes either to the caller or to undo.
	callerLeft := make(chan struct{})
	go func() {
		value, err := call(ctx)
		select {
		case results <- result{value, err}:
		case <-callerLeft:
			if err == nil {
				undo(value)
			}
			m.endAbandoned()
		}
	}()
	select {
	case r := <-results:
		return r.value, r.err
	case <-ctx.Done(): // These two are open.Done(), without the cost of deriving a context.
	case <-m.Engine.Context().Done():
	}
	select {
	case r := <-results:
		return r.value, r.err
	case <-time.After(cancelTimeout):
		m.beginAbandoned()
		close(callerLeft)
		return none, errclass.WithKind(errNoReply, open.Err())
	}
}

// awaitRecovery waits until no call is abandoned, and reports false if ctx ends first.
func (m *Mount) awaitRecovery(ctx context.Context) bool {
	m.mu.Lock()
	recovered := m.recovered
	m.mu.Unlock()
	if recovered == nil {
		return true
	}
	select {
	case <-recovered:
		return true
	case <-ctx.Done():
		return false
	}
}

func (m *Mount) beginAbandoned() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.abandoned == 0 {
		m.recovered = make(chan struct{})
	}
	m.abandoned++
}

func (m *Mount) endAbandoned() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.abandoned--
	if m.abandoned == 0 {
		close(m.recovered)
		m.recovered = nil
	}
}

// Close calls closeFiles once no abandoned call and no release uses the files. If the file server does not
// reply, Close returns nil and lets that happen in the background: at once if a call is known to hang, and
// otherwise after releaseTimeout.
func (m *Mount) Close(closeFiles func() error) error {
	if m.IsLocal() {
		return closeFiles()
	}
	closed := make(chan error, 1)
	go func() {
		m.awaitRecovery(context.Background())
		m.releases.Wait()
		closed <- closeFiles()
	}()
	m.mu.Lock()
	serverAway := m.abandoned > 0
	m.mu.Unlock()
	if serverAway {
		return nil
	}
	select {
	case err := <-closed:
		return err
	case <-time.After(releaseTimeout):
		return nil
	}
}
