package gocronlock

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/google/uuid"
)

func newScheduler(t *testing.T, options ...gocron.SchedulerOption) gocron.Scheduler {
	s, err := gocron.NewScheduler(append(options, gocron.WithLocation(time.UTC))...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Shutdown() })
	return s
}

func newJob(t *testing.T, s gocron.Scheduler, task func(context.Context), options ...gocron.JobOption) gocron.Job {
	added, err := s.NewJob(gocron.CronJob("0 * * * *", false), gocron.NewTask(task), options...)
	if err != nil {
		t.Fatal(err)
	}
	return added
}

func TestAssumesGocronOptionsOverwriteOnlyTheirOwnFields(t *testing.T) {
	pairs := [][2]gocron.JobOption{
		{gocron.WithDaylightSavingsTimePolicy(gocron.DaylightSavingsTimeRunAfterTransition), gocron.WithDaylightSavingsTimePolicy(gocron.DaylightSavingsTimeSkip)},
		{gocron.WithStartAt(gocron.WithStartDateTimePast(time.Unix(1e9, 0))), gocron.WithStartAt(gocron.WithStartDateTimePast(time.Unix(0, 0)))},
		{gocron.WithLimitedRuns(3), gocron.WithLimitedRuns(1)},
		{gocron.WithIntervalFromCompletion(), gocron.WithIntervalFromCompletion()},
	}
	for i, given := range pairs {
		for k, sought := range pairs {
			if found := hasOption(given[:1], sought[1]); found != (i == k) {
				t.Errorf("option %d counts as option %d: %v", i, k, found)
			}
		}
	}
}

func TestAssumesGocronFieldOfTheErrorListener(t *testing.T) {
	onError := gocron.WithEventListeners(gocron.AfterJobRunsWithError(func(uuid.UUID, string, error) {}))
	onSuccess := gocron.WithEventListeners(gocron.AfterJobRuns(func(uuid.UUID, string) {}))
	if !hasErrorListener([]gocron.JobOption{onError}) || hasErrorListener([]gocron.JobOption{onSuccess}) {
		t.Error("the listener for errors is not told from others")
	}
}

// An hourly is a gocron.Cron that accepts any expression, and reports the times that it is asked about.
type hourly chan time.Time

func (hourly) IsValid(string, *time.Location, time.Time) error { return nil }

func (h hourly) Next(last time.Time) time.Time {
	select {
	case h <- last:
	default:
	}
	return last.Truncate(time.Hour).Add(time.Hour)
}

func TestAssumesGocronReportsErrCronJobParseOnlyForItsOwnParser(t *testing.T) {
	custom := newScheduler(t, gocron.WithGlobalJobOptions(gocron.WithCronImplementation(make(hourly))))
	if !hasDefaultCron(newScheduler(t)) || hasDefaultCron(custom) {
		t.Error("gocron's parser is not told from another one")
	}
}

// The first call starts the takeover, and anchors an interval of days, weeks or months.
func TestAssumesGocronFirstAsksACronAtItsStartAboutTheStartDate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newScheduler(t)
		asked := make(hourly, 1)
		date := time.Now().Add(-90 * time.Minute)
		newJob(t, s, func(context.Context) {}, gocron.WithCronImplementation(asked), gocron.WithStartAt(gocron.WithStartDateTimePast(date)))
		synctest.Wait()
		if len(asked) > 0 {
			t.Fatal("gocron has asked before its start")
		}
		s.Start()
		if first := <-asked; !first.Equal(date) {
			t.Errorf("gocron first asked about %v, want %v", first, date)
		}
	})
}

// A hooks is a gocron.Locker that locks nothing.
type hooks struct{ lock, unlock func(context.Context) }

func (h hooks) Lock(ctx context.Context, _ string) (gocron.Lock, error) {
	h.lock(ctx)
	return h, nil
}

func (h hooks) Unlock(ctx context.Context) error {
	h.unlock(ctx)
	return nil
}

// That list is the only source for the tick of a run.
func TestAssumesGocronListsTheCurrentTickWhileItLocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newScheduler(t)
		var added gocron.Job
		listed := make(chan []time.Time, 1)
		added = newJob(t, s, func(context.Context) {}, gocron.WithDistributedJobLocker(hooks{
			lock: func(context.Context) {
				times, _ := added.NextRuns(2)
				listed <- times
			},
			unlock: func(context.Context) {},
		}))
		s.Start()
		for range 2 {
			times := <-listed
			if want := []time.Time{time.Now(), time.Now().Add(time.Hour)}; !slices.EqualFunc(times, want, time.Time.Equal) {
				t.Errorf("gocron lists %v, want %v", times, want)
			}
		}
	})
}

// A Locker records a run only if that context is alive at the call of Unlock.
func TestAssumesGocronEndsTheContextOfLockOnlyAtShutdown(t *testing.T) {
	for _, interrupted := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s := newScheduler(t)
			ended := make(chan bool, 1)
			task := func(ctx context.Context) {
				if interrupted {
					<-ctx.Done()
				}
			}
			var errOfLock func() error
			newJob(t, s, task, gocron.WithDistributedJobLocker(hooks{
				lock:   func(ctx context.Context) { errOfLock = ctx.Err },
				unlock: func(context.Context) { ended <- errOfLock() != nil },
			}))
			s.Start()
			time.Sleep(time.Hour + time.Minute)
			_ = s.Shutdown()
			if got := <-ended; got != interrupted {
				t.Errorf("the context has ended: %v, want %v", got, interrupted)
			}
		})
	}
}
