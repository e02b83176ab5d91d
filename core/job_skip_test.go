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

// A restored backup shows the hourly run of midnight as interrupted. After Skip the job is healthy, and nothing runs
// until the next full hour. The interrupted run still counts as failed, and no hour counts as missed.
func TestSkippedJobWaitsForItsNextDueTime(t *testing.T) {
	const (
		pastTheHour = 20 * time.Minute
		untilDue    = time.Hour - pastTheHour
		grace       = time.Minute
	)
	for name, schedule := range map[string]core.Schedule{"due times": dueEvery(time.Hour), "periods": core.Every(time.Hour, nil)} {
		// The backup is restored in the hour of the run, or three hours later.
		for _, age := range []time.Duration{pastTheHour, 3*time.Hour + pastTheHour} {
			t.Run(name+" after "+age.String(), func(t *testing.T) {
				inFleet(t, func(t *testing.T, f *fleet) {
					job := core.NewJob(f.host("a"), "report", schedule, &core.JobOptions{Grace: grace})
					leaveInterrupted(t, job)
					time.Sleep(age)

					// Skip needs no schedule, and may be repeated. Neither a loop nor Run calls the function afterwards.
					for range 2 {
						expectNilError(t, core.NewJob(f.host("operator"), "report", nil, nil).Skip(t.Context()))
						expectHealthy(t, job)
						startAndStopLoop(t, job, panicIfCalled)
					}
					expectError(t, job.Run(t.Context(), panicIfCalled), core.ErrDone)
					s := expectHealthy(t, job)
					if s.State != core.JobSkipped || s.FailedRuns != 1 {
						t.Errorf("the status is %+v, want skipped, with one failed run", s)
					}
					if due, overdue := time.Until(s.NextDue), time.Until(s.OverdueAt); due != untilDue || overdue != untilDue+grace {
						t.Errorf("the job is due in %v and overdue in %v, want %v and %v", due, overdue, untilDue, untilDue+grace)
					}

					// The next hour runs as usual.
					defer startLoop(t, job, succeed)()
					time.Sleep(untilDue + grace)
					expectHistoryNewestFirst(t, job, "a succeeded", "a interrupted")
					if s := expectHealthy(t, job); s.State != core.JobSucceeded || s.FailedRuns != 1 || s.MissedRuns != 0 {
						t.Errorf("the status is %+v, want succeeded, with one failed run and no missed one", s)
					}
				})
			})
		}
	}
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

// A loop usually repeats an interrupted run, but not one from before Retire. Any start of a loop makes the job active
// again, and still neither that loop nor a later one repeats the old run.
func TestRetiredRunIsNotTakenOver(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		job := f.hourlyJobOn("a", core.JobOptions{})
		leaveInterrupted(t, job)
		expectNilError(t, job.Retire(t.Context()))
		for range 3 {
			startAndStopLoop(t, job, succeed)
		}
		expectHistoryNewestFirst(t, job, "a interrupted") // only the old run, of host a

		// A run that is interrupted after the retirement is repeated as usual.
		time.Sleep(time.Hour)
		leaveInterrupted(t, job)
		startAndStopLoop(t, job, succeed)
		expectHistoryNewestFirst(t, job, "a succeeded", "a interrupted", "a interrupted")
	})
}
