package core_test

import (
	"errors"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

// WithTerms works through every wrapper of package core, and keeps the lock's identity.
func TestTermsOfWrappedLocks(t *testing.T) {
	p, err := memory.New(&memory.Options{Lease: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	for name, l := range map[string]core.Lock{
		"lock": p.NewLock("lock"), "reader": core.Reader(p.NewRWLock("reader")), "writer": core.Writer(p.NewRWLock("writer")),
		"semaphore": p.NewSemaphore("semaphore", 2), "permits": core.Permits(p.NewSemaphore("permits", 2), 2),
		"limited": core.Within(p.NewLock("limited"), time.Second),
	} {
		with := core.WithTerms(core.WithTerms(l, core.Terms{Lease: time.Hour}), core.Terms{MaxHold: 2 * time.Hour})
		if with.(core.Identified).Identity() != l.(core.Identified).Identity() {
			t.Errorf("%s: with terms it is another object", name)
		}
		if _, ok := l.(core.Semaphore); ok != isSemaphore(with) {
			t.Errorf("%s: with terms it is a %T", name, with)
		}
		h, err := with.Acquire(t.Context())
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		st, err := p.Inspect(t.Context(), name)
		if err != nil || len(st) != 1 || time.Until(st[0].Holders[0].Until) < 30*time.Minute {
			t.Errorf("%s: the lease is not that of the lock: %+v, %v", name, st, err)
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

// A lock that does not support terms reports that when it is acquired.
func TestUnsupportedTerms(t *testing.T) {
	p, err := memory.New(nil)
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	for name, l := range map[string]core.Lock{
		"no leases": p.NewLock("a"), "a decorator": plainLock{p.NewLock("a")}, "permits": core.Permits(p.NewSemaphore("a", 2), 2),
		"a limited decorator": core.Within(plainLock{p.NewLock("a")}, time.Second), "a decorated semaphore": plainSemaphore{p.NewSemaphore("a", 2)},
		"permits of a decorated semaphore": core.Permits(plainSemaphore{p.NewSemaphore("a", 2)}, 2),
	} {
		with := core.WithTerms(l, core.Terms{Lease: time.Minute})
		if isSemaphore(with) != isSemaphore(l) {
			t.Errorf("%s: with terms it is a %T", name, with)
		}
		_, err1 := with.Acquire(t.Context())
		_, err2 := with.TryAcquire(t.Context())
		for _, err := range []error{err1, err2} {
			if !errors.Is(err, core.ErrInvalid) || !errors.Is(err, errors.ErrUnsupported) {
				t.Errorf("%s: the error is %v", name, err)
			}
		}
	}
}
