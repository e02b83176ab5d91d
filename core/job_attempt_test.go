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
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

// At MaxTime the function's context ends and the attempt counts as timed out, whatever the function then returns.
// Here the function ignores the limit, goes on for an hour, and reports a success.
func TestJobTimeLimit(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		const limit = time.Hour
		job := f.dailyJobOn("a", core.JobOptions{MaxTime: limit})
		start := time.Now()

		err := job.Run(t.Context(), func(ctx context.Context) error {
			time.Sleep(limit - time.Second)
			expectHealthy(t, job)
			<-ctx.Done()
			expectError(t, context.Cause(ctx), core.ErrTimedOut)

			// The event and the status show the timeout although the function has not returned.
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

		// The day is not done, so another attempt may run.
		expectNilError(t, job.Run(t.Context(), succeed))
		expectHistoryNewestFirst(t, job, "a succeeded", "a timed out")
	})
}

// If the caller's own deadline ends a run before MaxTime, the attempt counts as failed, and not as timed out.
func TestJobDeadlineOfTheCallerIsAnOrdinaryFailure(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		const limit = time.Hour
		job := f.dailyJobOn("a", core.JobOptions{MaxTime: limit})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		expectError(t, job.Run(ctx, workTenMinutes), context.DeadlineExceeded)

		time.Sleep(2 * limit) // No event timed_out may follow.
		f.expectNewEvents("started failed")
		expectHistoryNewestFirst(t, job, "a failed")
	})
}

// A run that has ended within MaxTime is not reported as timed out when that time passes.
func TestJobThatEndsInTimeDoesNotTimeOutLater(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		const limit = time.Hour
		job := f.dailyJobOn("a", core.JobOptions{MaxTime: limit})
		expectNilError(t, job.Run(t.Context(), succeed))

		time.Sleep(2 * limit)
		f.expectNewEvents("started succeeded")
		expectHistoryNewestFirst(t, job, "a succeeded")
	})
}

// A forcedAttempt says what the job's status must be during an attempt, and how the attempt ends.
type forcedAttempt struct {
	wantProblem string // a part of the job's problem; "" means that the job is healthy
	result      error  // what the job's function returns
}

// forceAttempt makes one attempt by Force, and checks the job's status while the function runs.
func forceAttempt(t *testing.T, job *core.Job, attempt forcedAttempt) {
	t.Helper()
	_ = job.Force(t.Context(), func(context.Context) error {
		expectProblem(t, job, attempt.wantProblem)
		return attempt.result
	})
}

// A job that keeps failing must not look healthy just because its next attempt is running. Only one
// repetition on the same day is normal. A crash counts as a failed attempt.
func TestJobThatKeepsFailingIsNotHealthyWhileItRuns(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		job := f.dailyJobOn("a", core.JobOptions{})
		crashDuringRun(t, job)
		forceAttempt(t, job, forcedAttempt{wantProblem: "", result: errWork}) // the one normal repetition
		forceAttempt(t, job, forcedAttempt{wantProblem: "running after 2 attempts without a success", result: errWork})

		time.Sleep(24 * time.Hour) // The count goes on in the next day.
		forceAttempt(t, job, forcedAttempt{wantProblem: "running after 3 attempts", result: nil})
		expectHealthy(t, job)
	})
}

// If yesterday's only attempt has failed, the job is not healthy while today's attempt runs.
func TestJobThatFailedYesterdayIsNotHealthyWhileItRuns(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		job := f.dailyJobOn("a", core.JobOptions{})
		expectError(t, job.Run(t.Context(), failWithErrWork), errWork)
		time.Sleep(24 * time.Hour)
		forceAttempt(t, job, forcedAttempt{wantProblem: "running after an attempt without a success"})
	})
}

// After two failures a job is unhealthy even while its next attempt runs. A success, a stopped run or a reset
// ends that series of failures, so the job is healthy during the attempt that follows.
func TestJobIsHealthyAfterTheEndOfASeriesOfFailures(t *testing.T) {
	const day = 24 * time.Hour
	runToSuccess := func(ctx context.Context, job *core.Job) error { return job.Force(ctx, succeed) }
	runUntilStopped := func(ctx context.Context, job *core.Job) error {
		return job.Force(ctx, func(context.Context) error { return core.ErrStopped })
	}
	runByOnce := func(ctx context.Context, job *core.Job) error { return core.Once(ctx, job.Lock(), time.Now(), succeed) }
	reset := func(ctx context.Context, job *core.Job) error { return job.Reset(ctx) }

	for name, test := range map[string]struct {
		endSeries        func(context.Context, *core.Job) error
		nextAttemptAfter time.Duration
	}{
		"a success":                 {endSeries: runToSuccess, nextAttemptAfter: day},
		"a stopped run":             {endSeries: runUntilStopped, nextAttemptAfter: day},
		"a success of Once":         {endSeries: runByOnce, nextAttemptAfter: day},
		"a reset on the same day":   {endSeries: reset, nextAttemptAfter: 0},
		"a reset on the day before": {endSeries: reset, nextAttemptAfter: day},
	} {
		t.Run(name, func(t *testing.T) {
			inFleet(t, func(t *testing.T, f *fleet) {
				job := f.dailyJobOn("a", core.JobOptions{})
				for range 2 {
					expectError(t, job.Run(t.Context(), failWithErrWork), errWork)
				}
				expectNilError(t, test.endSeries(t.Context(), job))
				time.Sleep(test.nextAttemptAfter)
				forceAttempt(t, job, forcedAttempt{wantProblem: ""})
			})
		})
	}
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
	for _, test := range []struct {
		callerCancels bool
		result        error // of the function
	}{
		{callerCancels: true, result: nil},
		{callerCancels: false, result: fmt.Errorf("%w by SIGTERM", core.ErrStopped)},
	} {
		inFleet(t, func(t *testing.T, f *fleet) {
			job := f.dailyJobOn("a", core.JobOptions{RetryDelay: time.Second}) // A failed run would be repeated.
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			err := job.Run(ctx, func(context.Context) error {
				if test.callerCancels {
					cancel()
				}
				return test.result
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

// Host a dies during its run. The history shows that attempt as interrupted, and host b, which takes over, reports it
// to the observer before its own start.
func TestJobHistoryShowsACrashAsInterrupted(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		crashDuringRun(t, f.dailyJobOn("a", core.JobOptions{}))
		f.expectNewEvents("started")
		job := f.dailyJobOn("b", core.JobOptions{})
		expectHistoryNewestFirst(t, job, "a interrupted")

		expectNilError(t, job.Run(t.Context(), func(context.Context) error {
			interrupted := f.expectNewEvents("interrupted started")[0]
			namesHostA := strings.Contains(interrupted.Err.Error(), "on a,")
			if interrupted.Attempt != 1 || !namesHostA {
				t.Errorf("the event is %+v, want attempt 1 on host a", interrupted)
			}
			expectHistoryNewestFirst(t, job, "b running", "a interrupted")
			return nil
		}))
	})
}

// The history says how each attempt has ended: host a dies, host b loses the lock, and the command of host c fails.
// Host b returns only after host c has finished, and still gets its own entry.
func TestJobHistoryHasTheCause(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		const (
			failedCode = 3   // the exit code of the command of host c
			killedCode = 137 // that of host b, whose command is killed after the loss; the history must not blame it
		)
		onA := f.dailyJobOn("a", core.JobOptions{})
		onB := f.dailyJobOn("b", core.JobOptions{})
		onC := f.dailyJobOn("c", core.JobOptions{})

		crashDuringRun(t, onA)
		err := onB.Run(t.Context(), func(ctx context.Context) error {
			lose(t, f.host("operator"), "report") // the job's lock
			<-ctx.Done()
			_ = onC.Run(t.Context(), func(context.Context) error { return exitError(failedCode) })
			return exitError(killedCode)
		})
		expectError(t, err, core.ErrLost)

		runs := expectHistoryNewestFirst(t, onB, "c failed", "b lost", "a interrupted")
		if got := runs[0].ExitCode; got != failedCode {
			t.Errorf("the exit code of host c is %d, want %d", got, failedCode)
		}
		if lost := runs[1]; lost.ExitCode != 0 || !strings.HasPrefix(lost.Error, "the lock was lost") {
			t.Errorf("the run of host b is %+v, want the loss as its cause, and no exit code", lost)
		}
	})
}

// expectHistoryKeepsTheNewest20 calls failOnce 45 times, an hour apart. failOnce makes one failed attempt of the job "report",
// and returns the host name that the history must show for it. After each call the history must have the newest 20 attempts.
func expectHistoryKeepsTheNewest20(t *testing.T, f *fleet, failOnce func(attempt int) (host string)) {
	t.Helper()
	const (
		kept     = 20         // see Job.History
		attempts = 2*kept + 5 // The storage is a ring, which wraps twice.
	)
	monitor := f.dailyJobOn("monitor", core.JobOptions{})
	var want []string
	for attempt := range attempts {
		want = slices.Insert(want, 0, failOnce(attempt)+" failed")
		expectHistoryNewestFirst(t, monitor, want[:min(len(want), kept)]...)
		time.Sleep(time.Hour + time.Nanosecond) // Times with nanoseconds make the longest records.
	}
}

// The history has the newest 20 attempts, and a reset loses none of them.
func TestJobHistoryIsBounded(t *testing.T) {
	const resetEvery = 7 // attempts; any interval does that leaves some attempts without a reset
	inFleet(t, func(t *testing.T, f *fleet) {
		expectHistoryKeepsTheNewest20(t, f, func(attempt int) string {
			host := fmt.Sprint("host-", attempt)
			job := f.dailyJobOn(host, core.JobOptions{})
			_ = job.Force(t.Context(), fail)
			if attempt%resetEvery == 0 {
				expectNilError(t, job.Reset(t.Context()))
			}
			return host
		})
	})
}

// The history loses no attempt when the job's schedule changes between daily and every ten seconds.
func TestJobHistoryOutlastsChangesOfTheSchedule(t *testing.T) {
	schedules := []core.Schedule{core.Daily(time.UTC), dueEvery(10 * time.Second)}
	inFleet(t, func(t *testing.T, f *fleet) {
		expectHistoryKeepsTheNewest20(t, f, func(attempt int) string {
			host := fmt.Sprint("host-", attempt)
			_ = core.NewJob(f.host(host), "report", schedules[attempt%len(schedules)], nil).Force(t.Context(), fail)
			return host
		})
	})
}

// A stored value has a limited size. The history loses no attempt even if each record is as large as possible:
// its texts are longer than what is stored of them, and consist of characters that JSON escapes.
func TestJobHistoryHoldsTheLargestRecords(t *testing.T) {
	longError := errors.New(strings.Repeat("<", 999))
	longOwner := core.Owner{Program: strings.Repeat("\u2028", 99), Host: strings.Repeat(`"`, 99), PID: math.MinInt32}
	storedHost := strings.Repeat("?", 64) // A host name is cut to 64 bytes, and its quotes are stored as question marks.
	inFleet(t, func(t *testing.T, f *fleet) {
		opts := &core.JobOptions{Owner: longOwner, MaxTime: time.Hour} // MaxTime adds a deadline to the record.
		expectHistoryKeepsTheNewest20(t, f, func(attempt int) string {
			schedule := dueEvery(time.Duration(attempt+1) * time.Second) // The record also notes a change of the schedule.
			job := core.NewJob(f.host("a"), "report", schedule, opts)
			_ = job.Force(t.Context(), func(context.Context) error { return longError })
			return storedHost
		})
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

// shutDownDuringTheRunOfOneOClock runs the loop of an hourly job on host a, and stops it at 01:05, in the middle of a run.
func shutDownDuringTheRunOfOneOClock(t *testing.T, f *fleet, opts core.JobOptions) {
	t.Helper()
	sleepUntil(t, "2000-01-01T00:30:00Z")
	stop := startLoop(t, f.hourlyJobOn("a", opts), workTenMinutes)
	sleepUntil(t, "2000-01-01T01:05:00Z")
	stop()
	f.expectNewEvents("started failed")
}

// A shutdown cuts the run of 01:00 short. A loop that begins in the same hour repeats that run, even with catching up turned off.
func TestRunThatAShutdownEndsIsTakenOverInItsHour(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		noCatchUp := core.JobOptions{CatchUp: -1}
		shutDownDuringTheRunOfOneOClock(t, f, noCatchUp)

		sleepUntil(t, "2000-01-01T01:06:00Z")
		stop := startLoop(t, f.hourlyJobOn("b", noCatchUp), succeed)
		defer stop()
		f.expectNewEvents("started succeeded") // for 01:00
		sleepUntil(t, "2000-01-01T02:06:00Z")
		f.expectNewEvents("started succeeded") // for 02:00
	})
}

// A shutdown cuts the run of 01:00 short, and no loop runs until 02:06. With catching up turned off, that loop first runs
// at 03:00. It then reports the run of 01:00 as given up, and that of 02:00 as missed.
func TestRunThatAShutdownEndsIsGivenUpAfterItsHour(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		noCatchUp := core.JobOptions{CatchUp: -1}
		shutDownDuringTheRunOfOneOClock(t, f, noCatchUp)

		sleepUntil(t, "2000-01-01T02:06:00Z")
		stop := startLoop(t, f.hourlyJobOn("b", noCatchUp), succeed)
		defer stop()
		sleepUntil(t, "2000-01-01T03:06:00Z")
		f.expectNewEvents("given_up missed started succeeded")
	})
}
