package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/backend"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/exit"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/status"
)

// Jobs is one invocation of distlock jobs. Its exported fields are the flags of that command.
type Jobs struct {
	AsJSON     bool
	Check      bool
	Reset      bool
	History    bool
	Prometheus bool
	Pause      bool
	PauseFor   time.Duration
	Resume     bool
	Retire     bool
	Skip       bool
	All        bool
	Timeout    time.Duration

	where *backend.Location
}

// Execute acts on the named jobs, or on all, of the backend of that flag.
func (c *Jobs) Execute(ctx context.Context, flag string, names []string) error {
	ctx, cancel := context.WithTimeoutCause(ctx, c.Timeout, fmt.Errorf("--timeout %v", c.Timeout))
	defer cancel()
	if c.Prometheus {
		return c.printMetrics(ctx, flag, names)
	}
	return backend.With(ctx, flag, func(p distlock.Provider) error {
		c.where = backend.Locate(flag, p)
		if c.Pause || c.Resume || c.Retire {
			return c.changeJobs(ctx, p, names)
		}
		if c.Skip {
			return c.skipJobs(ctx, p, names)
		}
		if c.Reset {
			return c.resetJobs(ctx, p, names)
		}
		if c.History {
			return c.showHistory(ctx, p, names[0])
		}
		return c.show(ctx, p, names)
	})
}

func (c *Jobs) resetJobs(ctx context.Context, p distlock.Provider, names []string) error {
	announced := false
	for _, name := range names {
		job := distlock.NewJob(p, name, nil, nil)
		s, err := job.Status(ctx)
		if err != nil && !errors.Is(err, distlock.ErrInvalid) { // Reset unlists a job whose lock has another program's value.
			return err
		}
		if s.State == distlock.JobNeverRun {
			announced = announced || c.where.AnnounceMissing(ctx, true)
			fmt.Printf("%s has never run on %s; there is nothing to reset\n", output.QuoteName(name), c.where.String())
			continue
		}
		if err := job.Reset(ctx); errors.Is(err, distlock.ErrNotAcquired) {
			return &exit.Error{Code: exit.Busy, Err: err}
		} else if err != nil {
			return err
		}
		fmt.Printf("%s was reset; its next start runs it\n", output.QuoteName(name))
	}
	return nil
}

// readKnown reads the jobs that are to be changed. An unknown name is an error, because the job that was meant would go on.
func (c *Jobs) readKnown(ctx context.Context, p distlock.Provider, names []string) ([]distlock.JobStatus, error) {
	all, err := status.ReadJobs(ctx, p, names)
	if err != nil {
		return nil, err
	}
	for _, s := range all {
		if s.State == distlock.JobNeverRun && s.PausedUntil.IsZero() {
			return nil, exit.Usagef("there is no job %s on %s; distlock jobs lists the names", output.QuoteName(s.Name), c.where.String())
		}
	}
	return all, nil
}

// skipJobs is --skip. Jobs whose locks are busy come last, so that one long run does not keep the others from being skipped.
func (c *Jobs) skipJobs(ctx context.Context, p distlock.Provider, names []string) error {
	left, err := c.readKnown(ctx, p, names)
	if err != nil {
		return err
	}
	if len(left) == 0 {
		fmt.Fprintln(os.Stderr, "distlock: no job has run on "+c.where.String()+"; there is nothing to skip")
	}
	var errs []error
	for _, wait := range []time.Duration{-1, 0} {
		errs = nil
		left = slices.DeleteFunc(left, func(s distlock.JobStatus) bool {
			if s.State == distlock.JobBlocked {
				fmt.Println(output.QuoteName(s.Name), "is blocked, and stays so")
				return true
			}
			if err := distlock.NewJob(p, s.Name, nil, &distlock.JobOptions{Wait: wait}).Skip(ctx); err != nil {
				errs = append(errs, fmt.Errorf("%s was not skipped: %w", output.QuoteName(s.Name), output.WithoutOp(err)))
				return false
			}
			fmt.Println(output.QuoteName(s.Name), "does not run before its next due time")
			return true
		})
	}
	if err = errors.Join(errs...); errors.Is(err, distlock.ErrNotAcquired) {
		return &exit.Error{Code: exit.Busy, Err: err}
	}
	return err
}

// changeJobs is --pause, --resume and --retire.
func (c *Jobs) changeJobs(ctx context.Context, p distlock.Provider, names []string) error {
	all, err := c.readKnown(ctx, p, names)
	if err != nil {
		return err
	}
	until := time.Now().Add(c.PauseFor)
	for _, s := range all {
		result := "is not paused"
		switch job := distlock.NewJob(p, s.Name, nil, nil); {
		case c.Retire:
			err = job.Retire(ctx)
			result = "is retired until its next start"
		case c.Pause:
			err = job.Pause(ctx, until)
			result = "is paused until " + until.Format(time.DateTime)
		case !s.PausedUntil.IsZero():
			err = job.Resume(ctx)
			result = "runs again at its next due time"
		}
		if err != nil {
			return err
		}
		fmt.Println(output.QuoteName(s.Name), result)
	}
	return nil
}

func (c *Jobs) show(ctx context.Context, p distlock.Provider, names []string) error {
	all, err := status.ReadJobs(ctx, p, names)
	c.where.AnnounceMissing(ctx, err == nil && status.NoneHasRun(all))
	switch {
	case err != nil:
	case c.AsJSON:
		err = output.PrintJSON(append([]distlock.JobStatus{}, all...))
	case len(all) > 0:
		err = output.PrintJobs(os.Stdout, all, time.Now())
		if len(names) > 0 {
			output.PrintOutputs(os.Stdout, all)
		}
	case !c.Check:
		fmt.Fprintln(os.Stderr, "distlock: no job has run on "+c.where.String())
	}
	if err != nil {
		return err
	}
	if err := checkMayInspect(ctx, p, all); c.Check && err != nil {
		return &exit.Error{Code: 1, Err: err}
	} else if !c.Check {
		output.Warn(err)
		return nil
	}
	if len(all) == 0 { // A monitor that reads the wrong backend must not report success.
		return &exit.Error{Code: 1, Err: errors.New("no job has run on " + c.where.String())}
	}
	var problems []string
	for _, s := range all {
		if !s.Healthy() {
			problems = append(problems, output.QuoteName(s.Name)+": "+s.Problem())
		}
	}
	if slices.ContainsFunc(all, func(s distlock.JobStatus) bool { return s.Overdue }) {
		problems = append(problems, output.HowToRetire)
	}
	if len(problems) > 0 {
		return &exit.Error{Code: 1, Err: fmt.Errorf("%s (backend %s)", strings.Join(problems, "; "), c.where.String())}
	}
	return nil
}

// checkMayInspect returns an error if a job that is shown as running may have been interrupted.
func checkMayInspect(ctx context.Context, p distlock.Provider, all []distlock.JobStatus) error {
	if i := slices.IndexFunc(all, func(s distlock.JobStatus) bool { return s.State == distlock.JobRunning }); i >= 0 {
		if _, err := distlock.Inspect(ctx, p, all[i].Name); errors.Is(err, fs.ErrPermission) {
			return fmt.Errorf("this login cannot tell a running job from an interrupted one: %w", output.WithoutOp(err))
		}
	}
	return nil
}

func (c *Jobs) showHistory(ctx context.Context, p distlock.Provider, name string) error {
	runs, err := distlock.NewJob(p, name, nil, nil).History(ctx)
	c.where.AnnounceMissing(ctx, err == nil && len(runs) == 0)
	switch {
	case err != nil:
		return err
	case c.AsJSON:
		return output.PrintJSON(append([]distlock.JobRun{}, runs...))
	case len(runs) == 0:
		fmt.Fprintf(os.Stderr, "distlock: no attempt of %s is recorded on %s\n", output.QuoteName(name), c.where.String())
		return nil
	}
	return output.PrintHistory(os.Stdout, runs, time.Now())
}

func (c *Jobs) printMetrics(ctx context.Context, flag string, names []string) error {
	source, err := status.NewSource(flag, c.Timeout)
	if err != nil {
		return err
	}
	defer func() { output.Warn(source.Close()) }()
	snapshot := source.Read(ctx, slices.Compact(slices.Sorted(slices.Values(names)))...)
	if status.IsInvalid(snapshot.Err) {
		return snapshot.Err
	}
	if err := cmp.Or(snapshot.Err, snapshot.LocksErr); err != nil {
		output.Warnf("reading the backend %s: %w", snapshot.Location, output.WithoutOp(err))
	}
	return snapshot.WriteMetrics(os.Stdout)
}
