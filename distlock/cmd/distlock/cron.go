package main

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

	"github.com/spf13/cobra"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/backend"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/child"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/crontab"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/exit"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/runner"
)

// A cronCommand is one invocation of distlock cron.
type cronCommand struct {
	backend string
	path    string
	check   bool
	runNow  string // the name of a job, or ""
	asJSON  bool
	options crontab.Options
	server  *serveCommand

	log *slog.Logger
}

func newCron(flag *string) *cobra.Command {
	c := &cronCommand{
		server:  newServeCommand(),
		options: crontab.Options{Defaults: crontab.Settings{KillAfter: 30 * time.Second}, Host: crontab.ThisHost{}},
	}
	cmd := &cobra.Command{
		Use:   "cron [flags] FILE",
		Short: "Run a crontab on many hosts, each line once",
		Long: `Run the jobs of the crontab FILE at their due times. Start it on any number of
hosts with one backend: each line runs on one of them, and another takes over if
the command fails or its host dies.

  CRON_TZ=Europe/Berlin
  SHELL=/bin/bash
  # distlock: nightly-backup --max-time 2h --attempts 3 --retry-delay 5m
  30 1 * * *  set -o pipefail; pg_dump app | gzip > /backup/app.gz

The comment is optional. It has the name of the next job, and any of the flags
from --attempts to --retry-delay; on the command line these apply to all jobs.
A job without a name is named after its program and a hash of its line, so an
edited line is a new job, and equal lines of two crontabs are one job.

The whole line runs under the lock, by SHELL -c, as under distlock run. SHELL is
/bin/sh unless FILE sets it. Commands inherit the working directory and the
environment, and NAME=value applies to the lines after it. FILE may set
DISTLOCK_URL if nothing else does.

A new job first runs at its next due time. A known job whose last due time is not
done runs at once; see --catch-up. "@every 10s" is a period on the clock, and the
current one is due. FILE may have 1 MiB and 10,000 jobs. A column of users, a
sixth time field, @reboot, RANDOM_DELAY, ~, L, W and # are errors. So are a bare %
and days such as "*/2 * mon", which cron and supercronic read differently, unless
--dialect chooses.

Each start, end and line of output is logged on standard output. SIGHUP reads FILE
again, and keeps the old jobs if it has errors. After SIGTERM or SIGINT nothing
new starts, and runs may finish. A second signal sends them SIGTERM, and a third
kills them.

Exit codes (with --run, those of distlock run):
  0    a signal has ended the runner, or --check found no error
  64   the command line, FILE or the URL is invalid
  69   the backend refuses the login or a setting; an outage is waited out
  70   any other error`,
		Example: `  distlock cron --check crontab
  distlock cron --json --listen :9790 crontab
  distlock cron --run nightly-backup crontab`,
		Args: c.parse,
		RunE: func(cmd *cobra.Command, _ []string) error {
			c.backend = *flag
			return c.run(cmd.Context())
		},
	}
	f := cmd.Flags()
	f.SortFlags = false
	f.BoolVar(&c.check, "check", false, "print each job's name and next due times, and exit; needs no backend")
	f.StringVar(&c.runNow, "run", "", "run the job `NAME` now, even if it is done or paused, and exit")
	f.BoolVar(&c.asJSON, "json", false, "log as JSON, one object a line; with --check, print an array")
	f.StringVar(&c.server.listen, "listen", "", "serve the page and the metrics of distlock serve at `ADDRESS`, as host:port")
	f.StringSliceVar(&c.server.Hosts, "allow-host", nil, "answer requests for this `NAME` and for localhost, and no others; may be repeated")
	choiceFlag(cmd, &c.options.Dialect, "dialect", "whose reading of FILE applies where the two differ", crontab.Cron, crontab.Supercronic)
	f.AddGoFlagSet(c.options.Defaults.Flags())
	return cmd
}

// parse checks the arguments, and the combinations of flags.
func (c *cronCommand) parse(cmd *cobra.Command, args []string) (err error) {
	switch given := cmd.Flags().Changed; {
	case len(args) != 1:
		return errors.New("there must be one FILE, the crontab")
	case given("run") && c.runNow == "":
		return errors.New("--run needs the NAME of a job")
	case given("run") && c.check, given("run") && given("listen"):
		return errors.New("--run takes neither --check nor --listen")
	case given("allow-host") && !given("listen"):
		return errors.New("--allow-host needs --listen")
	case given("listen"):
		if err := c.server.check(cmd); err != nil {
			return err
		}
	}
	c.path = args[0]
	c.options.Zone, err = scheduleZone()
	return cmp.Or(err, c.options.Defaults.Check())
}

func (c *cronCommand) run(ctx context.Context) error {
	if os.Getpid() == 1 {
		return child.RunAsInit()
	}
	file, err := crontab.Load(c.path, c.options)
	if err != nil {
		for problem := range strings.SplitSeq(err.Error(), "\n") {
			output.Warnf("%s: %s", c.path, problem)
		}
		return &exit.Error{Code: exit.Usage}
	}
	if c.check {
		return c.printJobs(file)
	}
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) // Unlike signal.Ignore, this does not pass to the commands.
	out := &runner.LogWriter{To: os.Stdout, Warn: output.Warn, Patient: c.runNow != ""}
	c.log = slog.New(slog.NewTextHandler(out, nil))
	if c.asJSON {
		c.log = slog.New(slog.NewJSONHandler(out, nil))
	}
	if c.chosenBackend() == "" && file.Backend != "" {
		_ = os.Setenv("DISTLOCK_URL", file.Backend) // The value has no zero byte.
	}
	if warning := localJobWarning(c.backend); warning != "" {
		c.log.Warn(warning)
	}
	c.logWarnings(file)
	if c.runNow != "" {
		return c.runOne(ctx, file)
	}
	return c.runAll(ctx, file)
}

func (c *cronCommand) chosenBackend() string { return cmp.Or(c.backend, os.Getenv("DISTLOCK_URL")) }

func (c *cronCommand) logWarnings(file *crontab.File) {
	for _, warning := range file.Warnings {
		c.log.Warn(warning.Error(), "file", c.path)
	}
	if file.Backend != "" && file.Backend != c.chosenBackend() {
		c.log.Warn("DISTLOCK_URL applies only to the commands, because the runner has a backend already", "file", c.path)
	}
	if len(file.Jobs) == 0 {
		c.log.Warn("there are no jobs", "file", c.path)
	}
}

// printJobs is --check.
func (c *cronCommand) printJobs(file *crontab.File) error {
	type row struct {
		Line     int         `json:"line"`
		Name     string      `json:"name"`
		Schedule string      `json:"schedule"`
		Next     []time.Time `json:"next"`
	}
	for _, warning := range file.Warnings {
		output.Warnf("%s: %w", c.path, warning)
	}
	if len(file.Jobs) == 0 {
		output.Warnf("%s: there are no jobs", c.path)
	}
	if i := slices.IndexFunc(file.Jobs, func(job crontab.Job) bool { return !job.Named }); i >= 0 {
		output.Warnf(`%s: line %d: a job without a name becomes a new job when its line is edited; put "# distlock: NAME" above each`, c.path, file.Jobs[i].Line)
	}
	rows := make([]row, len(file.Jobs))
	for i, job := range file.Jobs {
		rows[i] = row{Line: job.Line, Name: job.Name, Schedule: job.Expression}
		for due := job.Schedule.Next(time.Now()); !due.IsZero() && len(rows[i].Next) < 3; due = job.Schedule.Next(due) {
			rows[i].Next = append(rows[i].Next, due)
		}
	}
	if c.asJSON {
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

func (c *cronCommand) open(ctx context.Context) (distlock.Provider, error) {
	target, err := backend.URL(c.backend)
	if err != nil {
		return nil, err
	}
	return backend.Open(ctx, backend.WithoutCreate(target), "", runner.Observer(c.log))
}

// runOne is --run.
func (c *cronCommand) runOne(ctx context.Context, file *crontab.File) error {
	i := slices.IndexFunc(file.Jobs, func(job crontab.Job) bool { return job.Name == c.runNow })
	if i < 0 {
		return exit.Usagef("%s has no job %s; --check lists the names", c.path, output.QuoteName(c.runNow))
	}
	p, err := c.open(ctx)
	if err != nil {
		return err
	}
	defer func() { output.Warn(p.Close()) }()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	signals := child.CatchSignals()
	r := runner.New(p, c.log)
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
func (c *cronCommand) runAll(ctx context.Context, file *crontab.File) (err error) {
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

	r := runner.New(p, c.log)
	c.log.Info("running", "file", c.path, "jobs", len(file.Jobs), "backend", backend.Name(c.backend))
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
func (c *cronCommand) awaitBackend(ctx context.Context) (distlock.Provider, error) {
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

func (c *cronCommand) reload(r *runner.Runner) {
	const failed = "not reloaded; the old jobs stay in force"
	if info, err := os.Stat(c.path); err == nil && !info.Mode().IsRegular() { // A pipe would be empty by now.
		c.log.Error(failed, "file", c.path, "cause", "only a regular file can be read again")
		return
	}
	file, err := crontab.Load(c.path, c.options)
	if err != nil {
		c.log.Error(failed, "file", c.path, "cause", err.Error())
		return
	}
	c.logWarnings(file)
	r.Apply(file.Jobs)
	c.log.Info("reloaded", "file", c.path, "jobs", len(file.Jobs))
}

// startServer is --listen. The server reads by a provider of its own, and no job depends on it once it listens.
func (c *cronCommand) startServer(ctx context.Context) (stop func(), err error) {
	if c.server.listen == "" {
		return func() {}, nil
	}
	ctx, cancel := context.WithCancel(ctx)
	started := make(chan error, 1)
	var server sync.WaitGroup
	server.Go(func() {
		listens := false
		err := c.server.run(ctx, c.backend, func(url string) {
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
