package runner

import (
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"

	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/child"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/exit"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
)

// jobAttempts are the runs of the command that one start makes.
type jobAttempts struct {
	run     *Run
	path    string
	signals chan os.Signal

	cancel        context.CancelFunc // ends the start, so that no attempt follows
	stopListening func() error       // of exit.OnSignal; a signal ends the start unless the command runs

	input  *jobInput      // nil until the first attempt, and if no second one can follow
	child  *child.Process // of the last attempt, or nil
	ended  error          // the result of child
	stderr string         // the end of its standard error, with --keep-stderr
}

// attempt is the function of the job.
func (a *jobAttempts) attempt(ctx context.Context) error {
	if interrupted := a.stopListening(); interrupted != nil {
		return child.JobError{Ended: interrupted}
	}
	r := a.run
	r.running = distlock.SlotFromContext(ctx).In(r.Zone)
	a.runChild(distlock.HandleFromContext(ctx))
	cause := context.Cause(ctx)
	if a.input != nil && a.input.spent != nil && (a.ended != nil || cause != nil) {
		output.Warnf("%s: this start makes no further attempt: %w", output.QuoteName(r.Name), a.input.spent)
		a.cancel()
	}
	stoppedBy := a.child.StoppedBy
	select {
	case sig := <-a.signals: // systemd signals all processes at once, so the command may have exited first.
		if stoppedBy == nil || sig != syscall.SIGHUP {
			stoppedBy = sig
		}
	default:
	}
	e, _ := errors.AsType[*exit.Error](a.ended)
	if stoppedBy == syscall.SIGHUP && (e == nil || e.Code != exit.BySignal(syscall.SIGHUP).Code) {
		stoppedBy = nil // The command has not died of it, and SIGHUP often asks only for a reload.
	}
	// On a terminal, Ctrl-C may reach only the command.
	if a.ended != nil && stoppedBy != nil || e != nil && e.Signal == syscall.SIGINT || a.child.Survivors != "" {
		a.cancel()
	} else if r.RetryDelay > 0 {
		a.stopListening = exit.OnSignal(a.signals, a.cancel)
	}
	end := commandEnd{err: a.ended, stderr: a.stderr, failedInTime: a.ended != nil && !a.child.TimedOut}
	if stoppedBy != nil {
		end.stoppedBy = child.SignalName(stoppedBy)
	}
	return end.result(ctx)
}

// runChild runs the command, and sets child and ended.
func (a *jobAttempts) runChild(h distlock.Handle) {
	r, stdin := a.run, os.Stdin
	if r.RetryDelay > 0 && r.Attempts != 1 && !r.Force {
		if a.input == nil {
			a.input = newJobInput(stdin, r.Argv)
		}
		again, done, err := a.input.open()
		if err != nil {
			a.child, a.ended = &child.Process{}, fmt.Errorf("the input of the command: %w", err)
			return
		}
		defer done()
		stdin = again
	}
	stderr := os.Stderr
	if r.KeepStderr {
		if tee, finish, err := child.TeeStderr(); err != nil {
			output.Warnf("--keep-stderr: %w", err)
		} else {
			stderr = tee
			defer func() { a.stderr = finish() }()
		}
	}
	a.child, a.ended = r.runChild(a.path, h, stdin, stderr, a.signals)
}

// outcome returns the error with which distlock exits, from the result of the job.
func (a *jobAttempts) outcome(err error) error {
	r := a.run
	_, standby := errors.AsType[*distlock.StandbyError](err)
	switch interrupted := a.stopListening(); {
	case interrupted != nil && (err != nil || a.child == nil):
		return interrupted
	case standby:
		return err
	case a.child == nil, errors.Is(err, distlock.ErrDone): // After a failure here, another host may have succeeded.
	case errors.Is(err, distlock.ErrLost):
		return r.outcome(a.child, a.ended, &distlock.Error{Op: "hold", Name: r.Name, Err: distlock.ErrLost})
	case a.ended != nil:
		return a.ended
	case errors.Is(err, distlock.ErrTimedOut):
		return a.child.TimeoutError()
	case err != nil: // The success was not recorded. exit.Unavailable would say that the command has not run.
		return &exit.Error{Code: exit.Software, Err: err}
	}
	return r.explainJob(err)
}
