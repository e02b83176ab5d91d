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

// A handle is the user's reference to a hold. After a short time the engine refers only to the
// hold and not to the handle. A handle that the user drops then becomes garbage, and its
// cleanup releases the hold; see leakDetector.
type handle struct{ hold *hold }

func (hd *handle) Name() string  { return hd.hold.mode.name }
func (hd *handle) Token() uint64 { return hd.hold.claim.Token() }
func (hd *handle) Err() error    { return hd.hold.Err() }

func (hd *handle) Done() <-chan struct{} {
	done := hd.hold.Done()
	runtime.KeepAlive(hd) // until its cleanup would find the channel; see hold.outlastsHandle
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

// writeValue stores text as the value of the lock. It retries transient errors until ctx or the hold ends.
func (hd *handle) writeValue(ctx context.Context, text string) error {
	claim, storesValues := hd.hold.claim.(WordedClaim)
	e := hd.hold.mode.engine
	switch {
	case hd.hold.mode.kind != core.KindLock || !storesValues:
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

	writing, stop := core.WithHandle(ctx, hd) // It ends with the hold.
	defer stop()
	err := hd.hold.write(writing, func() error { return claim.WriteWord(writing, text) })
	if errors.Is(err, core.ErrLost) {
		hd.hold.lose(err) // This does nothing if the hold was released meanwhile.
	}
	if err != nil && hd.Err() != nil {
		return hd.endCause() // The end of the hold says more than the cancellation that it has caused.
	}
	return e.callError(ctx, err)
}

// Export implements core.Exporter.
func (hd *handle) Export(ctx context.Context) (string, error) {
	text, err := hd.export(ctx)
	runtime.KeepAlive(hd) // Otherwise its cleanup could release the claim during the call.
	return text, OpError("export", hd.Name(), err)
}

// export ends the hold in this process, and returns the text by which another process can take it over. It first
// renews the claim, so that the transfer has a whole lease. If the renewal fails, the hold goes on unless it is lost.
func (hd *handle) export(ctx context.Context) (string, error) {
	h := hd.hold
	e := h.mode.engine
	claim, ok := h.claim.(PortableClaim)
	switch {
	case !ok || h.mode.portable() == nil:
		return "", fmt.Errorf("%w%s", errNotExportable, e.leaseRemedy())
	case hd.Err() != nil:
		return "", hd.endCause()
	case ctx.Err() != nil:
		return "", contextError(ctx)
	}
	if err := e.beginCall(); err != nil {
		return "", err
	}
	defer e.work.Done()

	timeout := h.mode.leaseTerms().Duration / 2
	err := e.renewOnce(ctx, claim, timeout)
	if errors.Is(err, core.ErrLost) {
		h.lose(err)
	}
	if hd.Err() != nil {
		return "", hd.endCause()
	}
	if err != nil {
		return "", e.callError(ctx, err)
	}
	return hd.leaveToExpire(ctx, claim)
}

// leaveToExpire ends the hold in this process, but sends no release: the backend keeps the claim until its lease
// expires or another process imports it. leaveToExpire returns the text for that import.
func (hd *handle) leaveToExpire(ctx context.Context, claim PortableClaim) (string, error) {
	defer runtime.KeepAlive(hd) // Otherwise its cleanup could release the claim during the call.
	h := hd.hold
	e := h.mode.engine
	leaseEntry, first := h.markReleased(errExported)
	if !first {
		return "", hd.endCause()
	}
	h.gc.cleanup.Stop()
	e.leases.Remove(leaseEntry)
	text := h.mode.encodeExport(claim.Export(), h.epoch)
	h.leaveQueue()
	e.unregister(h)
	_ = h.finishRelease(nil) // A later Release returns nil.
	if e.cfg.Observer != nil {
		h.mode.observe(ctx, h.event(core.EventReleased))
	}
	return text, nil
}
