package gocronlock

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/go-co-op/gocron/v2"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
)

// unknownGap limits a takeover if only gocron knows the next tick.
const unknownGap = 24 * time.Hour

// takeOver has gocron start the pending tick, if there is one.
func (j *job) takeOver(s gocron.Scheduler) {
	j.mu.Lock()
	added, schedule := j.added, j.schedule
	j.mu.Unlock()
	if added == nil || j.limited {
		return
	}
	now := time.Now()
	end := now.Add(cmp.Or(j.interval, unknownGap))
	if j.interval > 0 {
		schedule = intervalTick{tick{now.Truncate(j.interval), end}, j.interval}
	} else if schedule != nil {
		end = schedule.Next(now)
	}
	ctx, cancel := context.WithDeadline(context.Background(), end)
	defer cancel()
	var t tick
	if schedule != nil {
		t = j.pending(ctx, schedule)
	}
	knowsAllTicks := schedule != nil && j.interval == 0
	if t.slot.IsZero() && !knowsAllTicks {
		t = j.pendingByRecord(ctx)
	}
	if t.slot.IsZero() {
		return
	}
	ctx, cancel = context.WithDeadline(ctx, t.next)
	defer cancel()
	if !awaitStart(ctx, added) {
		return
	}
	// The first run that gocron lists may be that of WithStartImmediately.
	if coming, _ := added.NextRuns(2); schedule == nil && !slices.ContainsFunc(coming, t.next.Equal) {
		return // The record is that of another schedule.
	}
	j.startFirst(ctx, s, t)
}

// pending returns the tick of the schedule that is to be started, or the zero tick.
func (j *job) pending(ctx context.Context, schedule core.Schedule) tick {
	opts := &core.JobOptions{Attempts: j.opts.Attempts, RetryDelay: j.opts.RetryDelay, CatchUp: cmp.Or(j.opts.CatchUp, -1)}
	slot, err := core.NewJob(j.locks, j.name, schedule, opts).Pending(ctx)
	if err != nil {
		j.logUnreadable(ctx, err)
		return tick{}
	}
	j.restarter.MarkReached()
	if slot.IsZero() {
		return tick{}
	}
	return tick{slot, schedule.Next(slot)}
}

// pendingByRecord is pending for the tick of the last run. gocron tells no past ticks, and the tick of
// an interval reaches into the next multiple.
func (j *job) pendingByRecord(ctx context.Context) tick {
	status, err := core.NewJob(j.locks, j.name, nil, nil).Status(ctx)
	if err != nil {
		j.logUnreadable(ctx, err)
		return tick{}
	}
	j.restarter.MarkReached()
	if status.LastRun == nil || !status.NextDue.After(time.Now()) {
		return tick{}
	}
	t := tick{status.LastRun.Slot, status.NextDue}
	if j.interval > 0 && !(intervalTick{length: j.interval}).HasSlot(t.slot, t.next) {
		return tick{}
	}
	if !j.pending(ctx, t).slot.Equal(t.slot) {
		return tick{}
	}
	return t
}

// logUnreadable logs why a takeover cannot read the job. The next tick, which reports that too, may be a month away.
func (j *job) logUnreadable(ctx context.Context, err error) {
	if ctx.Err() == nil && errors.Is(err, core.ErrUnavailable) && !errors.Is(err, core.ErrClosed) {
		j.unreadable.Do(func() { driver.LogError(ctx, j.locks.NewLock(j.name), "job cannot be read", err) })
	}
}

// startFirst has gocron start the job for t, unless it has started a tick. It repeats the request, which
// gocron drops if it is at its limit.
func (j *job) startFirst(ctx context.Context, s gocron.Scheduler, t tick) {
	j.mu.Lock()
	first := j.last.slot.IsZero()
	if first {
		j.last = t
	}
	j.mu.Unlock()
	if !first {
		return
	}
	for {
		accepted := j.added.RunNow() == nil
		select {
		case <-j.begun:
			return
		case <-ctx.Done():
			return
		case <-time.After(time.Second):
		}
		if accepted && s.JobsWaitingInQueue() > 0 { // A scheduler with a queue drops nothing.
			return
		}
		if _, err := j.added.NextRun(); err != nil { // The job or the scheduler is gone.
			return
		}
	}
}

// awaitStart waits until gocron has planned a run of the job, and reports whether it has. It polls, because
// gocron gives no sign when it starts a job with an interval.
func awaitStart(ctx context.Context, added gocron.Job) bool {
	for pauses := (driver.Backoff{Min: time.Millisecond, Max: time.Second}); ; {
		if next, err := added.NextRun(); err != nil || !next.IsZero() {
			return err == nil
		}
		if driver.Sleep(ctx, pauses.Next()) != nil {
			return false
		}
	}
}
