// Package runner runs commands under locks. [Run] is distlock run, and [Cron] is distlock cron, whose lines
// a scheduler runs. Both turn a command into a job by jobOptions and commandEnd.
package runner

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/backend"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/child"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/crontab"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/exit"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
)

// jobOptions returns the options of a job that runs argv. A line of a crontab and distlock run have the same
// settings, so they can share a job.
func jobOptions(s crontab.Settings, argv []string) *distlock.JobOptions {
	return &distlock.JobOptions{
		Attempts:   s.Attempts,
		MaxTime:    s.MaxTime,
		RetryDelay: s.RetryDelay,
		Grace:      s.Grace,
		CatchUp:    s.CatchUp,
		NoRetry:    s.NoRetry,
		Command:    child.Identity(argv),
	}
}

// isLastAttempt reports whether --attempts forbids any attempt after the one with that number.
func isLastAttempt(s crontab.Settings, attempt int) bool {
	return s.Attempts > 0 && attempt >= s.Attempts
}

// failureIsFinal reports whether no attempt follows the one with that number, if its command fails by itself.
func failureIsFinal(s crontab.Settings, attempt int) bool {
	return s.NoRetry || isLastAttempt(s, attempt)
}

// A commandEnd is how the command of one attempt has ended.
type commandEnd struct {
	err          error  // nil if the command has exited with 0
	stderr       string // what --keep-stderr stores
	output       string // the end of both streams, for --on-failure
	stoppedBy    string // the signal that has asked the command to end, or ""
	crashed      bool   // the supervisor has died, or has been told to kill the command
	failedInTime bool   // the command has failed before --max-time, and only the processes that it has left were late
}

// result returns what the function of the job returns. ctx is the context of that function.
func (e commandEnd) result(ctx context.Context) error {
	switch cause := context.Cause(ctx); {
	case errors.Is(cause, distlock.ErrTimedOut) && !e.failedInTime:
		return child.JobError{Ended: &exit.Error{Code: exit.TimedOut, Err: cause}, Stderr: e.stderr}
	case e.err != nil:
		return child.JobError{Ended: e.err, Stderr: e.stderr, CutShort: e.crashed || e.stoppedBy != ""}
	case e.stoppedBy != "":
		return fmt.Errorf("%w by %s", distlock.ErrStopped, e.stoppedBy)
	}
	return nil
}

// localJobWarning returns what a job must say if nothing has chosen its backend, or "". That is what
// happens under cron(8), which does not pass DISTLOCK_URL on. Every command warns of an empty URL.
func localJobWarning(flag string) string {
	if _, set := os.LookupEnv("DISTLOCK_URL"); set || flag != "" {
		return ""
	}
	local, err := backend.URL("")
	if err != nil {
		return "" // The command fails with that error.
	}
	return "neither --backend nor DISTLOCK_URL is set, so jobs use local files and run on every host that starts them; " +
		"if there is only this host, set one of them to " + output.Printable(local)
}
