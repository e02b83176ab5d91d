package gocronlock_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	_ "time/tzdata"

	"github.com/go-co-op/gocron/v2"

	gocronlock "github.com/distlock/distlock-go/adapters/gocron"
	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

const day = 24 * time.Hour

// A runLog has the times of runs, in UTC.
type runLog struct {
	mu    sync.Mutex
	times []string
}

func (l *runLog) run(ctx context.Context) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.times = append(l.times, time.Now().UTC().Format("01-02 15:04"))
	return ctx.Err()
}

func (l *runLog) expect(t *testing.T, want string) {
	t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	if got := strings.Join(l.times, ", "); got != want {
		t.Errorf("the job ran at\n%s, want\n%s", got, want)
	}
}

func at(hour, minute uint) gocron.AtTimes {
	return gocron.NewAtTimes(gocron.NewAtTime(hour, minute, 0))
}

func withOptions(options ...gocron.JobOption) *gocronlock.Options {
	return &gocronlock.Options{Gocron: options}
}

// The second host starts one day, week or month after the first. January 1, 2000 was a Saturday.
func TestIntervalsAreTheSameOnAllHosts(t *testing.T) {
	fridays := gocron.WeeklyJob(2, gocron.NewWeekdays(time.Friday), at(9, 0))
	since := func(year int, month time.Month, day int) *gocronlock.Options {
		return withOptions(gocron.WithStartAt(gocron.WithStartDateTimePast(time.Date(year, month, day, 9, 0, 0, 0, time.UTC))))
	}
	for name, test := range map[string]struct {
		definition   gocron.JobDefinition
		opts         *gocronlock.Options
		later, watch time.Duration
		want         string
	}{
		"days":         {gocron.DailyJob(2, at(9, 0)), nil, day, 5 * day, "01-02 09:00, 01-04 09:00, 01-06 09:00"},
		"weeks":        {fridays, nil, 7 * day, 35 * day, "01-07 09:00, 01-21 09:00, 02-04 09:00"},
		"past start":   {fridays, since(1999, 12, 31), 7 * day, 35 * day, "01-14 09:00, 01-28 09:00, 02-11 09:00"},
		"coming start": {fridays, since(2000, 1, 14), 21 * day, 21 * day, "01-14 09:00, 01-28 09:00, 02-11 09:00"},
		"at once":      {fridays, withOptions(gocron.WithStartAt(gocron.WithStartImmediately())), 7 * day, 20 * day, "01-07 09:00, 01-21 09:00"},
		"months":       {gocron.MonthlyJob(3, gocron.NewDaysOfTheMonth(2, -1), at(9, 0)), nil, 31 * day, 120 * day, "01-02 09:00, 01-31 09:00, 04-02 09:00, 04-30 09:00"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				time.Sleep(time.Millisecond)
				server := memory.NewServer()
				var ran runLog
				for _, d := range []time.Duration{test.later, test.watch} {
					r := newReplica(t, host(t, server))
					added, err := gocronlock.AddJob(r, r.locks, "report", test.definition, ran.run, test.opts)
					if err != nil || added.Schedule().JobType() == gocron.CronJobType {
						t.Fatalf("the job is %+v, %v", added, err)
					}
					time.Sleep(d)
				}
				ran.expect(t, test.want)
				if s, err := core.NewJob(host(t, server), "report", nil, nil).Status(t.Context()); err != nil || !s.Healthy() {
					t.Errorf("%s, %v", s.Problem(), err)
				}
			})
		})
	}
}

// In 2000 the clocks in Berlin changed on March 26 and October 29, at 01:00 UTC.
func TestDaylightSavingTimeAsInCron(t *testing.T) {
	berlin, _ := time.LoadLocation("Europe/Berlin")
	const spring, autumn = "2000-03-25T22:45:00Z", "2000-10-28T22:45:00Z"
	skip := withOptions(gocron.WithDaylightSavingsTimePolicy(gocron.DaylightSavingsTimeSkip))
	for _, test := range []struct {
		definition gocron.JobDefinition
		opts       *gocronlock.Options
		from, want string
	}{
		{gocron.CronJob("30 2 * * *", false), nil, spring, "03-26 01:00"},
		{gocron.CronJob("30 2 * * *", false), nil, autumn, "10-29 00:30"},
		{gocron.CronJob("CRON_TZ=Europe/London 15 30 1 * * *", true), nil, spring, "03-26 01:00"},
		{gocron.CronJob("30 1-3 * * *", false), nil, spring, "03-26 00:30, 03-26 01:00, 03-26 01:30"},
		{gocron.CronJob("30 1-3 * * *", false), nil, autumn, "10-28 23:30, 10-29 00:30, 10-29 02:30"},
		{gocron.CronJob("30 * * * *", false), nil, autumn, "10-28 23:30, 10-29 00:30, 10-29 01:30, 10-29 02:30"},
		{gocron.CronJob("0 */2 * * *", false), nil, spring, "03-25 23:00, 03-26 02:00"},
		{gocron.DailyJob(1, at(2, 30)), nil, spring, "03-26 01:00"},
		{gocron.WeeklyJob(1, gocron.NewWeekdays(time.Sunday), at(2, 30)), nil, autumn, "10-29 00:30"},
		{gocron.DailyJob(1, at(2, 30)), skip, spring, ""},
		{gocron.CronJob("30 2 * * *", false), skip, spring, ""},
	} {
		synctest.Test(t, func(t *testing.T) {
			from, _ := time.Parse(time.RFC3339, test.from)
			time.Sleep(time.Until(from))
			var ran runLog
			newReplica(t, host(t, memory.NewServer()), gocron.WithLocation(berlin)).add("report", test.definition, ran.run, test.opts)
			time.Sleep(4 * time.Hour)
			ran.expect(t, test.want)
		})
	}
}

// noonCron reads every expression as noon.
type noonCron struct{}

func (noonCron) IsValid(crontab string, _ *time.Location, _ time.Time) error {
	if len(strings.Fields(crontab)) != 5 {
		return errors.New("five fields, please")
	}
	return nil
}

func (noonCron) Next(t time.Time) time.Time { return t.Add(day / 2).Truncate(day).Add(day / 2) }

func TestOwnCronImplementationIsKept(t *testing.T) {
	own := gocron.WithCronImplementation(noonCron{})
	for _, global := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			var ran runLog
			if locks := host(t, memory.NewServer()); global {
				newReplica(t, locks, gocron.WithGlobalJobOptions(own)).add("report", gocron.CronJob("0 9 * * *", false), ran.run, nil)
			} else {
				newReplica(t, locks).add("report", gocron.CronJob("0 9 * * *", false), ran.run, withOptions(own))
			}
			time.Sleep(2 * day)
			ran.expect(t, "01-01 12:00, 01-02 12:00")
		})
	}
}

// gocron removes the job when the last tick begins. That tick still has its run, and a takeover.
func TestLastTickBeforeTheStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := memory.NewServer()
		var ran runLog
		var failOnce sync.Once
		stop := gocron.WithStopAt(gocron.WithStopDateTime(time.Now().Add(150 * time.Minute)))
		for range 3 {
			newReplica(t, host(t, server)).add("report", gocron.CronJob("0 * * * *", false), func(ctx context.Context) error {
				err := ran.run(ctx)
				time.Sleep(time.Minute)
				if time.Now().UTC().Hour() == 2 {
					failOnce.Do(func() { err = errors.New("disk full") })
				}
				return err
			}, withOptions(stop))
		}
		time.Sleep(5 * time.Hour)
		ran.expect(t, "01-01 01:00, 01-01 02:00, 01-01 02:01")
		if s, err := core.NewJob(host(t, server), "report", nil, nil).Status(t.Context()); err != nil || !s.Healthy() {
			t.Errorf("%s, %v", s.Problem(), err)
		}
	})
}
