package core_test

import (
	"context"
	"errors"
	"io/fs"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
)

// failsOnlyAtFirst returns a function whose first call fails.
func failsOnlyAtFirst() func(context.Context) error {
	next := fs.ErrExist
	return func(context.Context) error {
		err := next
		next = nil
		return err
	}
}

func expectJobIsBusy(t *testing.T, err error) {
	t.Helper()
	if !errors.Is(err, core.ErrNotAcquired) || errors.Is(err, core.ErrOvertaken) || errors.As(err, new(*core.StandbyError)) {
		t.Errorf("the error is %v, want only that the lock is held", err)
	}
}

func TestAStandbyThatGivesUpFreesItsPlace(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		job := f.daily("a", core.JobOptions{Standbys: 1, Wait: time.Minute})
		expectError(t, f.daily("b", core.JobOptions{}).Run(t.Context(), func(context.Context) error {
			for range 2 {
				expectJobIsBusy(t, job.Run(t.Context(), nil))
			}
			return nil
		}), nil)
	})
}

func TestAStartThatDoesNotWaitIsNoStandby(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		var standby sync.WaitGroup
		defer standby.Wait()
		expectError(t, f.daily("a", core.JobOptions{}).Run(t.Context(), func(context.Context) error {
			standby.Go(func() { expectError(t, f.daily("b", core.JobOptions{Standbys: 1}).Run(t.Context(), nil), core.ErrDone) })
			time.Sleep(time.Minute)
			expectJobIsBusy(t, f.daily("c", core.JobOptions{Standbys: 1, Wait: -1}).Run(t.Context(), nil))
			return nil
		}), nil)
	})
}

// The failure of b postpones the retry of a. The only standby is shut down before that retry is due.
func TestAPostponedRetryIsNotLeftToAStandby(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		opts := core.JobOptions{Standbys: 1, RetryDelay: time.Hour}
		var others sync.WaitGroup
		defer others.Wait()
		others.Go(func() {
			time.Sleep(30 * time.Minute)
			_ = f.daily("b", core.JobOptions{}).Run(t.Context(), fail)
			ctx, cancel := context.WithCancel(t.Context())
			time.AfterFunc(45*time.Minute, cancel)
			expectError(t, f.daily("c", opts).Run(ctx, nil), context.Canceled)
		})
		expectError(t, f.daily("a", opts).Run(t.Context(), failsOnlyAtFirst()), nil)
	})
}

func TestASlowWallClockDoesNotProlongTheRetryDelay(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		start := time.Now()
		halfSpeed := func() time.Time { return start.Add(time.Since(start) / 2) }
		expectError(t, f.daily("a", core.JobOptions{RetryDelay: time.Hour, Now: halfSpeed}).Run(t.Context(), failsOnlyAtFirst()), nil)
		if took := time.Since(start); took != time.Hour {
			t.Errorf("the retry came after %v", took)
		}
	})
}

func TestRunSlotNeverWaitsForTheNextPeriod(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		slot := time.Now()
		job := f.daily("a", core.JobOptions{})
		expectError(t, job.RunSlot(t.Context(), slot, succeed), nil)
		time.Sleep(24*time.Hour - time.Second)
		expectError(t, job.RunSlot(t.Context(), slot, succeed), core.ErrDone)
	})
}

func TestOnceRunsIfItHasNoTimeToYield(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		var earlier sync.WaitGroup
		defer earlier.Wait()
		earlier.Go(func() {
			expectError(t, core.Once(t.Context(), f.host("a").NewLock("report"), midnight, workTenMinutes), nil)
		})
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute+time.Second)
		defer cancel()
		expectError(t, core.Once(ctx, f.host("b").NewLock("report"), midnight.Add(time.Hour), failsOnlyAtFirst()), fs.ErrExist)
	})
}
