package runner

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"os"
	"runtime"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/child"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/crontab"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
)

// A Runner has the loops of one crontab. One goroutine calls its methods.
type Runner struct {
	locks distlock.LockProvider
	log   *slog.Logger

	loops  map[string]*loop // by name; nil before the first Apply
	all    sync.WaitGroup   // also the loops that were replaced, and finish a run
	failed chan error       // has the first error that ends the runner

	// starting has a place for each supervisor that is starting up. Otherwise a thousand short commands
	// that are due together would all be in memory at once, and starve the renewals of their locks.
	starting chan struct{}

	terminating, killing context.Context // end at the first and the second Interrupt
	terminate, kill      context.CancelFunc
}

type loop struct {
	line *crontab.Job
	stop context.CancelFunc
}

// New returns a runner without jobs.
func New(locks distlock.LockProvider, log *slog.Logger) *Runner {
	r := &Runner{locks: locks, log: log, failed: make(chan error, 1), starting: make(chan struct{}, 2*runtime.GOMAXPROCS(0))}
	r.terminating, r.terminate = context.WithCancel(context.Background())
	r.killing, r.kill = context.WithCancel(context.Background())
	return r
}

// Apply makes lines the jobs of the runner. The loop of a line that has not changed goes on. The run of a
// line that has changed or is gone may finish, and its lock keeps the new loop from repeating it.
func (r *Runner) Apply(lines []crontab.Job) {
	old := r.loops
	r.loops = make(map[string]*loop, len(lines))
	for _, line := range lines {
		l := old[line.Name]
		if l == nil || !l.line.Same(&line) {
			if l != nil {
				l.stop()
			}
			l = r.start(&line, old != nil)
		}
		r.loops[line.Name] = l
	}
	for name, l := range old {
		if r.loops[name] == nil {
			l.stop()
			r.log.Info("removed", "job", name, "advice", output.HowToRetire)
		}
	}
}

// start starts a loop. After a reload, neither a mistake nor a bad line may end the other jobs.
func (r *Runner) start(line *crontab.Job, reloaded bool) *loop {
	ctx, stop := context.WithCancel(context.Background())
	if reloaded {
		ctx = driver.AsReturningStandby(ctx)
	}
	r.all.Go(func() {
		switch err := r.job(line).Loop(ctx, r.attempt(line)); {
		case err == nil || ctx.Err() != nil:
		case reloaded:
			r.log.Error("cannot be scheduled", "job", line.Name, "cause", err.Error())
		default:
			select {
			case r.failed <- err:
			default:
			}
		}
	})
	return &loop{line, stop}
}

// Failed receives an error if a job of the first Apply cannot be scheduled, as with a wrong password.
func (r *Runner) Failed() <-chan error { return r.failed }

// Stop ends all loops, and returns a channel that is closed when the runs in progress have finished.
func (r *Runner) Stop() <-chan struct{} {
	for _, l := range r.loops {
		l.stop()
	}
	finished := make(chan struct{})
	go func() {
		r.all.Wait()
		close(finished)
	}()
	return finished
}

// Interrupt sends SIGTERM to the commands that are running, or kills them if it has done that before.
func (r *Runner) Interrupt() {
	if r.terminating.Err() != nil {
		r.log.Warn("killing the commands")
		r.kill()
		return
	}
	r.log.Warn("sending SIGTERM to the commands; another signal kills them")
	r.terminate()
}

// Force runs a line now, as distlock.Job.Force does, and returns a channel for the result. ctx ends only the wait for the lock.
func (r *Runner) Force(ctx context.Context, line *crontab.Job) <-chan error {
	result := make(chan error, 1)
	r.all.Go(func() { result <- r.job(line).Force(ctx, r.attempt(line)) })
	return result
}

func argv(line *crontab.Job) []string { return []string{line.Shell, "-c", line.Command} }

func (r *Runner) job(line *crontab.Job) *distlock.Job {
	opts := jobOptions(line.Settings, argv(line))
	opts.Drain = true
	return distlock.NewJob(r.locks, line.Name, line.Schedule, opts)
}

// attempt returns the function of a job.
func (r *Runner) attempt(line *crontab.Job) func(context.Context) error {
	return func(ctx context.Context) error {
		command, err := r.launch(ctx, line)
		if err != nil {
			return fmt.Errorf("the command could not be started: %w", err)
		}
		result := r.await(command, distlock.HandleFromContext(ctx))
		end := commandEnd{err: result.Err(), stoppedBy: result.StoppedBy}
		if line.KeepStderr {
			end.stderr = result.Stderr
		}
		return end.result(ctx)
	}
}

func (r *Runner) launch(ctx context.Context, line *crontab.Job) (*child.Remote, error) {
	select {
	case r.starting <- struct{}{}:
		defer func() { <-r.starting }()
	case <-ctx.Done():
	}
	h := distlock.HandleFromContext(ctx)
	if err := cmp.Or(context.Cause(ctx), h.Err(), r.terminating.Err()); err != nil {
		return nil, err
	}
	task := child.Task{
		Name: line.Name, Argv: argv(line), Input: line.Input, KillAfter: line.KillAfter,
		Env: child.Environment(append(os.Environ(), line.Env...), h, distlock.SlotFromContext(ctx).In(line.Zone)),
	}
	if deadline, ok := ctx.Deadline(); ok {
		task.MaxTime = max(time.Until(deadline), 1)
	}
	return task.Start(func(stream, text string) { r.log.Info("output", "job", line.Name, stream, text) })
}

// await waits for a command, and ends it if its lock is lost or the runner is interrupted. It logs
// nothing, because a log may block.
func (r *Runner) await(command *child.Remote, h distlock.Handle) child.Result {
	defer context.AfterFunc(r.terminating, command.Terminate)()
	defer context.AfterFunc(r.killing, command.Kill)()
	result := make(chan child.Result)
	go func() { result <- command.Wait() }()
	select {
	case ended := <-result:
		return ended
	case <-h.Done():
		command.Kill()
		return <-result
	}
}
