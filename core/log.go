package core

import (
	"cmp"
	"context"
	"errors"
	"log/slog"

	"github.com/distlock/distlock-go/core/internal/defaultlog"
)

// LogObserver returns an observer that writes each event to logger, or to [slog.Default] if
// logger is nil. The message is "distlock: " and the event's type. The attributes are backend,
// kind, name, shared, token, slot, attempt, duration and err, where the event has them.
//
// Events that need attention have the level Error: lost, abandoned, give_back_failed,
// limit_mismatch, job_failed and job_timed_out. Warn is for degraded, recovered, renew_failed,
// probe_failed, an unconfirmed release, an acquire that waits or fails because the backend is
// unavailable, and the other events of jobs but for these: job_started and job_succeeded have the
// level Info, and job_skipped has Debug if a punctual start finds the job done or running. All others
// have the level Debug.
func LogObserver(logger *slog.Logger) Observer {
	return ObserverFunc(func(ctx context.Context, e Event) {
		logger, level := cmp.Or(logger, slog.Default()), logLevel(e)
		if !logger.Enabled(ctx, level) {
			return
		}
		attrs := []slog.Attr{slog.String("backend", e.Backend)}
		if e.Kind != "" {
			attrs = append(attrs, slog.String("kind", string(e.Kind)), slog.String("name", e.Name))
		}
		if e.Shared {
			attrs = append(attrs, slog.Bool("shared", true))
		}
		if e.Token != 0 {
			attrs = append(attrs, slog.Uint64("token", e.Token))
		}
		if !e.Slot.IsZero() {
			attrs = append(attrs, slog.Time("slot", e.Slot))
		}
		if e.Attempt != 0 {
			attrs = append(attrs, slog.Int("attempt", e.Attempt))
		}
		if e.Duration != 0 {
			attrs = append(attrs, slog.Duration("duration", e.Duration))
		}
		if e.Err != nil {
			attrs = append(attrs, slog.Any("err", e.Err))
		}
		logger.LogAttrs(ctx, level, "distlock: "+string(e.Type), attrs...)
	})
}

func logLevel(e Event) slog.Level {
	switch e.Type {
	case EventLost, EventAbandoned, EventGiveBackFailed, EventLimitMismatch, EventJobFailed, EventJobTimedOut:
		return slog.LevelError
	case EventDegraded, EventRecovered, EventRenewFailed, EventProbeFailed,
		EventJobStopped, EventJobInterrupted, EventJobScheduleDiffers, EventJobMissed, EventJobNotRecorded:
		return slog.LevelWarn
	case EventJobStarted, EventJobSucceeded:
		return slog.LevelInfo
	case EventJobSkipped:
		usual := errors.Is(e.Err, ErrDone) || errors.Is(e.Err, ErrNotAcquired)
		if !usual || errors.Is(e.Err, ErrNotDue) || errors.Is(e.Err, ErrOtherCommand) || errors.Is(e.Err, ErrOvertaken) {
			return slog.LevelWarn
		}
	}
	if e.Type == EventReleased && e.Err != nil || errors.Is(e.Err, ErrUnavailable) {
		return slog.LevelWarn
	}
	return slog.LevelDebug
}

// defaultLogOf returns the log of the provider of lock, which is nil if that provider has an observer.
func defaultLogOf(lock Lock) *defaultlog.Log {
	return sharedBy(lock, defaultlog.Key{}, func() *defaultlog.Log { return defaultlog.New("") })
}
