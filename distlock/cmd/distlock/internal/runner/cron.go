package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"os/signal"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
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
	Path        string // of the crontab, or of a directory of crontabs
	Check       bool
	RunNow      string // the name of a job, or ""
	AsJSON      bool
	Options     crontab.Options
	Listen      string // the address of the status page, or ""
	Page        web.Options
	Prune       bool
	Verbose     bool
	Passthrough bool

	log      *cronLog
	source   source
	crontabs *crontabSet
	lines    []crontab.Job   // those of all crontabs that are in force
	ignored  map[string]bool // the paths that were logged as ignored
	warnings map[string]bool // what was logged about the ping URLs of lines
	ready    atomic.Bool     // see web.Options.Ready
}

// Execute reads the crontab, and checks or runs it.
func (c *Cron) Execute(ctx context.Context) error {
	if os.Getpid() == 1 {
		return child.RunAsInit()
	}
	c.source = newSource(c.Path)
	valid, err := c.load()
	if err != nil {
		return err
	}
	if c.Check {
		return c.check(valid)
	}
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) // Unlike signal.Ignore, this does not pass to the commands.
	out := &LogWriter{To: os.Stdout, Warn: output.Warn, Patient: c.RunNow != ""}
	c.log = &cronLog{Logger: slog.New(slog.NewTextHandler(out, nil)), verbose: c.Verbose}
	if c.AsJSON {
		c.log.Logger = slog.New(slog.NewJSONHandler(out, nil))
	}
	if c.chosenBackend() == "" && c.crontabs.backend() != "" {
		_ = os.Setenv("DISTLOCK_URL", c.crontabs.backend()) // The value has no zero byte.
	}
	for _, path := range c.crontabs.paths() {
		f := c.crontabs.files[path]
		if f.fault != nil {
			c.log.Error("not loaded", "file", path, "cause", f.fault.Error())
		}
		c.logWarnings(path, &f.File)
	}
	s, err := newScheduler(c.log, newLauncher(c.log, c.chosenBackend(), c.Passthrough))
	if err != nil {
		return err
	}
	defer func() { output.Warn(s.local.Close()) }()
	if c.RunNow != "" {
		return c.runOne(ctx, s)
	}
	s.pruner.all = c.Prune
	return c.runAll(ctx, s)
}

// load reads the crontabs for the first time, prints their errors, and reports whether there were none. The
// runner of a directory goes on without a faulty file, unless that file may be the one that names the backend.
func (c *Cron) load() (valid bool, _ error) {
	c.crontabs = newCrontabSet(c.parse)
	var first versions
	if c.source.isDir {
		if _, _, err := c.source.list(); err != nil {
			return false, &exit.Error{Code: exit.Usage, Err: err}
		}
		first = c.source.read(nil)
		for _, path := range c.takeIgnored(first) {
			output.Warnf("%s is ignored, as by cron: %s", output.Printable(path), nameRule)
		}
	} else {
		first = versions{c.Path: readVersion(c.Path)}
	}
	valid = true
	for _, path := range slices.Sorted(maps.Keys(first)) {
		if _, err := c.crontabs.load(path, first[path], true); err != nil {
			valid = false
			for problem := range strings.SplitSeq(err.Error(), "\n") {
				output.Warnf("%s: %s", path, problem)
			}
		}
	}
	namedByFiles := c.crontabs.backend() != "" && !c.crontabs.faultyFileHas("DISTLOCK_URL")
	knowsBackend := c.Check || c.chosenBackend() != "" || namedByFiles
	if mayGoOn := c.source.isDir && knowsBackend; !valid && !mayGoOn {
		return false, &exit.Error{Code: exit.Usage}
	}
	var conflicts []error
	c.lines, conflicts = c.crontabs.merge()
	for _, conflict := range conflicts {
		output.Warn(conflict)
	}
	c.updateReady()
	return valid && len(conflicts) == 0, nil
}

const nameRule = "a name may have only letters, digits, - and _"

// takeIgnored removes the files whose names do not count from changed, and returns those that are new.
func (c *Cron) takeIgnored(changed versions) (added []string) {
	if c.ignored == nil {
		c.ignored = make(map[string]bool)
	}
	for _, path := range slices.Sorted(maps.Keys(changed)) {
		if !changed[path].ignored {
			delete(c.ignored, path)
			continue
		}
		if !c.ignored[path] {
			added = append(added, path)
		}
		c.ignored[path] = true
		delete(changed, path)
	}
	return added
}

// updateReady stops a rollout of runners that have no jobs by mistake. A runner with any job is ready,
// because a liveness probe would end that job too.
func (c *Cron) updateReady() {
	lacksFiles := c.crontabs.hasFaults() || len(c.ignored) > 0
	c.ready.Store(len(c.lines) > 0 || !lacksFiles)
}

// parse returns the jobs of a text. A user whose commands cannot run here is only a
// warning for --check, which may run on another machine.
func (c *Cron) parse(path, text string) (*crontab.File, error) {
	opts := c.Options
	opts.User = c.userOf(path)
	file, err := crontab.Parse(text, opts)
	if err != nil {
		return nil, err
	}
	if err := c.checkUserFile(path, opts.User, file); err != nil {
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
	return file, nil
}

func (c *Cron) warnOfLocalFiles() {
	if warning := localJobWarning(c.Backend); warning != "" {
		c.log.Warn(warning)
	}
}

func (c *Cron) chosenBackend() string { return cmp.Or(c.Backend, os.Getenv("DISTLOCK_URL")) }

func (c *Cron) logWarnings(path string, file *crontab.File) {
	for _, warning := range file.Warnings {
		c.log.Warn(warning.Error(), "file", path)
	}
	if file.Backend != "" && file.Backend != c.chosenBackend() {
		c.log.Warn("DISTLOCK_URL applies only to the commands, because the runner has a backend already", "file", path)
	}
}

func (c *Cron) open(ctx context.Context, lines int) (distlock.Provider, error) {
	target, err := backend.URL(c.Backend)
	if err != nil {
		return nil, err
	}
	return backend.Open(ctx, backend.WithFewConnections(backend.WithoutCreate(target), lines), "", c.log)
}

// runOne is --run.
func (c *Cron) runOne(ctx context.Context, s *scheduler) error {
	i := slices.IndexFunc(c.lines, func(job crontab.Job) bool { return job.Name == c.RunNow })
	if i < 0 {
		return exit.Usagef("%s has no job %s; --check lists the names", c.Path, output.QuoteName(c.RunNow))
	}
	if !c.lines[i].EveryHost {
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
	go func() {
		err := s.force(ctx, &c.lines[i])
		<-s.stop() // The reports may not have been sent yet.
		result <- err
	}()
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
func (c *Cron) runAll(ctx context.Context, s *scheduler) (err error) {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(25) // The runner mostly sleeps, and the limit of a container is for its peak.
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
	p, err := c.schedule(ctx, s, stops, reloads)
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
func (c *Cron) schedule(ctx context.Context, s *scheduler, stops, reloads <-chan os.Signal) (p distlock.Provider, _ error) {
	opened := make(chan distlock.Provider, 1)
	refused := make(chan error, 1)
	open := sync.OnceFunc(func() {
		c.warnOfLocalFiles()
		lines := len(c.lines)
		go func() { // Some drivers ignore their context, so after a signal this ends with the program.
			if p, err := c.awaitBackend(ctx, lines); err != nil {
				refused <- err
			} else {
				opened <- p
			}
		}()
	})
	if !c.needsBackend() {
		c.log.Info("running", "file", c.Path, "jobs", len(c.lines))
	}
	c.apply(s)
	changes, stopWatching := c.watch(s.running)
	for {
		if c.needsBackend() {
			open()
		}
		select {
		case p = <-opened:
			c.log.Info("running", "file", c.Path, "jobs", len(c.lines), "backend", backend.Name(c.Backend))
			s.connect(p)
		case changed := <-changes:
			c.reload(s, changed, false)
		case <-reloads:
			c.reload(s, c.source.read(c.crontabs.versions()), true)
			stopWatching() // The watcher may not know a file that this reload has added.
			changes, stopWatching = c.watch(s.running)
		case err := <-refused:
			return nil, err
		case err := <-s.failed:
			return p, err
		case <-stops:
			return p, nil
		}
	}
}

func (c *Cron) needsBackend() bool {
	return c.Prune || len(c.lines) == 0 || slices.ContainsFunc(c.lines, func(job crontab.Job) bool { return !job.EveryHost })
}

// watch begins to watch the crontabs. A read may hang, so nobody waits for the end of the watcher.
func (c *Cron) watch(ctx context.Context) (_ <-chan versions, stop func()) {
	ctx, stop = context.WithCancel(ctx)
	changes := make(chan versions)
	go c.source.watch(ctx, c.crontabs.versions(), changes)
	return changes, stop
}

// reload puts the versions in force, or logs why not. forced says that a signal has asked for that.
func (c *Cron) reload(s *scheduler, changed versions, forced bool) {
	for _, path := range c.takeIgnored(changed) {
		c.log.Warn("ignored, as by cron", "file", path, "cause", nameRule)
	}
	maps.DeleteFunc(changed, func(path string, v version) bool { return !forced && c.crontabs.has(path, v) })
	if len(changed) == 0 {
		c.updateReady()
		return
	}
	for _, path := range slices.Sorted(maps.Keys(changed)) {
		file, err := c.crontabs.load(path, changed[path], forced)
		if err != nil {
			c.log.Error("not reloaded; the old jobs stay in force", "file", path, "cause", err.Error())
			continue
		}
		c.logWarnings(path, file)
		c.log.Info("reloaded", "file", path, "jobs", len(file.Jobs))
	}
	var conflicts []error
	c.lines, conflicts = c.crontabs.merge()
	for _, conflict := range conflicts {
		c.log.Error(conflict.Error())
	}
	c.updateReady()
	c.apply(s)
}

// apply gives the scheduler the lines that are in force.
func (c *Cron) apply(s *scheduler) {
	if !slices.ContainsFunc(c.lines, func(line crontab.Job) bool { return !line.Suspended }) {
		c.log.Warn("there are no jobs", "file", c.Path)
	}
	logged := c.warnings
	c.warnings = make(map[string]bool)
	for _, warning := range pingWarnings(c.lines) {
		if !logged[warning] {
			c.log.Warn(warning)
		}
		c.warnings[warning] = true
	}
	complete := c.crontabs.complete()
	if c.Prune && !complete {
		c.log.Warn("--prune has no effect while a file is blank or has never been loaded, or there are no jobs", "file", c.Path)
	}
	s.apply(c.lines, complete)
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
	c.Page.Ready = c.ready.Load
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
