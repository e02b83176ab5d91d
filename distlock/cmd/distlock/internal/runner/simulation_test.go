package runner

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/memory"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/child"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/crontab"
)

// A site has runners in virtual time. Only their files, their processes and the network are simulated. The command
// "false" fails, and any other succeeds. A command that ends with a duration, such as "sleep 1h", takes that long.
type site struct {
	t        *testing.T
	server   *memory.Server
	monitor  *memory.Provider
	prune    bool                    // of the runners that start
	lease    time.Duration           // of the runners that start; without one, a dead host keeps its locks
	script   func(run *simulatedRun) // may change the result and the duration of each command, or nil
	refuses  atomic.Bool             // the backend refuses the login of all runners
	readOnly atomic.Bool             // the backend refuses only their writes of values
	stopping sync.WaitGroup          // the runners that end in the background

	mu    sync.Mutex
	runs  []*simulatedRun
	pings []string // the path of each request
	log   strings.Builder
}

// A simulatedRun is a command that a runner has started.
type simulatedRun struct {
	child.Task
	at    time.Time
	host  *simulatedRunner
	code  int             // with which the command exits by itself
	takes time.Duration   // until then
	alive context.Context // ends at a signal, or with the host
	kill  context.CancelFunc
	end   atomic.Pointer[simulatedEnd] // nil while the command runs
}

func (r *simulatedRun) variable(name string) (value string) {
	for _, assignment := range r.Env {
		if text, ok := strings.CutPrefix(assignment, name+"="); ok {
			value = text
		}
	}
	return value
}

func (r *simulatedRun) fails() bool { return r.code != 0 }
func (r *simulatedRun) Terminate()  { r.kill() }
func (r *simulatedRun) Kill()       { r.kill() }

func (r *simulatedRun) Wait() child.Result {
	defer r.kill()
	result := child.Result{Code: r.code}
	if driver.Sleep(r.alive, r.takes) != nil {
		result = child.Result{Code: 143, StoppedBy: "SIGTERM"}
	}
	r.end.Store(&simulatedEnd{result, time.Now()})
	return result
}

// A simulatedEnd is how and when a command has ended.
type simulatedEnd struct {
	child.Result
	at time.Time
}

// simulate runs a test, which begins 30 s after midnight.
func simulate(t *testing.T, test func(t *testing.T, s *site)) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(30 * time.Second)
		s := &site{t: t, server: memory.NewServer()}
		s.monitor = s.open(nil, nil)
		defer s.monitor.Close()
		defer s.stopping.Wait()
		test(t, s)
	})
}

func (s *site) open(observer distlock.Observer, fault memory.Fault) *memory.Provider {
	p, err := memory.New(&memory.Options{Server: s.server, Observer: observer, Lease: s.lease, Fault: fault})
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
func (s *site) after(d time.Duration) (runs []*simulatedRun, pings []string, log string) {
	synctest.Sleep(d)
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
	site      *site
	since     time.Time       // when the runner has started
	alive     context.Context // ends when the host dies
	powerOff  context.CancelFunc
}

// die cuts the runner off from the backend, the receiver and its commands. The runner ends in the background.
func (r *simulatedRunner) die() {
	r.powerOff()
	r.stopInBackground()
}

func (r *simulatedRunner) stopInBackground() {
	r.scheduler.cancel()
	r.site.stopping.Go(r.stop)
}

// fault fails slowly, because a year of quick retries would take most of a test's time.
func (r *simulatedRunner) fault(ctx context.Context, m memory.Message) (err error) {
	switch {
	case r.alive.Err() != nil:
		err = errors.New("the host is dead")
	case r.site.refuses.Load(), r.site.readOnly.Load() && m.Op == memory.OpWriteWord:
		err = fs.ErrPermission
	default:
		return nil
	}
	_ = driver.Sleep(ctx, 7*time.Second)
	return err
}

func (r *simulatedRunner) RoundTrip(request *http.Request) (*http.Response, error) {
	if err := r.alive.Err(); err != nil {
		return nil, err
	}
	return r.site.RoundTrip(request)
}

func (r *simulatedRunner) spawn(task child.Task, _ func(_, _ string)) (command, error) {
	if err := r.alive.Err(); err != nil {
		return nil, err
	}
	run := &simulatedRun{Task: task, at: time.Now(), host: r}
	run.alive, run.kill = context.WithCancel(r.alive)
	words := strings.Fields(task.Argv[2])
	run.takes, _ = time.ParseDuration(words[len(words)-1])
	if words[0] == "false" {
		run.code = 1
	}
	r.site.mu.Lock()
	defer r.site.mu.Unlock()
	if r.site.script != nil {
		r.site.script(run)
	}
	r.site.runs = append(r.site.runs, run)
	return run, nil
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
	r := &simulatedRunner{Cron: c, site: s, since: time.Now()}
	r.alive, r.powerOff = context.WithCancel(context.Background())
	commands.spawn = r.spawn
	scheduler, err := newScheduler(c.log, commands)
	if err != nil {
		s.t.Fatal(err)
	}
	scheduler.pings.client.Transport = r
	scheduler.pruner.all = s.prune
	backend := s.open(c.log, r.fault)
	r.scheduler = scheduler
	r.stop = sync.OnceFunc(func() {
		<-scheduler.stop()
		scheduler.local.Close()
		backend.Close()
	})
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
