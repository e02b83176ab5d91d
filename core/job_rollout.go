package core

import (
	"context"
	"time"

	"github.com/distlock/distlock-go/core/internal/calendar"
	"github.com/distlock/distlock-go/core/internal/decide"
	"github.com/distlock/distlock-go/core/internal/runrecord"
)

// A scheduleWatch keeps the schedule of a loop in the record while a deployment changes it. The last start of an old
// process may come after the new loop has begun, and the job would then be overdue by a schedule that nobody has.
//
// The watch changes only what the status says, never what is done. Its write is dropped if any start has come since its
// read, so it may be late or repeated. If the write fails, the watch tries again. If the process dies, the other new
// loops have a watch too, because the record names the former schedule.
type scheduleWatch struct {
	job      *jobRef
	due      time.Time // of the next check; zero: none
	conflict time.Time // when the record last had another schedule, or zero
}

// begin plans the first check, from the record that the loop has found.
func (w *scheduleWatch) begin(cal calendar.Calendar, start *decide.Start, r runrecord.Record) {
	w.due = start.NextCheck(cal, r, w.conflict)
	if cal.Differs(r.Span(), start.Plan) {
		w.conflict = cal.Now
		w.due = cal.Now.Add(time.Second)
	}
}

// afterStart plans a check after a due time early in the loop's life. Schedules that have agreed so far may
// differ from then on, as every day and every weekday do on a Friday.
func (w *scheduleWatch) afterStart(p calendar.Plan) {
	soon := w.job.now().Add(clockCheck)
	inRollout := p.Slot.After(w.job.loopBegan) && p.Slot.Sub(w.job.loopBegan) < decide.Rollout
	if inRollout && w.due.IsZero() && p.Next.After(soon.Add(calendar.Tolerance)) {
		w.due = soon
	}
}

// checkIfDue makes the check that is due, and returns the longest time that the loop may sleep. It returns by
// the loop's next due time.
func (w *scheduleWatch) checkIfDue(ctx context.Context, cal calendar.Calendar, next time.Time) time.Duration {
	if !w.due.IsZero() && !cal.Now.Before(w.due) {
		limited, cancel := context.WithTimeout(ctx, min(readTimeout, next.Sub(cal.Now)))
		defer cancel()
		if w.check(limited, cal) != nil {
			w.due = cal.Now.Add(clockCheck)
		}
	}
	if w.due.IsZero() {
		return clockCheck
	}
	return min(w.due.Sub(w.job.now()), clockCheck)
}

// check reads the run record, and plans the next check. If a process with another schedule has written the record,
// and the status would therefore be wrong, check stores this loop's schedule again.
func (w *scheduleWatch) check(ctx context.Context, cal calendar.Calendar) error {
	j := w.job
	if err := j.throttles.others.enter(ctx); err != nil {
		return err
	}
	defer j.throttles.others.leave()
	r, done, err := j.readRecord(ctx)
	if err != nil {
		return err
	}
	plan := cal.Current()
	start := j.start(plan, plan.Slot) // Decide as for a start at the due time, however late this check is.
	if cal.Differs(r.Span(), plan) {
		w.conflict = cal.Now // The record has another schedule. NextCheck goes on checking for a while after that.
	}
	w.due = start.NextCheck(cal, r, w.conflict)
	if start.Restores(cal, r) {
		seen := decide.Stored{Record: r, Done: done}
		_, err = j.amend(ctx, func(r runrecord.Record) runrecord.Record { return start.Restore(cal, seen, r) })
	}
	return err
}
