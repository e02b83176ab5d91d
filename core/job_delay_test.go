package core_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

// RetryDelay counts from the end of a failed attempt, however many hosts start the job. After the last
// attempt all hosts return a failure at once.
func TestJobRetryDelay(t *testing.T) {
	const (
		runTime = time.Minute
		delay   = 5 * time.Minute
	)
	wantStarts := []time.Duration{0, runTime + delay, 2 * (runTime + delay)}
	lastEnd := wantStarts[2] + runTime
	for _, hosts := range []int{1, 3} {
		inFleet(t, func(t *testing.T, f *fleet) {
			var starts []time.Duration
			var all sync.WaitGroup
			begin := time.Now()
			for range hosts {
				job := f.dailyJobOn("a", core.JobOptions{Attempts: len(wantStarts), RetryDelay: delay})
				all.Go(func() {
					err := job.Run(t.Context(), func(ctx context.Context) error {
						starts = append(starts, time.Since(begin))
						time.Sleep(runTime)
						return fail(ctx)
					})
					if err == nil || errors.Is(err, core.ErrDone) {
						t.Errorf("Run returned %v, want a failure", err)
					}
				})
			}
			all.Wait()
			if took := time.Since(begin); !slices.Equal(starts, wantStarts) || took > lastEnd {
				t.Errorf("%d hosts start after %v, and return after %v; want %v and %v", hosts, starts, took, wantStarts, lastEnd)
			}
		})
	}
}

// Without a limit of attempts, a daily job is retried until the next day is due. Virtual time begins at midnight.
func TestJobRetryDelayEnds(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		attempts := 0
		err := f.dailyJobOn("a", core.JobOptions{RetryDelay: time.Hour}).Run(t.Context(), func(context.Context) error {
			attempts++
			return errWork
		})
		expectError(t, err, errWork)
		if attempts != 24 || time.Now().Hour() != 23 {
			t.Errorf("%d attempts until %v, want one for each hour from 00:00 to 23:00", attempts, time.Now())
		}
	})
}

// A call stops waiting for its retry when its context ends, and returns the error of its failed attempt.
func TestJobRetryDelayEndsWithTheContext(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		const timeout = time.Minute
		job := f.dailyJobOn("a", core.JobOptions{RetryDelay: time.Hour})
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()

		start := time.Now()
		expectError(t, job.Run(ctx, failWithErrWork), errWork)
		if took := time.Since(start); took > timeout {
			t.Errorf("Run returned after %v, want at most %v", took, timeout)
		}
		expectHistoryNewestFirst(t, job, "a failed")
	})
}

// The retry delay after a failure of host a binds host b too. If the Wait of host b is shorter than the delay,
// host b does not run the function, and its error says when the delay ends.
func TestJobRetryDelayRefusesAHostThatMayNotWait(t *testing.T) {
	const delay = time.Hour
	for _, wait := range []time.Duration{tryLockOnce, delay - time.Minute} {
		inFleet(t, func(t *testing.T, f *fleet) {
			expectError(t, f.dailyJobOn("a", core.JobOptions{}).Run(t.Context(), failWithErrWork), errWork)
			endOfDelay := time.Now().Add(delay)
			time.Sleep(time.Second) // The delay counts from the failure, and not from the start of host b.

			err := f.dailyJobOn("b", core.JobOptions{RetryDelay: delay, Wait: wait}).Run(t.Context(), panicIfCalled)
			delayed, ok := errors.AsType[*core.RetryDelayError](err)
			if !ok || !delayed.Until.Equal(endOfDelay) || !errors.Is(err, core.ErrNotAcquired) {
				t.Errorf("with Wait %v the error is %v, want a RetryDelayError until %v", wait, err, endOfDelay)
			}
		})
	}
}

// Host a fails, and waits for its retry. Meanwhile an operator on host b forces two runs, which the delay does not hold up.
// The second succeeds, so host a makes no further attempt, and returns ErrDone.
func TestJobRetryIsDroppedAfterAForcedSuccess(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		const delay = time.Hour
		onA := f.dailyJobOn("a", core.JobOptions{RetryDelay: delay})
		onB := f.dailyJobOn("b", core.JobOptions{RetryDelay: delay})
		var retrying sync.WaitGroup
		retrying.Go(func() { expectError(t, onA.Run(t.Context(), failWithErrWork), core.ErrDone) })

		time.Sleep(delay / 2)
		expectError(t, onB.Force(t.Context(), failWithErrWork), errWork)
		expectNilError(t, onB.Force(t.Context(), succeed))

		retrying.Wait()
		expectHistoryNewestFirst(t, onA, "b succeeded", "b failed", "a failed")
	})
}

// A failure that a host with a fast clock has recorded does not make the retry delay longer.
func TestJobRetryDelayIgnoresAClockThatIsAhead(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		const (
			delay = time.Hour
			skew  = 4 * time.Minute // Jobs tolerate five minutes.
		)
		ahead := core.JobOptions{Now: func() time.Time { return time.Now().Add(skew) }}
		_ = f.dailyJobOn("a", ahead).Run(t.Context(), fail)
		start := time.Now()
		expectNilError(t, f.dailyJobOn("b", core.JobOptions{RetryDelay: delay}).Run(t.Context(), succeed))
		if took := time.Since(start); took != delay {
			t.Errorf("the delay took %v, want %v", took, delay)
		}
	})
}

// The times of fillStandbys.
const (
	standbyRunTime    = time.Hour
	standbyRetryDelay = time.Hour
)

// fillStandbys starts a daily job on host a, whose run fails after standbyRunTime, and on as many further hosts as
// JobOptions.Standbys allows to wait. One of these succeeds after standbyRetryDelay. fillStandbys returns the same job
// on a host that is one too many, and a function that waits for the end of all the calls that it has started.
func fillStandbys(t *testing.T, f *fleet) (oneTooMany *core.Job, waitForAll func()) {
	opts := core.JobOptions{Standbys: 2, RetryDelay: standbyRetryDelay}
	var all sync.WaitGroup
	all.Go(func() {
		ctx, cancel := context.WithTimeout(t.Context(), standbyRunTime) // So host a does not retry.
		defer cancel()
		_ = f.dailyJobOn("a", opts).Run(ctx, func(ctx context.Context) error {
			<-ctx.Done()
			return ctx.Err()
		})
	})
	for range opts.Standbys {
		synctest.Wait()
		all.Go(func() {
			if err := f.dailyJobOn("standby", opts).Run(t.Context(), succeed); err != nil {
				expectError(t, err, core.ErrDone)
			}
		})
	}
	synctest.Wait()
	return f.dailyJobOn("late", opts), all.Wait
}

// Standbys limits how many hosts wait during another host's run. A further host gets a StandbyError, whose Slot lets it
// try again later for the same day.
func TestJobLimitsStandbys(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		oneTooMany, waitForAll := fillStandbys(t, f)
		time.Sleep(standbyRunTime / 2)
		start := time.Now() // A daily job has no fixed due time, so Slot is the time of the refused start.
		err := oneTooMany.Run(t.Context(), panicIfCalled)
		refused, ok := errors.AsType[*core.StandbyError](err)
		if !ok || !refused.Slot.Equal(start) || !errors.Is(err, core.ErrNotAcquired) {
			t.Fatalf("the error is %v, want a StandbyError for %v", err, start)
		}

		// The refused host comes back after a standby has succeeded, and again when the next day is due.
		waitForAll()
		expectError(t, oneTooMany.RunSlot(t.Context(), refused.Slot, panicIfCalled), core.ErrDone)
		time.Sleep(time.Until(start.Add(24 * time.Hour)))
		expectError(t, oneTooMany.RunSlot(t.Context(), refused.Slot, panicIfCalled), core.ErrOvertaken)
		expectHistoryNewestFirst(t, oneTooMany, "standby succeeded", "a failed")
	})
}

// The hosts that have waited for a failed run still count toward Standbys during the retry delay, although the job's
// lock is free then. So a further host is refused.
func TestJobLimitsStandbysDuringTheRetryDelay(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		today := time.Now()
		oneTooMany, waitForAll := fillStandbys(t, f)
		defer waitForAll()

		time.Sleep(standbyRunTime + standbyRetryDelay/2)
		if err := oneTooMany.RunSlot(t.Context(), today, panicIfCalled); !errors.As(err, new(*core.StandbyError)) {
			t.Errorf("the error is %v, want a StandbyError", err)
		}
		f.expectNewEvents("started failed") // only the run of host a
	})
}

// With JobOptions.Standbys, a waiting host holds an internal lock, its "seat". It releases the seat when it has the job's lock,
// just before it calls the function. If the job's lock is lost at that moment, the host acquires it again first, and
// that costs no attempt.
func TestJobDoesNotStartUnderALostLock(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		// The lock is busy for a minute, so the job has to wait.
		operator := f.host("operator")
		busy, err := operator.NewLock("report").Acquire(t.Context())
		expectNilError(t, err)
		time.AfterFunc(time.Minute, func() { expectNilError(t, busy.Release(t.Context())) })

		// The first release of a seat breaks the job's lock. The hook fails no request.
		var broken atomic.Bool
		f.fault = func(_ context.Context, m memory.Message) error {
			releasesSeat := m.Op == memory.OpRelease && strings.Contains(m.Name, "seat:")
			if releasesSeat && !broken.Swap(true) {
				lose(t, operator, "report")
				time.Sleep(time.Second) // The host notices the loss.
			}
			return nil
		}
		// The only attempt succeeds if the lock is held, because the function's context then has no cause.
		failIfLost := context.Cause
		expectNilError(t, f.dailyJobOn("a", core.JobOptions{Standbys: 1, Attempts: 1}).Run(t.Context(), failIfLost))
		if !broken.Load() {
			t.Error("the lock was never broken, because the host has released no seat")
		}
	})
}
