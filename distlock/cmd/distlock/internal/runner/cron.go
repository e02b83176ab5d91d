package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"syscall"
	"text/tabwriter"
	"time"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/backend"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/child"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/crontab"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/exit"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/web"
)

// A Cron is one invocation of distlock cron. Its exported fields are the arguments and flags of that command.
type Cron struct {
	Backend string // the flag --backend, or ""
	Path    string // of the crontab
	Check   bool
	RunNow  string // the name of a job, or ""
	AsJSON  bool
	Options crontab.Options
	Listen  string // the address of the status page, or ""
	Page    web.Options

	log *slog.Logger
}

// Execute reads the crontab, and checks or runs it.
func (c *Cron) Execute(ctx context.Context) error {
	if os.Getpid() == 1 {
		return child.RunAsInit()
	}
	file, err := crontab.Load(c.Path, c.Options)
	if err != nil {
		for problem := range strings.SplitSeq(err.Error(), "\n") {
			output.Warnf("%s: %s", c.Path, problem)
		}
		return &exit.Error{Code: exit.Usage}
	}
	if c.Check {
		return c.printJobs(file)
	}
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) // Unlike signal.Ignore, this does not pass to the commands.
	out := &LogWriter{To: os.Stdout, Warn: output.Warn, Patient: c.RunNow != ""}
	c.log = slog.New(slog.NewTextHandler(out, nil))
	if c.AsJSON {
		c.log = slog.New(slog.NewJSONHandler(out, nil))
	}
	if c.chosenBackend() == "" && file.Backend != "" {
		_ = os.Setenv("DISTLOCK_URL", file.Backend) // The value has no zero byte.
	}
	if warning := localJobWarning(c.Backend); warning != "" {
		c.log.Warn(warning)
	}
	c.logWarnings(file)
	if c.RunNow != "" {
		return c.runOne(ctx, file)
	}
	return c.runAll(ctx, file)
}

func (c *Cron) chosenBackend() string { return cmp.Or(c.Backend, os.Getenv("DISTLOCK_URL")) }

func (c *Cron) logWarnings(file *crontab.File) {
	for _, warning := range file.Warnings {
		c.log.Warn(warning.Error(), "file", c.Path)
	}
	if file.Backend != "" && file.Backend != c.chosenBackend() {
		c.log.Warn("DISTLOCK_URL applies only to the commands, because the runner has a backend already", "file", c.Path)
	}
	if len(file.Jobs) == 0 {
		c.log.Warn("there are no jobs", "file", c.Path)
	}
}

// printJobs is --check.
func (c *Cron) printJobs(file *crontab.File) error {
	type row struct {
		Line     int         `json:"line"`
		Name     string      `json:"name"`
		Schedule string      `json:"schedule"`
		Next     []time.Time `json:"next"`
	}
	for _, warning := range file.Warnings {
		output.Warnf("%s: %w", c.Path, warning)
	}
	if len(file.Jobs) == 0 {
		output.Warnf("%s: there are no jobs", c.Path)
	}
	if i := slices.IndexFunc(file.Jobs, func(job crontab.Job) bool { return !job.Named }); i >= 0 {
		output.Warnf(`%s: line %d: a job without a name becomes a new job when its line is edited; put "# distlock: NAME" above each`, c.Path, file.Jobs[i].Line)
	}
	rows := make([]row, len(file.Jobs))
	for i, job := range file.Jobs {
		rows[i] = row{Line: job.Line, Name: job.Name, Schedule: job.Expression}
		for due := job.Schedule.Next(time.Now()); !due.IsZero() && len(rows[i].Next) < 3; due = job.Schedule.Next(due) {
			rows[i].Next = append(rows[i].Next, due)
		}
	}
	if c.AsJSON {
		return output.PrintJSON(rows)
	}
	t := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "LINE\tNAME\tSCHEDULE\tNEXT DUE")
	for _, r := range rows {
		var times []string
		for _, due := range r.Next {
			times = append(times, due.Format("Mon 2006-01-02 15:04:05 MST"))
		}
		fmt.Fprintf(t, "%d\t%s\t%s\t%s\n", r.Line, r.Name, output.Printable(r.Schedule), strings.Join(times, ", "))
	}
	return t.Flush()
}

func (c *Cron) open(ctx context.Context) (distlock.Provider, error) {
	target, err := backend.URL(c.Backend)
	if err != nil {
		return nil, err
	}
	return backend.Open(ctx, backend.WithoutCreate(target), "", Observer(c.log))
}

// runOne is --run.
func (c *Cron) runOne(ctx context.Context, file *crontab.File) error {
	i := slices.IndexFunc(file.Jobs, func(job crontab.Job) bool { return job.Name == c.RunNow })
	if i < 0 {
		return exit.Usagef("%s has no job %s; --check lists the names", c.Path, output.QuoteName(c.RunNow))
	}
	p, err := c.open(ctx)
	if err != nil {
		return err
	}
	defer func() { output.Warn(p.Close()) }()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	signals := child.CatchSignals()
	r := New(p, c.log)
	for result := r.Force(ctx, &file.Jobs[i]); ; {
		select {
		case sig := <-signals:
			cancel(exit.BySignal(sig.(syscall.Signal)))
			r.Interrupt()
		case err := <-result:
			switch {
			case errors.Is(err, distlock.ErrLost):
				return &exit.Error{Code: exit.Lost} // The log has the cause.
			case errors.Is(err, context.Canceled):
				return cmp.Or(context.Cause(ctx), err)
			}
			return err
		}
	}
}

// runAll runs the jobs until a signal arrives, and then waits for the runs in progress.
func (c *Cron) runAll(ctx context.Context, file *crontab.File) (err error) {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(50) // The runner mostly sleeps, and the limit of a container is for its peak.
	}
	stops := make(chan os.Signal, 4)
	signal.Notify(stops, syscall.SIGINT, syscall.SIGTERM, syscall.SIGQUIT)
	reloads := make(chan os.Signal, 1)
	signal.Notify(reloads, syscall.SIGHUP)
	stopServer, err := c.startServer(ctx)
	if err != nil {
		return err
	}
	defer stopServer()
	var p distlock.Provider
	opened := make(chan error, 1)
	go func() { // Some drivers ignore their context, so after a signal this ends with the program.
		var err error
		p, err = c.awaitBackend(ctx)
		opened <- err
	}()
	select {
	case <-stops:
		return nil
	case err := <-opened:
		if err != nil {
			return err
		}
	}
	defer func() { output.Warn(p.Close()) }()

	r := New(p, c.log)
	c.log.Info("running", "file", c.Path, "jobs", len(file.Jobs), "backend", backend.Name(c.Backend))
	r.Apply(file.Jobs)
	for running := true; running; {
		select {
		case <-reloads:
			c.reload(r)
		case err = <-r.Failed():
			running = false
		case <-stops:
			running = false
		}
	}
	finished := r.Stop()
	c.log.Info("stopping when the runs in progress have finished")
	for {
		select {
		case <-stops:
			r.Interrupt()
		case <-finished:
			return err
		}
	}
}

// awaitBackend opens the backend, and waits out an outage.
func (c *Cron) awaitBackend(ctx context.Context) (distlock.Provider, error) {
	var causes output.Causes
	for pauses := (driver.Backoff{Min: 50 * time.Millisecond, Max: 5 * time.Second}); ; {
		p, err := c.open(ctx)
		if !distlock.Retryable(err) {
			return p, err
		}
		if causes.Add(err) {
			c.log.Warn("waiting for the backend", "cause", err.Error())
		}
		if err := driver.Sleep(ctx, pauses.Next()); err != nil {
			return nil, err
		}
	}
}

func (c *Cron) reload(r *Runner) {
	const failed = "not reloaded; the old jobs stay in force"
	if info, err := os.Stat(c.Path); err == nil && !info.Mode().IsRegular() { // A pipe would be empty by now.
		c.log.Error(failed, "file", c.Path, "cause", "only a regular file can be read again")
		return
	}
	file, err := crontab.Load(c.Path, c.Options)
	if err != nil {
		c.log.Error(failed, "file", c.Path, "cause", err.Error())
		return
	}
	c.logWarnings(file)
	r.Apply(file.Jobs)
	c.log.Info("reloaded", "file", c.Path, "jobs", len(file.Jobs))
}

// startServer is --listen. The server reads by a provider of its own, and no job depends on it once it listens.
func (c *Cron) startServer(ctx context.Context) (stop func(), err error) {
	if c.Listen == "" {
		return func() {}, nil
	}
	ctx, cancel := context.WithCancel(ctx)
	started := make(chan error, 1)
	var server sync.WaitGroup
	server.Go(func() {
		listens := false
		err := web.ListenAndServe(ctx, c.Listen, c.Backend, c.Page, func(url string) {
			listens = true
			c.log.Info("serving", "url", url)
			started <- nil
		})
		if !listens {
			started <- err
		} else if err != nil {
			c.log.Error("no longer serving", "cause", err.Error())
		}
	})
	return func() {
		cancel()
		server.Wait()
	}, <-started
}
