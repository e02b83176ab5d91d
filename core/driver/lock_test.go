package driver

import (
	"context"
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

func TestIdentity(t *testing.T) {
	f := &fakeBackend{}
	e := f.engine(t, nil)
	usual := core.Identity{Backend: "fake", Kind: core.KindLock, Name: "a", Provider: e}
	for name, c := range map[string]struct {
		claimer Claimer
		want    core.Identity
	}{
		"no key":                  {fakeClaimer{f, "a"}, usual},
		"a claimer without a key": {keyedClaimer{fakeClaimer{f, "a"}, ""}, usual},
		"a claimer with a key":    {keyedClaimer{fakeClaimer{f, "a"}, "42"}, core.Identity{Backend: "fake", Name: "42", Provider: e}},
	} {
		if got := e.NewLock("a", c.claimer).(core.Identified).Identity(); got != c.want {
			t.Errorf("%s: %+v, want %+v", name, got, c.want)
		}
	}
}

func TestStandaloneIdentityHasNoProvider(t *testing.T) {
	f := &fakeBackend{}
	e := f.engine(t, func(c *Config) { c.Standalone = true })
	if id := f.lock(e, "a").(core.Identified).Identity(); id.Provider != nil {
		t.Errorf("the identity is %+v", id)
	}
}

// The claimer of the following tests grants every claim, so only the local queue excludes.

func TestLocalQueueAdmitsReadersTogether(t *testing.T) {
	e, err := New(Config{Backend: "test"})
	if err != nil {
		t.Fatal(err)
	}
	defer e.Close()
	l := e.NewRWLock("a", new(nopClaimer), new(nopClaimer))
	for range 2 {
		h, err := l.TryAcquireRead(t.Context())
		if err != nil {
			t.Fatalf("a reader beside a reader: %v", err)
		}
		defer h.Release(t.Context())
	}
	if _, err := l.TryAcquireWrite(t.Context()); err == nil {
		t.Error("a writer came in beside the readers")
	}
}

func TestLocalQueueAdmitsPermitsUpToTheLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, err := New(Config{Backend: "test"})
		if err != nil {
			t.Fatal(err)
		}
		defer e.Close()
		s := e.NewSemaphore("a", 3, new(nopClaimer))
		if s.Limit() != 3 {
			t.Errorf("the limit is %d", s.Limit())
		}
		for i := range 3 {
			h, err := s.TryAcquire(t.Context())
			if err != nil {
				t.Fatalf("permit %d: %v", i, err)
			}
			defer h.Release(t.Context())
		}
		if _, err := s.TryAcquire(t.Context()); err == nil {
			t.Error("there is a fourth permit")
		}
	})
}

// A rejectingClaimer rejects every other lease duration.
type rejectingClaimer struct{ fakeClaimer }

func (rejectingClaimer) WithLease(time.Duration) (Claimer, error) { return nil, errDown }

// The claimer is asked only for a lease duration that the engine allows and that differs from
// the provider's.
func TestTermsAreCheckedByEngineThenClaimer(t *testing.T) {
	for _, c := range []struct {
		terms            core.Terms
		plain, rejecting error
	}{
		{core.Terms{Lease: leaseDuration}, nil, nil},
		{core.Terms{MaxHold: time.Hour}, nil, nil},
		{core.Terms{Lease: MinLease}, errors.ErrUnsupported, errDown},
		{core.Terms{Lease: MinLease - 1}, core.ErrInvalid, core.ErrInvalid},
	} {
		f := &fakeBackend{}
		e := f.engine(t, nil)
		for l, want := range map[core.Lock]error{f.lock(e, "plain"): c.plain, e.NewLock("rejecting", rejectingClaimer{fakeClaimer{f, "rejecting"}}): c.rejecting} {
			if _, err := core.WithTerms(l, c.terms).TryAcquire(t.Context()); !errors.Is(err, want) {
				t.Errorf("%s with %+v: %v, want %v", l.Name(), c.terms, err, want)
			}
		}
	}
}

// A gatedClaimer implements Gated.
type gatedClaimer struct{ fakeClaimer }

func (c gatedClaimer) Gate() Claimer { return fakeClaimer{c.fakeBackend, "gate"} }

// A gate, a permit and a lock of one name are held side by side, and the gate is not listed.
func TestAGateIsNoPermit(t *testing.T) {
	f := &fakeBackend{}
	e := f.engine(t, nil)
	s := e.NewSemaphore("a", 1, gatedClaimer{fakeClaimer{f, "permit"}})
	for _, l := range []core.Lock{s.(core.Gated).Gate(), s, f.lock(e, "a")} {
		h, err := l.TryAcquire(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = h.Release(context.Background()) })
	}
	if holds := e.Activity().Holds; len(holds) != 2 {
		t.Errorf("the holds are %+v, want the permit and the lock", holds)
	}
}

// A termedClaimer returns a claimer of the object "other" for other lease durations.
type termedClaimer struct{ fakeClaimer }

func (c termedClaimer) WithLease(time.Duration) (Claimer, error) {
	return fakeClaimer{c.fakeBackend, "other"}, nil
}

// A termedGatedClaimer has a termedClaimer as its gate.
type termedGatedClaimer struct{ fakeClaimer }

func (c termedGatedClaimer) WithLease(time.Duration) (Claimer, error) { return c, nil }
func (c termedGatedClaimer) Gate() Claimer                            { return termedClaimer(c) }

func TestAGateHasTheLeaseOfItsSemaphore(t *testing.T) {
	f := &fakeBackend{}
	s := f.engine(t, nil).NewSemaphore("a", 1, termedGatedClaimer{fakeClaimer{f, "a"}})
	h := acquire(t, core.WithTerms(s, core.Terms{Lease: 2 * leaseDuration}).(core.Gated).Gate())
	if !f.held("other") {
		t.Error("the gate has the lease of its provider")
	}
	_ = h.Release(t.Context())
}

func TestATryHasTheLeaseOfItsLock(t *testing.T) {
	f := &fakeBackend{}
	l := core.WithTerms(f.engine(t, nil).NewLock("a", termedClaimer{fakeClaimer{f, "a"}}), core.Terms{Lease: 2 * leaseDuration})
	h, err := l.TryAcquire(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer h.Release(t.Context())
	if !f.held("other") {
		t.Error("the claimer with the provider's lease duration was used")
	}
}
