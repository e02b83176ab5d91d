package core_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
)

// A start belongs to the last due time, unless the next one is at most five minutes away and also nearer.
func TestSlotOfAStart(t *testing.T) {
	const (
		day      = 24 * time.Hour
		maxEarly = 5 * time.Minute // see SlotAt
	)
	// base is a due time of both schedules, from which start and wantSlot count. Its zone must not matter.
	base := time.Date(2026, 12, 20, 0, 0, 0, 0, time.UTC).In(time.FixedZone("CET", 3600))
	for _, test := range []struct{ every, start, wantSlot time.Duration }{
		{every: day, start: 13 * time.Hour, wantSlot: 0}, // The next is nearer, but hours away.
		{every: day, start: day - maxEarly - time.Nanosecond, wantSlot: 0},
		{every: day, start: day - maxEarly, wantSlot: day},
		{every: time.Minute, start: 30 * time.Second, wantSlot: 0}, // Both are equally near.
		{every: time.Minute, start: 31 * time.Second, wantSlot: time.Minute},
	} {
		if got := core.SlotAt(dueEvery(test.every), base.Add(test.start)).Sub(base); got != test.wantSlot {
			t.Errorf("due every %v, a start at %v has the slot %v, want %v", test.every, test.start, got, test.wantSlot)
		}
	}
}

// A start that finds the job done, and comes more than Grace after the due time, suggests a wrong schedule.
// So its error also matches ErrNotDue.
func TestJobSaysThatALateStartWasNotDue(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		const grace = time.Hour
		due := time.Now() // midnight
		job := core.NewJob(f.host("a"), "report", dueEvery(24*time.Hour), &core.JobOptions{Grace: grace})
		expectNilError(t, job.Run(t.Context(), succeed))
		for _, late := range []time.Duration{grace, 2 * grace} {
			time.Sleep(time.Until(due.Add(late)))
			err := job.Run(t.Context(), panicIfCalled)
			wantNotDue := late > grace
			if !errors.As(err, new(*core.DoneError)) || errors.Is(err, core.ErrNotDue) != wantNotDue {
				t.Errorf("%v late, the error is %v; want a DoneError, with ErrNotDue: %v", late, err, wantNotDue)
			}
		}
	})
}

// A job that has run at midnight is overdue when Grace has passed after the next midnight. A monitor
// sees that without knowing the schedule.
func TestJobGrace(t *testing.T) {
	const day = 24 * time.Hour
	for _, test := range []struct {
		schedule            core.Schedule
		grace, overdueAfter time.Duration
	}{
		// dueEvery is due at a moment, as a cron expression is. The default Grace is then five minutes.
		{schedule: dueEvery(day), overdueAfter: day + 5*time.Minute},
		// Daily allows the run at any time of the day. The default Grace is then that whole day.
		{schedule: core.Daily(time.UTC), overdueAfter: day + day},
		// An explicit Grace replaces both defaults.
		{schedule: dueEvery(day), grace: 2 * time.Hour, overdueAfter: day + 2*time.Hour},
		{schedule: core.Daily(time.UTC), grace: 2 * time.Hour, overdueAfter: day + 2*time.Hour},
	} {
		inFleet(t, func(t *testing.T, f *fleet) {
			job := core.NewJob(f.host("a"), "report", test.schedule, &core.JobOptions{Grace: test.grace})
			expectNilError(t, job.Run(t.Context(), succeed))
			monitor := core.NewJob(f.host("monitor"), "report", nil, nil)
			time.Sleep(test.overdueAfter)
			expectHealthy(t, monitor)
			time.Sleep(time.Second)
			expectProblem(t, monitor, "overdue since")
		})
	}
}

// An hourly job has run at midnight, and is then changed to a daily one. Only the first start reports the change,
// and the job stays healthy.
func TestJobNoticesAnotherSchedule(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		ctx := t.Context()
		p := f.host("a")
		hourly := core.NewJob(p, "backup", dueEvery(time.Hour), nil)
		daily := core.NewJob(p, "backup", dueEvery(24*time.Hour), nil)
		expectNilError(t, hourly.Run(ctx, succeed))
		f.expectNewEvents("started succeeded")

		// Midnight is a due time of both schedules, so the daily starts find it done.
		err := daily.Run(ctx, panicIfCalled)
		expectError(t, err, core.ErrDone)
		expectError(t, err, core.ErrOtherSchedule)
		differs := f.expectNewEvents("schedule_differs skipped")[0]
		expectError(t, differs.Err, core.ErrOtherSchedule)

		expectError(t, daily.Run(ctx, panicIfCalled), core.ErrDone)
		f.expectNewEvents("skipped")

		time.Sleep(3 * time.Hour)
		expectHealthy(t, daily) // The job is no longer due each hour, so it is not overdue.
	})
}

// A job's schedule changes from hourly to daily, and back. That suggests hosts that disagree, so the job has the problem
// "two schedules". The problem lasts until the daily schedule has missed its next start.
func TestJobHasTwoSchedulesUntilOneMissesAStart(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		ctx := t.Context()
		p := f.host("a")
		hourly := core.NewJob(p, "backup", dueEvery(time.Hour), nil)
		daily := core.NewJob(p, "backup", dueEvery(24*time.Hour), nil)
		nextMidnight := time.Now().Add(24 * time.Hour)
		expectNilError(t, hourly.Run(ctx, succeed))
		expectError(t, daily.Run(ctx, panicIfCalled), core.ErrOtherSchedule)
		f.expectNewEvents("started succeeded schedule_differs skipped")

		// The hourly schedule comes back. Neither a second attempt nor its later runs may hide the problem.
		sleepUntil(t, "2000-01-01T03:00:00Z")
		_ = hourly.Run(ctx, fail)
		expectNilError(t, hourly.Run(ctx, succeed))
		f.expectNewEvents("schedule_differs started failed started succeeded")
		for !time.Now().After(nextMidnight) {
			expectProblem(t, daily, "two schedules")
			time.Sleep(time.Hour)
			expectNilError(t, hourly.Run(ctx, succeed))
		}

		expectHealthy(t, daily) // It is 01:00, and the daily start of midnight has not come.
	})
}

// The run record has its times in RFC 3339, whose offsets have no seconds. A job in a zone with such an offset
// still finds its own slot and schedule in the record.
func TestJobInAZoneWhoseOffsetHasSeconds(t *testing.T) {
	const hour = 3600 // seconds
	for _, offsetSeconds := range []int{hour + 1, -hour - 1, 30} {
		inFleet(t, func(t *testing.T, f *fleet) {
			schedule := core.Every(time.Hour, time.FixedZone("x", offsetSeconds))
			job := core.NewJob(f.host("a"), "report", schedule, nil)
			time.Sleep(30 * time.Minute) // The starts are far from the ends of their periods.
			for range 2 {
				expectNilError(t, job.Run(t.Context(), succeed))
				expectError(t, job.Run(t.Context(), panicIfCalled), core.ErrDone)
				f.expectNewEvents("started succeeded skipped") // and no schedule_differs
				time.Sleep(time.Hour)
			}
		})
	}
}

// One host starts a job each hour, and another starts it once a day. From the first daily start on, the
// status says so all the time: the many hourly runs in between do not hide the daily schedule.
func TestJobNoticesARareSchedule(t *testing.T) {
	const (
		days      = 4
		dailyHour = 7
	)
	for _, rare := range []core.Schedule{core.Daily(time.UTC), dueEvery(24 * time.Hour)} {
		inFleet(t, func(t *testing.T, f *fleet) {
			hourly := core.NewJob(f.host("a"), "report", dueEvery(time.Hour), nil)
			for hour := range days * 24 {
				expectNilError(t, hourly.Run(t.Context(), succeed))
				if hour%24 == dailyHour {
					daily := core.NewJob(f.host("b"), "report", rare, nil)
					expectError(t, daily.Run(t.Context(), panicIfCalled), core.ErrOtherSchedule)
				}
				time.Sleep(time.Hour)
				if hour > dailyHour {
					expectProblem(t, hourly, "two schedules")
				}
			}
		})
	}
}

// A monthly job is started once with a daily schedule. The problem "two schedules" ends by itself when that
// start is not repeated a day later, although the job does not run meanwhile.
func TestJobForgetsAStrayStart(t *testing.T) {
	const (
		day   = 24 * time.Hour
		grace = 5 * time.Minute // the default of JobOptions.Grace
	)
	inFleet(t, func(t *testing.T, f *fleet) {
		job := core.NewJob(f.host("a"), "report", core.Monthly(nil), nil)
		stray := core.NewJob(f.host("b"), "report", dueEvery(day), nil)
		expectNilError(t, job.Run(t.Context(), succeed))
		time.Sleep(time.Hour)

		// Each start differs from the one before it. When the monthly schedule comes back, two count as in use.
		expectError(t, stray.Run(t.Context(), panicIfCalled), core.ErrOtherSchedule)
		expectError(t, job.Run(t.Context(), panicIfCalled), core.ErrOtherSchedule)

		// The daily schedule has a day and the grace to start again.
		time.Sleep(day + grace)
		expectProblem(t, job, "two schedules")
		time.Sleep(time.Second)
		expectHealthy(t, job)
	})
}

// A forced run clears the problem "two schedules" at once, whichever schedule has made the last start.
func TestJobForceEndsTwoSchedules(t *testing.T) {
	for _, dailyIsLast := range []bool{false, true} {
		inFleet(t, func(t *testing.T, f *fleet) {
			p := f.host("a")
			hourly := core.NewJob(p, "report", dueEvery(time.Hour), nil)
			daily := core.NewJob(p, "report", core.Daily(time.UTC), nil)
			starts := []*core.Job{hourly, daily, hourly}
			if dailyIsLast {
				starts = append(starts, daily)
			}
			for _, job := range starts {
				_ = job.Run(t.Context(), succeed)
			}
			expectProblem(t, hourly, "two schedules")

			expectNilError(t, hourly.Force(t.Context(), succeed))
			expectHealthy(t, hourly)
		})
	}
}

// expectForceFreesTheComingMidnight forces a run of a job that is due at each midnight. It checks that the job is then healthy,
// expects a run at the coming midnight, and makes that run.
func expectForceFreesTheComingMidnight(t *testing.T, job *core.Job) {
	t.Helper()
	const grace = 5 * time.Minute // the default of JobOptions.Grace
	comingMidnight := dueEvery(24 * time.Hour).Next(time.Now())
	expectNilError(t, job.Force(t.Context(), succeed))
	if got, want := expectHealthy(t, job).OverdueAt, comingMidnight.Add(grace); !got.Equal(want) {
		t.Errorf("the job is overdue at %v, want %v", got, want)
	}
	time.Sleep(time.Until(comingMidnight))
	expectNilError(t, job.Run(t.Context(), succeed))
}

// At 15:00 a host whose clock is nine hours ahead marks the coming midnight as done, which blocks the job on the other hosts.
// Force undoes that, so the job runs at midnight.
func TestJobForceUndoesTheRunOfAWrongClock(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		sleepUntil(t, "2000-01-01T15:00:00Z")
		ahead := &core.JobOptions{Now: func() time.Time { return time.Now().Add(9 * time.Hour) }}
		expectNilError(t, core.NewJob(f.host("a"), "report", dueEvery(24*time.Hour), ahead).Run(t.Context(), succeed))

		job := core.NewJob(f.host("b"), "report", dueEvery(24*time.Hour), nil)
		expectProblem(t, job, "blocked")
		expectError(t, job.Run(t.Context(), panicIfCalled), core.ErrFutureSlot)
		expectForceFreesTheComingMidnight(t, job)
	})
}

// Older versions of the library assign a start to the nearest due time, so their run at 15:00 marks the coming midnight
// as done. Force undoes that, so the job runs at midnight.
func TestJobForceUndoesTheNearestSlot(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		p := f.host("a")
		sleepUntil(t, "2000-01-01T15:00:00Z")
		storeOldVersionsRun(t, p, oldRun{done: "2000-01-02T00:00:00Z", next: "2000-01-03T00:00:00Z"})

		job := core.NewJob(p, oldJob, dueEvery(24*time.Hour), nil)
		expectError(t, job.Run(t.Context(), panicIfCalled), core.ErrDone)
		expectForceFreesTheComingMidnight(t, job)
	})
}

// Hosts in UTC and in Tokyo take turns at a daily job, each at its own midnight. The second start may be
// a change of the schedule. From the third on, the job is unhealthy, because two schedules are in use.
func TestJobNoticesTwoZones(t *testing.T) {
	tokyo, _ := time.LoadLocation("Asia/Tokyo")
	inFleet(t, func(t *testing.T, f *fleet) {
		for i, zone := range []*time.Location{time.UTC, tokyo, time.UTC, tokyo, time.UTC, tokyo} {
			schedule := core.Daily(zone)
			job := core.NewJob(f.host("a"), "report", schedule, nil)
			time.Sleep(time.Until(schedule.Next(time.Now())))
			expectNilError(t, job.Run(t.Context(), succeed))
			starts := i + 1
			want := starts >= 3
			if s, _ := job.Status(t.Context()); s.TwoSchedules != want || s.Healthy() == want {
				t.Errorf("after %d starts the status is %+v; want TwoSchedules and unhealthy: %v", starts, s, want)
			}
		}
	})
}

// twoTicks is all that the adapter of a scheduler knows of its schedule: the present tick and the next, which may be zero.
type twoTicks struct{ present, next time.Time }

func (s twoTicks) Next(t time.Time) time.Time { return dueTimes{s.present, s.next}.Next(t) }

// dueTimes is a schedule that is due at these times, which are in order, and never again.
type dueTimes []time.Time

func (s dueTimes) Next(t time.Time) time.Time {
	for _, due := range s {
		if due.After(t) {
			return due
		}
	}
	return time.Time{}
}

// The adapter of a scheduler knows only the present tick and the next. Two hosts may disagree a little about the
// next one. That is not reported as another schedule: one host runs the job, and the other skips it.
func TestJobDoesNotCompareTicks(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		for range 3 {
			slot := time.Now()
			onA := twoTicks{present: slot, next: slot.Add(time.Hour)}
			onB := twoTicks{present: slot, next: slot.Add(time.Hour + time.Minute)}
			_ = core.NewJob(f.host("a"), "report", onA, nil).RunSlot(t.Context(), slot, succeed)
			_ = core.NewJob(f.host("b"), "report", onB, nil).RunSlot(t.Context(), slot, succeed)
			f.expectNewEvents("started succeeded skipped") // and no schedule_differs
			time.Sleep(time.Hour)
		}
	})
}

// offsetTicks are those of a scheduler that ticks at an interval from its own start, so each host has another offset.
type offsetTicks struct {
	twoTicks
	interval time.Duration
}

// HasSlot reports whether a stored run for slot, whose host expects its next tick at next, has the same interval as s.
// A job asks this instead of comparing the ticks, whose offsets differ.
func (s offsetTicks) HasSlot(slot, next time.Time) bool {
	return next.Truncate(s.interval).Sub(slot) == s.interval
}

// Some schedulers tick at an interval from their own start, so hosts start the run of midnight at different times.
// Host a ticks hourly, and makes that run at 00:10. The later tick of host b does not count as late (ErrNotDue).
// It counts as another schedule only if its interval differs.
func TestJobComparesTicksWithAnOffset(t *testing.T) {
	for _, test := range []struct {
		intervalOfB       time.Duration
		wantOtherSchedule bool
	}{
		{intervalOfB: time.Hour, wantOtherSchedule: false},
		{intervalOfB: 24 * time.Hour, wantOtherSchedule: true},
	} {
		inFleet(t, func(t *testing.T, f *fleet) {
			slot := time.Now() // midnight
			// tick starts the run of midnight on a host whose next tick is an interval from now.
			tick := func(host string, interval time.Duration) error {
				ticks := twoTicks{present: slot, next: time.Now().Add(interval)}
				job := core.NewJob(f.host(host), "report", offsetTicks{twoTicks: ticks, interval: interval}, nil)
				return job.RunSlot(t.Context(), slot, succeed)
			}
			sleepUntil(t, "2000-01-01T00:10:00Z")
			expectNilError(t, tick("a", time.Hour))

			sleepUntil(t, "2000-01-01T00:20:00Z")
			err := tick("b", test.intervalOfB)
			if errors.Is(err, core.ErrNotDue) || errors.Is(err, core.ErrOtherSchedule) != test.wantOtherSchedule {
				t.Errorf("every %v: the error is %v; want no ErrNotDue, and ErrOtherSchedule: %v", test.intervalOfB, err, test.wantOtherSchedule)
			}
		})
	}
}

// storeValue sets the value of the lock with that name, as another program would.
func storeValue(t *testing.T, p core.Provider, name, text string) {
	t.Helper()
	expectNilError(t, core.Do(t.Context(), p.NewLock(name), func(ctx context.Context) error {
		return core.WriteValue(ctx, core.HandleFromContext(ctx), text)
	}))
}

// oldJob is the job of which storeOldVersionsRun stores a run, and recordOfA the internal lock that has its run record.
const (
	oldJob    = "a"
	recordOfA = "\x00distlock\x00run:ca978112ca1bbdcafac231b39a23dc4d" // ends with a hash of the job's name
)

// An oldRun has the due time that a run has done, and the one after it, in RFC 3339.
type oldRun struct{ done, next string }

// storeOldVersionsRun stores a successful run of oldJob on the host "old", as an older version of the library
// (commit d5e88f1c) writes it: the value of the job's lock, and a run record without a history.
func storeOldVersionsRun(t *testing.T, p core.Provider, run oldRun) {
	t.Helper()
	storeValue(t, p, oldJob, "1 "+run.done)
	storeValue(t, p, recordOfA, fmt.Sprintf(`run 1 {"slot":%q,"attempt":1,"owner":{"host":"old"},"token":1,"start":%q,"end":%[2]q,"called":%[2]q,`+
		`"next":%q,"overdue":%[3]q,"done":%[1]q,"success":%[2]q,"entry":1}`, run.done, time.Now().Format(time.RFC3339), run.next))
}

// At 15:00 an older version of the library has marked the coming midnight as done, as the nearest due time of a
// daily job. That counts for the same schedule, but does not block the job after a change to an hourly one.
func TestJobNeedsNoResetForAChangedSchedule(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		ctx := t.Context()
		p := f.host("new")
		sleepUntil(t, "2000-01-01T15:00:00Z")
		storeOldVersionsRun(t, p, oldRun{done: "2000-01-02T00:00:00Z", next: "2000-01-03T00:00:00Z"})
		daily := core.NewJob(p, oldJob, dueEvery(24*time.Hour), nil)
		if err := daily.Run(ctx, panicIfCalled); !errors.Is(err, core.ErrDone) || errors.Is(err, core.ErrOtherSchedule) {
			t.Errorf("by the same schedule the error is %v, want only ErrDone", err)
		}

		// Both a first attempt and its repetition may run. Only the first reports the change of the schedule.
		hourly := core.NewJob(p, oldJob, dueEvery(time.Hour), nil)
		_ = hourly.Run(ctx, fail)
		expectNilError(t, hourly.Run(ctx, succeed))
		f.expectNewEvents("skipped schedule_differs started failed started succeeded")
		expectHealthy(t, hourly)
	})
}

// An hourly job fails at 15:00, and is changed to a daily one. The day began before the failed run's hour, but still runs.
func TestJobRunsAfterAFailureByTheFormerSchedule(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		sleepUntil(t, "2000-01-01T15:00:00Z")
		_ = f.hourlyJobOn("a", core.JobOptions{}).Run(t.Context(), fail)
		expectNilError(t, f.dailyJobOn("a", core.JobOptions{}).Run(t.Context(), succeed))
	})
}

// During an upgrade, a host with an older version may make a run. That version keeps no history, and overwrites the
// record of the last run. Only that one run is lost, and the history goes on afterwards.
func TestJobHistoryGoesOnAfterAReleasedVersion(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		p := f.host("new")
		job := core.NewJob(p, oldJob, dueEvery(24*time.Hour), nil)
		for range 3 {
			_ = job.Run(t.Context(), fail)
		}

		// The older version must be able to read the record of the last run.
		recordLock := p.NewLock(recordOfA) // the internal lock whose value is that record
		const oldFormat = `run 1 {"slot":"2000-01-01T`
		if record, _ := core.ReadValue(t.Context(), recordLock); !strings.HasPrefix(record.Text, oldFormat) {
			t.Errorf("the record is %q, want the prefix %q, which the older version reads", record.Text, oldFormat)
		}

		// The host "old" succeeds, and overwrites the third failure.
		storeOldVersionsRun(t, p, oldRun{done: "2000-01-01T00:00:00Z", next: "2000-01-02T00:00:00Z"})
		expectHistoryNewestFirst(t, job, "old succeeded", "new failed", "new failed")

		time.Sleep(24 * time.Hour)
		expectNilError(t, job.Run(t.Context(), succeed))
		expectHistoryNewestFirst(t, job, "new succeeded", "old succeeded", "new failed", "new failed")
	})
}

// A host whose clock is an hour ahead marks a future due time as done. Until that time is near, starts are refused, and
// a monitor sees the job as blocked, with the time of the last refusal. The next run clears that.
func TestJobStatusShowsARefusedStart(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		const (
			every     = 5 * time.Minute
			tolerance = 5 * time.Minute // Jobs accept clocks that differ by this much.
		)
		p := f.host("a")
		future := time.Now().Add(time.Hour)
		ahead := &core.JobOptions{Now: func() time.Time { return time.Now().Add(time.Hour) }}
		expectNilError(t, core.NewJob(p, "poll", dueEvery(every), ahead).Run(t.Context(), succeed))

		job := core.NewJob(p, "poll", dueEvery(every), nil)
		monitor := core.NewJob(p, "poll", nil, nil)
		for time.Until(future) > tolerance {
			expectError(t, job.Run(t.Context(), panicIfCalled), core.ErrFutureSlot)
			if s := expectProblem(t, monitor, "blocked"); s.State != core.JobBlocked || !s.RefusedAt.Equal(time.Now()) {
				t.Errorf("the status is %+v, want blocked, and refused at %v", s, time.Now())
			}
			time.Sleep(every)
		}

		time.Sleep(time.Until(future.Add(every)))
		expectNilError(t, job.Run(t.Context(), succeed))
		if s := expectHealthy(t, monitor); !s.RefusedAt.IsZero() {
			t.Errorf("RefusedAt is %v after a run, want zero", s.RefusedAt)
		}
	})
}

// Once stores no schedule, so the status cannot tell whether the job is overdue, and reports that as a problem.
// A start of the Job stores the schedule, even if it has nothing to run.
func TestJobStatusThatCannotTellIsNotHealthy(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		ctx := t.Context()
		p := f.host("a")
		job := core.NewJob(p, "report", core.Daily(time.UTC), nil)
		expectNilError(t, core.Once(ctx, p.NewLock("report"), time.Now(), succeed))
		expectProblem(t, job, "no record says when it is due again")

		expectError(t, job.Run(ctx, panicIfCalled), core.ErrDone)
		if list, err := core.ListJobs(ctx, p); len(list) != 1 || !list[0].Healthy() {
			t.Errorf("the list is %+v, %v; want one healthy job", list, err)
		}
		sleepUntil(t, "2000-01-03T01:00:00Z") // The run was on 1 January, and all of 2 January passes without one.
		expectProblem(t, job, "overdue")
	})
}

// A job whose schedule has ended has no next due time either, but that is no problem.
func TestJobThatIsNeverDueAgainIsHealthy(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		job := core.NewJob(f.host("a"), "last", dueTimes{time.Now()}, nil)
		expectNilError(t, job.Run(t.Context(), succeed))
		expectHealthy(t, job)
	})
}

// Another program overwrites the value of the job's lock. The job then refuses to run, and the list says why.
// Reset takes the job off the list, but keeps the other program's value.
func TestJobWhoseValueWasOverwrittenStaysListed(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		ctx := t.Context()
		p := f.host("a")
		job := core.NewJob(p, "report", core.Daily(time.UTC), nil)
		expectNilError(t, job.Run(ctx, succeed))
		storeValue(t, p, "report", "progress")
		expectError(t, job.Run(ctx, panicIfCalled), core.ErrInvalid)
		if list, err := core.ListJobs(ctx, p); len(list) != 1 || !strings.Contains(list[0].Problem(), "used for something else") {
			t.Errorf("after a start the list is %+v, %v; want one job whose lock is used for something else", list, err)
		}

		expectError(t, job.Reset(ctx), core.ErrInvalid)
		value, _ := core.ReadValue(ctx, p.NewLock("report"))
		if list, err := core.ListJobs(ctx, p); len(list) != 0 || err != nil || value.Text != "progress" {
			t.Errorf("after a reset the list is %+v, %v, and the value %q; want no job, and the value progress", list, err, value.Text)
		}
	})
}

// The gaps of a schedule differ. Once, which stores no schedule, does the run before the long gap. A start
// of the Job that finds that run done still updates the status, so the job is not overdue during the gap.
func TestJobStatusFollowsASkippedStart(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		const grace = 5 * time.Minute // the default of JobOptions.Grace
		ctx := t.Context()
		p := f.host("a")
		first := time.Now()
		second := first.Add(time.Hour)
		third := second.Add(4 * time.Hour)
		job := core.NewJob(p, "report", dueTimes{first, second, third}, nil)
		expectNilError(t, job.Run(ctx, succeed))

		time.Sleep(time.Until(second))
		expectNilError(t, core.Once(ctx, p.NewLock("report"), second, succeed))
		expectError(t, job.Run(ctx, panicIfCalled), core.ErrDone)
		if got, want := expectHealthy(t, job).OverdueAt, third.Add(grace); !got.Equal(want) {
			t.Errorf("the job is overdue at %v, want %v", got, want)
		}
	})
}
