package decide

import (
	"time"

	"github.com/distlock/distlock-go/core/internal/calendar"
	"github.com/distlock/distlock-go/core/internal/runrecord"
)

// The states of a job that are not the outcome of a run.
const (
	NeverRun  runrecord.Outcome = "never run"
	Scheduled runrecord.Outcome = "scheduled"
	Blocked   runrecord.Outcome = "blocked"
	Skipped   runrecord.Outcome = "skipped"
)

// A Status has those fields of a core.JobStatus that are not simply stored.
type Status struct {
	State  runrecord.Outcome
	HasRun bool // the record describes the last run

	NextDue, OverdueAt, PausedUntil time.Time
	Overdue, OverTime               bool
	ScheduleUnknown, TwoSchedules   bool
	Failures, FailedRuns            int
	StartError                      string
}

// StatusOf returns the status of a job. The outcome in its record is Interrupted if the run has not
// ended and nobody holds the lock.
func StatusOf(stored Stored, now time.Time) Status {
	r, done := stored.Record, stored.Done
	s := Status{State: r.Outcome, OverdueAt: r.Overdue, FailedRuns: r.FailedTotal, TwoSchedules: r.TwoSchedules && r.ExpectsFormer(now)}
	if stored.Pause.Active(now) {
		s.PausedUntil = stored.Pause.Until
	}
	if done.Unix() < r.StartSlot {
		s.StartError = r.StartError
	}
	announced := r.Slot.IsZero() && !r.Due.IsZero()
	switch {
	case r.WasReset(done) && !announced && s.StartError == "":
		return Status{State: NeverRun, PausedUntil: s.PausedUntil}
	case r.WasReset(done):
		s.State = Scheduled
	case r.Behind(done):
		s.addDoneWithoutRun(r, done)
	default:
		s.addRun(r, now)
	}
	if s.StartError != "" && s.State != runrecord.Running {
		s.State = runrecord.Failed
	}
	if !r.Retired {
		s.addDueTimes(stored, now)
	}
	if blocked(r, done, now) {
		s.State = Blocked
	}
	return s
}

// addDoneWithoutRun is for a record that is behind done. If the record has an earlier slot, the next due time
// is unknown, and is taken to be one gap after done.
func (s *Status) addDoneWithoutRun(r runrecord.Record, done time.Time) {
	s.State = runrecord.Succeeded
	if r.WasSkipped(done) {
		s.State = Skipped
		if done.Before(r.Span().Next()) {
			return
		}
	}
	if behind := max(done.Sub(r.Span().Slot()), 0); r.Overdue.IsZero() {
		s.ScheduleUnknown = r.Span().IsZero() || behind >= time.Millisecond
	} else {
		s.OverdueAt = r.Overdue.Add(behind)
	}
}

func (s *Status) addRun(r runrecord.Record, now time.Time) {
	s.HasRun = true
	switch r.Outcome {
	case runrecord.Succeeded, runrecord.Stopped:
	case runrecord.Running:
		s.Failures = r.FailuresBefore()
		s.OverTime = !r.Deadline.IsZero() && now.After(r.Deadline)
	case runrecord.Interrupted:
		s.FailedRuns++
	default:
		s.State = runrecord.Failed
		s.FailedRuns++
	}
}

func (s *Status) addDueTimes(stored Stored, now time.Time) {
	span, pause := stored.Record.Span(), stored.Pause
	if !span.IsZero() && span.Next().After(stored.Done) {
		s.NextDue = span.Next().In(stored.Record.Overdue.Location())
	}
	// A paused start records the next due time. If none has come, the first one after the pause is
	// unknown, and is taken to be at most one gap away.
	if pause.Covers(span.Next()) && !s.OverdueAt.IsZero() && !span.Slot().IsZero() {
		s.OverdueAt = pause.Until.Add(stored.Record.Overdue.Sub(span.Slot()))
	}
	s.Overdue = !s.OverdueAt.IsZero() && now.After(s.OverdueAt) && !pause.Active(now)
}

// blocked reports whether the job is done for a slot in the future. A start knows the schedule, so its
// refusal decides. Without one, a slot that has not begun is plausible if the clock repeats an hour, or
// if it was the nearest due time for a released version on a host whose clock is right.
func blocked(r runrecord.Record, done, now time.Time) bool {
	latest := now.Add(calendar.Tolerance)
	if !r.RefusedAt.IsZero() {
		return done.After(latest)
	}
	beyondRecord := done.After(r.Slot) && done.After(r.Next)
	implausible := r.Start.After(latest) || beyondRecord
	return implausible && done.After(latest.Add(time.Hour))
}
