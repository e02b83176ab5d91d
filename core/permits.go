package core

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/distlock/distlock-go/core/internal/wait"
)

// Permits returns a [Lock] that acquires n permits of s at once, all or none, for a task that
// is heavier than others:
//
//	err := core.Do(ctx, core.Permits(p.NewSemaphore("gpu", 4), 2), train)
//
// Callers that want several permits collect them one caller at a time, so they cannot
// deadlock. The collecting caller joins the queue of the callers that want one, with up to 32
// permits at once, so nobody starves. While the caller waits for its last permit, the permits
// that it already has are idle, and that time counts towards their [Terms.MaxHold]. A process
// that dies or is stopped while it collects can keep all n permits, as a holder
// would. After an outage in which its permits have expired, the caller collects them again.
//
// TryAcquire succeeds if n permits are free, however many callers try for n at the same time.
// Permits are acquired one by one, so a try for more than are free holds the free permits for
// a moment, and may make a smaller try fail.
//
// The handle is a [Composite], with a member for each permit. If n is below 1 or above the
// limit of s, every acquire fails with an error that matches [ErrInvalid]. The error also
// matches [errors.ErrUnsupported] if s is not [Gated].
func Permits(s Semaphore, n int) Lock { return permits{s, n} }

type permits struct {
	Semaphore
	n int
}

func (p permits) Acquire(ctx context.Context) (Handle, error)    { return AcquireAll(ctx, p) }
func (p permits) TryAcquire(ctx context.Context) (Handle, error) { return TryAcquireAll(ctx, p) }
func (p permits) Identity() Identity                             { return identityOf(p.Semaphore, KindSemaphore, p.Name()) }

// WithTerms implements [Termed].
func (p permits) WithTerms(t Terms) Lock {
	lock := WithTerms(p.Semaphore, t)
	s, ok := lock.(Semaphore)
	if _, refused := lock.(unsupportedTermsSemaphore); refused || !ok {
		return lock
	}
	return permits{s, p.n}
}

// A Gated semaphore has a gate: a private lock that a caller holds while it collects several
// permits. The semaphores of most backends have one. A wrapper should forward the method or
// have an Unwrap method.
type Gated interface {
	// Gate returns the gate, or nil if the backend has none.
	Gate() Lock
}

// gateOf returns the gate of a semaphore, or nil.
func gateOf(l Lock) Lock {
	if g, ok := unwrapTo[Gated](l); ok {
		return g.Gate()
	}
	return nil
}

// sameSemaphoreLimit reports whether a and b, which are the same object, are a semaphore with
// the same limit.
func sameSemaphoreLimit(a, b Lock) bool {
	s, aOK := a.(Semaphore)
	t, bOK := b.(Semaphore)
	return aOK && bOK && s.Limit() == t.Limit()
}

// acquirePermits collects several permits of one semaphore, and adds them to c. The gate
// ensures that only one caller at a time waits for a permit while it holds others. Holders of
// permits wait only for locks that come later in the order of AcquireAll, so they release
// their permits eventually. If the gate is lost, another caller may be collecting, and
// acquirePermits fails.
func (s acquireStep) acquirePermits(ctx context.Context, c *composite) error {
	gate, err := s.awaitGate(ctx, c)
	if gate == nil {
		return err
	}
	c.waits.granted()
	err, _ = runAndRelease(ctx, gate, func(ctx context.Context) error { return s.collect(ctx, c) })
	if err != nil && errors.Is(gate.Err(), ErrLost) {
		return gate.Err()
	}
	return err // With all permits held, a loss of the gate does not matter.
}

// maxQueuedPermits is the number of permits for which one caller waits at a time.
const maxQueuedPermits = 32

// collect adds the permits to c. One request may end with a mistake just before another one reports a holder. The
// wait has then reached its backend, so collect asks again for the missing permits, and those requests outlast the mistake.
func (s acquireStep) collect(ctx context.Context, c *composite) error {
	before := len(c.members())
	defer c.sortByToken(before)
	err := s.awaitPermits(ctx, c, s.count)
	if IsMistake(err) && wait.Of(ctx).History.Reached(s.id.Provider) && ctx.Err() == nil {
		granted := len(c.members()) - before
		return s.awaitPermits(ctx, c, s.count-granted)
	}
	return err
}

// awaitPermits waits for n permits side by side, because one after the other each would pass the whole queue. It adds
// every granted permit to c, also after a failure. It returns the first error, and passes a panic on to its caller.
func (s acquireStep) awaitPermits(ctx context.Context, c *composite, n int) (first error) {
	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		err      error
		panicked any
	}
	results := make(chan result)
	acquireOne := func() {
		r := result{err: context.Canceled} // This stays if Acquire does not return.
		defer func() {
			r.panicked = recover()
			results <- r
		}()
		r.err = c.addResult(s.lock.Acquire(waiting))
	}
	var panicked any
	begun := 0
	for ended := 0; ; ended++ {
		for ; first == nil && begun < min(n, ended+maxQueuedPermits); begun++ {
			go acquireOne()
		}
		if ended == begun {
			break
		}
		r := <-results
		if r.err == nil {
			continue
		}
		// When ctx ends, some requests may have had no reply yet. That is no outage if another one has found a holder.
		foundHolder := ctx.Err() != nil && errors.Is(r.err, ErrNotAcquired)
		if first == nil || foundHolder {
			first = r.err
		}
		if r.panicked != nil {
			panicked = r.panicked
		}
		cancel()
	}
	if panicked != nil {
		panic(panicked)
	}
	return first
}

// bypassInterval is how often a waiter for the gate checks whether the permits are free.
const bypassInterval = 2 * time.Second

// awaitGate waits for the gate. It returns no gate and no error if it got the permits without
// the gate, and has added them to c.
//
// A stopped process keeps a gate that has no lease. So the waiter also tries the permits
// periodically, while it keeps its place in the gate's queue. An attempt that never waits
// cannot deadlock, and it fails while the holder of the gate waits for a permit.
func (s acquireStep) awaitGate(ctx context.Context, c *composite) (Handle, error) {
	waiting, stop := context.WithCancel(ctx)
	bypassed := make(chan bool, 1)
	go func() {
		for sleepJittered(waiting, bypassInterval) == nil {
			if _, err := s.tryAllOrNone(waiting, c); err == nil {
				stop()
				bypassed <- true
				return
			}
		}
		bypassed <- false
	}()
	gate, err := func() (Handle, error) {
		defer stop()
		return gateOf(s.lock).Acquire(waiting)
	}()
	if !<-bypassed {
		return gate, err
	}
	if err == nil {
		_ = gate.Release(context.WithoutCancel(ctx)) // The permits are held, even if this fails.
	}
	return nil, nil //nolint:nilnil // See above.
}

// tryRounds limits the retries of tryPermits. The delays add up to about 0.1 s.
const tryRounds = 8

// tryPermits acquires several permits of one semaphore without waiting, and adds them to c.
//
// That cannot deadlock, so a busy gate is no reason to fail. The gate only decides who gives
// up when callers collide, each with some of the free permits: the holder of the gate gives
// up. The others release their permits and retry, so some caller gets the permits. A caller
// that got no permit at all gives up too, because all permits belong to callers that hold or
// retry.
func (s acquireStep) tryPermits(ctx context.Context, c *composite) error {
	for round := 1; ; round++ {
		gate, err := gateOf(s.lock).TryAcquire(ctx)
		if err == nil {
			err, _ = runAndRelease(ctx, gate, func(context.Context) error {
				_, err := s.tryAllOrNone(ctx, c)
				return err
			})
			return err
		}
		if !errors.Is(err, ErrNotAcquired) {
			return err
		}
		got, err := s.tryAllOrNone(ctx, c)
		if got == 0 || round == tryRounds || !errors.Is(err, ErrNotAcquired) {
			return err
		}
		if ended := sleepJittered(ctx, time.Millisecond+rand.N(time.Millisecond<<(round-1))); ended != nil {
			return errors.Join(err, ended)
		}
	}
}

// tryAllOrNone makes one attempt at each permit. It adds all of them to c, or releases the
// permits that it got. It returns how many it got.
func (s acquireStep) tryAllOrNone(ctx context.Context, c *composite) (got int, err error) {
	var handles []Handle
	defer func() { _ = releaseAll(context.WithoutCancel(ctx), handles) }()
	for len(handles) < s.count {
		h, err := s.lock.TryAcquire(ctx)
		if err != nil {
			return len(handles), err
		}
		handles = append(handles, h)
	}
	for _, h := range handles {
		c.add(h)
	}
	handles = nil
	return s.count, nil
}
