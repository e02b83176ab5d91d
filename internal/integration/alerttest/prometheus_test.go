//go:build unix

package alerttest

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/testenv"
)

// A Prometheus with the rules as they are scrapes a program that uses adapters/otel, and another one
// scrapes distlock serve. All is well at first, then jobs fail, and then Redis is killed.
func TestNightlyPrometheusFiresTheRules(t *testing.T) {
	locktest.Nightly(t)
	t.Parallel()
	d := backends.Named("redis").New(t, backends.Config{})
	tool := filepath.Join(t.TempDir(), "distlock")
	out, err := exec.Command("go", "build", "-ldflags=-w", "-o", tool, "../../../distlock/cmd/distlock").CombinedOutput()
	require.NoError(t, err, "%s", out)
	p, program := startProgram(t, backends.With(d.URL, "lease=45s"))
	serve := startServe(t, tool, d.URL)

	var work sync.WaitGroup
	t.Cleanup(work.Wait)
	daily := core.Daily(time.FixedZone("noon", (12-time.Now().UTC().Hour())*3600)) // No slot ends during the test.
	for range 2 {                                                                  // One of each stands by.
		work.Go(func() {
			_ = core.Elect(t.Context(), p.NewLock("leader"), func(ctx context.Context) error { return pause(ctx, time.Hour) })
		})
		work.Go(func() {
			_ = core.NewJob(p, "long", daily, &core.JobOptions{Attempts: 1}).Run(t.Context(), func(ctx context.Context) error { return pause(ctx, time.Hour) })
		})
	}
	require.NoError(t, core.NewJob(p, `"done" <b>`, daily, nil).Run(t.Context(), nothing))
	require.Eventually(t, func() bool {
		a, _ := core.ActivityOf(p)
		return a.Holding("leader") && a.Holding("long") && len(a.Waits) == 2
	}, hangLimit, tick)

	rules, err := os.ReadFile(rulesFile)
	require.NoError(t, err)
	ofProgram, ofServe := testenv.NewPrometheus(t, string(rules), program), testenv.NewPrometheus(t, string(rules), serve)
	for _, server := range []*testenv.Prometheus{ofProgram, ofServe} {
		awaitResult(t, server, "count_over_time(distlock_job_ok[1h]) > 3", `"done" <b>`, "long")
		awaitResult(t, server, "count_over_time(ALERTS[1h])") // None was even pending.
	}
	awaitResult(t, ofProgram, "distlock_wait_longest_seconds == 0", "")

	require.Error(t, core.NewJob(p, "failed", daily, nil).Run(t.Context(), func(context.Context) error { return errors.New("the disk is full") }))
	require.Eventually(t, func() bool { // A busy machine may miss the slot.
		return core.NewJob(p, "overdue", core.Every(5*time.Second, time.UTC), &core.JobOptions{Grace: time.Second}).Run(t.Context(), nothing) == nil
	}, hangLimit, tick)
	work.Go(func() {
		_ = core.NewJob(p, "hung", daily, &core.JobOptions{MaxTime: time.Second}).Run(t.Context(), func(context.Context) error { return pause(t.Context(), time.Hour) })
	})
	_, err = core.Break(t.Context(), p, core.KindLock, "leader")
	require.NoError(t, err)
	const firing = `ALERTS{alertstate="firing", distlock_backend="redis"}`
	jobs := []string{"JobFailed failed", "JobOverdue overdue", "JobRunningTooLong hung"}
	awaitResult(t, ofServe, firing, jobs...)
	awaitResult(t, ofProgram, firing, append(jobs, "LockLost")...)

	textFile, err := exec.Command(tool, "jobs", "--prometheus", "--backend", d.URL).Output()
	require.NoError(t, err)
	served, exported := get(t, "http://"+serve+"/metrics"), get(t, "http://"+program+"/metrics")
	require.Len(t, jobSeries(served), 1+5*8+2) // Two of the five jobs have had a success.
	require.Equal(t, jobSeries(served), jobSeries(exported))
	require.Equal(t, jobSeries(served), jobSeries(string(textFile)))
	for _, metrics := range []string{served, exported, string(textFile)} {
		promtool(t, metrics, "check", "metrics")
	}

	require.NoError(t, d.Servers[0].Kill())
	awaitResult(t, ofServe, firing, append(jobs, "LockBackendDown")...) // An outage resolves no alert.
	awaitResult(t, ofProgram, firing, append(jobs, "LockBackendDown", "LockBackendUnavailable", "LockLost", "NoLeader leader")...)
}

// startProgram opens a provider with all gauges, and returns the address of its metrics too.
func startProgram(t *testing.T, url string) (p core.Provider, addr string) {
	t.Helper()
	observer, registry := newObserver(t)
	p, err := distlock.OpenWith(t.Context(), url, &distlock.Options{Observer: observer})
	require.NoError(t, err)
	stopLocks, err := observer.Watch(p, "leader")
	require.NoError(t, err)
	stopJobs, err := observer.WatchJobs(p)
	require.NoError(t, err)
	server := httptest.NewServer(promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	t.Cleanup(func() {
		server.Close()
		require.NoError(t, errors.Join(stopLocks(), stopJobs(), p.Close()))
	})
	return p, server.Listener.Addr().String()
}

// startServe starts distlock serve, and returns its address.
func startServe(t *testing.T, tool, url string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), tool, "serve", "--backend", url, "--listen", "127.0.0.1:0")
	stderr, err := cmd.StderrPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() })
	line, _ := bufio.NewReader(stderr).ReadString('\n')
	go io.Copy(io.Discard, stderr)
	addr := regexp.MustCompile(`127\.0\.0\.1:\d+`).FindString(line)
	require.NotEmpty(t, addr, line)
	return addr
}

func get(t *testing.T, url string) string {
	t.Helper()
	response, err := http.Get(url)
	require.NoError(t, err)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	require.NoError(t, err)
	require.Equal(t, http.StatusOK, response.StatusCode, "%s", body)
	return string(body)
}

// awaitResult waits until a query has exactly these results. Each is written as the name of its alert and that of
// its job or lock, where it has them.
func awaitResult(t *testing.T, server *testenv.Prometheus, query string, want ...string) {
	t.Helper()
	promtool := testenv.Promtool(t)
	require.EventuallyWithT(t, func(t *assert.CollectT) {
		out, err := exec.Command(promtool, "query", "instant", "--format=json", server.URL(), query).Output()
		require.NoError(t, err)
		var samples []struct{ Metric map[string]string }
		require.NoError(t, json.Unmarshal(out, &samples))
		var got []string
		for _, s := range samples {
			got = append(got, strings.TrimSpace(s.Metric["alertname"]+" "+s.Metric["distlock_name"]))
		}
		require.ElementsMatch(t, want, got)
	}, 4*time.Minute, 3*time.Second, query)
}

// jobSeries returns the lines that all sources of job metrics must have in common. It drops the labels that the
// exporter adds, and the values of durations, which grow.
func jobSeries(metrics string) []string {
	scope := regexp.MustCompile(`,otel_scope_\w+="[^"]*"`)
	var lines []string
	for line := range strings.Lines(scope.ReplaceAllString(metrics, "")) {
		if strings.HasPrefix(line, "distlock_job_duration_seconds") {
			line = line[:strings.LastIndex(line, " ")]
		}
		if strings.HasPrefix(line, "distlock_job_") || strings.HasPrefix(line, "distlock_backend_up") {
			lines = append(lines, line)
		}
	}
	slices.Sort(lines)
	return lines
}
