package main

import (
	"context"
	"fmt"
	"os"
	"sync"
	"syscall"
)

// cancelOnSignal returns a context that a signal cancels, until stop is called. stop returns the
// error by which that signal ends the program, or nil. Later signals are for the command.
func cancelOnSignal(parent context.Context, signals <-chan os.Signal) (ctx context.Context, stop func() error) {
	ctx, cancel := context.WithCancelCause(parent)
	return ctx, onSignal(signals, func() { cancel(nil) })
}

// onSignal is cancelOnSignal for a context that exists already.
func onSignal(signals <-chan os.Signal, cancel func()) (stop func() error) {
	stopped, result := make(chan struct{}), make(chan error, 1)
	go func() {
		defer close(result)
		select {
		case sig := <-signals:
			cancel()
			result <- exitBySignal(sig.(syscall.Signal))
		case <-stopped:
		}
	}()
	return sync.OnceValue(func() error {
		close(stopped)
		return <-result
	})
}

// warn prints an error that does not change the outcome.
func warn(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, message(err))
	}
}
