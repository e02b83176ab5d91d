package core

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// AcquireAll acquires all of the locks, or none, and returns one [Handle] for
// them, which implements [Composite]. The handle is lost as soon as one of the
// locks is.
//
// The locks are taken in order of name, not as passed, so callers whose sets overlap
// cannot deadlock. Locks of one name but of different kinds or backends have a fixed
// order too. Where several names or kinds stand for one key of the backend, the order
// is that of the keys. The exception is locks of one name, kind and backend that come
// from several providers: they are taken as passed, because another process cannot
// tell these providers apart. Pass them in one order everywhere, or use other names.
//
// To pass a semaphore several times is to ask for as many permits, as [Permits] does.
// To pass no lock, or another lock of one provider twice, is an error that matches
// [ErrInvalid]. ctx bounds the whole wait. Any other error is that of the lock that
// could not be acquired, or of one that was lost while AcquireAll waited for the
// others, which ends the wait. The locks that had been acquired are released before
// AcquireAll returns, all at once, within one release timeout.
func AcquireAll(ctx context.Context, locks ...Lock) (Handle, error) {
	return acquireAll(ctx, locks, step.acquire)
}

// TryAcquireAll is [AcquireAll] with a single attempt at each lock. If one of them
// is held elsewhere the error matches [ErrNotAcquired].
func TryAcquireAll(ctx context.Context, locks ...Lock) (Handle, error) {
	return acquireAll(ctx, locks, step.tryAcquire)
}

func acquireAll(ctx context.Context, locks []Lock, take func(step, context.Context, *composite) error) (Handle, error) {
	steps, err := inOrder(locks)
	if err != nil {
		return nil, err
	}
	c, all := newComposite(), false
	defer func() {
		if !all {
			_ = c.Release(context.WithoutCancel(ctx)) // Why there is no hold matters more.
		}
	}()
	waiting := ctx
	if len(steps) > 1 || steps[0].times > 1 { // What is left is of no use once a member is lost.
		alive, stop := c.untilLost(ctx)
		defer stop()
		waiting = c.contention.watch(alive)
	}
	for _, s := range steps {
		if err := take(s, waiting, c); err != nil {
			if lost := c.Err(); lost != nil && (ctx.Err() == nil || !errors.Is(err, ctx.Err())) {
				return nil, lost
			}
			return nil, c.contention.explain(ctx, s.lock.Name(), err)
		}
	}
	if err := c.Err(); err != nil {
		return nil, err
	}
	all = true
	c.name = joinNames(c.handles)
	return c, nil
}

// A step of AcquireAll takes one lock, or several permits of one semaphore.
type step struct {
	lock  Lock
	id    Identity
	times int
}

// acquire waits for what the step is about, and makes it members of c.
func (s step) acquire(ctx context.Context, c *composite) error {
	if s.times > 1 {
		return s.acquirePermits(ctx, c)
	}
	return c.take(s.lock.Acquire(ctx))
}

// tryAcquire is acquire without a wait.
func (s step) tryAcquire(ctx context.Context, c *composite) error {
	if s.times > 1 {
		return s.tryPermits(ctx, c)
	}
	return c.take(s.lock.TryAcquire(ctx))
}

// check reports a number of permits that cannot be had.
func (s step) check() error {
	sem, ok := s.lock.(Semaphore)
	if !ok || s.times == 1 {
		return nil
	}
	var err error
	switch limit := sem.Limit(); {
	case s.times < 1 || s.times > limit && limit > 0:
		err = fmt.Errorf("%w: %d permits of a semaphore that has %d", ErrInvalid, s.times, limit)
	case gateOf(sem) == nil:
		err = fmt.Errorf("%w (%w): this semaphore gives one permit at a time", ErrInvalid, errors.ErrUnsupported)
	default:
		return nil
	}
	return &Error{Op: "acquire all", Name: sem.Name(), Err: err}
}

// inOrder returns what is to be done, in the global order, without changing its argument.
func inOrder(locks []Lock) ([]step, error) {
	if len(locks) == 0 {
		return nil, &Error{Op: "acquire all", Err: fmt.Errorf("%w: no locks were given", ErrInvalid)}
	}
	all := make([]step, 0, len(locks))
	for i, lock := range locks {
		if lock == nil {
			return nil, &Error{Op: "acquire all", Err: fmt.Errorf("%w: lock %d of %d is nil", ErrInvalid, i+1, len(locks))}
		}
		times := 1
		if p, ok := lock.(permits); ok {
			lock, times = p.Semaphore, p.n
		}
		s := step{lock, identityOf(lock, "", lock.Name()), times}
		if err := s.check(); err != nil {
			return nil, err
		}
		all = append(all, s)
	}
	slices.SortStableFunc(all, func(a, b step) int { return a.id.compare(b.id) })
	steps := all[:0]
	at := make(map[Identity]int, len(all)) // where each one is in steps
	for _, s := range all {
		i, again := at[s.id]
		if !again {
			at[s.id] = len(steps)
			steps = append(steps, s)
			continue
		}
		steps[i].times += s.times
		if !samePermits(steps[i].lock, s.lock) {
			return nil, &Error{Op: "acquire all", Name: s.lock.Name(),
				Err: fmt.Errorf("%w: the same lock was given twice, and would wait for itself", ErrInvalid)}
		}
	}
	for _, s := range steps {
		if err := s.check(); err != nil {
			return nil, err
		}
	}
	return steps, nil
}

// A Composite is the handle to several locks that [AcquireAll] returns.
//
// Its Token is 0, because tokens of different names cannot be compared. A
// resource must be shown the token of the lock that guards it, which is found
// among Handles.
//
// Release releases all members at once, so it takes one release timeout at most.
type Composite interface {
	Handle

	// Handles returns the handles of the members in the order of acquisition.
	// Only the composite may release them.
	Handles() []Handle
}

// joinNames names a composite.
func joinNames(handles []Handle) string {
	names := make([]string, len(handles))
	for i, h := range handles {
		names[i] = h.Name()
	}
	return strings.Join(names, "+")
}
