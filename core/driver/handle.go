package driver

import (
	"context"
	"errors"
	"runtime"
	"unicode/utf8"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
)

// A handle is the user's reference to a hold. After a short time the engine refers only to the
// hold and not to the handle. A handle that the user drops then becomes garbage, and its
// cleanup releases the hold; see leakDetector.
type handle struct{ hold *hold }

func (hd *handle) Name() string  { return hd.hold.mode.name }
func (hd *handle) Token() uint64 { return hd.hold.claim.Token() }
func (hd *handle) Err() error    { return hd.hold.Err() }

func (hd *handle) Done() <-chan struct{} {
	done := hd.hold.Done()
	runtime.KeepAlive(hd) // until its cleanup would find the channel; see hold.isKept
	return done
}

func (hd *handle) Release(ctx context.Context) error {
	err := hd.hold.release(ctx)
	runtime.KeepAlive(hd) // until the cleanup has been stopped
	return err
}

// AfterEnd calls f with the reason when the hold ends, or at once if it has ended. With it,
// core.WithHandle cancels a context synchronously and needs no goroutine. f runs with the
// hold's mutex held, so f must not block or call the handle. stop removes f.
func (hd *handle) AfterEnd(f func(err error)) (stop func()) {
	h := hd.hold // stop must not keep the handle alive.
	return h.state.onEnd.Add(&h.mu, &h.state.err, f)
}

// HeldObject returns what the handle holds, and whether as a reader. core.HandleOf calls it. A gate is
// no permit of its semaphore, so it has no identity.
func (hd *handle) HeldObject() (id core.Identity, shared bool) {
	if m := hd.hold.mode; !m.isGate {
		return m.Identity(), m.shared
	}
	return core.Identity{}, false
}

// endCause returns why the hold has ended, without the name of the lock.
func (hd *handle) endCause() error { return withoutOp(hd.Err()) }

// LogLoss makes a loss of the hold go to the default log. core.Keep calls it.
func (hd *handle) LogLoss() {
	hd.hold.mu.Lock()
	defer hd.hold.mu.Unlock()
	hd.hold.state.unwatched = true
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

// Export implements core.Exporter.
func (hd *handle) Export(ctx context.Context) (string, error) {
	text, err := hd.export(ctx)
	runtime.KeepAlive(hd) // Otherwise its cleanup could release the claim during the call.
	return text, OpError("export", hd.Name(), err)
}

// export renews the claim once more, so that the transfer has a whole lease, and then ends the
// hold. A failure before that leaves the hold as it was.
func (hd *handle) export(ctx context.Context) (string, error) {
	h := hd.hold
	e := h.mode.engine
	claim, ok := h.claim.(PortableClaim)
	switch {
	case !ok || h.mode.portable() == nil:
		return "", errNotExportable
	case hd.Err() != nil:
		return "", hd.endCause()
	case ctx.Err() != nil:
		return "", contextError(ctx)
	}
	if err := e.beginCall(); err != nil {
		return "", err
	}
	defer e.work.Done()
	err := e.renewOnce(ctx, claim, h.mode.leaseTerms().Duration/2)
	if errors.Is(err, core.ErrLost) {
		h.lose(err)
	}
	if hd.Err() != nil {
		return "", hd.endCause()
	}
	if err != nil {
		return "", e.acquireError(ctx, err, nil)
	}
	return hd.leaveToExpire(ctx, claim)
}

// leaveToExpire ends the hold in this process without a release, and returns the text for an import.
func (hd *handle) leaveToExpire(ctx context.Context, claim PortableClaim) (string, error) {
	defer runtime.KeepAlive(hd)
	h := hd.hold
	e := h.mode.engine
	entry, first := h.end(errExported, true)
	if !first {
		return "", hd.endCause()
	}
	h.gc.cleanup.Stop()
	e.leases.Remove(entry)
	text := h.mode.encodeExport(claim.Export(), h.epoch)
	h.leaveQueue()
	e.unregister(h)
	_ = h.finishRelease(nil)
	if e.cfg.Observer != nil {
		h.mode.observe(ctx, h.event(core.EventReleased))
	}
	return text, nil
}
