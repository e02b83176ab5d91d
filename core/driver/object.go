package driver

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/internal/lease"
	"github.com/distlock/distlock-go/core/internal/queue"
)

// MaxName is the longest name, in bytes.
const MaxName = 64 << 10

// A side is one way to take one object: a lock, a permit, or one side of a
// reader-writer lock. It implements core.Lock.
type side struct {
	engine  *Engine
	claimer Claimer
	queuer  Queuer // claimer, if it is one, or nil
	kind    core.Kind
	name    string
	shared  bool
	limit   int
	gate    bool // of a semaphore; see Gated
	terms   core.Terms
	invalid error // what every acquire reports
}

func (s *side) Name() string { return s.name }

func (s *side) Acquire(ctx context.Context) (core.Handle, error) {
	return s.acquire(ctx, false)
}

func (s *side) TryAcquire(ctx context.Context) (core.Handle, error) {
	return s.acquire(ctx, true)
}

// Identity implements core.Identified. For a [Keyed] claimer the key takes the
// place of the kind and the name.
func (s *side) Identity() core.Identity {
	id := core.Identity{Backend: s.engine.cfg.Backend, Kind: s.kind, Name: s.name, Provider: s.engine}
	if c, ok := s.claimer.(Keyed); ok {
		if key, ok := c.Key(); ok {
			id.Kind, id.Name = "", key
		}
	}
	return id
}

func (s *side) key() queue.Key {
	if s.gate {
		return queue.Key{Kind: "gate", Name: s.name}
	}
	return queue.Key{Kind: string(s.kind), Name: s.name}
}

func (s *side) event(t core.EventType) core.Event {
	return core.Event{Type: t, Kind: s.kind, Name: s.name, Shared: s.shared}
}

// observe tells the observer what happens here. Of a gate it is told only the waits: a
// gate is no permit.
func (s *side) observe(ctx context.Context, ev core.Event) {
	if !s.gate || ev.Type == core.EventWaiting {
		s.engine.Observe(ctx, ev)
	}
}

// acquire implements every way to acquire every primitive.
func (s *side) acquire(ctx context.Context, try bool) (core.Handle, error) {
	var start time.Time
	if s.engine.cfg.Observer != nil {
		start = s.engine.clock.Now()
	}
	x, err := (&attempt{hold: hold{side: s}}).run(ctx, try)
	for pause := s.engine.trouble(); !try && errors.Is(err, errTooLate); {
		if s.engine.pause(ctx, pause.Next()) != nil {
			err = s.engine.explain(ctx, err, nil)
			break
		}
		x, err = (&attempt{hold: hold{side: s}, told: true}).run(ctx, try)
	}
	if s.engine.cfg.Observer != nil {
		s.tell(ctx, x, err, s.engine.clock.Now().Sub(start))
	}
	if err != nil {
		return nil, &core.Error{Op: "acquire", Name: s.name, Err: err}
	}
	return x, nil
}

// tell reports the outcome of an acquire to the observer.
func (s *side) tell(ctx context.Context, x *handle, err error, took time.Duration) {
	ev := s.event(core.EventAcquired)
	ev.Duration = took
	if err != nil {
		ev.Type, ev.Err = core.EventNotAcquired, err
	} else {
		ev.Token = x.Token()
	}
	s.observe(ctx, ev)
}

// portable returns the claimer of s if its holds can be handed on, or nil.
func (s *side) portable() Portable {
	c, ok := s.claimer.(Portable)
	if !ok || s.engine.leases == nil || s.kind != core.KindLock {
		return nil
	}
	return c
}

// Import implements core.Importer.
func (s *side) Import(ctx context.Context, text string) (core.Handle, error) {
	start := s.engine.clock.Now()
	x, err := (&attempt{hold: hold{side: s}}).takeOver(ctx, text)
	if s.engine.cfg.Observer != nil {
		s.tell(ctx, x, err, s.engine.clock.Now().Sub(start))
	}
	if err != nil {
		return nil, &core.Error{Op: "import", Name: s.name, Err: err}
	}
	return x, nil
}

func (s *side) seal(secret string) string {
	return sealed + s.digest() + "." + base64.RawURLEncoding.EncodeToString([]byte(secret))
}

func (s *side) digest() string {
	sum := sha256.Sum256([]byte(s.name))
	return base64.RawURLEncoding.EncodeToString(sum[:6])
}

// open returns what seal was given. Its errors do not tell the text, which is a secret.
func (s *side) open(text string) (secret string, err error) {
	rest, ok := strings.CutPrefix(strings.TrimSpace(text), sealed)
	digest, code, cut := strings.Cut(rest, ".")
	b, err := base64.RawURLEncoding.DecodeString(code)
	switch {
	case !ok || !cut || err != nil || len(b) == 0:
		return "", invalid("the text is none that Export has returned")
	case digest != s.digest():
		return "", invalid("the text belongs to a lock of another name")
	}
	return string(b), nil
}

// WithTerms implements core.Termed.
func (s *side) WithTerms(t core.Terms) core.Lock {
	with := s.withTerms(t)
	return &with
}

// withTerms returns a copy of s with the terms that are set.
func (s *side) withTerms(t core.Terms) side {
	with := *s
	if with.invalid != nil {
		return with
	}
	with.invalid = s.engine.checkTerms(t)
	if with.invalid == nil && t.Lease != 0 && t.Lease != s.leaseTerms().Term {
		with.setLease(t.Lease)
	}
	with.terms = core.Terms{Lease: cmp.Or(t.Lease, s.terms.Lease), MaxHold: cmp.Or(t.MaxHold, s.terms.MaxHold)}
	return with
}

func (s *side) setLease(d time.Duration) {
	c, ok := s.claimer.(Termed)
	if !ok {
		s.invalid = fmt.Errorf("%w (%w): all holds have the same lease here; it is an option of the provider", core.ErrInvalid, errors.ErrUnsupported)
		return
	}
	claimer, err := c.WithLease(d)
	if err != nil {
		s.invalid = err
		return
	}
	s.claimer = claimer
	s.queuer, _ = claimer.(Queuer)
}

// leaseTerms returns the terms of the holds. A gate has no MaxHold: it is held for the
// length of a wait, which only the caller's context limits.
func (s *side) leaseTerms() lease.Terms {
	terms := lease.Terms{Term: cmp.Or(s.terms.Lease, s.engine.cfg.Lease)}
	if !s.gate {
		terms.MaxHold = cmp.Or(s.terms.MaxHold, s.engine.cfg.MaxHold)
	}
	return terms
}

// ReadWord implements core.WordReader.
func (s *side) ReadWord(ctx context.Context) (core.Word, error) {
	word, err := s.readWord(ctx)
	if err != nil {
		return core.Word{}, &core.Error{Op: "read word", Name: s.name, Err: err}
	}
	return word, nil
}

func (s *side) readWord(ctx context.Context) (word core.Word, err error) {
	claimer, ok := s.claimer.(Worded)
	switch {
	case s.invalid != nil:
		return word, s.invalid
	case s.kind != core.KindLock || !ok:
		return word, errWordless
	case ctx.Err() != nil:
		return word, ended(ctx)
	}
	if err := s.engine.begin(); err != nil {
		return word, err
	}
	defer s.engine.work.Done()
	reading, stop := s.engine.UntilClosed(ctx)
	defer stop()
	err = s.engine.waitOut(reading, func() (err error) {
		word, err = claimer.ReadWord(reading)
		return err
	})
	return word, s.engine.explain(ctx, err, nil)
}

type semaphore struct{ side }

func (s *semaphore) Limit() int { return s.limit }

// Gate implements core.Gated. The gate has the lease of the semaphore.
func (s *semaphore) Gate() core.Lock {
	c, ok := s.claimer.(Gated)
	if !ok {
		return nil
	}
	gate := s.engine.side(core.KindSemaphore, s.name, c.Gate())
	gate.gate, gate.invalid = true, s.invalid
	if _, ok := gate.claimer.(Termed); ok {
		gate = gate.withTerms(core.Terms{Lease: s.terms.Lease})
	}
	return &gate
}

// WithTerms implements core.Termed.
func (s *semaphore) WithTerms(t core.Terms) core.Lock { return &semaphore{s.withTerms(t)} }

type rwlock struct{ read, write side }

func (l *rwlock) Name() string            { return l.read.name }
func (l *rwlock) Identity() core.Identity { return l.read.Identity() }

func (l *rwlock) AcquireRead(ctx context.Context) (core.Handle, error) {
	return l.read.acquire(ctx, false)
}

func (l *rwlock) TryAcquireRead(ctx context.Context) (core.Handle, error) {
	return l.read.acquire(ctx, true)
}

func (l *rwlock) AcquireWrite(ctx context.Context) (core.Handle, error) {
	return l.write.acquire(ctx, false)
}

func (l *rwlock) TryAcquireWrite(ctx context.Context) (core.Handle, error) {
	return l.write.acquire(ctx, true)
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
	return invalid("there is no kind %q", kind)
}

// CheckName returns an error that matches core.ErrInvalid for a name that no backend
// accepts. The engine's locks report it by themselves; the Inspect method of a
// backend begins with it.
func CheckName(name string) error {
	switch {
	case name == "":
		return invalid("the name is empty")
	case len(name) > MaxName:
		return invalid("the name has %d bytes; at most %d are allowed", len(name), MaxName)
	case !utf8.ValidString(name):
		return invalid("the name is not valid UTF-8")
	}
	return nil
}
