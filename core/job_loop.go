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
	retrier   *wait.CallRetrier // spans the starts, each of which may end at the next due time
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

// run starts the current slot if that is due, and then each later one, until ctx ends or the schedule does.
func (l *jobLoop) run(ctx context.Context) error {
	cal, err := l.job.checkedCalendar()
	if err != nil {
		return err
	}
	l.job.loopBegan = cal.Now
	l.retrier, ctx = newCallRetrier(ctx, l.job.lock)

	// Joining may wait out an outage. cal keeps the time from before, so a slot that becomes due meanwhile is
	// started below.
	start := l.job.start(cal.Current(), cal.Now)
	due, err := l.join(l.retrier.LogOnly(ctx), cal, &start)
	if err != nil {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		return err
	}
	ctx = l.markReached(ctx)
	for {
		if due {
			if err := l.runSlot(ctx, start.Plan); err != nil {
				return err
			}
			l.watch.afterStart(start.Plan)
		}
		if start.Next.IsZero() { // The job is never due again.
			return nil
		}
		cal, err = l.sleepUntil(ctx, start.Called, start.Next)
		if err != nil {
			return err
		}
		start = l.job.start(cal.Current(), cal.Now)
		due = !l.tooLate(cal, &start)
		if !due {
			l.reportTooLate(ctx, start.Slot, cal.Now)
		}
	}
}

// markReached records that the backend has answered. It returns the context for the starts, which from now on
// wait out even an error such as a refused login.
func (l *jobLoop) markReached(ctx context.Context) context.Context {
	l.retrier.LogRecovery()
	l.restarter.MarkReached()
	return l.restarter.Context(l.retrier.Context(ctx))
}

// tooLate reports whether the loop has woken up too late for a slot; see JobOptions.CatchUp.
func (l *jobLoop) tooLate(cal calendar.Calendar, start *decide.Start) bool {
	// A slot that is left out because the last run has overlapped it still gets a start. That start runs nothing, but
	// updates the record, so that the job is not overdue.
	overlapped := l.lastRun != nil && start.Overlaps(cal, *l.lastRun, start.Slot)
	return !overlapped && start.Overslept(cal)
}

func (l *jobLoop) reportTooLate(ctx context.Context, slot, now time.Time) {
	late := fmt.Errorf("%w, but %v after it", ErrNotDue, now.Sub(slot).Round(time.Second))
	l.job.observe(ctx, Event{Type: EventJobSkipped, Slot: slot, Err: late})
	l.job.log.skipped(ctx, slot, late)
}

// join makes the first requests of a loop: it lists the job, and reports whether the current slot is to be started.
// It retries during an outage. It also retries a mistake ([IsMistake]) if the caller has reached the backend before.
func (l *jobLoop) join(ctx context.Context, cal calendar.Calendar, start *decide.Start) (due bool, err error) {
	for tries := 0; ; tries++ {
		due, err := l.tryJoin(ctx, cal, start)
		if !l.retrier.Retry(ctx, wait.LoopStart, failure(err)) {
			return due, err
		}
		if tries == 0 && ctx.Err() == nil {
			l.job.observe(ctx, Event{Type: EventWaiting, Err: withoutName(err)})
		}
		if ctx.Err() == nil {
			l.retrier.LogFailure(failure(err))
		}
		if err := sleep(ctx, growingPause(tries, maxLoopPause)); err != nil {
			return false, err
		}
	}
}

// tryJoin reads the state of the job, and reports whether the current slot is to be started. If not, it makes sure
// that the job is listed with its next due time, as a start would. tryJoin may be repeated after a failure or a crash.
func (l *jobLoop) tryJoin(ctx context.Context, cal calendar.Calendar, start *decide.Start) (due bool, err error) {
	j := l.job
	if err := j.throttles.others.enter(ctx); err != nil {
		return false, err
	}
	stored, err := j.readStored(ctx, j.readRecord)
	j.throttles.others.leave()
	if errors.Is(err, errOtherUse) {
		// The lock's value is not a job's. Make a start, which is refused and reports that, as at any later due time.
		return true, nil
	}
	if err != nil {
		return false, err
	}
	l.watch.begin(cal, start, stored.Record)
	switch action := start.Join(cal, stored); {
	case action == decide.StartNow:
		return true, nil
	case action == decide.Announce: // The record lacks this loop's schedule or next due time.
		if last := stored.Record.Span(); cal.Differs(last, start.Plan) {
			j.observe(ctx, Event{Type: EventJobScheduleDiffers, Slot: start.Slot, Err: otherSchedule(last, start.Plan)})
		}
		return false, j.amendAndList(ctx, func(r runrecord.Record) runrecord.Record { return start.Announce(cal, stored, r) })
	case stored.Record.Entry == 0: // An earlier try, or a loop that has died, has written the record but not the list.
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
		// If the previous start has written its record without running, as after a lost reply, this one reuses that
		// record, and so uses no further attempt.
		c.Pending = before.Pending
		c.Replaced = before.Replaced
		err := c.run(ctx, l.fn)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		result := StartResult{Slot: p.Slot, Err: err, Ran: c.hasRun()}
		switch {
		case result.Ran:
			l.lastRun = new(c.lastRun.record.Run)
			if l.lastRun.Outcome == runrecord.Lost {
				result.HoldErr = ErrLost // If Close has caused the loss, the next start fails with ErrClosed.
			}
		case errors.Is(err, ErrClosed):
			return err
		default:
			l.logOutage(err)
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

// logOutage continues or ends an outage in the default log, by the error of a start that has not run the function.
func (l *jobLoop) logOutage(err error) {
	switch {
	case errors.Is(err, ErrUnavailable):
		l.retrier.LogFailure(failure(err))
	case !errors.Is(err, ErrOvertaken): // An overtaken start may have sent no request.
		l.retrier.LogRecovery()
	}
}

// sleepUntil returns the calendar when the wall clock has reached next, which is the first due time
// after from. If the clock is set back before from, an earlier due time comes first.
func (l *jobLoop) sleepUntil(ctx context.Context, from, next time.Time) (calendar.Calendar, error) {
	timer := time.NewTimer(clockCheck)
	defer timer.Stop()
	for {
		cal := l.job.calendar()
		// A small step back is ignored, because the slots that it repeats have just run.
		if clockSetBack := cal.Now.Before(from.Add(-calendar.Tolerance)); clockSetBack {
			from = cal.Now
			next = cmp.Or(cal.Schedule.Next(from), next)
		}
		if !cal.Now.Before(next) {
			return cal, ctx.Err()
		}
		// The loop wakes up in between, to read the clock, and to see whether a deployment has changed the schedule.
		untilCheck := l.watch.checkIfDue(ctx, cal, next)
		untilDue := next.Sub(l.job.now())
		timer.Reset(max(min(untilDue, untilCheck), time.Nanosecond))
		select {
		case <-timer.C:
		case <-ctx.Done():
			return cal, ctx.Err()
		}
	}
}
