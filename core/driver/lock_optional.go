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

// readValue reads the value of the lock. It outlasts an outage, until ctx ends or Close begins.
func (m *lockMode) readValue(ctx context.Context) (value core.Value, err error) {
	claimer, storesValues := m.claimer.(Worded)
	switch {
	case m.invalid != nil:
		return value, m.invalid
	case m.kind != core.KindLock || !storesValues:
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
	// A job begins with a read, so its wait for the backend begins here. The observer is told of that once.
	announced := false
	announceWait := func(cause error) {
		if announced || expired(reading) {
			return
		}
		announced = true
		ev := m.event(core.EventWaiting)
		ev.Err = cause
		m.observe(ctx, ev)
	}
	err = m.retry(reading, wait.Read, read, announceWait)
	return value, m.engine.callError(ctx, err)
}

// SwapsValues implements valueswap.Offer. The option Failover checks each grant, so it needs holds.
func (m *lockMode) SwapsValues() bool {
	offer, ok := m.claimer.(valueswap.Offer)
	if !ok || m.invalid != nil || m.engine.cfg.Failover != nil {
		return false
	}
	return offer.SwapsValues()
}

// SwapValue implements valueswap.Offer. The hold that follows a failure reports its cause.
func (m *lockMode) SwapValue(ctx context.Context, oldText string, oldToken uint64, text string) bool {
	if len(text) > core.MaxValue || !utf8.ValidString(text) || m.engine.beginCall() != nil {
		return false
	}
	defer runtime.KeepAlive(m) // Otherwise the garbage collector could close the provider; see Ref.
	defer m.engine.work.Done()
	writing, stop := m.engine.UntilClosed(ctx)
	defer stop()
	return m.claimer.(valueswap.Offer).SwapValue(writing, oldText, oldToken, text)
}

// retry calls try, which reads or writes the lock's value, until it succeeds, fails with an error that this kind of
// call does not retry, or ctx ends. It returns the last error, without the mark of [MayPass]. beforePause gets
// each error that is retried.
func (m *lockMode) retry(ctx context.Context, call wait.Call, try func() error, beforePause func(cause error)) error {
	e := m.engine
	request := wait.NewRequest(ctx, e, retrySubject{m}) // It decides what is retried, and logs long outages.
	request.OnlyReads = call == wait.Read
	backoff := e.outageBackoff()
	var err error
	for {
		sent := e.elapsed()
		markedErr := try()
		retryable := request.Retry(ctx, call, resultOf(markedErr))
		_, err = unwrapTransient(markedErr)
		e.recordReply(ctx, sent, err)
		if !retryable {
			break
		}
		request.Waiting(ctx, resultOf(err))
		beforePause(err)
		if Sleep(ctx, backoff.Next()) != nil {
			break
		}
	}
	request.Record(ctx, resultOf(err))
	request.Finish(resultOf(err))
	return err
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
	hd, err := m.importHold(ctx, text)
	runtime.KeepAlive(m) // Otherwise the garbage collector could close the provider; see Ref.
	if m.engine.cfg.Observer != nil {
		m.observeAcquire(ctx, hd, err, m.engine.clock.Now().Sub(start))
	}
	if err != nil {
		return nil, &core.Error{Op: "import", Name: m.name, Err: err}
	}
	return hd, nil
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

// decodeExport parses the text of an exported hold. After exportPrefix it has this form, with the secret in base64:
//
//	DIGEST-OF-NAME[~EPOCH].SECRET
//
// The errors do not quote the text, because it is a secret.
func (m *lockMode) decodeExport(text string) (secret, epoch string, err error) {
	rest, hasPrefix := strings.CutPrefix(strings.TrimSpace(text), exportPrefix)
	scope, encoded, hasDot := strings.Cut(rest, ".")
	digest, epoch, _ := strings.Cut(scope, epochSeparator)
	decoded, err := base64.RawURLEncoding.DecodeString(encoded)
	hasSecret := hasDot && err == nil && len(decoded) > 0
	switch {
	case !hasPrefix || !hasSecret:
		return "", "", errclass.Invalid("the text did not come from Export")
	case digest != m.nameDigest():
		return "", "", errclass.Invalid("the text belongs to a lock with another name")
	}
	return string(decoded), epoch, nil
}

// importHold takes over the hold that another process has exported as text. Unlike an acquire it skips the local
// queue, because no waiter ahead can have the lock.
func (m *lockMode) importHold(ctx context.Context, text string) (*handle, error) {
	a := m.newAttempt(ctx)
	e := m.engine
	claimer := m.portable()
	switch {
	case m.invalid != nil:
		return nil, m.invalid
	case claimer == nil:
		return nil, fmt.Errorf("%w: this lock cannot take over the hold of another process", errors.ErrUnsupported)
	case ctx.Err() != nil:
		return nil, contextError(ctx)
	}
	secret, exportEpoch, err := m.decodeExport(text)
	if err != nil {
		return nil, err
	}

	if err := e.beginAcquire(&a.hold); err != nil {
		return nil, err
	}
	defer e.endAcquire(&a.hold)
	if err := a.enterEpoch(ctx, tryOnly); err != nil {
		return nil, err
	}
	// If both processes have the option Failover, another epoch means that a failover has ended the hold.
	bothHaveEpochs := exportEpoch != "" && a.epoch != nil
	if bothHaveEpochs && a.epoch.marker.epoch != exportEpoch {
		return nil, errImportEpoch
	}

	importing, stop := e.UntilClosed(ctx)
	defer stop()
	claim, err := claimer.Import(importing, secret)
	if errors.Is(err, core.ErrLost) {
		return nil, errImportLost
	}
	if err != nil {
		_, cause := unwrapTransient(err)
		return nil, e.callError(ctx, cause)
	}
	return a.startHold(claim)
}

// HoldFor implements core.FixedHolder. It tries to take the lock with the lease d, and then leaves the lease to
// expire on the backend, without renewals or a release.
//
// If the process dies after the grant, the lease runs out as intended. A lost reply or the end of ctx fails the
// attempt, which is released like any other. A duplicate of the request can only keep the lock for longer.
func (m *lockMode) HoldFor(ctx context.Context, d time.Duration) error {
	fixed, err := m.forFixedTime(d)
	if err != nil {
		return OpError("acquire", m.name, err)
	}
	end := m.engine.clock.Now().Add(d)
	h, err := fixed.acquire(ctx, tryOnly)
	if err != nil {
		return err
	}
	hd := h.(*handle)
	claim := hd.hold.claim.(PortableClaim)
	from, term := claim.Lease()
	if from.Add(term).Before(end) {
		// The lease began before this call, and would end too early. export renews it once before leaving it.
		_, err = hd.export(ctx)
	} else {
		_, err = hd.leaveToExpire(ctx, claim)
	}
	if err != nil {
		hd.hold.lose(err) // That releases it in the background.
	}
	return OpError("acquire", m.name, err)
}

// forFixedTime returns a copy of m for HoldFor, with a lease of at least d, or an error if m cannot be held so.
func (m *lockMode) forFixedTime(d time.Duration) (*lockMode, error) {
	switch {
	case m.invalid != nil:
		return nil, m.invalid
	case d <= 0:
		return nil, errclass.Invalid("the time is %v; it must be positive", d)
	case m.kind != core.KindLock:
		return nil, fmt.Errorf("%w: only a lock from NewLock can be held for a fixed time", errors.ErrUnsupported)
	case m.portable() == nil:
		return nil, fmt.Errorf("%w: on this backend a hold cannot outlast its process; %s%s", errors.ErrUnsupported, useOnce, m.engine.leaseRemedy())
	}
	fixed := *m
	fixed.fixedTime = true
	roundedUp := (d + time.Millisecond - 1).Truncate(time.Millisecond)
	fixed.terms = core.Terms{Lease: max(d, roundedUp, MinLease)} // d counts if the rounding has overflowed.
	if c, ok := m.claimer.(FixedTimed); ok {
		fixed.claimer, fixed.invalid = c.ForFixedTime(fixed.terms.Lease)
	} else {
		fixed.setLease(fixed.terms.Lease)
	}
	if fixed.invalid != nil {
		return nil, fmt.Errorf("%w; %s", fixed.invalid, useOnce)
	}
	fixed.setRef(m.ref) // The copy keeps the provider open, as m does.
	return &fixed, nil
}
