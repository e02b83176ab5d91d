package core_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
)

// The status of a job whose first run has failed has the first line of the error, and nothing is done.
func TestJobRecordsAFailure(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		job := f.hourlyJobOn("a", core.JobOptions{})
		expectState(t, job, core.JobNeverRun)
		_ = job.Run(t.Context(), func(context.Context) error { return errors.New("disk full\nsecond line") })
		if s := expectState(t, job, core.JobFailed); s.LastRun.Error != "disk full" || s.Healthy() || !s.Done.IsZero() {
			t.Errorf("the status is %+v, %+v; want unhealthy by a full disk, and nothing done", s, s.LastRun)
		}
	})
}

// The second attempt for midnight succeeds. The status shows it as running, and then has its number, owner and times.
func TestJobRecordsItsRuns(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		const runTime = time.Minute
		start := time.Now() // midnight
		owner := core.Owner{Host: "web-1", PID: 7}
		job := f.hourlyJobOn("a", core.JobOptions{Owner: owner})
		_ = job.Run(t.Context(), fail)
		expectNilError(t, job.Run(t.Context(), func(context.Context) error {
			time.Sleep(runTime)
			expectState(t, job, core.JobRunning)
			return nil
		}))

		s := expectState(t, job, core.JobSucceeded)
		run := s.LastRun
		if !run.Slot.Equal(start) || run.Attempt != 2 || run.Owner != owner || run.End.Sub(run.Start) != runTime {
			t.Errorf("the run is %+v, want attempt 2 for %v by %v, which took %v", run, start, owner, runTime)
		}
		if !s.LastSuccess.Equal(run.End) {
			t.Errorf("the last success is %v, want %v", s.LastSuccess, run.End)
		}
	})
}

// Nobody starts an hourly job after its run of midnight. It becomes overdue and unhealthy five minutes after 01:00,
// which is the default of JobOptions.Grace.
func TestJobBecomesOverdueAfterItsGrace(t *testing.T) {
	for now, overdue := range map[string]bool{"2000-01-01T01:04:00Z": false, "2000-01-01T01:06:00Z": true, "2000-01-01T02:01:00Z": true} {
		inFleet(t, func(t *testing.T, f *fleet) {
			job := f.hourlyJobOn("a", core.JobOptions{})
			expectNilError(t, job.Run(t.Context(), succeed))
			sleepUntil(t, now)
			if s := expectState(t, job, core.JobSucceeded); s.Overdue != overdue || s.Healthy() == overdue {
				t.Errorf("at %s the status is %+v; want overdue and unhealthy: %v", now, s, overdue)
			}
		})
	}
}

// A failure keeps the time of the last success, even if its error is too large for the record of a run.
func TestHugeErrorKeepsTheLastSuccess(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		job := f.hourlyJobOn("a", core.JobOptions{})
		expectNilError(t, job.Run(t.Context(), workTenMinutes))
		succeeded := time.Now()

		time.Sleep(2 * time.Hour)
		huge := errors.New(strings.Repeat("<\xff", 1000)) // JSON needs six bytes for each of these.
		_ = job.Run(t.Context(), func(context.Context) error { return huge })
		if got := expectState(t, job, core.JobFailed).LastSuccess; !got.Equal(succeeded) {
			t.Errorf("the last success is %v, want %v", got, succeeded)
		}
	})
}
