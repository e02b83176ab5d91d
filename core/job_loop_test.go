package core_test

import (
	"context"
	"errors"
	"io/fs"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

// hourly returns the job "report", which is due each hour, on a new host.
func (f *fleet) hourly(host string, opts core.JobOptions) *core.Job {
	return core.NewJob(f.host(host), "report", dueEvery(time.Hour), &opts)
}

// startLoop runs a loop until stop is called, and returns when the loop is waiting.
func startLoop(t *testing.T, job *core.Job, fn func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var loop sync.WaitGroup
	loop.Go(func() { expectError(t, job.Loop(ctx, fn), context.Canceled) })
	synctest.Wait()
	return func() {
		cancel()
		loop.Wait()
	}
}

func workTenMinutes(ctx context.Context) error {
	select {
	case <-time.After(10 * time.Minute):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func TestLoopListsANewJobAndWaits(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		time.Sleep(30 * time.Minute)
		defer startLoop(t, f.hourly("a", core.JobOptions{}), fail)()
		startLoop(t, f.hourly("b", core.JobOptions{}), fail)()
		all, err := core.ListJobs(t.Context(), f.host("monitor"))
		if len(all) != 1 || all[0].State != core.JobScheduled || !all[0].Healthy() || time.Until(all[0].NextDue) != 30*time.Minute {
			t.Fatalf("the jobs are %+v, %v", all, err)
		}
		time.Sleep(2 * time.Hour)
		f.expectEvents("started failed started failed")
	})
}

func TestLoopCatchesUpOnlyTheCurrentSlot(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		job := f.daily("a", core.JobOptions{})
		startLoop(t, job, succeed)() // The current period is due.
		time.Sleep(4*24*time.Hour + 2*time.Hour)
		startLoop(t, f.daily("b", core.JobOptions{CatchUp: time.Hour}), succeed)()
		expectProblem(t, job, "overdue")
		startLoop(t, f.daily("c", core.JobOptions{}), succeed)()
		f.expectEvents("started succeeded missed started succeeded")
		runs := expectHistory(t, job, "c succeeded", "a succeeded")
		if s := expectProblem(t, job, ""); runs[0].Missed != 3 || s.MissedRuns != 3 || s.Schedule != "every day (UTC)" {
			t.Errorf("the status is %+v, and the last run %+v", s, runs[0])
		}
	})
}

func TestLoopThatIsReplacedDuringItsRun(t *testing.T) {
	for drain, want := range map[bool][]string{false: {"new succeeded", "old failed"}, true: {"old succeeded"}} {
		inFleet(t, func(t *testing.T, f *fleet) {
			stop := startLoop(t, f.hourly("old", core.JobOptions{Drain: drain}), workTenMinutes)
			time.Sleep(67 * time.Minute)
			job := f.hourly("new", core.JobOptions{})
			defer startLoop(t, job, workTenMinutes)()
			stop()
			time.Sleep(30 * time.Minute)
			expectHistory(t, job, want...)
		})
	}
}

func TestLoopWhoseScheduleIsRolledBack(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		time.Sleep(10 * time.Minute)
		job := f.hourly("a", core.JobOptions{})
		changed := core.NewJob(f.host("b"), "report", dueEvery(20*time.Minute), nil)
		for _, deployed := range []*core.Job{job, changed, job} {
			startLoop(t, deployed, succeed)()
			expectProblem(t, job, "")
		}
		time.Sleep(10 * time.Minute)
		expectError(t, changed.Run(t.Context(), succeed), nil)
		expectProblem(t, job, "two schedules")
	})
}

func TestLoopsOfTwoSchedules(t *testing.T) {
	for overlap, problem := range map[time.Duration]string{35 * time.Minute: "", 48 * time.Hour: "two schedules"} {
		inFleet(t, func(t *testing.T, f *fleet) {
			stop := startLoop(t, core.NewJob(f.host("old"), "report", dueEvery(10*time.Minute), nil), succeed)
			time.Sleep(time.Hour + time.Minute)
			job := core.NewJob(f.host("new"), "report", dueEvery(24*time.Hour), nil)
			defer startLoop(t, job, succeed)()
			time.Sleep(overlap)
			expectProblem(t, job, problem)
			stop()
			for range 100 {
				time.Sleep(15 * time.Minute)
				expectProblem(t, job, "")
			}
		})
	}
}

func TestLoopDeployedDuringARunThatBothSchedulesHave(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		defer startLoop(t, core.NewJob(f.host("old"), "report", dueEvery(20*time.Minute), nil), workTenMinutes)()
		time.Sleep(2*time.Hour + time.Minute)
		job := f.hourly("new", core.JobOptions{})
		defer startLoop(t, job, succeed)()
		time.Sleep(35 * time.Minute)
		expectProblem(t, job, "")
	})
}

func TestOnlyANegativeCatchUpSkipsASlotDuringARun(t *testing.T) {
	for catchUp, want := range map[time.Duration][]string{-1: {"a succeeded"}, time.Second: {"a running", "a succeeded"}} {
		inFleet(t, func(t *testing.T, f *fleet) {
			job := core.NewJob(f.host("a"), "report", dueEvery(8*time.Minute), &core.JobOptions{CatchUp: catchUp})
			defer startLoop(t, job, workTenMinutes)()
			time.Sleep(20 * time.Minute)
			expectHistory(t, job, want...)
		})
	}
}

func TestLoopOutlastsItsBackend(t *testing.T) {
	for _, failure := range []error{errors.New("unreachable"), fs.ErrPermission, &core.BackendError{Class: core.Refused, Err: errors.New("disk full")}} {
		for from, want := range map[time.Duration][]string{55 * time.Minute: {"a succeeded"}, 65 * time.Minute: {"a succeeded", "a interrupted"}} {
			inFleet(t, func(t *testing.T, f *fleet) {
				begin := time.Now().Add(from)
				f.lease = time.Minute
				f.fault = func(context.Context, memory.Message) error {
					if since := time.Since(begin); since > 0 && since < 10*time.Minute {
						return failure
					}
					return nil
				}
				job := f.hourly("a", core.JobOptions{})
				defer startLoop(t, job, workTenMinutes)()
				time.Sleep(110 * time.Minute)
				expectHistory(t, job, want...)
			})
		}
	}
}

func TestLoopEnds(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		ctx, p := t.Context(), f.host("a")
		expectError(t, core.NewJob(p, "report", nil, nil).Loop(ctx, nil), core.ErrInvalid)
		expectError(t, core.NewJob(p, "", core.Daily(nil), nil).Loop(ctx, nil), core.ErrInvalid)
		expectError(t, core.NewJob(p, "once", dueTimes{time.Now().Add(time.Hour)}, nil).Loop(ctx, succeed), nil)
		f.expectEvents("started succeeded")
		time.AfterFunc(time.Minute, func() { p.Close() })
		expectError(t, core.NewJob(p, "report", dueEvery(time.Hour), nil).Loop(ctx, nil), core.ErrClosed)
		f.fault = func(context.Context, memory.Message) error { return fs.ErrPermission }
		expectError(t, f.hourly("b", core.JobOptions{}).Loop(ctx, nil), fs.ErrPermission)
	})
}

// A suspended machine looks like a step forward: the wall clock has moved, and timers have not.
func TestLoopFollowsTheWallClock(t *testing.T) {
	for _, test := range []struct {
		step, catchUp time.Duration
		want          string
	}{
		{3 * time.Hour, 0, "01:00 04:11 05:00 06:00"},
		{3 * time.Hour, time.Minute, "01:00 05:00 06:00"},
		{-30 * time.Minute, 0, "01:00 02:00"},
	} {
		inFleet(t, func(t *testing.T, f *fleet) {
			stepAt := time.Now().Add(70 * time.Minute)
			now := func() time.Time {
				if time.Now().After(stepAt) {
					return time.Now().Add(test.step)
				}
				return time.Now()
			}
			var starts []string
			stop := startLoop(t, f.hourly("a", core.JobOptions{Now: now, CatchUp: test.catchUp}), func(context.Context) error {
				starts = append(starts, now().UTC().Format("15:04"))
				return nil
			})
			time.Sleep(190 * time.Minute)
			if stop(); strings.Join(starts, " ") != test.want {
				t.Errorf("%+v: the runs were at %v", test, starts)
			}
		})
	}
}

func TestLoopsThatAreIdleSendNothing(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		var messages atomic.Int64
		f.lease = 15 * time.Second
		f.fault = func(context.Context, memory.Message) error {
			messages.Add(1)
			return nil
		}
		p := f.host("a")
		for i := range 1000 {
			defer startLoop(t, core.NewJob(p, strconv.Itoa(i), dueEvery(time.Hour), nil), nil)()
		}
		messages.Store(0)
		time.Sleep(5 * time.Minute)
		if a, _ := core.ActivityOf(p); messages.Load() > 0 || len(a.Holds)+len(a.Waits) > 0 {
			t.Errorf("%d messages; the provider has %+v", messages.Load(), a)
		}
	})
}

func TestLoopSkipsPausedSlots(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		ctx, job := t.Context(), f.hourly("a", core.JobOptions{})
		defer startLoop(t, job, succeed)()
		expectError(t, job.Pause(ctx, time.Now()), core.ErrInvalid)
		expectError(t, job.Pause(ctx, time.Now().Add(150*time.Minute)), nil)
		for minute := 10; minute < 180; minute += 10 {
			time.Sleep(10 * time.Minute)
			if s := expectProblem(t, job, ""); s.PausedUntil.IsZero() != (minute >= 150) {
				t.Errorf("after %d minutes: %+v", minute, s)
			}
		}
		startLoop(t, f.hourly("b", core.JobOptions{}), succeed)()
		time.Sleep(20 * time.Minute)
		expectError(t, f.expectEvents(strings.Repeat("skipped ", 2) + "started succeeded")[0].Err, core.ErrPaused)
	})
}

func TestJobWaitsForItsDueTime(t *testing.T) {
	for wait, minute := range map[time.Duration]int{0: 0, time.Hour: 0, time.Minute: 56, -1: 56} {
		inFleet(t, func(t *testing.T, f *fleet) {
			time.Sleep(56 * time.Minute)
			job := f.hourly("a", core.JobOptions{Wait: wait})
			expectError(t, job.Run(t.Context(), succeed), nil)
			if run := expectHistory(t, job, "a succeeded")[0]; run.Start.UTC().Minute() != minute {
				t.Errorf("with Wait %v the run starts at %v", wait, run.Start)
			}
		})
	}
}

// The clock skips this midnight, so the slot of the day is an hour before the day begins.
func TestLoopIsNotLateForASkippedMidnight(t *testing.T) {
	santiago, _ := time.LoadLocation("America/Santiago")
	inFleet(t, func(t *testing.T, f *fleet) {
		sleepUntil(t, "2026-09-05T23:00:00-04:00")
		defer startLoop(t, core.NewJob(f.host("a"), "report", core.Daily(santiago), &core.JobOptions{CatchUp: time.Minute}), succeed)()
		time.Sleep(2 * time.Hour)
		f.expectEvents("started succeeded")
	})
}

// The run of 02:00 has failed, and both schedules have that slot.
func TestLoopWhoseScheduleChangesAfterAFailure(t *testing.T) {
	for after, attempts := range map[time.Duration]int{time.Minute: 1, 70 * time.Minute: 0} {
		inFleet(t, func(t *testing.T, f *fleet) {
			time.Sleep(2 * time.Hour)
			_ = f.hourly("a", core.JobOptions{}).Run(t.Context(), fail)
			time.Sleep(after)
			job := core.NewJob(f.host("b"), "report", dueEvery(2*time.Hour), &core.JobOptions{Attempts: attempts})
			defer startLoop(t, job, succeed)()
			time.Sleep(90*time.Minute - after)
			expectHistory(t, job, "a failed")
			if s := expectProblem(t, job, "failed"); s.Overdue {
				t.Errorf("the status waits for the former schedule: %+v", s)
			}
		})
	}
}

func TestLoopOutlastsAForeignValue(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		p := f.host("other")
		store(t, p, "report", "progress")
		defer startLoop(t, f.hourly("a", core.JobOptions{}), succeed)()
		if list, err := core.ListJobs(t.Context(), p); len(list) != 1 || list[0].State != core.JobBlocked {
			t.Errorf("the jobs are %+v, %v", list, err)
		}
		store(t, p, "report", "")
		time.Sleep(90 * time.Minute)
		expectError(t, f.expectEvents("skipped started succeeded")[0].Err, core.ErrInvalid)
	})
}

// A thousand first runs that each search their history exceed the limit of holds on PostgreSQL.
func TestLoopsFirstRunCostsNoMoreThanItsSecond(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		var messages atomic.Int64
		f.fault = func(context.Context, memory.Message) error {
			messages.Add(1)
			return nil
		}
		time.Sleep(time.Minute)
		defer startLoop(t, f.hourly("a", core.JobOptions{}), succeed)()
		messages.Store(0)
		time.Sleep(time.Hour)
		first := messages.Swap(0)
		time.Sleep(time.Hour)
		if second := messages.Load(); first > second {
			t.Errorf("the first run takes %d messages, and the second %d", first, second)
		}
	})
}

func TestNoRetryRepeatsOnlyWhatWasCutShort(t *testing.T) {
	failLater := func(err error) func(context.Context) error {
		return func(ctx context.Context) error { return errors.Join(workTenMinutes(ctx), err) }
	}
	for name, test := range map[string]struct {
		opts core.JobOptions
		fn   func(context.Context) error
		want error // of the next host
	}{
		"a failure":                {fn: fail, want: core.ErrNoAttemptsLeft},
		"a timeout":                {opts: core.JobOptions{MaxTime: time.Second}, fn: workTenMinutes, want: core.ErrNoAttemptsLeft},
		"a shutdown":               {fn: workTenMinutes},
		"a failure while draining": {opts: core.JobOptions{Drain: true}, fn: failLater(errMail), want: core.ErrNoAttemptsLeft},
		"a signal while draining":  {opts: core.JobOptions{Drain: true}, fn: failLater(core.ErrInterrupted)},
	} {
		t.Run(name, func(t *testing.T) {
			inFleet(t, func(t *testing.T, f *fleet) {
				test.opts.NoRetry = true
				stop := startLoop(t, f.daily("a", test.opts), test.fn)
				time.Sleep(time.Minute)
				stop()
				expectError(t, f.daily("b", test.opts).Run(t.Context(), succeed), test.want)
			})
		})
	}
}

func TestRetiredJobBeginsAnew(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		job := f.hourly("a", core.JobOptions{})
		expectError(t, job.Retire(t.Context()), nil)
		expectProblem(t, job, "never run")
		expectError(t, job.Run(t.Context(), succeed), nil)
		expectError(t, job.Retire(t.Context()), nil)
		time.Sleep(210 * time.Minute)
		expectProblem(t, job, "")
		startLoop(t, job, succeed)()
		f.expectEvents("started succeeded")
		time.Sleep(time.Hour)
		if s := expectProblem(t, job, "overdue"); s.MissedRuns != 0 {
			t.Errorf("the status is %+v", s)
		}
	})
}

func TestNewJobCountsFromSince(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		began := time.Now()
		time.Sleep(61 * time.Minute)
		startLoop(t, f.hourly("late", core.JobOptions{}), succeed)()
		startLoop(t, f.hourly("early", core.JobOptions{Since: began}), succeed)()
		expectHistory(t, f.hourly("monitor", core.JobOptions{}), "early succeeded")

		time.Sleep(time.Hour) // CatchUp still counts up to the present.
		began = time.Now()
		time.Sleep(3 * time.Minute)
		startLoop(t, f.hourly("too late", core.JobOptions{Since: began, CatchUp: 2 * time.Minute}), succeed)()
		f.expectEvents("started succeeded")
	})
}

func TestAnotherEnvironmentIsReportedButHealthy(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		expectError(t, f.daily("a", core.JobOptions{Environment: "staging"}).Run(t.Context(), succeed), nil)
		for environment, differs := range map[string]bool{"staging": false, "": false, "production": true} {
			job := f.daily("b", core.JobOptions{Environment: environment})
			if err := job.Run(t.Context(), succeed); !errors.Is(err, core.ErrDone) || errors.Is(err, core.ErrOtherEnvironment) != differs {
				t.Errorf("in %q, Run returned %v", environment, err)
			}
			expectProblem(t, job, "")
		}
	})
}
