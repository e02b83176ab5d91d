package core_test

import (
	"context"
	"log"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

// defaultLogOfJobs runs a test with a provider that has no observer, and returns what was logged.
func defaultLogOfJobs(t *testing.T, test func(t *testing.T, f *fleet, unobserved *memory.Provider)) string {
	lines := make(lineWriter, 100)
	defer log.SetFlags(log.Flags())
	defer log.SetOutput(log.Writer()) // SetDefault redirects package log, and does not undo that.
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(slog.New(slog.NewTextHandler(lines, nil)))
	inFleet(t, func(t *testing.T, f *fleet) { test(t, f, open(t, &memory.Options{Server: f.server})) })
	var logged strings.Builder
	for len(lines) > 0 {
		logged.WriteString(<-lines)
	}
	return logged.String()
}

// Only a Loop logs "job is still running, and blocks later runs". Here Run takes ten times as long as
// the schedule's interval, and that warning does not appear.
func TestALongRunOutsideALoopIsNotLogged(t *testing.T) {
	logged := defaultLogOfJobs(t, func(t *testing.T, _ *fleet, p *memory.Provider) {
		expectNilError(t, core.NewJob(p, "report", dueEvery(time.Minute), nil).Run(t.Context(), workTenMinutes))
	})
	if strings.Contains(logged, "still running") {
		t.Errorf("the log is %q, want no warning of a long run", logged)
	}
}

// A run fails, and another host succeeds during the retry delay. Run then returns ErrDone, so the
// default log must have the failure, which nobody would see otherwise.
func TestAFailureIsLoggedIfAnotherHostMakesTheRetry(t *testing.T) {
	logged := defaultLogOfJobs(t, func(t *testing.T, f *fleet, p *memory.Provider) {
		var other sync.WaitGroup
		defer other.Wait()
		other.Go(func() {
			time.Sleep(time.Minute)
			expectNilError(t, f.dailyJobOn("b", core.JobOptions{}).Run(t.Context(), succeed))
		})
		job := core.NewJob(p, "report", core.Daily(time.UTC), &core.JobOptions{RetryDelay: time.Hour})
		expectError(t, job.Run(t.Context(), fail), core.ErrDone)
	})
	if !strings.Contains(logged, "disk full") { // the error of fail
		t.Errorf("the log is %q, want the failure", logged)
	}
}

// A refused login is logged. If the call's next try finds that another host has done the job meanwhile,
// the recovery is logged too, although this host never runs the function.
func TestAStartThatFindsItsSlotDoneLogsTheRecovery(t *testing.T) {
	logged := defaultLogOfJobs(t, func(t *testing.T, f *fleet, p *memory.Provider) {
		// The first acquire is refused, and host b does the job at that moment.
		b := &hookedBackend{LockProvider: p}
		b.beforeAcquires = append(b.beforeAcquires, func(ctx context.Context) error {
			expectNilError(t, f.dailyJobOn("b", core.JobOptions{}).Run(t.Context(), succeed))
			return refuseThePassword(ctx)
		})

		// A scheduler that has reached its backend before tries again after a refused login.
		var restarter core.Restarter
		restarter.MarkReached()
		ctx := restarter.Context(t.Context())
		expectError(t, core.NewJob(b, "report", core.Daily(time.UTC), nil).Run(ctx, panicIfCalled), core.ErrDone)
	})
	if !strings.Contains(logged, "the backend works again") {
		t.Errorf("the log is %q, want the recovery", logged)
	}
}

// On a slow backend, the recorded end of a run does not include the time of the writes that follow the function.
func TestTheEndOfARunIsWhenItsFunctionReturns(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		const messageTime = time.Second
		f.fault = delayEachMessage(messageTime)
		job := f.dailyJobOn("a", core.JobOptions{})
		var returned time.Time
		expectNilError(t, job.Run(t.Context(), func(context.Context) error {
			returned = time.Now()
			return nil
		}))
		if end := expectHistoryNewestFirst(t, job, "a succeeded")[0].End; end.Sub(returned).Abs() >= messageTime {
			t.Errorf("the end is %v, want %v", end, returned)
		}
	})
}

// After MaxTime the error of Run matches both ErrTimedOut and the function's own error.
func TestARunThatTimesOutKeepsItsOwnError(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		err := f.dailyJobOn("a", core.JobOptions{MaxTime: time.Minute}).Run(t.Context(), func(ctx context.Context) error {
			<-ctx.Done()
			return errWork
		})
		expectError(t, err, core.ErrTimedOut)
		expectError(t, err, errWork)
	})
}

// Two different commands share a job's name by mistake. The second finds the day done, and its error says by what.
func TestJobSaysThatAnotherCommandHasDoneItsSlot(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		expectNilError(t, f.dailyJobOn("a", core.JobOptions{Command: "backup"}).Run(t.Context(), succeed))
		err := f.dailyJobOn("b", core.JobOptions{Command: "vacuum"}).Run(t.Context(), panicIfCalled)
		expectError(t, err, core.ErrDone)
		expectError(t, err, core.ErrOtherCommand)
	})
}
