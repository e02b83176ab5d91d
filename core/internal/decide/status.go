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

	// core.JobStatus describes these.
	NextDue         time.Time
	OverdueAt       time.Time
	PausedUntil     time.Time
	Overdue         bool
	OverTime        bool
	ScheduleUnknown bool
	TwoSchedules    bool
	Failures        int
	FailedRuns      int
	StartError      string
}

// StatusOf returns the status of a job. The outcome in its record is Interrupted if the run has not
// ended and nobody holds the lock.
func StatusOf(stored Stored, now time.Time) Status {
	r := stored.Record
	done := stored.Done
	s := Status{State: r.Outcome, OverdueAt: r.Overdue, FailedRuns: r.FailedTotal, TwoSchedules: r.TwoSchedules && r.ExpectsFormer(now)}
	if stored.Pause.Active(now) {
		s.PausedUntil = stored.Pause.Until
	}
	if done.Unix() < r.StartSlot { // A host has failed to start a slot, and no other host has done it since.
		s.StartError = r.StartError
	}
	noRunYet := r.WasReset(done) // or none since a reset
	announcedByLoop := r.Slot.IsZero() && !r.Due.IsZero()
	switch {
	case noRunYet && !announcedByLoop && s.StartError == "":
		return Status{State: NeverRun, PausedUntil: s.PausedUntil}
	case noRunYet:
		s.State = Scheduled
	case r.Behind(done): // A slot was done after the record was written.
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

// addDoneWithoutRun sets the status of a job whose slot done was finished without an update of the record: by Once,
// by a skip, or by a run that has crashed between its last two writes.
func (s *Status) addDoneWithoutRun(r runrecord.Record, done time.Time) {
	s.State = runrecord.Succeeded
	if r.WasSkipped(done) {
		s.State = Skipped
		next := r.Span().Next()
		neverDueAgain := next.IsZero() && r.Overdue.IsZero()
		if neverDueAgain || done.Before(next) { // The recorded next due time still holds.
			return
		}
	}
	// If the record has an earlier slot, the next due time is unknown. Assume that slots are evenly spaced.
	recordLag := max(done.Sub(r.Span().Slot()), 0)
	if r.Overdue.IsZero() {
		s.ScheduleUnknown = r.Span().IsZero() || recordLag >= time.Millisecond
	} else {
		s.OverdueAt = r.Overdue.Add(recordLag)
	}
}

// addRun sets the status of a job whose record describes its last run. The stored count of failed runs does not
// include that run yet.
func (s *Status) addRun(r runrecord.Record, now time.Time) {
	s.HasRun = true
	switch r.Outcome {
	case runrecord.Succeeded, runrecord.Stopped:
		return
	case runrecord.Running:
		s.Failures = r.FailuresBefore()
		s.OverTime = !r.Deadline.IsZero() && now.After(r.Deadline)
	case runrecord.Interrupted:
		s.FailedRuns++
	default: // failed, timed out, lost or panicked
		s.State = runrecord.Failed
		s.FailedRuns++
	}
}

// addDueTimes sets when the job is due next, and whether it is overdue.
func (s *Status) addDueTimes(stored Stored, now time.Time) {
	span := stored.Record.Span()
	pause := stored.Pause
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
