package core_test

import (
	"context"
	"io/fs"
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

func TestALongRunOutsideALoopIsNotLogged(t *testing.T) {
	logged := defaultLogOfJobs(t, func(t *testing.T, _ *fleet, p *memory.Provider) {
		expectError(t, core.NewJob(p, "report", dueEvery(time.Minute), nil).Run(t.Context(), workTenMinutes), nil)
	})
	if strings.Contains(logged, "still running") {
		t.Errorf("the log is %q", logged)
	}
}

func TestAFailureIsLoggedIfAnotherHostMakesTheRetry(t *testing.T) {
	logged := defaultLogOfJobs(t, func(t *testing.T, f *fleet, p *memory.Provider) {
		var other sync.WaitGroup
		defer other.Wait()
		other.Go(func() {
			time.Sleep(time.Minute)
			expectError(t, f.daily("b", core.JobOptions{}).Run(t.Context(), succeed), nil)
		})
		job := core.NewJob(p, "report", core.Daily(nil), &core.JobOptions{RetryDelay: time.Hour})
		expectError(t, job.Run(t.Context(), fail), core.ErrDone)
	})
	if !strings.Contains(logged, "disk full") {
		t.Errorf("the log is %q", logged)
	}
}

func TestAStartThatFindsItsSlotDoneLogsTheRecovery(t *testing.T) {
	logged := defaultLogOfJobs(t, func(t *testing.T, f *fleet, p *memory.Provider) {
		b := &steeredBackend{LockProvider: p}
		b.acquires = append(b.acquires, func(ctx context.Context) error {
			expectError(t, f.daily("b", core.JobOptions{}).Run(t.Context(), succeed), nil)
			return refuseThePassword(ctx)
		})
		var restarter core.Restarter
		restarter.MarkReached()
		expectError(t, core.NewJob(b, "report", core.Daily(nil), nil).Run(restarter.Context(t.Context()), nil), core.ErrDone)
	})
	if !strings.Contains(logged, "works again") {
		t.Errorf("the log is %q", logged)
	}
}

func TestTheEndOfARunIsWhenItsFunctionReturns(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		f.fault = delayEachMessage(time.Second)
		job := f.daily("a", core.JobOptions{})
		var returned time.Time
		expectError(t, job.Run(t.Context(), func(context.Context) error {
			returned = time.Now()
			return nil
		}), nil)
		if end := expectHistory(t, job, "a succeeded")[0].End; end.Sub(returned).Abs() >= time.Second {
			t.Errorf("the end is %v, want %v", end, returned)
		}
	})
}

func TestARunThatTimesOutKeepsItsOwnError(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		err := f.daily("a", core.JobOptions{MaxTime: time.Minute}).Run(t.Context(), func(ctx context.Context) error {
			<-ctx.Done()
			return fs.ErrExist
		})
		expectError(t, err, core.ErrTimedOut)
		expectError(t, err, fs.ErrExist)
	})
}

func TestJobSaysThatAnotherCommandHasDoneItsSlot(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		expectError(t, f.daily("a", core.JobOptions{Command: "backup"}).Run(t.Context(), succeed), nil)
		err := f.daily("b", core.JobOptions{Command: "vacuum"}).Run(t.Context(), nil)
		expectError(t, err, core.ErrDone)
		expectError(t, err, core.ErrOtherCommand)
	})
}
