package core_test

import (
	"context"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
)

// leaveInterrupted leaves the record that a backup has of the job that made it.
func leaveInterrupted(t *testing.T, job *core.Job) {
	var run sync.WaitGroup
	run.Go(func() {
		_ = job.Run(t.Context(), func(context.Context) error {
			runtime.Goexit()
			return nil
		})
	})
	run.Wait()
	expectProblem(t, job, "interrupted")
}

func TestSkippedJobWaitsForItsNextDueTime(t *testing.T) {
	for name, schedule := range map[string]core.Schedule{"due times": dueEvery(time.Hour), "periods": core.Every(time.Hour, nil)} {
		for _, age := range []time.Duration{20 * time.Minute, 200 * time.Minute} {
			t.Run(name+" after "+age.String(), func(t *testing.T) {
				inFleet(t, func(t *testing.T, f *fleet) {
					job := core.NewJob(f.host("a"), "report", schedule, &core.JobOptions{Grace: time.Minute})
					leaveInterrupted(t, job)
					time.Sleep(age)
					for range 2 {
						expectError(t, core.NewJob(f.host("operator"), "report", nil, nil).Skip(t.Context()), nil)
						expectProblem(t, job, "")
						startLoop(t, job, fail)()
					}
					expectError(t, job.Run(t.Context(), fail), core.ErrDone)
					s := expectProblem(t, job, "")
					if s.State != core.JobSkipped || s.FailedRuns != 1 || time.Until(s.NextDue) != 40*time.Minute || time.Until(s.OverdueAt) != 41*time.Minute {
						t.Errorf("the status is %+v", s)
					}
					defer startLoop(t, job, succeed)()
					time.Sleep(41 * time.Minute)
					expectHistory(t, job, "a succeeded", "a interrupted")
					if s := expectProblem(t, job, ""); s.State != core.JobSucceeded || s.FailedRuns != 1 || s.MissedRuns != 0 {
						t.Errorf("after the next run, the status is %+v", s)
					}
				})
			})
		}
	}
}

func TestSkippedJobThatIsNeverDueAgainIsHealthy(t *testing.T) {
	for _, lastRun := range []func(context.Context) error{fail, succeed} {
		inFleet(t, func(t *testing.T, f *fleet) {
			job := core.NewJob(f.host("a"), "last", twoTicks{time.Now()}, nil)
			_ = job.Run(t.Context(), lastRun)
			time.Sleep(time.Hour)
			expectError(t, job.Skip(t.Context()), nil)
			expectProblem(t, job, "")
		})
	}
}

func TestSkipWaitsForARunAndKeepsItsSuccess(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		job := f.daily("a", core.JobOptions{})
		defer startLoop(t, job, workTenMinutes)()
		time.Sleep(time.Minute)
		expectError(t, f.daily("b", core.JobOptions{Wait: -1}).Skip(t.Context()), core.ErrNotAcquired)
		expectError(t, f.daily("c", core.JobOptions{}).Skip(t.Context()), nil)
		if s := expectProblem(t, job, ""); s.State != core.JobSucceeded || s.LastRun == nil {
			t.Errorf("the status is %+v", s)
		}
	})
}

func TestRetiredRunIsNotTakenOver(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		job := f.hourly("a", core.JobOptions{})
		leaveInterrupted(t, job)
		expectError(t, job.Retire(t.Context()), nil)
		for range 3 { // The first loop ends the retirement.
			startLoop(t, job, succeed)()
		}
		expectHistory(t, job, "a interrupted")

		time.Sleep(time.Hour)
		leaveInterrupted(t, job)
		startLoop(t, job, succeed)()
		expectHistory(t, job, "a succeeded", "a interrupted", "a interrupted")
	})
}
