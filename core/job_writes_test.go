package core_test

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

// jobAndOnce returns the two ways to run fn once for a day under the lock "report", by their names.
func jobAndOnce() map[string]candidate {
	return map[string]candidate{
		"Job": func(ctx context.Context, p core.LockProvider, fn func(context.Context) error) error {
			return core.NewJob(p, "report", core.Daily(time.UTC), nil).Run(ctx, fn)
		},
		"Once": func(ctx context.Context, p core.LockProvider, fn func(context.Context) error) error {
			return core.Once(ctx, p.NewLock("report"), midnight, fn)
		},
	}
}

// unreachableWhile fails every message while down is true.
func unreachableWhile(down *atomic.Bool) memory.Fault {
	return func(context.Context, memory.Message) error {
		if down.Load() {
			return errors.New("connection refused")
		}
		return nil
	}
}

// The backend goes down just as the function succeeds. Job and Once keep trying to store the success until the backend
// is back, because the work would otherwise be repeated.
func TestFinalWriteOutlastsAnOutage(t *testing.T) {
	const outage = 30 * time.Minute
	for name, run := range jobAndOnce() {
		inFleet(t, func(t *testing.T, f *fleet) {
			var down atomic.Bool
			f.fault = unreachableWhile(&down)
			f.lease = 2 * outage // The lock is not lost.
			err := run(t.Context(), f.host("a"), func(context.Context) error {
				down.Store(true)
				time.AfterFunc(outage, func() { down.Store(false) })
				return nil
			})
			if err != nil || down.Load() {
				t.Errorf("%s returned %v at %v, want nil after the outage", name, err, time.Now())
			}
			if name == "Job" { // Once has no history.
				expectHistoryNewestFirst(t, f.dailyJobOn("b", core.JobOptions{}), "a succeeded")
			}
		})
	}
}

// The backend goes down just as the function succeeds, and the caller cancels a minute later. Job and Once then stop
// trying to store the success, and return ErrUnavailable before the backend is back.
func TestFinalWriteInAnOutageCanBeCancelled(t *testing.T) {
	const outage = 30 * time.Minute
	for name, run := range jobAndOnce() {
		inFleet(t, func(t *testing.T, f *fleet) {
			var down atomic.Bool
			f.fault = unreachableWhile(&down)
			f.lease = 2 * outage // The lock is not lost.
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			err := run(ctx, f.host("a"), func(context.Context) error {
				down.Store(true)
				time.AfterFunc(outage, func() { down.Store(false) })
				time.AfterFunc(time.Minute, cancel)
				return nil
			})
			if !errors.Is(err, core.ErrUnavailable) || !down.Load() {
				t.Errorf("%s returned %v at %v, want ErrUnavailable during the outage", name, err, time.Now())
			}
		})
	}
}

// A fullDisk refuses writes until that time. A memory.Fault cannot, because its errors are outages.
type fullDisk struct {
	core.LockProvider
	until time.Time
}

type fullLock struct {
	core.Lock
	disk *fullDisk
}

type fullHandle struct {
	core.Handle
	disk *fullDisk
}

func (d *fullDisk) NewLock(name string) core.Lock { return fullLock{d.LockProvider.NewLock(name), d} }

func (l fullLock) Unwrap() core.Lock { return l.Lock }

func (l fullLock) Acquire(ctx context.Context) (core.Handle, error) { return l.TryAcquire(ctx) }

func (l fullLock) TryAcquire(ctx context.Context) (core.Handle, error) {
	h, err := l.Lock.TryAcquire(ctx)
	return fullHandle{h, l.disk}, err
}

func (h fullHandle) WriteWord(ctx context.Context, text string) error {
	if time.Now().Before(h.disk.until) {
		return &core.BackendError{Class: core.Refused, Err: errors.New("out of space")}
	}
	return core.WriteValue(ctx, h.Handle, text)
}

// The backend's disk is full when the function ends, and has space again after 50 seconds. Run tries for a minute to
// store the result, so the history has it.
func TestFinalWriteOutlastsARefusal(t *testing.T) {
	for wantRun, result := range map[string]error{"a succeeded": nil, "a failed": errWork} {
		inFleet(t, func(t *testing.T, f *fleet) {
			disk := &fullDisk{LockProvider: f.host("a")}
			job := core.NewJob(disk, "report", core.Daily(time.UTC), nil)
			err := job.Run(t.Context(), func(context.Context) error {
				disk.until = time.Now().Add(50 * time.Second)
				return result
			})
			expectError(t, err, result)
			expectHistoryNewestFirst(t, job, wantRun)
		})
	}
}

// The backend's disk is full when the function ends, and stays so. Run gives up storing the result, because an operator
// is needed. It returns the function's own error if there is one, and otherwise ErrUnavailable.
func TestFinalWriteGivesUpAfterALongRefusal(t *testing.T) {
	const (
		retryTime = time.Minute   // how long the library retries a refused write
		most      = 2 * retryTime // for two writes: that the day is done, and the record of the run
	)
	for _, result := range []error{nil, errWork} {
		inFleet(t, func(t *testing.T, f *fleet) {
			disk := &fullDisk{LockProvider: f.host("a")}
			start := time.Now()
			err := core.NewJob(disk, "report", core.Daily(time.UTC), nil).Run(t.Context(), func(context.Context) error {
				disk.until = time.Now().Add(time.Hour)
				return result
			})
			expectError(t, err, cmp.Or(result, core.ErrUnavailable))
			if took := time.Since(start); took > most {
				t.Errorf("Run has returned after %v, want at most %v", took, most)
			}
		})
	}
}

// writesRunRecord reports whether m is the request or the reply of a write of a job's run record.
func writesRunRecord(m memory.Message) bool {
	return m.Op == memory.OpWriteWord && strings.HasPrefix(m.Name, "\x00distlock\x00run:")
}

// For a minute the server stores the record of a start, but its replies are lost, so the host repeats the write.
// The history still has one attempt, with the right details.
func TestStartWhoseReplyIsLostIsRecordedOnce(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		const missedDays = 2
		expectNilError(t, f.dailyJobOn("a", core.JobOptions{}).Run(t.Context(), succeed))
		time.Sleep((missedDays + 1) * 24 * time.Hour)

		repaired := time.Now().Add(time.Minute)
		f.fault = func(_ context.Context, m memory.Message) error {
			if writesRunRecord(m) && m.Reply && time.Now().Before(repaired) {
				return errors.New("down")
			}
			return nil
		}
		job := f.dailyJobOn("b", core.JobOptions{})
		var token uint64
		err := job.Run(t.Context(), func(ctx context.Context) error {
			token = core.HandleFromContext(ctx).Token()
			return nil
		})
		expectNilError(t, err)

		run := expectHistoryNewestFirst(t, job, "b succeeded", "a succeeded")[0]
		if run.Attempt != 1 || run.Missed != missedDays || run.Token != token || !run.Deadline.IsZero() {
			t.Errorf("the run is %+v, want attempt 1, %d missed, the token %d and no deadline", run, missedDays, token)
		}
	})
}

// The login loses its permission to write the run record while the function runs. Run still succeeds, and
// the observer gets the cause in the event not_recorded.
func TestEndThatCannotBeRecordedIsReported(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		var ran atomic.Bool
		f.fault = func(_ context.Context, m memory.Message) error {
			if writesRunRecord(m) && ran.Load() {
				return fs.ErrPermission
			}
			return nil
		}
		expectNilError(t, f.dailyJobOn("a", core.JobOptions{}).Run(t.Context(), func(context.Context) error {
			ran.Store(true)
			return nil
		}))
		events := f.expectNewEvents("started not_recorded succeeded") // the types of the job's three events, in order
		notRecorded := events[1]
		expectError(t, notRecorded.Err, fs.ErrPermission)
	})
}

// A host whose clock is a week ahead has blocked the job. The next host may not write the run record, so the status
// cannot show that its start was refused. The observer gets the cause in the event not_recorded.
func TestRefusalThatCannotBeRecordedIsReported(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		weekAhead := core.JobOptions{Now: func() time.Time { return time.Now().AddDate(0, 0, 7) }}
		expectNilError(t, f.dailyJobOn("a", weekAhead).Run(t.Context(), succeed))
		f.expectNewEvents("started succeeded")

		f.fault = func(_ context.Context, m memory.Message) error {
			if writesRunRecord(m) {
				return fs.ErrPermission
			}
			return nil
		}
		expectError(t, f.dailyJobOn("b", core.JobOptions{}).Run(t.Context(), panicIfCalled), core.ErrFutureSlot)
		notRecorded := f.expectNewEvents("not_recorded skipped")[0]
		expectError(t, notRecorded.Err, fs.ErrPermission)
	})
}
