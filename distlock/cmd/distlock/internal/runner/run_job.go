package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/backend"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/exit"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
)

// waitsForBackend reports whether the run waits for a backend that cannot be opened. Without
// --timeout only a job of --schedule does, until it is due again.
func (r *Run) waitsForBackend() bool { return r.Timeout > 0 || !r.slot.IsZero() && !r.Try }

// untilGiveUp returns a context that ends at --timeout, or when the job is due again.
func (r *Run) untilGiveUp(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := r.withTimeout(ctx, r.remaining(time.Since(r.started)))
	if r.slot.IsZero() {
		return ctx, cancel
	}
	next := r.Schedule.Next(r.slot)
	if next.IsZero() {
		return ctx, cancel
	}
	// A start within a period is overtaken at the same point of the next period.
	ctx, cancelDeadline := context.WithDeadlineCause(ctx, next.Add(r.slot.Sub(distlock.SlotAt(r.Schedule, r.slot))), distlock.ErrOvertaken)
	return ctx, func() { cancelDeadline(); cancel() }
}

// Standbys is how many starts of a job wait at the backend. Each has connections, and a line that
// starts the job every minute would otherwise use up those of a database during a long run.
const Standbys = 3

// lastLook is how long before it gives up a start waits at the backend, however many others do.
// Otherwise it would miss a run that ends meanwhile.
const lastLook = 2 * time.Second

// runJob runs the command unless anybody has done the slot.
func (r *Run) runJob(ctx context.Context, path string, signals chan os.Signal) error {
	if err := r.awaitDueTime(signals); err != nil {
		return err
	}
	return r.repeatStart(ctx, signals, func(maxStandbys int) error { return r.startJob(ctx, path, signals, maxStandbys) })
}

// awaitDueTime waits for the slot of a start that is early, if it may wait that long. The job would do
// so too, but with a connection.
func (r *Run) awaitDueTime(signals chan os.Signal) error {
	early := time.Until(r.slot)
	impatient := r.Timeout > 0 && r.Timeout <= early+lastLook
	if early <= 0 || r.Try || impatient {
		return nil
	}
	if early > time.Second && !r.Quiet {
		output.Warnf("waiting until %s is due, at %s", output.QuoteName(r.Name), r.slot.In(r.Zone).Format("15:04 MST"))
	}
	select {
	case <-time.After(early):
		return nil
	case sig := <-signals:
		return exit.BySignal(sig.(syscall.Signal))
	}
}

// failStart returns cause, which says why the command cannot start. For a job it records that first.
func (r *Run) failStart(ctx context.Context, cause error, signals chan os.Signal) error {
	if r.Schedule == nil {
		return cause
	}
	const limit = 10 * time.Second
	ctx, cancel := context.WithTimeout(ctx, min(cmp.Or(r.Timeout, limit), limit))
	defer cancel()
	r.Try = true // Nobody waits for a backend because of a command that does not exist.
	p, err := r.open(ctx, signals)
	if err == nil {
		err = errors.Join(distlock.NewJob(p, r.Name, r.Schedule, nil).ReportFailedStart(ctx, cause), p.Close())
	}
	if err != nil {
		output.Warnf("the failed start of %s could not be recorded: %w", output.QuoteName(r.Name), output.WithoutOp(err))
	}
	return cause
}

// repeatStart calls start from time to time, for as long as that finds enough standbys. In between the run
// has no connection.
func (r *Run) repeatStart(ctx context.Context, signals chan os.Signal, start func(maxStandbys int) error) error {
	r.restarter = core.Restarter{AfterStandbyLimit: true, MaxPause: 30 * time.Second}
	for first, maxStandbys := true, Standbys; ; first = false {
		err := start(maxStandbys)
		if standby, ok := errors.AsType[*distlock.StandbyError](err); ok {
			r.slot = standby.Slot
		}
		pause, again := r.restarter.Next(core.StartResult{Slot: r.slot, Err: err})
		if !again {
			return err
		}
		if first && !r.Quiet {
			fmt.Fprintf(os.Stderr, "distlock: waiting for %s without a connection, because %d other starts wait already (backend %s)\n",
				output.QuoteName(r.Name), Standbys, backend.Name(r.Backend))
		}
		last, err := r.pause(ctx, pause, signals)
		if err != nil {
			return err
		}
		if last {
			maxStandbys = 0
		}
	}
}

// pause waits for d, or until the lastLook, and reports whether that has begun.
func (r *Run) pause(ctx context.Context, d time.Duration, signals chan os.Signal) (last bool, err error) {
	ctx, cancel := r.untilGiveUp(ctx)
	defer cancel()
	if deadline, ok := ctx.Deadline(); ok {
		left := time.Until(deadline) - lastLook
		d, last = min(d, left), left <= d
	}
	select {
	case <-time.After(d):
	case sig := <-signals:
		return false, exit.BySignal(sig.(syscall.Signal))
	}
	if ctx.Err() != nil {
		return false, r.conflict(&distlock.Error{Op: "job", Name: r.Name, Err: fmt.Errorf("%w: %w", distlock.ErrNotAcquired, context.Cause(ctx))})
	}
	return last, nil
}

// startJob opens the backend for one call of the job, with maxStandbys as JobOptions.Standbys. It returns a StandbyError as it is.
func (r *Run) startJob(ctx context.Context, path string, signals chan os.Signal, maxStandbys int) error {
	opening, cancel := r.untilGiveUp(ctx)
	defer cancel()
	p, err := r.open(opening, signals)
	if err != nil {
		return err
	}
	defer func() { output.Warn(p.Close()) }()
	opts := jobOptions(r.Settings, r.Argv)
	opts.Standbys = maxStandbys
	opts.Wait = r.remaining(time.Since(r.started))
	if r.Try {
		opts.Wait = -1
	}
	shared := distlock.NewJob(noticeProvider{p, r}, r.Name, r.Schedule, opts)

	ctx, cancel = context.WithCancel(r.restarter.Context(ctx))
	defer cancel()
	a := &jobAttempts{run: r, path: path, signals: signals, cancel: cancel, stopListening: exit.OnSignal(signals, cancel)}
	switch {
	case r.Force:
		err = shared.Force(ctx, a.attempt)
	case !r.slot.IsZero():
		err = shared.RunSlot(ctx, r.slot, a.attempt)
	default:
		err = shared.Run(ctx, a.attempt)
	}
	return a.outcome(err)
}

// observeJob prints the events of a job that its exit code does not show, even with --quiet.
func (r *Run) observeJob(e distlock.Event) {
	switch e.Type {
	case distlock.EventJobInterrupted, distlock.EventJobScheduleDiffers, distlock.EventJobMissed, distlock.EventJobNotRecorded:
		output.Warnf("%s: %w", output.QuoteName(r.Name), e.Err)
	case distlock.EventJobStarted:
		r.attempt = e.Attempt
	case distlock.EventReleased:
		if r.Schedule != nil { // Any other run gets this error from its own release.
			output.Warn(e.Err)
		}
	case distlock.EventJobStopped:
		output.Warnf("%s was stopped, but counts as done because the command exited with 0; --force runs it again", output.QuoteName(r.Name))
	case distlock.EventJobFailed, distlock.EventJobTimedOut:
		if r.RetryDelay > 0 {
			output.Warnf("%s: attempt %d has failed: %w", output.QuoteName(r.Name), e.Attempt, output.WithoutOp(e.Err))
		}
	}
}

// reportDone says that the job was done already. A start far from any due time says so even with
// --quiet, because it was made manually, or cron has another zone or schedule than the job.
func (r *Run) reportDone(done time.Time, notDue bool) {
	const layout = "2006-01-02 15:04 MST"
	slot := done.In(r.Zone).Format(layout)
	if r.Period != "" {
		slot = fmt.Sprintf("the %s that began at %s", r.Period, slot)
	}
	switch text := fmt.Sprintf("distlock: %s was done already for %s", output.QuoteName(r.Name), slot); {
	case notDue && r.started.Sub(r.slot) > 5*time.Minute: // Otherwise the start was on time, and has waited.
		fmt.Fprintf(os.Stderr, "%s; this start, at %s, is far from any due time of %s in that time zone; --force runs the job now\n",
			text, r.started.In(r.Zone).Format("15:04 MST (-07:00)"), output.QuoteName(r.Expression))
	case !r.Quiet:
		fmt.Fprintln(os.Stderr, text)
	}
}

// howToReset names the command that resets the job. It does not repeat the URL, which may have a password.
func (r *Run) howToReset() string {
	command := "distlock jobs --reset " + output.ShellWord(r.Name, "NAME")
	if r.Backend != "" {
		return command + " --backend URL resets it, with the URL of this run"
	}
	return command + " resets it"
}

// explainJob returns the error by which distlock ends if the command has not failed.
func (r *Run) explainJob(err error) error {
	done, isDone := errors.AsType[*distlock.DoneError](err)
	switch {
	case errors.Is(err, distlock.ErrOtherCommand):
		output.Warn(err)
		return nil
	case errors.Is(err, distlock.ErrPaused):
		if !r.Quiet {
			output.Warnf("%s is skipped: %w; --force runs it", output.QuoteName(r.Name), output.WithoutOp(err))
		}
		return nil
	case isDone:
		r.reportDone(done.Slot, errors.Is(err, distlock.ErrNotDue))
		return nil
	case errors.Is(err, distlock.ErrNoAttemptsLeft):
		return &exit.Error{Code: exit.NoAttempts, Err: fmt.Errorf("%w; --force runs it again", err)}
	case errors.Is(err, distlock.ErrFutureSlot):
		return &exit.Error{Code: exit.Software, Err: fmt.Errorf("%w; %s", err, r.howToReset())}
	case errors.Is(err, errors.ErrUnsupported) && !errors.Is(err, distlock.ErrInvalid):
		return &exit.Error{Code: exit.Unavailable, Err: err}
	case errors.Is(err, distlock.ErrNotAcquired), errors.Is(err, distlock.ErrOvertaken) && !errors.Is(err, distlock.ErrUnavailable):
		return r.conflict(err)
	}
	return err
}

// A noticeProvider wraps the job's lock so that a wait for it prints a notice.
type noticeProvider struct {
	provider distlock.Provider
	job      *Run
}

// NewLock implements distlock.LockProvider.
func (p noticeProvider) NewLock(name string) distlock.Lock {
	lock := p.provider.NewLock(name)
	if name != p.job.Name {
		return lock
	}
	return noticeLock{lock, p}
}

// Unwrap gives access to the optional methods of the provider.
func (p noticeProvider) Unwrap() distlock.LockProvider { return p.provider }

type noticeLock struct {
	distlock.Lock
	p noticeProvider
}

// Acquire implements distlock.Lock.
func (l noticeLock) Acquire(ctx context.Context) (distlock.Handle, error) {
	return l.p.job.tryThenWait(ctx, l.p.provider)
}

// ReadWord implements distlock.WordReader. It reports an outage, or fails if the run must not wait for the backend.
func (l noticeLock) ReadWord(ctx context.Context) (distlock.Value, error) {
	r := l.p.job
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var unreachable error
	value, err := distlock.ReadValue(context.WithValue(ctx, outageKey{}, func(cause error) {
		if r.mustReach() && distlock.Explain(cause).Class == core.Unreachable {
			unreachable = &distlock.Error{Op: "read value", Name: r.Name, Err: cause}
			cancel()
		} else {
			r.reached = true // A server that is stopping will be unreachable before it is ready.
			fmt.Fprintln(os.Stderr, output.OutageMessage(backend.Name(r.Backend), cause))
		}
	}), l.Lock)
	r.reached = r.reached || err == nil
	return value, cmp.Or(unreachable, err)
}

// Unwrap gives access to the optional methods of the lock.
func (l noticeLock) Unwrap() distlock.Lock { return l.Lock }
