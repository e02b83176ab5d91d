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
func IsMistake(err error) bool {
	return errors.Is(err, ErrUnavailable) && Explain(err).Class != "" && !Retryable(err)
}

// newRetrier returns what decides whether a mistake ends one call of an election or a job on lock. It reads from ctx
// whether the backend has been reached, and returns a context that hides that from the program's function.
func newRetrier(ctx context.Context, lock Lock) (*wait.Retrier, context.Context) {
	return wait.NewStandbyRetrier(ctx, retrySubject{lock})
}

// waitOut reports whether err is a mistake after which the call waits for its lock again. It pauses first.
func waitOut(ctx context.Context, r *wait.Retrier, err error) bool {
	return r.RetryStart(ctx, failure(err)) && sleepJittered(ctx, time.Second) == nil
}

// failure classifies an error for a wait.Retrier.
func failure(err error) wait.Result {
	if IsMistake(err) {
		return wait.Result{Class: wait.Mistake, Err: withoutName(err)}
	}
	return wait.Result{Class: wait.Other, Err: withoutName(err)}
}

// A retrySubject implements wait.Subject.
type retrySubject struct{ lock Lock }

func (retrySubject) Provider() any { return nil }

func (s retrySubject) Log() (log *defaultlog.Log, name string) {
	return defaultLogOf(s.lock), s.lock.Name()
}

func (s retrySubject) Observe(ctx context.Context, mistake error) {
	ev := Event{Type: EventRecovered, Kind: KindLock, Name: s.lock.Name(), Err: mistake}
	if mistake != nil {
		ev.Type = EventDegraded
	}
	if e, ok := engineOf(s.lock); ok {
		e.Observe(ctx, ev)
	}
}
