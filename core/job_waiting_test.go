package core_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
)

// failsOnlyAtFirst returns a function whose first call fails with errWork.
func failsOnlyAtFirst() func(context.Context) error {
	next := errWork
	return func(context.Context) error {
		err := next
		next = nil
		return err
	}
}

// expectJobIsBusy checks that err says only that the job's lock is held, and is not a StandbyError.
func expectJobIsBusy(t *testing.T, err error) {
	t.Helper()
	if !errors.Is(err, core.ErrNotAcquired) || errors.Is(err, core.ErrOvertaken) || errors.As(err, new(*core.StandbyError)) {
		t.Errorf("the error is %v, want only that the lock is held", err)
	}
}

// Standbys lets one call wait while host b runs the job. When its Wait has passed, it frees the place, so the
// next call may wait too, and gets no StandbyError.
func TestAStandbyThatGivesUpFreesItsPlace(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		job := f.dailyJobOn("a", core.JobOptions{Standbys: 1, Wait: time.Minute})
		expectNilError(t, f.dailyJobOn("b", core.JobOptions{}).Run(t.Context(), func(context.Context) error {
			for range 2 {
				expectJobIsBusy(t, job.Run(t.Context(), panicIfCalled))
			}
			return nil
		}))
	})
}

// Host a runs the job, and host b has the only place that Standbys allows. Host c does not want to wait, so it
// needs no place: it is told that the job is busy, and gets no StandbyError.
func TestAStartThatDoesNotWaitIsNoStandby(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		var standby sync.WaitGroup
		defer standby.Wait()
		expectNilError(t, f.dailyJobOn("a", core.JobOptions{}).Run(t.Context(), func(context.Context) error {
			standby.Go(func() {
				expectError(t, f.dailyJobOn("b", core.JobOptions{Standbys: 1}).Run(t.Context(), panicIfCalled), core.ErrDone)
			})
			time.Sleep(time.Minute)
			expectJobIsBusy(t, f.dailyJobOn("c", core.JobOptions{Standbys: 1, Wait: tryLockOnce}).Run(t.Context(), panicIfCalled))
			return nil
		}))
	})
}

// A host whose retry is postponed by another host's failure keeps waiting, even if Standbys has no place left.
// It cannot leave the retry to the standby, which may be shut down first.
func TestAPostponedRetryIsNotLeftToAStandby(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		opts := core.JobOptions{Standbys: 1, RetryDelay: time.Hour}
		var others sync.WaitGroup
		defer others.Wait()
		others.Go(func() {
			// Host b has no delay, and fails at 00:30. That moves the retry from 01:00 to 01:30.
			time.Sleep(30 * time.Minute)
			_ = f.dailyJobOn("b", core.JobOptions{}).Run(t.Context(), fail)

			// Host c is the standby until 01:15.
			ctx, cancel := context.WithCancel(t.Context())
			time.AfterFunc(45*time.Minute, cancel)
			expectError(t, f.dailyJobOn("c", opts).Run(ctx, panicIfCalled), context.Canceled)
		})

		// Host a fails at 00:00, and must succeed in the end.
		expectNilError(t, f.dailyJobOn("a", opts).Run(t.Context(), failsOnlyAtFirst()))
	})
}

// A call measures its own retry delay with a timer. It does not wait again because the wall clock has moved less.
func TestASlowWallClockDoesNotProlongTheRetryDelay(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		const delay = time.Hour
		start := time.Now()
		halfSpeed := func() time.Time { return start.Add(time.Since(start) / 2) }
		job := f.dailyJobOn("a", core.JobOptions{RetryDelay: delay, Now: halfSpeed})
		expectNilError(t, job.Run(t.Context(), failsOnlyAtFirst()))
		if took := time.Since(start); took != delay {
			t.Errorf("the retry came after %v, want %v", took, delay)
		}
	})
}

// Run takes a start one second before midnight for an early start of the next day. RunSlot is told which
// day is meant, so it only reports that this day is done.
func TestRunSlotNeverWaitsForTheNextPeriod(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		slot := time.Now() // Virtual time begins at midnight.
		job := f.dailyJobOn("a", core.JobOptions{})
		expectNilError(t, job.RunSlot(t.Context(), slot, succeed))
		time.Sleep(24*time.Hour - time.Second)
		expectError(t, job.RunSlot(t.Context(), slot, succeed), core.ErrDone)
	})
}

// After waiting for the run of an earlier slot, Once usually steps back for a few seconds, so that a call for a still
// later slot can go first. If its deadline is too near for that, it runs its function at once.
func TestOnceRunsIfItHasNoTimeToYield(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		var earlier sync.WaitGroup
		defer earlier.Wait()
		earlier.Go(func() {
			expectNilError(t, core.Once(t.Context(), f.host("a").NewLock("report"), midnight, workTenMinutes))
		})
		synctest.Wait()

		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute+time.Second) // a second beyond the earlier run
		defer cancel()
		err := core.Once(ctx, f.host("b").NewLock("report"), midnight.Add(time.Hour), failWithErrWork)
		expectError(t, err, errWork) // This error shows that the function has run.
	})
}
