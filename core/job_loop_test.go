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

// hourlyJobOn returns the job "report", which is due at each full hour, on a new host.
func (f *fleet) hourlyJobOn(host string, opts core.JobOptions) *core.Job {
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

// startAndStopLoop lets a loop do what is due when it begins, and stops it.
func startAndStopLoop(t *testing.T, job *core.Job, fn func(context.Context) error) {
	stop := startLoop(t, job, fn)
	stop()
}

// workTenMinutes succeeds after ten minutes, or fails when ctx ends.
func workTenMinutes(ctx context.Context) error {
	select {
	case <-time.After(10 * time.Minute):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Loops that begin between two due times list a new job once, as scheduled, and first run it at the next due time.
func TestLoopListsANewJobAndWaits(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		sleepUntil(t, "2000-01-01T00:30:00Z")
		defer startLoop(t, f.hourlyJobOn("a", core.JobOptions{}), fail)()
		startAndStopLoop(t, f.hourlyJobOn("b", core.JobOptions{}), fail)
		all, err := core.ListJobs(t.Context(), f.host("monitor"))
		if len(all) != 1 {
			t.Fatalf("the jobs are %+v, %v; want one", all, err)
		}
		if s := all[0]; s.State != core.JobScheduled || !s.Healthy() || time.Until(s.NextDue) != 30*time.Minute {
			t.Fatalf("the status is %+v, want healthy, and scheduled for 01:00", s)
		}

		time.Sleep(2 * time.Hour)
		f.expectNewEvents("started failed started failed") // at 01:00 and 02:00; without RetryDelay a failure is not repeated
	})
}

// After days without any host, a loop runs a daily job only for today, and counts the days in between as missed.
func TestLoopCatchesUpOnlyTheCurrentSlot(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		job := f.dailyJobOn("a", core.JobOptions{})
		startAndStopLoop(t, job, succeed) // This runs the job for 1 January.
		f.expectNewEvents("started succeeded")

		sleepUntil(t, "2000-01-05T02:00:00Z")
		const missedDays = 3 // 2, 3 and 4 January
		startAndStopLoop(t, f.dailyJobOn("b", core.JobOptions{}), succeed)
		f.expectNewEvents("missed started succeeded")
		last := expectHistoryNewestFirst(t, job, "b succeeded", "a succeeded")[0]
		s := expectHealthy(t, job)
		if last.Missed != missedDays || s.MissedRuns != missedDays {
			t.Errorf("the last run counts %d missed runs, and the status %d; want %d", last.Missed, s.MissedRuns, missedDays)
		}
		if want := "every day (UTC)"; s.Schedule != want {
			t.Errorf("the schedule is %q, want %q", s.Schedule, want)
		}
	})
}

// After days without any host, a loop begins two hours after midnight, but its CatchUp allows only one. The daily job
// stays overdue, until a loop without that limit runs it.
func TestLoopThatIsTooLateLeavesTheJobOverdue(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		job := f.dailyJobOn("a", core.JobOptions{})
		startAndStopLoop(t, job, succeed) // This runs the job for 1 January.
		f.expectNewEvents("started succeeded")

		sleepUntil(t, "2000-01-05T02:00:00Z")
		startAndStopLoop(t, f.dailyJobOn("b", core.JobOptions{CatchUp: time.Hour}), panicIfCalled)
		expectProblem(t, job, "overdue")

		startAndStopLoop(t, f.dailyJobOn("c", core.JobOptions{}), succeed)
		f.expectNewEvents("missed started succeeded")
		const missedDays = 3 // 2, 3 and 4 January
		if s := expectHealthy(t, job); s.MissedRuns != missedDays {
			t.Errorf("the status counts %d missed runs, want %d", s.MissedRuns, missedDays)
		}
	})
}

// A deployment stops the old process during the run of 01:00. The new process repeats that run,
// unless Drain lets the old one finish it.
func TestLoopThatIsReplacedDuringItsRun(t *testing.T) {
	for drain, want := range map[bool][]string{
		false: {"new succeeded", "old failed"},
		true:  {"old succeeded"},
	} {
		inFleet(t, func(t *testing.T, f *fleet) {
			stopOld := startLoop(t, f.hourlyJobOn("old", core.JobOptions{Drain: drain}), workTenMinutes)
			sleepUntil(t, "2000-01-01T01:07:00Z")
			job := f.hourlyJobOn("new", core.JobOptions{})
			defer startLoop(t, job, workTenMinutes)()
			stopOld()
			time.Sleep(30 * time.Minute) // enough for a run, and before the next one
			expectHistoryNewestFirst(t, job, want...)
		})
	}
}

// A deployment changes the schedule, and is rolled back. The job stays healthy. Only a later start by the
// withdrawn schedule shows that two are in use.
func TestLoopWhoseScheduleIsRolledBack(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		sleepUntil(t, "2000-01-01T00:10:00Z") // Neither schedule is due.
		job := f.hourlyJobOn("a", core.JobOptions{})
		changed := core.NewJob(f.host("b"), "report", dueEvery(20*time.Minute), nil)
		for _, deployed := range []*core.Job{job, changed, job} {
			startAndStopLoop(t, deployed, succeed)
			expectHealthy(t, job)
		}

		sleepUntil(t, "2000-01-01T00:20:00Z")
		expectNilError(t, changed.Run(t.Context(), succeed))
		expectProblem(t, job, "two schedules")
	})
}

// A deployment changes a job from every ten minutes to daily. Old and new processes may overlap for up to an hour;
// a longer overlap is a problem. Once the old process is gone, the job is healthy, and never overdue by the old schedule.
func TestLoopsOfTwoSchedules(t *testing.T) {
	const healthy = "" // no problem
	for _, test := range []struct {
		overlap     time.Duration
		wantProblem string
	}{
		{overlap: 35 * time.Minute, wantProblem: healthy}, // less than the hour
		{overlap: 48 * time.Hour, wantProblem: "two schedules"},
	} {
		inFleet(t, func(t *testing.T, f *fleet) {
			stopOld := startLoop(t, core.NewJob(f.host("old"), "report", dueEvery(10*time.Minute), nil), succeed)
			sleepUntil(t, "2000-01-01T01:01:00Z") // The old process has made several runs.
			job := core.NewJob(f.host("new"), "report", dueEvery(24*time.Hour), nil)
			defer startLoop(t, job, succeed)()
			time.Sleep(test.overlap)
			expectProblem(t, job, test.wantProblem)

			stopOld()
			for stopped := time.Now(); time.Since(stopped) < 25*time.Hour; { // beyond the next daily run
				time.Sleep(15 * time.Minute) // The old schedule misses a due time, and its five minutes of grace.
				expectHealthy(t, job)
			}
		})
	}
}

// A deployment changes a job from every three hours to every eight. The old process makes one more run, so the record
// has the old schedule when all processes die. The new schedule was in use before that, so its missed run is made up for.
func TestLoopCatchesUpAfterAnOutageThatFollowsADeployment(t *testing.T) {
	for _, test := range []struct {
		name     string
		back     string // when a process begins again
		every    time.Duration
		catchUp  time.Duration
		wantRuns int32
	}{
		{name: "missed", back: "08:40", every: 8 * time.Hour, wantRuns: 1},
		{name: "not yet due", back: "07:40", every: 8 * time.Hour},
		{name: "too late", back: "08:40", every: 8 * time.Hour, catchUp: time.Minute},
		{name: "changed during the outage", back: "08:40", every: 4 * time.Hour},
	} {
		t.Run(test.name, func(t *testing.T) {
			inFleet(t, func(t *testing.T, f *fleet) {
				stopOld := startLoop(t, core.NewJob(f.host("old"), "report", dueEvery(3*time.Hour), nil), succeed)
				sleepUntil(t, "2000-01-01T02:51:00Z")
				stopNew := startLoop(t, core.NewJob(f.host("new"), "report", dueEvery(8*time.Hour), nil), succeed)
				sleepUntil(t, "2000-01-01T03:05:00Z")
				stopOld()
				sleepUntil(t, "2000-01-01T05:00:00Z")
				stopNew()

				sleepUntil(t, "2000-01-01T"+test.back+":00Z")
				var runs atomic.Int32
				job := core.NewJob(f.host("back"), "report", dueEvery(test.every), &core.JobOptions{CatchUp: test.catchUp})
				startAndStopLoop(t, job, func(context.Context) error {
					runs.Add(1)
					return nil
				})
				if got := runs.Load(); got != test.wantRuns {
					t.Errorf("the job has run %d times, want %d", got, test.wantRuns)
				}
				expectHealthy(t, job)
			})
		})
	}
}

// A run outlasts the next due time of its schedule, while a rollback begins. That is no outage, so nothing is made up for.
func TestLoopDoesNotCatchUpForARollbackDuringALongRun(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		rolledBack := core.NewJob(f.host("old"), "report", dueEvery(7*time.Minute), nil)
		sleepUntil(t, "2000-01-01T00:04:30Z") // That schedule is due at 00:03 and 00:10.
		startAndStopLoop(t, rolledBack, panicIfCalled)
		defer startLoop(t, core.NewJob(f.host("new"), "report", dueEvery(5*time.Minute), nil), workTenMinutes)()

		sleepUntil(t, "2000-01-01T00:14:30Z") // The run of 00:05 lasts until 00:15.
		slot, err := rolledBack.Pending(t.Context())
		expectNilError(t, err)
		if !slot.IsZero() {
			t.Errorf("a loop that begins would start the slot of %v", slot)
		}
	})
}

// The record counts the attempts of one slot only. During a deployment, a slot of the new schedule can run between two
// hosts' starts for a slot of the old one. The second of those must not take its slot for a new one.
func TestAttemptsAreLimitedBesideAnotherSchedule(t *testing.T) {
	for name, opts := range map[string]core.JobOptions{"Attempts": {Attempts: 1}, "NoRetry": {NoRetry: true}} {
		t.Run(name, func(t *testing.T) {
			inFleet(t, func(t *testing.T, f *fleet) {
				var runs atomic.Int32
				failSlowly := func(context.Context) error {
					runs.Add(1)
					time.Sleep(30 * time.Minute)
					return fs.ErrNotExist
				}
				var calls sync.WaitGroup
				sleepUntil(t, "2000-01-01T01:00:00Z")
				calls.Go(func() { expectError(t, f.hourlyJobOn("a", opts).Run(t.Context(), failSlowly), fs.ErrNotExist) })
				sleepUntil(t, "2000-01-01T01:20:00Z")
				changed := core.NewJob(f.host("new"), "report", dueEvery(20*time.Minute), &opts)
				calls.Go(func() {
					expectError(t, changed.Run(t.Context(), func(context.Context) error { return fs.ErrExist }), fs.ErrExist)
				})
				sleepUntil(t, "2000-01-01T01:21:00Z")
				expectError(t, f.hourlyJobOn("b", opts).Run(t.Context(), failSlowly), core.ErrOvertaken)
				calls.Wait()
				if got := runs.Load(); got != 1 {
					t.Errorf("the slot of 01:00 has run %d times", got)
				}
			})
		})
	}
}

// A process with a new schedule begins while the old one makes the run of 02:00, which is due by both schedules.
// Old and new processes may overlap for up to an hour, so the old one's run at 02:20 leaves the job healthy.
func TestLoopDeployedDuringARunThatBothSchedulesHave(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		defer startLoop(t, core.NewJob(f.host("old"), "report", dueEvery(20*time.Minute), nil), workTenMinutes)()
		sleepUntil(t, "2000-01-01T02:01:00Z") // The run of 02:00 lasts until 02:10.
		job := f.hourlyJobOn("new", core.JobOptions{})
		defer startLoop(t, job, succeed)()
		sleepUntil(t, "2000-01-01T02:36:00Z") // between the old process's runs of 02:20 and 02:40
		expectHealthy(t, job)
	})
}

// The run of 00:08 lasts until 00:18, so the next one, of 00:16, is two minutes late. A negative CatchUp leaves it out.
// A tiny positive one does not, because a loop that was running at the due time may always be five minutes late.
func TestOnlyANegativeCatchUpSkipsASlotDuringARun(t *testing.T) {
	for catchUp, want := range map[time.Duration][]string{
		-1:          {"a succeeded"},
		time.Second: {"a running", "a succeeded"},
	} {
		inFleet(t, func(t *testing.T, f *fleet) {
			job := core.NewJob(f.host("a"), "report", dueEvery(8*time.Minute), &core.JobOptions{CatchUp: catchUp})
			defer startLoop(t, job, workTenMinutes)()
			sleepUntil(t, "2000-01-01T00:20:00Z")
			expectHistoryNewestFirst(t, job, want...)
		})
	}
}

// The backend fails every request for ten minutes. Whatever the error, the loop goes on, and completes the run of 01:00.
func TestLoopOutlastsItsBackend(t *testing.T) {
	const outage = 10 * time.Minute
	diskFull := &core.BackendError{Class: core.Refused, Err: errors.New("disk full")}
	for _, failure := range []error{errors.New("unreachable"), fs.ErrPermission, diskFull} {
		for _, test := range []struct {
			begins time.Duration // the outage, after midnight
			want   []string      // the history; a new job first runs at its next due time, 01:00
		}{
			{begins: time.Hour - outage/2, want: []string{"a succeeded"}},                       // The run starts late.
			{begins: time.Hour + 5*time.Minute, want: []string{"a succeeded", "a interrupted"}}, // The run loses its lock.
		} {
			inFleet(t, func(t *testing.T, f *fleet) {
				begin := time.Now().Add(test.begins)
				f.lease = outage / 10 // A lock that is held expires during the outage.
				f.fault = func(context.Context, memory.Message) error {
					if since := time.Since(begin); since > 0 && since < outage {
						return failure
					}
					return nil
				}
				job := f.hourlyJobOn("a", core.JobOptions{})
				defer startLoop(t, job, workTenMinutes)()
				sleepUntil(t, "2000-01-01T01:50:00Z")
				expectHistoryNewestFirst(t, job, test.want...)
			})
		}
	}
}

// Loop returns by itself only if going on is pointless.
func TestLoopEnds(t *testing.T) {
	for name, test := range map[string]func(*testing.T, *fleet){
		"the job has no schedule": func(t *testing.T, f *fleet) {
			expectError(t, core.NewJob(f.host("a"), "report", nil, nil).Loop(t.Context(), panicIfCalled), core.ErrInvalid)
		},
		"the job has no name": func(t *testing.T, f *fleet) {
			expectError(t, core.NewJob(f.host("a"), "", core.Daily(time.UTC), nil).Loop(t.Context(), panicIfCalled), core.ErrInvalid)
		},
		"the only due time is done": func(t *testing.T, f *fleet) {
			onlyInAnHour := dueTimes{time.Now().Add(time.Hour)}
			expectNilError(t, core.NewJob(f.host("a"), "report", onlyInAnHour, nil).Loop(t.Context(), succeed))
			f.expectNewEvents("started succeeded")
		},
		"the provider is closed before the next due time": func(t *testing.T, f *fleet) {
			p := f.host("a")
			time.AfterFunc(time.Minute, func() { p.Close() })
			expectError(t, core.NewJob(p, "report", dueEvery(time.Hour), nil).Loop(t.Context(), panicIfCalled), core.ErrClosed)
		},
		"the very first request is denied": func(t *testing.T, f *fleet) {
			f.fault = func(context.Context, memory.Message) error { return fs.ErrPermission }
			expectError(t, f.hourlyJobOn("a", core.JobOptions{}).Loop(t.Context(), panicIfCalled), fs.ErrPermission)
		},
	} {
		t.Run(name, func(t *testing.T) { inFleet(t, test) })
	}
}

// An hourly loop reads the wall clock once a minute, so it follows a step of that clock, which here comes at 01:10.
// A suspended machine looks like a step forward: the wall clock has moved, and timers have not.
// Without CatchUp, a run may be late until the next one is due.
func TestLoopFollowsTheWallClock(t *testing.T) {
	for _, test := range []struct {
		step, catchUp time.Duration
		wantRuns      string // by the wall clock, up to two hours after the step
	}{
		// Forward to 04:10. The loop notices that at 04:11, and catches up the run of 04:00.
		{step: 3 * time.Hour, wantRuns: "01:00 04:11 05:00 06:00"},
		// Forward to 04:10, but eleven minutes are too late for CatchUp.
		{step: 3 * time.Hour, catchUp: time.Minute, wantRuns: "01:00 05:00 06:00"},
		// Back to 00:40. The clock shows 01:00 twice, but that run is made once.
		{step: -30 * time.Minute, wantRuns: "01:00 02:00"},
	} {
		inFleet(t, func(t *testing.T, f *fleet) {
			stepAt := time.Now().Add(time.Hour + 10*time.Minute)
			wallClock := func() time.Time {
				if time.Now().After(stepAt) {
					return time.Now().Add(test.step)
				}
				return time.Now()
			}
			var runs []string
			stop := startLoop(t, f.hourlyJobOn("a", core.JobOptions{Now: wallClock, CatchUp: test.catchUp}), func(context.Context) error {
				runs = append(runs, wallClock().UTC().Format("15:04"))
				return nil
			})
			time.Sleep(time.Until(stepAt) + 2*time.Hour)
			stop()
			if got := strings.Join(runs, " "); got != test.wantRuns {
				t.Errorf("with a step of %v and CatchUp %v the runs were at %s, want %s", test.step, test.catchUp, got, test.wantRuns)
			}
		})
	}
}

// Between due times, a thousand loops cost the backend nothing: no message, no hold and no wait.
func TestLoopsThatAreIdleSendNothing(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		var messages atomic.Int64
		f.lease = 15 * time.Second // A hold would have to be renewed many times.
		f.fault = func(context.Context, memory.Message) error {
			messages.Add(1)
			return nil
		}
		p := f.host("a")
		for i := range 1000 {
			defer startLoop(t, core.NewJob(p, strconv.Itoa(i), dueEvery(time.Hour), nil), panicIfCalled)()
		}
		messages.Store(0)
		time.Sleep(5 * time.Minute)
		if a, _ := core.ActivityOf(p); messages.Load() > 0 || len(a.Holds)+len(a.Waits) > 0 {
			t.Errorf("%d messages; the provider has %+v; want none of either", messages.Load(), a)
		}
	})
}

// An hourly job is paused from midnight until 02:30. Its loop skips 01:00 and 02:00, and runs again at 03:00.
func TestLoopSkipsPausedSlots(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		job := f.hourlyJobOn("a", core.JobOptions{})
		defer startLoop(t, job, succeed)()
		expectNilError(t, job.Pause(t.Context(), time.Now().Add(2*time.Hour+30*time.Minute)))

		sleepUntil(t, "2000-01-01T01:10:00Z")
		expectError(t, f.expectNewEvents("skipped")[0].Err, core.ErrPaused)
		sleepUntil(t, "2000-01-01T02:10:00Z")
		expectError(t, f.expectNewEvents("skipped")[0].Err, core.ErrPaused)

		// A loop that begins after the pause does not catch up the run of 02:00 either.
		sleepUntil(t, "2000-01-01T02:50:00Z")
		startAndStopLoop(t, f.hourlyJobOn("b", core.JobOptions{}), panicIfCalled)

		sleepUntil(t, "2000-01-01T03:10:00Z")
		f.expectNewEvents("started succeeded")
	})
}

// An hourly job is healthy during a pause that covers two due times, and afterwards. The status shows the pause until it ends.
func TestPausedLoopStaysHealthy(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		const (
			pause = 2*time.Hour + 30*time.Minute
			step  = 10 * time.Minute
		)
		job := f.hourlyJobOn("a", core.JobOptions{})
		defer startLoop(t, job, succeed)()
		expectNilError(t, job.Pause(t.Context(), time.Now().Add(pause)))
		for elapsed := step; elapsed < 3*time.Hour; elapsed += step {
			time.Sleep(step)
			paused := !expectHealthy(t, job).PausedUntil.IsZero()
			if want := elapsed < pause; paused != want {
				t.Errorf("after %v the status shows a pause: %v, want %v", elapsed, paused, want)
			}
		}
	})
}

// Pause refuses an end that has come already.
func TestPauseMustEndInTheFuture(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		job := f.hourlyJobOn("a", core.JobOptions{})
		defer startLoop(t, job, succeed)()
		expectError(t, job.Pause(t.Context(), time.Now()), core.ErrInvalid)
	})
}

// A start that is four minutes early waits for its due time. If JobOptions.Wait is too short for that, it runs at once.
func TestJobWaitsForItsDueTime(t *testing.T) {
	for wait, want := range map[time.Duration]string{
		0:           "01:00", // no limit
		time.Hour:   "01:00",
		time.Minute: "00:56",
		tryLockOnce: "00:56",
	} {
		inFleet(t, func(t *testing.T, f *fleet) {
			sleepUntil(t, "2000-01-01T00:56:00Z")
			job := f.hourlyJobOn("a", core.JobOptions{Wait: wait})
			expectNilError(t, job.Run(t.Context(), succeed))
			run := expectHistoryNewestFirst(t, job, "a succeeded")[0]
			if got := run.Start.UTC().Format("15:04"); got != want {
				t.Errorf("with Wait %v the run starts at %s, want %s", wait, got, want)
			}
		})
	}
}

// In Santiago the clock jumps from 24:00 to 01:00 on this night, so the next day has no midnight. A daily
// loop that starts at the jump is punctual, and runs although CatchUp allows only a minute.
func TestLoopIsNotLateForASkippedMidnight(t *testing.T) {
	santiago, _ := time.LoadLocation("America/Santiago")
	inFleet(t, func(t *testing.T, f *fleet) {
		sleepUntil(t, "2026-09-05T23:00:00-04:00")
		defer startLoop(t, core.NewJob(f.host("a"), "report", core.Daily(santiago), &core.JobOptions{CatchUp: time.Minute}), succeed)()
		time.Sleep(2 * time.Hour)
		f.expectNewEvents("started succeeded")
	})
}

// The run of 02:00 fails, and a deployment changes the job from hourly to every two hours. Even a new loop that does
// not repeat that run stores its schedule, so at 03:30 the job is not overdue for the former due time of 03:00.
func TestLoopWhoseScheduleChangesAfterAFailure(t *testing.T) {
	for _, test := range []struct {
		deployedAt string
		attempts   int // JobOptions.Attempts; 0 is no limit
	}{
		{deployedAt: "2000-01-01T02:01:00Z", attempts: 1}, // No repeat, because the failed run was the only attempt.
		{deployedAt: "2000-01-01T03:10:00Z"},              // No repeat, because the hour of the failed run is over.
	} {
		inFleet(t, func(t *testing.T, f *fleet) {
			sleepUntil(t, "2000-01-01T02:00:00Z")
			_ = f.hourlyJobOn("a", core.JobOptions{}).Run(t.Context(), fail)

			sleepUntil(t, test.deployedAt)
			job := core.NewJob(f.host("b"), "report", dueEvery(2*time.Hour), &core.JobOptions{Attempts: test.attempts})
			defer startLoop(t, job, succeed)()

			sleepUntil(t, "2000-01-01T03:30:00Z")
			expectHistoryNewestFirst(t, job, "a failed")
			if s := expectProblem(t, job, "failed"); s.Overdue {
				t.Errorf("the job is overdue by the former schedule: %+v", s)
			}
		})
	}
}

// Another program has stored a value in the job's lock. The loop skips its start and lists the job as blocked,
// but goes on, and runs the job once the value is cleared.
func TestLoopOutlastsAForeignValue(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		p := f.host("other")
		storeValue(t, p, "report", "progress")
		defer startLoop(t, f.hourlyJobOn("a", core.JobOptions{}), succeed)()
		if list, err := core.ListJobs(t.Context(), p); len(list) != 1 || list[0].State != core.JobBlocked {
			t.Errorf("the jobs are %+v, %v; want one that is blocked", list, err)
		}

		storeValue(t, p, "report", "")
		time.Sleep(90 * time.Minute) // past one due time
		skipped := f.expectNewEvents("skipped started succeeded")[0]
		expectError(t, skipped.Err, core.ErrInvalid)
	})
}

// The first run of a new job sends no more messages than a later one, so it does not search the empty history.
// A thousand new jobs that did so would exceed the limit of holds on PostgreSQL.
func TestLoopsFirstRunCostsNoMoreThanItsSecond(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		var messages atomic.Int64
		f.fault = func(context.Context, memory.Message) error {
			messages.Add(1)
			return nil
		}
		time.Sleep(time.Minute) // so that each of the hours below contains one whole run
		defer startLoop(t, f.hourlyJobOn("a", core.JobOptions{}), succeed)()
		messages.Store(0)
		time.Sleep(time.Hour)
		first := messages.Swap(0)
		time.Sleep(time.Hour)
		if second := messages.Load(); first > second {
			t.Errorf("the first run takes %d messages, want at most the %d of the second", first, second)
		}
	})
}

// With NoRetry, a failure of the function itself is final for the day. A run that a shutdown has cut short is still
// repeated. Host a is shut down a minute after its run began, and then host b starts the job.
func TestNoRetryRepeatsOnlyWhatWasCutShort(t *testing.T) {
	workAndReturn := func(err error) func(context.Context) error {
		return func(ctx context.Context) error { return errors.Join(workTenMinutes(ctx), err) }
	}
	draining := core.JobOptions{Drain: true} // The shutdown lets the function finish.
	for name, test := range map[string]struct {
		opts core.JobOptions
		fn   func(context.Context) error // of host a
		want error                       // of host b; nil if it repeats the run
	}{
		"a failure":                {fn: fail, want: core.ErrNoAttemptsLeft},
		"a timeout":                {opts: core.JobOptions{MaxTime: time.Second}, fn: workTenMinutes, want: core.ErrNoAttemptsLeft},
		"a shutdown":               {fn: workTenMinutes, want: nil},
		"a failure while draining": {opts: draining, fn: workAndReturn(errMail), want: core.ErrNoAttemptsLeft},
		"a signal while draining":  {opts: draining, fn: workAndReturn(core.ErrInterrupted), want: nil},
	} {
		t.Run(name, func(t *testing.T) {
			inFleet(t, func(t *testing.T, f *fleet) {
				test.opts.NoRetry = true
				stop := startLoop(t, f.dailyJobOn("a", test.opts), test.fn)
				time.Sleep(time.Minute)
				stop()
				expectError(t, f.dailyJobOn("b", test.opts).Run(t.Context(), succeed), test.want)
			})
		})
	}
}

// A program starts at midnight, but can begin its hourly loop only at 01:01. A new job usually waits for its next
// due time. If JobOptions.Since has the start of the program, the loop makes the run of 01:00.
func TestNewJobCountsFromSince(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		programStart := time.Now()
		sleepUntil(t, "2000-01-01T01:01:00Z")
		startAndStopLoop(t, f.hourlyJobOn("without-since", core.JobOptions{}), panicIfCalled)

		job := f.hourlyJobOn("with-since", core.JobOptions{Since: programStart})
		startAndStopLoop(t, job, succeed)
		expectHistoryNewestFirst(t, job, "with-since succeeded")
		f.expectNewEvents("started succeeded")
	})
}

// A program has been up since midnight, but begins its hourly loop only after 01:00. CatchUp limits how late
// the loop may begin and still make the run of 01:00.
func TestCatchUpLimitsARunThatIsDueBySince(t *testing.T) {
	const catchUp = 10 * time.Minute // more than the five minutes that a loop may always be late
	for late, wantEvents := range map[time.Duration]string{
		catchUp:               "started succeeded",
		catchUp + time.Second: "", // no run
	} {
		inFleet(t, func(t *testing.T, f *fleet) {
			programStart := time.Now()
			time.Sleep(time.Hour + late)
			startAndStopLoop(t, f.hourlyJobOn("a", core.JobOptions{Since: programStart, CatchUp: catchUp}), succeed)
			f.expectNewEvents(wantEvents)
		})
	}
}

// Staging and production share a job by mistake. A start that finds the job done by another environment
// says so in its error, and the job stays healthy. An empty Environment is never compared.
func TestAnotherEnvironmentIsReportedButHealthy(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		expectNilError(t, f.dailyJobOn("a", core.JobOptions{Environment: "staging"}).Run(t.Context(), succeed))
		for environment, differs := range map[string]bool{"staging": false, "": false, "production": true} {
			job := f.dailyJobOn("b", core.JobOptions{Environment: environment})
			if err := job.Run(t.Context(), succeed); !errors.Is(err, core.ErrDone) || errors.Is(err, core.ErrOtherEnvironment) != differs {
				t.Errorf("in %q, Run returned %v; want ErrDone, with ErrOtherEnvironment: %v", environment, err, differs)
			}
			expectHealthy(t, job)
		}
	})
}
