package driver

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock-go/core/internal/onend"
)

// A holdState says whether a hold has ended, and tells those who wait for the end. It is guarded by hold.mu.
type holdState struct {
	err       error         // why the hold has ended; nil while it is held
	done      chan struct{} // made by the first call of Done
	onEnd     onend.List    // see handle.AfterEnd
	started   bool          // its acquire has succeeded, or is about to
	released  bool          // Release, and not a loss, has ended the hold
	unwatched bool          // core.Keep was called, so the program may never learn of a loss
}

// end ends the hold, and reports whether this is the first call.
func (s *holdState) end(err error, released bool) (first bool) {
	if s.err != nil {
		return false
	}
	s.err = err
	s.released = released
	if s.done != nil {
		close(s.done)
	}
	s.onEnd.Run(err)
	return true
}

// doneChannel returns the channel that end closes.
func (s *holdState) doneChannel() <-chan struct{} {
	if s.done == nil {
		s.done = make(chan struct{})
		if s.err != nil {
			close(s.done)
		}
	}
	return s.done
}

// A releaseResult passes the result of the first Release of a hold to the later calls.
type releaseResult struct {
	mu    sync.Mutex
	known bool          // the first call has its result
	err   error         // that result, which never changes once it is known
	ready chan struct{} // made by a later call that has to wait; closed when the result is known
}

// set stores the result, and returns it.
func (r *releaseResult) set(err error) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.err = err
	r.known = true
	if r.ready != nil {
		close(r.ready)
	}
	return err
}

// await waits for the result of the first Release, and returns it. known is false if ctx has ended first.
func (r *releaseResult) await(ctx context.Context) (known bool, err error) {
	r.mu.Lock()
	if r.known {
		r.mu.Unlock()
		return true, r.err
	}
	if r.ready == nil {
		r.ready = make(chan struct{})
	}
	r.mu.Unlock()
	select {
	case <-r.ready:
		return true, r.err
	case <-ctx.Done():
		return false, nil
	}
}

// A leasedReleaseError is the error of an unconfirmed release that began while the hold's lease was valid. It
// reads and matches as its cause. core.Do recognizes it by LogUnconfirmed, and does not return it.
type leasedReleaseError struct {
	cause error
	mode  *lockMode // of the hold
}

func (e leasedReleaseError) Error() string { return e.cause.Error() }
func (e leasedReleaseError) Unwrap() error { return e.cause }

// LogUnconfirmed writes the error to the default log.
func (e leasedReleaseError) LogUnconfirmed(ctx context.Context) {
	e.mode.engine.log.Problem(ctx, slog.LevelWarn, "a release was not confirmed, and goes on in the background", e.mode.name, "err", e.cause)
}

// A waitStatus is what core.Activity shows of an acquire in progress; see waitReasons.
type waitStatus struct {
	asked   atomic.Int64 // since when the acquire has had no reply, if that is later than its beginning; or notAsking
	cause   error        // why it waits, as far as is known; guarded by Engine.mu
	standby bool         // see core.Use; guarded by Engine.mu
}

// notAsking is the value of waitStatus.asked while the acquire waits for a holder, or in the local queue.
const notAsking = -1

// setAsked records since when the acquire waits for a reply, as a time since Engine.start, or notAsking.
func (s *waitStatus) setAsked(since time.Duration) { s.asked.Store(int64(since)) }
