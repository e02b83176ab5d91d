package bucket

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/record"
)

// A Task is work that requests share, and that may take longer than one of them can wait. It has one run at a time,
// of at most a minute. The zero value is ready for use.
type Task struct {
	mu      sync.Mutex
	current *taskRun // or nil
	closed  bool
}

type taskRun struct {
	cancel context.CancelFunc
	done   chan struct{}
	err    error // set before done is closed
}

const (
	taskTimeout = time.Minute
	closeGrace  = 2 * time.Second // Some login packages ignore their context.
)

// Do waits for the current run, or else for a new run of f. If ctx ends first, the run goes on, and the error, which
// names the work by what, matches [record.ErrLoggingIn]. That makes the provider repeat its request.
func (t *Task) Do(ctx context.Context, what string, f func(context.Context) error) error {
	r := t.start(ctx, f)
	select {
	case <-r.done:
		return r.err
	case <-ctx.Done():
		return errclass.WithKind(fmt.Errorf("%s is still running: %w", what, ctx.Err()), record.ErrLoggingIn)
	}
}

// start returns the current run, or else starts f with the values of ctx.
func (t *Task) start(ctx context.Context, f func(context.Context) error) *taskRun {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.current != nil {
		return t.current
	}
	r := &taskRun{done: make(chan struct{})}
	if t.closed {
		r.err = core.ErrClosed
		close(r.done)
		return r
	}
	ctx, r.cancel = context.WithTimeout(context.WithoutCancel(ctx), taskTimeout)
	t.current = r
	go func() {
		defer close(r.done)
		defer r.cancel()
		r.err = f(ctx)
		t.mu.Lock()
		defer t.mu.Unlock()
		t.current = nil
	}()
	return r
}

// Close cancels the current run and waits for it.
func (t *Task) Close() {
	t.mu.Lock()
	t.closed = true
	r := t.current
	t.mu.Unlock()
	if r == nil {
		return
	}
	r.cancel()
	select {
	case <-r.done:
	case <-time.After(closeGrace):
	}
}
