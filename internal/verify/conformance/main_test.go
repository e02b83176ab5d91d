//go:build unix

package main

import (
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
)

const asProgram = "DISTLOCK_TEST_AS_PROGRAM"

func TestMain(m *testing.M) {
	testenv.IsolateFromClouds()
	if os.Getenv(asProgram) != "" {
		main()
		return
	}
	os.Exit(m.Run())
}

// conformance runs the program, which must exit with that code, and returns its report.
func conformance(t *testing.T, url string, code int, args ...string) string {
	t.Helper()
	report, _ := conformanceWithNotes(t, url, code, args...)
	return report
}

// conformanceWithNotes also returns the standard error.
func conformanceWithNotes(t *testing.T, url string, code int, args ...string) (report, notes string) {
	t.Helper()
	logs := t.TempDir()
	cmd := exec.CommandContext(t.Context(), os.Args[0], args...)
	cmd.Env = append(os.Environ(), asProgram+"=1", "DISTLOCK_URL="+url, "TMPDIR="+logs)
	var messages strings.Builder
	cmd.Stderr = &messages
	out, _ := cmd.Output()
	t.Logf("%s%s", &messages, out)
	if cmd.ProcessState.ExitCode() != code {
		failures, _ := exec.Command("grep", "-rhE", "-B4", "The rule:|suite.go", logs).Output()
		t.Fatalf("%v, want %d\n%s", cmd.ProcessState, code, failures)
	}
	require.NotContains(t, messages.String()+string(out), backends.Password)
	require.NotContains(t, string(out), "127.0.0.1")
	return string(out), messages.String()
}

func TestScopes(t *testing.T) {
	for url, want := range map[string]string{
		"s3://k:s%2F@b":                           "s3://k:s%2F@b/distlock/test-x",
		"gs://b/a/":                               "gs://b/a/test-x",
		"file:///locks":                           "file:///locks/test-x",
		"dynamodb://locks?namespace=a":            "dynamodb://locks?namespace=a-test-x",
		"redis://h/?raw_names=true":               "redis://h/?namespace=distlock-test-x",
		"mongodb+srv://h/db?collection=c":         "mongodb+srv://h/db?collection=distlock_test_x",
		"u:p@tcp(h:1)/db":                         "mysql://u:p@h:1/db?table=distlock_test_x",
		"postgres://h/db?mode=table&table=s.t":    "postgres://h/db?mode=table&table=s.distlock_test_x",
		"mysql://h/db?table=s.distlock_test_old":  "mysql://h/db?table=s.distlock_test_old",
		"postgres://h/db?keys=raw":                "postgres://h/db?namespace=distlock-test-x&no_create=true&token_sequence=distlock_test_x.missing",
		"kubernetes:?namespace=distlock-test-one": "kubernetes://?namespace=distlock-test-one",
	} {
		s, err := newScope(url, "x")
		require.NoError(t, err, url)
		assert.Equal(t, want, s.url)
	}
	for _, url := range []string{"kubernetes:", "kubernetes:?namespace=billing", "mem:", "hunter2", "a:hunter2@h", "s3:bucket"} {
		_, err := newScope(url, "x")
		require.Error(t, err, url)
		require.NotContains(t, err.Error(), "hunter2")
	}
}

func TestRunStaysBelowItsPrefix(t *testing.T) {
	d := backends.Named("s3").New(t, backends.Config{})
	var denied atomic.Bool
	proxy := faultproxy.StartHTTP(d.Addrs[0], func(r *http.Request) (f faultproxy.HTTPFault) {
		if asksForName := r.Method == http.MethodHead && r.URL.Path == "/"; !asksForName && !r.URL.Query().Has("lifecycle") {
			assert.Contains(t, r.URL.Path+r.URL.Query().Get("prefix"), "distlock/test-")
		}
		if denied.Load() && strings.Contains(r.URL.Path, "locktest") {
			f.Refuse = &faultproxy.Reply{Status: http.StatusForbidden}
		}
		return f
	})
	defer proxy.Close()
	url := strings.Replace(d.URL, d.Addrs[0], proxy.Addr(), 1)
	require.Contains(t, conformance(t, url, 0, "-run=Names/kinds"), "1 passed, 0 failed")
	require.Contains(t, conformance(t, url, 2, "-run=misspelled"), "FAILED")
	require.Contains(t, conformance(t, strings.Replace(url, "@", "x@", 1), 2), "check    denied")
	denied.Store(true)
	require.Contains(t, conformance(t, url, 1, "-run=Names/kinds"), "failed   Names/kinds-are-different")
}

func TestReportClaimsOnlyWhatWasTested(t *testing.T) {
	server := testenv.NewRedis(t, testenv.RedisConfig{})
	client := goredis.NewClient(&goredis.Options{Addr: server.Addr(), DB: 2})
	defer client.Close()
	require.NoError(t, client.ConfigSet(t.Context(), "maxmemory", "100mb").Err())
	require.NoError(t, client.ConfigSet(t.Context(), "maxmemory-policy", "allkeys-lru").Err())
	require.NoError(t, client.Set(t.Context(), "distlock:mine", 1, 0).Err())

	report, notes := conformanceWithNotes(t, "redis://"+server.Addr()+"/2?max_hold=1h", 0, "-run=Names")
	require.Contains(t, report, "passed in part WITH WARNINGS")
	require.Contains(t, report, "untested max_hold")
	require.Contains(t, notes, "allkeys-lru")

	require.Greater(t, client.DBSize(t.Context()).Val(), int64(1))
	require.NoError(t, server.Shell(t.Context(), regexp.MustCompile(`redis-cli .*`).FindString(notes)))
	require.Equal(t, []string{"distlock:mine"}, client.Keys(t.Context(), "*").Val())
}

func TestRefusalNamesTheServerAndTheReason(t *testing.T) {
	d := backends.Named("s3").New(t, backends.Config{})
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Server", "Careless/1")
		w.WriteHeader(http.StatusNotImplemented)
	}))
	defer proxy.Close()
	report := conformance(t, strings.Replace(d.URL, d.Addrs[0], proxy.Listener.Addr().String(), 1), 2)
	require.Regexp(t, `(?s)REFUSED.*Careless/1.*reason .*501`, report)
}

func TestReasonHasNothingPrivate(t *testing.T) {
	s, err := newScope("mongodb://alice:hunter2@vault/billing", "x")
	require.NoError(t, err)
	require.Equal(t, "… on … (…) lacks $$NOW in … at … or …", s.publishable(`alice on vault (billing) lacks $$NOW in "a b" at db.internal:1 or [::1]:2`))
}

// Each process of the suite gets a request that is never answered, and that ends with the process.
func TestNightlyStoppedRunEndsItsProcesses(t *testing.T) {
	locktest.Nightly(t)
	d := backends.Named("s3").New(t, backends.Config{})
	var pending atomic.Int64
	proxy := faultproxy.StartHTTP(d.Addrs[0], func(r *http.Request) faultproxy.HTTPFault {
		if strings.Contains(r.URL.Path, "locktest") {
			pending.Add(1)
			defer pending.Add(-1)
			<-r.Context().Done()
		}
		return faultproxy.HTTPFault{}
	})
	defer proxy.Close()
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), asProgram+"=1", "DISTLOCK_URL="+strings.Replace(d.URL, d.Addrs[0], proxy.Addr(), 1), "TMPDIR="+t.TempDir())
	var report strings.Builder
	cmd.Stdout = &report
	require.NoError(t, cmd.Start())
	assert.Eventually(t, func() bool { return pending.Load() > 3 }, 2*time.Minute, 10*time.Millisecond)
	require.NoError(t, cmd.Process.Signal(os.Interrupt))
	require.ErrorContains(t, cmd.Wait(), "exit status 2")
	require.Contains(t, report.String(), "conformance: stopped")
	require.Eventually(t, func() bool { return pending.Load() == 0 }, time.Minute, 100*time.Millisecond)
}

// One case shows that the fresh place of each backend works. Each backend's own tests run all cases.
func TestNightlyEveryBackend(t *testing.T) {
	locktest.Nightly(t)
	for _, b := range backends.All() {
		if b.Name == "kubernetes" || strings.Contains(b.Name, "sqlite") { // They need a namespace of the user, and a build tag.
			continue
		}
		t.Run(b.Name, func(t *testing.T) { conformance(t, b.New(t, backends.Config{}).URL, 0, "-run=Names/kinds") })
	}
}

func TestNightlyWholeSuiteSendsWhatItAnnounces(t *testing.T) {
	locktest.Nightly(t)
	d := backends.Named("s3").New(t, backends.Config{})
	var sent atomic.Int64
	proxy := faultproxy.StartHTTP(d.Addrs[0], func(r *http.Request) faultproxy.HTTPFault {
		sent.Add(1)
		if asksForName := r.Method == http.MethodHead && r.URL.Path == "/"; !asksForName && !r.URL.Query().Has("lifecycle") {
			assert.Contains(t, r.URL.Path+r.URL.Query().Get("prefix"), "distlock/test-")
		}
		return faultproxy.HTTPFault{}
	})
	defer proxy.Close()
	conformance(t, strings.Replace(d.URL, d.Addrs[0], proxy.Addr(), 1), 0)
	t.Logf("%d requests", sent.Load())
	require.InEpsilon(t, requests, sent.Load(), 0.6)
}

// These are the rows of docs/servers.md that no other test runs.
func TestNightlyCompatibleServers(t *testing.T) {
	locktest.Nightly(t)
	for name, start := range map[string]func(*testing.T) (url string){
		"MySQL":   func(t *testing.T) string { return testenv.NewMariaDB(t, testenv.MariaDBConfig{MySQL: true}).DSN() },
		"valkey":  func(t *testing.T) string { return testenv.NewRedis(t, testenv.RedisConfig{Valkey: true}).URL() },
		"kvrocks": func(t *testing.T) string { return "redis://" + testenv.NewKvrocks(t).Addr() },
		"SeaweedFS": func(t *testing.T) string {
			addr := testenv.NewSeaweedFS(t, seaweedBucket).Addr()
			requireOneWinnerOfEachRace(t, seaweedURL(addr))
			return seaweedURL(orderWrites(t, addr))
		},
	} {
		t.Run(name, func(t *testing.T) {
			report := conformance(t, start(t), 0)
			require.NotContains(t, report, "in part")
			if name == "MySQL" { // Its version has no name.
				require.NotContains(t, report, "MariaDB")
			} else {
				require.Contains(t, report, `server "`+name)
			}
		})
	}
}
