package driver

import (
	"context"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
)

// A stubProvider is a placeholder for the provider that NewRef needs. Its methods are never called.
type stubProvider struct{ core.LockProvider }

// refSurvivesGC runs the garbage collector, and reports whether the Ref of e is left.
func refSurvivesGC(e *Engine) bool {
	runtime.GC()
	return e.Locks() != nil
}

// newRefWithoutClose returns the Ref of e, for a provider that has nothing to close when the Ref is collected.
func (e *Engine) newRefWithoutClose() *Ref { return e.NewRef(stubProvider{}, nil) }

// A provider that the program has dropped is closed by the garbage collector, which notices that by a small object, the Ref.
// Every kind of lock must keep the Ref alive, because the program can still acquire that lock. A handle must not,
// because a database driver may keep one long after its release.
func TestALockKeepsItsProviderButAHoldDoesNot(t *testing.T) {
	const (
		permits        = 1
		maxCollections = 10 // One is usually enough, but a stale pointer may outlive a few.
	)
	for name, newLock := range map[string]func(*Ref, Claimer) core.Lock{
		"a lock": func(r *Ref, c Claimer) core.Lock { return r.NewLock("a", c) },
		"with terms": func(r *Ref, c Claimer) core.Lock {
			return core.WithTerms(r.NewLock("a", c), core.Terms{MaxHold: time.Hour})
		},
		// These two copy one side of a reader-writer lock, so that nothing keeps the other side.
		"a reader":    func(r *Ref, c Claimer) core.Lock { return new(r.NewRWLock("a", c, c).(*rwlock).read) },
		"a writer":    func(r *Ref, c Claimer) core.Lock { return new(r.NewRWLock("a", c, c).(*rwlock).write) },
		"a semaphore": func(r *Ref, c Claimer) core.Lock { return r.NewSemaphore("a", permits, c) },
		"a semaphore's internal gate": func(r *Ref, c Claimer) core.Lock {
			return r.NewSemaphore("a", permits, c).(core.Gated).Gate()
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := &fakeBackend{duration: time.Hour} // The lease must not expire on a slow machine.
			e := f.defaultEngine(t)
			l := newLock(e.newRefWithoutClose(), gatedClaimer{fakeClaimer{f, "a"}})
			wantSame(t, "the lock keeps the Ref alive", refSurvivesGC(e), true)

			h := acquire(t, l) // This is the last use of l, so only the handle remains.
			for collections := 0; refSurvivesGC(e); collections++ {
				if collections == maxCollections {
					t.Fatal("the handle keeps the Ref alive")
				}
			}
			wantSame(t, "the error of Release", h.Release(t.Context()), nil)
		})
	}
}

// The garbage collector closes a provider that the program has dropped: when the result of NewRef becomes unreachable,
// the function that was passed to NewRef is called. That must not happen if the program has closed the provider itself.
func TestTheCollectorClosesOnlyAProviderThatIsOpen(t *testing.T) {
	// The program closes one provider, and then drops it.
	var closedAgain atomic.Bool
	closed := new(fakeBackend).defaultEngine(t)
	ref := closed.NewRef(stubProvider{}, func() error {
		closedAgain.Store(true)
		return nil
	})
	closed.Close()
	runtime.KeepAlive(ref)
	collectGarbage()

	// It drops another without closing it. By the time that the collector has closed this one, it would have closed
	// the first one too.
	dropped := new(fakeBackend).defaultEngine(t)
	dropped.NewRef(stubProvider{}, dropped.Close)
	dropped.waitUntil(t, "the dropped provider is closed", func() bool {
		runtime.GC()
		return dropped.closed
	})
	wantSame(t, "the first provider was closed again", closedAgain.Load(), false)
}

// A program may drop its provider and keep only a handle. The handle goes on working, and the provider is closed only
// after the release.
func TestADroppedProviderServesItsLastHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, l := newValueLock(t, valueClaimer{write: func(context.Context, string) error { return nil }})
		h := acquire(t, l)
		var closed atomic.Bool
		e.closeDropped(func() error { // The garbage collector makes this call when it finds the provider.
			closed.Store(true)
			return nil
		})
		synctest.Wait()
		wantSame(t, "closed while the lock is held", closed.Load(), false)
		wantSame(t, "the error of WriteValue", core.WriteValue(t.Context(), h, "x"), nil)

		wantSame(t, "the error of Release", h.Release(t.Context()), nil)
		synctest.Wait()
		wantSame(t, "closed after the release", closed.Load(), true)
		_, err := core.ReadValue(t.Context(), l)
		wantError(t, "a later call", err, core.ErrClosed)
	})
}

// A lock with MaxHold is lost after that time. Real providers make their locks through a Ref (the object by which the garbage
// collector notices a dropped provider), and such a lock keeps a second copy of its settings for its handles.
// core.WithTerms must change that copy too.
func TestTermsApplyToTheLockOfARef(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const maxHold = time.Minute
		f := new(fakeBackend)
		l := f.defaultEngine(t).newRefWithoutClose().NewLock("a", fakeClaimer{f, "a"})
		h := acquire(t, core.WithTerms(l, core.Terms{MaxHold: maxHold}))
		wantSame(t, "the time until the loss", lostAfter(t, h, time.Now()), maxHold)
	})
}
