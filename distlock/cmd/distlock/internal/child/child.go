// Package child runs a command under a hold: it forwards signals, and ends the command and its
// descendants when the lock is lost, the time is up or distlock is killed.
package child

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/exit"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
)

// A Process is the running command. Its method Run differs between Unix and Windows.
type Process struct {
	Cmd     *exec.Cmd
	Hold    Hold
	OnLost  OnLost
	Signals chan os.Signal // that distlock receives

	MaxTime   time.Duration // 0: no limit
	KillAfter time.Duration // from SIGTERM to SIGKILL, after MaxTime or the failure of a job
	IsJob     bool          // another attempt may follow a run that fails or is cut short
	Final     bool          // no attempt follows if the job fails by itself, so its background processes go on

	TimedOut     bool      // the command still ran at MaxTime
	StoppedBy    os.Signal // the request to end that distlock received while the command ran, or nil
	lossReported bool
	Survivors    string // the processes that could not be ended after the loss of the lock
}

// A Hold is what a Process needs of a distlock.Handle.
type Hold interface {
	Done() <-chan struct{}
	Err() error
}

// Environment returns env with the variables that describe the hold, and the slot unless that is zero.
func Environment(env []string, h distlock.Handle, slot time.Time) []string {
	env = append(env, "DISTLOCK_NAME="+h.Name(), "DISTLOCK_TOKEN="+strconv.FormatUint(h.Token(), 10))
	if !slot.IsZero() {
		env = append(env, "DISTLOCK_SLOT="+slot.Format(time.RFC3339))
	}
	return env
}

// OnLost is what to do with the command when the lock is lost.
type OnLost string

// The values of --on-lost.
const (
	KillOnLoss   OnLost = "kill"
	SignalOnLoss OnLost = "signal"
	WarnOnLoss   OnLost = "warn"
)

// timeLimit returns a channel that receives at MaxTime from now, or never.
func (c *Process) timeLimit() <-chan time.Time {
	if c.MaxTime == 0 {
		return nil
	}
	return time.After(c.MaxTime)
}

// TimeoutError is the result of a command that has timed out, whatever its own exit code is.
func (c *Process) TimeoutError() error {
	return &exit.Error{Code: exit.TimedOut, Err: fmt.Errorf("the command was ended after --max-time %v", c.MaxTime)}
}

// ReportLoss reports, once, that the lock was lost and what that means for the command.
func (c *Process) ReportLoss(cause error, exited bool) {
	if c.lossReported {
		return
	}
	c.lossReported = true
	action := map[OnLost]string{
		KillOnLoss:   "killing the command",
		SignalOnLoss: "sending SIGTERM to the command",
		WarnOnLoss:   "the command continues without the lock",
	}[c.OnLost]
	if exited {
		action = "the command had already ended"
	}
	fmt.Fprintf(os.Stderr, "%s; %s\n", output.Message(cause), action)
}

// CannotRun returns the exit codes of a shell, which differ for a command that does
// not exist and one that cannot be run.
func CannotRun(command string, err error) error {
	if errors.Is(err, syscall.ENOEXEC) {
		err = fmt.Errorf("%w; a script needs a first line such as #!/bin/sh, without a byte order mark", err)
	} else if _, missing := exec.LookPath(command); missing == nil && errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("%w; the file exists, so its interpreter does not, or its #! line ends with CRLF", err)
	}
	switch {
	case errors.Is(err, exec.ErrNotFound):
		return &exit.Error{Code: exit.NotFound, Err: fmt.Errorf("%s: command not found", output.QuoteName(command))}
	case errors.Is(err, fs.ErrNotExist):
		return &exit.Error{Code: exit.NotFound, Err: fmt.Errorf("%s cannot be run: %w", output.QuoteName(command), err)}
	}
	return &exit.Error{Code: exit.CannotRun, Err: fmt.Errorf("%s cannot be run: %w", output.QuoteName(command), err)}
}

// CatchSignals begins to catch the signals that distlock forwards. A signal that is
// ignored, as SIGHUP is under nohup, stays ignored. On Windows the console sends them to the
// command too, so there is nothing to forward: distlock only has to outlive the command.
func CatchSignals() chan os.Signal {
	signals := make(chan os.Signal, 16)
	for _, sig := range []os.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT} {
		if !signal.Ignored(sig) {
			signal.Notify(signals, sig)
		}
	}
	return signals
}
