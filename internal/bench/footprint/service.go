//go:build linux

package footprint

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/internal/backends"
)

// Jobs is the number of jobs in the idle service. They are all due at the same time.
const Jobs = 10

const (
	runTime          = 2 * time.Second // of a job
	samplesPerPeriod = 120             // of the number of connections
)

// Service is the cost of the idle service.
type Service struct {
	Periods     []Counts // one for each period, in which each job ran once
	Total       Counts   // of all periods
	Connections float64  // the mean
	Between     int      // connections between the runs: the median in the second halves of the periods
}

// A replica is one process of the idle service. lead and loop return when ctx ends, or with an error.
type replica interface {
	// lead campaigns for the leader's lock, and calls term while it holds the lock.
	lead(ctx context.Context, term func(context.Context) error) error

	// loop competes for a job in each period, and calls run if this replica wins.
	loop(ctx context.Context, j *job, run func(context.Context) error) error

	close() error
}

// A job is what the replicas share of one job.
type job struct {
	name   string
	period time.Duration

	// begun is the start of the last period in which the job ran, in Unix seconds. Only peers use it, because
	// they have no record of runs.
	begun atomic.Int64
}

// A service is the running replicas.
type service struct {
	size     Size
	replicas []replica
	loops    sync.WaitGroup
	terms    atomic.Int64 // that leaders have begun
	runs     atomic.Int64 // that jobs have finished
}

func measureService(ctx context.Context, subject Subject, s server, at backends.Endpoint, size Size) (_ Service, err error) {
	app := service{size: size}
	ctx, stop := context.WithCancelCause(ctx)
	defer func() {
		stop(nil)
		err = errors.Join(err, app.close())
	}()
	for range Replicas {
		r, err := subject.openReplica(ctx, at)
		if err != nil {
			return Service{}, err
		}
		app.replicas = append(app.replicas, r)
	}
	first := firstPeriod(time.Now(), size.Period)
	if err := sleep(ctx, time.Until(first)); err != nil {
		return Service{}, err
	}
	app.start(ctx, stop)
	// The counters are read three quarters into each period, far from the runs on either side.
	result, err := app.watch(ctx, s, first.Add(size.Period*3/4))
	if ctx.Err() != nil {
		return Service{}, context.Cause(ctx)
	}
	return result, err
}

// start runs the election and the jobs on each replica until ctx ends. It calls fail if one of them ends earlier.
func (app *service) start(ctx context.Context, fail context.CancelCauseFunc) {
	term := func(ctx context.Context) error {
		app.terms.Add(1)
		<-ctx.Done()
		return context.Cause(ctx)
	}
	run := func(ctx context.Context) error {
		defer app.runs.Add(1)
		return sleep(ctx, runTime)
	}
	for _, r := range app.replicas {
		app.loops.Go(func() { fail(errors.Join(errors.New("the election has ended"), r.lead(ctx, term))) })
	}
	for i := range Jobs {
		j := &job{name: fmt.Sprint("job", i), period: app.size.Period}
		for _, r := range app.replicas {
			app.loops.Go(func() { fail(errors.Join(fmt.Errorf("the loop of %s has ended", j.name), r.loop(ctx, j, run))) })
		}
	}
}

// watch reads the counters at start, and again after each period.
func (app *service) watch(ctx context.Context, s server, start time.Time) (Service, error) {
	size := app.size
	if err := sleep(ctx, time.Until(start)); err != nil {
		return Service{}, err
	}
	first, err := s.counts(ctx)
	if err != nil {
		return Service{}, err
	}
	var result Service
	var all, between samples
	previous := first
	for range size.Periods {
		runs := app.runs.Load()
		for i := range samplesPerPeriod {
			due := start.Add(size.Period * time.Duration(i+1) / samplesPerPeriod)
			if err := sleep(ctx, time.Until(due)); err != nil {
				return Service{}, err
			}
			n, err := s.connections(ctx)
			if err != nil {
				return Service{}, err
			}
			all = append(all, n)
			if due.Sub(due.Truncate(size.Period)) >= size.Period/2 {
				between = append(between, n)
			}
		}
		current, err := s.counts(ctx)
		if err != nil {
			return Service{}, err
		}
		if err := app.checkWork(app.runs.Load() - runs); err != nil {
			return Service{}, err
		}
		result.Periods = append(result.Periods, current.minus(previous))
		previous = current
		start = start.Add(size.Period)
	}
	result.Total = previous.minus(first)
	result.Connections = all.mean()
	result.Between = between.median()
	return result, nil
}

// firstPeriod returns the start of the period in which the service starts. That is the current period only during its
// first quarter, so that the service has half a period for its new tables and connections, which do not count.
func firstPeriod(now time.Time, period time.Duration) time.Time {
	current := now.Truncate(period)
	if now.Sub(current) > period/4 {
		return current.Add(period)
	}
	return current
}

// checkWork makes sure that a low count is not that of a service that has failed.
func (app *service) checkWork(runsInPeriod int64) error {
	if terms := app.terms.Load(); terms != 1 {
		return fmt.Errorf("there were %d leaders instead of one", terms)
	}
	if runsInPeriod != Jobs {
		return fmt.Errorf("%d jobs ran %d times in one period", Jobs, runsInPeriod)
	}
	return nil
}

// close waits for the loops, whose context must have ended, and closes the replicas.
func (app *service) close() (err error) {
	app.loops.Wait()
	for _, r := range app.replicas {
		err = errors.Join(err, r.close())
	}
	return err
}

const leaderLock = "leader"

// distlockReplica uses distlock's own election and jobs.
type distlockReplica struct{ locks distlock.Provider }

func openDistlock(ctx context.Context, at backends.Endpoint) (replica, error) {
	locks, err := backends.Open(ctx, at.URL, nil)
	return distlockReplica{locks}, err
}

func (r distlockReplica) lead(ctx context.Context, term func(context.Context) error) error {
	return distlock.Elect(ctx, r.locks.NewLock(leaderLock), term)
}

func (r distlockReplica) loop(ctx context.Context, j *job, run func(context.Context) error) error {
	return distlock.NewJob(r.locks, j.name, distlock.Every(j.period, nil), nil).Loop(ctx, run)
}

func (r distlockReplica) close() error { return r.locks.Close() }
