package core

import (
	"context"
	"errors"
	"slices"
	"sync"
	"weak"
)

// A composite is the hold on several locks: held while each member is.
type composite struct {
	name       string
	done       chan struct{}
	contention contention // what AcquireAll has waited for

	mu        sync.Mutex
	handles   []Handle      // in order of acquisition
	err       error         // why the hold ended
	releasing bool          // somebody releases the members, or has done so
	freed     chan struct{} // closed when the release has its result
	result    error         // of the release, valid once freed is closed
}

func newComposite() *composite {
	return &composite{done: make(chan struct{}), freed: make(chan struct{})}
}

// add makes h a member, before anybody else knows the composite.
//
// Each member has one goroutine, which ends with the member or with the composite. It
// does not keep the composite alive: if the user drops that, the members' handles are
// dropped with it, and the cleanup of each one releases it.
func (c *composite) add(h Handle) {
	c.mu.Lock()
	c.handles = append(c.handles, h)
	i := len(c.handles) - 1
	c.mu.Unlock()
	known, over, ended := weak.Make(c), c.done, h.Done()
	go func() {
		select {
		case <-ended:
			if c := known.Value(); c != nil {
				_ = c.end(c.members()[i].Err())
			}
		case <-over:
		}
	}()
}

// take adds the result of an acquire, or returns its error.
func (c *composite) take(h Handle, err error) error {
	if err == nil {
		c.contention.granted()
		c.add(h)
	}
	return err
}

// members returns the handles. They do not change any more, but more may be added.
func (c *composite) members() []Handle {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.handles
}

// untilLost returns a copy of ctx that also ends when a member is lost.
func (c *composite) untilLost(ctx context.Context) (context.Context, context.CancelFunc) {
	alive, stop := context.WithCancelCause(ctx)
	go func() {
		select {
		case <-c.done:
			stop(c.Err())
		case <-alive.Done():
		}
	}()
	return alive, func() { stop(nil) }
}

func (c *composite) Name() string          { return c.name }
func (c *composite) Token() uint64         { return 0 }
func (c *composite) Handles() []Handle     { return slices.Clone(c.members()) }
func (c *composite) Done() <-chan struct{} { return c.done }

// Err asks each member, because a member's own clock may know of a loss before
// its Done was closed.
func (c *composite) Err() error {
	c.mu.Lock()
	err, handles := c.err, c.handles
	c.mu.Unlock()
	if err != nil {
		return err
	}
	for _, h := range handles {
		if err := h.Err(); err != nil {
			return c.end(err)
		}
	}
	return nil
}

// end records the first reason for which the hold ended, and returns it.
func (c *composite) end(err error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err == nil {
		c.err = err
		close(c.done)
	}
	return c.err
}

// Release releases the members, all of them even if one fails, and all at once: each
// may take a release timeout if its backend is silent, and returns when ctx ends.
func (c *composite) Release(ctx context.Context) error {
	if c.Err() == nil {
		_ = c.end(ErrReleased)
	}
	c.mu.Lock()
	first, handles := !c.releasing, c.handles
	c.releasing = true
	c.mu.Unlock()
	if first {
		c.result = releaseAll(ctx, handles)
		close(c.freed)
		return c.result
	}
	if ctx.Err() != nil {
		ctx = context.WithoutCancel(ctx) // The first call is bounded by itself.
	}
	select {
	case <-c.freed:
		return c.result
	case <-ctx.Done():
	}
	var lost error
	if err := c.Err(); errors.Is(err, ErrLost) {
		lost = err
	}
	return errors.Join(lost, &Error{Op: "release", Name: c.name, Err: ctx.Err()})
}

// releaseAll releases the handles concurrently.
func releaseAll(ctx context.Context, handles []Handle) error {
	errs := make([]error, len(handles))
	var all sync.WaitGroup
	for i, h := range handles {
		all.Go(func() { errs[i] = h.Release(ctx) })
	}
	all.Wait()
	return errors.Join(errs...)
}
