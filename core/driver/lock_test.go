package driver

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
)

// A keyedClaimer implements Keyed. An empty key means that there is none.
type keyedClaimer struct {
	fakeClaimer
	key string
}

func (k keyedClaimer) Key() (string, bool) { return k.key, k.key != "" }

// A lock's Identity tells whether two Lock values are the same lock. It consists of the backend, the provider, the
// kind and the name. A backend's own key, such as a number that several names map to, replaces the kind and the name.
func TestIdentity(t *testing.T) {
	f := &fakeBackend{}
	e := f.defaultEngine(t)
	plain := fakeClaimer{f, "a"}
	byName := core.Identity{Backend: "fake", Kind: core.KindLock, Name: "a", Provider: e}
	byKey := core.Identity{Backend: "fake", Name: "42", Provider: e}
	for name, c := range map[string]struct {
		claimer Claimer
		want    core.Identity
	}{
		"a backend without keys": {claimer: plain, want: byName},
		"a lock without a key":   {claimer: keyedClaimer{fakeClaimer: plain, key: ""}, want: byName},
		"a lock with a key":      {claimer: keyedClaimer{fakeClaimer: plain, key: "42"}, want: byKey},
	} {
		if got := e.NewLock("a", c.claimer).(core.Identified).Identity(); got != c.want {
			t.Errorf("%s: the identity is %+v, want %+v", name, got, c.want)
		}
	}
}

// A standalone engine belongs to no provider. Its locks have none in their Identity, so that they count as the same
// locks as those of the backend's other standalone engines.
func TestStandaloneIdentityHasNoProvider(t *testing.T) {
	f := &fakeBackend{}
	e := f.engine(t, func(c *Config) { c.Standalone = true })
	if id := f.lock(e, "a").(core.Identified).Identity(); id.Provider != nil {
		t.Errorf("the identity is %+v, want no provider", id)
	}
}

// Within one process, readers share a reader-writer lock and keep a writer out. The backend of this test grants
// everything, so only the engine's own queue can refuse the writer.
func TestLocalQueueAdmitsReadersTogether(t *testing.T) {
	e, err := New(Config{Backend: "test"})
	if err != nil {
		t.Fatal(err)
	}
	defer e.Close()
	l := e.NewRWLock("a", new(nopClaimer), new(nopClaimer))
	for _, reader := range []string{"first", "second"} {
		h, err := l.TryAcquireRead(t.Context())
		if err != nil {
			t.Fatalf("the %s reader: %v", reader, err)
		}
		defer h.Release(t.Context())
	}
	_, err = l.TryAcquireWrite(t.Context())
	wantError(t, "a writer beside the readers", err, core.ErrNotAcquired)
}

// Within one process, a semaphore has as many holders as its limit, and no more. The backend of this test grants
// everything, so only the engine's own queue can refuse a permit.
func TestLocalQueueAdmitsPermitsUpToTheLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = 3
		e, err := New(Config{Backend: "test"})
		if err != nil {
			t.Fatal(err)
		}
		defer e.Close()
		s := e.NewSemaphore("a", limit, new(nopClaimer))
		wantSame(t, "Limit", s.Limit(), limit)
		for i := range limit {
			h, err := s.TryAcquire(t.Context())
			if err != nil {
				t.Fatalf("permit %d: %v", i, err)
			}
			defer h.Release(t.Context())
		}
		_, err = s.TryAcquire(t.Context())
		wantError(t, "a permit beyond the limit", err, core.ErrNotAcquired)
	})
}

// A rejectingClaimer returns errDown whenever it is asked for a lease other than the provider's.
type rejectingClaimer struct{ fakeClaimer }

func (rejectingClaimer) WithLease(time.Duration) (Claimer, error) { return nil, errDown }

// core.WithTerms gives one lock its own lease or MaxHold. The engine itself rejects a lease below MinLease (100 ms).
// It asks the backend only about a valid lease that differs from the provider's, and returns the backend's refusal.
func TestTermsAreCheckedByEngineThenClaimer(t *testing.T) {
	const providersLease = leaseDuration
	for name, c := range map[string]struct {
		terms         core.Terms
		wantPlain     error // from a backend that has one lease for all locks
		wantRejecting error // from a backend that returns errDown whenever it is asked
	}{
		"the provider's lease needs no support": {
			terms:     core.Terms{Lease: providersLease},
			wantPlain: nil, wantRejecting: nil,
		},
		"MaxHold needs no support": {
			terms:     core.Terms{MaxHold: time.Hour},
			wantPlain: nil, wantRejecting: nil,
		},
		"another lease is up to the backend": {
			terms:     core.Terms{Lease: MinLease},
			wantPlain: errors.ErrUnsupported, wantRejecting: errDown,
		},
		"too short a lease never reaches the backend": {
			terms:     core.Terms{Lease: MinLease - time.Nanosecond},
			wantPlain: core.ErrInvalid, wantRejecting: core.ErrInvalid,
		},
	} {
		f := &fakeBackend{}
		e := f.defaultEngine(t)
		check := func(l core.Lock, want error) {
			if _, err := core.WithTerms(l, c.terms).TryAcquire(t.Context()); !errors.Is(err, want) {
				t.Errorf("%s, on the %s backend: %v, want %v", name, l.Name(), err, want)
			}
		}
		check(f.lock(e, "plain"), c.wantPlain)
		check(e.NewLock("rejecting", rejectingClaimer{fakeClaimer{f, "rejecting"}}), c.wantRejecting)
	}
}

// A gatedClaimer implements Gated. The fake backend stores its gate under the name "gate".
type gatedClaimer struct{ fakeClaimer }

func (c gatedClaimer) Gate() Claimer { return fakeClaimer{c.fakeBackend, "gate"} }

// A semaphore's gate is an internal lock that a waiter holds so that later callers cannot overtake it. The gate uses
// up no permit, does not conflict with a lock of the same name, and is not listed in Activity.
func TestAGateIsNoPermit(t *testing.T) {
	const limit = 1
	f := &fakeBackend{}
	e := f.defaultEngine(t)
	// The fake backend stores the three under different keys, so only the engine could make them conflict.
	semaphore := e.NewSemaphore("a", limit, gatedClaimer{fakeClaimer{f, "permit"}})
	gate := semaphore.(core.Gated).Gate()
	for _, l := range []core.Lock{gate, semaphore, f.lock(e, "a")} {
		h, err := l.TryAcquire(t.Context())
		if err != nil {
			t.Fatalf("the gate, the only permit and the lock cannot be held together: %v", err)
		}
		defer h.Release(t.Context())
	}
	if holds := e.Activity().Holds; len(holds) != 2 {
		t.Errorf("the holds are %+v, want two: the permit and the lock", holds)
	}
}

// A termedClaimer shows whether it was asked for a lease other than the provider's: it then takes the lock under the
// name "own lease" in the fake backend.
type termedClaimer struct{ fakeClaimer }

func (c termedClaimer) WithLease(time.Duration) (Claimer, error) {
	return fakeClaimer{c.fakeBackend, "own lease"}, nil
}

// A termedGatedClaimer is a semaphore that accepts any lease, and whose gate is a termedClaimer.
type termedGatedClaimer struct{ fakeClaimer }

func (c termedGatedClaimer) WithLease(time.Duration) (Claimer, error) { return c, nil }
func (c termedGatedClaimer) Gate() Claimer                            { return termedClaimer(c) }

// If core.WithTerms gives a semaphore its own lease, its gate (the internal lock by which a waiter keeps its place)
// gets that lease too. The fake backend shows this by storing the gate under the name "own lease".
func TestAGateHasTheLeaseOfItsSemaphore(t *testing.T) {
	const limit = 1
	f := &fakeBackend{}
	semaphore := f.defaultEngine(t).NewSemaphore("a", limit, termedGatedClaimer{fakeClaimer{f, "a"}})
	withOwnLease := core.WithTerms(semaphore, core.Terms{Lease: 2 * leaseDuration})
	h := acquire(t, withOwnLease.(core.Gated).Gate())
	defer h.Release(t.Context())
	if !f.held("own lease") {
		t.Error("the gate has the lease of the provider, want that of its semaphore")
	}
}

// If core.WithTerms gives a lock its own lease, TryAcquire uses that lease. The fake backend shows this by storing
// the lock under the name "own lease".
func TestATryHasTheLeaseOfItsLock(t *testing.T) {
	f := &fakeBackend{}
	l := f.defaultEngine(t).NewLock("a", termedClaimer{fakeClaimer{f, "a"}})
	h, err := core.WithTerms(l, core.Terms{Lease: 2 * leaseDuration}).TryAcquire(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer h.Release(t.Context())
	if !f.held("own lease") {
		t.Error("TryAcquire used the lease of the provider, want that of the lock")
	}
}
