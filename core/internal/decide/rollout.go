package decide

import (
	"time"

	"github.com/distlock/distlock-go/core/internal/calendar"
	"github.com/distlock/distlock-go/core/internal/runrecord"
)

// Rollout is how long the processes of a deployment may use the old and the new schedule side by side, before that
// counts as two schedules.
const Rollout = time.Hour

// startedInRollout reports whether the last start belongs to the deployment that has last changed the schedule.
func startedInRollout(r *runrecord.Record) bool {
	return r.Deployed != 0 && r.Span().Slot().Before(time.Unix(r.Deployed, 0).Add(Rollout))
}

// mistakenForTwo reports whether a release that drops Record.Deployed has taken this loop's deployment for two schedules.
func (s *Start) mistakenForTwo(r *runrecord.Record) bool {
	return r.TwoSchedules && r.Deployed == 0 && r.Span().Slot().Before(s.LoopBegan.Add(Rollout))
}

// Restores reports whether a sleeping loop must store its schedule again, by [Start.Restore]. The record has another
// schedule then, whose hosts have missed a due time, or by which the death of all hosts would be noticed too late.
//
// Two loops cannot take turns at this: only one of them has the earlier due time, and a living loop misses none.
func (s *Start) Restores(cal calendar.Calendar, r runrecord.Record) bool {
	if r.Retired || !cal.Differs(r.Span(), s.Plan) {
		return false
	}
	return !cal.Now.Before(missedAt(r)) || s.Next.Before(r.Span().Next()) || s.mistakenForTwo(&r)
}

// missedAt returns when the hosts of the recorded schedule count as gone: halfway through the grace, and so before
// the job is overdue.
func missedAt(r runrecord.Record) time.Time {
	next := r.Span().Next()
	return next.Add(max(r.Overdue.Sub(next), 0) / 2)
}

// Restore is [Start.Pass] for a sleeping loop. A schedule whose hosts are gone is no second one in use.
func (s *Start) Restore(cal calendar.Calendar, seen Stored, r runrecord.Record) runrecord.Record {
	if r.Span() != seen.Record.Span() || r.Retired {
		return r
	}
	gone := !cal.Now.Before(missedAt(r))
	r = s.Pass(cal, seen, r)
	r.TwoSchedules = r.TwoSchedules && !gone
	return r
}

// NextCheck returns when a sleeping loop reads the record again, or the zero time if it need not. During a deployment,
// a start by an old process may overwrite the loop's schedule there. conflict is when the loop has last found another
// schedule in the record, or zero.
func (s *Start) NextCheck(cal calendar.Calendar, r runrecord.Record, conflict time.Time) time.Time {
	switch {
	case r.Retired:
		return time.Time{}
	case s.Restores(cal, r): // The loop must store its schedule again. Check soon that the record has it.
		return cal.Now.Add(time.Second)
	case cal.Differs(r.Span(), s.Plan): // The other schedule may stay until its hosts have missed a due time.
		return missedAt(r)
	}
	// The record has this loop's schedule, but a process with the former one may still start the job.
	mayComeBack := r.ExpectsFormer(cal.Now) || cal.Now.Sub(conflict) < Rollout // A long run can delay that start.
	if r.Former.IsZero() || !mayComeBack {
		return time.Time{}
	}
	// Check just after the former schedule's due time, and then back off to once a minute.
	formerDue := r.Former.Next()
	if cal.Now.Before(formerDue) {
		return formerDue.Add(time.Second)
	}
	return cal.Now.Add(min(time.Second+cal.Now.Sub(formerDue), time.Minute))
}
