package core_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
)

// JobOptions.Wait does not limit a call's own retry. Host a fails, and host b takes the lock during the retry delay.
// Host a waits for the whole long run of host b, which fails too, and then succeeds.
func TestJobRetriesWhateverWaitIs(t *testing.T) {
	const delay = 5 * time.Minute
	for _, wait := range []time.Duration{tryLockOnce, time.Second} {
		inFleet(t, func(t *testing.T, f *fleet) {
			var other sync.WaitGroup
			other.Go(func() {
				time.Sleep(delay / 2)
				_ = f.dailyJobOn("b", core.JobOptions{}).Run(t.Context(), func(context.Context) error {
					time.Sleep(time.Hour)
					return errWork
				})
			})
			job := f.dailyJobOn("a", core.JobOptions{Wait: wait, RetryDelay: delay})
			expectNilError(t, job.Run(t.Context(), failsOnlyAtFirst()))
			other.Wait()
			expectHistoryNewestFirst(t, job, "a succeeded", "b failed", "a failed")
		})
	}
}

// With RetryDelay, a run that has lost its lock is repeated, even if the function then returns nil.
// Only a function that returns ErrStopped is not repeated.
func TestJobRetriesAfterALostLock(t *testing.T) {
	for _, test := range []struct {
		resultAfterLoss error // what the function returns in the first attempt
		wantHistory     []string
	}{
		{resultAfterLoss: nil, wantHistory: []string{"a succeeded", "a lost"}},
		{resultAfterLoss: context.Canceled, wantHistory: []string{"a succeeded", "a lost"}},
		{resultAfterLoss: core.ErrStopped, wantHistory: []string{"a lost"}},
	} {
		inFleet(t, func(t *testing.T, f *fleet) {
			job := f.dailyJobOn("a", core.JobOptions{RetryDelay: time.Minute})
			first := true
			_ = job.Run(t.Context(), func(ctx context.Context) error {
				if !first {
					return nil
				}
				first = false
				lose(t, f.host("operator"), "report")
				<-ctx.Done()
				return test.resultAfterLoss
			})
			expectHistoryNewestFirst(t, job, test.wantHistory...)
		})
	}
}

// Cron starts a job every minute, and each attempt fails. Standbys keeps the calls that wait for a retry from
// piling up, while the attempts go on. A call that has made an attempt returns that attempt's error.
func TestJobLimitsCallsThatRetry(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		const (
			minutes      = 300
			delayMinutes = 5
			wantAttempts = minutes / delayMinutes

			standbys = 2
			// Three groups of calls may be waiting; see JobOptions.Standbys.
			beforeFirstAttempt = standbys // have not run the function yet
			beforeRetry        = standbys // have failed, and another call has made the attempt that they waited for
			inOwnDelay         = 2        // the calls of the last two attempts, which wait out their own delay and do not count as standbys
			maxCalls           = beforeFirstAttempt + beforeRetry + inOwnDelay
		)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		job := f.dailyJobOn("a", core.JobOptions{Standbys: standbys, RetryDelay: delayMinutes * time.Minute})
		var all sync.WaitGroup
		var openCalls atomic.Int32 // calls of Run that have not returned
		var attempts atomic.Int32
		for range minutes {
			all.Go(func() {
				openCalls.Add(1)
				defer openCalls.Add(-1)
				ran := false
				err := job.Run(ctx, func(context.Context) error {
					ran = true
					attempts.Add(1)
					return errWork
				})
				switch {
				case !ran && errors.Is(err, errWork):
					t.Errorf("a call without an attempt returned the function's error: %v", err)
				case ran && !errors.Is(err, errWork):
					t.Errorf("the error after an attempt is %v, want that of the function", err)
				case ran && errors.Is(err, core.ErrNotAcquired):
					t.Errorf("the error after an attempt is %v, want no ErrNotAcquired", err)
				}
			})
			synctest.Wait()
			if n := openCalls.Load(); n > maxCalls {
				t.Errorf("%d calls wait at %v, want at most %d", n, time.Now(), maxCalls)
				break
			}
			time.Sleep(time.Minute)
		}
		if n := attempts.Load(); n < wantAttempts {
			t.Errorf("%d attempts, want at least %d", n, wantAttempts)
		}
		cancel()
		all.Wait()
	})
}

// Standbys limits how many calls may wait for a retry. Calls for yesterday are still retrying, and have reached that limit.
// The call that makes today's first attempt retries it all the same.
func TestJobRetriesAlthoughAnEarlierSlotDoes(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		job := f.dailyJobOn("a", core.JobOptions{Standbys: 1, RetryDelay: time.Hour})

		// These calls retry at half past each hour, so at midnight they are in the middle of a delay.
		sleepUntil(t, "2000-01-01T12:30:00Z")
		var yesterday sync.WaitGroup
		for range 4 { // more than may wait
			yesterday.Go(func() { _ = job.Run(t.Context(), fail) })
		}

		sleepUntil(t, "2000-01-02T00:00:00Z")
		expectNilError(t, job.Run(t.Context(), failsOnlyAtFirst()))
		yesterday.Wait()
	})
}

// Standbys allows one waiting call, and a second call is waiting when the first call's attempt fails. The first call must not
// leave the retry to that standby, which gives up after two minutes, long before the retry delay of an hour ends.
// So the first call makes both attempts, and the standby none.
func TestJobRetriesAlthoughStandbysWait(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		job := f.dailyJobOn("a", core.JobOptions{Standbys: 1, Attempts: 2, RetryDelay: time.Hour, Wait: 2 * time.Minute})
		var standby sync.WaitGroup
		_ = job.Run(t.Context(), func(context.Context) error {
			standby.Go(func() { _ = job.Run(t.Context(), panicIfCalled) }) // Each attempt gets such a second call.
			time.Sleep(time.Minute)
			return errWork
		})
		standby.Wait()
		expectHistoryNewestFirst(t, job, "a failed", "a failed")
	})
}

// 29 October 2000 has 25 hours in Berlin. A daily job has run at 00:00, so a start 24 hours later comes at 23:00 of the same
// day. Run takes that for an early start of 30 October, and waits for midnight. Of ten such calls only as many as
// Standbys allows may wait. The others return ErrDone at once, and 30 October runs once.
func TestJobLimitsCallsThatComeEarly(t *testing.T) {
	const (
		standbys = 2
		calls    = 10 // one a minute; a start counts as early only for ten minutes
	)
	berlin, _ := time.LoadLocation("Europe/Berlin")
	inFleet(t, func(t *testing.T, f *fleet) {
		job := core.NewJob(f.host("a"), "report", core.Daily(berlin), &core.JobOptions{Standbys: standbys})
		sleepUntil(t, "2000-10-29T00:00:00+02:00")
		expectNilError(t, job.Run(t.Context(), succeed))

		sleepUntil(t, "2000-10-29T23:00:00+01:00")
		var all sync.WaitGroup
		var returned atomic.Int32
		for range calls {
			all.Go(func() {
				if err := job.Run(t.Context(), succeed); err != nil {
					expectError(t, err, core.ErrDone)
				}
				returned.Add(1)
			})
			time.Sleep(time.Minute)
		}
		if got := returned.Load(); got != calls-standbys {
			t.Errorf("%d calls have returned before midnight, want %d", got, calls-standbys)
		}

		all.Wait()
		if start := expectHistoryNewestFirst(t, job, "a succeeded", "a succeeded")[0].Start; start.In(berlin).Day() != 30 {
			t.Errorf("the second run has started at %v, want 30 October", start)
		}
	})
}

// Host a loses its lock in a long run, and goes on running, so no end is recorded. The retry delay then counts from
// when host b first finds the lock free, whether b waits or is started again each minute.
func TestJobRetryDelayFollowsALostLock(t *testing.T) {
	const delay = 5 * time.Minute
	const waitWithoutLimit = 0
	for _, wait := range []time.Duration{waitWithoutLimit, tryLockOnce} {
		inFleet(t, func(t *testing.T, f *fleet) {
			_ = f.dailyJobOn("a", core.JobOptions{}).Run(t.Context(), func(context.Context) error {
				time.Sleep(time.Hour) // much longer than the delay
				lose(t, f.host("operator"), "report")
				lost := time.Now()

				// The function of host a has still not returned. A call of host b that may not wait gets
				// a RetryDelayError, and is repeated each minute, as by cron.
				job := f.dailyJobOn("b", core.JobOptions{RetryDelay: delay, Wait: wait})
				for time.Since(lost) < 2*delay {
					if err := job.Run(t.Context(), succeed); !errors.As(err, new(*core.RetryDelayError)) {
						break
					}
					time.Sleep(time.Minute)
				}
				retry := expectHistoryNewestFirst(t, job, "b succeeded", "a interrupted")[0]
				if got := retry.Start.Sub(lost); got != delay {
					t.Errorf("with Wait %v the next attempt starts after %v, want %v", wait, got, delay)
				}
				return nil
			})
		})
	}
}
