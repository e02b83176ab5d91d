package driver

import (
	"context"
	"errors"
	"runtime"
	"unicode/utf8"

	"github.com/distlock/distlock-go/core"
)

// A handle is the user's reference to a hold. Once the hold is no longer young,
// the engine refers to the hold and not to the handle. A handle that the user
// drops then becomes garbage, and its cleanup releases the hold; see net.go.
type handle struct{ hold *hold }

func (x *handle) Name() string          { return x.hold.side.name }
func (x *handle) Token() uint64         { return x.hold.claim.Token() }
func (x *handle) Done() <-chan struct{} { return x.hold.Done() }
func (x *handle) Err() error            { return x.hold.Err() }

func (x *handle) Release(ctx context.Context) error {
	err := x.hold.release(ctx)
	runtime.KeepAlive(x) // until the cleanup has been stopped
	return err
}

// WriteWord implements core.WordWriter.
func (x *handle) WriteWord(ctx context.Context, text string) error {
	err := x.writeWord(ctx, text)
	runtime.KeepAlive(x) // Or its cleanup could end the hold during the call.
	if err != nil {
		return &core.Error{Op: "write word", Name: x.Name(), Err: err}
	}
	return nil
}

func (x *handle) writeWord(ctx context.Context, text string) error {
	claim, ok := x.hold.claim.(WordedClaim)
	e := x.hold.side.engine
	switch {
	case x.hold.side.kind != core.KindLock || !ok:
		return errWordless
	case len(text) > core.MaxWord:
		return invalid("the word has %d bytes; at most %d are allowed", len(text), core.MaxWord)
	case !utf8.ValidString(text):
		return invalid("the word is not valid UTF-8")
	case x.Err() != nil:
		return x.why()
	case ctx.Err() != nil:
		return ended(ctx)
	}
	if err := e.begin(); err != nil {
		return err
	}
	defer e.work.Done()
	writing, stop := core.WithHandle(ctx, x)
	defer stop()
	err := x.hold.write(writing, func() error { return claim.WriteWord(writing, text) })
	if errors.Is(err, core.ErrLost) {
		x.hold.lose(err) // Unless it was released meanwhile.
	}
	if err != nil && x.Err() != nil {
		return x.why()
	}
	return e.explain(ctx, err, nil)
}

// why returns the reason for which the hold has ended, without the name of the lock.
func (x *handle) why() error {
	err := x.Err()
	if told, ok := errors.AsType[*core.Error](err); ok {
		return told.Err
	}
	return err
}

// Export implements core.Exporter.
func (x *handle) Export(ctx context.Context) (string, error) {
	text, err := x.export(ctx)
	runtime.KeepAlive(x) // Or its cleanup could release the claim during the call.
	if err != nil {
		return "", &core.Error{Op: "export", Name: x.Name(), Err: err}
	}
	return text, nil
}

// export renews the claim once more, so that it has a whole lease for its way, and then ends
// the hold. Until then, whatever goes wrong leaves the hold as it was.
func (x *handle) export(ctx context.Context) (string, error) {
	h := x.hold
	e := h.side.engine
	claim, ok := h.claim.(PortableClaim)
	switch {
	case !ok || h.side.portable() == nil:
		return "", errStays
	case x.Err() != nil:
		return "", x.why()
	case ctx.Err() != nil:
		return "", ended(ctx)
	}
	if err := e.begin(); err != nil {
		return "", err
	}
	defer e.work.Done()
	err := e.renewOnce(ctx, claim, h.side.leaseTerms().Term/2)
	if errors.Is(err, core.ErrLost) {
		h.lose(err)
	}
	if x.Err() != nil {
		return "", x.why()
	}
	if err != nil {
		return "", e.explain(ctx, err, nil)
	}
	entry, first := h.end(errExported, true)
	if !first {
		return "", x.why()
	}
	h.cleanup.Stop()
	e.leases.Remove(entry)
	text := h.side.seal(claim.Export())
	h.leave()
	e.unregister(h)
	_ = h.settle(nil)
	if e.cfg.Observer != nil {
		h.side.observe(ctx, h.event(core.EventReleased))
	}
	return text, nil
}
