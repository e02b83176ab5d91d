package otellock

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.opentelemetry.io/otel/metric"

	"github.com/distlock/distlock-go/core"
)

// WatchJobs registers gauges of all jobs on the backend of p, whichever process runs them:
// distlock.job.state, distlock.job.ok, distlock.job.overdue, distlock.job.over_time, distlock.job.paused,
// distlock.job.duration and distlock.job.last_success.timestamp, and the counters distlock.job.failed_runs
// and distlock.job.missed_runs. distlock.backend.up says whether the
// jobs could be read; while it is 0, the other gauges have no values. In Prometheus the names are those
// of "distlock serve".
//
// Each collection reads the backend by [core.ListJobs], so a few processes should watch, not all. A
// collection waits a second at most, and then reports the previous read. A read fails after 30 seconds.
//
// Call stop before p is closed. The gauges tell providers apart by backend only, so watch one provider
// for each backend. The error is that of [Observer.Watch].
func (o *Observer) WatchJobs(p core.LockProvider) (stop func() error, err error) {
	backend, err := backendOf(p)
	if err != nil {
		return nil, err
	}
	g := &jobGauges{backend: backend}
	var errs [11]error
	g.up, errs[0] = o.meter.Int64ObservableGauge("distlock.backend.up", metric.WithDescription("1 if the last read of the backend succeeded, else 0."))
	g.state, errs[1] = o.meter.Int64ObservableGauge("distlock.job.state", metric.WithDescription("1, with the current state of the job."))
	g.ok, errs[2] = o.meter.Int64ObservableGauge("distlock.job.ok", metric.WithDescription("1 if the job is healthy, else 0."))
	g.overdue, errs[3] = o.meter.Int64ObservableGauge("distlock.job.overdue", metric.WithDescription("1 if the job is overdue, else 0."))
	g.overTime, errs[4] = o.meter.Int64ObservableGauge("distlock.job.over_time", metric.WithDescription("1 if the job is still running after its time limit, else 0."))
	g.duration, errs[5] = o.meter.Float64ObservableGauge("distlock.job.duration", metric.WithUnit("s"), metric.WithDescription("Duration of the last attempt; so far, while it runs."))
	g.lastSuccess, errs[6] = o.meter.Float64ObservableGauge("distlock.job.last_success.timestamp", metric.WithUnit("s"), metric.WithDescription("Unix time of the end of the last successful run."))
	g.paused, errs[7] = o.meter.Int64ObservableGauge("distlock.job.paused", metric.WithDescription("1 if the job is paused, else 0."))
	g.failed, errs[8] = o.meter.Int64ObservableCounter("distlock.job.failed_runs", metric.WithDescription("Attempts and starts that have failed or were interrupted."))
	g.missed, errs[9] = o.meter.Int64ObservableCounter("distlock.job.missed_runs", metric.WithDescription("Slots that no host has begun."))
	reader := newJobReader(p)
	var registration metric.Registration
	registration, errs[10] = o.meter.RegisterCallback(func(ctx context.Context, to metric.Observer) error {
		if read := reader.latest(ctx); read != nil {
			g.observe(to, read)
		}
		return nil
	}, g.up, g.state, g.ok, g.overdue, g.overTime, g.duration, g.lastSuccess, g.paused, g.failed, g.missed)
	stop = func() error {
		reader.close()
		if registration == nil {
			return nil
		}
		return registration.Unregister()
	}
	if err := errors.Join(errs[:]...); err != nil {
		_ = stop() // The first error is more informative.
		return nil, fmt.Errorf("otellock: creating the gauges of jobs: %w", err)
	}
	return stop, nil
}

// jobGauges are the instruments of [Observer.WatchJobs].
type jobGauges struct {
	backend string

	up, state, ok, overdue, overTime, paused metric.Int64ObservableGauge
	failed, missed                           metric.Int64ObservableCounter
	duration, lastSuccess                    metric.Float64ObservableGauge
}

func (g *jobGauges) observe(to metric.Observer, read *jobRead) {
	backend := backendKey.String(g.backend)
	to.ObserveInt64(g.up, oneIf(read.err == nil), metric.WithAttributes(backend))
	for _, s := range read.jobs {
		name := nameKey.String(s.Name)
		job := metric.WithAttributes(backend, name)
		state := string(s.State)
		if s.Retired { // An alert on the state "failed" must end.
			state = "retired"
		}
		to.ObserveInt64(g.state, 1, metric.WithAttributes(backend, name, stateKey.String(state)))
		to.ObserveInt64(g.ok, oneIf(s.Healthy()), job)
		to.ObserveInt64(g.overdue, oneIf(s.Overdue), job)
		to.ObserveInt64(g.overTime, oneIf(s.OverTime), job)
		to.ObserveInt64(g.paused, oneIf(!s.PausedUntil.IsZero()), job)
		to.ObserveInt64(g.failed, int64(s.FailedRuns), job)
		to.ObserveInt64(g.missed, int64(s.MissedRuns), job)
		if !s.LastSuccess.IsZero() {
			to.ObserveFloat64(g.lastSuccess, unixSeconds(s.LastSuccess), job)
		}
		switch run := s.LastRun; {
		case run == nil || run.Start.IsZero():
		case !run.End.IsZero():
			to.ObserveFloat64(g.duration, max(0, run.End.Sub(run.Start).Seconds()), job)
		case s.State == core.JobRunning: // The clock of its host may be ahead.
			to.ObserveFloat64(g.duration, max(0, time.Since(run.Start).Seconds()), job)
		}
	}
}
