package gocronlock_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/google/uuid"

	gocronlock "github.com/distlock/distlock-go/adapters/gocron"
	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

// A replica is one host with a scheduler that is running.
type replica struct {
	gocron.Scheduler
	t     *testing.T
	locks core.Provider
}

func newReplica(t *testing.T, locks core.Provider, options ...gocron.SchedulerOption) replica {
	t.Helper()
	s, err := gocron.NewScheduler(append([]gocron.SchedulerOption{gocron.WithLocation(time.UTC)}, options...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Shutdown() })
	s.Start()
	return replica{s, t, locks}
}

func (r replica) add(name string, definition gocron.JobDefinition, fn func(context.Context) error, opts *gocronlock.Options) {
	r.t.Helper()
	if _, err := gocronlock.AddJob(r, r.locks, name, definition, fn, opts); err != nil {
		r.t.Fatal(err)
	}
}

func (r *runs) run(context.Context) error {
	r.add()
	return nil
}

func TestPromiseToRunEachTickOnce(t *testing.T) {
	type testCase struct {
		definition gocron.JobDefinition
		options    []gocron.JobOption
		watch      time.Duration
		want       int
	}
	// gocron writes to a definition, so each replica needs its own.
	cases := func() map[string]testCase {
		return map[string]testCase{
			"each second": {gocron.CronJob("* * * * * *", true), nil, 10 * time.Second, 10},
			"irregular":   {gocron.CronJob("0,1 9 * * *", false), nil, 48 * time.Hour, 4},
			"singleton":   {gocron.CronJob("0 * * * *", false), []gocron.JobOption{gocron.WithSingletonMode(gocron.LimitModeReschedule)}, 5 * time.Hour, 5},
			"duration":    {gocron.DurationJob(7 * time.Minute), nil, 70 * time.Minute, 10},
			"daily":       {gocron.DailyJob(1, gocron.NewAtTimes(gocron.NewAtTime(1, 30, 0))), nil, 72 * time.Hour, 3},
			"one time":    {gocron.OneTimeJob(gocron.OneTimeJobStartDateTime(time.Date(2000, 1, 1, 1, 0, 0, 5, time.UTC))), nil, 2 * time.Hour, 1},
		}
	}
	for name, test := range cases() {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := memory.NewServer()
				var ran runs
				for range 3 {
					newReplica(t, host(t, server)).add("report", cases()[name].definition, ran.run, &gocronlock.Options{Gocron: test.options})
					time.Sleep(100 * time.Millisecond)
				}
				time.Sleep(test.watch)
				ran.expect(t, test.want)
			})
		})
	}
}

// The ticks of "@every" count from the start of each scheduler.
func TestAddJobRunsEveryOnceForAllHosts(t *testing.T) {
	for _, crontab := range []string{"@every 1h", "TZ=UTC @every 1h0.5s"} {
		synctest.Test(t, func(t *testing.T) {
			server := memory.NewServer()
			var ran runs
			for range 3 {
				newReplica(t, host(t, server)).add("report", gocron.CronJob(crontab, false), ran.run, nil)
				time.Sleep(time.Minute)
			}
			time.Sleep(5 * time.Hour)
			ran.expect(t, 5)
		})
	}
}

// The first run fails, the second is cut short by a shutdown, and the third host finishes the job.
func TestAddJobTakesOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := memory.NewServer()
		var started atomic.Int32
		for range 4 {
			r := newReplica(t, host(t, server))
			r.add("report", gocron.CronJob("0 1 * * *", false), func(ctx context.Context) error {
				time.Sleep(time.Minute)
				switch started.Add(1) {
				case 1:
					return errors.New("disk full")
				case 2:
					go func() { _ = r.StopJobs() }()
					<-ctx.Done()
				}
				return ctx.Err()
			}, nil)
		}
		time.Sleep(2 * time.Hour)
		s, err := core.NewJob(host(t, server), "report", nil, nil).Status(t.Context())
		if err != nil || s.State != core.JobSucceeded || s.LastRun.Attempt != 3 || started.Load() != 3 {
			t.Errorf("after %d runs: %+v, %+v, %v", started.Load(), s, s.LastRun, err)
		}
	})
}

// Each replica runs one job at a time. Those that stand by for the long job still run the short one.
func TestStandbyDoesNotUseUpTheLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := memory.NewServer()
		var long, short runs
		for range 3 {
			r := newReplica(t, host(t, server), gocron.WithLimitConcurrentJobs(1, gocron.LimitModeReschedule))
			r.add("long", gocron.CronJob("30 0 0 * * *", true), func(ctx context.Context) error {
				time.Sleep(10 * time.Minute)
				return long.run(ctx)
			}, nil)
			r.add("short", gocron.CronJob("* * * * *", false), short.run, nil)
		}
		time.Sleep(20*time.Minute + time.Second)
		long.expect(t, 1)
		short.expect(t, 20)
	})
}

// A job that waits for its next attempt leaves the scheduler's only place to the other job.
func TestRetryDelayDoesNotUseUpTheLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var failing runLog
		var hourly runs
		r := newReplica(t, host(t, memory.NewServer()), gocron.WithLimitConcurrentJobs(1, gocron.LimitModeReschedule))
		r.add("failing", gocron.CronJob("30 0 * * *", false), func(ctx context.Context) error {
			_ = failing.run(ctx)
			return errors.New("disk full")
		}, &gocronlock.Options{Attempts: 4, RetryDelay: time.Hour})
		r.add("hourly", gocron.CronJob("0 * * * *", false), hourly.run, nil)
		time.Sleep(6*time.Hour + time.Minute)
		failing.expect(t, "01-01 00:30, 01-01 01:30, 01-01 02:30, 01-01 03:30")
		hourly.expect(t, 6)
	})
}

// The backend is down during three ticks. Only the last of them is run afterwards.
func TestAddJobAfterAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		var ran runs
		newReplica(t, faultyHost(t, memory.NewServer(), func(context.Context, memory.Message) error {
			if time.Since(start) < 200*time.Second {
				return errors.New("unreachable")
			}
			return nil
		})).add("report", gocron.CronJob("* * * * *", false), ran.run, nil)
		time.Sleep(230 * time.Second)
		ran.expect(t, 1)
	})
}

func TestAddJobRefusesTicksThatHostsDoNotShare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Millisecond)
		r := newReplica(t, host(t, memory.NewServer()))
		_, err := gocronlock.AddJob(r, r.locks, "random", gocron.DurationRandomJob(time.Minute, time.Hour), nil, nil)
		if !errors.Is(err, core.ErrInvalid) || len(r.Jobs()) > 0 {
			t.Errorf("a random duration: %v", err)
		}
		errs := make(chan error, 1)
		r.add("now", gocron.OneTimeJob(gocron.OneTimeJobStartImmediately()), nil, &gocronlock.Options{Gocron: []gocron.JobOption{
			gocron.WithEventListeners(gocron.AfterJobRunsWithError(func(_ uuid.UUID, _ string, err error) { errs <- err })),
		}})
		if err := <-errs; !errors.Is(err, core.ErrInvalid) {
			t.Errorf("an immediate start: %v", err)
		}
	})
}

// Each attempt hangs until its time limit. The next one follows after the delay, on one host or on three.
func TestTimeLimitDelayAndGrace(t *testing.T) {
	for _, hosts := range []int{1, 3} {
		synctest.Test(t, func(t *testing.T) {
			server := memory.NewServer()
			var ran runLog
			var starts, timedOut atomic.Int32
			locks := observed(t, server, func(e core.Event) {
				if e.Type == core.EventJobTimedOut {
					timedOut.Add(1)
				}
			})
			for range hosts {
				newReplica(t, locks).add("report", gocron.CronJob("0 1 * * *", false), func(ctx context.Context) error {
					_ = ran.run(ctx)
					<-ctx.Done()
					return ctx.Err()
				}, &gocronlock.Options{Attempts: 3, MaxTime: 10 * time.Minute, RetryDelay: 5 * time.Minute, Grace: time.Hour, Gocron: []gocron.JobOption{
					gocron.WithEventListeners(gocron.BeforeJobRuns(func(uuid.UUID, string) { starts.Add(1) })),
				}})
			}
			time.Sleep(3 * time.Hour)
			ran.expect(t, "01-01 01:00, 01-01 01:15, 01-01 01:30")
			s, err := core.NewJob(locks, "report", nil, nil).Status(t.Context())
			if err != nil || s.LastRun.Outcome != core.JobTimedOut || s.OverdueAt.Sub(s.LastRun.Slot) != 25*time.Hour || timedOut.Load() != 3 {
				t.Errorf("after %d events: %+v, %+v, %v", timedOut.Load(), s, s.LastRun, err)
			}
			if starts.Load() > 30 {
				t.Errorf("gocron has started the job %d times, so the standbys poll during the delay", starts.Load())
			}
		})
	}
}

// A panic reaches gocron on one host. The others run the job again at the next tick.
func TestPanicIsNotTakenOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := memory.NewServer()
		var panics runs
		for range 3 {
			newReplica(t, host(t, server)).add("report", gocron.CronJob("0 * * * *", false), func(context.Context) error {
				time.Sleep(time.Minute)
				panic("a bug")
			}, withOptions(gocron.WithEventListeners(gocron.AfterJobRunsWithPanic(func(uuid.UUID, string, any) { panics.add() }))))
		}
		time.Sleep(150 * time.Minute)
		panics.expect(t, 2)
		if s, err := core.NewJob(host(t, server), "report", nil, nil).Status(t.Context()); err != nil || s.LastRun.Error != "panic: a bug" {
			t.Errorf("%+v, %v", s.LastRun, err)
		}
	})
}

// The weekly job finds its tick done by the hourly one of the same name.
func TestOtherScheduleIsAnError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := memory.NewServer()
		var ran, reported runs
		newReplica(t, host(t, server)).add("backup", gocron.CronJob("0 * * * *", false), ran.run, nil)
		newReplica(t, host(t, server)).add("backup", gocron.CronJob("0 3 * * sat", false), ran.run, withOptions(gocron.WithEventListeners(
			gocron.BeforeJobRuns(func(uuid.UUID, string) { time.Sleep(time.Second) }),
			gocron.AfterJobRunsWithError(func(_ uuid.UUID, _ string, err error) {
				if errors.Is(err, core.ErrOtherSchedule) {
					reported.add()
				}
			}))))
		time.Sleep(210 * time.Minute)
		ran.expect(t, 3)
		reported.expect(t, 1)
	})
}

// observed returns a host whose events go to fn.
func observed(t *testing.T, server *memory.Server, fn func(e core.Event)) core.Provider {
	t.Helper()
	locks, err := memory.New(&memory.Options{Server: server, Observer: core.ObserverFunc(func(_ context.Context, e core.Event) { fn(e) })})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = locks.Close() })
	return locks
}

// Hosts with one interval agree, whatever their offsets are. A host with another interval is reported.
func TestOtherIntervalIsAnError(t *testing.T) {
	const odd = 7*time.Minute + time.Second/3
	for _, test := range []struct{ first, second time.Duration }{
		{time.Hour, time.Hour}, {odd, odd}, {time.Hour, day}, {day, time.Hour}, {time.Hour, 2 * time.Hour}, {odd, time.Hour},
	} {
		synctest.Test(t, func(t *testing.T) {
			server := memory.NewServer()
			var ran runs
			var reported, late atomic.Bool
			for _, d := range []time.Duration{test.first, test.second} {
				time.Sleep(29 * time.Minute)
				newReplica(t, observed(t, server, func(e core.Event) {
					if errors.Is(e.Err, core.ErrNotDue) {
						late.Store(true)
					}
				})).add("backup", gocron.DurationJob(d), ran.run, withOptions(gocron.WithEventListeners(
					gocron.AfterJobRunsWithError(func(_ uuid.UUID, _ string, err error) {
						if !errors.Is(err, core.ErrOtherSchedule) {
							t.Errorf("%+v: %v", test, err)
						}
						reported.Store(true)
					}))))
			}
			time.Sleep(3*max(test.first, test.second) + time.Minute)
			if reported.Load() != (test.first != test.second) || late.Load() {
				t.Errorf("%+v: another schedule is reported: %v; a late start: %v", test, reported.Load(), late.Load())
			}
		})
	}
}

// Each tick comes later by the length of a run, which does not make the job overdue.
func TestIntervalFromCompletionIsHealthy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newReplica(t, host(t, memory.NewServer()))
		r.add("report", gocron.DurationJob(time.Hour), func(context.Context) error {
			time.Sleep(20 * time.Minute)
			return nil
		}, withOptions(gocron.WithIntervalFromCompletion()))
		time.Sleep(time.Hour)
		for range 60 {
			time.Sleep(7 * time.Minute)
			if s, err := core.NewJob(r.locks, "report", nil, nil).Status(t.Context()); err != nil || !s.Healthy() {
				t.Fatalf("%s, %v", s.Problem(), err)
			}
		}
	})
}

// The first attempt at each tick fails. A takeover uses up no run, and the last tick has one too.
func TestLimitedRunsAreTakenOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := memory.NewServer()
		var ran runLog
		var tried sync.Map
		for range 2 {
			newReplica(t, host(t, server)).add("report", gocron.CronJob("0 * * * *", false), func(ctx context.Context) error {
				_ = ran.run(ctx)
				time.Sleep(time.Minute)
				if _, again := tried.LoadOrStore(core.SlotFromContext(ctx).Unix(), true); !again {
					return errors.New("disk full")
				}
				return ctx.Err()
			}, withOptions(gocron.WithLimitedRuns(2)))
		}
		time.Sleep(5 * time.Hour)
		ran.expect(t, "01-01 01:00, 01-01 01:01, 01-01 02:00, 01-01 02:01")
	})
}

// Another host has the second attempt when the delay of the first host ends, and fails later.
func TestHostThatHasFailedKeepsTrying(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := memory.NewServer()
		var ran runLog
		newReplica(t, host(t, server)).add("report", gocron.CronJob("0 1 * * *", false), func(ctx context.Context) error {
			_ = ran.run(ctx)
			return errors.New("disk full")
		}, &gocronlock.Options{Attempts: 3, RetryDelay: 5 * time.Minute})
		time.Sleep(61 * time.Minute)
		other := core.NewJob(host(t, server), "report", dailyAtOne{}, nil)
		_ = other.Run(t.Context(), func(context.Context) error {
			time.Sleep(20 * time.Minute)
			return errors.New("shut down")
		})
		time.Sleep(time.Hour)
		ran.expect(t, "01-01 01:00, 01-01 01:26")
	})
}

type dailyAtOne struct{}

func (dailyAtOne) Next(t time.Time) time.Time {
	return t.Add(-time.Hour).Truncate(day).Add(day + time.Hour)
}
