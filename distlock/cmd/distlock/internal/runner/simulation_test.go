package runner

import (
	"errors"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core/memory"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/child"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/crontab"
)

// A site has runners in virtual time. Only their files, their processes and the network are simulated. The command
// "false" fails, "sleep DURATION" takes that long, and any other succeeds at once.
type site struct {
	t       *testing.T
	server  *memory.Server
	monitor *memory.Provider
	prune   bool // of the runners that start

	mu    sync.Mutex
	runs  []simulatedRun
	pings []string // the path of each request
	log   strings.Builder
}

// A simulatedRun is a command that a runner has started.
type simulatedRun struct {
	child.Task
	at time.Time
}

func (r simulatedRun) variable(name string) (value string) {
	for _, assignment := range r.Env {
		if text, ok := strings.CutPrefix(assignment, name+"="); ok {
			value = text
		}
	}
	return value
}

func (r simulatedRun) fails() bool { return strings.HasPrefix(r.Argv[2], "false") }
func (simulatedRun) Terminate()    {}
func (simulatedRun) Kill()         {}

func (r simulatedRun) Wait() child.Result {
	if d, err := time.ParseDuration(strings.TrimPrefix(r.Argv[2], "sleep ")); err == nil {
		time.Sleep(d)
	}
	if r.fails() {
		return child.Result{Code: 1}
	}
	return child.Result{}
}

// simulate runs a test, which begins 30 s after midnight.
func simulate(t *testing.T, test func(t *testing.T, s *site)) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(30 * time.Second)
		s := &site{t: t, server: memory.NewServer()}
		s.monitor = s.open(nil)
		defer s.monitor.Close()
		test(t, s)
	})
}

func (s *site) open(observer distlock.Observer) *memory.Provider {
	p, err := memory.New(&memory.Options{Server: s.server, Observer: observer})
	if err != nil {
		s.t.Fatal(err)
	}
	return p
}

func (s *site) Write(line []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.log.Write(line)
}

// RoundTrip is the receiver of pings. The host "hangs" never replies, and "down" fails.
func (s *site) RoundTrip(r *http.Request) (*http.Response, error) {
	s.mu.Lock()
	s.pings = append(s.pings, r.URL.Path)
	s.mu.Unlock()
	switch r.URL.Host {
	case "hangs":
		<-r.Context().Done()
		return nil, r.Context().Err()
	case "down":
		return nil, errors.New("cannot reach " + r.URL.String())
	}
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader("OK"))}, nil
}

// after waits for d, and returns what has happened since its last call.
func (s *site) after(d time.Duration) (runs []simulatedRun, pings []string, log string) {
	time.Sleep(d)
	synctest.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	defer func() {
		s.runs = nil
		s.pings = nil
		s.log.Reset()
	}()
	return s.runs, s.pings, s.log.String()
}

// expectRuns waits for d, and requires the runs since the last wait, each as "15:04 COMMAND".
func (s *site) expectRuns(d time.Duration, want ...string) (pings []string, log string) {
	s.t.Helper()
	runs, pings, log := s.after(d)
	var got []string
	for _, run := range runs {
		got = append(got, run.at.UTC().Format("15:04 ")+run.Argv[2])
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		s.t.Errorf("the runs are %q, want %q; the log is\n%s", got, want, log)
	}
	return pings, log
}

// jobs returns what distlock jobs --check judges, by name.
func (s *site) jobs() map[string]distlock.JobStatus {
	all, err := distlock.ListJobs(s.t.Context(), s.monitor)
	if err != nil {
		s.t.Fatal(err)
	}
	jobs := make(map[string]distlock.JobStatus)
	for _, job := range all {
		jobs[job.Name] = job
	}
	return jobs
}

// A simulatedRunner is one distlock cron.
type simulatedRunner struct {
	*Cron
	scheduler *scheduler
	stop      func()
}

type anyHost struct{}

func (anyHost) HasUser(string) bool         { return false }
func (anyHost) HasProgram(_, _ string) bool { return true }

func defaultOptions() crontab.Options {
	return crontab.Options{Dialect: crontab.Cron, Zone: time.UTC, Host: anyHost{}, Defaults: crontab.Settings{KillAfter: time.Minute, NoRetry: true}}
}

// start starts a runner with one file, whose path is "tab".
func (s *site) start(text string) *simulatedRunner {
	c := &Cron{Options: defaultOptions(), Prune: s.prune, log: &cronLog{Logger: slog.New(slog.NewTextHandler(s, nil))}}
	c.crontabs = newCrontabSet(c.parse)
	commands := newLauncher(c.log, "", false)
	commands.spawn = func(task child.Task, _ func(_, _ string)) (command, error) {
		s.mu.Lock()
		defer s.mu.Unlock()
		run := simulatedRun{task, time.Now()}
		s.runs = append(s.runs, run)
		return run, nil
	}
	scheduler, err := newScheduler(c.log, commands)
	if err != nil {
		s.t.Fatal(err)
	}
	scheduler.pings.client.Transport = s
	scheduler.pruner.all = s.prune
	backend := s.open(c.log)
	r := &simulatedRunner{c, scheduler, sync.OnceFunc(func() {
		<-scheduler.stop()
		scheduler.local.Close()
		backend.Close()
	})}
	s.t.Cleanup(r.stop)
	r.write(text, true)
	scheduler.connect(backend)
	synctest.Wait()
	return r
}

// write changes the runner's file. With signal, the runner also gets SIGHUP.
func (r *simulatedRunner) write(text string, signal bool) {
	r.reload(r.scheduler, versions{"tab": {text: text}}, signal)
}
