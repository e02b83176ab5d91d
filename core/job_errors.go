package core

import (
	"errors"
	"fmt"
	"time"

	"github.com/distlock/distlock-go/core/internal/calendar"
	"github.com/distlock/distlock-go/core/internal/runrecord"
)

// The reasons, other than [ErrDone], for which a [Job] does not start its function.
var (
	// ErrNoAttemptsLeft means that the slot is not done, and has used all attempts that
	// [JobOptions] allow, or that its last attempt has panicked.
	ErrNoAttemptsLeft = errors.New("no attempts left")

	// ErrOvertaken means that a later slot became due before this one could be run.
	ErrOvertaken = errors.New("overtaken by a later slot")

	// ErrFutureSlot means that the job is recorded as done for a slot that cannot have begun
	// yet: a clock is wrong, or was. [Job.Reset] and a successful [Job.Force] remove the slot.
	ErrFutureSlot = errors.New("recorded as done for a slot in the future")

	// ErrPaused means that the job is paused, or was at the slot's due time; see [Job.Pause].
	ErrPaused = errors.New("paused")
)

// What an [ErrDone] of a [Job] also matches if the start was unusual, so that somebody should be
// told that the function was not called.
var (
	// ErrNotDue means that the start came more than five minutes after its due time, or more than
	// JobOptions.Grace if that is longer. The start may be manual, or the scheduler may use another
	// time zone. A start of a period is never unusual in this way. [Job.Loop] also reports it for a slot
	// that it leaves out because of JobOptions.CatchUp.
	ErrNotDue = errors.New("not started at a due time")

	// ErrOtherSchedule means that the previous start of the job had other due times. Either the
	// schedule was changed, or two schedules share one name; see [EventJobScheduleDiffers].
	ErrOtherSchedule = errors.New("another schedule or time zone")

	// ErrOtherCommand means that the run which has done the slot had another JobOptions.Command.
	ErrOtherCommand = errors.New("another command")

	// ErrOtherEnvironment means that the run which has done the slot had another JobOptions.Environment.
	// An [ErrNoAttemptsLeft] can match it too.
	ErrOtherEnvironment = errors.New("another environment")
)

// The ways, other than success and failure, in which an attempt ends.
var (
	// ErrTimedOut means that an attempt has reached JobOptions.MaxTime.
	ErrTimedOut = errors.New("timed out")

	// ErrStopped is for the function of a [Job] to return, wrapped or not, if it was told to stop and
	// has ended without a failure. The slot is done and Run returns nil, but the job's state is
	// [JobStopped], because some of the work may be missing.
	ErrStopped = errors.New("stopped")

	// ErrInterrupted is for the function of a [Job] to return, wrapped or not, if something other than its context has
	// cut it short. The attempt has failed, but another host takes over even with JobOptions.NoRetry.
	ErrInterrupted = errors.New("interrupted")
)

// A RetryDelayError means that another call's attempt has failed, and that this call may not wait
// for the end of JobOptions.RetryDelay. It matches [ErrNotAcquired].
type RetryDelayError struct {
	Until time.Time // when the next attempt may start
}

// Error says when the delay ends.
func (e *RetryDelayError) Error() string {
	return "the last attempt has failed, and the next may start at " + e.Until.Format(time.RFC3339)
}

// Is reports that a RetryDelayError is an [ErrNotAcquired].
func (e *RetryDelayError) Is(target error) bool { return target == ErrNotAcquired }

// A StandbyError means that the call would have to wait, and that as many calls are waiting as
// JobOptions.Standbys allows. It matches [ErrNotAcquired].
//
// To wait without a connection, close the provider, pause, open it again and call [Job.RunSlot]
// with Slot. That call fails with [ErrOvertaken] once the job is due again.
type StandbyError struct {
	Slot time.Time // the due time; for a period, the time of the first start
}

// Error says why the call does not wait.
func (*StandbyError) Error() string {
	return "not done yet, and enough other starts are waiting for it"
}

// Is reports that a StandbyError is an [ErrNotAcquired].
func (*StandbyError) Is(target error) bool { return target == ErrNotAcquired }

// otherSchedule returns an error that matches ErrOtherSchedule, with the due times of both schedules.
func otherSchedule(previous calendar.Span, p calendar.Plan) error {
	text := func(t time.Time) string {
		if t.IsZero() {
			return "never"
		}
		return t.In(p.Slot.Location()).Format(time.RFC3339)
	}
	return fmt.Errorf("the previous start had %w: it was due %s and next %s, but this one %s and next %s; "+
		"unless the schedule was changed, give each schedule a name of its own",
		ErrOtherSchedule, text(previous.Slot()), text(previous.Next()), text(p.Slot), text(p.Next))
}

// describeRun returns a sentence about a run that has not succeeded, for a holder of the job's lock.
func describeRun(r runrecord.Run) string {
	result := "was interrupted"
	if r.Error != "" {
		result = "failed: " + r.Error
	}
	return fmt.Sprintf("attempt %d, by %s, %s", r.Attempt, Owner(r.Owner), result)
}

func notWritten(what string, err error) error {
	return fmt.Errorf("%s could not be written: %w", what, withoutName(err))
}
