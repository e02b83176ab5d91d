package core

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"
)

// Permits returns a [Lock] that takes n permits of s at once, all or none, for a job
// that is heavier than others:
//
//	err := core.Do(ctx, core.Permits(p.NewSemaphore("gpu", 4), 2), train)
//
// Those who want several take turns at collecting them, so that they cannot wait for
// each other, and whoever collects gets each permit in its turn among those who want
// one: nobody starves. While it waits for the last one, the others that it has are idle,
// and that time counts towards their [Terms.MaxHold]. A process that is stopped while it
// collects keeps the permits that it has, but not the others: waiters take those within
// a few seconds.
//
// TryAcquire succeeds if n permits are free, however many callers try for n at the same time.
// Permits are taken one by one, so a try for more than are free holds the free ones for a
// moment, and may make a smaller try fail.
//
// The handle is a [Composite], with a member for each permit. An n below 1 or above the
// limit of s is reported by the first acquire, with an error that matches [ErrInvalid].
// One that matches [errors.ErrUnsupported] means that s cannot do this: it must be
// [Gated].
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
	with := WithTerms(p.Semaphore, t)
	s, ok := with.(Semaphore)
	if _, refused := with.(termlessSemaphore); refused || !ok {
		return with
	}
	return permits{s, p.n}
}

// A Gated semaphore has a gate, a lock of its own that belongs to it and to nothing
// else. Whoever wants several permits holds the gate while it collects them. The
// semaphores of most backends have one; decorators should pass it on.
type Gated interface {
	// Gate returns the gate, or nil if the backend has none.
	Gate() Lock
}

// gateOf returns the gate of a semaphore, or nil.
func gateOf(l Lock) Lock {
	if g, ok := l.(Gated); ok {
		return g.Gate()
	}
	return nil
}

// samePermits reports whether a and b, which are the same object, are a semaphore with
// the same limit.
func samePermits(a, b Lock) bool {
	s, ok := a.(Semaphore)
	t, too := b.(Semaphore)
	return ok && too && s.Limit() == t.Limit()
}

// acquirePermits collects several permits of one semaphore, as members of c. Nobody else
// waits for a permit with others in hand at the same time: that is what the gate is for.
// Holders of permits wait only for what comes later in the order of AcquireAll, so they
// release them in the end. If the gate is lost, somebody else may be collecting, and this
// one gives up.
func (s step) acquirePermits(ctx context.Context, c *composite) error {
	gate, err := s.awaitGate(ctx, c)
	if gate == nil {
		return err
	}
	c.contention.granted()
	err, _ = hold(ctx, gate, func(ctx context.Context) error {
		for range s.times {
			if err := c.take(s.lock.Acquire(ctx)); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil && errors.Is(gate.Err(), ErrLost) {
		return gate.Err()
	}
	return err // Once all permits are there, it does not matter how the gate fared.
}

// bypassInterval is how often a waiter for the gate checks whether the permits are free.
const bypassInterval = 2 * time.Second

// awaitGate waits for the gate. It returns no gate and no error if it got the permits
// without one, as members of c.
//
// A process that is stopped keeps a gate that has no lease. So the waiter also tries the
// permits now and then, without giving up its place. An attempt that never waits cannot
// deadlock, and it fails while the holder of the gate waits for a permit.
func (s step) awaitGate(ctx context.Context, c *composite) (Handle, error) {
	waiting, stop := context.WithCancel(ctx)
	bypassed := make(chan bool, 1)
	go func() {
		for rest(waiting, bypassInterval) == nil {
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
		_ = gate.Release(context.WithoutCancel(ctx)) // The permits are there, however the gate fares.
	}
	return nil, nil //nolint:nilnil // See above.
}

// tryRounds bounds how often tryPermits starts again. The pauses add up to about 0.1 s.
const tryRounds = 8

// tryPermits takes several permits of one semaphore without waiting, as members of c.
//
// That cannot deadlock, so a busy gate is no reason to fail. The gate only decides who gives
// up when callers collide, each with a part of the free permits: its holder does. The others
// release their part and start again, so the permits go to somebody. A caller that got no
// permit at all gives up too, because all are taken by callers that hold or start again.
func (s step) tryPermits(ctx context.Context, c *composite) error {
	for round := 1; ; round++ {
		gate, err := gateOf(s.lock).TryAcquire(ctx)
		if err == nil {
			err, _ = hold(ctx, gate, func(context.Context) error {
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
		if ended := rest(ctx, time.Millisecond+rand.N(time.Millisecond<<(round-1))); ended != nil {
			return errors.Join(err, ended)
		}
	}
}

// tryAllOrNone makes one attempt at each permit. It makes all of them members of c, or
// releases those that it got. It returns how many it got.
func (s step) tryAllOrNone(ctx context.Context, c *composite) (got int, err error) {
	var handles []Handle
	defer func() { _ = releaseAll(context.WithoutCancel(ctx), handles) }()
	for len(handles) < s.times {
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
	return s.times, nil
}
