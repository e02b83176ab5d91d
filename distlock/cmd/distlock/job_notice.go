package main

import (
	"cmp"
	"context"
	"fmt"
	"os"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/backend"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
)

// A noticeProvider wraps the job's lock so that a wait for it prints a waitNotice.
type noticeProvider struct {
	provider distlock.Provider
	job      *runCommand
}

// NewLock implements distlock.LockProvider.
func (p noticeProvider) NewLock(name string) distlock.Lock {
	lock := p.provider.NewLock(name)
	if name != p.job.name {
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
			unreachable = &distlock.Error{Op: "read value", Name: r.name, Err: cause}
			cancel()
		} else {
			r.reached = true // A server that is stopping will be unreachable before it is ready.
			fmt.Fprintln(os.Stderr, output.OutageMessage(backend.Name(r.backend), cause))
		}
	}), l.Lock)
	r.reached = r.reached || err == nil
	return value, cmp.Or(unreachable, err)
}

// Unwrap gives access to the optional methods of the lock.
func (l noticeLock) Unwrap() distlock.Lock { return l.Lock }
