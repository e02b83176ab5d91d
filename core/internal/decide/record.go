package decide

import (
	"cmp"
	"time"

	"github.com/distlock/distlock-go/core/internal/calendar"
	"github.com/distlock/distlock-go/core/internal/runrecord"
)

// successor returns the record of a new attempt with that number, which replaces the stored record.
func (s *Start) successor(cal calendar.Calendar, stored Stored, attempt int) runrecord.Record {
	old := &stored.Record
	r := stored.Record
	s.trackScheduleChange(&r, cal)

	missed := s.missed(cal, stored)
	r.MissedTotal += missed
	r.Run = runrecord.Run{Slot: s.Slot, Attempt: attempt, Command: s.Command, Environment: s.Environment, Missed: old.MissedSince + missed}
	switch {
	case s.Repeats(old): // The stored record is this call's own, and has counted the previous run already.
		r.Missed = old.Missed
	case countsAsFailure(old, stored.Done):
		r.Failures = old.FailuresBefore() + 1
		r.FailedTotal++
	default:
		r.Failures = 0
	}
	r.Open = true
	r.Called = s.Called
	r.Next = s.Next
	r.Done = stored.Done
	s.storeSchedule(&r, cal, s.DoneAfter(cal, stored.Done))
	clearSinceLastRun(&r)
	return r
}

// countsAsFailure reports whether the recorded run has not done its slot, and no success, skip or reset has
// followed it. done is the last slot that was done.
func countsAsFailure(r *runrecord.Record, done time.Time) bool {
	didItsSlot := r.Outcome == runrecord.Succeeded || r.Outcome == runrecord.Stopped
	return !didItsSlot && !r.Behind(done) && !r.WasReset(done)
}

// trackScheduleChange updates what the record of a new run says about a former schedule. That schedule is forgotten
// when it has missed a start, or by a forced run.
func (s *Start) trackScheduleChange(r *runrecord.Record, cal calendar.Calendar) {
	if !s.Force && cal.Differs(r.Span(), s.Plan) {
		s.replaceSchedule(r, cal)
	} else if s.Force || !r.ExpectsFormer(cal.Now) {
		r.Former = calendar.Span{}
		r.FormerAgain = 0
		r.TwoSchedules = false
	}
	if r.Former.IsZero() && !startedInRollout(r) { // The deployment is over.
		r.Deployed = 0
	}
}

// storeSchedule records who schedules the job, and when its next start is expected if the slots up to done are done.
func (s *Start) storeSchedule(r *runrecord.Record, cal calendar.Calendar, done time.Time) {
	r.Overdue = cal.Overdue(s.Plan, done)
	r.Again = cal.Again(s.Plan, s.Called)
	r.Schedule = cal.Describe()
	r.Group = s.Group
	r.Since = max(s.Since.Unix(), 0)
}

// clearSinceLastRun clears the fields that describe the time since the last run.
func clearSinceLastRun(r *runrecord.Record) {
	r.Due = calendar.Span{}
	r.RefusedAt = time.Time{}
	r.Noticed = time.Time{}
	r.MissedSince = 0
	r.StartError = ""
	r.StartSlot = 0
	r.Skipped = 0
	r.Abandoned = false
	r.Retired = false
}

// maxMissed limits the slots that one start looks at, because it holds the lock meanwhile.
const maxMissed = 10_000

// missed returns how many slots nobody has begun between the last start and this one. Slots that are done, were paused,
// or were left out because the previous run overlapped them do not count. Nor does any slot of a retired job.
func (s *Start) missed(cal calendar.Calendar, stored Stored) (n int) {
	if stored.Record.Retired {
		return 0
	}
	last := stored.Record.Span()
	seen := 0
	for slot := range cal.Between(last, s.Plan) {
		if seen == 0 && cal.Differs(last, s.Plan) { // The schedule has changed, so these slots may never have been due.
			break
		}
		if slot.After(stored.Done) && !stored.Pause.Covers(cal.DueTime(slot)) && !s.Overlaps(cal, stored.Record.Run, slot) {
			n++
		}
		seen++
		if seen == maxMissed {
			break
		}
	}
	return n
}

// replaceSchedule notes that a start by the calendar follows one with another schedule. One change
// is harmless. If the replaced schedule comes back, two are in use, unless loops
// overlap in a deployment.
func (s *Start) replaceSchedule(r *runrecord.Record, cal calendar.Calendar) {
	stillTwo := r.TwoSchedules && r.ExpectsFormer(cal.Now) && !s.mistakenForTwo(r)
	r.Deployed = max(r.Deployed, s.LoopBegan.Unix())
	deploying := s.inLoop() && startedInRollout(r)
	isBack := !r.Former.IsZero() && cal.Has(r.Former) && !deploying
	r.TwoSchedules = stillTwo || isBack
	r.Former = r.Span()
	r.FormerAgain = cmp.Or(r.Again, r.Overdue.Unix())
}

// Outdates reports whether a start that needs no run must change the record by [Start.Pass]: the record has
// another schedule, none, or only an earlier slot. Otherwise the status would wait for the wrong due time.
// The start also ends a retirement, and adds a missing group.
func (s *Start) Outdates(cal calendar.Calendar, stored Stored) bool {
	last := stored.Record.Span()
	skippedInSlot := stored.Record.WasSkipped(stored.Done) && stored.Done.Before(s.Next)
	laterIsDone := stored.Done.After(s.Slot) && !skippedInSlot
	behind := last.Before(s.Span()) && !laterIsDone
	isLatest := !s.Span().Before(last)
	lacksGroup := s.Group != "" && stored.Record.Group == ""
	needsMark := lacksGroup || stored.Record.Retired
	if isLatest && needsMark {
		return true
	}
	return behind || last.IsZero() || cal.Differs(last, s.Plan)
}

// Pass updates the record r for a start that runs nothing, as when its slot is done or paused, so that the status
// expects the right next start. seen is what the start had read before it locked the record. If another start has
// been there since, r stays as it is.
func (s *Start) Pass(cal calendar.Calendar, seen Stored, r runrecord.Record) runrecord.Record {
	if r.Span() != seen.Record.Span() {
		return r
	}
	if cal.Differs(r.Span(), s.Plan) {
		s.replaceSchedule(&r, cal)
	}
	missed := s.missed(cal, seen)
	r.MissedSince += missed
	r.MissedTotal += missed
	r.Due = s.Span()
	s.storeSchedule(&r, cal, seen.Done)
	if r.Retired { // Any start ends a retirement, but no loop takes over a run from before it.
		r.Retired = false
		r.Abandoned = true
	}
	return r
}

// Retire returns the record of a retired job. Releases that do not know Retired see a job that is never overdue.
func Retire(r runrecord.Record) runrecord.Record {
	r.Retired = true
	r.Open = false
	r.Overdue = time.Time{}
	return r
}

// NeedsSkip reports whether a slot that has begun by now may not be done.
func NeedsSkip(stored Stored, now time.Time) bool {
	span := stored.Record.Span()
	currentIsDone := now.Before(span.Next()) && !stored.Done.Before(span.Slot())
	return stored.Done.Before(now) && !currentIsDone
}

// Skip returns the record of a job whose lock gets the value now. The caller holds that lock. The record keeps its run
// for the history, and is behind the value from then on, so releases that do not know Skipped see a success.
func Skip(stored Stored, now time.Time) runrecord.Record {
	r := stored.Record
	if r.Outcome == runrecord.Running {
		stored.Record.Outcome = runrecord.Interrupted
	}
	r.FailedTotal = StatusOf(stored, now).FailedRuns // A counter that falls looks like new failures to Prometheus.
	r.Skipped = now.Unix()
	return r
}

// Announce is [Start.Pass] for a loop that begins. A schedule that comes back in this way may be a
// rollback, so only a later start by the other one shows that two are in use.
func (s *Start) Announce(cal calendar.Calendar, seen Stored, r runrecord.Record) runrecord.Record {
	stillTwo := r.TwoSchedules && r.ExpectsFormer(cal.Now)
	r = s.Pass(cal, seen, r)
	r.TwoSchedules = stillTwo
	return r
}

// Fail returns the record after a start that cannot run the function, because of cause.
func (s *Start) Fail(cal calendar.Calendar, stored Stored, cause error) runrecord.Record {
	r := stored.Record
	if stored.Done.Before(s.Slot) && r.Slot.Before(s.Slot) {
		r.StartError = runrecord.ErrorText(cause)
		r.StartSlot = s.Slot.Unix()
		r.Retired = false
		r.Schedule = cmp.Or(r.Schedule, cal.Describe())
		r.FailedTotal++
	}
	return r
}
