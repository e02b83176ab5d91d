package driver

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/internal/lease"
	"github.com/distlock/distlock-go/core/internal/queue"
)

// An Engine is the machinery of one provider. All methods may be called by
// several goroutines at once.
type Engine struct {
	cfg    Config
	clock  lease.Clock
	start  time.Time
	lines  queue.Table
	leases *lease.Scheduler // nil: no leases

	ctx  context.Context // ends when Close begins, with cause core.ErrClosed
	stop context.CancelCauseFunc

	// undoing ends one ReleaseTimeout after Close began. It bounds the give-backs
	// that began before Close.
	undoing context.Context
	abandon context.CancelFunc

	mu     sync.Mutex
	closed bool
	holds  list // all that are held
	waits  list // the acquires that are under way
	net    net  // releases the holds of dropped handles

	// work counts what Close waits for: calls, holds and background goroutines.
	// Once closed is set, only work that is already counted may add to it.
	work     sync.WaitGroup
	finished chan struct{} // closed when Close is done
}

// New returns an engine, or an error that matches core.ErrInvalid.
func New(cfg Config) (*Engine, error) {
	return newEngine(cfg, lease.System())
}

func newEngine(cfg Config, clock lease.Clock) (*Engine, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	e := &Engine{cfg: cfg, clock: clock, start: clock.Now(), finished: make(chan struct{})}
	e.net = net{engine: e, works: canCatch()}
	e.ctx, e.stop = context.WithCancelCause(context.Background())
	e.undoing, e.abandon = context.WithCancel(context.Background())
	if cfg.Lease > 0 {
		e.leases = lease.NewScheduler(lease.Config{
			Terms: lease.Terms{Term: cfg.Lease, MaxHold: cfg.MaxHold},
			Clock: clock,
			Renew: e.renew,
		})
	}
	return e, nil
}

// Context ends when Close begins.
func (e *Engine) Context() context.Context { return e.ctx }

// Close ends the engine. Acquires fail with core.ErrClosed; those that wait at
// the server see their context end. Holds are lost and then given back. Close
// waits for the calls and the background work that are under way, but for
// give-backs no longer than Config.ReleaseTimeout. The backend should close its
// connections only afterwards. A second call waits for the first.
func (e *Engine) Close() error {
	e.mu.Lock()
	if e.closed {
		e.mu.Unlock()
		<-e.finished
		return nil
	}
	e.closed = true
	var held []*hold
	for h := e.holds.first; h != nil; h = h.next {
		held = append(held, h)
	}
	e.mu.Unlock()

	e.stop(core.ErrClosed)
	e.net.foldUp()
	for _, h := range held {
		h.lose(core.ErrClosed)
	}
	timer := time.AfterFunc(e.cfg.ReleaseTimeout, e.abandon)
	e.work.Wait()
	timer.Stop()
	e.abandon()
	if e.leases != nil {
		e.leases.Close()
	}
	close(e.finished)
	return nil
}

// begin counts a call in work, unless the engine is closed.
func (e *Engine) begin() error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.closed {
		return core.ErrClosed
	}
	e.work.Add(1)
	return nil
}

// background runs f in a goroutine that Close waits for. Its caller must be
// counted in work itself.
func (e *Engine) background(f func()) {
	e.work.Go(f)
}

// GiveBack calls undo in the background, with pauses, until it returns nil or an
// error that matches core.ErrLost. It gives up after Config.GiveBackTimeout, or
// after Config.ReleaseTimeout once the engine is being closed. undo must give back
// what an attempt of unknown outcome may have taken. GiveBack must be called by a
// Claim, Wait or Release that is under way, or by another undo, so that Close waits
// for it.
func (e *Engine) GiveBack(undo func(ctx context.Context) error) {
	e.background(func() { e.giveBack(undo, core.Event{Type: core.EventGiveBackFailed}) })
}

func (e *Engine) giveBack(undo func(ctx context.Context) error, failed core.Event) {
	start := e.clock.Now()
	parent, timeout := e.undoing, e.cfg.GiveBackTimeout
	if e.ctx.Err() != nil { // Close waits for this, which gets a full timeout of its own.
		parent, timeout = context.Background(), e.cfg.ReleaseTimeout
	}
	ctx, cancel := context.WithTimeout(parent, timeout)
	defer cancel()
	pause := Backoff{Min: 20 * time.Millisecond, Max: time.Second}
	for {
		once, cancel := context.WithTimeout(ctx, e.cfg.ReleaseTimeout)
		err := undo(once)
		cancel()
		if gone(err) {
			return
		}
		if Sleep(ctx, pause.Next()) != nil {
			failed.Err, failed.Duration = err, e.clock.Now().Sub(start)
			e.Observe(context.Background(), failed)
			return
		}
	}
}

// renew adapts the backend's Renewer to the scheduler.
func (e *Engine) renew(ctx context.Context, holders []lease.Holder) []error {
	claims := make([]Claim, len(holders))
	for i, h := range holders {
		claims[i] = h.(*hold).claim
	}
	return e.cfg.Renewer.Renew(ctx, claims)
}

// Observe tells the observer, if there is one, of an event of this backend. A
// panic of the observer ends here.
func (e *Engine) Observe(ctx context.Context, ev core.Event) {
	if e.cfg.Observer == nil {
		return
	}
	ev.Backend = e.cfg.Backend
	defer func() { _ = recover() }()
	e.cfg.Observer.Observe(ctx, ev)
}

// pause waits for d, or returns an error as soon as ctx ends or Close begins.
func (e *Engine) pause(ctx context.Context, d time.Duration) error {
	open, stop := e.UntilClosed(ctx)
	defer stop()
	return Sleep(open, d)
}

// explain turns the error of a claim into the error of the acquire. held is why the
// attempt had to wait, or nil if nobody was known to hold the object. In that case
// the attempt was waiting for the backend itself: if a deadline ended the wait, the
// backend was too slow; a cancellation says nothing about the backend.
func (e *Engine) explain(ctx context.Context, err, held error) error {
	switch {
	case err == nil:
		return nil
	case ctx.Err() == nil && e.ctx.Err() != nil:
		return core.ErrClosed
	case ctx.Err() == nil:
		return err
	case errors.Is(err, core.ErrUnavailable):
		return fmt.Errorf("%w; gave up: %w", err, ended(ctx))
	case errors.Is(err, core.ErrNotAcquired):
		held = err
	}
	switch {
	case held == nil && errors.Is(ctx.Err(), context.DeadlineExceeded):
		return fmt.Errorf("%w: no answer in time: %w", core.ErrUnavailable, ended(ctx))
	case held == nil:
		return ended(ctx)
	}
	return fmt.Errorf("%w; gave up waiting: %w", held, ended(ctx))
}

// arrive counts an acquire in work, and lists it, unless the engine is closed.
func (e *Engine) arrive(h *hold) error {
	at := e.clock.Now().Sub(e.start)
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.closed {
		return core.ErrClosed
	}
	e.work.Add(1)
	h.at, h.waits = at, true
	e.waits.add(h)
	return nil
}

// depart ends what arrive began. The hold of an acquire that has succeeded is in the
// other list by then.
func (e *Engine) depart(h *hold) {
	if h.waits {
		e.mu.Lock()
		h.waits = false
		e.waits.remove(h)
		e.mu.Unlock()
	}
	e.work.Done()
}

// Activity returns what the provider holds and waits for now. core.ActivityOf finds it by
// the identity of a lock.
func (e *Engine) Activity() core.Activity {
	e.mu.Lock()
	defer e.mu.Unlock()
	return core.Activity{Backend: e.cfg.Backend, Holds: e.holds.uses(e.start, true), Waits: e.waits.uses(e.start, false)}
}

// UntilClosed returns a copy of ctx that also ends when Close begins. It is for a
// backend that gets the caller's own context ([Config.BoundsItself]). The function
// that it returns frees the resources of the copy.
func (e *Engine) UntilClosed(ctx context.Context) (context.Context, context.CancelFunc) {
	b := &bound{Context: ctx, closing: e.ctx}
	return b, b.stop
}

// renewOnce renews a claim for its way, within limit.
func (e *Engine) renewOnce(ctx context.Context, c Claim, limit time.Duration) error {
	open, stop := e.UntilClosed(ctx)
	defer stop()
	renewing, cancel := context.WithTimeout(open, limit)
	defer cancel()
	errs := e.cfg.Renewer.Renew(renewing, []Claim{c})
	switch {
	case len(errs) > 0 && errs[0] == nil:
		return nil
	case renewing.Err() != nil && open.Err() == nil:
		return fmt.Errorf("%w: no answer within %v", core.ErrUnavailable, limit)
	case len(errs) == 0:
		return fmt.Errorf("%w: no answer", core.ErrUnavailable)
	}
	return errs[0]
}

// register adds a hold that began at a time to the engine's list and reports whether it did.
// It does not if the engine is closed, or if provided returns false. provided may be
// nil, and is called only if the engine is open.
func (e *Engine) register(h *hold, at time.Duration, provided func() bool) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.closed || provided != nil && !provided() {
		return false
	}
	e.work.Add(1)
	if h.waits {
		h.waits = false
		e.waits.remove(h)
	}
	h.at = at
	e.holds.add(h)
	e.net.spread(h)
	return true
}

// unregister takes a hold that has ended out of the list. Close no longer waits
// for the hold then, so work that is left to do must already be counted.
func (e *Engine) unregister(h *hold) {
	e.mu.Lock()
	e.holds.remove(h)
	e.mu.Unlock()
	e.work.Done()
}

// side returns a side that admits one holder at a time.
func (e *Engine) side(kind core.Kind, name string, c Claimer) side {
	queuer, _ := c.(Queuer)
	return side{engine: e, claimer: c, queuer: queuer, kind: kind, name: name, limit: 1, invalid: CheckName(name)}
}

// NewLock returns the lock that c claims.
func (e *Engine) NewLock(name string, c Claimer) core.Lock {
	s := e.side(core.KindLock, name, c)
	return &s
}

// NewRWLock returns the reader-writer lock whose sides are claimed by read and
// write.
func (e *Engine) NewRWLock(name string, read, write Claimer) core.RWLock {
	l := &rwlock{e.side(core.KindRWLock, name, read), e.side(core.KindRWLock, name, write)}
	l.read.shared = true
	return l
}

// NewSemaphore returns the semaphore of which c claims permits.
func (e *Engine) NewSemaphore(name string, limit int, c Claimer) core.Semaphore {
	s := &semaphore{e.side(core.KindSemaphore, name, c)}
	s.limit = limit
	if s.invalid == nil && limit < 1 {
		s.invalid = invalid("the limit of a semaphore is %d; it must be at least 1", limit)
	}
	return s
}

// trouble returns the pauses between attempts that find the backend out of reach. Nothing
// tells when it is back, so they are short even if those of the backstop are not.
func (e *Engine) trouble() Backoff {
	return Backoff{Min: min(e.cfg.Backstop.Min, 50*time.Millisecond), Max: min(e.cfg.Backstop.Max, time.Second)}
}

// forRelease bounds a release by ctx and the timeout.
func (e *Engine) forRelease(ctx context.Context) (context.Context, context.CancelFunc) {
	if e.cfg.NeverBlocks || e.cfg.BoundsItself {
		return ctx, func() {}
	}
	return WithTimeout(ctx, e.cfg.ReleaseTimeout)
}

// Retry is the wait loop. It calls try until that succeeds, until ctx ends, or
// until try fails with an error that neither matches core.ErrNotAcquired nor is
// marked by [MayPass]. Between two calls it sleeps until w tells of a change, but
// never longer than the backstop's pause, so that a missed event costs time and
// never the wake-up. If w is nil, Retry polls. After an error that may pass it tries again
// within a second.
//
// It is exported for a [Queuer] that waits in stages, such as first for a turnstile and
// then for the object behind it. busy, which may be nil, is called with the first error
// that makes Retry wait, and again whenever the reason changes between a holder and an
// error that may pass. If ctx ends, Retry returns the last such error, without the mark
// of MayPass.
func (e *Engine) Retry(ctx context.Context, w Waker, busy func(error), try func(context.Context) (Claim, error)) (Claim, error) {
	var wake <-chan struct{}
	if w != nil {
		// Listening begins before the first attempt, so that a change between a
		// failed attempt and the sleep is not missed.
		events, stop, err := w.Wake()
		if err == nil {
			wake = events
			defer stop()
		}
	}
	sleeper, sleeps := w.(Sleeper)
	backstop, trouble := Backoff{Min: e.cfg.Backstop.Min, Max: e.cfg.Backstop.Max}, e.trouble()
	timer := time.NewTimer(0)
	timer.Stop()
	defer timer.Stop()
	told, passed := false, false
	var held error          // the answer to the last attempt, if that was a holder
	var heldSince time.Time // when the answers began to be that
	for {
		asked := time.Now()
		c, err := try(ctx)
		passes, err := mayPass(err)
		if err == nil || !passes && !errors.Is(err, core.ErrNotAcquired) {
			return c, err
		}
		switch {
		case !passes && held == nil:
			held, heldSince = err, asked
		case !passes:
			held = err
		case held != nil && expired(ctx) && stillHeld(heldSince, asked):
			passes, err = false, held // The deadline has cut this attempt short.
		default:
			held = nil
		}
		if busy != nil && (!told || passed != passes) {
			told, passed = true, passes
			busy(err)
		}
		pause := &backstop
		if passes {
			pause = &trouble
		} else {
			trouble.Reset()
		}
		if sleeps && wake != nil {
			if sleeper.Sleep(ctx, pause.Next()) {
				pause.Reset()
			}
			if ctx.Err() != nil {
				return nil, err
			}
			continue
		}
		timer.Reset(pause.Next())
		select {
		case <-wake:
			pause.Reset()
		case <-timer.C:
		case <-ctx.Done():
			return nil, err
		}
	}
}

// checkTerms reports terms that no claimer could keep.
func (e *Engine) checkTerms(t core.Terms) error {
	switch {
	case t == core.Terms{}:
		return nil
	case e.leases == nil:
		return fmt.Errorf("%w (%w): holds have no leases here, and last as long as their process", core.ErrInvalid, errors.ErrUnsupported)
	case e.cfg.LocalHandoff.Count > 0:
		return fmt.Errorf("%w (%w): holds are passed on within the process, with their lease", core.ErrInvalid, errors.ErrUnsupported)
	case t.Lease != 0 && t.Lease < MinLease:
		return invalid("the lease is %v; it must be at least %v", t.Lease, MinLease)
	case t.MaxHold < 0:
		return invalid("the longest hold is %v; it must not be negative", t.MaxHold)
	}
	return nil
}

// waitOut calls try until it succeeds, or fails with an error that [MayPass] does not
// mark, or until ctx ends. It returns the last error, without the mark.
func (e *Engine) waitOut(ctx context.Context, try func() error) error {
	pause := e.trouble()
	for {
		passes, err := mayPass(try())
		if !passes || Sleep(ctx, pause.Next()) != nil {
			return err
		}
	}
}
