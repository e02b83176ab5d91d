//go:build unix

package alerttest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/core/memory"
	"github.com/distlock/distlock-go/internal/testenv"
)

// An expectation lists all alerts that fire at some time from one minute to another. Each is the name of a
// rule, followed by that of a job or lock if the alert has one.
type expectation struct {
	from, to int
	alerts   []string
}

// judge lets promtool evaluate the rules on the series.
func judge(t *testing.T, series map[string][]string, expectations ...expectation) {
	t.Helper()
	type object = map[string]any
	var inputs, checks []object
	for name, values := range series {
		inputs = append(inputs, object{"series": name, "values": strings.Join(values, " ")})
	}
	for _, e := range expectations {
		samples := []object{}
		for _, alert := range e.alerts {
			labels := fmt.Sprintf(`alertname=%q, distlock_backend="memory"`, strings.Fields(alert)[0])
			if rule := strings.Fields(alert)[0]; rule == "JobMetricsStale" || rule == "CronLineFailed" { // Their series have no backend.
				labels = fmt.Sprintf("alertname=%q", rule)
			}
			if _, name, ok := strings.Cut(alert, " "); ok {
				labels += fmt.Sprintf(", distlock_name=%q", name)
			}
			samples = append(samples, object{"labels": "{" + labels + "}", "value": 1})
		}
		checks = append(checks, object{
			"expr":      fmt.Sprintf(`group without (alertstate, file) (count_over_time(ALERTS{alertstate="firing"}[%dm30s]))`, e.to-e.from),
			"eval_time": fmt.Sprint(e.to, "m"), "exp_samples": samples,
		})
	}
	rules, err := filepath.Abs(rulesFile)
	require.NoError(t, err)
	text, err := json.Marshal(object{ // JSON is YAML.
		"rule_files": []string{rules}, "evaluation_interval": "1m",
		"tests": []object{{"interval": "1m", "input_series": inputs, "promql_expr_test": checks}},
	})
	require.NoError(t, err)
	file := filepath.Join(t.TempDir(), "test.yml")
	require.NoError(t, os.WriteFile(file, text, 0o600))
	promtool(t, "", "test", "rules", file)
}

// promtool runs promtool, which must succeed, and returns its output.
func promtool(t *testing.T, input string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), testenv.Promtool(t), args...)
	cmd.Stdin = strings.NewReader(input)
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
	return string(out)
}

// The day has standbys of an election and of a long job, callers that give up on a holder, and a
// deployment every six hours, in which one process is closed while it holds a lock.
func TestNightlyNoAlertOnAHealthyDay(t *testing.T) {
	locktest.Nightly(t)
	t.Parallel()
	const day = 24 * 60
	judge(t, runFleet(t, day, func(f *fleet) {
		for at := time.Hour + 46*time.Minute; at < day*time.Minute; at += 6 * time.Hour {
			f.sleepUntil(at)
			p := f.processes[hosts[2]]
			h, err := p.NewLock("cache").Acquire(f.t.Context())
			require.NoError(f.t, err)
			require.NoError(f.t, p.Close())
			require.ErrorIs(f.t, h.Err(), core.ErrLost)
			time.Sleep(10 * time.Second) // It is scraped once more.
			for _, name := range slices.Concat(hosts, monitors) {
				f.stop(name)
				time.Sleep(30 * time.Second)
				f.start(name)
			}
		}
	}), expectation{0, day, nil})
}

// failUnrecordedLines is an incident of runners, which the fleet lacks.
// Both lines fail on host a after ten minutes, succeed on host b after twenty, and on host a after thirty.
func failUnrecordedLines(t *testing.T) {
	series := make(map[string][]string)
	for _, name := range []string{"local", "overlap"} {
		add := func(host, state string, values ...string) {
			series[fmt.Sprintf(`distlock_cron_last_run_timestamp_seconds{distlock_name=%q, distlock_state=%q, distlock_every_host="%v", instance=%q}`,
				name, state, name == "local", host)] = values
		}
		add("a", "failed", "_x10", "600x30")
		add("b", "succeeded", "1x19", "1200x20")
		add("a", "succeeded", "_x30", "1800x10")
	}
	judge(t, series, expectation{0, 9, nil}, expectation{12, 19, []string{"CronLineFailed local", "CronLineFailed overlap"}},
		expectation{21, 29, []string{"CronLineFailed local"}}, expectation{31, 40, nil})
}

// An incident begins while no job runs, and is repaired a quarter of an hour later.
type incident struct {
	name   string
	begin  func(f *fleet) (repair func())
	alerts []string // all that fire, except those of counts
	counts []string // the alerts on counters, which last for an hour
	over   []string // those of them that have ended before the repair
}

func incidents() []incident {
	cutOff := func(name string) func(f *fleet) func() {
		return func(f *fleet) func() {
			f.processes[name].cutOff.Store(true)
			return func() { f.processes[name].cutOff.Store(false) }
		}
	}
	resetExtra := func(f *fleet) {
		require.NoError(f.t, core.NewJob(f.connect(nil), "extra", nil, nil).Reset(f.t.Context()))
	}
	runExtra := func(f *fleet) {
		require.NoError(f.t, core.NewJob(f.connect(nil), "extra", core.Daily(time.UTC), nil).Run(f.t.Context(), nothing))
	}
	// extraJob runs a job once, in a process that nobody scrapes. The repair ends the run, resets the job and runs it again.
	extraJob := func(opts *core.JobOptions, fn func(p *process, cancel func(), repaired <-chan struct{})) func(f *fleet) func() {
		return func(f *fleet) func() {
			p, repaired := f.connect(nil), make(chan struct{})
			ctx, cancel := context.WithCancel(f.t.Context())
			job := core.NewJob(p, "extra", core.Daily(time.UTC), opts)
			go job.Run(ctx, func(context.Context) error {
				fn(p, cancel, repaired)
				return nil
			})
			return func() {
				close(repaired)
				cancel()
				resetExtra(f)
				runExtra(f)
			}
		}
	}
	breakLeader := func(f *fleet) {
		_, err := f.connect(nil).Break(f.t.Context(), core.KindLock, "leader")
		require.NoError(f.t, err)
	}
	all := []incident{
		{name: "a standby loses the backend", begin: cutOff(hosts[2]), alerts: []string{"LockBackendUnavailable"}},
		{name: "a monitor loses the backend", begin: cutOff(monitors[0]), alerts: []string{"LockBackendDown"}},
		{name: "the first loss of a process", alerts: []string{"LockLost"}, over: []string{"LockLost"}, begin: func(f *fleet) func() {
			breakLeader(f)
			return func() {}
		}},
		{name: "a process exits after a loss", alerts: []string{"LockLost"}, over: []string{"LockLost"}, begin: func(f *fleet) func() {
			breakLeader(f)
			time.Sleep(time.Minute)
			f.stop(hosts[0])
			return func() {}
		}},
		{name: "a holder hangs", alerts: []string{"LockWaitTooLong"}, begin: func(f *fleet) func() {
			h, err := f.connect(nil).NewLock("stuck").Acquire(f.t.Context())
			require.NoError(f.t, err)
			go core.Do(f.t.Context(), f.processes[hosts[0]].NewLock("stuck"), func(context.Context) error { return nil })
			return func() { require.NoError(f.t, h.Release(f.t.Context())) }
		}},
		{name: "a stranger holds the leader's lock", alerts: []string{"NoLeader leader"}, begin: func(f *fleet) func() {
			f.stop(hosts...)
			h, err := f.connect(nil).NewLock("leader").Acquire(f.t.Context())
			require.NoError(f.t, err)
			f.start(hosts...)
			return func() { require.NoError(f.t, h.Release(f.t.Context())) }
		}},
		{name: "all hosts are gone", alerts: []string{"NoLeader leader", "JobOverdue frequent"}, begin: func(f *fleet) func() {
			f.stop(hosts...)
			return func() { f.start(hosts...) }
		}},
		{name: "a job fails again and again", alerts: []string{"JobFailed frequent"}, begin: func(f *fleet) func() {
			f.failing.Store(true)
			return func() { f.failing.Store(false) }
		}},
		{name: "the host of a job dies", alerts: []string{"JobFailed extra"}, begin: extraJob(nil, func(p *process, _ func(), repaired <-chan struct{}) {
			p.cutOff.Store(true)
			<-repaired
		})},
		{name: "nobody starts a job", alerts: []string{"JobOverdue frequent"}, begin: func(f *fleet) func() {
			f.disabled.Store(true)
			return func() { f.disabled.Store(false) }
		}},
		{name: "a job hangs", alerts: []string{"JobRunningTooLong extra"}, begin: extraJob(&core.JobOptions{MaxTime: time.Minute}, func(_ *process, _ func(), repaired <-chan struct{}) {
			<-repaired
		})},
		{name: "a job is stopped", alerts: []string{"JobUnhealthy extra"}, begin: extraJob(nil, func(_ *process, cancel func(), _ <-chan struct{}) { cancel() })},
		{name: "all monitors are gone", alerts: []string{"JobMetricsMissing"}, begin: func(f *fleet) func() {
			f.stop(monitors...)
			return func() { f.start(monitors...) }
		}},
		{name: "a retry takes long", alerts: []string{"JobFailed extra"}, begin: func(f *fleet) func() {
			job := core.NewJob(f.connect(nil), "extra", core.Daily(time.UTC), &core.JobOptions{Attempts: 3, RetryDelay: 5 * time.Minute})
			failed, repaired := false, make(chan struct{})
			go job.Run(f.t.Context(), func(context.Context) error {
				if !failed {
					failed = true
					return errors.New("the disk is full")
				}
				<-repaired
				return nil
			})
			return func() { close(repaired) }
		}},
		{name: "a job succeeds between two scrapes and runs again", alerts: []string{"JobFailed extra"}, counts: []string{"JobMissedRuns extra"}, begin: func(f *fleet) func() {
			job := core.NewJob(f.connect(nil), "extra", core.Every(5*time.Minute, time.UTC), &core.JobOptions{Attempts: 1, Grace: 3 * time.Hour})
			require.Error(f.t, job.Run(f.t.Context(), func(context.Context) error { return errors.New("the disk is full") }))
			return func() { // Each later scrape finds the job running.
				go func() {
					for _, end := range []time.Duration{125*time.Minute + 30*time.Second, 3 * time.Hour} {
						_ = job.Run(f.t.Context(), func(ctx context.Context) error { return pause(ctx, time.Until(f.begin.Add(end))) })
					}
				}()
			}
		}},
		{name: "each first attempt fails", counts: []string{"JobFailsOften extra"}, begin: func(f *fleet) func() {
			job := core.NewJob(f.connect(nil), "extra", core.Every(time.Minute, time.UTC), &core.JobOptions{Grace: 3 * time.Hour})
			for range 4 {
				require.Error(f.t, job.Run(f.t.Context(), func(context.Context) error { return errors.New("the disk is full") }))
				require.NoError(f.t, job.Run(f.t.Context(), nothing))
				time.Sleep(time.Minute)
			}
			return func() {}
		}},
		{name: "a job starts only once", alerts: []string{"JobOverdue extra"}, begin: func(f *fleet) func() {
			job := core.NewJob(f.connect(nil), "extra", core.Every(5*time.Minute, time.UTC), &core.JobOptions{Grace: 2 * time.Minute})
			require.NoError(f.t, job.Run(f.t.Context(), nothing))
			return func() {
				resetExtra(f)
				runExtra(f)
			}
		}},
		{name: "a job vanishes", alerts: []string{"JobMissing extra"}, begin: func(f *fleet) func() {
			runExtra(f)
			time.Sleep(2 * time.Minute)
			resetExtra(f)
			return func() { runExtra(f) }
		}},
		{name: "all jobs vanish", alerts: []string{"NoJobs", "JobMissing long", "JobMissing frequent"}, begin: func(f *fleet) func() {
			monitor := func(server *memory.Server) {
				f.stop(monitors...)
				f.server = server
				f.start(monitors...)
			}
			full := f.server
			monitor(memory.NewServer())
			return func() { monitor(full) }
		}},
		{name: "nobody writes the text file", alerts: []string{"JobMetricsStale"}, begin: func(f *fleet) func() {
			f.cronDead.Store(true)
			return func() { f.cronDead.Store(false) }
		}},
	}
	for _, in := range all {
		if slices.Contains([]string{"the host of a job dies", "a job starts only once", "a job hangs", "a job is stopped", "all jobs vanish"}, in.name) {
			all = append(all, withFailingReads(in))
		}
	}
	return all
}

// withFailingReads returns an incident in which every second read of the jobs fails too.
func withFailingReads(in incident) incident {
	return incident{name: in.name + ", and reads fail", alerts: append([]string{"LockBackendDown"}, in.alerts...), begin: func(f *fleet) func() {
		f.flaky.Store(true)
		repair := in.begin(f)
		return func() {
			f.flaky.Store(false)
			repair()
		}
	}}
}

// Each incident fires its own alerts and no others. They last until the repair, and end after it.
func TestNightlyEachAlertFiresInItsIncident(t *testing.T) {
	locktest.Nightly(t)
	t.Parallel()
	const begin, repair, end = 106, 121, 140
	proven := map[string]bool{}
	for _, incident := range incidents() {
		for _, alert := range slices.Concat(incident.alerts, incident.counts) {
			proven[strings.Fields(alert)[0]] = true
		}
		t.Run(incident.name, func(t *testing.T) {
			last := end
			if incident.counts != nil {
				last = repair + 65
			}
			series := runFleet(t, last, func(f *fleet) {
				f.sleepUntil(begin*time.Minute + 30*time.Second)
				undo := incident.begin(f)
				f.sleepUntil(repair*time.Minute + 30*time.Second)
				undo()
			})
			lasting := slices.DeleteFunc(slices.Clone(incident.alerts), func(alert string) bool { return slices.Contains(incident.over, alert) })
			during := incident.alerts
			if during == nil { // The counters have risen before the repair.
				during = incident.counts
				lasting = incident.counts
			}
			judge(t, series, expectation{0, begin, nil}, expectation{begin, end, slices.Concat(incident.alerts, incident.counts)},
				expectation{begin + 9, begin + 9, during}, expectation{repair, repair, lasting},
				expectation{repair + 10, end, incident.counts}, expectation{last, last, nil})
		})
	}
	proven["CronLineFailed"] = t.Run("lines that are not recorded fail", failUnrecordedLines)
	proven["PartitionsNotRunning"] = t.Run("partitions do not run", stopPartitions)
	promtool(t, "", "check", "rules", "--lint-fatal", rulesFile)
	rules, err := os.ReadFile(rulesFile)
	require.NoError(t, err)
	for _, rule := range regexp.MustCompile(`- alert: (\w+)`).FindAllStringSubmatch(string(rules), -1) {
		require.True(t, proven[rule[1]], "no incident fires %s", rule[1])
	}
}
