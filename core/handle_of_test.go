package core_test

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

// under acquires lock until the test ends. It returns a context that carries the hold, as that of Do does, and the
// handle.
func under(ctx context.Context, t *testing.T, lock core.Lock) (context.Context, core.Handle) {
	t.Helper()
	h, err := lock.Acquire(ctx)
	if err != nil {
		t.Fatal(err)
	}
	held, cancel := core.WithHandle(ctx, h)
	t.Cleanup(func() {
		cancel()
		runtime.KeepAlive(h)
	})
	return held, h
}

// An offsetHandle is a wrapper that changes the token.
type offsetHandle struct{ core.Handle }

func (h offsetHandle) Token() uint64       { return h.Handle.Token() + 1000 }
func (h offsetHandle) Unwrap() core.Handle { return h.Handle }

// expectHandleOf checks that HandleOf returns want for lock in ctx, and nil in a context without holds.
func expectHandleOf(ctx context.Context, t *testing.T, lock core.Lock, want core.Handle) {
	t.Helper()
	if got := core.HandleOf(ctx, lock); got != want {
		t.Errorf("HandleOf returned %v, want %v", got, want)
	}
	if got := core.HandleOf(t.Context(), lock); got != nil {
		t.Errorf("HandleOf returned %v for a context without holds, want nil", got)
	}
}

// A context carries several holds, as in nested calls of Do. HandleOf finds the hold that has the lock's provider,
// kind and name, even if that hold is the outermost and has ended.
func TestHandleOfMatchesProviderKindAndName(t *testing.T) {
	p := open(t, &memory.Options{Lease: time.Hour})
	ctx, lockA := under(t.Context(), t, p.NewLock("a"))
	ctx, readerA := under(ctx, t, core.Reader(p.NewRWLock("a")))
	ctx, permitA := under(ctx, t, p.NewSemaphore("a", 5))
	ctx, _ = under(ctx, t, core.Writer(p.NewRWLock("b")))
	lose(t, p, "a") // This ends lockA.

	expectHandleOf(ctx, t, p.NewLock("a"), lockA)
	expectHandleOf(ctx, t, core.Reader(p.NewRWLock("a")), readerA)
	expectHandleOf(ctx, t, p.NewSemaphore("a", 5), permitA)
	expectHandleOf(ctx, t, p.NewLock("b"), nil)            // Only another kind of lock is held under that name.
	expectHandleOf(ctx, t, open(t, nil).NewLock("a"), nil) // another provider
	expectHandleOf(ctx, t, nil, nil)                       // no lock at all
}

// HandleOf looks through the wrappers that Within and WithTerms put around a lock. It cannot identify a lock inside
// a user's wrapper that has no method Unwrap.
func TestHandleOfAWrappedLock(t *testing.T) {
	p := open(t, &memory.Options{Lease: time.Hour})
	lock := p.NewLock("a")
	reader := core.Reader(p.NewRWLock("a"))
	ctx, lockHold := under(t.Context(), t, lock)
	ctx, readHold := under(ctx, t, reader)

	const noWait = 0
	withTerms := core.WithTerms(lock, core.Terms{MaxHold: time.Hour})
	expectHandleOf(ctx, t, core.Within(withTerms, noWait), lockHold)
	expectHandleOf(ctx, t, core.Within(reader, noWait), readHold)

	withoutUnwrap := struct{ core.Lock }{lock}
	expectHandleOf(ctx, t, withoutUnwrap, nil)
}

// A write hold also serves a caller that asks for a read hold, but a read hold does not serve a writer.
func TestHandleOfReadersAndWriters(t *testing.T) {
	p := open(t, nil)
	beingRead := p.NewRWLock("a")
	beingWritten := p.NewRWLock("b")
	ctx, _ := under(t.Context(), t, core.Reader(beingRead))
	ctx, writeHold := under(ctx, t, core.Writer(beingWritten))

	expectHandleOf(ctx, t, core.Writer(beingWritten), writeHold)
	expectHandleOf(ctx, t, core.Reader(beingWritten), writeHold)
	expectHandleOf(ctx, t, core.Writer(beingRead), nil)
}

// A hold of two permits serves a caller that asks for one permit or for both, but not for three.
func TestHandleOfPermits(t *testing.T) {
	semaphore := open(t, nil).NewSemaphore("a", 5)
	ctx, twoPermits := under(t.Context(), t, core.Permits(semaphore, 2))
	firstPermit := twoPermits.(core.Composite).Handles()[0]

	expectHandleOf(ctx, t, semaphore, firstPermit) // A semaphore by itself asks for one permit.
	expectHandleOf(ctx, t, core.Permits(semaphore, 2), twoPermits)
	expectHandleOf(ctx, t, core.Permits(semaphore, 3), nil)
}

// A user has wrapped the handles that a context carries. For a single lock HandleOf returns the user's wrapper.
// For one of the locks of AcquireAll it returns that lock's own handle.
func TestHandleOfAWrappedHandle(t *testing.T) {
	p := open(t, nil)
	_, single := under(t.Context(), t, p.NewLock("single"))
	ctx, cancel := core.WithHandle(t.Context(), offsetHandle{single})
	defer cancel()
	xAndY, err := core.AcquireAll(ctx, p.NewLock("x"), p.NewLock("y"))
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel = core.WithHandle(ctx, offsetHandle{xAndY})
	defer cancel()

	expectHandleOf(ctx, t, p.NewLock("single"), offsetHandle{single})
	handleOfY := xAndY.(core.Composite).Handles()[1]
	expectHandleOf(ctx, t, p.NewLock("y"), handleOfY)
}

// Inside an election, a job and a further lock, HandleOf still finds the holds of the election and of the job.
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
			t.Errorf("found the holds %q, %v; want leader and report", found, err)
		}
	})
}

// What the default log and the error say of a caller that waits for its own hold.
const (
	selfWaitLine = "an acquire waits for a lock that its caller holds backend=memory name=a"
	selfWaitText = "held by the caller itself"
)

// Locks are not reentrant, so a caller that waits for a lock which its own context holds is stuck. The default log says
// so after a second, and so does the error of the timeout.
func TestWaitForOneselfSaysSo(t *testing.T) {
	const reportAfter = time.Second // the engine's selfWaitDelay
	for name, locks := range map[string]func(p core.Provider) (outer, inner core.Lock){
		"lock": func(p core.Provider) (_, _ core.Lock) { return p.NewLock("a"), p.NewLock("a") },
		"writer in reader": func(p core.Provider) (_, _ core.Lock) {
			return core.Reader(p.NewRWLock("a")), core.Writer(p.NewRWLock("a"))
		},
		"reader in writer": func(p core.Provider) (_, _ core.Lock) {
			return core.Writer(p.NewRWLock("a")), core.Reader(p.NewRWLock("a"))
		},
		"permits": func(p core.Provider) (_, _ core.Lock) {
			two := core.Permits(p.NewSemaphore("a", 3), 2) // Two of three permits cannot be held twice.
			return two, two
		},
	} {
		t.Run(name, func(t *testing.T) {
			testUnobserved(t, func(t *testing.T, u *unobserved) {
				outer, inner := locks(u)
				ctx, _ := under(t.Context(), t, outer)      // ctx carries the hold, as inside Do.
				ctx, _ = under(ctx, t, u.NewLock("helper")) // The hold need not be the innermost.
				result := make(chan error)
				go func() { result <- core.Do(ctx, core.Within(inner, time.Minute), succeedAtOnce) }()
				u.expectSilenceFor(reportAfter - time.Millisecond)
				u.expectAfter(time.Millisecond, selfWaitLine)
				err := <-result
				if !errors.Is(err, core.ErrNotAcquired) || !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), selfWaitText) {
					t.Errorf("the error is %v, want ErrNotAcquired and DeadlineExceeded with %q", err, selfWaitText)
				}

				// The same wait of another caller is an ordinary one, also under another lock.
				ctx, _ = under(t.Context(), t, u.NewLock("other"))
				if err := core.Do(ctx, core.Within(inner, time.Minute), succeedAtOnce); strings.Contains(err.Error(), selfWaitText) {
					t.Errorf("the timeout of another caller is %v, want no %q", err, selfWaitText)
				}
				u.expectSilenceFor(time.Hour)
			})
		})
	}
}

// A caller waits for a lock that it holds itself, through a user's wrapper of the handle, and is then cancelled. The
// error gives the hint about the caller's own hold and then the cancellation, and the default log has the hint too.
func TestCancelledWaitForAWrappedHoldNamesItsCauses(t *testing.T) {
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		_, h := under(t.Context(), t, u.NewLock("a")) // This holds the lock until the test ends.
		wrapper := offsetHandle{h}                    // Any wrapper with Unwrap would do.
		ctx, cancel := core.WithHandle(t.Context(), wrapper)
		time.AfterFunc(time.Minute, cancel)

		const endOfHint = "hold)" // The hint ends with "Reentrant and HandleOf use the caller's hold)".
		const wantSuffix = endOfHint + "; gave up waiting: context canceled"
		if _, err := u.NewLock("a").Acquire(ctx); !strings.HasSuffix(err.Error(), wantSuffix) {
			t.Errorf("the error is %q, want the suffix %q", err, wantSuffix)
		}
		const noFurtherWait = 0
		u.expectAfter(noFurtherWait, "locks are not reentrant")
	})
}

// A caller holds one of two permits, and asks for the other during an outage. The outage is why it waits, so the log
// must not claim that the caller waits for its own hold.
func TestOutageIsNoWaitForOneself(t *testing.T) {
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		semaphore := u.NewSemaphore("a", 2)
		ctx, _ := under(t.Context(), t, semaphore) // ctx carries the hold, as inside Do.
		u.fail(errors.New("connection refused"))
		_, err := core.Within(semaphore, 5*time.Second).Acquire(ctx) // A wait for oneself is logged after a second.
		expectError(t, err, core.ErrUnavailable)
		u.expectSilenceFor(0) // Nothing has been logged so far.
	})
}

// A goroutine may inherit a context that carries its parent's hold, and wait until the parent releases the lock. That
// looks like a wait for oneself, so the observer is warned. But the wait succeeds, and the observer is told of the
// recovery.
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
		ctx = context.WithoutCancel(ctx) // It still carries the hold, but outlasts it.
		time.AfterFunc(time.Minute, func() { _ = parent.Release(ctx) })
		if err := core.Do(ctx, lock, succeedAtOnce); err != nil {
			t.Fatal(err)
		}

		// Now somebody else holds the lock. The parent's hold in ctx has ended, so this wait is an ordinary one.
		holdUntilTestEnds(t, lock)
		if err := core.Do(ctx, core.Within(lock, time.Minute), succeedAtOnce); strings.Contains(err.Error(), selfWaitText) {
			t.Errorf("the timeout is %v, want no %q", err, selfWaitText)
		}
		if !slices.Equal(events, []core.EventType{core.EventDegraded, core.EventRecovered}) {
			t.Errorf("the events are %q, want degraded and recovered, both from the first wait", events)
		}
	})
}
