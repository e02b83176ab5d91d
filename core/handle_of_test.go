package core_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

// under returns a context that has a hold of lock until the test ends.
func under(ctx context.Context, t *testing.T, lock core.Lock) (context.Context, core.Handle) {
	t.Helper()
	h, err := lock.Acquire(ctx)
	if err != nil {
		t.Fatal(err)
	}
	held, cancel := core.WithHandle(ctx, h)
	t.Cleanup(cancel)
	return held, h
}

// An offsetHandle is a wrapper that changes the token.
type offsetHandle struct{ core.Handle }

func (h offsetHandle) Token() uint64       { return h.Handle.Token() + 1000 }
func (h offsetHandle) Unwrap() core.Handle { return h.Handle }

func TestHandleOf(t *testing.T) {
	p := open(t, &memory.Options{Lease: time.Hour})
	ctx, outer := under(t.Context(), t, p.NewLock("a"))
	ctx, read := under(ctx, t, core.Reader(p.NewRWLock("a")))
	ctx, write := under(ctx, t, core.Writer(p.NewRWLock("b")))
	semaphore := p.NewSemaphore("a", 5)
	ctx, permits := under(ctx, t, core.Permits(semaphore, 2))
	_, inner := under(ctx, t, p.NewLock("wrapped"))
	ctx, cancel := core.WithHandle(ctx, offsetHandle{inner})
	defer cancel()
	all, err := core.AcquireAll(ctx, p.NewLock("x"), p.NewLock("y"))
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel = core.WithHandle(ctx, offsetHandle{all})
	defer cancel()
	lose(t, p, "a") // A hold that has ended is still found.

	for name, c := range map[string]struct {
		lock core.Lock
		want core.Handle
	}{
		"the outermost lock":       {p.NewLock("a"), outer},
		"with a limit and terms":   {core.Within(core.WithTerms(p.NewLock("a"), core.Terms{MaxHold: time.Hour}), 0), outer},
		"a wrapped handle":         {p.NewLock("wrapped"), offsetHandle{inner}},
		"a member":                 {p.NewLock("y"), all.(core.Composite).Handles()[1]},
		"a reader":                 {core.Within(core.Reader(p.NewRWLock("a")), 0), read},
		"a writer":                 {core.Writer(p.NewRWLock("b")), write},
		"a reader under a writer":  {core.Reader(p.NewRWLock("b")), write},
		"a writer under a reader":  {core.Writer(p.NewRWLock("a")), nil},
		"one permit":               {semaphore, permits.(core.Composite).Handles()[0]},
		"all permits":              {core.Permits(semaphore, 2), permits},
		"more permits":             {core.Permits(semaphore, 3), nil},
		"another kind":             {p.NewLock("b"), nil},
		"another provider":         {open(t, nil).NewLock("a"), nil},
		"a wrapper without Unwrap": {struct{ core.Lock }{p.NewLock("a")}, nil},
		"no lock":                  {nil, nil},
	} {
		if got := core.HandleOf(ctx, c.lock); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
		if got := core.HandleOf(t.Context(), c.lock); got != nil {
			t.Errorf("%s: got %v from a context without holds", name, got)
		}
	}
}

func TestHandleOfJobsAndElections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := open(t, nil)
		election := core.NewElection(p.NewLock("leader"), "me")
		job := core.NewJob(p, "report", core.Daily(nil), nil)
		var found []string
		err := election.Run(t.Context(), func(ctx context.Context) error {
			return job.Run(ctx, func(ctx context.Context) error {
				ctx, _ = under(ctx, t, p.NewLock("helper"))
				found = append(found, core.HandleOf(ctx, election.Lock()).Name(), core.HandleOf(ctx, job.Lock()).Name())
				return nil
			})
		})
		if err != nil || !slices.Equal(found, []string{"leader", "report"}) {
			t.Errorf("found %q, %v", found, err)
		}
	})
}

const (
	selfWaitLine = "an acquire waits for a lock that its caller holds backend=memory name=a"
	selfWaitText = "held by the caller itself"
)

func TestWaitForOneselfSaysSo(t *testing.T) {
	for name, locks := range map[string]func(p core.Provider) (outer, inner core.Lock){
		"lock": func(p core.Provider) (_, _ core.Lock) { return p.NewLock("a"), p.NewLock("a") },
		"writer in reader": func(p core.Provider) (_, _ core.Lock) {
			return core.Reader(p.NewRWLock("a")), core.Writer(p.NewRWLock("a"))
		},
		"reader in writer": func(p core.Provider) (_, _ core.Lock) {
			return core.Writer(p.NewRWLock("a")), core.Reader(p.NewRWLock("a"))
		},
		"permits": func(p core.Provider) (_, _ core.Lock) {
			two := core.Permits(p.NewSemaphore("a", 3), 2)
			return two, two
		},
	} {
		t.Run(name, func(t *testing.T) {
			testUnobserved(t, func(t *testing.T, u *unobserved) {
				outer, inner := locks(u)
				ctx, _ := under(t.Context(), t, outer)
				ctx, _ = under(ctx, t, u.NewLock("helper"))
				result := make(chan error)
				go func() { result <- core.Do(ctx, core.Within(inner, time.Minute), succeedAtOnce) }()
				u.expectAfter(999 * time.Millisecond)
				u.expectAfter(time.Millisecond, selfWaitLine)
				err := <-result
				if !errors.Is(err, core.ErrNotAcquired) || !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), selfWaitText) {
					t.Errorf("the timeout is %v", err)
				}

				// The same wait of another caller is an ordinary one, also under another lock.
				ctx, _ = under(t.Context(), t, u.NewLock("other"))
				if err := core.Do(ctx, core.Within(inner, time.Minute), succeedAtOnce); strings.Contains(err.Error(), selfWaitText) {
					t.Errorf("the timeout of another caller is %v", err)
				}
				u.expectAfter(time.Hour)
			})
		})
	}
}

func TestCancelledWaitForAWrappedHoldNamesItsCauses(t *testing.T) {
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		_, h := under(t.Context(), t, u.NewLock("a"))
		ctx, cancel := core.WithHandle(t.Context(), offsetHandle{h})
		time.AfterFunc(time.Minute, cancel)
		if _, err := u.NewLock("a").Acquire(ctx); !strings.HasSuffix(err.Error(), "hold); gave up waiting: context canceled") {
			t.Errorf("the error is %v", err)
		}
		u.expectAfter(0, "locks are not reentrant")
	})
}

func TestOutageIsNoWaitForOneself(t *testing.T) {
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		semaphore := u.NewSemaphore("a", 2)
		ctx, _ := under(t.Context(), t, semaphore)
		u.fail(errors.New("connection refused"))
		_, err := core.Within(semaphore, 5*time.Second).Acquire(ctx)
		expectError(t, err, core.ErrUnavailable)
		u.expectAfter(0)
	})
}

func TestGoroutineMayWaitForItsParent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var events []core.EventType
		p := open(t, &memory.Options{Observer: core.ObserverFunc(func(_ context.Context, e core.Event) {
			if e.Type == core.EventDegraded || e.Type == core.EventRecovered {
				events = append(events, e.Type)
			}
		})})
		lock := p.NewLock("a")
		ctx, parent := under(t.Context(), t, lock)
		ctx = context.WithoutCancel(ctx)
		time.AfterFunc(time.Minute, func() { _ = parent.Release(ctx) })
		if err := core.Do(ctx, lock, succeedAtOnce); err != nil {
			t.Fatal(err)
		}

		// The hold that has ended blocks nobody.
		under(t.Context(), t, lock)
		if err := core.Do(ctx, core.Within(lock, time.Minute), succeedAtOnce); strings.Contains(err.Error(), selfWaitText) {
			t.Errorf("the timeout is %v", err)
		}
		if !slices.Equal(events, []core.EventType{core.EventDegraded, core.EventRecovered}) {
			t.Errorf("the events are %q", events)
		}
	})
}
