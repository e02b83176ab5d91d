package core_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
)

// A steeredBackend lets a test see and fail the calls on the locks whose names contain a text. Each hook may be nil.
type steeredBackend struct {
	core.LockProvider
	contains string

	acquires   []func(context.Context) error // each precedes one call of Acquire
	write      func() error                  // precedes each write under a hold
	swap       func()                        // is called for each write without a hold, which is never confirmed
	awaitPause func()                        // makes the backend one that pauses after a failover
}

func (b *steeredBackend) NewLock(name string) core.Lock {
	lock := b.LockProvider.NewLock(name)
	if !strings.Contains(name, b.contains) {
		return lock
	}
	return steeredLock{lock, b}
}

type steeredLock struct {
	core.Lock
	backend *steeredBackend
}

func (l steeredLock) Unwrap() core.Lock { return l.Lock }

func (l steeredLock) Identity() core.Identity {
	id := l.Lock.(core.Identified).Identity()
	if l.backend.awaitPause != nil {
		id.Provider = steeredEngine{id.Provider.(*driver.Engine), l.backend}
	}
	return id
}

func (l steeredLock) Acquire(ctx context.Context) (core.Handle, error) {
	if hooks := l.backend.acquires; len(hooks) > 0 {
		l.backend.acquires = hooks[1:]
		if err := hooks[0](ctx); err != nil {
			return nil, err
		}
	}
	return l.steer(l.Lock.Acquire(ctx))
}

func (l steeredLock) TryAcquire(ctx context.Context) (core.Handle, error) {
	return l.steer(l.Lock.TryAcquire(ctx))
}

func (l steeredLock) steer(h core.Handle, err error) (core.Handle, error) {
	if err != nil || l.backend.write == nil {
		return h, err
	}
	return steeredHandle{h, l.backend}, nil
}

func (l steeredLock) SwapsValues() bool { return l.backend.swap != nil }

func (l steeredLock) SwapValue(context.Context, string, uint64, string) bool {
	l.backend.swap()
	return false
}

type steeredHandle struct {
	core.Handle
	backend *steeredBackend
}

func (h steeredHandle) Unwrap() core.Handle { return h.Handle }

func (h steeredHandle) WriteWord(ctx context.Context, text string) error {
	if err := h.backend.write(); err != nil {
		return err
	}
	return core.WriteValue(ctx, h.Handle, text)
}

type steeredEngine struct {
	*driver.Engine
	backend *steeredBackend
}

func (e steeredEngine) AwaitPause(context.Context) bool {
	e.backend.awaitPause()
	return true
}

func timeOutInOutage(context.Context) error {
	return fmt.Errorf("%w: %w", core.ErrUnavailable, context.DeadlineExceeded)
}

func refuseThePassword(context.Context) error {
	return &core.BackendError{Class: core.Denied, Err: errors.New("wrong password")}
}

// The unconfirmed write may still arrive, and only a hold shuts it out.
func TestJobDoesNotSwapItsRecordAfterAnUnconfirmedWrite(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		var steps []string
		next := core.ErrLost
		b := &steeredBackend{LockProvider: f.host("a"), contains: "\x00run:"}
		b.swap = func() { steps = append(steps, "swap") }
		b.write = func() error {
			steps = append(steps, "write")
			err := next
			next = nil
			return err
		}
		expectError(t, core.NewJob(b, "report", core.Daily(nil), nil).Run(t.Context(), func(context.Context) error {
			if got := strings.Join(steps, ","); got != "swap,write,write" {
				t.Errorf("the steps before the run are %q", got)
			}
			return nil
		}), nil)
	})
}

// The second wait is not too short for a reply, and has no limit if the first had none.
func TestJobWaitsOnceMoreAfterAFailover(t *testing.T) {
	for limit, grantTakes := range map[time.Duration]time.Duration{time.Millisecond: time.Second, 0: time.Hour} {
		inFleet(t, func(t *testing.T, f *fleet) {
			b := &steeredBackend{LockProvider: f.host("a"), awaitPause: func() { time.Sleep(time.Minute) }}
			b.acquires = append(b.acquires, timeOutInOutage, func(ctx context.Context) error { return driver.Sleep(ctx, grantTakes) })
			expectError(t, core.NewJob(b, "report", core.Daily(nil), &core.JobOptions{Wait: limit}).Run(t.Context(), succeed), nil)
		})
	}
}

func TestAnOvertakenJobDoesNotWaitForAFailover(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		b := &steeredBackend{LockProvider: f.host("a"), awaitPause: func() { t.Error("the call waits for the pause") }}
		b.acquires = append(b.acquires, func(ctx context.Context) error {
			<-ctx.Done()
			return timeOutInOutage(ctx)
		})
		expectError(t, core.NewJob(b, "report", core.Daily(nil), nil).Run(t.Context(), succeed), core.ErrOvertaken)
	})
}

func TestJobWaitsOutAMistakeAfterARetryDelay(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		_ = f.daily("a", core.JobOptions{}).Run(t.Context(), fail)
		b := &steeredBackend{LockProvider: f.host("b")}
		job := core.NewJob(b, "report", core.Daily(nil), &core.JobOptions{RetryDelay: time.Hour})
		start := time.Now()
		var refuseAfterDelay func(context.Context) error
		refuseAfterDelay = func(ctx context.Context) error {
			if time.Since(start) >= time.Hour {
				return refuseThePassword(ctx)
			}
			b.acquires = append(b.acquires, refuseAfterDelay)
			return nil
		}
		b.acquires = append(b.acquires, refuseAfterDelay)
		expectError(t, job.Run(t.Context(), succeed), nil)
	})
}

func TestJobReportsOutputThatWasNotStored(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		b := &steeredBackend{LockProvider: f.host("a"), contains: "\x00output:", write: func() error { return fs.ErrPermission }}
		_ = core.NewJob(b, "report", core.Daily(nil), nil).Run(t.Context(), func(context.Context) error { return printedError("no such table") })
		expectError(t, f.expectEvents("started not_recorded failed")[1].Err, fs.ErrPermission)
	})
}

func TestAJobWithAVeryLongNameLeavesTheListAlone(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		b := &steeredBackend{LockProvider: f.host("a"), contains: "\x00jobs", write: func() error {
			t.Error("the list is written")
			return nil
		}}
		expectError(t, core.NewJob(b, strings.Repeat("n", 1001), core.Daily(nil), nil).Run(t.Context(), succeed), nil)
	})
}

func TestAFailedFinalWriteIsAnOutageOnlyWithoutAReply(t *testing.T) {
	lostInOutage := fmt.Errorf("%w: %w", core.ErrLost, core.ErrUnavailable)
	for cause, outage := range map[error]bool{context.Canceled: true, lostInOutage: false, fs.ErrExist: false} {
		inFleet(t, func(t *testing.T, f *fleet) {
			var writeErr error
			b := &steeredBackend{LockProvider: f.host("a"), write: func() error { return writeErr }}
			err := core.Once(t.Context(), b.NewLock("report"), midnight, func(context.Context) error {
				writeErr = cause
				return nil
			})
			if !errors.Is(err, cause) || errors.Is(err, core.ErrUnavailable) != outage || core.Retryable(err) {
				t.Errorf("after %q the error is %v", cause, err)
			}
		})
	}
}
