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

// Join decides for a loop that begins. s is the start for the current slot.
func (s *Start) Join(cal calendar.Calendar, stored Stored) Action {
	r := stored.Record
	due := cal.DueTime(s.Slot)
	wasThere := !s.Since.IsZero() && s.Since.Before(due)
	needsNoRun := Sleep
	if s.Outdates(cal, stored) {
		needsNoRun = Announce
	}
	switch {
	case !stored.Done.Before(s.Slot), stored.Pause.Active(cal.Now), s.Overlaps(cal, r.Run, s.Slot):
		return needsNoRun
	case wasThere && r.Slot.Before(s.Slot) && !stored.Pause.Covers(due) && !s.Overslept(cal):
		return StartNow
	case r.Retired:
		return needsNoRun
	case r.Slot.Equal(s.Slot) && s.takesOver(r, cal.Now):
		return StartNow
	case r.Slot.Equal(s.Slot), stored.Pause.Covers(due), cal.Differs(r.Span(), s.Plan):
		return needsNoRun
	case !stored.Known() && cal.IsPeriod() && s.inTime(due, cal.Now):
		return StartNow
	case r.Span().IsZero(): // The job is new, or Once has run it, which stores no schedule.
		if stored.Known() && calendar.SlotAt(cal.Schedule, stored.Done).Equal(stored.Done) && s.inTime(due, cal.Now) {
			return StartNow
		}
		return Announce
	case r.Span().Before(s.Span()) && s.inTime(due, cal.Now):
		return StartNow
	}
	// A slot that is too late stays in the record as due, so that the job is overdue.
	return Sleep
}

// takesOver reports whether a loop that begins goes on with the slot of the run, which is not done.
func (s *Start) takesOver(r runrecord.Record, now time.Time) bool {
	switch {
	case r.Abandoned:
		return false
	case s.exhausted(r.Run): // The start runs nothing, but notices if the host of the last attempt dies.
		return r.Open
	case !r.Next.IsZero() && !now.Before(r.Next): // The slot is over by the schedule that has started it.
		return false
	case r.Outcome == runrecord.Running, r.Outcome == runrecord.Interrupted, r.Outcome == runrecord.Lost, r.Cancelled:
		return true
	case s.CatchUp < 0:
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
	cutShort := previous.Outcome == runrecord.Lost || previous.Cancelled
	wrongClock := previous.End.After(cal.Now.Add(calendar.Tolerance))
	if s.LoopBegan.IsZero() || s.CatchUp >= 0 || cutShort || wrongClock || !previous.Slot.Before(slot) {
		return false
	}
	return previous.End.After(cal.DueTime(slot))
}
