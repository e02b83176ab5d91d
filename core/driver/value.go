package driver

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"unicode/utf8"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
)

// A Worded claimer takes a lock whose value can be read; see core.Value. Only locks of
// core.KindLock have values. The claims of such a claimer should implement [WordedClaim].
type Worded interface {
	Claimer

	// ReadWord returns the value that was written last, or the zero Value. It needs no claim.
	// While a claim is held, ReadWord must return the value as the earlier claims left it,
	// whatever requests of theirs still arrive.
	//
	// After an error marked by [MayPass], the engine retries until the caller's context ends.
	// The error matches errors.ErrUnsupported if this provider stores no values. ReadWord must
	// return promptly when ctx ends.
	ReadWord(ctx context.Context) (core.Value, error)
}

// A WordedClaim can write the value of its lock.
type WordedClaim interface {
	Claim

	// WriteWord replaces the value by text, with the claim's token. text is valid UTF-8 of up
	// to core.MaxValue bytes, and may contain any character.
	//
	// The backend itself must reject the write, with an error that matches core.ErrLost, if
	// the claim has ended or a later one has been granted. A check before the write is not
	// enough, because the request may be delayed in between. The hold is lost then. Any other
	// error means that the outcome is unknown. If [MayPass] marks it, the engine retries with
	// the same text until the hold or the caller's context ends, so the write must be
	// idempotent. A request that arrives late, or a second time, must not replace what a later
	// call for the same claim has written.
	//
	// WriteWord must return promptly when ctx ends, which it also does when the hold ends. It
	// may be called during Release, but never during another write of the claim.
	WriteWord(ctx context.Context, text string) error
}

// errNoValue is the error of a lock that has no value.
var errNoValue = fmt.Errorf("%w: this lock cannot store a value", errors.ErrUnsupported)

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
	reported := false
	var mistakes mistakeWait
	err = m.retryTransient(reading, func() (err error) {
		value, err = claimer.ReadWord(reading)
		mistakes.noteReply(ctx, m, err)
		if marked, _ := unwrapTransient(err); !marked && mistakes.outlasts(reading, m, err) {
			err = MayPass(err)
		}
		if transient, cause := unwrapTransient(err); transient && !reported && !expired(reading) {
			reported = true // A job begins with a read, so its wait for the backend begins here.
			ev := m.event(core.EventWaiting)
			ev.Err = cause
			m.observe(ctx, ev)
		}
		return err
	})
	return value, m.engine.acquireError(ctx, err, nil)
}

// WriteWord implements core.WordWriter.
func (hd *handle) WriteWord(ctx context.Context, text string) error {
	err := hd.writeValue(ctx, text)
	runtime.KeepAlive(hd) // Otherwise its cleanup could end the hold during the call.
	return OpError("write value", hd.Name(), err)
}

func (hd *handle) writeValue(ctx context.Context, text string) error {
	claim, ok := hd.hold.claim.(WordedClaim)
	e := hd.hold.mode.engine
	switch {
	case hd.hold.mode.kind != core.KindLock || !ok:
		return errNoValue
	case len(text) > core.MaxValue:
		return errclass.Invalid("the value has %d bytes; at most %d are allowed", len(text), core.MaxValue)
	case !utf8.ValidString(text):
		return errclass.Invalid("the value is not valid UTF-8")
	case hd.Err() != nil:
		return hd.endCause()
	case ctx.Err() != nil:
		return contextError(ctx)
	}
	if err := e.beginCall(); err != nil {
		return err
	}
	defer e.work.Done()
	writing, stop := core.WithHandle(ctx, hd)
	defer stop()
	err := hd.hold.write(writing, func() error { return claim.WriteWord(writing, text) })
	if errors.Is(err, core.ErrLost) {
		hd.hold.lose(err) // Unless it was released meanwhile.
	}
	if err != nil && hd.Err() != nil {
		return hd.endCause()
	}
	return e.acquireError(ctx, err, nil)
}

// write calls try as retryTransient does, once no other write of this hold is in flight.
// Otherwise a retry could bring back a value that a concurrent write has replaced.
func (h *hold) write(ctx context.Context, try func() error) error {
	h.mu.Lock()
	if h.writes == nil {
		h.writes = make(chan struct{}, 1)
	}
	writes := h.writes
	h.mu.Unlock()
	select {
	case writes <- struct{}{}:
		defer func() { <-writes }()
		return h.mode.retryTransient(ctx, try)
	case <-ctx.Done():
		return ctx.Err()
	}
}
