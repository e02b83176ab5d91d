package core_test

import (
	"context"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
)

// leaveInterrupted leaves a run without an end, as in a backup that was made while the job ran.
func leaveInterrupted(t *testing.T, job *core.Job) {
	crashDuringRun(t, job)
	expectProblem(t, job, "interrupted")
}

// forEachInterruptedHourlyJob runs test at 20 minutes past an hour, with an hourly job whose run of midnight was
// interrupted. It covers both kinds of schedule, in the hour of that run and three hours later.
func forEachInterruptedHourlyJob(t *testing.T, opts core.JobOptions, test func(*testing.T, *fleet, *core.Job)) {
	for name, schedule := range map[string]core.Schedule{"due times": dueEvery(time.Hour), "periods": core.Every(time.Hour, nil)} {
		for _, age := range []time.Duration{20 * time.Minute, 3*time.Hour + 20*time.Minute} {
			t.Run(name+" after "+age.String(), func(t *testing.T) {
				inFleet(t, func(t *testing.T, f *fleet) {
					job := core.NewJob(f.host("a"), "report", schedule, &opts)
					leaveInterrupted(t, job)
					time.Sleep(age)
					test(t, f, job)
				})
			})
		}
	}
}

// An operator skips an interrupted run, as after restoring a backup. The job is then healthy, and nothing runs
// until the next full hour. The interrupted run still counts as failed.
func TestSkippedJobWaitsForItsNextDueTime(t *testing.T) {
	const grace = time.Minute
	forEachInterruptedHourlyJob(t, core.JobOptions{Grace: grace}, func(t *testing.T, f *fleet, job *core.Job) {
		for range 2 { // Skip may be repeated, and needs no schedule.
			expectNilError(t, core.NewJob(f.host("operator"), "report", nil, nil).Skip(t.Context()))
			expectHealthy(t, job)
			startAndStopLoop(t, job, panicIfCalled)
		}
		expectError(t, job.Run(t.Context(), panicIfCalled), core.ErrDone)

		s := expectHealthy(t, job)
		if s.State != core.JobSkipped || s.FailedRuns != 1 {
			t.Errorf("the status is %+v, want skipped, with one failed run", s)
		}
		nextHour := time.Now().Truncate(time.Hour).Add(time.Hour)
		if !s.NextDue.Equal(nextHour) || !s.OverdueAt.Equal(nextHour.Add(grace)) {
			t.Errorf("the job is due at %v and overdue at %v, want %v and %v later", s.NextDue, s.OverdueAt, nextHour, grace)
		}
	})
}

// After an operator has skipped an interrupted run, the next hour runs as usual, and no hour counts as missed.
func TestSkippedJobRunsAgainAtItsNextDueTime(t *testing.T) {
	const grace = time.Minute
	forEachInterruptedHourlyJob(t, core.JobOptions{Grace: grace}, func(t *testing.T, f *fleet, job *core.Job) {
		expectNilError(t, core.NewJob(f.host("operator"), "report", nil, nil).Skip(t.Context()))
		defer startLoop(t, job, succeed)()
		nextHour := time.Now().Truncate(time.Hour).Add(time.Hour)
		time.Sleep(time.Until(nextHour) + grace)

		expectHistoryNewestFirst(t, job, "a succeeded", "a interrupted")
		if s := expectHealthy(t, job); s.State != core.JobSucceeded || s.FailedRuns != 1 || s.MissedRuns != 0 {
			t.Errorf("the status is %+v, want succeeded, with one failed run and no missed one", s)
		}
	})
}

// A job has had the only run of its schedule. After Skip it is healthy, whether that run has failed or succeeded.
func TestSkippedJobThatIsNeverDueAgainIsHealthy(t *testing.T) {
	for _, lastRun := range []func(context.Context) error{fail, succeed} {
		inFleet(t, func(t *testing.T, f *fleet) {
			job := core.NewJob(f.host("a"), "last", dueTimes{time.Now()}, nil)
			_ = job.Run(t.Context(), lastRun)
			time.Sleep(time.Hour)
			expectNilError(t, job.Skip(t.Context()))
			expectHealthy(t, job)
		})
	}
}

// Skip needs the job's lock, so during a run it fails if it may not wait, and otherwise waits.
// If that run succeeds, Skip changes nothing.
func TestSkipWaitsForARunAndKeepsItsSuccess(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		job := f.dailyJobOn("a", core.JobOptions{})
		defer startLoop(t, job, workTenMinutes)()
		time.Sleep(time.Minute)
		expectError(t, f.dailyJobOn("b", core.JobOptions{Wait: tryLockOnce}).Skip(t.Context()), core.ErrNotAcquired)
		expectNilError(t, f.dailyJobOn("c", core.JobOptions{}).Skip(t.Context()))
		if s := expectHealthy(t, job); s.State != core.JobSucceeded || s.LastRun == nil {
			t.Errorf("the status is %+v, want succeeded, with its last run", s)
		}
	})
}

// A loop usually repeats an interrupted run, but not one from before Retire. The first loop makes the job active
// again, and still neither that loop nor a later one repeats the old run.
func TestRetiredRunIsNotTakenOver(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		job := f.hourlyJobOn("a", core.JobOptions{})
		leaveInterrupted(t, job)
		expectNilError(t, job.Retire(t.Context()))
		const laterLoops = 2
		for range 1 + laterLoops {
			startAndStopLoop(t, job, panicIfCalled)
		}
		expectHistoryNewestFirst(t, job, "a interrupted")
	})
}

// A job was retired after an interrupted run, and is active again. The next interrupted run is repeated as usual.
func TestRunAfterARetirementIsTakenOver(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		job := f.hourlyJobOn("a", core.JobOptions{})
		leaveInterrupted(t, job)
		expectNilError(t, job.Retire(t.Context()))
		startAndStopLoop(t, job, panicIfCalled) // This makes the job active again.

		time.Sleep(time.Hour)
		leaveInterrupted(t, job)
		startAndStopLoop(t, job, succeed)
		expectHistoryNewestFirst(t, job, "a succeeded", "a interrupted", "a interrupted")
	})
}

// An hourly job is retired after its run of midnight, and is then not overdue. A loop at 03:30 ends the retirement, but
// catches nothing up, and the hours in between do not count as missed.
func TestRetiredJobBeginsAnew(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		job := f.hourlyJobOn("a", core.JobOptions{})
		expectNilError(t, job.Run(t.Context(), succeed))
		expectNilError(t, job.Retire(t.Context()))
		sleepUntil(t, "2000-01-01T03:30:00Z")
		expectHealthy(t, job)

		startAndStopLoop(t, job, panicIfCalled)
		f.expectNewEvents("started succeeded") // only the run of midnight

		// The job is active again, so it is overdue when nobody makes the run of 04:00.
		sleepUntil(t, "2000-01-01T04:30:00Z")
		if s := expectProblem(t, job, "overdue"); s.MissedRuns != 0 {
			t.Errorf("the status counts %d missed runs, want none", s.MissedRuns)
		}
	})
}

// Retire of a job that the backend does not know succeeds, and changes nothing.
func TestRetiringAnUnknownJobDoesNothing(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		job := f.hourlyJobOn("a", core.JobOptions{})
		expectNilError(t, job.Retire(t.Context()))
		expectProblem(t, job, "never run")
		expectNilError(t, job.Run(t.Context(), succeed))
	})
}
