package core

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/distlock/distlock-go/core/internal/defaultlog"
)

// jobFailedMessage is the message for a failed attempt. The adapter for gocron uses the same text, so that a
// success resolves its lines too.
const jobFailedMessage = "job failed"

// A jobLog chooses the events of a job that go to the default log: the problems that the call does not return.
type jobLog struct {
	log       *defaultlog.Log // nil if the provider has an observer
	name      string
	scheduled bool // a scheduler starts the job at each due time, so no slot should be missed
	loop      bool // the results of attempts are returned to nobody
}

// event logs e if it is a problem that no call returns, or a success that ends such a problem. Failed attempts and
// skipped starts are not logged here, because only the code that gets their error knows whether it is returned.
func (l jobLog) event(ctx context.Context, e Event) {
	// A write that a shutdown has cancelled is no problem, because the next start makes the same write.
	shutDown := errors.Is(e.Err, context.Canceled) && !errors.Is(e.Err, context.DeadlineExceeded) && !errors.Is(e.Err, ErrUnavailable)
	switch {
	case e.Type == EventJobSucceeded:
		l.log.Resolved(ctx, jobFailedMessage, "job succeeded again", l.name)
	case e.Type == EventJobTimedOut && l.loop: // The function may hang, so the line cannot wait for its result.
		l.failed(ctx, e)
	case e.Type == EventJobMissed && l.scheduled:
		l.problem(ctx, slog.LevelWarn, "job missed runs", e)
	case e.Type == EventJobInterrupted:
		l.problem(ctx, slog.LevelWarn, "job was interrupted", e)
	case e.Type == EventJobStopped:
		l.problem(ctx, slog.LevelWarn, "job was stopped, and counts as done", e)
	case e.Type == EventJobNotRecorded && !shutDown:
		l.problem(ctx, slog.LevelWarn, "job was not recorded", e)
	}
}

// failed logs the event that has ended a failed attempt.
func (l jobLog) failed(ctx context.Context, e Event) {
	l.problem(ctx, slog.LevelError, jobFailedMessage, e)
}

// hangs logs a run that has not ended in time.
func (l jobLog) hangs(ctx context.Context, slot time.Time) {
	l.log.Problem(ctx, slog.LevelError, "job is still running, and blocks later runs", l.name, "slot", slot)
}

// skipped logs that a loop gives up a slot because of err, unless that is the normal result of a start:
// the slot is paused, or another host has done it or is still running the job.
func (l jobLog) skipped(ctx context.Context, slot time.Time, err error) {
	sharesItsName := errors.Is(err, ErrOtherSchedule) || errors.Is(err, ErrOtherCommand) || errors.Is(err, ErrOtherEnvironment)
	normal := errors.Is(err, ErrDone) || errors.Is(err, ErrPaused) || errors.Is(err, ErrNotAcquired)
	if sharesItsName || !normal {
		l.problem(ctx, slog.LevelWarn, "job was not started", Event{Slot: slot, Err: withoutName(err)})
	}
}

func (l jobLog) problem(ctx context.Context, level slog.Level, message string, e Event) {
	var args []any
	if !e.Slot.IsZero() {
		args = append(args, "slot", e.Slot)
	}
	if e.Attempt != 0 {
		args = append(args, "attempt", e.Attempt)
	}
	l.log.Problem(ctx, level, message, l.name, append(args, "err", e.Err)...)
}
