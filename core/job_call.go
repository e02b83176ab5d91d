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

// A jobCall is one call of a Job for one slot. It waits for its turn, and makes a jobAttempt each
// time it has the lock.
type jobCall struct {
	decide.Start
	job         *jobRef
	maxWait     time.Duration // what is left of JobOptions.Wait
	maxStandbys int           // JobOptions.Standbys
	mayBeEarly  bool          // a call at the very end of a period that is done may count for the next period
	mayBeLate   bool          // a loop makes the call, so it is no sign of a wrong schedule if the call is late

	retrier *wait.CallRetrier // decides whether an error ends the call
	lastRun *jobAttempt       // the last attempt that has called the function, or nil
	listing *listing          // nil unless the call adds the job to the list of jobs in the background

	// waitPermit is an internal lock that the call holds while it waits, or nil. Each reason to wait has
	// maxStandbys such locks, which limits the number of waiting calls on all hosts together.
	waitPermit Handle
}

func newJobCall(j *jobRef, p calendar.Plan, called time.Time) *jobCall {
	return &jobCall{Start: j.start(p, called), job: j, maxWait: j.opts.Wait, maxStandbys: j.opts.Standbys}
}

// hasRun reports whether this call has called the job's function.
func (c *jobCall) hasRun() bool { return c.lastRun != nil }

// attempt goes through the five steps of a run. waiting limits the first two.
func (c *jobCall) attempt(ctx, waiting context.Context, a *jobAttempt, fn func(ctx context.Context) error) (err error) {
	// 1. Read the value, which may say that the slot is done.
	if _, err := c.readDone(waiting); err != nil {
		return err
	}
	// 2. Acquire the lock. A crash up to here has changed nothing.
	a.handle, err = c.acquire(waiting)
	if err != nil {
		return err
	}
	running := ctx
	if c.job.opts.Drain { // The function may finish after the caller has cancelled.
		running = context.WithoutCancel(ctx)
	}
	workErr, releaseErr := runAndRelease(running, a.handle, func(held context.Context) error {
		// 3. Look again, and write the record "running". From here on a crash counts as an attempt.
		if err := c.begin(held, a); err != nil {
			return err
		}
		// 4. Run. After a crash the run shows as interrupted, and the next host repeats it.
		timedOut, err := a.run(held, fn)
		// 5. On success write the value, then the record, and release. After a crash between the
		// writes the slot is done, and the status sees that the record is behind.
		return a.recordEnd(held, timedOut, err)
	})
	if c.lastRun != a { // The function was not called, so the result of the release does not matter.
		return workErr
	}
	return afterJob(ctx, workErr, releaseErr)
}

// begin prepares an attempt that has got the lock. It returns nil if the job's function is to be called now, and
// otherwise the reason not to.
func (c *jobCall) begin(held context.Context, a *jobAttempt) error {
	if err := c.decideRun(held, a); err != nil {
		a.interrupted = lostOrTimedOut(err)
		return err
	}
	previous := c.lastRun
	c.lastRun = a
	c.Pending = nil // The stored record counts as an attempt from here on.
	c.reportRun(held, previous)
	return nil
}

// decideRun makes the requests that come between the grant and the job's function. It returns nil if the run is
// recorded and the lock is still held, and otherwise the reason not to run.
func (c *jobCall) decideRun(held context.Context, a *jobAttempt) error {
	err := c.lookAgainAndRecord(held, a)
	if a.missingFromList { // The list of jobs must also show a job that may not run now.
		c.addToListInBackground(held)
	}
	if errors.Is(err, context.Canceled) { // A loss of the lock cancels held, and is then the real cause.
		return cmp.Or(a.handle.Err(), err)
	}
	if err != nil {
		return err
	}
	c.releaseWaitPermit(held) // The call has stopped waiting, so it no longer counts against JobOptions.Standbys.
	return a.handle.Err()     // The lock may have been lost during any of those requests.
}

// reportRun tells the default log and the observer what has become of the call's earlier errors, now that it runs
// the function. previous is the call's run before this one, or nil.
func (c *jobCall) reportRun(held context.Context, previous *jobAttempt) {
	if previous != nil { // This is a retry, so the caller will never see the error of that run.
		previous.logFailure(held)
	}
	c.retrier.Running(held)
}

// lookAgainAndRecord checks under the lock that no other host has done the slot meanwhile, and then records the
// attempt as running.
func (c *jobCall) lookAgainAndRecord(held context.Context, a *jobAttempt) error {
	j := c.job
	if err := j.throttles.starts.enter(held); err != nil {
		return j.failed(err)
	}
	defer j.throttles.starts.leave()
	ctx, cancel := context.WithTimeout(held, writeTimeout)
	defer cancel()
	began := time.Now()
	done, err := c.readDone(ctx)
	if err != nil {
		return err
	}
	if err := a.caller.Err(); err != nil { // With JobOptions.Drain, the caller's cancellation does not end held.
		return j.failed(err)
	}
	// On a slow backend writeTimeout may be too short. The read above has measured one round trip, so allow the
	// writes the time of this many.
	const roundTrips = 20
	return a.recordStart(held, done, max(writeTimeout, roundTrips*time.Since(began)))
}

// run is the whole call: it waits for the due time, and makes its attempts. If fn is never called, run tells
// the observer why.
func (c *jobCall) run(ctx context.Context, fn func(ctx context.Context) error) error {
	c.retrier, ctx = newCallRetrier(ctx, c.job.lock)
	defer c.awaitListing(ctx)
	err := c.awaitDueTime(ctx)
	if err == nil {
		err = c.runAttempts(ctx, fn)
	}
	if c.mayBeEarly && c.foundOwnSlotDone(err) { // The call may be meant for the period that is about to begin.
		moved, waitErr := c.awaitNextPeriod(ctx)
		if waitErr != nil {
			err = c.job.failed(waitErr)
		} else if moved {
			err = c.runAttempts(ctx, fn)
		}
	}
	if c.hasRun() {
		return err
	}
	return c.reportSkip(ctx, err)
}

// foundOwnSlotDone reports whether the call has not run the function, because exactly its slot was the last one done.
func (c *jobCall) foundOwnSlotDone(err error) bool {
	done, ok := errors.AsType[*DoneError](err)
	return ok && !c.hasRun() && done.Slot.Equal(c.Slot)
}

// reportSkip tells the run record and the observer that the function was not called because of err. It returns
// the error for the caller.
func (c *jobCall) reportSkip(ctx context.Context, err error) error {
	if _, ok := errors.AsType[*StandbyError](err); ok { // The caller may come back for this slot.
		return err
	}
	switch done, isDone := errors.AsType[*DoneError](err); {
	case isDone:
		c.retrier.LogRecovery()
		err = c.noteDone(ctx, done)
	case errors.Is(err, ErrFutureSlot), errors.Is(err, errOtherUse): // The status must show the job as blocked.
		c.amendRecord(ctx, func(r runrecord.Record) runrecord.Record {
			r.RefusedAt = c.Called.Truncate(time.Second)
			return r
		})
	}
	c.observe(ctx, EventJobSkipped, err)
	return err
}

// awaitDueTime waits for the slot of a call that has come early, if the call may wait that long.
func (c *jobCall) awaitDueTime(ctx context.Context) error {
	early := c.Early(c.job.calendar(), c.maxWait)
	deadline, limited := ctx.Deadline()
	// After the sleep, the caller must have time left for a reply of the backend.
	endsFirst := limited && time.Until(deadline) <= early+decide.FirstReply
	if early == 0 || endsFirst {
		return nil
	}
	if c.maxWait > 0 {
		c.maxWait -= early // The sleep counts against JobOptions.Wait.
	}
	if err := sleep(ctx, early); err != nil {
		return c.job.failed(err)
	}
	return nil
}

// awaitNextPeriod is for a call that has found its period done. If the call seems to be an early start of the next
// period, as from a host whose clock is behind its scheduler's, it moves to that period and waits for its beginning.
func (c *jobCall) awaitNextPeriod(ctx context.Context) (moved bool, err error) {
	j := c.job
	if !j.calendar().MayBeEarly(c.Plan, c.Called) {
		return false, nil
	}
	// Whether this call is early depends on when the last run was started.
	reading, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	record, err := j.store.read(reading)
	if err != nil {
		return false, err
	}
	nextPeriod, err := calendar.EarlyStart(c.Plan, c.Called, record.Slot, record.Called, c.maxWait)
	if err != nil || nextPeriod.IsZero() {
		return false, err
	}
	// JobOptions.Standbys limits how many calls make a long wait. A further call leaves the next period to those.
	longWait := c.Next.Sub(c.Called) > calendar.EarlyJitter
	if longWait && c.takeWaitPermit(reading, earlySeries) != nil {
		return false, nil
	}
	defer c.releaseWaitPermit(ctx)
	c.Plan = j.calendar().Plan(nextPeriod)
	return true, sleep(ctx, nextPeriod.Sub(j.now()))
}

// runAttempts makes one attempt, or as many as JobOptions.RetryDelay asks for.
func (c *jobCall) runAttempts(ctx context.Context, fn func(ctx context.Context) error) error {
	if checkSlot(c.Slot) != nil {
		return c.job.failed(fmt.Errorf("%w: the schedule has no due time for this run", ErrInvalid))
	}
	err := c.runOne(ctx, fn)
	// After a failover the backend grants nothing for a while. If that has used up the wait, the call gets another.
	if !c.hasRun() && outlastedPause(ctx, c.job.lock, err) {
		if c.maxWait > 0 {
			c.maxWait = max(c.maxWait, minWaitAfterPause)
		}
		err = c.runOne(ctx, fn)
	}
	return c.retryFailedRuns(ctx, fn, err)
}

// retryFailedRuns repeats a failed run after JobOptions.RetryDelay, as often as the options allow. err is the result
// of the call so far; the final one is returned.
func (c *jobCall) retryFailedRuns(ctx context.Context, fn func(ctx context.Context) error, err error) error {
	for c.shouldRetry() {
		if sleep(ctx, c.job.opts.RetryDelay) != nil {
			return err
		}
		failedRun := c.lastRun
		c.Awaited = &failedRun.record // The next attempt must not wait for this delay again.
		retryErr := c.runOne(ctx, fn)
		switch ranAgain := c.lastRun != failedRun; {
		case ranAgain:
			err = retryErr
		case errors.Is(retryErr, ErrDone): // Another host has succeeded meanwhile.
			failedRun.logFailure(ctx)
			return retryErr
		default: // Why the function has failed says more than why it was not called again.
			return err
		}
	}
	return err
}

// shouldRetry reports whether the call's last run has failed, and the options allow another.
func (c *jobCall) shouldRetry() bool {
	return c.hasRun() && c.lastRun.retryable && c.MayRetry(c.lastRun.record.Attempt, c.job.now())
}

// waitLimit is JobOptions.Wait, which applies only until the call has run the function. 0 means no limit.
func (c *jobCall) waitLimit() time.Duration {
	if c.hasRun() {
		return 0
	}
	return c.maxWait
}

// mayWait reports whether the call may wait for the lock at all, instead of trying it once.
func (c *jobCall) mayWait() bool { return c.waitLimit() >= 0 }

// runOne calls the function once, or returns the reason not to. It waits for its turn within JobOptions.Wait, and
// until a later slot is due.
func (c *jobCall) runOne(ctx context.Context, fn func(ctx context.Context) error) error {
	j := c.job
	if c.Expired(j.now()) {
		return j.failed(ErrOvertaken)
	}
	defer c.releaseWaitPermit(ctx)
	waiting, cancel := limitWait(c.retrier.Context(ctx), c.waitLimit())
	defer cancel()
	if !c.GiveUp.IsZero() {
		limited, cancel := context.WithTimeoutCause(waiting, c.GiveUp.Sub(j.now()), ErrOvertaken)
		defer cancel()
		waiting = limited
	}
	return c.attemptUntilRun(ctx, waiting, fn)
}

// attemptUntilRun makes attempts until one has called the function. It gives up when waiting ends, or when an
// attempt fails for a reason that is not transient.
func (c *jobCall) attemptUntilRun(ctx, waiting context.Context, fn func(ctx context.Context) error) error {
	for {
		a := &jobAttempt{job: c.job, start: &c.Start, caller: ctx}
		err := c.attempt(ctx, waiting, a, fn)
		if ran := c.lastRun == a; ran {
			return err
		}
		if delay, ok := errors.AsType[*RetryDelayError](err); ok { // Another call's run has failed recently.
			if err := c.awaitDelay(waiting, delay); err != nil {
				return c.job.failed(err)
			}
			c.Awaited = &a.previous // The next attempt must not wait for this delay again.
			continue
		}
		result := failure(err)
		result.Interrupted = a.interrupted
		tryAgain := c.mayWait() && waitOut(waiting, c.retrier, wait.JobStart, result)
		if !tryAgain {
			return c.markOvertaken(waiting, a, err)
		}
	}
}

// markOvertaken adds ErrOvertaken to the error of an attempt whose time has run out because a later slot is due.
func (c *jobCall) markOvertaken(waiting context.Context, a *jobAttempt, err error) error {
	timedOut := a.interrupted || errors.Is(err, context.DeadlineExceeded)
	if timedOut && errors.Is(context.Cause(waiting), ErrOvertaken) && !errors.Is(err, ErrOvertaken) {
		return c.job.failed(fmt.Errorf("%w: %w", ErrOvertaken, withoutName(err)))
	}
	return err
}

// awaitDelay waits for the end of the retry delay that follows another call's failed run. It returns delay itself if
// this call may not wait that long, and a StandbyError if enough other calls are waiting.
func (c *jobCall) awaitDelay(waiting context.Context, delay *RetryDelayError) error {
	left := delay.Until.Sub(c.job.now())
	if !c.mayWait() {
		return delay
	}
	if deadline, ok := waiting.Deadline(); ok && time.Until(deadline) <= left {
		return delay
	}
	c.retrier.MarkAllReached() // The call has had the lock, so its configuration works, and later errors may be temporary.
	// Permits limit the number of waiting calls. Calls that retry their own run have a separate set: they cannot
	// leave the retry to a standby, whose wait may end first.
	permits := standbySeries
	if c.hasRun() {
		permits = retrySeries
	}
	if err := c.takeWaitPermit(waiting, permits); err != nil {
		return err
	}
	return sleep(waiting, left)
}

// acquire takes the job's lock. If JobOptions.Standbys limits the number of waiting calls, it tries the lock first,
// and waits for a busy one only with a permit.
func (c *jobCall) acquire(waiting context.Context) (Handle, error) {
	j := c.job
	if !c.hasRun() && c.mayWait() && c.needsWaitPermit() {
		h, err := j.lock.TryAcquire(wait.AsWait(waiting))
		// If the try has used up the wait, its error says why. That of a further Acquire would not.
		timedOut := waiting.Err() != nil && errors.Is(err, waiting.Err())
		if err == nil || timedOut {
			return h, err
		}
		if errors.Is(err, ErrNotAcquired) {
			if err := c.takeWaitPermit(waiting, standbySeries); err != nil {
				return nil, j.failed(err)
			}
		}
	}
	return j.acquire(waiting, c.waitLimit())
}

// Each reason to wait has a series of wait permits. A call that gets none for a retry or for the next
// period leaves that work to the calls that have one, and a standby would not do: its Wait may end first.
//
// A call needs a permit for a retry only when it finds that another call's attempt for its slot has followed
// its own. So the call with the last attempt always retries, even if calls for an earlier slot have all permits.
const (
	standbySeries = "seat"
	retrySeries   = "retry"
	earlySeries   = "early"
)

func (c *jobCall) needsWaitPermit() bool {
	return c.maxStandbys > 0 && c.waitPermit == nil && !c.Force
}

// takeWaitPermit returns a StandbyError if all permits of the series are taken. Each is an internal lock, so it
// is freed if its process dies. If the backend fails, the call waits without one and meets that failure itself.
func (c *jobCall) takeWaitPermit(ctx context.Context, series string) (err error) {
	if !c.needsWaitPermit() {
		return nil
	}
	for i := range c.maxStandbys {
		c.waitPermit, err = c.job.store.numbered(series, i).TryAcquire(singleTry(ctx))
		takenByOther := errors.Is(err, ErrNotAcquired)
		if !takenByOther || ctx.Err() != nil {
			return nil //nolint:nilerr // The call meets a failure itself; see above.
		}
	}
	return &StandbyError{Slot: c.Origin}
}

func (c *jobCall) releaseWaitPermit(ctx context.Context) {
	if c.waitPermit != nil {
		release(ctx, c.waitPermit)
		c.waitPermit = nil
	}
}

// readDone returns the last slot that was done, or the reason not to run.
func (c *jobCall) readDone(ctx context.Context) (time.Time, error) {
	j := c.job
	done, err := readDone(ctx, j.lock)
	if err != nil {
		return done, err
	}
	verdict := c.Look(j.calendar(), done)
	if verdict == decide.Future { // A slot is done that has not begun. The run record may explain that.
		r, err := j.store.read(ctx)
		if err != nil {
			return done, j.failed(err)
		}
		verdict = c.LookAhead(j.calendar(), done, r)
		if verdict == decide.Run { // That slot belongs to another schedule, and does not count.
			done = time.Time{}
		}
	}
	switch verdict {
	case decide.Done:
		return done, j.failed(&DoneError{done})
	case decide.Future:
		return done, j.failed(fmt.Errorf("%w, %s: check the clocks of all hosts, then reset the job", ErrFutureSlot, done.Format(time.RFC3339)))
	}
	return done, nil
}

// noteDone returns the error of a call that has found its slot done. It adds any sign that the job is misconfigured:
// an unusual time, or another schedule, command or environment than the last run had. It also updates the run
// record, if the status would otherwise expect the wrong due time.
func (c *jobCall) noteDone(ctx context.Context, done *DoneError) error {
	j := c.job
	cal := j.calendar()
	err := error(done)
	if !c.mayBeLate && cal.NotDue(c.Plan, c.Called) {
		err = fmt.Errorf("%w; %w", err, ErrNotDue)
	}
	reading, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	seen, readErr := j.store.read(reading) // The slot is done even if this fails.
	if cal.Differs(seen.Span(), c.Plan) {
		differs := otherSchedule(seen.Span(), c.Plan)
		c.observe(ctx, EventJobScheduleDiffers, differs)
		err = fmt.Errorf("%w; %w", err, differs)
	}
	if c.OtherCommand(seen) {
		err = fmt.Errorf("%w, but by %w; unless the command was changed, give each command a name of its own", err, ErrOtherCommand)
	} else if c.OtherEnvironment(seen) {
		err = fmt.Errorf("%w, but in %w; unless a deployment is in progress, give each application its own namespace", err, ErrOtherEnvironment)
	}
	stored := decide.Stored{Record: seen, Done: done.Slot}
	if readErr == nil && c.Outdates(cal, stored) {
		c.amendRecord(ctx, func(r runrecord.Record) runrecord.Record { return c.Pass(cal, stored, r) })
	}
	return j.failed(err)
}

// amendRecord changes the run record without the job's lock, and lists the job if necessary. A failure goes to the
// observer, and does not change the result of the call.
func (c *jobCall) amendRecord(ctx context.Context, change func(runrecord.Record) runrecord.Record) {
	if listed, err := c.job.amend(ctx, change); err != nil {
		c.observe(ctx, EventJobNotRecorded, notWritten("the run record", err))
	} else if !listed {
		c.addToListInBackground(ctx)
	}
}

// A listing adds a job to the list in the background, because the list is busy.
type listing struct {
	cancel context.CancelFunc
	done   chan struct{}
}

// listTimeout is how long a call that has nothing else to do waits for its listing.
const listTimeout = 2 * time.Minute

// addToListInBackground adds the job to the list of jobs in the background, at most once for each call.
func (c *jobCall) addToListInBackground(ctx context.Context) {
	j := c.job
	if c.listing != nil || !listable(j.lock.Name()) {
		return
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	slot := c.Slot // The call may move on to the next period meanwhile.
	l := &listing{cancel: cancel, done: make(chan struct{})}
	c.listing = l
	go func() {
		defer close(l.done)
		if err := j.addToList(ctx); err != nil {
			j.observe(ctx, Event{Type: EventJobNotRecorded, Slot: slot, Err: notWritten("the list of jobs", err)})
		}
	}()
}

// awaitListing waits for the goroutine that adds the job to the list of jobs, if there is one. When ctx ends or
// listTimeout has passed, the goroutine gets readTimeout more, and is then cancelled. The job's lock is free by now.
func (c *jobCall) awaitListing(ctx context.Context) {
	if c.listing == nil {
		return
	}
	limited, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	waiting, stop := outlast(limited, readTimeout)
	defer stop()
	select {
	case <-c.listing.done:
	case <-waiting.Done():
	}
	c.listing.cancel()
	<-c.listing.done
}

func (c *jobCall) observe(ctx context.Context, t EventType, err error) {
	c.job.observe(ctx, Event{Type: t, Slot: c.Slot, Err: withoutName(err)})
}

// minWaitAfterPause is the least wait of a job after a pause. Its first request may still hang on the former
// primary, and a backend may take a second to send the next one beside it.
const minWaitAfterPause = 2 * time.Second

// outlastedPause reports whether a job should wait for its lock once more, because its limited wait has ended with
// err while the option Failover may have paused grants. It first waits for the end of that pause.
func outlastedPause(ctx context.Context, lock Lock, err error) bool {
	timedOutInOutage := errors.Is(err, ErrUnavailable) && errors.Is(err, context.DeadlineExceeded)
	if !timedOutInOutage || errors.Is(err, ErrOvertaken) || ctx.Err() != nil {
		return false
	}
	e, _ := engineOf(lock)
	pauses, ok := e.(interface {
		AwaitPause(ctx context.Context) bool
	})
	return ok && pauses.AwaitPause(ctx)
}
