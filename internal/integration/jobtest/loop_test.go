package jobtest

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/core/memory"
)

// Two replicas run a loop, and both are replaced each day: before, over or during the run, or hours later. A
// replica is shut down, drained or killed, and some deployments stop all before they start any.
func TestPromiseOfAYearOfDeployments(t *testing.T) {
	deployForAYear(t, *seed, "Europe/Berlin", "at 2:15", false)
}

// The same for a line of a crontab, which fails on some days, and is removed before a due time and restored after it on others.
func TestYearOfACrontabLine(t *testing.T) { deployForAYear(t, *seed, "Europe/Berlin", "at 2:15", true) }

func TestNightlyYearOfDeployments(t *testing.T) {
	daySeed := locktest.Nightly(t)
	for zone, name := range map[string]string{"America/Santiago": "per day", "Australia/Lord_Howe": "at 2:15"} {
		t.Run(zone, func(t *testing.T) { deployForAYear(t, daySeed, zone, name, false) })
	}
}

func deployForAYear(t *testing.T, seed uint64, zoneName, lineName string, inCrontab bool) {
	t.Parallel()
	zone, err := time.LoadLocation(zoneName)
	require.NoError(t, err)
	l := lines[slices.IndexFunc(lines, func(l line) bool { return l.name == lineName })]
	synctest.Test(t, func(t *testing.T) {
		s := &service{t: t, server: memory.NewServer(), schedule: l.schedule(zone), rand: rand.New(rand.NewPCG(seed, uint64(slices.Index(zones, zoneName))))}
		s.inCrontab = inCrontab
		s.runYear(l.starts(zone))
	})
}

// A service is the replicas of one job.
type service struct {
	t         *testing.T
	server    *memory.Server
	schedule  core.Schedule
	rand      *rand.Rand // only for the goroutine of the test
	inCrontab bool
	failing   atomic.Bool // runs fail at their end

	mu       sync.Mutex
	finished []time.Time // the slots
	cutShort int
}

const runTime = 10 * time.Minute

func (s *service) upTo(limit time.Duration) time.Duration {
	return time.Duration(s.rand.Int64N(int64(limit)))
}

func (s *service) runYear(starts []time.Time) {
	time.Sleep(time.Until(starts[0]) - 2*time.Hour)
	replicas := []func(){s.startReplica(), s.startReplica()}
	time.Sleep(time.Hour)
	s.takeFinished() // A new job runs for the current period.
	for day, due := range starts {
		varies := s.inCrontab && day < len(starts)-1 // The year ends with a success.
		if varies && s.rand.IntN(10) == 0 {
			s.removeAndRestore(replicas, due)
			continue
		}
		s.failing.Store(varies && s.rand.IntN(4) == 0)
		window := []time.Duration{runTime / 2, runTime, runTime, 12 * time.Hour}[s.rand.IntN(4)]
		time.Sleep(time.Until(due) - 2*time.Minute + s.upTo(window))
		if s.rand.IntN(4) == 0 {
			for _, stop := range replicas {
				stop()
			}
			time.Sleep(s.upTo(runTime))
		}
		for i, stop := range replicas {
			replicas[i] = s.startReplica()
			time.Sleep(s.upTo(time.Minute))
			stop()
		}
		time.Sleep(time.Until(due) + 14*time.Hour)
		finished := s.takeFinished()
		require.Len(s.t, finished, 1, "the runs that have finished for %v", due)
		// The slot of a period whose beginning the clock skips may be an hour off.
		require.WithinDuration(s.t, due, finished[0], time.Hour)
	}
	for _, stop := range replicas {
		stop()
	}
	p, err := memory.New(&memory.Options{Server: s.server})
	require.NoError(s.t, err)
	defer p.Close()
	status, err := core.NewJob(p, "job", nil, nil).Status(s.t.Context())
	require.NoError(s.t, err)
	require.Empty(s.t, status.Problem())
	require.Zero(s.t, status.MissedRuns)
	require.GreaterOrEqual(s.t, status.FailedRuns, s.cutShort)
	require.Greater(s.t, s.cutShort, len(starts)/5)
	s.t.Logf("%d slots have each finished once; %d runs were cut short", len(starts), s.cutShort)
}

// removeAndRestore leaves a due time out.
func (s *service) removeAndRestore(replicas []func(), due time.Time) {
	p, err := memory.New(&memory.Options{Server: s.server})
	require.NoError(s.t, err)
	defer p.Close()
	job := core.NewJob(p, "job", nil, nil)
	for _, stop := range replicas {
		stop()
		require.NoError(s.t, job.Retire(s.t.Context()))
	}
	time.Sleep(time.Until(due) + time.Minute + s.upTo(12*time.Hour))
	status, err := job.Status(s.t.Context())
	require.NoError(s.t, err)
	require.True(s.t, status.Healthy() && !status.Overdue, "%+v", status)
	for i := range replicas {
		replicas[i] = s.startReplica()
	}
	time.Sleep(time.Hour)
	require.Empty(s.t, s.takeFinished(), "the runs of a restored line")
}

func (s *service) takeFinished() []time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	finished := s.finished
	s.finished = nil
	return finished
}

func (s *service) startReplica() (stop func()) {
	var dead atomic.Bool
	p, err := memory.New(&memory.Options{Server: s.server, Lease: time.Minute, Fault: func(context.Context, memory.Message) error {
		if dead.Load() {
			return errors.New("unreachable")
		}
		return nil
	}})
	require.NoError(s.t, err)
	ahead := s.upTo(20*time.Second) - 10*time.Second
	end := []string{"shut down", "drained", "killed"}[s.rand.IntN(3)]
	job := core.NewJob(p, "job", s.schedule, &core.JobOptions{NoRetry: s.inCrontab, Drain: end == "drained", Now: func() time.Time { return time.Now().Add(ahead) }})
	ctx, cancel := context.WithCancel(s.t.Context())
	result := make(chan error, 1)
	go func() { result <- job.Loop(ctx, s.work) }()
	return sync.OnceFunc(func() {
		dead.Store(end == "killed")
		cancel()
		require.ErrorIs(s.t, <-result, context.Canceled)
		_ = p.Close()
	})
}

func (s *service) work(ctx context.Context) error {
	err := driver.Sleep(ctx, runTime)
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil {
		s.cutShort++
	} else {
		s.finished = append(s.finished, core.SlotFromContext(ctx))
	}
	if s.failing.Load() {
		return errors.New("exit code 1")
	}
	return err
}
