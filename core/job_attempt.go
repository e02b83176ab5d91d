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

	// caller is the context of the call, and only says whether the caller has given up. Requests use the context of the
	// hold, which the methods call held. With JobOptions.Drain, that outlasts caller.
	caller context.Context

	previous runrecord.Record // the record of the previous run, if this attempt was refused
	record   runrecord.Record // the record of this attempt
	began    time.Time        // when the function was called, by the monotonic clock

	failure Event // the event that has ended a failed attempt, until it is logged

	missingFromList bool // the job is still to be added to the list of jobs
	interrupted     bool // the function was not called, because the hold was lost or a step timed out
	retryable       bool // the function was called and has not done its work, but another attempt may
	cutShort        bool // the function has failed because the lock was lost, or because it was told to stop
}

// recordStart decides, under the job's lock, whether the function runs. If so, it writes the record "running" and
// returns nil. done is the last slot that was done. The reads may take limit, and so may the writes.
func (a *jobAttempt) recordStart(held context.Context, done time.Time, limit time.Duration) error {
	j := a.job
	reading, cancel := context.WithTimeout(held, limit)
	defer cancel()
	seen, err := ReadValue(reading, j.store.recordLock())
	if err != nil {
		return j.failed(err)
	}
	pause, err := j.store.readPause(reading)
	if err != nil {
		return j.failed(err)
	}
	entry := j.list.tryAdd(held, j.lock.Name(), runrecord.Decode(seen.Text).Entry, j.now())

	writing, cancel := context.WithTimeout(held, limit)
	defer cancel()
	update := startUpdate{done: done, pause: pause, entry: entry, limit: limit}
	change := func(old runrecord.Record) (runrecord.Record, error) { return a.decideStart(writing, &update, &old) }
	if a.start.Pending == nil {
		err = j.store.swapOrUpdate(writing, &seen, change)
	} else {
		// An unconfirmed write of an earlier attempt may still arrive, and the call can recognize only one such write.
		// Taking the record's lock shuts the earlier one out.
		err = j.store.update(writing, change)
	}
	return a.concludeStart(held, &update, err)
}

// A startUpdate has the inputs and the findings of the update of the run record that precedes a run.
type startUpdate struct {
	done  time.Time // the last slot that was done
	pause runrecord.Pause
	entry int           // the job's number in the list of jobs, or 0 if it could not be listed yet
	limit time.Duration // for all writes together

	refusal    error          // why the function must not run, or nil
	historyErr error          // why the previous run could not be copied to the history, or nil
	givenUp    *runrecord.Run // the previous run, if this start is the first to know that no attempt follows it
}

// decideStart decides whether the function runs, and returns the run record that replaces old. After an error
// nothing is to be written. One update may call decideStart twice.
func (a *jobAttempt) decideStart(ctx context.Context, u *startUpdate, old *runrecord.Record) (runrecord.Record, error) {
	decision := a.start.Begin(a.job.calendar(), decide.Stored{Record: *old, Done: u.done, Pause: u.pause})
	// Keep the job's number in the list of jobs. Without it, each refused start would list the job again.
	decision.Record.Entry = cmp.Or(u.entry, old.Entry)
	if decision.GivesUp {
		u.givenUp = &old.Run
	}
	u.refusal = a.refusal(decision)
	if u.refusal == nil {
		a.record = decision.Record
		return a.prepareRun(ctx, u, old)
	}
	a.previous = decision.Record
	if decision.Record == *old { // Nothing has changed, and the error prevents the write.
		return *old, u.refusal
	}
	return decision.Record, nil // Even a refused start may have news for the record, such as the next due time.
}

// prepareRun copies the previous run, old, to the history, and completes the record of this attempt, which the
// caller then writes.
func (a *jobAttempt) prepareRun(ctx context.Context, u *startUpdate, old *runrecord.Record) (runrecord.Record, error) {
	j := a.job
	if !a.start.Repeats(old) { // Otherwise old is this call's own write, for which the function was not called.
		a.start.Replaced = old
		a.record.Number, u.historyErr = j.history().add(ctx, *old, u.limit)
	}
	// Write the value that the job's lock has already. That proves that this process can record a success. It also
	// proves that the lock is still held, so that the record of a later run cannot be overwritten.
	if err := writeDone(ctx, a.handle, u.done); err != nil {
		return *old, err
	}
	a.record.Owner = j.owner()
	a.record.Token = a.handle.Token()
	a.record.Start = j.now()
	if j.opts.MaxTime > 0 {
		a.record.Deadline = a.record.Start.Add(j.opts.MaxTime)
	}
	a.start.Pending = new(a.record) // If the reply is lost, the call recognizes its write by this copy.
	return a.record, nil
}

// concludeStart tells the observer what the update of the run record has found, and returns nil if the function
// may run. updateErr is the result of that update.
func (a *jobAttempt) concludeStart(held context.Context, u *startUpdate, updateErr error) error {
	j := a.job
	// A failed write may have been stored, and then no other start would report that the slot was given up. So the event
	// is sent in any case, and may come twice. It is lost only if the process dies between the write and the event.
	if u.givenUp != nil {
		a.reportEarlierRun(held, EventJobGivenUp, u.givenUp)
	}
	decided := updateErr == nil || u.refusal != nil
	a.missingFromList = decided && u.entry == 0
	if u.historyErr != nil {
		a.notRecorded(held, "the history", u.historyErr)
	}
	switch {
	case u.refusal != nil:
		return j.failed(u.refusal)
	case updateErr != nil:
		return j.failed(notStarted(updateErr))
	}
	return nil
}

// reportEarlierRun sends an event about a run that has not succeeded.
func (a *jobAttempt) reportEarlierRun(held context.Context, t EventType, r *runrecord.Run) {
	a.job.observe(held, Event{Type: t, Slot: r.Slot, Attempt: r.Attempt, Token: r.Token, Err: errors.New(describeRun(*r))})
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
	j := a.job
	r := &a.record
	previous := a.start.Replaced
	if j.calendar().Differs(previous.Span(), a.start.Plan) {
		j.observe(held, Event{Type: EventJobScheduleDiffers, Slot: r.Slot, Err: otherSchedule(previous.Span(), a.start.Plan)})
	}
	if previous.Outcome == runrecord.Running { // That run has recorded no end, and no longer holds the lock.
		a.reportEarlierRun(held, EventJobInterrupted, &previous.Run)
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

// run calls the job's function. If that reaches JobOptions.MaxTime, timedOut is true and the error matches
// ErrTimedOut, whatever the function returns. A panic is recorded, and goes on.
func (a *jobAttempt) run(held context.Context, fn func(ctx context.Context) error) (timedOut bool, err error) {
	a.announce(held)
	if delay, ok := a.hangWarningDelay(); ok {
		slot := a.start.Slot
		warning := time.AfterFunc(delay, func() { a.job.log.hangs(held, slot) })
		defer warning.Stop()
	}
	ctx, stop := limitTime(held, a.job.opts.MaxTime, func(cause error) { a.report(held, EventJobTimedOut, cause) })
	defer func() {
		_ = stop()
		if v := recover(); v != nil { // runtime.Goexit records no end, so such a run shows as interrupted.
			err := fmt.Errorf("panic: %v", v)
			a.finish(held, runrecord.Panicked, err)
			a.report(held, EventJobFailed, err)
			panic(v)
		}
	}()
	err = fn(context.WithValue(ctx, slotKey{}, a.start.Slot))
	a.record.End = a.job.now()
	timeoutErr := stop()
	switch {
	case timeoutErr == nil:
		return false, err
	case err == nil:
		return true, timeoutErr
	case !errors.Is(err, timeoutErr):
		return true, fmt.Errorf("%w: %w", timeoutErr, err)
	}
	return true, err
}

// hangWarningDelay returns how long the function may run before the default log warns that it hangs. ok is false if
// there is to be no warning.
func (a *jobAttempt) hangWarningDelay() (delay time.Duration, ok bool) {
	j := a.job
	if j.log.log == nil { // The provider has an observer instead.
		return 0, false
	}
	inLoop := j.log.loop
	if j.opts.MaxTime > 0 {
		if inLoop { // A loop logs the timeout as soon as it happens.
			return 0, false
		}
		const timeToReturn = time.Minute // for a function whose context has ended at MaxTime
		return j.opts.MaxTime + timeToReturn, true
	}
	// Without a time limit only a loop warns, when the run has blocked the whole next slot.
	if !inLoop || a.start.Next.IsZero() {
		return 0, false
	}
	endOfNextSlot := j.calendar().Schedule.Next(a.start.Next)
	return endOfNextSlot.Sub(j.now()), !endOfNextSlot.IsZero()
}

// recordEnd stores how the job's function has ended, and returns the result of the attempt. err is the function's
// error.
func (a *jobAttempt) recordEnd(held context.Context, timedOut bool, err error) error {
	if timedOut {
		a.retryable = true
		a.finish(held, runrecord.TimedOut, err)
		return a.job.failed(err)
	}
	cancelled := errors.Is(a.caller.Err(), context.Canceled)
	toldToStop := cancelled && !a.job.opts.Drain
	if err == nil && toldToStop { // The function may have left out some of its work.
		err = fmt.Errorf("%w: its context was cancelled", ErrStopped)
	}
	stopped := errors.Is(err, ErrStopped)
	slotIsDone := err == nil || stopped
	if slotIsDone {
		err = a.recordDone(held, err)
		if err == nil {
			return nil
		}
	}
	// Either the function has failed, or its result could not be stored.
	a.retryable = !slotIsDone
	a.recordFailure(held, runFailure{err: err, cancelled: cancelled, toldToStop: toldToStop, stopped: stopped})
	return err
}

// recordDone marks the slot as done, and records the run as succeeded, or as stopped if stopErr is not nil.
func (a *jobAttempt) recordDone(held context.Context, stopErr error) error {
	if err := a.markDone(held); err != nil {
		return err
	}
	if stopErr != nil {
		a.finish(held, runrecord.Stopped, stopErr)
		a.report(held, EventJobStopped, stopErr)
	} else {
		a.finish(held, runrecord.Succeeded, nil)
		a.report(held, EventJobSucceeded, nil)
	}
	return nil
}

// A runFailure describes a run that has not done its slot.
type runFailure struct {
	err        error // of the function, or of the write that marks the slot as done
	cancelled  bool  // the context of the call was cancelled when the function returned
	toldToStop bool  // so was that of the function, because JobOptions.Drain is off
	stopped    bool  // the run counts as stopped, and only the write has failed
}

// recordFailure records and reports a run that has failed or has lost its lock.
func (a *jobAttempt) recordFailure(held context.Context, f runFailure) {
	outcome := runrecord.Failed
	cause := f.err
	if lost := a.handle.Err(); lost != nil { // The function's error is only a consequence.
		outcome = runrecord.Lost
		cause = fmt.Errorf("the lock was %w", withoutName(lost))
		a.retryable = !f.stopped && !errors.Is(lost, ErrClosed)
	}
	interrupted := f.toldToStop || errors.Is(f.err, ErrInterrupted)
	a.cutShort = interrupted || outcome == runrecord.Lost

	// Other hosts take over a run that is recorded as cancelled. With NoRetry they must not do so if the function has
	// failed by itself, even during a shutdown.
	a.record.Cancelled = f.cancelled
	if a.job.opts.NoRetry {
		a.record.Cancelled = interrupted
	}
	a.finish(held, outcome, cause)
	a.report(held, EventJobFailed, cause)

	// Job.Loop returns only the error of its own context, so any other failure must be logged to be seen.
	loopReturnsIt := a.caller.Err() != nil && errors.Is(cause, a.caller.Err())
	if a.job.log.loop && !loopReturnsIt {
		a.logFailure(held)
	}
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
	// This runs when ctx ends or stop is called, whichever comes first. So expired has returned when stop does.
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

// finish writes the outcome of the run to its record, and retries during an outage. A failure only goes to the
// observer, because the value of the job's lock alone says what is done.
//
// The lock may be lost, so the record is written only if no other run has replaced it. Otherwise
// that run has copied this one to the history, and the copy gets the outcome.
func (a *jobAttempt) finish(held context.Context, outcome runrecord.Outcome, cause error) {
	j := a.job
	a.record.Finish(cmp.Or(a.record.End, j.now()), outcome, cause)
	ctx, cancel := afterRun(held)
	defer cancel()
	a.storeOutput(ctx, cause)
	write := func() error { return j.store.swapOrUpdate(ctx, nil, a.withOutcome) }
	err := outlastRefusal(ctx, func() error { return j.throttles.others.persist(ctx, write) })
	if errors.Is(err, errReplaced) {
		err = j.history().complete(ctx, a.record)
	}
	if err != nil {
		a.notRecorded(held, "the end of the run", err)
	}
}

// withOutcome returns the stored record r with the end of this run, or errReplaced if r describes another run.
func (a *jobAttempt) withOutcome(r runrecord.Record) (runrecord.Record, error) {
	if !r.SameRun(a.record) {
		return r, errReplaced
	}
	r.Run = a.record.Run
	r.Done = a.record.Done
	r.Open = r.Done.Before(r.Slot) && a.start.ExpectsAttempt(r.Run, a.cutShort) // A retry or a takeover is to come.
	if r.Outcome == runrecord.Succeeded {
		r.LastSuccess = r.End
	}
	return r, nil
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
	ctx, cancel := context.WithTimeout(ctx, writeTimeout/3) // The caller needs the rest to write the run record.
	defer cancel()
	err := setValue(ctx, a.job.store.outputLock(), runrecord.EncodeOutput(a.record.Run, printed.JobOutput()))
	a.record.HasOutput = err == nil
	if err != nil {
		a.notRecorded(ctx, "the output of the run", err)
	}
}
