// Package exit has the exit codes of the tool, and ends the program with a code or by a signal.
package exit

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/distlock/distlock-go/distlock"
)

// The exit codes; the documentation of the command says what they mean.
const (
	Busy        = 1
	Usage       = 64 // EX_USAGE
	Unavailable = 69 // EX_UNAVAILABLE
	Software    = 70 // EX_SOFTWARE
	Lost        = 79 // the first that sysexits.h does not use
	Survivors   = 80 // Lost, and processes of the command still run
	NoAttempts  = 81 // a job has used all its --attempts
	TimedOut    = 82 // the command was ended at --max-time
	CannotRun   = 126
	NotFound    = 127
	codeSignal  = 128
)

// CommonHelp ends the list of exit codes in the help of a subcommand.
const CommonHelp = `  64   the command line or the URL is invalid
  69   the backend cannot be used
  70   any other error`

// An Error ends the program with a code. Without an Err it does so
// silently.
type Error struct {
	Code   int
	Signal syscall.Signal // not 0: die of this signal, if possible
	Err    error
}

// BySignal returns the error that makes the program die of sig.
func BySignal(sig syscall.Signal) *Error {
	return &Error{Code: codeSignal + int(sig), Signal: sig}
}

func (e *Error) Error() string {
	if e.Err == nil {
		return ""
	}
	return e.Err.Error()
}

func (e *Error) Unwrap() error { return e.Err }

// With ends the program with the code or the signal of err.
func With(err error) {
	LeaveNFSFiles()
	if e, ok := errors.AsType[*Error](err); ok {
		raise(e.Signal)
	}
	os.Exit(CodeOf(err))
}

// CodeOf returns the exit code for an error. A deadline that
// passes while no holder is known means that the backend did not reply.
func CodeOf(err error) int {
	switch e, ok := errors.AsType[*Error](err); {
	case ok:
		return e.Code
	case errors.Is(err, distlock.ErrInvalid):
		return Usage
	case errors.Is(err, distlock.ErrLost):
		return Lost
	case errors.Is(err, distlock.ErrUnavailable), errors.Is(err, context.DeadlineExceeded):
		return Unavailable
	}
	return Software
}

// Usagef returns an error in the command line.
func Usagef(format string, args ...any) error {
	return &Error{Code: Usage, Err: fmt.Errorf(format, args...)}
}

// raise ends the process by a signal, if it is SIGINT, SIGTERM or SIGHUP: a shell leaves its loop
// only if it sees that the program died of the signal. raise returns for other signals, some of which
// leave a core dump, and on Windows, which cannot send them. It also returns as process 1 of a
// container: the kernel spares that process, and the Go runtime would then exit with 2.
func raise(sig syscall.Signal) {
	if os.Getpid() == 1 || !slices.Contains([]syscall.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP}, sig) {
		return
	}
	signal.Reset(sig)
	if self, err := os.FindProcess(os.Getpid()); err == nil && self.Signal(sig) == nil {
		time.Sleep(100 * time.Millisecond) // The signal may take a moment to arrive.
	}
}

// OnSignal calls cancel if a signal arrives before stop is called. stop returns the error by which
// that signal ends the program, or nil. Later signals are for the command.
func OnSignal(signals <-chan os.Signal, cancel func()) (stop func() error) {
	stopped, result := make(chan struct{}), make(chan error, 1)
	go func() {
		defer close(result)
		select {
		case sig := <-signals:
			cancel()
			result <- BySignal(sig.(syscall.Signal))
		case <-stopped:
		}
	}()
	return sync.OnceValue(func() error {
		close(stopped)
		return <-result
	})
}
