package core

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"
	"weak"

	"github.com/distlock/distlock-go/core/internal/onend"
	"github.com/distlock/distlock-go/core/internal/pin"
	"github.com/distlock/distlock-go/core/internal/wait"
)

// AcquireAll acquires all of the locks, or none, and returns one [Handle] for them, which
// implements [Composite]. The handle is lost as soon as one of the locks is lost.
//
// The locks are acquired in order of name, not in the order of the arguments, so callers whose
// sets overlap cannot deadlock. Locks with the same name but different kinds or backends have
// a fixed order too. Where several names or kinds map to one key of the backend, the keys
// decide the order. The exception is locks with the same name, kind and backend from different
// providers: they are acquired in the order of the arguments, because another process cannot
// tell these providers apart. Pass them in the same order everywhere, or use different names.
//
// Passing a semaphore several times requests that many permits, as [Permits] does. Passing no
// lock, or any other lock of one provider twice, is an error that matches [ErrInvalid]. ctx
// limits the whole wait. The wait outlasts an outage: if that costs a lock which AcquireAll has
// already got, it releases the others and begins again. Any loss during an outage, or in the 5 s after
// it, counts as such. Any other loss, as by [Break] or [Terms.MaxHold], ends the wait with its error, and
// so does a lock that cannot be acquired.
// Before AcquireAll returns an error it releases the locks that it got, concurrently, within
// one release timeout.
func AcquireAll(ctx context.Context, locks ...Lock) (Handle, error) {
	steps, err := orderedSteps(locks)
	if err != nil {
		return nil, err
	}
	ctx = wait.AsWait(ctx) // Its tries for permits are parts of this wait.
	for {
		c := newComposite()
		h, err := c.acquire(ctx, steps, true)
		if !c.waits.lostInOutage(err) || sleepJittered(ctx, restartDelay) != nil {
			return h, err
		}
	}
}

// restartDelay is the pause before AcquireAll begins again.
const restartDelay = 50 * time.Millisecond

// TryAcquireAll is [AcquireAll] with a single attempt at each lock. If one of them
// is held elsewhere the error matches [ErrNotAcquired].
func TryAcquireAll(ctx context.Context, locks ...Lock) (Handle, error) {
	steps, err := orderedSteps(locks)
	if err != nil {
		return nil, err
	}
	return newComposite().acquire(ctx, steps, false)
}

// acquire executes the steps and returns c, or else releases what they have acquired.
func (c *composite) acquire(ctx context.Context, steps []acquireStep, waits bool) (Handle, error) {
	all := false
	defer func() {
		if !all {
			_ = c.Release(context.WithoutCancel(ctx)) // The error of the acquire matters more.
		}
	}()
	waiting, take := ctx, acquireStep.tryAcquire
	several := len(steps) > 1 || steps[0].count > 1
	if several { // Stop once a member is lost.
		var stop context.CancelFunc
		waiting, stop = c.untilLost(ctx)
		defer stop()
	}
	if waits {
		take = acquireStep.acquire
	}
	if waits && several {
		waiting = c.waits.track(waiting)
	}
	for _, s := range steps {
		if err := take(s, waiting, c); err != nil {
			if lost := c.Err(); lost != nil && (ctx.Err() == nil || !errors.Is(err, ctx.Err())) {
				return nil, lost
			}
			return nil, c.waits.wrapError(ctx, s.lock.Name(), err)
		}
	}
	if err := c.Err(); err != nil {
		return nil, err
	}
	all = true
	c.name = joinNames(c.handles)
	return c, nil
}

// An acquireStep is one step of AcquireAll: one lock, or several permits of one semaphore.
type acquireStep struct {
	lock  Lock
	id    Identity
	count int
}

// acquire waits for the lock or the permits, and adds them to c.
func (s acquireStep) acquire(ctx context.Context, c *composite) error {
	if s.count > 1 {
		return s.acquirePermits(ctx, c)
	}
	return c.addResult(s.lock.Acquire(ctx))
}

// tryAcquire is acquire without a wait.
func (s acquireStep) tryAcquire(ctx context.Context, c *composite) error {
	if s.count > 1 {
		return s.tryPermits(ctx, c)
	}
	return c.addResult(s.lock.TryAcquire(ctx))
}

// validate returns an error if the semaphore can never grant that many permits.
func (s acquireStep) validate() error {
	sem, ok := s.lock.(Semaphore)
	if !ok || s.count == 1 {
		return nil
	}
	var err error
	switch limit := sem.Limit(); {
	case s.count < 1 || s.count > limit && limit > 0:
		err = fmt.Errorf("%w: %d permits of a semaphore that has %d", ErrInvalid, s.count, limit)
	case gateOf(sem) == nil:
		err = fmt.Errorf("%w (%w): this semaphore gives one permit at a time", ErrInvalid, errors.ErrUnsupported)
	default:
		return nil
	}
	return &Error{Op: "acquire all", Name: sem.Name(), Err: err}
}

// orderedSteps returns the steps in the global lock order. It does not change its argument.
func orderedSteps(locks []Lock) ([]acquireStep, error) {
	if len(locks) == 0 {
		return nil, &Error{Op: "acquire all", Err: fmt.Errorf("%w: no locks were given", ErrInvalid)}
	}
	all := make([]acquireStep, 0, len(locks))
	for i, lock := range locks {
		if lock == nil {
			return nil, &Error{Op: "acquire all", Err: fmt.Errorf("%w: lock %d of %d is nil", ErrInvalid, i+1, len(locks))}
		}
		count := 1
		if p, ok := lock.(permits); ok {
			lock, count = p.Semaphore, p.n
		}
		s := acquireStep{lock, identityOf(lock, "", lock.Name()), count}
		if err := s.validate(); err != nil {
			return nil, err
		}
		all = append(all, s)
	}
	slices.SortStableFunc(all, func(a, b acquireStep) int { return a.id.compare(b.id) })
	steps := all[:0]
	index := make(map[Identity]int, len(all)) // into steps
	for _, s := range all {
		i, seen := index[s.id]
		if !seen {
			index[s.id] = len(steps)
			steps = append(steps, s)
			continue
		}
		steps[i].count += s.count
		if !sameSemaphoreLimit(steps[i].lock, s.lock) {
			return nil, &Error{Op: "acquire all", Name: s.lock.Name(),
				Err: fmt.Errorf("%w: the same lock was given twice, and would wait for itself", ErrInvalid)}
		}
	}
	for _, s := range steps {
		if err := s.validate(); err != nil {
			return nil, err
		}
	}
	return steps, nil
}

// A Composite is the handle to several locks that [AcquireAll] returns.
//
// Its Token is 0, because tokens of different names cannot be compared. Send a resource the
// token of the lock that guards it, which Handles returns.
//
// Release releases all members concurrently, so it takes at most one release timeout.
type Composite interface {
	Handle

	// Handles returns the handles of the members in the order of acquisition.
	// Only the composite may release them.
	Handles() []Handle
}

// joinNames returns the name of a composite.
func joinNames(handles []Handle) string {
	names := make([]string, len(handles))
	for i, h := range handles {
		names[i] = h.Name()
	}
	return strings.Join(names, "+")
}

// A composite is the hold on several locks: held while each member is.
type composite struct {
	name   string
	done   chan struct{}
	pinned sync.Once // by the first call of Done

	// waits is what AcquireAll has waited for. The context of its acquires refers to waits, and a driver may
	// keep that context, as for a connection. That must not keep a dropped composite alive.
	waits *waitHistory

	mu         sync.Mutex
	handles    []Handle      // in order of acquisition
	err        error         // why the hold ended
	releasing  bool          // Release has been called
	released   chan struct{} // closed when the release has its result
	releaseErr error         // valid once released is closed
	onEnd      onend.List    // see AfterEnd
}

func newComposite() *composite {
	return &composite{waits: new(waitHistory), done: make(chan struct{}), released: make(chan struct{})}
}

// add makes h a member. Only AcquireAll knows the composite at this point.
//
// The watch on a member does not keep the composite alive. If the user drops the composite,
// the members' handles become garbage too, and their cleanups release them.
func (c *composite) add(h Handle) {
	c.mu.Lock()
	c.handles = append(c.handles, h)
	c.mu.Unlock()
	ref := weak.Make(c)
	if n, ok := h.(endNotifier); ok {
		n.AfterEnd(func(err error) {
			if c := ref.Value(); c != nil {
				_ = c.end(err)
			}
		})
		return
	}
	compositeDone, memberDone := c.done, h.Done()
	go func() {
		select {
		case <-memberDone:
			if c := ref.Value(); c != nil {
				_ = c.Err() // Err finds the member, and ends c.
			}
		case <-compositeDone:
		}
	}()
}

// addResult adds the handle that an acquire returned, or returns its error.
func (c *composite) addResult(h Handle, err error) error {
	if err == nil {
		c.waits.granted()
		c.add(h)
	}
	return err
}

// sortByToken puts the members from that index on, which are permits of one semaphore, into the order of their grants.
func (c *composite) sortByToken(from int) {
	sorted := c.Handles()
	slices.SortStableFunc(sorted[from:], func(a, b Handle) int { return cmp.Compare(a.Token(), b.Token()) })
	c.mu.Lock()
	defer c.mu.Unlock()
	c.handles = sorted
}

// members returns the handles. The elements of that slice never change.
func (c *composite) members() []Handle {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.handles
}

// untilLost returns a copy of ctx that also ends when a member is lost.
func (c *composite) untilLost(ctx context.Context) (context.Context, context.CancelFunc) {
	alive, cancel := context.WithCancelCause(ctx)
	stop := c.AfterEnd(cancel)
	return alive, func() { stop(); cancel(nil) }
}

// AfterEnd implements endNotifier.
func (c *composite) AfterEnd(f func(error)) (stop func()) {
	return c.onEnd.Add(&c.mu, &c.err, f)
}

func (c *composite) Name() string      { return c.name }
func (c *composite) Token() uint64     { return 0 }
func (c *composite) Handles() []Handle { return slices.Clone(c.members()) }

// Done also keeps the composite, and so its members, from the garbage collector until the hold ends.
func (c *composite) Done() <-chan struct{} {
	c.pinned.Do(func() {
		unpin := pin.Value(c)
		c.AfterEnd(func(error) { unpin() })
	})
	return c.done
}

// Err asks each member, because a member's clock may show a loss before its Done is closed.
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
		c.onEnd.Run(err)
	}
	return c.err
}

// Release releases all members, even if one release fails. The releases run concurrently,
// because each may take a whole release timeout if its backend does not reply.
func (c *composite) Release(ctx context.Context) error {
	if c.Err() == nil {
		_ = c.end(ErrReleased)
	}
	c.mu.Lock()
	first, handles := !c.releasing, c.handles
	c.releasing = true
	c.mu.Unlock()
	if first {
		c.releaseErr = releaseAll(ctx, handles)
		close(c.released)
		return c.releaseErr
	}
	if ctx.Err() != nil {
		ctx = context.WithoutCancel(ctx) // The first call has its own timeout.
	}
	select {
	case <-c.released:
		return c.releaseErr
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

// A waitHistory records how long one call of [AcquireAll] has waited for holders.
//
// In a burst, each caller gets the first lock when the caller ahead times out on the second
// lock, just before its own deadline. The backend then has no time to reply for the second
// lock. That is not an outage: the time was spent waiting for a holder.
type waitHistory struct {
	mu        sync.Mutex
	start     time.Time
	lastGrant time.Time // when the last wait for a holder ended with a grant
	reason    error     // what the current acquire waits for, or nil
	recovered time.Time // when the last wait for an unavailable backend ended
}

// track returns a context through which acquires report why they wait. Package driver looks up
// the callback under the key EventWaiting, which both packages can name.
func (w *waitHistory) track(ctx context.Context) context.Context {
	w.start = time.Now()
	outer, nested := ctx.Value(EventWaiting).(func(error))
	return context.WithValue(ctx, EventWaiting, func(reason error) {
		w.mu.Lock()
		w.setReason(reason)
		w.mu.Unlock()
		if nested {
			outer(reason)
		}
	})
}

// granted records that the current acquire has succeeded.
func (w *waitHistory) granted() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if errors.Is(w.reason, ErrNotAcquired) {
		w.lastGrant = time.Now()
	}
	w.setReason(nil)
}

// setReason records what the current acquire waits for. The caller holds w.mu.
func (w *waitHistory) setReason(reason error) {
	if errors.Is(w.reason, ErrUnavailable) {
		w.recovered = time.Now()
	}
	w.reason = reason
}

// wrapError returns the error of AcquireAll, whose last acquire failed with err. If ctx ended
// before the backend replied, the error blames a holder as long as the time without a reply is
// shorter than the wait before it. Package driver uses the same rule for the waiters of one
// lock.
func (w *waitHistory) wrapError(ctx context.Context, name string, err error) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case ctx.Err() == nil, !errors.Is(err, ctx.Err()), errors.Is(err, ErrNotAcquired):
		return err
	case w.lastGrant.IsZero(), errors.Is(w.reason, ErrUnavailable), time.Since(w.lastGrant) >= w.lastGrant.Sub(w.start):
		return err
	}
	return &Error{Op: "acquire", Name: name, Err: fmt.Errorf("%w; gave up waiting: %w", ErrNotAcquired, ctx.Err())}
}

// lostInOutage reports whether err is the loss of a member or a gate that an outage explains: its
// lease has run out unrenewed, or its backend is unavailable, or was so a moment ago and may have lost its data.
func (w *waitHistory) lostInOutage(err error) bool {
	if !errors.Is(err, ErrLost) || errors.Is(err, ErrClosed) {
		return false
	}
	_, expired := errors.AsType[leaseExpiry](err)
	w.mu.Lock()
	defer w.mu.Unlock()
	return expired || errors.Is(err, ErrUnavailable) || errors.Is(w.reason, ErrUnavailable) || time.Since(w.recovered) < 5*time.Second
}

// A leaseExpiry is the cause of a loss in which no renewal succeeded in time; see core/internal/lease.
type leaseExpiry interface {
	error
	LeaseExpired()
}
