package gocronlock_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"

	gocronlock "github.com/distlock/distlock-go/adapters/gocron"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/memory"
)

// The only replica of an hourly job of ten minutes is down for two minutes.
func TestASchedulerThatStartsTakesOver(t *testing.T) {
	for name, test := range map[string]struct {
		stopAt, catchUp time.Duration
		want            int
	}{
		"during the run": {123 * time.Minute, 0, 2},
		"after the run":  {135 * time.Minute, time.Hour, 2},
		"over the tick":  {119 * time.Minute, 0, 1},
		"with CatchUp":   {119 * time.Minute, time.Hour, 2},
	} {
		for _, expression := range []string{"0 * * * *", "@every 1h"} {
			t.Run(name+" "+expression, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					server := memory.NewServer()
					var finished runs
					for _, life := range []time.Duration{test.stopAt, 30 * time.Minute} {
						s, _ := gocron.NewScheduler(gocron.WithLocation(time.UTC))
						replica{s, t, host(t, server)}.add("report", gocron.CronJob(expression, false), func(ctx context.Context) error {
							if err := driver.Sleep(ctx, 10*time.Minute); err != nil {
								return err
							}
							return finished.run(ctx)
						}, &gocronlock.Options{CatchUp: test.catchUp})
						time.Sleep(time.Second)
						s.Start()
						time.Sleep(life)
						_ = s.Shutdown()
						time.Sleep(2 * time.Minute)
					}
					finished.expect(t, test.want)
				})
			})
		}
	}
}

// restartAt has the only replica start and stop in turn at these minutes. add defines its jobs.
func restartAt(t *testing.T, minutes []int, add func(replica), options ...gocron.SchedulerOption) {
	server := memory.NewServer()
	begin := time.Now()
	for life := range slices.Chunk(minutes, 2) {
		time.Sleep(time.Until(begin.Add(time.Duration(life[0]) * time.Minute)))
		r := newReplica(t, host(t, server), options...)
		add(r)
		time.Sleep(time.Until(begin.Add(time.Duration(life[1]) * time.Minute)))
		_ = r.Shutdown()
	}
}

// afterTenMinutes returns a function that calls fn unless it is cut short.
func afterTenMinutes(fn func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		if err := driver.Sleep(ctx, 10*time.Minute); err != nil {
			return err
		}
		return fn(ctx)
	}
}

// The run of 01:55 is cut short at 02:00. It is taken over at 02:02, but not after the tick of 02:55.
func TestEachKindOfJobIsTakenOver(t *testing.T) {
	at := func(hour int) time.Time { return time.Date(2000, 1, 1, hour, 55, 0, 0, time.UTC) }
	policy := gocron.WithDaylightSavingsTimePolicy(gocron.DaylightSavingsTimeSkip)
	daily := gocron.DailyJob(1, gocron.NewAtTimes(gocron.NewAtTime(1, 55, 0), gocron.NewAtTime(2, 55, 0)))
	for name, test := range map[string]struct {
		definition gocron.JobDefinition
		opts       *gocronlock.Options
	}{
		"daily":               {daily, nil},
		"daily with a policy": {daily, withOptions(policy)},
		"cron with a policy":  {gocron.CronJob("55 * * * *", false), withOptions(policy)},
		"own parser":          {gocron.CronJob("55 * * * *", false), withOptions(gocron.WithCronImplementation(gocron.NewDefaultCron(false)))},
		"several times":       {gocron.OneTimeJob(gocron.OneTimeJobStartDateTimes(at(1), at(2), at(3))), nil},
		"duration":            {gocron.DurationJob(time.Hour), nil},
		"from completion":     {gocron.DurationJob(time.Hour), withOptions(gocron.WithIntervalFromCompletion())},
	} {
		for back, want := range map[int]int{122: 1, 177: 0} {
			t.Run(name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					var finished runs
					restartAt(t, []int{55, 120, back, back + 30}, func(r replica) {
						r.add("report", test.definition, afterTenMinutes(finished.run), test.opts)
					})
					finished.expect(t, want)
				})
			})
		}
	}
}

// Another job has the scheduler's only place when the replica comes back.
func TestTakeoverWaitsForAPlace(t *testing.T) {
	for _, mode := range []gocron.LimitMode{gocron.LimitModeReschedule, gocron.LimitModeWait} {
		synctest.Test(t, func(t *testing.T) {
			var finished runs
			restartAt(t, []int{0, 65, 67, 110}, func(r replica) {
				_, _ = r.NewJob(gocron.OneTimeJob(gocron.OneTimeJobStartImmediately()), gocron.NewTask(time.Sleep, 5*time.Minute))
				synctest.Wait()
				r.add("report", gocron.CronJob("0 * * * *", false), afterTenMinutes(func(ctx context.Context) error {
					return errors.Join(finished.run(ctx), errors.New("disk full")) // A second start would run again.
				}), nil)
			}, gocron.WithLimitConcurrentJobs(1, mode))
			finished.expect(t, 1)
		})
	}
}
