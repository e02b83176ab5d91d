package decide

import (
	"time"

	"github.com/distlock/distlock-go/core/internal/calendar"
	"github.com/distlock/distlock-go/core/internal/runrecord"
)

// An Action is what a loop does about the current slot when it begins.
type Action string

// The actions.
const (
	Sleep    Action = "sleep"
	Announce Action = "announce" // store by Start.Announce when the job is due next, and sleep
	StartNow Action = "start now"
)

// Join decides what a loop that begins does about the current slot. s is the start for that slot.
func (s *Start) Join(cal calendar.Calendar, stored Stored) Action {
	r := stored.Record
	due := cal.DueTime(s.Slot)
	slotIsDone := !stored.Done.Before(s.Slot)
	slotWasStarted := r.Slot.Equal(s.Slot)
	noRun := Sleep
	if s.Outdates(cal, stored) { // Even without a run, the record must say when the job is due next.
		noRun = Announce
	}
	switch {
	case slotIsDone, stored.Pause.Active(cal.Now), s.Overlaps(cal, r.Run, s.Slot):
		return noRun
	case s.becameDueDuringStartup(cal, stored, due):
		return StartNow
	case r.Retired:
		return noRun
	case slotWasStarted && s.takesOver(r, cal.Now):
		return StartNow
	case slotWasStarted:
		return noRun
	case stored.Pause.Covers(due):
		return noRun // The end of a pause is no reason to catch up.
	case s.missedByBothSchedules(cal, r, due) && s.inTime(due, cal.Now):
		return StartNow
	case cal.Differs(r.Span(), s.Plan):
		return noRun // Nor is a changed schedule.
	}
	return s.catchUp(cal, stored, due)
}

// missedByBothSchedules reports whether the loop has the schedule that the recorded one has replaced, and the recorded
// one was due by the time due, without a start.
//
// If an old process makes the last start of a deployment, the record has the old schedule, and the new one as the former.
// A deployment that is rolled back later leaves the same record. Here the difference does not matter, because a run is
// missing by either schedule.
func (s *Start) missedByBothSchedules(cal calendar.Calendar, r runrecord.Record, due time.Time) bool {
	if r.Former.IsZero() || !cal.Has(r.Former) || !cal.Differs(r.Span(), s.Plan) {
		return false
	}
	recordedDue := r.Span().Next()
	outlasted := r.Outcome == runrecord.Running || r.End.After(recordedDue) // That start may be waiting for the lock.
	return !recordedDue.IsZero() && !due.Before(recordedDue) && !outlasted
}

// becameDueDuringStartup reports whether the program was running at the due time, though its loop was not yet, and
// the slot can still be started for the first time; see JobOptions.Since.
func (s *Start) becameDueDuringStartup(cal calendar.Calendar, stored Stored, due time.Time) bool {
	programWasRunning := !s.Since.IsZero() && s.Since.Before(due)
	if !programWasRunning {
		return false
	}
	notStarted := stored.Record.Slot.Before(s.Slot)
	return notStarted && !stored.Pause.Covers(due) && !s.Overslept(cal)
}

// catchUp decides whether a loop that begins starts the current slot, which no host has run since its due time.
func (s *Start) catchUp(cal calendar.Calendar, stored Stored, due time.Time) Action {
	inTime := s.inTime(due, cal.Now)
	if !stored.Known() { // A new job runs in the current period, but waits for its first due time.
		if cal.IsPeriod() && inTime {
			return StartNow
		}
		return Announce
	}
	lastStart := stored.Record.Span()
	if lastStart.IsZero() { // Only Once or a skip has marked a slot as done, and neither stores a schedule.
		doneFitsSchedule := calendar.SlotAt(cal.Schedule, stored.Done).Equal(stored.Done)
		if doneFitsSchedule && inTime {
			return StartNow
		}
		return Announce
	}
	if lastStart.Before(s.Span()) && inTime {
		return StartNow
	}
	// A slot that is too late stays in the record as due, so that the job is overdue.
	return Sleep
}

// takesOver reports whether a loop that begins makes a start for the slot of the recorded run, which is not done.
func (s *Start) takesOver(r runrecord.Record, now time.Time) bool {
	switch {
	case r.Abandoned: // The job was retired after the run.
		return false
	case s.exhausted(r.Run):
		// No attempt is left. While the last one is open, a start runs nothing, but notices if its host dies.
		return r.Open
	case !r.Next.IsZero() && !now.Before(r.Next): // The slot is over by the schedule that has started it.
		return false
	case r.Outcome == runrecord.Running, r.Outcome == runrecord.Interrupted, r.Outcome == runrecord.Lost, r.Cancelled:
		return true // The run was cut short, or still may be.
	}
	// The run has failed by itself.
	if s.CatchUp < 0 { // The loop does not catch up, but makes the retries that the options ask for.
		return s.RetryDelay > 0
	}
	return s.inTime(r.End.Add(s.RetryDelay), now)
}

// inTime reports whether CatchUp allows a start that was due at that time.
func (s *Start) inTime(due, now time.Time) bool { return s.CatchUp == 0 || now.Sub(due) <= s.CatchUp }

// Overslept reports whether a loop that has waited for the slot is too late for it.
func (s *Start) Overslept(cal calendar.Calendar) bool {
	due := cal.DueTime(s.Slot)
	return cal.Now.Sub(due) > calendar.Tolerance && !s.inTime(due, cal.Now)
}

// Overlaps reports whether a loop with a negative CatchUp leaves a slot out, because it was due during the previous run. All hosts
// decide by the recorded end, so they agree. A run that was cut short has not done its work, and replaces no other.
func (s *Start) Overlaps(cal calendar.Calendar, previous runrecord.Run, slot time.Time) bool {
	if !s.inLoop() || s.CatchUp >= 0 {
		return false
	}
	cutShort := previous.Outcome == runrecord.Lost || previous.Cancelled
	wrongClock := previous.End.After(cal.Now.Add(calendar.Tolerance))
	if cutShort || wrongClock || !previous.Slot.Before(slot) {
		return false
	}
	return previous.End.After(cal.DueTime(slot))
}
