package driver

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
)

// A FixedTimed claimer has its own way to take a lock for core.HoldFor. Otherwise the engine uses [Termed].
type FixedTimed interface {
	Portable

	// ForFixedTime is like WithLease, for one call of Claim whose claim is exported at once and never imported.
	// d may be rounded up, and must not change how the provider treats other locks.
	ForFixedTime(d time.Duration) (Claimer, error)
}

// useOnce is the alternative to core.HoldFor.
const useOnce = "to do something once in each period, use Once or a Job"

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
