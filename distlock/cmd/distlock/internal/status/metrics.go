package status

import (
	"io"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/expfmt"

	"github.com/distlock/distlock-go/distlock"
)

// MetricsType is the content type of what WriteMetrics writes.
const MetricsType = "text/plain; version=" + expfmt.TextVersion + "; charset=utf-8"

// WriteMetrics writes the snapshot in the text format of Prometheus. The names and labels are those that
// the metrics of adapters/otel have there. What the snapshot does not know has no series.
func (s *Snapshot) WriteMetrics(w io.Writer) error { return writeMetrics(w, s.metrics()) }

// A Line is what only a runner knows of a line of its crontab.
type Line struct {
	Source     string // the file and the number of the line
	Unrecorded bool   // the backend does not get the results
	Succeeded  int    // the runs of this runner
	Failed     int

	EveryHost   bool      // the success of another host says nothing about this one
	LastSuccess time.Time // when a run of this runner last ended so, or zero
	LastFailure time.Time
}

// Lines has the lines of a crontab by the names of their jobs.
type Lines map[string]Line

// WriteMetrics writes the results that the backend does not get.
func (l Lines) WriteMetrics(w io.Writer) error {
	desc := prometheus.NewDesc("distlock_cron_runs_total", "Runs on this host of a line with --every-host, --overlap or @reboot.", []string{"distlock_name", "distlock_state"}, nil)
	last := prometheus.NewDesc("distlock_cron_last_run_timestamp_seconds", "When a run of such a line last ended on this host with that result.",
		[]string{"distlock_name", "distlock_state", "distlock_every_host"}, nil)
	return writeMetrics(w, []metric{{desc, prometheus.CounterValue, l.addRuns}, {last, prometheus.GaugeValue, l.addLastRuns}})
}

func (l Lines) addRuns(add addFunc) {
	for name, line := range l {
		if line.Unrecorded {
			add(float64(line.Succeeded), name, string(distlock.JobSucceeded))
			add(float64(line.Failed), name, string(distlock.JobFailed))
		}
	}
}

func (l Lines) addLastRuns(add addFunc) {
	for name, line := range l {
		for state, at := range map[distlock.JobState]time.Time{distlock.JobSucceeded: line.LastSuccess, distlock.JobFailed: line.LastFailure} {
			if line.Unrecorded && !at.IsZero() {
				add(float64(at.UnixMilli())/1000, name, string(state), strconv.FormatBool(line.EveryHost))
			}
		}
	}
}

func writeMetrics(w io.Writer, metrics []metric) error {
	// Each metric has a registry of its own, so that only one is in memory at a time.
	for _, m := range metrics {
		registry := prometheus.NewRegistry()
		if err := registry.Register(m); err != nil {
			return err
		}
		families, err := registry.Gather()
		if err != nil {
			return err
		}
		for _, family := range families {
			if _, err := expfmt.MetricFamilyToText(w, family); err != nil {
				return err
			}
		}
	}
	return nil
}

func (s *Snapshot) metrics() []metric {
	backend := prometheus.Labels{"distlock_backend": s.Kind}
	total := func(name, help string, value float64, known bool) metric {
		return metric{prometheus.NewDesc(name, help, nil, backend), prometheus.GaugeValue, func(add addFunc) {
			if known {
				add(value)
			}
		}}
	}
	eachJob := func(name, help string, value func(distlock.JobStatus) (v float64, known bool)) metric {
		return metric{prometheus.NewDesc(name, help, []string{"distlock_name"}, backend), prometheus.GaugeValue, func(add addFunc) {
			for _, job := range s.Jobs {
				if v, known := value(job); known {
					add(v, job.Name)
				}
			}
		}}
	}
	counter := func(name, help string, count func(distlock.JobStatus) int) metric {
		m := eachJob(name, help, func(j distlock.JobStatus) (float64, bool) { return float64(count(j)), true })
		m.kind = prometheus.CounterValue
		return m
	}
	holders, waiters := s.Totals()
	up := s.Err == nil && s.Missing == ""
	listed := up && s.LocksErr == nil
	return []metric{
		total("distlock_backend_up", "1 if the last read of the backend has succeeded.", oneIf(up), true),
		total("distlock_holders", "Holders of all locks and semaphores.", float64(holders), listed),
		total("distlock_waiters", "Waiters for all locks and semaphores.", float64(waiters), listed),
		eachJob("distlock_job_duration_seconds", "Duration of the last attempt of the job; so far, while it runs.",
			func(j distlock.JobStatus) (float64, bool) {
				if j.LastRun == nil {
					return 0, false
				}
				d, known := Duration(*j.LastRun, s.Time.Add(s.Took))
				return d.Seconds(), known
			}),
		eachJob("distlock_job_last_success_timestamp_seconds", "Unix time of the end of the last successful run of the job.",
			func(j distlock.JobStatus) (float64, bool) {
				return float64(j.LastSuccess.UnixMilli()) / 1000, !j.LastSuccess.IsZero()
			}),
		eachJob("distlock_job_ok", "1 if the job passes distlock jobs --check.",
			func(j distlock.JobStatus) (float64, bool) { return oneIf(j.Healthy()), true }),
		eachJob("distlock_job_over_time", "1 if the job is still running after its time limit.",
			func(j distlock.JobStatus) (float64, bool) { return oneIf(j.OverTime), true }),
		eachJob("distlock_job_overdue", "1 if no run of the job has started within the grace of a slot.",
			func(j distlock.JobStatus) (float64, bool) { return oneIf(j.Overdue), true }),
		eachJob("distlock_job_paused", "1 if the job is paused.",
			func(j distlock.JobStatus) (float64, bool) { return oneIf(!j.PausedUntil.IsZero()), true }),
		counter("distlock_job_failed_runs_total", "Attempts and starts of the job that have failed or were interrupted.",
			func(j distlock.JobStatus) int { return j.FailedRuns }),
		counter("distlock_job_missed_runs_total", "Slots of the job that no host has begun.",
			func(j distlock.JobStatus) int { return j.MissedRuns }),
		{prometheus.NewDesc("distlock_job_state", "1 for the current state of the job.", []string{"distlock_name", "distlock_state"}, backend), prometheus.GaugeValue,
			func(add addFunc) {
				for _, job := range s.Jobs {
					state := string(job.State)
					if job.Retired { // An alert on the state "failed" must end.
						state = "retired"
					}
					add(1, job.Name, state)
				}
			}},
	}
}

// Duration returns how long a run has taken, so far if it is still running. That is not known of a run
// that was interrupted.
func Duration(run distlock.JobRun, now time.Time) (d time.Duration, known bool) {
	switch {
	case !run.End.IsZero():
		return max(run.End.Sub(run.Start), 0), true
	case run.Outcome == distlock.JobRunning:
		return max(now.Sub(run.Start), 0), true
	}
	return 0, false
}

func oneIf(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// A metric is a prometheus.Collector whose series are what a function adds.
type metric struct {
	desc   *prometheus.Desc
	kind   prometheus.ValueType
	series func(add addFunc)
}

type addFunc func(value float64, labels ...string)

func (m metric) Describe(to chan<- *prometheus.Desc) { to <- m.desc }

func (m metric) Collect(to chan<- prometheus.Metric) {
	m.series(func(value float64, labels ...string) {
		// Only a label that is not valid UTF-8 is an error, and the library allows no such name.
		if series, err := prometheus.NewConstMetric(m.desc, m.kind, value, labels...); err == nil {
			to <- series
		}
	})
}
