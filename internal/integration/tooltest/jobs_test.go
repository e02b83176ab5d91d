//go:build unix

package tooltest

import (
	"bufio"
	"crypto/rand"
	"encoding/json"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
)

// awaitLine reads up to a line that contains text.
func awaitLine(t *testing.T, r io.Reader, text string) {
	t.Helper()
	var seen []string
	for lines := bufio.NewScanner(r); lines.Scan(); seen = append(seen, lines.Text()) {
		if strings.Contains(lines.Text(), text) {
			return
		}
	}
	t.Fatalf("no line contains %q: %q", text, seen)
}

// startAndAwait starts cmd, and waits until its standard error has a line that contains text.
func startAndAwait(t *testing.T, cmd *exec.Cmd, text string) {
	t.Helper()
	stderr, err := cmd.StderrPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	awaitLine(t, stderr, text)
}

func listedJob(t *testing.T, url, name string) distlock.JobStatus {
	t.Helper()
	var all []distlock.JobStatus
	require.NoError(t, json.Unmarshal([]byte(run(t, url, 0, "jobs", "--json")), &all))
	i := slices.IndexFunc(all, func(s distlock.JobStatus) bool { return s.Name == name })
	require.GreaterOrEqual(t, i, 0, "%s is not listed", name)
	return all[i]
}

// jobLease is for how long a killed holder blocks the lock of a job.
const jobLease = 4 * time.Second

func TestPromisesOfJobs(t *testing.T) {
	shareJob(t, backendsWith(func(b backends.Backend) bool { return b.Quick }))
}

func TestJobsOnOtherBackends(t *testing.T) {
	raw := backends.Named("postgres").Variant("raw keys", "keys=raw")
	shareJob(t, append(backendsWith(func(b backends.Backend) bool { return !b.Quick && b.IsShared() }), raw))
}

func TestNightlyJobsOnOtherBackends(t *testing.T) {
	locktest.Nightly(t)
	shareJob(t, backendsWith(func(b backends.Backend) bool { return !b.IsShared() }))
}

// shareJob lets three hosts with different environments start one job, on each backend. The first
// is killed, the second fails, and the third finishes the job.
func shareJob(t *testing.T, all []backends.Backend) {
	t.Parallel()
	for _, b := range all {
		t.Run(b.Name, func(t *testing.T) {
			t.Parallel()
			url, name, log := b.WithLease(b.Shared(t), jobLease), strconv.FormatInt(time.Now().UnixNano(), 10), filepath.Join(t.TempDir(), "log")
			const script = `echo "$DISTLOCK_SLOT" >>"$0"; case $(($(wc -l <"$0"))) in 1) echo first run >&2; exec sleep 1000;; 2) exit 3;; esac`
			host := func(env ...string) *exec.Cmd {
				cmd := command(t, url, "run", yearly(), "--attempts=3", name, "--", "sh", "-c", script, log)
				cmd.Env = slices.Concat(testenv.CloudEnv(), []string{"PATH=" + os.Getenv("PATH"), "DISTLOCK_URL=" + url}, env)
				return cmd
			}
			first := host("TZ=America/Santiago")
			startAndAwait(t, first, "first run")
			standbys := []*exec.Cmd{host("TZ=UTC", "CRON_TZ=America/Santiago"), host("TZ=:America/Santiago", "HOME=/nonexistent")}
			for _, cmd := range standbys {
				startAndAwait(t, cmd, "waiting for "+name)
			}
			require.Equal(t, distlock.JobRunning, listedJob(t, url, name).State)

			require.NoError(t, first.Process.Kill())
			var codes []int
			for _, cmd := range append(standbys, first) {
				_ = cmd.Wait()
				codes = append(codes, cmd.ProcessState.ExitCode())
			}
			require.ElementsMatch(t, []int{-1, 3, 0}, codes)
			out, err := host("TZ=America/Santiago").CombinedOutput()
			require.NoError(t, err)
			require.Contains(t, string(out), "done already")

			status := listedJob(t, url, name)
			require.Equal(t, 3, status.LastRun.Attempt)
			slots, err := os.ReadFile(log)
			require.NoError(t, err)
			santiago, err := time.LoadLocation("America/Santiago")
			require.NoError(t, err)
			require.Equal(t, strings.Repeat(status.Done.In(santiago).Format(time.RFC3339)+"\n", 3), string(slots))
			run(t, url, 0, "jobs", "--check", name)
		})
	}
}

// The line of the README waits for a server that is unreachable at the start.
func TestScheduledJobWaitsForTheBackend(t *testing.T) {
	t.Parallel()
	direct := sharedServer(t, "REDIS")
	_, server := withHost(t, direct, "")
	proxy := faultproxy.New(t, server)
	proxied, _ := withHost(t, direct, proxy.Addr())
	proxy.Refuse(true)
	cmd := command(t, proxied, "run", yearly(), rand.Text(), "--", "sh", "-c", "exit 7")
	startAndAwait(t, cmd, "waiting for the backend")
	proxy.Refuse(false)
	_ = cmd.Wait()
	require.Equal(t, 7, cmd.ProcessState.ExitCode())
}

// The tool kills the command of a job that has lost its lock. The record says that, and not "exit code 137".
func TestRecordOfALostLock(t *testing.T) {
	t.Parallel()
	url, name := with(sharedServer(t, "REDIS"), "lease=4s"), rand.Text()
	cmd := command(t, url, "run", yearly(), name, "--", "sh", "-c", "echo runs >&2; exec sleep 1000")
	startAndAwait(t, cmd, "runs")
	run(t, url, 0, "break", "--yes", name)
	_ = cmd.Wait()
	require.Equal(t, 79, cmd.ProcessState.ExitCode())
	for _, out := range []string{run(t, url, 1, "jobs", "--check", name), run(t, url, 0, "jobs", "--history", name)} {
		require.Contains(t, out, "the lock was lost")
		require.NotContains(t, out, "exit code")
	}
}

// Starts that wait behind a long run leave the connections of the database to others.
func TestWaitingStartsCloseTheirConnections(t *testing.T) {
	t.Parallel()
	url := testenv.NewPostgres(t, testenv.PostgresConfig{}).URL()
	db, err := pgx.Connect(t.Context(), url)
	require.NoError(t, err)
	defer db.Close(t.Context())
	connections := func() (n int) {
		require.NoError(t, db.QueryRow(t.Context(), "select count(*) from pg_stat_activity where backend_type = 'client backend'").Scan(&n))
		return n
	}
	start := func(says string) {
		cmd := command(t, url, "run", "--once-per=month", "import", "--", "sh", "-c", "echo runs >&2; exec sleep 1000")
		startAndAwait(t, cmd, says)
		t.Cleanup(func() { _ = cmd.Wait() })
	}
	start("runs")
	for range 3 {
		start("waiting for import, held")
	}
	const further = 8
	before := connections()
	for range further {
		start("without a connection")
	}
	for limit := time.Now().Add(time.Minute); connections() >= before+further/2; time.Sleep(50 * time.Millisecond) {
		require.True(t, time.Now().Before(limit), "the further starts keep their connections")
	}
}
