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
	job        *jobRef
	maxWait    time.Duration // what is left of JobOptions.Wait
	standbys   int           // JobOptions.Standbys
	mayBeEarly bool          // the call may go on to the next period; see calendar.EarlyStart
	mayBeLate  bool          // the call is never far from its due time by mistake; see ErrNotDue

	standby    *wait.Standby // decides whether an error ends the call
	last       *jobAttempt   // the last one that has called the function, or nil
	waitPermit Handle        // held while the call waits; see JobOptions.Standbys
	listing    *listing      // or nil
}

func newJobCall(j *jobRef, p calendar.Plan, called time.Time) *jobCall {
	return &jobCall{Start: j.start(p, called), job: j, maxWait: j.opts.Wait, standbys: j.opts.Standbys}
}

// attempt goes through the five steps of a run. waiting limits the first two.
func (c *jobCall) attempt(ctx, waiting context.Context, a *jobAttempt, fn func(ctx context.Context) error) (err error) {
	// 1. Read the value, which may say that the slot is done.
	if _, err := c.readDone(waiting); err != nil {
		return err
	}
	// 2. Acquire the lock. A crash up to here has changed nothing.
	if a.handle, err = c.acquire(waiting); err != nil {
		return err
	}
	running := ctx
	if c.job.opts.Drain {
		running = context.WithoutCancel(ctx)
	}
	work, release := runAndRelease(running, a.handle, func(held context.Context) error {
		// 3. Look again, and write the record "running". From here on a crash counts as an attempt.
		if err := c.begin(ctx, held, a); err != nil {
			return err
		}
		// 4. Run. After a crash the run shows as interrupted, and the next host repeats it.
		timedOut, err := a.run(held, fn)
		// 5. On success write the value, then the record, and release. After a crash between the
		// writes the slot is done, and the status sees that the record is behind.
		return a.recordEnd(ctx, held, timedOut, err)
	})
	if c.last != a {
		return work // The result of the release does not matter.
	}
	return afterJob(ctx, work, release)
}

// begin makes a the last attempt of the call, or returns the reason not to call the function.
func (c *jobCall) begin(caller, held context.Context, a *jobAttempt) error {
	err := c.lookAgainAndRecord(caller, held, a)
	if a.unlisted {
		c.startListing(held)
	}
	if err == nil {
		c.releaseWaitPermit(held)
	}
	// This comes after all requests, because the hold may end during any of them.
	if err == nil || errors.Is(err, context.Canceled) {
		err = cmp.Or(a.handle.Err(), err)
	}
	if err != nil {
		a.interrupted = lostOrTimedOut(err)
		return err
	}
	if c.last != nil {
		c.last.logFailure(held)
	}
	c.last = a
	c.Pending = nil
	c.standby.Running(held)
	return nil
}

func (c *jobCall) lookAgainAndRecord(caller, held context.Context, a *jobAttempt) error {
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
	if err := caller.Err(); err != nil { // With JobOptions.Drain, held does not end with it.
		return j.failed(err)
	}
	const roundTrips = 20 // that the writes may need; the read has shown how slow one is
	return a.recordStart(held, done, max(writeTimeout, roundTrips*time.Since(began)))
}

// run is the whole call.
func (c *jobCall) run(ctx context.Context, fn func(ctx context.Context) error) error {
	c.standby, ctx = newStandby(ctx, c.job.lock)
	defer c.awaitListing(ctx)
	err := c.awaitDueTime(ctx)
	if err == nil {
		err = c.runAttempts(ctx, fn)
	}
	if done, ok := errors.AsType[*DoneError](err); ok && c.last == nil && c.mayBeEarly && done.Slot.Equal(c.Slot) {
		if early, earlyErr := c.awaitNextPeriod(ctx); earlyErr != nil {
			err = c.job.failed(earlyErr)
		} else if early {
			err = c.runAttempts(ctx, fn)
		}
	}
	if _, again := errors.AsType[*StandbyError](err); c.last != nil || again {
		return err
	}
	switch done, isDone := errors.AsType[*DoneError](err); {
	case isDone:
		c.standby.LogRecovery()
		err = c.noteSkip(ctx, done)
	case errors.Is(err, ErrFutureSlot), errors.Is(err, errOtherUse):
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
	endsFirst := limited && time.Until(deadline) <= early+decide.FirstReply
	if early == 0 || endsFirst {
		return nil
	}
	if c.maxWait > 0 {
		c.maxWait -= early
	}
	if err := sleep(ctx, early); err != nil {
		return c.job.failed(err)
	}
	return nil
}

// awaitNextPeriod waits for the next period and makes it that of the call, if the call has come early.
func (c *jobCall) awaitNextPeriod(ctx context.Context) (early bool, err error) {
	j := c.job
	if !j.calendar().MayBeEarly(c.Plan, c.Called) {
		return false, nil
	}
	reading, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	record, err := j.store.read(reading)
	if err != nil {
		return false, err
	}
	begin, err := calendar.EarlyStart(c.Plan, c.Called, record.Slot, record.Called, c.maxWait)
	if err != nil || begin.IsZero() {
		return false, err
	}
	if c.Next.Sub(c.Called) > calendar.EarlyJitter && c.takeWaitPermit(reading, earlySeries) != nil {
		return false, nil
	}
	defer c.releaseWaitPermit(ctx)
	c.Plan = j.calendar().Plan(begin)
	return true, sleep(ctx, begin.Sub(j.now()))
}

// runAttempts makes one attempt, or as many as JobOptions.RetryDelay asks for.
func (c *jobCall) runAttempts(ctx context.Context, fn func(ctx context.Context) error) error {
	if checkSlot(c.Slot) != nil {
		return c.job.failed(fmt.Errorf("%w: the schedule has no due time for this run", ErrInvalid))
	}
	err := c.runOne(ctx, fn)
	if c.last == nil && outlastedPause(ctx, c.job.lock, err) {
		if c.maxWait > 0 {
			c.maxWait = max(c.maxWait, minWaitAfterPause)
		}
		err = c.runOne(ctx, fn)
	}
	for a := c.last; a != nil && a.failed && c.MayRetry(a.record.Attempt, c.job.now()) && sleep(ctx, c.job.opts.RetryDelay) == nil; a = c.last {
		c.Awaited = &a.record
		again := c.runOne(ctx, fn)
		if c.last == a && !errors.Is(again, ErrDone) {
			break // Why the function has failed says more than why it was not called again.
		}
		if err = again; c.last == a {
			a.logFailure(ctx)
			break
		}
	}
	return err
}

// wait is JobOptions.Wait, which applies only until the call has made an attempt.
func (c *jobCall) wait() time.Duration {
	if c.last != nil {
		return 0
	}
	return c.maxWait
}

// runOne waits until it has called the function once, or has a reason not to. It tries again as long
// as that reason is transient and the call may wait.
func (c *jobCall) runOne(ctx context.Context, fn func(ctx context.Context) error) error {
	j := c.job
	if c.Expired(j.now()) {
		return j.failed(ErrOvertaken)
	}
	defer c.releaseWaitPermit(ctx)
	waiting, cancel := limitWait(c.standby.Context(ctx), c.wait())
	defer cancel()
	if !c.GiveUp.IsZero() {
		limited, cancel := context.WithTimeoutCause(waiting, c.GiveUp.Sub(j.now()), ErrOvertaken)
		defer cancel()
		waiting = limited
	}
	for {
		a := &jobAttempt{job: j, start: &c.Start}
		err := c.attempt(ctx, waiting, a, fn)
		if a == c.last {
			return err
		}
		if delay, ok := errors.AsType[*RetryDelayError](err); ok {
			if err = c.awaitDelay(waiting, delay); err != nil {
				return j.failed(err)
			}
			c.Awaited = &a.previous
			continue
		}
		result := failure(err)
		result.Interrupted = a.interrupted
		if c.wait() >= 0 && waitOut(waiting, c.standby, wait.JobStart, result) {
			continue
		}
		if timedOut := a.interrupted || errors.Is(err, context.DeadlineExceeded); timedOut &&
			errors.Is(context.Cause(waiting), ErrOvertaken) && !errors.Is(err, ErrOvertaken) {
			return j.failed(fmt.Errorf("%w: %w", ErrOvertaken, withoutName(err)))
		}
		return err
	}
}

// awaitDelay waits for the end of a retry delay, if the call may wait that long.
func (c *jobCall) awaitDelay(waiting context.Context, delay *RetryDelayError) error {
	left := delay.Until.Sub(c.job.now())
	if deadline, ok := waiting.Deadline(); c.wait() < 0 || ok && time.Until(deadline) <= left {
		return delay
	}
	c.standby.Granted() // The call has had the lock, and is a standby now.
	series := standbySeries
	if c.last != nil {
		series = retrySeries
	}
	if err := c.takeWaitPermit(waiting, series); err != nil {
		return err
	}
	return sleep(waiting, left)
}

// acquire takes the job's lock, and a wait permit if it has to wait for the lock.
func (c *jobCall) acquire(waiting context.Context) (Handle, error) {
	j := c.job
	if c.last == nil && c.wait() >= 0 && c.needsWaitPermit() {
		h, err := j.lock.TryAcquire(wait.AsWait(waiting))
		timedOut := waiting.Err() != nil && errors.Is(err, waiting.Err()) // An Acquire would not know the reason.
		if err == nil || timedOut {
			return h, err
		}
		if errors.Is(err, ErrNotAcquired) {
			if err := c.takeWaitPermit(waiting, standbySeries); err != nil {
				return nil, j.failed(err)
			}
		}
	}
	return j.acquire(waiting, c.wait())
}

// Each reason to wait has a series of wait permits. A call that gets none for a retry or for the next
// period leaves that work to the calls that have one, and a standby would not do: its Wait may end first.
//
// A call needs a permit for a retry only when it finds that another call's attempt for its slot has followed
// its own. So the call with the last attempt always retries, even if calls for an earlier slot have all permits.
const standbySeries, retrySeries, earlySeries = "seat", "retry", "early"

func (c *jobCall) needsWaitPermit() bool {
	return c.standbys > 0 && c.waitPermit == nil && !c.Force
}

// takeWaitPermit returns a StandbyError if all permits of the series are taken. Each is an internal lock, so it
// is freed if its process dies. If the backend fails, the call waits without one and meets that failure itself.
func (c *jobCall) takeWaitPermit(ctx context.Context, series string) (err error) {
	if !c.needsWaitPermit() {
		return nil
	}
	for i := range c.standbys {
		if c.waitPermit, err = c.job.store.numbered(series, i).TryAcquire(singleTry(ctx)); !errors.Is(err, ErrNotAcquired) || ctx.Err() != nil {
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
	if verdict == decide.Future {
		r, err := j.store.read(ctx)
		if err != nil {
			return done, j.failed(err)
		}
		if verdict = c.LookAhead(j.calendar(), done, r); verdict == decide.Run {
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

// noteSkip returns the error of a call that has found its slot done, and brings the record up to date.
func (c *jobCall) noteSkip(ctx context.Context, done *DoneError) error {
	j, cal := c.job, c.job.calendar()
	err := error(done)
	if !c.mayBeLate && cal.NotDue(c.Plan, c.Called) {
		err = fmt.Errorf("%w; %w", err, ErrNotDue)
	}
	reading, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	seen, readErr := j.store.read(reading)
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
	if stored := (decide.Stored{Record: seen, Done: done.Slot}); readErr == nil && c.Outdates(cal, stored) {
		c.amendRecord(ctx, func(r runrecord.Record) runrecord.Record { return c.Pass(cal, stored, r) })
	}
	return j.failed(err)
}

// amendRecord is jobRef.amend, and lists the job. A failure does not change the result of the call.
func (c *jobCall) amendRecord(ctx context.Context, change func(runrecord.Record) runrecord.Record) {
	if listed, err := c.job.amend(ctx, change); err != nil {
		c.observe(ctx, EventJobNotRecorded, notWritten("the run record", err))
	} else if !listed {
		c.startListing(ctx)
	}
}

// A listing adds a job to the list in the background, because the list is busy.
type listing struct {
	cancel context.CancelFunc
	done   chan struct{}
}

// listTimeout is how long a call that has nothing else to do waits for its listing.
const listTimeout = 2 * time.Minute

func (c *jobCall) startListing(ctx context.Context) {
	j := c.job
	if c.listing != nil || !listable(j.lock.Name()) {
		return
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	l, slot := &listing{cancel, make(chan struct{})}, c.Slot
	c.listing = l
	go func() {
		defer close(l.done)
		if err := j.addToList(ctx); err != nil {
			j.observe(ctx, Event{Type: EventJobNotRecorded, Slot: slot, Err: notWritten("the list of jobs", err)})
		}
	}()
}

// awaitListing ends the listing, if there is one. The job's lock has been released by then.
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
	if !errors.Is(err, ErrUnavailable) || !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, ErrOvertaken) || ctx.Err() != nil {
		return false
	}
	e, _ := engineOf(lock)
	pauses, ok := e.(interface {
		AwaitPause(ctx context.Context) bool
	})
	return ok && pauses.AwaitPause(ctx)
}
