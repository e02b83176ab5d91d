package core

import (
	"context"
	"errors"
	"time"

	"github.com/distlock/distlock-go/core/internal/defaultlog"
	"github.com/distlock/distlock-go/core/internal/wait"
)

// IsMistake reports whether the backend is unavailable because of a login, a permission or a setting: err
// matches [ErrUnavailable], and has the class [Denied], [Misconfigured] or [Unsupported].
//
// A mistake ends a new call at once. A call that has reached its backend before waits the mistake
// out, because certificates are renewed and logins come back. That is an acquire, an election or a job that
// has found its lock held, or has led or run. The call retries at least every 2 s. The observer gets one
// [EventDegraded], and [EventRecovered] if the call sees the mistake pass. Without an [Observer], both are logged.
func IsMistake(err error) bool { return failure(err).Class == wait.Mistake }

// failure describes an error for the table in internal/wait/rule.go.
func failure(err error) wait.Result {
	return wait.Result{Class: wait.Classify(Explain(err).Class, errors.Is(err, ErrUnavailable)), Err: withoutName(err)}
}

// newCallRetrier begins one call of an election or a job on lock. It reads from ctx whether the backend has been
// reached, and returns a context that hides that from the program's function.
func newCallRetrier(ctx context.Context, lock Lock) (*wait.CallRetrier, context.Context) {
	return wait.NewCallRetrier(ctx, retrySubject{lock})
}

// waitOut reports whether the call waits for its lock again after the result. If so, waitOut reports an interruption or
// a mistake, and pauses. Any other error was reported by its request, and the pause is left to the caller.
func waitOut(ctx context.Context, retrier *wait.CallRetrier, call wait.Call, result wait.Result) bool {
	switch {
	case !retrier.Retry(ctx, call, result):
		return false
	case result.Interrupted:
		if sleep(ctx, retryPause) != nil {
			return false
		}
		retrier.LogFailure(result)
	case result.Class == wait.Mistake:
		retrier.ReportMistake(ctx, result)
		return sleepJittered(ctx, time.Second) == nil
	}
	return true
}

// A retrySubject implements wait.Subject.
type retrySubject struct{ lock Lock }

func (s retrySubject) Log() (log *defaultlog.Log, name string) {
	return defaultLogOf(s.lock), s.lock.Name()
}

func (s retrySubject) ObserveDegraded(ctx context.Context, mistake error) {
	s.observe(ctx, EventDegraded, mistake)
}

func (s retrySubject) ObserveRecovered(ctx context.Context) { s.observe(ctx, EventRecovered, nil) }

func (s retrySubject) observe(ctx context.Context, t EventType, err error) {
	if e, ok := engineOf(s.lock); ok {
		e.Observe(ctx, Event{Type: t, Kind: KindLock, Name: s.lock.Name(), Err: err})
	}
}
