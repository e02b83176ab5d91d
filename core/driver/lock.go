package driver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/internal/lease"
	"github.com/distlock/distlock-go/core/internal/queue"
	"github.com/distlock/distlock-go/core/internal/wait"
)

// MaxName is the longest name, in bytes.
const MaxName = 64 << 10

// A lockMode is one way to acquire one object: as a lock, as a permit, or as the reader or the
// writer of a reader-writer lock. It implements core.Lock.
type lockMode struct {
	engine  *Engine
	ref     *Ref      // keeps the provider open, or nil
	noRef   *lockMode // a copy without ref, or nil; see setRef
	claimer Claimer
	queuer  Queuer // claimer, if it is one, or nil
	kind    core.Kind
	name    string
	shared  bool       // the reader of a reader-writer lock
	limit   int        // the permits of a semaphore; otherwise 1
	isGate  bool       // the gate of a semaphore; see Gated
	terms   core.Terms // the fields that are set replace those of the provider
	invalid error      // what every acquire reports

	fixedTime bool // for core.HoldFor: the hold lasts for terms.Lease
}

// setRef must follow each change of a mode that has a Ref. Holds get a copy without it, because a driver may keep
// the context of its last request, and so a handle, long after the hold.
func (m *lockMode) setRef(r *Ref) {
	if r == nil {
		return
	}
	noRef := *m
	noRef.ref = nil
	noRef.noRef = nil
	m.ref = r
	m.noRef = &noRef
}

func (m *lockMode) newAttempt(ctx context.Context) *attempt {
	a := &attempt{mode: cmp.Or(m.noRef, m)}
	a.reasons.hold = &a.hold
	a.reasons.request = wait.NewRequest(ctx, m.engine, retrySubject{a.mode})
	return a
}

func (m *lockMode) Name() string { return m.name }

func (m *lockMode) Acquire(ctx context.Context) (core.Handle, error) {
	return m.acquire(ctx, mayWait)
}

func (m *lockMode) TryAcquire(ctx context.Context) (core.Handle, error) {
	return m.acquire(ctx, tryOnly)
}

// Identity implements core.Identified. For a [Keyed] claimer the key takes the
// place of the kind and the name.
func (m *lockMode) Identity() core.Identity {
	id := core.Identity{Backend: m.engine.cfg.Backend, Kind: m.kind, Name: m.name, Provider: m.engine}
	if m.engine.cfg.Standalone {
		id.Provider = nil
	}
	if c, ok := m.claimer.(Keyed); ok {
		if key, ok := c.Key(); ok {
			id.Kind = ""
			id.Name = key
		}
	}
	return id
}

// watchSelfWait begins to watch an acquire that has found the object held.
func (m *lockMode) watchSelfWait(ctx context.Context) *selfWait {
	if core.HandleFromContext(ctx) == nil { // This saves most waits an allocation.
		return nil
	}
	return watchSelfWait(ctx, func(held *lockMode) bool { return held.Identity() == m.Identity() })
}

func (m *lockMode) key() queue.Key {
	if m.isGate {
		return queue.Key{Kind: "gate", Name: m.name}
	}
	return queue.Key{Kind: string(m.kind), Name: m.name}
}

func (m *lockMode) event(t core.EventType) core.Event {
	return core.Event{Type: t, Kind: m.kind, Name: m.name, Shared: m.shared}
}

// observe sends an event to the observer. A gate is not a permit, so only its waits are
// reported.
func (m *lockMode) observe(ctx context.Context, ev core.Event) {
	aboutWait := ev.Type == core.EventWaiting || ev.Type == core.EventDegraded || ev.Type == core.EventRecovered
	reported := aboutWait || !m.isGate
	if reported && !IsInternalName(m.name) {
		m.engine.Observe(ctx, ev)
	}
}

// acquire implements Acquire and, if try is set, TryAcquire for all kinds of locks. It reports the outcome to the
// observer.
func (m *lockMode) acquire(ctx context.Context, try bool) (core.Handle, error) {
	var start time.Time
	if m.engine.cfg.Observer != nil {
		start = m.engine.clock.Now()
	}
	defer runtime.KeepAlive(m) // Otherwise the garbage collector could close the provider; see Ref.
	hd, err := m.runAttempts(ctx, try)
	if errors.Is(err, core.ErrUnavailable) {
		err = blameStarvation(err) // The real cause may be that this process is short of CPU.
	}
	if errors.Is(err, core.ErrNotAcquired) {
		err = m.blameOwnProvider(err)
	}
	if m.engine.cfg.Observer != nil {
		m.observeAcquire(ctx, hd, err, m.engine.clock.Now().Sub(start))
	}
	if err != nil {
		return nil, &core.Error{Op: "acquire", Name: m.name, Err: err}
	}
	return hd, nil
}

// maxTries is how many epochs may end during one try before it fails.
const maxTries = 3

// runAttempts acquires the object, which nearly always takes one attempt. It starts over in two cases: a failover
// has interrupted the attempt, whatever its error was; or a waiting caller got a grant that had already expired.
func (m *lockMode) runAttempts(ctx context.Context, try bool) (_ *handle, err error) {
	backoff := m.engine.outageBackoff()
	a := m.newAttempt(ctx)
	defer func() { a.reasons.request.Finish(resultOf(err)) }()
	for attempts := 1; ; attempts++ {
		hd, err := a.run(ctx, try)
		err = a.reasons.endSelfWait(err)
		if err == nil {
			return hd, nil
		}

		if a.epoch.err() != nil { // There was a failover, or the primary could not be confirmed in time.
			err = a.epoch.errorAfterEnd(ctx, m, err)
			outOfTries := try && attempts == maxTries
			if ctx.Err() != nil || outOfTries {
				return nil, err
			}
		} else if try || !errors.Is(err, errTooLate) {
			return nil, err
		}

		if m.engine.sleep(ctx, backoff.Next()) != nil {
			return nil, m.engine.callError(ctx, err)
		}
		a = m.nextAttempt(ctx, a)
	}
}

// nextAttempt returns an attempt that continues the acquire of a failed one, which has reached the backend.
func (m *lockMode) nextAttempt(ctx context.Context, failed *attempt) *attempt {
	request := failed.reasons.request
	request.MarkReached()
	next := m.newAttempt(ctx)
	next.reasons.announced = failed.reasons.announced // An acquire sends EventWaiting only once.
	next.reasons.request = request
	return next
}

// observeAcquire reports the outcome of an acquire to the observer.
func (m *lockMode) observeAcquire(ctx context.Context, hd *handle, err error, took time.Duration) {
	if errors.Is(err, core.ErrNotAcquired) && wait.Of(ctx).Probe {
		return // The caller has expected to find the object held.
	}
	ev := m.event(core.EventAcquired)
	ev.Duration = took
	if err != nil {
		ev.Type = core.EventNotAcquired
		ev.Err = err
	} else {
		ev.Token = hd.Token()
	}
	m.observe(ctx, ev)
}

// WithTerms implements core.Termed.
func (m *lockMode) WithTerms(t core.Terms) core.Lock {
	mode := m.withTerms(t)
	return &mode
}

// withTerms returns a copy of m with the terms that are set.
func (m *lockMode) withTerms(t core.Terms) lockMode {
	mode := *m
	if mode.invalid != nil {
		return mode
	}
	mode.invalid = m.engine.checkTerms(t)
	if mode.invalid == nil && t.Lease != 0 && t.Lease != m.leaseTerms().Duration {
		mode.setLease(t.Lease)
	}
	mode.terms = core.Terms{Lease: cmp.Or(t.Lease, m.terms.Lease), MaxHold: cmp.Or(t.MaxHold, m.terms.MaxHold)}
	mode.setRef(m.ref)
	return mode
}

// setLease replaces the claimer by one with the lease d, or sets m.invalid if the backend cannot do that.
func (m *lockMode) setLease(d time.Duration) {
	c, ok := m.claimer.(Termed)
	if !ok {
		m.invalid = fmt.Errorf("%w (%w): all holds have the same lease here; it is an option of the provider", core.ErrInvalid, errors.ErrUnsupported)
		return
	}
	claimer, err := c.WithLease(d)
	if err != nil {
		m.invalid = err
		return
	}
	m.claimer = claimer
	m.queuer, _ = claimer.(Queuer)
}

// leaseTerms returns the terms of the holds. A gate has no MaxHold: it is held for the
// length of a wait, which only the caller's context limits.
func (m *lockMode) leaseTerms() lease.Terms {
	terms := lease.Terms{Duration: cmp.Or(m.terms.Lease, m.engine.cfg.Lease)}
	if !m.isGate {
		terms.MaxHold = cmp.Or(m.terms.MaxHold, m.engine.cfg.MaxHold)
	}
	return terms
}

type semaphore struct{ lockMode }

func (s *semaphore) Limit() int { return s.limit }

// Gate implements core.Gated. The gate has the lease of the semaphore.
func (s *semaphore) Gate() core.Lock {
	c, ok := s.claimer.(Gated)
	if !ok {
		return nil
	}
	gate := s.engine.newLockMode(core.KindSemaphore, s.name, c.Gate())
	gate.isGate = true
	gate.invalid = s.invalid
	if _, ok := gate.claimer.(Termed); ok {
		gate = gate.withTerms(core.Terms{Lease: s.terms.Lease})
	}
	gate.setRef(s.ref)
	return &gate
}

// WithTerms implements core.Termed.
func (s *semaphore) WithTerms(t core.Terms) core.Lock { return &semaphore{s.withTerms(t)} }

type rwlock struct{ read, write lockMode }

func (l *rwlock) Name() string            { return l.read.name }
func (l *rwlock) Identity() core.Identity { return l.read.Identity() }

func (l *rwlock) AcquireRead(ctx context.Context) (core.Handle, error) {
	return l.read.acquire(ctx, mayWait)
}

func (l *rwlock) TryAcquireRead(ctx context.Context) (core.Handle, error) {
	return l.read.acquire(ctx, tryOnly)
}

func (l *rwlock) AcquireWrite(ctx context.Context) (core.Handle, error) {
	return l.write.acquire(ctx, mayWait)
}

func (l *rwlock) TryAcquireWrite(ctx context.Context) (core.Handle, error) {
	return l.write.acquire(ctx, tryOnly)
}

// WithTerms implements core.Termed.
func (l *rwlock) WithTerms(t core.Terms) core.RWLock {
	return &rwlock{l.read.withTerms(t), l.write.withTerms(t)}
}

// CheckObject returns an error that matches core.ErrInvalid for an unknown kind, or
// a name that no backend accepts. The Break method of a backend begins with it.
func CheckObject(kind core.Kind, name string) error {
	switch kind {
	case core.KindLock, core.KindRWLock, core.KindSemaphore:
		return CheckName(name)
	}
	return errclass.Invalid("there is no kind %q", kind)
}

// CheckName returns an error that matches core.ErrInvalid for a name that no backend
// accepts. The engine's locks report it by themselves; the Inspect method of a
// backend begins with it.
func CheckName(name string) error {
	switch {
	case name == "":
		return errclass.Invalid("the name is empty")
	case len(name) > MaxName:
		return errclass.Invalid("the name has %d bytes; at most %d are allowed", len(name), MaxName)
	case !utf8.ValidString(name):
		return errclass.Invalid("the name is not valid UTF-8")
	}
	return nil
}

// IsInternalName reports whether name is that of a lock which package core uses to store a value,
// such as the run record of a core.Job. A backend treats such a lock like any other, but its List
// leaves the lock out. The engine reports no events for it.
func IsInternalName(name string) bool { return strings.HasPrefix(name, internalPrefix) }

const internalPrefix = "\x00distlock\x00"
