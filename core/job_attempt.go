package core

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core/internal/decide"
	"github.com/distlock/distlock-go/core/internal/runrecord"
)

// A jobAttempt is one hold of the job's lock. It has the steps of jobCall.attempt that run under the lock.
type jobAttempt struct {
	job    *jobRef
	start  *decide.Start
	handle Handle

	previous runrecord.Record // what step 3 has found, and when it has noticed a missing end
	record   runrecord.Record // what step 3 has written
	began    time.Time        // when the function was called, by the monotonic clock

	failure Event // the event that has ended a failed attempt, until it is logged

	unlisted    bool // the job is still to be added to the list
	interrupted bool // the function was not called, because the hold was lost or a step timed out
	failed      bool // the function was called and has not done its work, but another attempt may
	cutShort    bool // the function has failed because the lock was lost, or because it was told to stop
}

// recordStart is step 3: it decides whether the function runs, and writes the record "running". done is
// the last slot that was done. The reads may take limit, and so may the writes.
func (a *jobAttempt) recordStart(held context.Context, done time.Time, limit time.Duration) error {
	j := a.job
	ctx, cancel := context.WithTimeout(held, limit)
	defer cancel()
	seen, err := ReadValue(ctx, j.store.recordLock())
	if err != nil {
		return j.failed(err)
	}
	pause, err := j.store.readPause(ctx)
	if err != nil {
		return j.failed(err)
	}
	entry := j.list.tryAdd(held, j.lock.Name(), runrecord.Decode(seen.Text).Entry, j.now())

	ctx, cancel = context.WithTimeout(held, limit)
	defer cancel()
	var refused, unarchived error
	var givenUp *runrecord.Run
	begin := func(old runrecord.Record) (runrecord.Record, error) {
		d := a.start.Begin(j.calendar(), decide.Stored{Record: old, Done: done, Pause: pause})
		d.Record.Entry = cmp.Or(entry, old.Entry) // Otherwise each refused start would add another entry.
		if d.GivesUp {
			givenUp = &old.Run
		}
		if refused = a.refusal(d); refused != nil {
			a.previous = d.Record
			if d.Record == old {
				return old, refused
			}
			return d.Record, nil
		}
		a.record = d.Record
		if !a.start.Repeats(&old) {
			a.start.Replaced = &old
			a.record.Number, unarchived = j.history().add(ctx, old, limit)
		}
		// This is the testWrite of Once, and the proof that jobStore.update needs.
		if err := writeDone(ctx, a.handle, done); err != nil {
			return old, err
		}
		a.record.Owner = j.owner()
		a.record.Token = a.handle.Token()
		a.record.Start = j.now()
		if j.opts.MaxTime > 0 {
			a.record.Deadline = a.record.Start.Add(j.opts.MaxTime)
		}
		a.start.Pending = new(a.record)
		return a.record, nil
	}
	if a.start.Pending == nil {
		err = j.store.swapOrUpdate(ctx, &seen, begin)
	} else { // The write of an earlier attempt may still arrive, and only one can be recognized.
		err = j.store.update(ctx, begin)
	}
	// After a lost reply no other start would give the slot up. So the event is sent even if the write has failed, and may
	// then come twice. It is lost only if the process dies between the write and the event.
	if r := givenUp; r != nil {
		j.observe(held, Event{Type: EventJobGivenUp, Slot: r.Slot, Attempt: r.Attempt, Token: r.Token, Err: errors.New(describeRun(*r))})
	}
	decided := err == nil || refused != nil
	a.unlisted = entry == 0 && decided
	if unarchived != nil {
		a.notRecorded(held, "the history", unarchived)
	}
	switch {
	case refused != nil:
		return j.failed(refused)
	case err != nil:
		return j.failed(notStarted(err))
	}
	return nil
}

// refusal returns the error for a decision not to run, or nil.
func (a *jobAttempt) refusal(d decide.Decision) error {
	switch d.Verdict {
	case decide.Overtaken:
		return ErrOvertaken
	case decide.Overlapped:
		return fmt.Errorf("%w, because the previous run was still going on", ErrNotDue)
	case decide.Paused:
		return fmt.Errorf("%w until %s", ErrPaused, d.Until.In(a.start.Slot.Location()).Format(time.RFC3339))
	case decide.NoAttemptsLeft:
		err := fmt.Errorf("%w for %s: %s", ErrNoAttemptsLeft, a.start.Slot.Format(time.RFC3339), describeRun(d.Record.Run))
		if a.start.OtherEnvironment(d.Record) {
			return fmt.Errorf("%w, in %w", err, ErrOtherEnvironment)
		}
		return err
	case decide.Delayed:
		return &RetryDelayError{Until: d.Until}
	}
	return nil
}

// announce sends the events that come before a run.
func (a *jobAttempt) announce(held context.Context) {
	j, p, r := a.job, a.start.Replaced, a.record
	if j.calendar().Differs(p.Span(), a.start.Plan) {
		j.observe(held, Event{Type: EventJobScheduleDiffers, Slot: r.Slot, Err: otherSchedule(p.Span(), a.start.Plan)})
	}
	if p.Outcome == runrecord.Running {
		j.observe(held, Event{Type: EventJobInterrupted, Slot: p.Slot, Attempt: p.Attempt, Token: p.Token, Err: errors.New(describeRun(p.Run))})
	}
	if r.Missed > 0 {
		j.observe(held, Event{Type: EventJobMissed, Slot: r.Slot, Err: fmt.Errorf("missed %d of its slots before %s", r.Missed, r.Slot.Format(time.RFC3339))})
	}
	a.began = time.Now()
	j.observe(held, Event{Type: EventJobStarted, Slot: r.Slot, Attempt: r.Attempt, Token: r.Token})
}

// report sends the event that ends the attempt.
func (a *jobAttempt) report(held context.Context, t EventType, err error) {
	r := &a.record
	e := Event{Type: t, Slot: r.Slot, Attempt: r.Attempt, Token: r.Token, Duration: time.Since(a.began), Err: withoutName(err)}
	unloggedTimeout := t == EventJobTimedOut && !a.job.log.loop
	if t == EventJobFailed || unloggedTimeout {
		a.failure = e
	}
	a.job.observe(held, e)
}

// logFailure logs the failure of the attempt, if it has failed, because the call will not return that error.
func (a *jobAttempt) logFailure(ctx context.Context) {
	if a.failure.Err != nil {
		a.job.log.failed(ctx, a.failure)
		a.failure = Event{}
	}
}

func (a *jobAttempt) notRecorded(held context.Context, what string, err error) {
	a.job.observe(held, Event{Type: EventJobNotRecorded, Slot: a.start.Slot, Err: notWritten(what, err)})
}

// run is step 4: it calls the function. A panic is recorded, and goes on.
func (a *jobAttempt) run(held context.Context, fn func(ctx context.Context) error) (timedOut bool, err error) {
	a.announce(held)
	if after, ok := a.hangsAfter(); ok {
		slot := a.start.Slot
		defer time.AfterFunc(after, func() { a.job.log.hangs(held, slot) }).Stop()
	}
	ctx, stop := limitTime(held, a.job.opts.MaxTime, func(cause error) { a.report(held, EventJobTimedOut, cause) })
	defer func() {
		_ = stop()
		if v := recover(); v != nil { // After runtime.Goexit the run shows as interrupted.
			err := fmt.Errorf("panic: %v", v)
			a.finish(held, runrecord.Panicked, err)
			a.report(held, EventJobFailed, err)
			panic(v)
		}
	}()
	err = fn(context.WithValue(ctx, slotKey{}, a.start.Slot))
	a.record.End = a.job.now()
	switch limit := stop(); {
	case limit == nil:
		return false, err
	case err == nil:
		return true, limit
	case !errors.Is(err, limit):
		return true, fmt.Errorf("%w: %w", limit, err)
	}
	return true, err
}

// hangsAfter returns the time after which a function that has not returned is logged: when it has ignored its
// time limit for a minute, or has blocked a whole slot. A loop logs the time limit itself.
func (a *jobAttempt) hangsAfter() (_ time.Duration, ok bool) {
	j := a.job
	switch {
	case j.log.log == nil:
	case j.opts.MaxTime > 0:
		return j.opts.MaxTime + time.Minute, !j.log.loop
	case j.log.loop && !a.start.Next.IsZero():
		missedAt := j.calendar().Schedule.Next(a.start.Next)
		return missedAt.Sub(j.now()), !missedAt.IsZero()
	}
	return 0, false
}

// recordEnd is step 5: it stores the result of run, and returns that of the attempt. caller is the
// context of the call.
func (a *jobAttempt) recordEnd(caller, held context.Context, timedOut bool, err error) error {
	if timedOut {
		a.failed = true
		a.finish(held, runrecord.TimedOut, err)
		return a.job.failed(err)
	}
	cancelled := errors.Is(caller.Err(), context.Canceled)
	if err == nil && cancelled && !a.job.opts.Drain {
		err = fmt.Errorf("%w: its context was cancelled", ErrStopped)
	}
	stopped := errors.Is(err, ErrStopped)
	if a.failed = err != nil && !stopped; !a.failed {
		switch unrecorded := a.markDone(held); {
		case unrecorded != nil:
			err = unrecorded
		case err != nil:
			a.finish(held, runrecord.Stopped, err)
			a.report(held, EventJobStopped, err)
			return nil
		default:
			a.finish(held, runrecord.Succeeded, nil)
			a.report(held, EventJobSucceeded, nil)
			return nil
		}
	}
	outcome, cause := runrecord.Failed, err
	if lost := a.handle.Err(); lost != nil { // The function's error is only a consequence.
		outcome = runrecord.Lost
		cause = fmt.Errorf("the lock was %w", withoutName(lost))
		a.failed = !stopped && !errors.Is(lost, ErrClosed)
	}
	wasToldToStop := cancelled && !a.job.opts.Drain
	interrupted := wasToldToStop || errors.Is(err, ErrInterrupted)
	a.cutShort = interrupted || outcome == runrecord.Lost
	a.record.Cancelled = cancelled
	if a.job.opts.NoRetry {
		a.record.Cancelled = interrupted
	}
	a.finish(held, outcome, cause)
	a.report(held, EventJobFailed, cause)
	endsTheLoop := caller.Err() != nil && errors.Is(cause, caller.Err()) // Job.Loop returns that error.
	if a.job.log.loop && !endsTheLoop {
		a.logFailure(held)
	}
	return err
}

type slotKey struct{}

// SlotFromContext returns the slot for which a [Job] or [Once] runs the function that was given ctx, or
// the zero time. A call of Once inside such a function leaves the slot as it is.
func SlotFromContext(ctx context.Context) time.Time {
	slot, _ := ctx.Value(slotKey{}).(time.Time)
	return slot
}

// limitTime returns a context that ends after limit, unless that is 0. expired is called then, even
// if the user of the context hangs. stop returns the cause if the limit was reached.
func limitTime(parent context.Context, limit time.Duration, expired func(cause error)) (ctx context.Context, stop func() error) {
	if limit == 0 {
		return parent, func() error { return nil }
	}
	cause := fmt.Errorf("%w after %v", ErrTimedOut, limit)
	ctx, cancel := context.WithTimeoutCause(parent, limit, cause)
	result := sync.OnceValue(func() error {
		if !errors.Is(context.Cause(ctx), cause) {
			return nil
		}
		expired(cause)
		return cause
	})
	unwatch := context.AfterFunc(ctx, func() { _ = result() })
	return ctx, func() error {
		unwatch()
		cancel()
		return result()
	}
}

// markDone writes the value of the lock.
func (a *jobAttempt) markDone(held context.Context) error {
	done := a.start.DoneAfter(a.job.calendar(), a.record.Done)
	err := markDone(held, a.handle, done)
	if err == nil {
		a.record.Done = done
	}
	return err
}

// finish writes the final record, for as long as markDone would try. A write that fails does not
// change the result: the value alone says what is done.
//
// The lock may be lost, so the record is written only if no other run has replaced it. Otherwise
// that run has copied this one to the history, and the copy gets the outcome.
func (a *jobAttempt) finish(held context.Context, outcome runrecord.Outcome, cause error) {
	j := a.job
	a.record.Finish(cmp.Or(a.record.End, j.now()), outcome, cause)
	ctx, cancel := afterRun(held)
	defer cancel()
	a.storeOutput(ctx, cause)
	write := func() error {
		return j.store.swapOrUpdate(ctx, nil, func(r runrecord.Record) (runrecord.Record, error) {
			if !r.SameRun(a.record) {
				return r, errReplaced
			}
			r.Run = a.record.Run
			r.Done = a.record.Done
			r.Open = r.Done.Before(r.Slot) && a.start.ExpectsAttempt(r.Run, a.cutShort)
			if outcome == runrecord.Succeeded {
				r.LastSuccess = r.End
			}
			return r, nil
		})
	}
	err := outlastRefusal(ctx, func() error { return j.throttles.others.persist(ctx, write) })
	if errors.Is(err, errReplaced) {
		err = j.history().complete(ctx, a.record)
	}
	if err != nil {
		a.notRecorded(held, "the end of the run", err)
	}
}

// storeOutput stores what a failed run has printed, if its error has that; see JobStatus.Output. The
// value names its run, so a late write is never shown for another one.
func (a *jobAttempt) storeOutput(ctx context.Context, cause error) {
	printed, ok := errors.AsType[interface {
		error
		JobOutput() string
	}](cause)
	if !ok || printed.JobOutput() == "" {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, writeTimeout/3) // The record needs the rest.
	defer cancel()
	err := setValue(ctx, a.job.store.outputLock(), runrecord.EncodeOutput(a.record.Run, printed.JobOutput()))
	if a.record.HasOutput = err == nil; err != nil {
		a.notRecorded(ctx, "the output of the run", err)
	}
}
