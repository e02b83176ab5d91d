package driver

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/internal/valueswap"
	"github.com/distlock/distlock-go/core/internal/wait"
)

// This file has the methods of a lock that not every backend supports: values, imports and holds for a fixed time.

// ReadWord implements core.WordReader.
func (m *lockMode) ReadWord(ctx context.Context) (core.Value, error) {
	value, err := m.readValue(ctx)
	if err != nil {
		return core.Value{}, OpError("read value", m.name, err)
	}
	return value, nil
}

func (m *lockMode) readValue(ctx context.Context) (value core.Value, err error) {
	claimer, ok := m.claimer.(Worded)
	switch {
	case m.invalid != nil:
		return value, m.invalid
	case m.kind != core.KindLock || !ok:
		return value, errNoValue
	case ctx.Err() != nil:
		return value, contextError(ctx)
	}
	if err := m.engine.beginCall(); err != nil {
		return value, err
	}
	defer m.engine.work.Done()
	reading, stop := m.engine.UntilClosed(ctx)
	defer stop()
	read := func() (err error) {
		value, err = claimer.ReadWord(reading)
		return err
	}
	announced := false
	err = m.retry(reading, wait.Read, read, func(cause error) {
		if !announced && !expired(reading) {
			announced = true // A job begins with a read, so its wait for the backend begins here.
			ev := m.event(core.EventWaiting)
			ev.Err = cause
			m.observe(ctx, ev)
		}
	})
	return value, m.engine.acquireError(ctx, err, nil)
}

// SwapsValues implements valueswap.Offer. The option Failover checks each grant, so it needs holds.
func (m *lockMode) SwapsValues() bool {
	offer, ok := m.claimer.(valueswap.Offer)
	return ok && m.invalid == nil && m.engine.cfg.Failover == nil && offer.SwapsValues()
}

// SwapValue implements valueswap.Offer. The hold that follows a failure reports its cause.
func (m *lockMode) SwapValue(ctx context.Context, oldText string, oldToken uint64, text string) bool {
	if len(text) > core.MaxValue || !utf8.ValidString(text) || m.engine.beginCall() != nil {
		return false
	}
	defer runtime.KeepAlive(m) // see Ref
	defer m.engine.work.Done()
	writing, stop := m.engine.UntilClosed(ctx)
	defer stop()
	return m.claimer.(valueswap.Offer).SwapValue(writing, oldText, oldToken, text)
}

// retry calls try until it succeeds, or fails with an error that a call of that kind does not retry, or until ctx
// ends. It returns the last error, without the mark of [MayPass].
// waiting is called before each pause.
func (m *lockMode) retry(ctx context.Context, call wait.Call, try func() error, waiting func(cause error)) error {
	e := m.engine
	request := wait.NewRequest(ctx, e, retrySubject{m})
	request.OnlyReads = call == wait.Read
	backoff := e.outageBackoff()
	for {
		sent := e.elapsed()
		err := try()
		again := request.Retry(ctx, call, resultOf(err))
		_, err = unwrapTransient(err)
		e.recordReply(ctx, sent, err)
		if again {
			request.Waiting(ctx, resultOf(err))
			waiting(err)
		}
		if !again || Sleep(ctx, backoff.Next()) != nil {
			request.Record(ctx, resultOf(err))
			request.Finish(resultOf(err))
			return err
		}
	}
}

// portable returns the claimer of m if its holds can be transferred, or nil.
func (m *lockMode) portable() Portable {
	c, ok := m.claimer.(Portable)
	if !ok || m.engine.leases == nil || m.kind != core.KindLock {
		return nil
	}
	return c
}

// Import implements core.Importer.
func (m *lockMode) Import(ctx context.Context, text string) (core.Handle, error) {
	start := m.engine.clock.Now()
	x, err := m.importHold(ctx, text)
	runtime.KeepAlive(m) // see Ref
	if m.engine.cfg.Observer != nil {
		m.observeAcquire(ctx, x, err, m.engine.clock.Now().Sub(start))
	}
	if err != nil {
		return nil, &core.Error{Op: "import", Name: m.name, Err: err}
	}
	return x, nil
}

func (m *lockMode) encodeExport(secret string, ep *epoch) string {
	scope := m.nameDigest()
	if ep != nil {
		scope += epochSeparator + ep.marker.epoch
	}
	return exportPrefix + scope + "." + base64.RawURLEncoding.EncodeToString([]byte(secret))
}

func (m *lockMode) nameDigest() string {
	sum := sha256.Sum256([]byte(m.name))
	return base64.RawURLEncoding.EncodeToString(sum[:6])
}

// decodeExport reverses encodeExport. Its errors do not quote the text, which is a secret.
func (m *lockMode) decodeExport(text string) (secret, epoch string, err error) {
	rest, ok := strings.CutPrefix(strings.TrimSpace(text), exportPrefix)
	scope, code, cut := strings.Cut(rest, ".")
	digest, epoch, _ := strings.Cut(scope, epochSeparator)
	b, err := base64.RawURLEncoding.DecodeString(code)
	switch {
	case !ok || !cut || err != nil || len(b) == 0:
		return "", "", errclass.Invalid("the text did not come from Export")
	case digest != m.nameDigest():
		return "", "", errclass.Invalid("the text belongs to a lock with another name")
	}
	return string(b), epoch, nil
}

// importHold is like attempt.run, for a claim that another process exported. It skips the local queue,
// because no waiter ahead can have the lock.
func (m *lockMode) importHold(ctx context.Context, text string) (*handle, error) {
	a := m.newAttempt(ctx)
	s := a.mode
	claimer := s.portable()
	switch {
	case s.invalid != nil:
		return nil, s.invalid
	case claimer == nil:
		return nil, fmt.Errorf("%w: this lock cannot take over the hold of another process", errors.ErrUnsupported)
	case ctx.Err() != nil:
		return nil, contextError(ctx)
	}
	secret, epoch, err := s.decodeExport(text)
	if err != nil {
		return nil, err
	}
	if err := s.engine.beginAcquire(&a.hold); err != nil {
		return nil, err
	}
	defer s.engine.endAcquire(&a.hold)
	if err := a.enterEpoch(ctx, true); err != nil {
		return nil, err
	}
	if epoch != "" && a.epoch != nil && a.epoch.marker.epoch != epoch {
		return nil, errImportEpoch
	}
	importing, stop := s.engine.UntilClosed(ctx)
	defer stop()
	c, err := claimer.Import(importing, secret)
	if errors.Is(err, core.ErrLost) {
		return nil, errImportLost
	}
	if err != nil {
		_, cause := unwrapTransient(err)
		return nil, s.engine.acquireError(ctx, cause, nil)
	}
	return a.startHold(c)
}

// HoldFor implements core.FixedHolder, by an attempt with the lease d whose hold is exported.
//
// If the process dies after the grant, the lease runs out as intended. A lost reply or the end of ctx fails the
// attempt, which is released like any other. A duplicate of the request can only keep the lock for longer.
func (m *lockMode) HoldFor(ctx context.Context, d time.Duration) error {
	fixed, err := m.forFixedTime(d)
	if err != nil {
		return OpError("acquire", m.name, err)
	}
	end := m.engine.clock.Now().Add(d)
	h, err := fixed.acquire(ctx, true)
	if err != nil {
		return err
	}
	hd := h.(*handle)
	claim := hd.hold.claim.(PortableClaim)
	if from, term := claim.Lease(); from.Add(term).Before(end) { // The lease may have begun before the call.
		_, err = hd.export(ctx)
	} else {
		_, err = hd.leaveToExpire(ctx, claim)
	}
	if err != nil {
		hd.hold.lose(err) // That releases it in the background.
	}
	return OpError("acquire", m.name, err)
}

// forFixedTime returns a copy of m with a lease of at least d.
func (m *lockMode) forFixedTime(d time.Duration) (*lockMode, error) {
	switch {
	case m.invalid != nil:
		return nil, m.invalid
	case d <= 0:
		return nil, errclass.Invalid("the time is %v; it must be positive", d)
	case m.kind != core.KindLock:
		return nil, fmt.Errorf("%w: only a lock from NewLock can be held for a fixed time", errors.ErrUnsupported)
	case m.portable() == nil:
		return nil, fmt.Errorf("%w: on this backend a hold cannot outlast its process; %s", errors.ErrUnsupported, useOnce)
	}
	fixed := *m
	fixed.fixedTime = true
	roundedUp := (d + time.Millisecond - 1).Truncate(time.Millisecond)
	fixed.terms = core.Terms{Lease: max(d, roundedUp, MinLease)}
	if c, ok := m.claimer.(FixedTimed); ok {
		fixed.claimer, fixed.invalid = c.ForFixedTime(fixed.terms.Lease)
	} else {
		fixed.setLease(fixed.terms.Lease)
	}
	if fixed.invalid != nil {
		return nil, fmt.Errorf("%w; %s", fixed.invalid, useOnce)
	}
	fixed.setRef(m.ref)
	return &fixed, nil
}
