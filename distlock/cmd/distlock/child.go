package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"time"

	"github.com/distlock/distlock-go/distlock"
)

// A child is the running command. Its method run differs between Unix and Windows.
type child struct {
	cmd     *exec.Cmd
	hold    distlock.Handle
	onLost  onLost
	signals chan os.Signal // that distlock receives

	maxTime   time.Duration // 0: no limit
	killAfter time.Duration // from SIGTERM to SIGKILL, after maxTime or the failure of a job
	isJob     bool          // a failure may be followed by another attempt

	timedOut     bool      // the command still ran at maxTime
	stoppedBy    os.Signal // the request to end that distlock received while the command ran, or nil
	lossReported bool
	survivors    string // the processes that could not be ended after the loss of the lock
}

// onLost is what to do with the command when the lock is lost.
type onLost string

const (
	killOnLoss   onLost = "kill"
	signalOnLoss onLost = "signal"
	warnOnLoss   onLost = "warn"
)

// timeLimit returns a channel that receives at maxTime from now, or never.
func (c *child) timeLimit() <-chan time.Time {
	if c.maxTime == 0 {
		return nil
	}
	return time.After(c.maxTime)
}

// timeoutError is the result of a command that has timed out, whatever its own exit code is.
func (c *child) timeoutError() error {
	return &exitError{code: codeTimedOut, err: fmt.Errorf("the command was ended after --max-time %v", c.maxTime)}
}

// reportLoss reports, once, that the lock was lost and what that means for the command.
func (c *child) reportLoss(cause error, exited bool) {
	if c.lossReported {
		return
	}
	c.lossReported = true
	action := map[onLost]string{
		killOnLoss:   "killing the command",
		signalOnLoss: "sending SIGTERM to the command",
		warnOnLoss:   "the command continues without the lock",
	}[c.onLost]
	if exited {
		action = "the command had already ended"
	}
	fmt.Fprintf(os.Stderr, "%s; %s\n", message(cause), action)
}

// cannotRun returns the exit codes of a shell, which differ for a command that does
// not exist and one that cannot be run.
func cannotRun(command string, err error) error {
	switch {
	case errors.Is(err, exec.ErrNotFound):
		return &exitError{code: codeNotFound, err: fmt.Errorf("%s: command not found", quoteName(command))}
	case errors.Is(err, fs.ErrNotExist):
		return &exitError{code: codeNotFound, err: fmt.Errorf("%s cannot be run: %w", quoteName(command), err)}
	}
	return &exitError{code: codeCannotRun, err: fmt.Errorf("%s cannot be run: %w", quoteName(command), err)}
}
