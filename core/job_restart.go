package core

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core/internal/defaultlog"
	"github.com/distlock/distlock-go/core/internal/wait"
)

// A Restarter decides whether a scheduler starts a job again for the same slot, after a call such as
// [Job.RunSlot] has returned. Only the author of a scheduler or of its adapter needs one, for each job.
//
// A start is repeated only if the backend or another host has kept the slot from being done. A function that has
// failed is no reason, because JobOptions.RetryDelay retries that within one start. The exception is a scheduler whose
// starts must not wait for that delay; see [StartResult].RetryPending. The restarts end when the
// job is due again, because a start then fails with [ErrOvertaken]. The schedulers of distlock differ as follows:
//
//	                   Job.Loop   robfig/cron   gocron   distlock run
//	AfterLoss          ✓          ✓             ✓
//	AfterOutage        ✓                        ✓
//	AfterMistake       ✓          ✓             ✓
//	MistakeRetries     no limit   0             3
//	AfterBusy                                   ✓
//	AfterStandbyLimit                                    ✓
//	MaxPause           32 s                              30 s
//
// A loop has nobody to return an error to, so it never gives up. A start of robfig/cron waits out an outage
// by itself, and reports any other error to OnError. gocron's starts must not wait, so its adapter waits for the
// lock in between, instead of the pause. The tool reports errors by its exit code, and
// restarts only to wait without a connection.
//
// The methods are safe for concurrent use. The fields must not change after the first call.
type Restarter struct {
	// AfterLoss restarts a run that has lost its lock, unless the provider was closed.
	AfterLoss bool

	// AfterOutage restarts if a [Retryable] error, or a loss of the lock, has kept the function from being called.
	AfterOutage bool

	// AfterMistake restarts if a mistake has ended the first start of a slot, and the job has reached its backend
	// before; see [IsMistake]. The restart waits the mistake out by itself; see [Restarter.Context].
	AfterMistake bool

	// MistakeRetries is how many restarts that still end with a mistake are repeated, after the one of AfterMistake.
	// Those have been granted the lock, so the login probably lacks a permission. If it is negative, there is no limit.
	MistakeRetries int

	// AfterBusy restarts after [ErrNotAcquired]: the job runs elsewhere or is in its retry delay, and the start
	// could not wait.
	AfterBusy bool

	// AfterStandbyLimit restarts after a [StandbyError].
	AfterStandbyLimit bool

	// MaxPause lets the pause before a restart double from 1 s up to this time, with jitter. Default: always 1 s.
	MaxPause time.Duration

	history wait.History      // whether the job has reached its backend, for any slot
	outage  defaultlog.Outage // spans the slots, so that a later start logs the recovery

	mu       sync.Mutex
	slot     time.Time // the slot that the two counts belong to
	restarts int
	mistakes int // the restarts that have ended with a mistake, since a run last ended without a pending retry
}

// A StartResult is how one start of a job has ended.
type StartResult struct {
	Slot    time.Time
	Err     error // of the call
	Ran     bool  // the function was called
	HoldErr error // if so, [Handle.Err] of its hold, after the call

	// RetryPending means that the function has failed, and that the scheduler has cancelled the call
	// in order to wait for JobOptions.RetryDelay itself. AfterBusy decides about the restart.
	RetryPending bool
}

// reachedBackend reports whether the result proves that the backend has answered the start.
func (s StartResult) reachedBackend() bool {
	hadLock := s.Ran || errors.Is(s.Err, ErrLost)
	return hadLock || errors.Is(s.Err, ErrDone) || errors.Is(s.Err, ErrNotAcquired)
}

// Next records the result of a start. It returns whether to start the job again, and the pause before that.
func (r *Restarter) Next(s StartResult) (pause time.Duration, again bool) {
	if s.reachedBackend() {
		r.MarkReached()
		r.outage.End()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if !s.Slot.Equal(r.slot) {
		r.slot = s.Slot
		r.restarts = 0
	}
	firstStart := r.restarts == 0
	runHasEnded := s.Ran && !s.RetryPending
	if firstStart || runHasEnded { // MistakeRetries counts afresh.
		r.mistakes = 0
	}
	if !r.restartsAfter(s) {
		r.restarts = 0
		return 0, false
	}
	pause = time.Second
	if r.MaxPause > time.Second {
		pause = growingPause(r.restarts, r.MaxPause)
	}
	r.restarts++
	return pause, true
}

// restartsAfter reports whether the Restarter's fields ask for a restart after that result. It also counts the
// restarts that have ended with a mistake ([IsMistake]). The caller holds r.mu.
func (r *Restarter) restartsAfter(s StartResult) bool {
	_, standbyLimit := errors.AsType[*StandbyError](s.Err)
	switch {
	case s.RetryPending:
		return r.AfterBusy
	case s.Ran: // Only HoldErr counts, because Err may be about other locks that the function uses.
		return r.AfterLoss && errors.Is(s.HoldErr, ErrLost) && !errors.Is(s.HoldErr, ErrClosed)
	case errors.Is(s.Err, ErrClosed):
		return false
	case standbyLimit:
		return r.AfterStandbyLimit
	case errors.Is(s.Err, ErrNotAcquired):
		return r.AfterBusy
	case IsMistake(s.Err) && r.restarts == 0: // A first start is repeated only if the configuration has worked before.
		return r.AfterMistake && r.WaitsOut(s.Err)
	case IsMistake(s.Err):
		r.mistakes++
		return r.MistakeRetries < 0 || r.mistakes <= r.MistakeRetries
	case Retryable(s.Err), errors.Is(s.Err, ErrLost):
		return r.AfterOutage
	}
	return false
}

// MarkReached records that the backend has answered a request for the job outside a start, such as [Job.Pending].
func (r *Restarter) MarkReached() { r.history.MarkAllReached() }

// WaitsOut reports whether err is a mistake, and the job has reached its backend before.
func (r *Restarter) WaitsOut(err error) bool { return IsMistake(err) && r.history.Reached(nil) }

// Context returns the context for a restart, or for a wait for the job's lock. If the job has reached its
// backend, even the first request with that context waits out a mistake.
func (r *Restarter) Context(ctx context.Context) context.Context {
	settings := wait.Of(ctx)
	settings.Outage = cmp.Or(settings.Outage, &r.outage)
	ctx = wait.With(ctx, settings)
	if r.history.Reached(nil) {
		return wait.AsReturningStandby(ctx)
	}
	return wait.AsStandby(ctx)
}

// growingPause returns about a second after no earlier pause, and twice as much after each, up to limit.
func growingPause(earlier int, limit time.Duration) time.Duration {
	return jittered(min(time.Second<<min(earlier, 30), limit))
}
