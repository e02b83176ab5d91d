package driver

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/internal/defaultlog"
	"github.com/distlock/distlock-go/core/internal/wait"
)

// MaxWaitLease is the longest lease of a waiter, on a backend that cannot tell a dead waiter from a live one. So a
// process that dies while it waits blocks the others for at most that time, however long its hold's lease would have been.
const MaxWaitLease = 30 * time.Second

// AsWait returns a context for a TryAcquire whose caller goes on to wait if the object is held.
// A backend does not give such an attempt the shortcuts of a caller that tries only once, such as
// trusting a server's clock. All calls with the context count as one wait for the rule of [core.IsMistake].
// Work under the lock must not get this context.
func AsWait(ctx context.Context) context.Context { return wait.AsWait(ctx) }

// IsWait reports whether ctx comes from [AsWait], or from a function of package core that waits.
func IsWait(ctx context.Context) bool { return wait.Of(ctx).WaitFollows }

// AsStandby returns a context for an acquire that waits to take over from the holder, which may
// rightly take any time; see [core.Use]. All calls with the context count as one wait for the rule of
// [core.IsMistake]. Work under the lock must not get this context.
func AsStandby(ctx context.Context) context.Context { return wait.AsStandby(ctx) }

// IsStandby reports whether ctx comes from [AsStandby], or from the wait of an election, a job or [core.Once].
func IsStandby(ctx context.Context) bool { return wait.Of(ctx).Standby }

// AsReturningStandby is [AsStandby] for a standby that has reached its backend before, by another provider
// or by a call that has ended. So even its first request waits out a mistake.
func AsReturningStandby(ctx context.Context) context.Context { return wait.AsReturningStandby(ctx) }

// reportWait tells the caller why an attempt waits, if the caller has put a callback into the context under
// the key core.EventWaiting. core.AcquireAll does so, and every released version of the adapter for goose.
// The callback changes nothing about the attempt.
func reportWait(ctx context.Context, reason error) {
	if report, ok := ctx.Value(core.EventWaiting).(func(error)); ok {
		report(reason)
	}
}

// SameReason reports whether two errors give the same reason for a wait: both a holder, or both a failure of
// the backend with the same class and fix. Nil is the same only as nil. A [Queuer] calls busy whenever
// the reason changes, because the first error of an outage is often only a connection that was reset.
func SameReason(a, b error) bool {
	if a == nil || b == nil {
		return a == nil && b == nil
	}
	x := core.Explain(a)
	y := core.Explain(b)
	return x.Class == y.Class && x.Fix == y.Fix && errors.Is(a, core.ErrNotAcquired) == errors.Is(b, core.ErrNotAcquired)
}

// resultOf describes the result of a request for the table in internal/wait/rule.go.
func resultOf(err error) wait.Result {
	if err == nil {
		return wait.Result{Class: wait.Success}
	}
	result := wait.Result{Class: wait.Held, Err: err}
	result.Marked, _ = unwrapTransient(err)
	if !errors.Is(err, core.ErrNotAcquired) {
		result.Class = wait.Classify(core.Explain(err).Class, errors.Is(err, core.ErrUnavailable))
	}
	return result
}

// tryOr returns the row of that table for a step of an acquire: that of a try, or else waiting.
func tryOr(waiting wait.Call, try bool) wait.Call {
	if try {
		return wait.Try
	}
	return waiting
}

// A retrySubject implements wait.Subject.
type retrySubject struct{ mode *lockMode }

func (s retrySubject) Log() (log *defaultlog.Log, name string) {
	if !IsInternalName(s.mode.name) {
		name = s.mode.name
	}
	return s.mode.engine.log, name
}

func (s retrySubject) ObserveDegraded(ctx context.Context, mistake error) {
	ev := s.mode.event(core.EventDegraded)
	ev.Err = mistake
	s.mode.observe(ctx, ev)
}

func (s retrySubject) ObserveRecovered(ctx context.Context) {
	s.mode.observe(ctx, s.mode.event(core.EventRecovered))
}

// LogError writes an error that no caller will see to [slog.Default], unless the provider of lock has an
// observer. It is for adapters to libraries that drop errors. message must be a constant, such as "job
// failed": lines with the same message and lock are limited to three, and then one in 15 minutes.
func LogError(ctx context.Context, lock core.Lock, message string, err error) {
	log := defaultlog.New("")
	identity := core.Within(lock, 0).(core.Identified).Identity() // Within finds the identity behind wrappers.
	if e, ok := identity.Provider.(*Engine); ok {
		log = e.log
	}
	log.Problem(ctx, slog.LevelError, message, lock.Name(), "err", err)
}

// WithoutReadRetries returns a context under which [core.ReadValue] returns its first error, as [core.Inspect] does.
// It is for tools, whose optional reads must not delay an answer.
func WithoutReadRetries(ctx context.Context) context.Context {
	return context.WithValue(ctx, wait.NoReadRetriesKey{}, true)
}
