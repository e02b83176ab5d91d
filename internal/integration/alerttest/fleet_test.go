//go:build unix

package alerttest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

// A fleet is a deployment in virtual time. Each of three hosts campaigns for "leader", guards
// requests, and starts the jobs "long" and "frequent". So two hosts stand by most of the time. Two
// monitors export the jobs.
type fleet struct {
	t      *testing.T
	server *memory.Server
	begin  time.Time

	failing  atomic.Bool // the job "frequent" fails, after four minutes
	disabled atomic.Bool // nobody starts the job "frequent"
	cronDead atomic.Bool // nobody writes the text file
	flaky    atomic.Bool // the reads of the monitors fail in odd minutes
	written  int         // the minute in which the text file was last written

	mu        sync.Mutex
	processes map[string]*process
	series    map[string][]string // the values for each minute, in promtool's notation
}

var (
	hosts    = []string{"host-1", "host-2", "host-3"}
	monitors = []string{"monitor-1", "monitor-2"}
)

// A process has a provider, and metrics that begin and end with it.
type process struct {
	*memory.Provider
	registry *prometheus.Registry
	cutOff   atomic.Bool
	stop     func()
}

// runFleet runs a fleet for some minutes, and scrapes it once a minute, as Prometheus does by default.
// It returns the series. script runs meanwhile.
func runFleet(t *testing.T, minutes int, script func(f *fleet)) (series map[string][]string) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		f := &fleet{t: t, server: memory.NewServer(), begin: time.Now(), processes: map[string]*process{}, series: map[string][]string{}}
		f.start(slices.Concat(hosts, monitors)...)
		defer func() { f.stop(slices.Collect(maps.Keys(f.processes))...) }()
		var scraper sync.WaitGroup
		defer scraper.Wait()
		scraper.Go(func() {
			for minute := range minutes + 1 {
				f.sleepUntil(time.Duration(minute)*time.Minute + 5*time.Second)
				f.scrape(minute)
			}
		})
		script(f)
		series = f.series
	})
	return series
}

func (f *fleet) sleepUntil(at time.Duration) { time.Sleep(time.Until(f.begin.Add(at))) }

// connect opens a provider whose metrics nobody scrapes.
func (f *fleet) connect(observer core.Observer) *process {
	p := new(process)
	var err error
	p.Provider, err = memory.New(&memory.Options{Server: f.server, Lease: 30 * time.Second, Observer: observer, Fault: func(context.Context, memory.Message) error {
		if p.cutOff.Load() {
			return errors.New("connection refused")
		}
		return nil
	}})
	require.NoError(f.t, err)
	f.t.Cleanup(func() { p.Close() })
	return p
}

// start starts processes, in order. So the first host is the leader.
func (f *fleet) start(names ...string) {
	for _, name := range names {
		observer, registry := newObserver(f.t)
		p := f.connect(observer)
		ctx, cancel := context.WithCancel(f.t.Context())
		var work sync.WaitGroup
		var unwatch func() error
		var err error
		if slices.Contains(monitors, name) {
			unwatch, err = observer.WatchJobs(p)
		} else {
			unwatch, err = observer.Watch(p, "leader")
			f.work(ctx, p, &work)
		}
		require.NoError(f.t, err)
		p.registry, p.stop = registry, func() {
			cancel()
			work.Wait()
			require.NoError(f.t, errors.Join(unwatch(), p.Close()))
		}
		time.Sleep(100 * time.Millisecond)
		f.mu.Lock()
		f.processes[name] = p
		f.mu.Unlock()
	}
}

func (f *fleet) stop(names ...string) {
	for _, name := range names {
		f.mu.Lock()
		p := f.processes[name]
		delete(f.processes, name)
		f.mu.Unlock()
		p.stop()
	}
}

// work starts what a host does.
func (f *fleet) work(ctx context.Context, p *process, work *sync.WaitGroup) {
	every := func(period time.Duration, fn func()) {
		work.Go(func() {
			for pause(ctx, time.Until(time.Now().Truncate(period).Add(period))) == nil {
				work.Go(fn)
			}
		})
	}
	work.Go(func() {
		_ = core.Elect(ctx, p.NewLock("leader"), func(ctx context.Context) error { return pause(ctx, 48*time.Hour) })
	})
	every(20*time.Second, func() {
		_ = core.Do(ctx, core.Within(p.NewLock("customer"), time.Second), func(ctx context.Context) error { return pause(ctx, 600*time.Millisecond) })
	})
	every(time.Hour, func() {
		job := core.NewJob(p, "long", core.Every(time.Hour, time.UTC), &core.JobOptions{MaxTime: 50 * time.Minute})
		_ = job.Run(ctx, func(ctx context.Context) error { return pause(ctx, 40*time.Minute) })
	})
	every(5*time.Minute, func() {
		if f.disabled.Load() {
			return
		}
		job := core.NewJob(p, "frequent", core.Every(5*time.Minute, time.UTC), &core.JobOptions{Attempts: 1})
		_ = job.Run(ctx, func(ctx context.Context) error {
			if f.failing.Load() {
				return errors.Join(pause(ctx, 4*time.Minute), errors.New("the disk is full"))
			}
			return pause(ctx, 10*time.Second)
		})
	})
}

// pause waits for d, or returns the error of ctx.
func pause(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// scrape adds a value to each series. Only gauges and the counters of jobs are kept, because the rules use
// nothing else. The clock of promtool begins at 0, so timestamps are moved there.
func (f *fleet) scrape(minute int) {
	f.mu.Lock()
	processes := maps.Clone(f.processes)
	f.mu.Unlock()
	if !f.cronDead.Load() {
		f.written = minute
	}
	for file, written := range map[string]int{"distlock.prom": f.written, "other.prom": 0} {
		name := fmt.Sprintf(`node_textfile_mtime_seconds{file="/var/lib/prometheus/node-exporter/%s"}`, file)
		f.series[name] = append(f.series[name], strconv.Itoa(60*written))
	}
	for instance, p := range processes {
		fails := f.flaky.Load() && minute%2 == 1 && slices.Contains(monitors, instance)
		families, err := p.registry.Gather()
		if err != nil {
			f.t.Error(err)
		}
		for _, family := range families {
			for _, m := range family.GetMetric() {
				used := m.Gauge != nil || strings.HasPrefix(family.GetName(), "distlock_job_")
				absent := fails && family.GetName() != "distlock_backend_up"
				if !used || absent {
					continue
				}
				name := fmt.Sprintf("%s{instance=%q", family.GetName(), instance)
				value := m.GetGauge().GetValue() + m.GetCounter().GetValue()
				if fails { // This is all that a failed read exports.
					value = 0
				}
				for _, label := range m.GetLabel() {
					name += fmt.Sprintf(",%s=%q", label.GetName(), label.GetValue())
				}
				if name += "}"; strings.HasSuffix(family.GetName(), "_timestamp_seconds") {
					value -= float64(f.begin.Unix())
				}
				if f.series[name] == nil {
					f.series[name] = slices.Repeat([]string{"_"}, minute)
				}
				f.series[name] = append(f.series[name], strconv.FormatFloat(value, 'f', -1, 64))
			}
		}
	}
	for name, values := range f.series {
		if len(values) == minute {
			f.series[name] = append(values, "stale")
		}
	}
}
