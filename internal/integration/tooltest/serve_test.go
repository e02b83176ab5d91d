//go:build unix

package tooltest

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
)

// A statusServer is a process of distlock serve.
type statusServer struct {
	cmd *exec.Cmd
	url string // of the page
}

func startServe(t *testing.T, backend string, flags ...string) statusServer {
	t.Helper()
	s := statusServer{cmd: command(t, backend, append([]string{"serve", "--listen=127.0.0.1:0", "--timeout=30s"}, flags...)...)}
	stderr, err := s.cmd.StderrPipe()
	require.NoError(t, err)
	require.NoError(t, s.cmd.Start())
	t.Cleanup(func() { _ = s.cmd.Wait() }) // The context of the test has killed it.
	_, err = fmt.Fscanf(stderr, "distlock: serving on %s\n", &s.url)
	require.NoError(t, err)
	return s
}

func (s statusServer) fetch(path string) (string, error) {
	reply, err := http.Get(s.url + path)
	if err != nil {
		return "", err
	}
	defer reply.Body.Close()
	body, err := io.ReadAll(reply.Body)
	return string(body), err
}

// await returns the first reply for a path that contains text.
func (s statusServer) await(t *testing.T, path, text string) string {
	t.Helper()
	for end := time.Now().Add(2 * time.Minute); ; time.Sleep(50 * time.Millisecond) {
		body, err := s.fetch(path)
		require.NoError(t, err)
		if strings.Contains(body, text) {
			return body
		}
		_, main, _ := strings.Cut(body, "<main")
		require.True(t, time.Now().Before(end), "/%s lacks %q: %.200s\n%.3000s", path, text, body, main)
	}
}

func TestServeOnSharedServers(t *testing.T) {
	serveOn(t, backendsWith(func(b backends.Backend) bool { return b.Quick && b.IsShared() }))
}

func TestNightlyServeOnOtherBackends(t *testing.T) {
	locktest.Nightly(t)
	serveOn(t, backendsWith(func(b backends.Backend) bool { return !b.Quick || !b.IsShared() }))
}

// serveOn finds a job that has failed, its second attempt and the lock of that attempt, on each backend.
func serveOn(t *testing.T, all []backends.Backend) {
	t.Parallel()
	for _, b := range all {
		t.Run(b.Name, func(t *testing.T) {
			t.Parallel()
			url, name := b.WithLease(b.Shared(t), jobLease), rand.Text()
			run(t, url, 3, "run", yearly(), "--timeout=2m", name, "--", "sh", "-c", "exit 3")
			second := command(t, url, "run", yearly(), name, "--", "sh", "-c", "echo started >&2; cat")
			input, err := second.StdinPipe()
			require.NoError(t, err)
			startAndAwait(t, second, "started")

			server := startServe(t, url, "--interval=100ms")
			page := server.await(t, "?q="+name, "exit code 3")
			require.Contains(t, page, "2 attempts, 0 succeeded")
			if b.Unlisted {
				require.Contains(t, page, "stores a key for each lock")
				page = server.await(t, "", `class="lock"`)
			}
			_, locks, _ := strings.Cut(page, `<div id="locks">`)
			require.Contains(t, locks, fmt.Sprintf("(pid %d)", second.Process.Pid))

			running := fmt.Sprintf(`distlock_job_state{distlock_backend=%q,distlock_name=%q,distlock_state="running"} 1`, cmp.Or(b.Provider, b.Name), name)
			require.Regexp(t, `distlock_holders\{.*\} [1-9]`, server.await(t, "metrics", running))
			require.Contains(t, run(t, url, 0, "jobs", "--prometheus"), running)

			require.NoError(t, input.Close())
			require.NoError(t, second.Wait())
			server.await(t, "?q="+name, "2 attempts, 1 succeeded")
		})
	}
}

// The server starts during an outage, and later its backend falls silent.
func TestNightlyServeThroughOutages(t *testing.T) {
	locktest.Nightly(t)
	t.Parallel()
	for _, b := range backendsWith(func(b backends.Backend) bool { return b.Hosts == 1 && b.Name != "cluster" }) { // Its client bypasses a proxy.
		t.Run(b.Name, func(t *testing.T) {
			t.Parallel()
			d := b.New(t, backends.Config{Login: true})
			run(t, d.URL, 0, "run", yearly(), "report", "--", "true")
			proxy := faultproxy.New(t, d.Addrs[0])
			via, err := d.Via([]string{proxy.Addr()})
			require.NoError(t, err)
			proxy.Refuse(true)
			server := startServe(t, via.URL, "--interval=100ms", "--timeout=3s")
			expectDown := func() {
				t.Helper()
				page := server.await(t, "", "The backend cannot be read")
				require.NotContains(t, page, `class="job"`)
				if via.Password != "" {
					require.NotContains(t, page, via.Password)
				}
				t.Log(regexp.MustCompile(`(?s)<pre>.*</pre>`).FindString(page))
				for _, metrics := range []string{server.await(t, "metrics", "} 0"), run(t, via.URL, 0, "jobs", "--prometheus", "--timeout=1s")} {
					require.Regexp(t, `^(#.*\n)*distlock_backend_up\{distlock_backend="\w+"\} 0\n$`, metrics)
				}
				server.await(t, "healthz", "ok")
			}
			expectDown()
			proxy.Refuse(false)
			server.await(t, "", ">report<")
			proxy.BlackHole()
			expectDown()
			proxy.Heal()
			server.await(t, "", ">report<")
		})
	}
}

func TestNightlyServeCreatesNothing(t *testing.T) {
	locktest.Nightly(t)
	t.Parallel()
	read := func(t *testing.T, url, text string) {
		t.Helper()
		startServe(t, url).await(t, "", text)
		run(t, url, 0, "jobs", "--prometheus")
	}
	t.Run("postgres", func(t *testing.T) {
		t.Parallel()
		url := testenv.NewPostgres(t, testenv.PostgresConfig{}).URL()
		conn, err := pgx.Connect(t.Context(), url)
		require.NoError(t, err)
		defer conn.Close(t.Context())
		relations := func() (n int) {
			require.NoError(t, conn.QueryRow(t.Context(), "SELECT count(*) FROM pg_class").Scan(&n))
			return n
		}
		before := relations()
		read(t, url, "No job has run here")
		read(t, with(url, "require_token=true&no_create=false"), "No job has run here")
		read(t, with(url, "mode=table"), "does not exist")
		require.Equal(t, before, relations())
	})
	for _, policy := range []string{"noeviction", "volatile-lru"} {
		t.Run("redis with "+policy, func(t *testing.T) {
			t.Parallel()
			d := backends.Named("redis").New(t, backends.Config{})
			client := goredis.NewClient(&goredis.Options{Addr: d.Addrs[0]})
			defer client.Close()
			require.NoError(t, client.Do(t.Context(), "config", "set", "maxmemory", "1gb").Err())
			require.NoError(t, client.Do(t.Context(), "config", "set", "maxmemory-policy", policy).Err())
			run(t, d.URL, 0, "run", yearly(), "--timeout=2m", "report", "--", "true")
			client.Del(t.Context(), client.Keys(t.Context(), "*:sweep:*").Val()...)
			changes := func() string {
				return client.InfoMap(t.Context(), "persistence").Item("Persistence", "rdb_changes_since_last_save")
			}
			before := changes()
			read(t, d.URL, "1 attempt, 1 succeeded")
			require.NotEmpty(t, before)
			require.Equal(t, before, changes())
		})
	}
}

// addJobs runs n jobs, of which each hundredth fails.
func addJobs(t *testing.T, url string, n int) {
	t.Helper()
	p, err := distlock.Open(t.Context(), url)
	require.NoError(t, err)
	defer p.Close()
	var all errgroup.Group
	all.SetLimit(40) // With many more, a release can wait for longer than its timeout on a busy machine.
	for i := range n {
		all.Go(func() error {
			job := distlock.NewJob(p, fmt.Sprintf("customer-%05d/send-the-monthly-statement", i), distlock.Monthly(nil), nil)
			if i%100 == 99 {
				_ = job.Run(t.Context(), func(context.Context) error { return io.ErrUnexpectedEOF })
				return nil
			}
			return job.Run(t.Context(), func(context.Context) error { return nil })
		})
	}
	require.NoError(t, all.Wait())
}

// A list of the locks in a table has to pass the histories of all jobs. Making those
// takes 200,000 runs, so copies of the run records take their place.
func TestNightlyServeTenThousandJobs(t *testing.T) {
	locktest.Nightly(t)
	url := testenv.NewPostgres(t, testenv.PostgresConfig{}).URL()
	table := with(url, "mode=table&table=locks")
	addJobs(t, table, 10_000)
	conn, err := pgx.Connect(t.Context(), url)
	require.NoError(t, err)
	defer conn.Close(t.Context())
	copied, err := conn.Exec(t.Context(), `INSERT INTO locks SELECT name || i::text::bytea, version, value
			FROM locks, generate_series(1, 20) i WHERE position('run:' IN name) > 0`)
	require.NoError(t, err)
	require.EqualValues(t, 200_000, copied.RowsAffected())

	b := openBrowser(t, serveManyJobs(t, table).url)
	b.await(`document.querySelector(".job") && !document.querySelector(".unread")`)
	b.photograph("many")
	b.eval(`document.querySelector("#jobs [rel=next]").click()`, nil)
	b.await(`document.querySelector(".pager span").textContent === "51–100 of 10,002"`)
}

// serveManyJobs starts a server for 10,000 jobs, and checks its replies to many viewers, and its memory.
func serveManyJobs(t *testing.T, url string) statusServer {
	t.Helper()
	server := startServe(t, url, "--interval=100ms")
	require.Less(t, len(server.await(t, "", "100 jobs need attention")), 500<<10, "the size of the page")
	require.Contains(t, server.await(t, "?q=customer-04711", "1 attempt, 1 succeeded"), "customer-04711/")

	// Viewers go through the pages, and scrapers ask without a pause.
	var viewers errgroup.Group
	for viewer := range 20 {
		viewers.Go(func() error {
			for i := range 4 {
				page, err1 := server.fetch("?jobs=" + strconv.Itoa(1+4*viewer+i))
				metrics, err2 := server.fetch("metrics")
				assert.Equal(t, 50, strings.Count(page, `class="job"`), "%v", err1)
				assert.Equal(t, 10_000, strings.Count(metrics, "\ndistlock_job_ok{"), "%v", err2)
			}
			return nil
		})
	}
	require.NoError(t, viewers.Wait())
	for name := range 2 { // The memory of several reads adds up until it is collected.
		run(t, url, 0, "run", yearly(), fmt.Sprint("added-", name), "--", "true")
		require.Contains(t, server.await(t, "metrics", fmt.Sprint("added-", name)), "distlock_holders")
	}
	if status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", server.cmd.Process.Pid)); err == nil {
		peak, err := strconv.Atoi(regexp.MustCompile(`VmHWM:\s*(\d+) kB`).FindStringSubmatch(string(status))[1])
		require.NoError(t, err)
		t.Logf("the peak of resident memory is %d MB", peak*1024/1e6)
		require.Less(t, peak*1024, int(200e6))
	}
	return server
}

func TestJobsWithALoginThatMayOnlyRead(t *testing.T) {
	t.Parallel()
	d := backends.Named("redis").New(t, backends.Config{})
	client := goredis.NewClient(&goredis.Options{Addr: d.Addrs[0]})
	defer client.Close()
	require.NoError(t, client.Do(t.Context(), "acl", "setuser", "reader", "on", ">pw", "~*", "&*", "+@read", "+@connection").Err())
	job := command(t, d.URL, "run", yearly(), "report", "--", "sh", "-c", "echo started >&2; cat")
	input, err := job.StdinPipe()
	require.NoError(t, err)
	startAndAwait(t, job, "started")

	reader := strings.Replace(d.URL, "://", "://reader:pw@", 1)
	metrics := run(t, reader, 0, "jobs", "--prometheus")
	require.Contains(t, metrics, `distlock_backend_up{distlock_backend="redis"} 1`)
	require.Contains(t, metrics, `distlock_state="running"} 1`)
	run(t, reader, 0, "jobs")
	run(t, reader, 1, "jobs", "--check") // The job may as well have crashed.
	require.NoError(t, input.Close())
	require.NoError(t, job.Wait())
}
