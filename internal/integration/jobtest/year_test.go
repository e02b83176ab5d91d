package jobtest

import (
	"context"
	"errors"
	"flag"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	_ "time/tzdata"

	"github.com/robfig/cron/v3"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

var (
	wholeYear = flag.Bool("year", false, "run the frequent jobs through the whole year too")
	seed      = flag.Uint64("seed", 1, "the seed of clocks and faults")
)

const (
	hosts = 5
	year  = 2028 // a leap year
)

var zones = []string{"America/Santiago", "Australia/Lord_Howe", "Europe/Berlin"}

// A line is a line of a crontab.
type line struct {
	name     string
	schedule func(zone *time.Location) core.Schedule
	matches  func(wall time.Time) bool // when the daemon starts the job, independently of the schedule

	// around is set for a job that follows the clock, as one with a star in its minute or hour does:
	// how long it runs before and after each change of the clock, without -year.
	around time.Duration
}

func crontab(expression string) func(*time.Location) core.Schedule {
	return func(zone *time.Location) core.Schedule {
		parsed, err := cron.ParseStandard("CRON_TZ=UTC " + expression)
		if err != nil {
			panic(err)
		}
		return core.InZone(parsed, zone)
	}
}

func every(d time.Duration) func(*time.Location) core.Schedule {
	return func(zone *time.Location) core.Schedule { return core.Every(d, zone) }
}

func at(hour, minute int, t time.Time) bool { return t.Hour() == hour && t.Minute() == minute }

var lines = []line{
	{"each minute", crontab("* * * * *"), func(time.Time) bool { return true }, 70 * time.Minute},
	{"per 15m", every(15 * time.Minute), func(t time.Time) bool { return t.Minute()%15 == 0 }, 4 * time.Hour},
	{"hourly", crontab("40 * * * *"), func(t time.Time) bool { return t.Minute() == 40 }, 12 * time.Hour},
	{"every two hours", crontab("0 */2 * * *"), func(t time.Time) bool { return t.Minute() == 0 && t.Hour()%2 == 0 }, 12 * time.Hour},
	{"Sundays from 1:30 to 3:30", crontab("30 1-3 * * 0"), func(t time.Time) bool {
		return t.Weekday() == time.Sunday && (at(1, 30, t) || at(2, 30, t) || at(3, 30, t))
	}, 0},
	{"at 2:15", crontab("15 2 * * *"), func(t time.Time) bool { return at(2, 15, t) }, 0},
	{"weekends at 23:30 and 1:30", crontab("30 1,23 * * 0,6"), func(t time.Time) bool { return t.Weekday()%6 == 0 && (at(1, 30, t) || at(23, 30, t)) }, 0},
	{"per day", core.Daily, func(t time.Time) bool { return at(0, 0, t) }, 0},
	{"per week", core.Weekly, func(t time.Time) bool { return at(23, 59, t) && t.Weekday() == time.Sunday }, 0},
	{"per month", core.Monthly, func(t time.Time) bool { return at(0, 0, t) && t.Day() == 1 }, 0},
	{"on the 31st", crontab("0 0 31 * *"), func(t time.Time) bool { return at(0, 0, t) && t.Day() == 31 }, 0},
}

// starts returns when cron(8) starts the job in the year. After a change of the clock it catches up
// on the skipped minutes, and waits out the repeated ones; only jobs with a star follow the clock.
func (l line) starts(zone *time.Location) (all []time.Time) {
	offset := func(t time.Time) time.Duration {
		_, seconds := t.In(zone).Zone()
		return time.Duration(seconds) * time.Second
	}
	first := time.Date(year, 1, 1, 0, 0, 0, 0, zone).UTC()
	handled := first.Add(offset(first) - time.Minute) // the latest reading of the clock so far
	for day := first; day.Before(first.AddDate(1, 0, 0)); day = day.Add(24 * time.Hour) {
		shift, changes := offset(day), offset(day.Add(-24*time.Hour)) != offset(day.Add(48*time.Hour))
		for t := day; t.Sub(day) < 24*time.Hour && (changes || l.around == 0 || *wholeYear); t = t.Add(time.Minute) {
			if changes {
				shift = offset(t)
			}
			wall, due := t.Add(shift), false
			if l.around > 0 {
				due = l.matches(wall) && (*wholeYear || offset(t.Add(-l.around)) != offset(t.Add(l.around)))
			}
			for l.around == 0 && handled.Before(wall) {
				handled = handled.Add(time.Minute)
				due = due || l.matches(handled)
			}
			if due {
				all = append(all, t)
			}
		}
	}
	return all
}

// checkDueTimes checks that a cron expression is due when cron(8) starts the job, and at no other time.
func (l line) checkDueTimes(t *testing.T, zone *time.Location, starts []time.Time) {
	schedule := l.schedule(zone)
	for i, start := range starts[1:] {
		if nextChange := l.around > 0 && start.Sub(starts[i]) > 24*time.Hour; !l.isPeriod() && !nextChange {
			require.Equal(t, start, schedule.Next(starts[i]).UTC(), "the due time after %v", starts[i])
		}
	}
}

func (l line) isPeriod() bool { return strings.HasPrefix(l.name, "per ") }

// Every start of the daemons runs the job, and a second time only after a crash, a loss or a failure.
func TestPromiseOfAYearOfJobs(t *testing.T) {
	for i, name := range zones {
		zone, err := time.LoadLocation(name)
		require.NoError(t, err)
		for k, l := range lines {
			t.Run(name+"/"+l.name, func(t *testing.T) {
				t.Parallel()
				starts := l.starts(zone)
				l.checkDueTimes(t, zone, starts)
				synctest.Test(t, func(t *testing.T) {
					f := &hostGroup{t: t, server: memory.NewServer(), schedule: l.schedule(zone), rand: rand.New(rand.NewPCG(*seed, uint64(100*i+k)))}
					f.run(starts, l.around == 0)
				})
			})
		}
	}
}

// A hostGroup is the set of hosts that share one job.
type hostGroup struct {
	t        *testing.T
	server   *memory.Server
	schedule core.Schedule
	rand     *rand.Rand
	down     atomic.Bool // the backend

	mu      sync.Mutex
	running core.Handle // of the run that began last
}

// A round is one start on every host, with its faults.
type round struct {
	failures int          // how many runs fail
	lose     bool         // the lock of the first run is broken
	crashAt  int32        // the process that sends this message of the round dies; 0: none
	messages atomic.Int32 // how many were sent

	runs []*attempt // guarded by hostGroup.mu
}

// An attempt is one run of the function.
type attempt struct {
	slot      time.Time
	completed bool  // the function has done its work
	err       error // of Job.Run
}

func (g *hostGroup) run(starts []time.Time, early bool) {
	require.NotEmpty(g.t, starts)
	rounds := make([]round, len(starts))
	var all sync.WaitGroup
	for i, due := range starts {
		time.Sleep(time.Until(due) - 15*time.Second)
		r := &rounds[i]
		switch g.rand.IntN(10) {
		case 0:
			r.failures = 1 + g.rand.IntN(2)
		case 1:
			r.lose = true
		case 2, 3:
			r.crashAt = 1 + g.rand.Int32N(40)
		case 4:
			from, length := g.duration(15*time.Second), g.duration(25*time.Second)
			time.AfterFunc(from, func() { g.down.Store(true) })
			time.AfterFunc(from+length, func() { g.down.Store(false) })
		}
		for host := range hosts {
			ahead := time.Duration((host+i/7)%hosts-2) * 5 * time.Second // from -10 s to 10 s
			late, work := g.duration(time.Second), g.duration(6*time.Second)
			if early && i > 0 && g.rand.IntN(10) == 0 {
				late = -2 * time.Second
			}
			all.Go(func() {
				time.Sleep(time.Until(due) - ahead + late)
				g.start(r, ahead, work)
			})
		}
	}
	all.Wait()

	var last time.Time
	repeated := 0
	for i := range rounds {
		runs := rounds[i].runs
		require.NotEmpty(g.t, runs, "the start at %v was skipped", starts[i])
		require.True(g.t, runs[len(runs)-1].completed, "the start at %v was not completed", starts[i])
		require.True(g.t, runs[0].slot.After(last), "the start at %v ran for %v again", starts[i], runs[0].slot)
		last = runs[0].slot
		for _, run := range runs[:len(runs)-1] {
			require.Error(g.t, run.err, "the start at %v ran again after a success", starts[i])
			require.True(g.t, runs[len(runs)-1].slot.Equal(run.slot), "the hosts disagree about the start at %v", starts[i])
			repeated++
		}
	}
	g.t.Logf("%d slots, %d runs repeated after a fault", len(starts), repeated)
}

func (g *hostGroup) duration(limit time.Duration) time.Duration {
	return time.Duration(g.rand.Int64N(int64(limit)))
}

// start is one process, from its start by the daemon to its end.
func (g *hostGroup) start(r *round, ahead, work time.Duration) {
	var dead atomic.Bool
	ctx, kill := context.WithCancel(context.Background())
	defer kill()
	p, err := memory.New(&memory.Options{Server: g.server, Lease: 15 * time.Second, Owner: core.Owner{PID: 1}, Fault: func(context.Context, memory.Message) error {
		if r.messages.Add(1) == r.crashAt {
			dead.Store(true)
			kill()
		}
		if dead.Load() || g.down.Load() {
			return errors.New("unreachable")
		}
		return nil
	}})
	if err != nil {
		g.t.Error(err)
		return
	}
	defer p.Close()
	var run *attempt
	job := core.NewJob(p, "job", g.schedule, &core.JobOptions{Attempts: hosts, Owner: core.Owner{PID: 1}, Now: func() time.Time { return time.Now().Add(ahead) }})
	err = job.Run(ctx, func(ctx context.Context) error {
		run = &attempt{slot: core.SlotFromContext(ctx)}
		g.mu.Lock()
		if g.running != nil && g.running.Err() == nil {
			g.t.Errorf("two hosts run the job at %v", time.Now())
		}
		g.running, r.runs = core.HandleFromContext(ctx), append(r.runs, run)
		number := len(r.runs)
		broken := r.lose && number == 1
		if broken { // Its holder learns of that later.
			g.running = nil
		}
		g.mu.Unlock()
		if broken {
			_, _ = p.Break(ctx, core.KindLock, "job")
		}
		select {
		case <-time.After(work):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		if number <= r.failures {
			return errors.New("the run has failed")
		}
		run.completed = true
		return nil
	})
	switch {
	case run != nil:
		run.err = err
	case !errors.Is(err, core.ErrDone) && !dead.Load():
		g.t.Errorf("at %v the job was not started: %v", time.Now(), err)
	}
}
