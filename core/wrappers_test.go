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
	p := wrappedProvider{wrappedProvider{open(t, &memory.Options{Lease: time.Hour})}}
	check := func(what string, err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("%s: %v", what, err)
		}
	}

	// Once and elections read and write the value of a lock.
	runs := 0
	slot := time.Now()
	count := func(context.Context) error {
		runs++
		return nil
	}
	check("Once", core.Once(ctx, p.NewLock("job"), slot, count))
	if err := core.Once(ctx, core.Within(p.NewLock("job"), time.Hour), slot, count); !errors.Is(err, core.ErrDone) || runs != 1 {
		t.Errorf("the second Once returned %v after %d runs, want ErrDone after 1", err, runs)
	}

	election := core.NewElection(p.NewLock("leader"), "host-1")
	check("Run", election.Run(ctx, func(ctx context.Context) error {
		leader, err := election.Leader(ctx)
		if leader.Text != "host-1" {
			t.Errorf("the leader is %q, want host-1", leader.Text)
		}
		return err
	}))

	// Permits needs the semaphore's internal lock, and AcquireAll the identity of each lock.
	const limit, permits = 3, 2
	check("Permits", core.Do(ctx, core.Permits(wrappedSemaphore{p.NewSemaphore("s", limit)}, permits), count))
	wrappedTwice := p.NewLock("a")
	wrappedOnce := p.Provider.NewLock("a")
	if _, err := core.AcquireAll(ctx, wrappedTwice, wrappedOnce); !errors.Is(err, core.ErrInvalid) {
		t.Errorf("AcquireAll of the same lock twice: got %v, want ErrInvalid", err)
	}

	// A hold can be transferred.
	h, err := p.NewLock("a").Acquire(ctx)
	check("Acquire", err)
	text, err := core.Export(ctx, h)
	check("Export", err)
	h, err = core.Import(ctx, p.NewLock("a"), text)
	check("Import", err)
	defer h.Release(ctx)

	// The provider shows that hold, which is now the only one, and can break it.
	if a, ok := core.ActivityOf(p); !ok || !a.Holding("a") {
		t.Errorf("ActivityOf returned %v, %v; want the hold of a", a, ok)
	}
	if all, err := core.List(ctx, p, ""); err != nil || len(all) != 1 {
		t.Errorf("List returned %v, %v; want one lock", all, err)
	}
	_, err = core.Check(ctx, p)
	check("Check", err)
	if n, err := core.Break(ctx, p, core.KindLock, "a"); err != nil || n != 1 {
		t.Errorf("Break returned %v, %v; want 1, nil", n, err)
	}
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
		// WithTerms does not even follow Unwrap, because its result would bypass the wrapper.
		"WithTerms": errorOf(core.WithTerms(wrappedLock{p.NewLock("b")}, core.Terms{}).Acquire(ctx)),
	} {
		if !errors.Is(err, errors.ErrUnsupported) {
			t.Errorf("%s returned %v, want ErrUnsupported", name, err)
		}
	}
}
