package core_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

// wrappedProvider and the types below are a user's wrappers, as for tracing. They have Unwrap, and no optional method.
type wrappedProvider struct{ core.Provider }

func (p wrappedProvider) Unwrap() core.Provider         { return p.Provider }
func (p wrappedProvider) NewLock(name string) core.Lock { return wrappedLock{p.Provider.NewLock(name)} }

type wrappedLock struct{ core.Lock }

func (l wrappedLock) Unwrap() core.Lock { return l.Lock }

func (l wrappedLock) Acquire(ctx context.Context) (core.Handle, error) {
	h, err := l.Lock.Acquire(ctx)
	if err != nil {
		return nil, err
	}
	return wrappedHandle{h}, nil
}

type wrappedSemaphore struct{ core.Semaphore }

func (s wrappedSemaphore) Unwrap() core.Semaphore { return s.Semaphore }

type wrappedHandle struct{ core.Handle }

func (h wrappedHandle) Unwrap() core.Handle { return h.Handle }

// A user's wrapper of a provider, lock or handle needs only an Unwrap method. The functions that rely on optional
// methods find those through it, also through two wrappers.
func TestOptionalMethodsAreFoundThroughUnwrap(t *testing.T) {
	ctx := t.Context()
	// Each wrappedProvider also wraps its locks and their handles. Only a hold with a lease can be exported.
	openWrappedTwice := func(t *testing.T) wrappedProvider {
		return wrappedProvider{wrappedProvider{open(t, &memory.Options{Lease: time.Hour})}}
	}

	t.Run("Once stores its run in the lock's value", func(t *testing.T) {
		p := openWrappedTwice(t)
		slot := time.Now()
		runs := 0
		count := func(context.Context) error {
			runs++
			return nil
		}
		expectError(t, core.Once(ctx, p.NewLock("job"), slot, count), nil)
		if err := core.Once(ctx, core.Within(p.NewLock("job"), time.Hour), slot, count); !errors.Is(err, core.ErrDone) || runs != 1 {
			t.Errorf("the second Once returned %v after %d runs, want ErrDone after 1", err, runs)
		}
	})
	t.Run("an election stores its leader in the lock's value", func(t *testing.T) {
		election := core.NewElection(openWrappedTwice(t).NewLock("leader"), "host-1")
		err := election.Run(ctx, func(ctx context.Context) error {
			leader, err := election.Leader(ctx)
			if leader.Text != "host-1" {
				t.Errorf("the leader is %q, want host-1", leader.Text)
			}
			return err
		})
		expectError(t, err, nil)
	})
	t.Run("Permits takes several permits of a semaphore", func(t *testing.T) {
		const limit, permits = 3, 2
		semaphore := wrappedSemaphore{openWrappedTwice(t).NewSemaphore("s", limit)}
		expectError(t, core.Do(ctx, core.Permits(semaphore, permits), func(context.Context) error { return nil }), nil)
	})
	t.Run("AcquireAll refuses the same lock in different wrappers", func(t *testing.T) {
		p := openWrappedTwice(t)
		wrappedTwice := p.NewLock("a")
		wrappedOnce := p.Provider.NewLock("a")
		_, err := core.AcquireAll(ctx, wrappedTwice, wrappedOnce)
		expectError(t, err, core.ErrInvalid)
	})
	t.Run("Export and Import transfer a hold, which the provider shows and can break", func(t *testing.T) {
		p := openWrappedTwice(t)
		h, err := p.NewLock("a").Acquire(ctx)
		if err != nil {
			t.Fatal(err)
		}
		text, err := core.Export(ctx, h)
		if err != nil {
			t.Fatal(err)
		}
		h, err = core.Import(ctx, p.NewLock("a"), text)
		if err != nil {
			t.Fatal(err)
		}
		defer h.Release(ctx)

		if a, ok := core.ActivityOf(p); !ok || !a.Holding("a") {
			t.Errorf("ActivityOf returned %v, %v; want the hold of a", a, ok)
		}
		if all, err := core.List(ctx, p, ""); err != nil || len(all) != 1 {
			t.Errorf("List returned %v, %v; want one lock", all, err)
		}
		if n, err := core.Break(ctx, p, core.KindLock, "a"); err != nil || n != 1 {
			t.Errorf("Break returned %v, %v; want 1, nil", n, err)
		}
	})
	t.Run("Check tests the provider", func(t *testing.T) {
		_, err := core.Check(ctx, openWrappedTwice(t))
		expectError(t, err, nil)
	})
}

// A user's wrapper without Unwrap hides the optional methods of what it wraps. The functions that need them return
// ErrUnsupported.
func TestWithoutUnwrapOptionalMethodsAreUnsupported(t *testing.T) {
	ctx := t.Context()
	p := struct{ core.Provider }{open(t, nil)}
	lock := struct{ core.Lock }{p.NewLock("a")}
	h, err := lock.Acquire(ctx)
	if err != nil {
		t.Fatal(err)
	}
	defer h.Release(ctx)
	errorOf := func(_ any, err error) error { return err }
	for name, err := range map[string]error{
		"Inspect":    errorOf(core.Inspect(ctx, p, "a")),
		"List":       errorOf(core.List(ctx, p, "")),
		"Break":      errorOf(core.Break(ctx, p, core.KindLock, "a")),
		"BreakHolds": errorOf(core.BreakHolds(ctx, p, core.KindLock, "a")),
		"Check":      errorOf(core.Check(ctx, p)),
		"ReadValue":  errorOf(core.ReadValue(ctx, lock)),
		"WriteValue": core.WriteValue(ctx, struct{ core.Handle }{h}, "x"),
	} {
		if !errors.Is(err, errors.ErrUnsupported) {
			t.Errorf("%s returned %v, want ErrUnsupported", name, err)
		}
	}
}

// WithTerms refuses a user's wrapper even if that has Unwrap, because the lock that it returned would bypass the wrapper.
func TestWithTermsDoesNotFollowUnwrap(t *testing.T) {
	withUnwrap := wrappedLock{open(t, nil).NewLock("a")}
	_, err := core.WithTerms(withUnwrap, core.Terms{}).Acquire(t.Context())
	expectError(t, err, errors.ErrUnsupported)
}
