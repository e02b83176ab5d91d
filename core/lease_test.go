package core_test

import (
	"errors"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

// WithTerms gives a lock a lease of its own through every wrapper of package core, and keeps the lock's identity and
// type. A second WithTerms keeps the terms that it does not set.
func TestTermsOfWrappedLocks(t *testing.T) {
	const providerLease, ownLease = time.Minute, time.Hour
	p, err := memory.New(&memory.Options{Lease: providerLease})
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	for name, l := range map[string]core.Lock{
		"lock":      p.NewLock("lock"),
		"reader":    core.Reader(p.NewRWLock("reader")),
		"writer":    core.Writer(p.NewRWLock("writer")),
		"semaphore": p.NewSemaphore("semaphore", 2),
		"permits":   core.Permits(p.NewSemaphore("permits", 2), 2),
		"limited":   core.Within(p.NewLock("limited"), time.Second),
	} {
		withLease := core.WithTerms(l, core.Terms{Lease: ownLease})
		with := core.WithTerms(withLease, core.Terms{MaxHold: 2 * ownLease}) // This must keep the lease, and is too long to limit it.
		if with.(core.Identified).Identity() != l.(core.Identified).Identity() {
			t.Errorf("%s: with terms it is another object", name)
		}
		if isSemaphore(with) != isSemaphore(l) {
			t.Errorf("%s: with terms it is a %T, want a semaphore only if %T is one", name, with, l)
		}
		h, err := with.Acquire(t.Context())
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		st, err := p.Inspect(t.Context(), name) // Each lock is named after its case.
		// The clock is real, so a part of the lease has passed. Half of it is still far more than the provider's.
		if err != nil || len(st) != 1 || time.Until(st[0].Holders[0].Until) < ownLease/2 {
			t.Errorf("%s: Inspect returned %+v, %v; want a holder with a lease of about %v", name, st, err, ownLease)
		}
		if err := h.Release(t.Context()); err != nil {
			t.Error(err)
		}
	}
}

func isSemaphore(l core.Lock) bool {
	_, ok := l.(core.Semaphore)
	return ok
}

// A plainLock has only the methods of a Lock, and a plainSemaphore those of a Semaphore.
type (
	plainLock      struct{ core.Lock }
	plainSemaphore struct{ core.Semaphore }
)

// WithTerms returns no error, so a lock that cannot have a lease of its own reports that when it is acquired.
// A semaphore stays a semaphore all the same.
func TestUnsupportedTerms(t *testing.T) {
	noLeases := open(t, nil)
	p := open(t, &memory.Options{Lease: time.Hour})
	for name, l := range map[string]core.Lock{
		// The provider has no leases.
		"a lock":  noLeases.NewLock("a"),
		"permits": core.Permits(noLeases.NewSemaphore("a", 2), 2),
		// The provider has leases, but a user's decorator (plainLock, plainSemaphore) lacks the method WithTerms.
		"a decorator":                      plainLock{p.NewLock("a")},
		"a limited decorator":              core.Within(plainLock{p.NewLock("a")}, time.Second),
		"a decorated semaphore":            plainSemaphore{p.NewSemaphore("a", 2)},
		"permits of a decorated semaphore": core.Permits(plainSemaphore{p.NewSemaphore("a", 2)}, 2),
	} {
		with := core.WithTerms(l, core.Terms{Lease: time.Minute})
		if isSemaphore(with) != isSemaphore(l) {
			t.Errorf("%s: with terms it is a %T, want a semaphore only if %T is one", name, with, l)
		}
		_, err1 := with.Acquire(t.Context())
		_, err2 := with.TryAcquire(t.Context())
		for _, err := range []error{err1, err2} {
			if !errors.Is(err, core.ErrInvalid) || !errors.Is(err, errors.ErrUnsupported) {
				t.Errorf("%s: the error is %v, want ErrInvalid and ErrUnsupported", name, err)
			}
		}
	}
}
