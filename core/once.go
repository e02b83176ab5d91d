package core

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/distlock/distlock-go/core/internal/wait"
)

// ErrDone means that a job was done already for its slot, or for a later one; see
// [Once] and [Job]. The error is a [*DoneError].
var ErrDone = errors.New("done already")

// A DoneError is the form that [ErrDone] takes. Find it with [errors.As].
type DoneError struct {
	Slot time.Time // the last slot for which the job was done
}

// Error names the slot.
func (e *DoneError) Error() string { return "done already for " + e.Slot.Format(time.RFC3339Nano) }

// Is reports that a DoneError is an [ErrDone].
func (e *DoneError) Is(target error) bool { return target == ErrDone }

// Once runs fn under lock, as [Do] does, unless anybody has done the job for this slot or a
// later one; then the error matches [ErrDone]. While another process runs the job, Once
// waits, and takes over if that process fails or dies. [Within] limits this wait, and the
// wait for a backend that is unavailable.
//
// Most programs want a [Job], which computes the slot from a schedule, limits attempts and
// records each run. Once and a Job of the same name agree on what is done.
//
// slot identifies one run of a schedule. All processes must compute the same slot, such as
// the last midnight; with time.Now() each of them runs the job. A process whose clock is far
// ahead marks a future slot as done, and nobody runs the job before that slot is over: the
// [DoneError] has the slot. If calls for several slots have queued up behind a long run, the
// latest one goes first, which makes the others done.
//
// The last slot that was done is the [Value] of the lock, so Once needs the value for itself:
// the error matches [ErrInvalid] if the lock has another value, and [errors.ErrUnsupported] if
// it can have none. fn starts only after a test write of the value has succeeded. Other users
// of the lock exclude fn as usual.
//
// The job is done at least once for each slot that somebody asks for. What happens
// when the process that runs it dies, or loses the lock:
//
//	before fn begins                  the next process runs fn
//	while fn runs                     the next process runs fn, again from its start
//	after fn, before the final write  the next process runs fn a second time
//	after the final write             nobody runs fn again
//
// Where a second run does harm, fn must insert the slot under a unique key, in the transaction that does
// the work, and return nil if the slot is there already; see examples/invoices. A fencing token does not
// help, because the second run has a greater token.
//
// If fn fails, the slot is not done and Once returns the error; a waiting process runs fn
// then. Once the final write has succeeded, the error is nil, whatever becomes of the release.
// If fn succeeds and the final write fails, the error says so, and is not [Retryable]. The final write is retried
// while the lock is held: for up to a day during an outage, and for a minute if the error has the
// class [Refused], as for a full disk, or is a mistake ([IsMistake]). Once ctx has ended, it is retried for 10 s more.
func Once(ctx context.Context, lock Lock, slot time.Time, fn func(ctx context.Context) error) error {
	if err := checkSlot(slot); err != nil {
		return &Error{Op: "once", Name: lock.Name(), Err: err}
	}
	retrier, ctx := newCallRetrier(ctx, lock)
	waiting := ctx // The first read and all waits share the limit of Within.
	if w, ok := unwrapTo[waitLimitLock](lock); ok && w.limit > 0 {
		limited, cancel := context.WithTimeout(ctx, w.limit)
		defer cancel()
		waiting = limited
	}
	// This read keeps a late caller from waiting for the run of a later slot.
	before, err := readUnlessDone(waiting, lock, slot)
	if err != nil {
		return err
	}
	call := onceCall{retrier: retrier, began: time.Now(), lastDone: before}
	return call.run(ctx, waiting, lock, slot, fn)
}

// A onceCall is the state of one call of Once, which may hold the lock several times before it calls the function.
type onceCall struct {
	retrier  *wait.CallRetrier // decides whether an error ends the call
	began    time.Time         // when the call began to wait for the lock
	lastDone time.Time         // the latest slot that the call has seen done
	yieldFor time.Duration     // how long to leave the lock to others after this hold, or 0
	ran      bool              // the function has been called
}

// run acquires the lock until the function has been called, the slot is done, or an error lasts. waiting limits the waits.
func (c *onceCall) run(ctx, waiting context.Context, lock Lock, slot time.Time, fn func(context.Context) error) error {
	for {
		h, err := lock.Acquire(c.retrier.Context(waiting))
		if err != nil {
			return err
		}
		c.yieldFor = 0
		workErr, releaseErr := runAndRelease(ctx, h, func(held context.Context) error {
			return c.runLocked(held, waiting, lock, h, slot, fn)
		})
		if c.ran {
			return afterJob(ctx, workErr, releaseErr)
		}
		if c.yieldFor > 0 { // A call for a later slot may be waiting, and should go first.
			_ = sleep(waiting, c.yieldFor) // Acquire reports a context that has ended.
			continue
		}
		if errors.Is(workErr, ErrDone) {
			return workErr // The result of the release does not matter.
		}
		if tryAgain := waitOut(waiting, c.retrier, wait.OnceStart, failure(workErr)); !tryAgain {
			return errors.Join(workErr, releaseErr)
		}
	}
}

// runLocked calls the function under the hold h, and marks the slot as done. It does neither if the slot is done
// already, or if the call yields the lock first.
func (c *onceCall) runLocked(ctx, waiting context.Context, lock Lock, h Handle, slot time.Time, fn func(context.Context) error) error {
	done, err := readUnlessDone(ctx, lock, slot)
	if err != nil {
		return err
	}
	// If the call has waited for the run of an earlier slot, calls for later slots may have queued up too. The latest
	// should run, because that makes the others done.
	if done.After(c.lastDone) {
		c.lastDone = done
		c.yieldFor = yieldTime(waiting, time.Since(c.began))
		if c.yieldFor > 0 {
			return nil
		}
	}
	if err := testWrite(ctx, h, done); err != nil { // A process that cannot record the result must not start.
		return err
	}
	c.ran = true
	c.retrier.Running(ctx)
	if SlotFromContext(ctx).IsZero() { // The slot of an enclosing job stays.
		ctx = context.WithValue(ctx, slotKey{}, slot)
	}
	if err := fn(ctx); err != nil {
		return err
	}
	return markDone(ctx, h, slot)
}

// yieldTime returns how long a call of Once leaves the lock to others after it has waited for
// the run of an earlier slot, or 0 if the deadline of ctx leaves no time for that.
//
// Once has no schedule, so it cannot know whether a later slot is waiting too. But of the
// calls that a schedule has started, the latest has waited less than half as long as any
// other. The pause grows by 250 ms with each doubling of the wait, so the latest call comes
// back first, and its success makes the others done. No call gives up, so no slot is lost.
// After a wait of a whole day the pause is 5 s.
func yieldTime(ctx context.Context, waited time.Duration) time.Duration {
	pause := time.Duration(float64(250*time.Millisecond) * math.Log2(1+float64(waited)/float64(100*time.Millisecond)))
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) < 2*pause {
		return 0
	}
	return pause
}

// sleep waits for d, or returns the error of ctx.
func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// donePrefix begins the value of a job's lock; the last slot that was done follows. Released
// versions refuse a value that has anything after the slot. ("2 " begins that of an Election.)
const donePrefix = "1 "

// writeTimeout limits the writes before a run, and those after it once its context has ended. A
// write ends earlier if the lock is lost.
const writeTimeout = 10 * time.Second

func checkSlot(slot time.Time) error {
	if _, err := slot.UTC().MarshalText(); slot.IsZero() || err != nil {
		return fmt.Errorf("%w: the slot is %v; it must be the time of one run", ErrInvalid, slot)
	}
	return nil
}

// errOtherUse is a part of the error for a value that is not a slot.
var errOtherUse = errors.New("it is used for something else; give the job another name")

// readDone returns the last slot that was done, or the zero time.
func readDone(ctx context.Context, lock Lock) (done time.Time, err error) {
	value, err := ReadValue(ctx, lock)
	if err != nil || value.Text == "" {
		return done, err
	}
	text, ok := strings.CutPrefix(value.Text, donePrefix)
	if !ok || done.UnmarshalText([]byte(text)) != nil {
		return time.Time{}, &Error{Op: "once", Name: lock.Name(), Err: fmt.Errorf(
			"%w: the value of the lock is %q, so %w", ErrInvalid, value.Text, errOtherUse)}
	}
	return done, nil
}

// readUnlessDone is readDone with an error that matches ErrDone if slot is done.
func readUnlessDone(ctx context.Context, lock Lock, slot time.Time) (time.Time, error) {
	done, err := readDone(ctx, lock)
	if err == nil && !done.Before(slot) {
		err = &Error{Op: "once", Name: lock.Name(), Err: &DoneError{done}}
	}
	return done, err
}

// writeDone stores the last slot that was done; the zero time means none.
func writeDone(ctx context.Context, h Handle, done time.Time) error {
	text := ""
	if !done.IsZero() {
		text = donePrefix + done.UTC().Format(time.RFC3339Nano)
	}
	return WriteValue(ctx, h, text)
}

// testWrite writes the value that the lock has already. A process that may lock but not write,
// such as a PostgreSQL role without a table for values, must not start the job: every other
// process would run the job again.
func testWrite(ctx context.Context, h Handle, done time.Time) error {
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	if err := writeDone(ctx, h, done); err != nil {
		return &Error{Op: "once", Name: h.Name(), Err: notStarted(err)}
	}
	return nil
}

func notStarted(err error) error {
	return fmt.Errorf("the job was not started, because its result could not be recorded: %w", withoutName(err))
}

// outlast returns a copy of ctx that ends d later than ctx does.
func outlast(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	later, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		if sleep(later, d) == nil {
			cancel(context.DeadlineExceeded)
		}
	})
	return later, func() { stop(); cancel(nil) }
}

// afterRun returns the context of a write that follows a run under the context held. Giving up
// early would repeat the job. The limit of a day only frees a lock whose backend keeps the hold, but
// never takes the write.
func afterRun(held context.Context) (context.Context, context.CancelFunc) {
	later, stop := outlast(held, writeTimeout)
	ctx, cancel := context.WithTimeout(later, 24*time.Hour)
	return ctx, func() { cancel(); stop() }
}

// outlastRefusal repeats a write that follows a run while the backend refuses it. A write outlasts an
// outage by itself. A refusal may need an operator, so the caller learns of it after a minute.
func outlastRefusal(ctx context.Context, write func() error) error {
	var retrier wait.Retrier
	for {
		err := write()
		if errors.Is(err, ErrLost) || !retrier.Retry(ctx, wait.FinalWrite, failure(err)) {
			return err
		}
		if sleep(ctx, time.Second) != nil {
			return err
		}
	}
}

// markDone is the final write of a successful run: it stores slot as the value of the lock. Its error is never
// Retryable, because another call would repeat the work.
func markDone(held context.Context, h Handle, slot time.Time) error {
	ctx, cancel := afterRun(held)
	defer cancel()
	err := outlastRefusal(ctx, func() error { return writeDone(ctx, h, slot) })
	switch {
	case err == nil:
		return nil
	case errors.Is(err, ErrLost): // The cause of the loss must not look like a failed acquire.
		err = &afterWorkError{withoutName(err)}
	case errors.Is(err, context.Canceled) && !errors.Is(err, ErrUnavailable):
		// Only its own time limit cancels the write, so the backend has not replied in time.
		err = fmt.Errorf("%w: %w", ErrUnavailable, withoutName(err))
	}
	unrecorded := &afterWorkError{errors.New("the job was done, but that could not be recorded, so it may run again")}
	return &Error{Op: "once", Name: h.Name(), Err: fmt.Errorf("%w: %w", unrecorded, withoutName(err))}
}

// withoutName returns the cause of an *Error, for a caller that adds its own operation and name.
func withoutName(err error) error {
	if e, ok := err.(*Error); ok { //nolint:errorlint // Only the outermost error is replaced.
		return e.Err
	}
	return err
}
