package backend

import (
	"context"
	"fmt"

	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/file"
)

// Paths is the backend of run --path, on which a name is the path of the file to lock. It has no semaphores.
type Paths struct{ distlock.SemaphoreProvider }

// NewLock returns the exclusive side of the lock on a path.
func (p Paths) NewLock(path string) distlock.Lock { return distlock.Writer(p.NewRWLock(path)) }

// NewRWLock returns the lock on a path. A missing file gets the mode that flock(1) would give it.
func (Paths) NewRWLock(path string) distlock.RWLock { return pathLock{file.AtWithMode(path, 0o666)} }

// Close has nothing to close.
func (Paths) Close() error { return nil }

// A pathLock waits in the kernel even if its context can end, and so competes with flock(1) on equal terms.
type pathLock struct{ distlock.RWLock }

// AcquireRead implements distlock.RWLock.
func (l pathLock) AcquireRead(ctx context.Context) (distlock.Handle, error) {
	return waitInKernel(ctx, distlock.Reader(l.RWLock))
}

// AcquireWrite implements distlock.RWLock.
func (l pathLock) AcquireWrite(ctx context.Context) (distlock.Handle, error) {
	return waitInKernel(ctx, distlock.Writer(l.RWLock))
}

// waitInKernel acquires a lock of file.At. A wait in the kernel cannot be cancelled, so it is abandoned when ctx
// ends. The tool exits then, which ends the wait. A grant that comes before the exit is released.
func waitInKernel(ctx context.Context, lock distlock.Lock) (distlock.Handle, error) {
	type result struct {
		hold distlock.Handle
		err  error
	}
	endless := context.WithoutCancel(ctx)
	results := make(chan result)
	go func() {
		h, err := lock.Acquire(endless)
		select {
		case results <- result{h, err}:
		case <-ctx.Done():
			if err == nil {
				_ = h.Release(endless)
			}
		}
	}()
	select {
	case r := <-results:
		return r.hold, r.err
	case <-ctx.Done():
	}
	// Behind the abandoned wait, a try learns whether that waits for a holder or for the file system.
	h, err := lock.TryAcquire(endless)
	if err != nil {
		return nil, fmt.Errorf("%w; gave up waiting: %w: %w", err, ctx.Err(), context.Cause(ctx))
	}
	return h, nil
}
