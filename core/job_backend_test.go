package core_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
)

// A hookedBackend lets a test see and fail the calls on the locks whose names contain a text. Each hook may be nil.
type hookedBackend struct {
	core.LockProvider
	onlyNames string // a part of the names; "" matches all locks

	beforeAcquires []func(context.Context) error // each precedes one call of Acquire
	beforeWrite    func() error                  // precedes each write under a hold
	onSwap         func()                        // is called for each write without a hold, which is never confirmed
	awaitPause     func()                        // makes the backend one that pauses after a failover
}

func (b *hookedBackend) NewLock(name string) core.Lock {
	lock := b.LockProvider.NewLock(name)
	if !strings.Contains(name, b.onlyNames) {
		return lock
	}
	return hookedLock{lock, b}
}

// A hookedLock calls the hooks of its backend before acquires and writes.
type hookedLock struct {
	core.Lock
	backend *hookedBackend
}

func (l hookedLock) Unwrap() core.Lock { return l.Lock }

func (l hookedLock) Identity() core.Identity {
	id := l.Lock.(core.Identified).Identity()
	if l.backend.awaitPause != nil {
		id.Provider = hookedEngine{id.Provider.(*driver.Engine), l.backend}
	}
	return id
}

func (l hookedLock) Acquire(ctx context.Context) (core.Handle, error) {
	if hooks := l.backend.beforeAcquires; len(hooks) > 0 {
		l.backend.beforeAcquires = hooks[1:]
		if err := hooks[0](ctx); err != nil {
			return nil, err
		}
	}
	return l.withWriteHook(l.Lock.Acquire(ctx))
}

func (l hookedLock) TryAcquire(ctx context.Context) (core.Handle, error) {
	return l.withWriteHook(l.Lock.TryAcquire(ctx))
}

func (l hookedLock) withWriteHook(h core.Handle, err error) (core.Handle, error) {
	if err != nil || l.backend.beforeWrite == nil {
		return h, err
	}
	return hookedHandle{h, l.backend}, nil
}

func (l hookedLock) SwapsValues() bool { return l.backend.onSwap != nil }

func (l hookedLock) SwapValue(context.Context, string, uint64, string) bool {
	l.backend.onSwap()
	return false
}

// A hookedHandle calls the hook beforeWrite before each write of the lock's value.
type hookedHandle struct {
	core.Handle
	backend *hookedBackend
}

func (h hookedHandle) Unwrap() core.Handle { return h.Handle }

func (h hookedHandle) WriteWord(ctx context.Context, text string) error {
	if err := h.backend.beforeWrite(); err != nil {
		return err
	}
	return core.WriteValue(ctx, h.Handle, text)
}

// A hookedEngine reports a pause after a failover, which lasts as long as the hook awaitPause runs.
type hookedEngine struct {
	*driver.Engine
	backend *hookedBackend
}

func (e hookedEngine) AwaitPause(context.Context) bool {
	e.backend.awaitPause()
	return true
}

// timeOutInOutage returns the error of an acquire whose time has run out while the backend was unavailable.
func timeOutInOutage(context.Context) error {
	return fmt.Errorf("%w: %w", core.ErrUnavailable, context.DeadlineExceeded)
}

// refuseThePassword returns the error of a refused login.
func refuseThePassword(context.Context) error {
	return &core.BackendError{Class: core.Denied, Err: errors.New("wrong password")}
}

// Before a run, a job stores a record of it as the value of an internal lock. The first try is a compare-and-swap, without
// acquiring that lock. A swap that gets no reply may still reach the server later, and only acquiring the lock makes
// the server reject it. So every further try must be a write under the lock, and never a second swap.
func TestJobDoesNotSwapItsRecordAfterAnUnconfirmedWrite(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		var steps []string
		b := &hookedBackend{LockProvider: f.host("a"), onlyNames: "\x00run:"} // the run record
		b.onSwap = func() { steps = append(steps, "unconfirmed swap") }       // The fake confirms no swap.
		b.beforeWrite = func() error {
			if !slices.Contains(steps, "failed write") { // The first write under the lock fails, which forces a third try.
				steps = append(steps, "failed write")
				return core.ErrLost
			}
			steps = append(steps, "write")
			return nil
		}
		err := core.NewJob(b, "report", core.Daily(time.UTC), nil).Run(t.Context(), func(context.Context) error {
			if want := []string{"unconfirmed swap", "failed write", "write"}; !slices.Equal(steps, want) {
				t.Errorf("the steps before the run are %q, want %q", steps, want)
			}
			return nil
		})
		expectNilError(t, err)
	})
}

// After a failover a backend grants no lock for a while. If that pause has used up a job's wait, the job
// waits for the end of the pause, and then for the lock once more.
func TestJobWaitsOnceMoreAfterAFailover(t *testing.T) {
	const leastSecondWait = 2 * time.Second // the product's minWaitAfterPause
	for _, test := range []struct{ wait, grantTakes time.Duration }{
		{wait: time.Millisecond, grantTakes: leastSecondWait / 2}, // The second wait lasts leastSecondWait, not a millisecond.
		{wait: 0, grantTakes: time.Hour},                          // A Wait of 0 has no limit, also the second time.
	} {
		inFleet(t, func(t *testing.T, f *fleet) {
			grantSlowly := func(ctx context.Context) error { return driver.Sleep(ctx, test.grantTakes) }
			b := &hookedBackend{
				LockProvider: f.host("a"),
				// The first acquire times out during the pause. The second succeeds if the job waits long enough.
				beforeAcquires: []func(context.Context) error{timeOutInOutage, grantSlowly},
				awaitPause:     func() { time.Sleep(time.Minute) }, // the rest of the pause
			}
			job := core.NewJob(b, "report", core.Daily(time.UTC), &core.JobOptions{Wait: test.wait})
			expectNilError(t, job.Run(t.Context(), succeed))
		})
	}
}

// After a failover a backend grants no lock for a while, and a job whose wait has timed out normally waits for the end of
// that pause. But if the outage has lasted until the next day's run is due, the call fails with ErrOvertaken at once.
func TestAnOvertakenJobDoesNotWaitForAFailover(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		b := &hookedBackend{LockProvider: f.host("a"), awaitPause: func() { t.Error("the call waits for the pause") }}
		b.beforeAcquires = append(b.beforeAcquires, func(ctx context.Context) error {
			<-ctx.Done() // The job ends its wait when the next day is due.
			return timeOutInOutage(ctx)
		})
		expectError(t, core.NewJob(b, "report", core.Daily(time.UTC), nil).Run(t.Context(), succeed), core.ErrOvertaken)
	})
}

// A refused login normally ends a call at once, as a mistake in the configuration. But host b has already logged in
// during this call: it got the lock, and released it to wait for the retry delay after the failure of host a.
// So host b treats the refusal as temporary, tries again, and runs the job.
func TestJobWaitsOutAMistakeAfterARetryDelay(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		const delay = time.Hour
		_ = f.dailyJobOn("a", core.JobOptions{}).Run(t.Context(), fail)
		start := time.Now()

		// The first acquire of host b is allowed. The second, after the delay, is refused. Later ones are allowed again.
		var refusedAfter time.Duration
		allow := func(context.Context) error { return nil }
		refuse := func(ctx context.Context) error {
			refusedAfter = time.Since(start)
			return refuseThePassword(ctx)
		}
		b := &hookedBackend{LockProvider: f.host("b"), beforeAcquires: []func(context.Context) error{allow, refuse}}

		job := core.NewJob(b, "report", core.Daily(time.UTC), &core.JobOptions{RetryDelay: delay})
		expectNilError(t, job.Run(t.Context(), succeed))
		if refusedAfter != delay {
			t.Errorf("the login was refused after %v, want at the end of the delay of %v", refusedAfter, delay)
		}
	})
}

// A command fails, and the login may not store its output. The observer gets the cause in the event not_recorded.
func TestJobReportsOutputThatWasNotStored(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		b := &hookedBackend{
			LockProvider: f.host("a"),
			onlyNames:    "\x00output:", // the internal lock that stores the output
			beforeWrite:  func() error { return fs.ErrPermission },
		}
		job := core.NewJob(b, "report", core.Daily(time.UTC), nil)
		_ = job.Run(t.Context(), func(context.Context) error { return printedError("no such table") })
		notRecorded := f.expectNewEvents("started not_recorded failed")[1]
		expectError(t, notRecorded.Err, fs.ErrPermission)
	})
}

// A job whose name is too long for the list of jobs runs, and writes nothing to that list.
func TestAJobWithAVeryLongNameLeavesTheListAlone(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		const maxListedName = 1000                                            // bytes; see ListJobs
		b := &hookedBackend{LockProvider: f.host("a"), onlyNames: "\x00jobs"} // the internal locks of the list
		b.beforeWrite = func() error {
			t.Error("the list is written")
			return nil
		}
		job := core.NewJob(b, strings.Repeat("n", maxListedName+1), core.Daily(time.UTC), nil)
		expectNilError(t, job.Run(t.Context(), succeed))
	})
}

// The function succeeds, but the write that marks it as done fails. The error of Once has the cause, and is never
// Retryable, because a retry would repeat the work. It matches ErrUnavailable only if the write has got no reply.
func TestAFailedFinalWriteIsAnOutageOnlyWithoutAReply(t *testing.T) {
	for _, test := range []struct {
		cause           error
		wantUnavailable bool
	}{
		// No reply: only its own time limit cancels the write.
		{cause: context.Canceled, wantUnavailable: true},
		// An outage has cost the lock. Once reports the loss and hides the outage, which would look like a failed acquire.
		{cause: fmt.Errorf("%w: %w", core.ErrLost, core.ErrUnavailable), wantUnavailable: false},
		// The backend has replied with some other error.
		{cause: fs.ErrExist, wantUnavailable: false},
	} {
		inFleet(t, func(t *testing.T, f *fleet) {
			var writeErr error
			b := &hookedBackend{LockProvider: f.host("a"), beforeWrite: func() error { return writeErr }}
			err := core.Once(t.Context(), b.NewLock("report"), midnight, func(context.Context) error {
				writeErr = test.cause
				return nil
			})
			expectError(t, err, test.cause)
			if got := errors.Is(err, core.ErrUnavailable); got != test.wantUnavailable {
				t.Errorf("%q matches ErrUnavailable: %v, want %v", err, got, test.wantUnavailable)
			}
			if core.Retryable(err) {
				t.Errorf("%q is Retryable", err)
			}
		})
	}
}
