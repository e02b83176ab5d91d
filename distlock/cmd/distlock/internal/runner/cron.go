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
	Backend     string // the flag --backend, or ""
	Path        string // of the crontab
	Check       bool
	RunNow      string // the name of a job, or ""
	AsJSON      bool
	Options     crontab.Options
	Listen      string // the address of the status page, or ""
	Page        web.Options
	Prune       bool
	Verbose     bool
	Passthrough bool

	log  *cronLog
	text string // of the crontab that is in force
}

// Execute reads the crontab, and checks or runs it.
func (c *Cron) Execute(ctx context.Context) error {
	if os.Getpid() == 1 {
		return child.RunAsInit()
	}
	var file *crontab.File
	data, err := crontab.ReadFile(c.Path)
	if err == nil {
		file, err = c.parse(string(data))
	}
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
	c.log = &cronLog{Logger: slog.New(slog.NewTextHandler(out, nil)), path: c.Path, verbose: c.Verbose}
	if c.AsJSON {
		c.log.Logger = slog.New(slog.NewJSONHandler(out, nil))
	}
	if c.chosenBackend() == "" && file.Backend != "" {
		_ = os.Setenv("DISTLOCK_URL", file.Backend) // The value has no zero byte.
	}
	c.logWarnings(file)
	s, err := newScheduler(c.log, newLauncher(c.log, c.chosenBackend(), c.Passthrough))
	if err != nil {
		return err
	}
	defer func() { output.Warn(s.local.Close()) }()
	if c.RunNow != "" {
		return c.runOne(ctx, s, file)
	}
	return c.runAll(ctx, s, file)
}

// parse returns the jobs of a text, which is then in force. A user whose commands cannot run here is only a
// warning for --check, which may run on another machine.
func (c *Cron) parse(text string) (*crontab.File, error) {
	file, err := crontab.Parse(text, c.Options)
	if err != nil {
		return nil, err
	}
	checked := map[string]bool{"": true}
	for _, job := range file.Jobs {
		willRun := c.RunNow == "" || c.RunNow == job.Name
		if checked[job.User] || !willRun {
			continue
		}
		checked[job.User] = true
		if _, err := child.LookupAccount(job.User); err != nil {
			err = fmt.Errorf("line %d: %w", job.Line, err)
			if !c.Check {
				return nil, err
			}
			file.Warnings = append(file.Warnings, err)
		}
	}
	c.text = text
	return file, nil
}

func (c *Cron) warnOfLocalFiles() {
	if warning := localJobWarning(c.Backend); warning != "" {
		c.log.Warn(warning)
	}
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
		rows[i] = row{Line: job.Line, Name: job.Name, Schedule: job.Expression, Next: []time.Time{}}
		if job.Schedule == nil {
			continue
		}
		for due := job.Schedule.Next(time.Now()); !due.IsZero() && len(rows[i].Next) < 3; due = job.Schedule.Next(due) {
			rows[i].Next = append(rows[i].Next, due)
		}
	}
	if c.AsJSON {
		return output.PrintJSON(rows)
	}
	t := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "LINE\tNAME\tSCHEDULE\tNEXT DUE")
	for i, r := range rows {
		var times []string
		for _, due := range r.Next {
			times = append(times, due.Format("Mon 2006-01-02 15:04:05 MST"))
		}
		when := cmp.Or(strings.Join(times, ", "), "never")
		if file.Jobs[i].AtReboot() {
			when = "when the runner starts"
		}
		fmt.Fprintf(t, "%d\t%s\t%s\t%s\n", r.Line, r.Name, output.Printable(r.Schedule), when)
	}
	return t.Flush()
}

func (c *Cron) open(ctx context.Context, lines int) (distlock.Provider, error) {
	target, err := backend.URL(c.Backend)
	if err != nil {
		return nil, err
	}
	return backend.Open(ctx, backend.WithFewConnections(backend.WithoutCreate(target), lines), "", c.log)
}

// runOne is --run.
func (c *Cron) runOne(ctx context.Context, s *scheduler, file *crontab.File) error {
	i := slices.IndexFunc(file.Jobs, func(job crontab.Job) bool { return job.Name == c.RunNow })
	if i < 0 {
		return exit.Usagef("%s has no job %s; --check lists the names", c.Path, output.QuoteName(c.RunNow))
	}
	if !file.Jobs[i].EveryHost {
		c.warnOfLocalFiles()
		p, err := c.open(ctx, 1)
		if err != nil {
			return err
		}
		defer func() { output.Warn(p.Close()) }()
		s.connect(p)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	signals := child.CatchSignals()
	result := make(chan error, 1)
	go func() { result <- s.force(ctx, &file.Jobs[i]) }()
	for {
		select {
		case sig := <-signals:
			cancel(exit.BySignal(sig.(syscall.Signal)))
			s.commands.interrupt()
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
func (c *Cron) runAll(ctx context.Context, s *scheduler, file *crontab.File) (err error) {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(50) // The runner mostly sleeps, and the limit of a container is for its peak.
	}
	stops := make(chan os.Signal, 4)
	signal.Notify(stops, syscall.SIGINT, syscall.SIGTERM, syscall.SIGQUIT)
	reloads := make(chan os.Signal, 1)
	signal.Notify(reloads, child.ReloadSignals()...)
	stopServer, err := c.startServer(ctx)
	if err != nil {
		return err
	}
	defer stopServer()
	p, err := c.schedule(ctx, s, file, stops, reloads)
	if p != nil {
		defer func() { output.Warn(p.Close()) }()
	}
	finished := s.stop()
	c.log.Info("stopping when the runs in progress have finished")
	for {
		select {
		case <-stops:
			s.commands.interrupt()
		case <-finished:
			return err
		}
	}
}

// schedule keeps the scheduler's lines up to date, until a signal or an error ends the runner. It opens the backend
// when a line needs that, and returns the provider, or nil.
func (c *Cron) schedule(ctx context.Context, s *scheduler, file *crontab.File, stops, reloads <-chan os.Signal) (p distlock.Provider, _ error) {
	opened := make(chan distlock.Provider, 1)
	refused := make(chan error, 1)
	open := sync.OnceFunc(func() {
		c.warnOfLocalFiles()
		lines := len(file.Jobs)
		go func() { // Some drivers ignore their context, so after a signal this ends with the program.
			if p, err := c.awaitBackend(ctx, lines); err != nil {
				refused <- err
			} else {
				opened <- p
			}
		}()
	})
	if !c.needsBackend(file) {
		c.log.Info("running", "file", c.Path, "jobs", len(file.Jobs))
	}
	s.apply(file.Jobs)
	versions := make(chan version)
	go watchFile(s.running, c.Path, versions) // A read may hang, so nobody waits for the end of this.
	for {
		if c.needsBackend(file) {
			open()
		}
		select {
		case p = <-opened:
			c.log.Info("running", "file", c.Path, "jobs", len(file.Jobs), "backend", backend.Name(c.Backend))
			s.connect(p)
			if c.Prune {
				s.all.Go(s.prune)
			}
		case v := <-versions:
			if v == (version{text: c.text}) {
				continue
			}
			if v.problem == "" && seemsCutOff(v.text, c.text) {
				v.problem = "the file is empty or has lost its final line break, so it may be cut off; add the line break, or send SIGHUP"
			}
			file = cmp.Or(c.reload(s, v), file)
		case <-reloads:
			file = cmp.Or(c.reload(s, readVersion(c.Path)), file)
		case err := <-refused:
			return nil, err
		case err := <-s.failed:
			return p, err
		case <-stops:
			return p, nil
		}
	}
}

func (c *Cron) needsBackend(file *crontab.File) bool {
	return c.Prune || len(file.Jobs) == 0 || slices.ContainsFunc(file.Jobs, func(job crontab.Job) bool { return !job.EveryHost })
}

// reload puts a version in force and returns its jobs, or logs why not and returns nil.
func (c *Cron) reload(s *scheduler, v version) *crontab.File {
	const failed = "not reloaded; the old jobs stay in force"
	if v.problem != "" {
		c.log.Error(failed, "file", c.Path, "cause", v.problem)
		return nil
	}
	file, err := c.parse(v.text)
	if err != nil {
		c.log.Error(failed, "file", c.Path, "cause", err.Error())
		return nil
	}
	c.logWarnings(file)
	s.apply(file.Jobs)
	c.log.Info("reloaded", "file", c.Path, "jobs", len(file.Jobs))
	return file
}

// awaitBackend opens the backend, and waits out an outage.
func (c *Cron) awaitBackend(ctx context.Context, lines int) (distlock.Provider, error) {
	var causes output.Causes
	for pauses := (driver.Backoff{Min: 50 * time.Millisecond, Max: 5 * time.Second}); ; {
		p, err := c.open(ctx, lines)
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

// startServer is --listen. The server reads by a provider of its own, and no job depends on it once it listens.
func (c *Cron) startServer(ctx context.Context) (stop func(), err error) {
	if c.Listen == "" {
		return func() {}, nil
	}
	ctx, cancel := context.WithCancel(ctx)
	c.Page.Lines = c.log.statusLines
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
