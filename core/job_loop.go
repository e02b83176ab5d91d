package core

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/distlock/distlock-go/core/internal/calendar"
	"github.com/distlock/distlock-go/core/internal/decide"
	"github.com/distlock/distlock-go/core/internal/runrecord"
	"github.com/distlock/distlock-go/core/internal/wait"
)

// clockCheck is the longest sleep of a loop. Timers follow neither a step of the wall clock nor, on most
// systems, a suspended machine.
const clockCheck = time.Minute

// A jobLoop is one call of Job.Loop. It only chooses when to make a jobCall. So a loop that dies, or
// whose clock jumps, can do nothing that an outside start could not.
type jobLoop struct {
	job       *jobRef
	fn        func(ctx context.Context) error
	standby   *wait.Standby // spans the starts, each of which may end at the next due time
	restarter Restarter
	watch     scheduleWatch
	lastRun   *runrecord.Run // the last attempt of this loop, or nil
}

// maxLoopPause is the longest pause before a loop asks the backend again.
const maxLoopPause = 32 * time.Second

func newJobLoop(job *jobRef, fn func(ctx context.Context) error) *jobLoop {
	return &jobLoop{job: job, fn: fn, watch: scheduleWatch{job: job}, restarter: Restarter{
		AfterLoss: true, AfterOutage: true, AfterMistake: true, MistakeRetries: -1, MaxPause: maxLoopPause,
	}}
}

func (l *jobLoop) run(ctx context.Context) error {
	cal, err := l.job.checkedCalendar()
	if err != nil {
		return err
	}
	l.job.loopBegan = cal.Now
	l.standby, ctx = newStandby(ctx, l.job.lock)
	// The calendar stays that of the beginning, so a slot that becomes due during an outage is started below.
	start := l.job.start(cal.Current(), cal.Now)
	due, err := l.join(l.standby.LogOnly(ctx), cal, &start)
	if err != nil {
		return cmp.Or(ctx.Err(), err)
	}
	l.standby.LogRecovery()
	l.restarter.MarkReached()
	ctx = l.restarter.Context(l.standby.Context(ctx))
	for {
		if due {
			if err := l.runSlot(ctx, start.Plan); err != nil {
				return err
			}
			l.watch.afterStart(start.Plan)
		}
		if start.Next.IsZero() {
			return nil
		}
		if cal, err = l.sleepUntil(ctx, start.Called, start.Next); err != nil {
			return err
		}
		start = l.job.start(cal.Current(), cal.Now)
		// The start of a slot that the last run has overlapped only records that, so that the job is not overdue.
		overlapped := l.lastRun != nil && start.Overlaps(cal, *l.lastRun, start.Slot)
		if due = overlapped || !start.Overslept(cal); !due {
			late := fmt.Errorf("%w, but %v after it", ErrNotDue, cal.Now.Sub(start.Slot).Round(time.Second))
			l.job.observe(ctx, Event{Type: EventJobSkipped, Slot: start.Slot, Err: late})
			l.job.log.skipped(ctx, start.Slot, late)
		}
	}
}

// join lists the job, and reports whether the current slot is to be started. It outlasts an outage, and
// also a mistake if the caller has reached the backend before.
func (l *jobLoop) join(ctx context.Context, cal calendar.Calendar, start *decide.Start) (due bool, err error) {
	for tries := 0; ; tries++ {
		due, err := l.tryJoin(ctx, cal, start)
		if !l.standby.Retry(ctx, wait.LoopStart, failure(err)) {
			return due, err
		}
		if tries == 0 && ctx.Err() == nil {
			l.job.observe(ctx, Event{Type: EventWaiting, Err: withoutName(err)})
		}
		if ctx.Err() == nil {
			l.standby.LogFailure(failure(err))
		}
		if err := sleep(ctx, growingPause(tries, maxLoopPause)); err != nil {
			return false, err
		}
	}
}

// tryJoin may be repeated: if an earlier try or a loop that has died has written the record but not
// the list, the record has no entry.
func (l *jobLoop) tryJoin(ctx context.Context, cal calendar.Calendar, start *decide.Start) (due bool, err error) {
	j := l.job
	if err := j.throttles.others.enter(ctx); err != nil {
		return false, err
	}
	stored, err := j.readStored(ctx, j.readRecord)
	j.throttles.others.leave()
	if errors.Is(err, errOtherUse) { // The start is refused too, and reports that, as at any later due time.
		return true, nil
	} else if err != nil {
		return false, err
	}
	l.watch.begin(cal, start, stored.Record)
	switch action := start.Join(cal, stored); {
	case action == decide.StartNow:
		return true, nil
	case action == decide.Announce:
		if last := stored.Record.Span(); cal.Differs(last, start.Plan) {
			j.observe(ctx, Event{Type: EventJobScheduleDiffers, Slot: start.Slot, Err: otherSchedule(last, start.Plan)})
		}
		return false, j.amendAndList(ctx, func(r runrecord.Record) runrecord.Record { return start.Announce(cal, stored, r) })
	case stored.Record.Entry == 0:
		return false, j.amendAndList(ctx, func(r runrecord.Record) runrecord.Record { return r })
	}
	return false, nil
}

// runSlot makes one start, and further ones as the Restarter decides. The calls report their results
// to the observer. An error ends the loop.
func (l *jobLoop) runSlot(ctx context.Context, p calendar.Plan) error {
	j := l.job
	c := &jobCall{}
	for {
		before := c
		c = &jobCall{Start: j.start(p, j.now()), job: j, mayBeLate: true}
		c.Pending = before.Pending // A write whose reply was lost uses no attempt.
		c.Replaced = before.Replaced
		err := c.run(ctx, l.fn)
		result := StartResult{Slot: p.Slot, Err: err, Ran: c.last != nil}
		if result.Ran {
			l.lastRun = new(c.last.record.Run)
		}
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case result.Ran && c.last.record.Outcome == runrecord.Lost:
			result.HoldErr = ErrLost // If the provider is closed, the restart ends the loop.
		case result.Ran:
		case errors.Is(err, ErrClosed):
			return err
		case errors.Is(err, ErrUnavailable):
			l.standby.LogFailure(failure(err))
		case !errors.Is(err, ErrOvertaken):
			l.standby.LogRecovery()
		}
		pause, again := l.restarter.Next(result)
		if !again || c.Expired(j.now()) {
			if !result.Ran {
				j.log.skipped(ctx, p.Slot, err)
			}
			return nil
		}
		if err := sleep(ctx, pause); err != nil {
			return err
		}
	}
}

// sleepUntil returns the calendar when the wall clock has reached next, which is the first due time
// after from. If the clock is set back before from, an earlier due time comes first.
func (l *jobLoop) sleepUntil(ctx context.Context, from, next time.Time) (calendar.Calendar, error) {
	timer := time.NewTimer(clockCheck)
	defer timer.Stop()
	for {
		cal := l.job.calendar()
		if cal.Now.Before(from.Add(-calendar.Tolerance)) { // After a small step, those slots have just run.
			from = cal.Now
			next = cmp.Or(cal.Schedule.Next(from), next)
		}
		if !cal.Now.Before(next) {
			return cal, ctx.Err()
		}
		longest := l.watch.checkIfDue(ctx, cal, next)
		timer.Reset(max(min(next.Sub(l.job.now()), longest), time.Nanosecond))
		select {
		case <-timer.C:
		case <-ctx.Done():
			return cal, ctx.Err()
		}
	}
}
