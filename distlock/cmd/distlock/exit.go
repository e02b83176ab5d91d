package main

import (
	"context"
	"errors"
	"os"
	"syscall"

	"github.com/distlock/distlock-go/distlock"
)

// The exit codes; the package documentation says what they mean.
const (
	codeBusy        = 1
	codeUsage       = 64 // EX_USAGE
	codeUnavailable = 69 // EX_UNAVAILABLE
	codeSoftware    = 70 // EX_SOFTWARE
	codeLost        = 79 // the first that sysexits.h does not use
	codeSurvivors   = 80 // codeLost, and processes of the command still run
	codeNoAttempts  = 81 // a job has used all its --attempts
	codeTimedOut    = 82 // the command was ended at --max-time
	codeCannotRun   = 126
	codeNotFound    = 127
	codeSignal      = 128
)

// commonExitCodes ends the list of exit codes in the help of a subcommand.
const commonExitCodes = `  64   the command line or the URL is invalid
  69   the backend cannot be used
  70   any other error`

// An exitError ends the program with a code. Without an err it does so
// silently.
type exitError struct {
	code   int
	signal syscall.Signal // not 0: die of this signal, if possible
	err    error
}

// exitBySignal returns the error that makes the program die of sig.
func exitBySignal(sig syscall.Signal) *exitError {
	return &exitError{code: codeSignal + int(sig), signal: sig}
}

func (e *exitError) Error() string {
	if e.err == nil {
		return ""
	}
	return e.err.Error()
}

func (e *exitError) Unwrap() error { return e.err }

// exit ends the program with the code or the signal of err.
func exit(err error) {
	e, ok := errors.AsType[*exitError](err)
	if !ok {
		os.Exit(codeOf(err))
	}
	if e.signal != 0 {
		raise(e.signal)
	}
	os.Exit(e.code)
}

// codeOf returns the exit code for an error of the library. A deadline that
// passes while no holder is known means that the backend did not reply.
func codeOf(err error) int {
	switch {
	case errors.Is(err, distlock.ErrInvalid):
		return codeUsage
	case errors.Is(err, distlock.ErrLost):
		return codeLost
	case errors.Is(err, distlock.ErrUnavailable), errors.Is(err, context.DeadlineExceeded):
		return codeUnavailable
	}
	return codeSoftware
}
