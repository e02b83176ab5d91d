package core_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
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

// At MaxTime the function's context ends and the attempt counts as timed out, whatever the function then returns.
// A deadline of the caller is an ordinary failure, and a run that ends in time never times out later.
func TestJobTimeLimit(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		const limit = time.Hour
		job := f.dailyJobOn("a", core.JobOptions{MaxTime: limit})
		start := time.Now()

		// The function ignores the limit, keeps the lock, and reports a success.
		err := job.Run(t.Context(), func(ctx context.Context) error {
			time.Sleep(limit - time.Second)
			expectHealthy(t, job)
			<-ctx.Done()
			expectError(t, context.Cause(ctx), core.ErrTimedOut)
			time.Sleep(time.Hour)
			e := f.expectNewEvents("started timed_out")[1]
			if e.Duration != limit || e.Attempt != 1 || e.Name != "report" || !e.Slot.Equal(start) {
				t.Errorf("the event is %+v, want attempt 1 of report for %v, with the duration %v", e, start, limit)
			}
			if s := expectProblem(t, job, "still running after its time limit"); !s.OverTime || s.State != core.JobRunning {
				t.Errorf("the status is %+v, want running and over time", s)
			}
			return nil
		})
		expectError(t, err, core.ErrTimedOut)
		f.expectNewEvents("") // The timeout is not reported again.
		if s := expectProblem(t, job, "timed out after 1h"); s.State != core.JobFailed || !s.Done.IsZero() {
			t.Errorf("the status is %+v, want failed and nothing done", s)
		}

		// The caller's own deadline comes before the limit.
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		err = job.Run(ctx, func(ctx context.Context) error {
			<-ctx.Done()
			return ctx.Err()
		})
		expectError(t, err, context.DeadlineExceeded)

		// The run ends in time.
		expectNilError(t, job.Run(t.Context(), succeed))
		time.Sleep(2 * limit)
		f.expectNewEvents("started failed started succeeded")
		expectHistoryNewestFirst(t, job, "a succeeded", "a failed", "a timed out")
	})
}

// A job that keeps failing must not look healthy just because its next attempt is running. Only one
// repetition on the same day is normal. A success, a stopped run or a reset ends the series of failures.
func TestJobThatKeepsFailingIsNotHealthyWhileItRuns(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		const healthy = ""
		job := f.dailyJobOn("a", core.JobOptions{})
		// attempt forces a run, which checks the job's status while it runs, and then returns result.
		attempt := func(wantProblem string, result error) {
			t.Helper()
			_ = job.Force(t.Context(), func(context.Context) error {
				expectProblem(t, job, wantProblem)
				return result
			})
		}
		nextDay := func() { time.Sleep(24 * time.Hour) }

		// A crash and two failures, and then a success.
		crashDuringRun(t, job)
		attempt(healthy, errWork)                                      // the one normal repetition
		attempt("running after 2 attempts without a success", errWork) // the crash and the first failure
		nextDay()
		attempt("running after 3 attempts", nil) // This one succeeds.
		expectHealthy(t, job)

		// On the next day even a single failure is a problem. That day's run is stopped, which ends the series.
		nextDay()
		attempt(healthy, errWork)
		nextDay()
		attempt("running after an attempt without a success", core.ErrStopped)
		nextDay()
		attempt(healthy, errWork)

		// The last attempt has failed. A success of Once ends that new series too.
		expectNilError(t, core.Once(t.Context(), f.host("b").NewLock("report"), time.Now(), succeed))
		nextDay()
		attempt(healthy, errWork)

		// So does a reset, both for the same day and for the next.
		expectNilError(t, job.Reset(t.Context()))
		attempt(healthy, errWork)
		expectNilError(t, job.Reset(t.Context()))
		nextDay()
		attempt(healthy, nil)
	})
}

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

// A call stops waiting for its retry when its context ends, or when another host has succeeded.
// The delay binds the other hosts too, unless they force a run.
func TestJobRetryDelayEndsWithTheContextOrASuccess(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		const (
			delay   = time.Hour
			timeout = time.Minute
		)
		opts := core.JobOptions{RetryDelay: delay}
		until := time.Now().Add(delay)

		// Host a fails, and its context ends during the delay.
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		expectError(t, f.dailyJobOn("a", opts).Run(ctx, failWithErrWork), errWork)

		// A host that may not wait for the rest of the delay learns when it ends.
		const restOfDelay = delay - timeout
		for _, wait := range []time.Duration{tryLockOnce, restOfDelay - time.Minute} {
			err := f.dailyJobOn("b", core.JobOptions{RetryDelay: delay, Wait: wait}).Run(t.Context(), panicIfCalled)
			delayed, ok := errors.AsType[*core.RetryDelayError](err)
			if !ok || !delayed.Until.Equal(until) || !errors.Is(err, core.ErrNotAcquired) {
				t.Errorf("with Wait %v the error is %v, want a RetryDelayError until %v", wait, err, until)
			}
		}

		// Host b waits, and fails too. Halfway through the second delay, host c forces a failure and a success.
		// So host b finds the day done when it wants to retry.
		var retrying sync.WaitGroup
		retrying.Go(func() { expectError(t, f.dailyJobOn("b", opts).Run(t.Context(), failWithErrWork), core.ErrDone) })
		time.Sleep(delay + delay/2)
		expectError(t, f.dailyJobOn("c", opts).Force(t.Context(), failWithErrWork), errWork)
		expectNilError(t, f.dailyJobOn("c", opts).Force(t.Context(), succeed))
		retrying.Wait()
		expectHistoryNewestFirst(t, f.dailyJobOn("monitor", opts), "c succeeded", "c failed", "b failed", "a failed")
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

// A panic reaches the caller, and uses up the day's attempts, so that one defect does not crash every host.
// The job runs again on the next day.
func TestJobPanicIsNotTakenOver(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		var all sync.WaitGroup
		all.Go(func() {
			defer func() {
				if v := recover(); v != "index out of range" {
					t.Errorf("the caller recovers %v, want the function's panic", v)
				}
			}()
			_ = f.dailyJobOn("a", core.JobOptions{RetryDelay: time.Second}).Run(t.Context(), func(context.Context) error {
				time.Sleep(time.Minute)
				panic("index out of range")
			})
		})
		synctest.Wait()

		// Host b waits while the function of host a runs.
		job := f.dailyJobOn("b", core.JobOptions{})
		err := job.Run(t.Context(), panicIfCalled)
		if !errors.Is(err, core.ErrNoAttemptsLeft) || !strings.Contains(err.Error(), "on a, failed: panic: index out of range") {
			t.Errorf("host b returns %v, want ErrNoAttemptsLeft with the panic of host a", err)
		}
		all.Wait()
		f.expectNewEvents("started failed skipped")
		expectProblem(t, job, "failed: panic: index out of range")

		time.Sleep(24 * time.Hour)
		expectNilError(t, job.Run(t.Context(), succeed))
		expectHistoryNewestFirst(t, job, "b succeeded", "a panicked")
	})
}

// A run that a shutdown has stopped is not repeated, but does not count as a success. The function either
// returns ErrStopped, or returns nil after its caller has cancelled.
func TestJobThatWasStoppedIsDoneButNotHealthy(t *testing.T) {
	for _, result := range []error{nil, fmt.Errorf("%w by SIGTERM", core.ErrStopped)} {
		inFleet(t, func(t *testing.T, f *fleet) {
			job := f.dailyJobOn("a", core.JobOptions{RetryDelay: time.Second})
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			err := job.Run(ctx, func(context.Context) error {
				if result == nil {
					cancel()
				}
				return result
			})
			expectNilError(t, err)

			expectError(t, job.Run(t.Context(), panicIfCalled), core.ErrDone)
			f.expectNewEvents("started stopped skipped")
			if s := expectProblem(t, job, "stopped"); s.State != core.JobStopped || !s.LastSuccess.IsZero() {
				t.Errorf("the status is %+v, want stopped, without a last success", s)
			}
		})
	}
}

// exitError is the error of a command.
type exitError int

func (e exitError) Error() string { return fmt.Sprint("exit code ", int(e)) }
func (e exitError) ExitCode() int { return int(e) }

// The history says how each attempt has ended: host a dies, host b loses the lock, and the command of host c fails.
// Host b returns only after host c has finished, and still gets its own entry.
func TestJobHistoryHasTheCause(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		const (
			failedCode = 3   // the exit code of the command of host c
			killedCode = 137 // that of host b, whose command is killed after the loss; the history must not blame it
		)
		crashDuringRun(t, f.dailyJobOn("a", core.JobOptions{}))
		job := f.dailyJobOn("b", core.JobOptions{})
		expectHistoryNewestFirst(t, job, "a interrupted")

		// Host b reports the interrupted attempt of host a before it starts its own.
		err := job.Run(t.Context(), func(ctx context.Context) error {
			interrupted := f.expectNewEvents("started interrupted started")[1]
			namesHostA := strings.Contains(interrupted.Err.Error(), "on a,")
			if interrupted.Attempt != 1 || !namesHostA {
				t.Errorf("the event is %+v, want attempt 1 on host a", interrupted)
			}
			expectHistoryNewestFirst(t, job, "b running", "a interrupted")

			lose(t, f.host("operator"), "report")
			<-ctx.Done()
			_ = f.dailyJobOn("c", core.JobOptions{}).Run(t.Context(), func(context.Context) error { return exitError(failedCode) })
			return exitError(killedCode)
		})
		expectError(t, err, core.ErrLost)

		runs := expectHistoryNewestFirst(t, job, "c failed", "b lost", "a interrupted")
		if got := runs[0].ExitCode; got != failedCode {
			t.Errorf("the exit code of host c is %d, want %d", got, failedCode)
		}
		if lost := runs[1]; lost.ExitCode != 0 || !strings.HasPrefix(lost.Error, "the lock was lost") {
			t.Errorf("the run of host b is %+v, want the loss as its cause, and no exit code", lost)
		}
	})
}

// The history has the newest 20 attempts. Neither a reset, another schedule nor a very long text loses one.
func TestJobHistoryIsBounded(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		const (
			kept       = 20         // see Job.History
			attempts   = 2*kept + 5 // The storage is a ring, which wraps twice.
			hostLength = 64         // A stored host name is cut to this length.

			// Any intervals do. These differ, so that large records and resets meet different places of the ring.
			largeEvery = 10
			resetEvery = 7
		)
		// The largest record has texts that are longer than what is stored of them, in characters that JSON escapes.
		longError := errors.New(strings.Repeat("<", 999))
		longOwner := core.Owner{Program: strings.Repeat("\u2028", 99), Host: strings.Repeat(`"`, 99), PID: math.MinInt32}

		var want []string
		for i := range attempts {
			host := fmt.Sprint(i)
			job := f.dailyJobOn(host, core.JobOptions{})
			if i%largeEvery == largeEvery-1 { // This record is as large as possible, and has another schedule.
				schedule := dueEvery(time.Duration(i+1) * time.Second)
				job = core.NewJob(f.host(""), "report", schedule, &core.JobOptions{Owner: longOwner, MaxTime: time.Hour})
				host = strings.Repeat("?", hostLength) // Quotes are stored as question marks.
			}
			_ = job.Force(t.Context(), func(context.Context) error { return longError })
			if i%resetEvery == 0 {
				expectNilError(t, job.Reset(t.Context()))
			}
			want = slices.Insert(want, 0, host+" failed")
			expectHistoryNewestFirst(t, job, want[:min(len(want), kept)]...)
			time.Sleep(time.Hour + time.Nanosecond) // Times with nanoseconds are the longest.
		}
	})
}

// A job runs although its history cannot be written. The second run fails to copy the first one
// there, reports not_recorded, and goes on.
func TestJobRunsWithoutItsHistory(t *testing.T) {
	for _, failure := range []error{fs.ErrPermission, errors.New("connection reset")} {
		inFleet(t, func(t *testing.T, f *fleet) {
			f.fault = func(_ context.Context, m memory.Message) error {
				if m.Op == memory.OpWriteWord && strings.Contains(m.Name, "past:") { // The history is stored under such names.
					return failure
				}
				return nil
			}
			job := f.dailyJobOn("a", core.JobOptions{})
			_ = job.Run(t.Context(), fail)
			expectNilError(t, job.Run(t.Context(), succeed))
			f.expectNewEvents("started failed not_recorded started succeeded")
			expectHistoryNewestFirst(t, job, "a succeeded")
		})
	}
}

// Standbys limits how many hosts wait, both during another host's run and during the retry delay after it.
// A further host gets a StandbyError, whose Slot lets it try again later for the same day.
func TestJobLimitsStandbys(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		const (
			standbys = 2
			runTime  = time.Hour
			delay    = time.Hour
		)
		opts := core.JobOptions{Standbys: standbys, RetryDelay: delay}

		// Host a runs until its deadline, and fails. The standbys wait, and one of them will succeed.
		var all sync.WaitGroup
		all.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), runTime)
			defer cancel()
			_ = f.dailyJobOn("a", opts).Run(ctx, func(ctx context.Context) error {
				<-ctx.Done()
				return ctx.Err()
			})
		})
		for range standbys {
			synctest.Wait()
			all.Go(func() {
				if err := f.dailyJobOn("standby", opts).Run(t.Context(), succeed); err != nil {
					expectError(t, err, core.ErrDone)
				}
			})
		}

		// Host c is one too many during the run.
		time.Sleep(time.Minute)
		job := f.dailyJobOn("c", opts)
		start := time.Now() // A daily job has no fixed due time, so Slot is the time of the refused start.
		err := job.Run(t.Context(), panicIfCalled)
		refused, ok := errors.AsType[*core.StandbyError](err)
		if !ok || !refused.Slot.Equal(start) || !errors.Is(err, core.ErrNotAcquired) {
			t.Fatalf("during the run the error is %v, want a StandbyError for %v", err, start)
		}

		// The standbys keep their places during the retry delay.
		time.Sleep(runTime + delay/2)
		if err := job.RunSlot(t.Context(), refused.Slot, panicIfCalled); !errors.As(err, &refused) {
			t.Errorf("during the delay the error is %v, want a StandbyError", err)
		}
		f.expectNewEvents("started failed")

		// Host c comes back after the success, and again when the next day is due.
		all.Wait()
		expectError(t, job.RunSlot(t.Context(), refused.Slot, panicIfCalled), core.ErrDone)
		time.Sleep(time.Until(start.Add(24 * time.Hour)))
		expectError(t, job.RunSlot(t.Context(), refused.Slot, panicIfCalled), core.ErrOvertaken)
		expectHistoryNewestFirst(t, job, "standby succeeded", "a failed")
	})
}

// A host that has waited for the job's lock frees its place among the Standbys just before it calls the function.
// If the lock is lost at that moment, the host acquires it again first, and that costs no attempt.
func TestJobDoesNotStartUnderALostLock(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		// The lock is busy for a minute, so the job has to wait.
		operator := f.host("operator")
		busy, err := operator.NewLock("report").Acquire(t.Context())
		expectNilError(t, err)
		time.AfterFunc(time.Minute, func() { expectNilError(t, busy.Release(t.Context())) })

		var broken atomic.Bool
		f.fault = func(_ context.Context, m memory.Message) error {
			freesPlace := m.Op == memory.OpRelease && strings.Contains(m.Name, "seat:") // A place is an internal lock with such a name.
			if freesPlace && !broken.Swap(true) {
				lose(t, operator, "report")
				time.Sleep(time.Second) // The host notices the loss.
			}
			return nil
		}
		failIfLost := context.Cause // nil while the lock is held
		expectNilError(t, f.dailyJobOn("a", core.JobOptions{Standbys: 1, Attempts: 1}).Run(t.Context(), failIfLost))
		if !broken.Load() {
			t.Error("the lock was never broken, because the host has freed no place")
		}
	})
}

// A shutdown cuts the run of 01:00 short. Even with catching up turned off, a loop that begins in the same hour repeats
// that run. A loop that begins after 02:00 reports it as given up.
func TestRunThatAShutdownEndsIsTakenOverOrGivenUp(t *testing.T) {
	for _, test := range []struct {
		downtime   time.Duration
		wantEvents string
	}{
		// Host b begins at 01:06, and runs for 01:00 and 02:00.
		{downtime: time.Minute, wantEvents: "started succeeded started succeeded"},
		// Host b begins at 02:06. At 03:00 it gives up 01:00, reports 02:00 as missed, and runs.
		{downtime: time.Hour + time.Minute, wantEvents: "given_up missed started succeeded"},
	} {
		inFleet(t, func(t *testing.T, f *fleet) {
			noCatchUp := core.JobOptions{CatchUp: -1}
			sleepUntil(t, "2000-01-01T00:30:00Z")
			stop := startLoop(t, f.hourlyJobOn("a", noCatchUp), workTenMinutes)
			sleepUntil(t, "2000-01-01T01:05:00Z")
			stop()
			f.expectNewEvents("started failed")

			time.Sleep(test.downtime)
			defer startLoop(t, f.hourlyJobOn("b", noCatchUp), succeed)()
			time.Sleep(time.Hour)
			f.expectNewEvents(test.wantEvents)
		})
	}
}
