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

// shortWait is the time to its deadline below which an ordinary call logs nothing. The call will soon return
// the error, or succeed.
const shortWait = 5 * time.Minute

// A waitLog logs why one acquire, read or write waits for the backend. The zero value is ready for use.
type waitLog struct {
	outage *defaultlog.Outage // nil until the call has had to wait for the backend
}

// waiting records why the call waits: for the backend, or for a holder.
func (w *waitLog) waiting(ctx context.Context, m *lockMode, reason error) {
	if m.engine.log == nil {
		return
	}
	if shared := wait.Of(ctx).Outage; shared != nil {
		w.outage = shared
	}
	if !errors.Is(reason, core.ErrUnavailable) {
		w.finish(ctx, m, nil)
		return
	}
	if w.outage == nil {
		if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) < shortWait {
			return
		}
		w.outage = new(defaultlog.Outage)
	}
	w.outage.Fail(m.failure(reason))
	w.outage.Watch()
}

// finish records the result of the call. A success ends only an outage for which this call has waited: a
// backend may serve reads and refuse writes.
func (w *waitLog) finish(ctx context.Context, m *lockMode, err error) {
	if w.outage != nil {
		w.outage.Unwatch()
	}
	switch {
	case err == nil && w.outage != nil:
		w.outage.End()
	case err == nil, m.engine.log == nil:
	case wait.Of(ctx).Outage != nil && core.Retryable(err): // The caller may try again.
		wait.Of(ctx).Outage.Fail(m.failure(err))
	}
}

func (m *lockMode) failure(err error) defaultlog.Failure {
	f := defaultlog.Failure{Log: m.engine.log, Err: err, Mistake: core.IsMistake(err)}
	if !IsInternalName(m.name) {
		f.Name = m.name
	}
	return f
}
