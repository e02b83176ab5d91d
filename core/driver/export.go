package driver

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"runtime"
	"strings"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
)

// A Portable claimer can take over a claim of another process. Only locks of core.KindLock can
// be transferred. The claims of such a claimer must implement [Leased] and [PortableClaim].
type Portable interface {
	Claimer

	// Import replaces the claim whose Export returned text by a new claim, in one atomic step
	// on the backend. The new claim has a greater token and a whole lease, and no request of
	// the old claim can end it. So of several imports only one succeeds. The error matches
	// core.ErrLost if the old claim has ended, and core.ErrInvalid if text did not come from
	// Export.
	//
	// The rules of Claim for ctx and for unknown outcomes apply. A repeated request may find
	// its own earlier effect: the lease then counts from before the first request, unless the
	// repeated request has renewed it.
	Import(ctx context.Context, text string) (Claim, error)
}

// A PortableClaim can be transferred to another process.
type PortableClaim interface {
	Leased

	// Export returns what Import needs to identify the claim. The hold has ended by then, and
	// neither Release nor Renew will be called for the claim, which the backend keeps until
	// its lease expires. Export must not block.
	Export() (text string)
}

var (
	errNotExportable = fmt.Errorf("%w: this hold cannot be transferred to another process", errors.ErrUnsupported)
	errImportLost    = fmt.Errorf("%w: the hold was already imported, or has ended since it was exported", core.ErrLost)
	errImportEpoch   = fmt.Errorf("%w: a failover or a restart has ended the hold since it was exported", core.ErrLost)
	errExported      = fmt.Errorf("%w: the hold was exported to another process", core.ErrReleased)
)

// exportPrefix begins the text that Export returns. A digest of the lock's name follows, and
// then the backend's text. With a [Failover] the digest has the epoch appended: a new primary may have missed an import,
// or that the hold expired and others had the lock.
const exportPrefix = "distlock-hold-1."

const epochSeparator = "~"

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
	x, err := m.newAttempt().importHold(ctx, text)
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

// importHold is like run, for a claim that another process exported. It skips the local queue,
// because no waiter ahead can have the lock.
func (a *attempt) importHold(ctx context.Context, text string) (*handle, error) {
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
	h.cleanup.Stop()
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
