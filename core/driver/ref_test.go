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

// A stubProvider has nothing but its identity.
type stubProvider struct{ core.LockProvider }

// hasRef collects the garbage, and reports whether the Ref of e is left.
func hasRef(e *Engine) bool {
	runtime.GC()
	return e.Locks() != nil
}

func TestALockKeepsItsProviderButAHoldDoesNot(t *testing.T) {
	for name, newLock := range map[string]func(*Ref, Claimer) core.Lock{
		"a lock": func(r *Ref, c Claimer) core.Lock { return r.NewLock("a", c) },
		"with terms": func(r *Ref, c Claimer) core.Lock {
			return core.WithTerms(r.NewLock("a", c), core.Terms{MaxHold: time.Hour})
		},
		"a reader":    func(r *Ref, c Claimer) core.Lock { return new(r.NewRWLock("a", c, c).(*rwlock).read) },
		"a writer":    func(r *Ref, c Claimer) core.Lock { return new(r.NewRWLock("a", c, c).(*rwlock).write) },
		"a semaphore": func(r *Ref, c Claimer) core.Lock { return r.NewSemaphore("a", 1, c) },
		"a gate":      func(r *Ref, c Claimer) core.Lock { return r.NewSemaphore("a", 1, c).(core.Gated).Gate() },
	} {
		t.Run(name, func(t *testing.T) {
			f := &fakeBackend{duration: time.Hour}
			e := f.engine(t, nil)
			l := newLock(e.NewRef(stubProvider{}, nil), gatedClaimer{fakeClaimer{f, "a"}})
			wantSame(t, "kept by the lock", hasRef(e), true)
			h := acquire(t, l)
			for try := 0; hasRef(e); try++ {
				wantSame(t, "kept by the hold", try == 10, false)
			}
			wantSame(t, "the release", h.Release(t.Context()), nil)
		})
	}
}

func TestTheCollectorClosesOnlyAProviderThatIsOpen(t *testing.T) {
	var closedTwice atomic.Bool
	closed := new(fakeBackend).engine(t, nil)
	ref := closed.NewRef(stubProvider{}, func() error { closedTwice.Store(true); return nil })
	closed.Close()
	runtime.KeepAlive(ref)
	collectGarbage()

	open := new(fakeBackend).engine(t, nil)
	open.NewRef(stubProvider{}, open.Close)
	open.waitUntil(t, "the provider is closed", func() bool {
		runtime.GC()
		return open.closed
	})
	wantSame(t, "closed twice", closedTwice.Load(), false)
}

func TestADroppedProviderServesItsLastHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, l := newValueLock(t, valueClaimer{write: func(context.Context, string) error { return nil }})
		h := acquire(t, l)
		var closing atomic.Bool
		e.closeDropped(func() error { closing.Store(true); return nil })
		synctest.Wait()
		wantSame(t, "closing during the hold", closing.Load(), false)
		wantSame(t, "a write", core.WriteValue(t.Context(), h, "x"), nil)
		wantSame(t, "the release", h.Release(t.Context()), nil)
		synctest.Wait()
		wantSame(t, "closing after the hold", closing.Load(), true)
		_, err := core.ReadValue(t.Context(), l)
		wantError(t, "a later call", err, core.ErrClosed)
	})
}

func TestTermsApplyToTheLockOfARef(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := new(fakeBackend)
		l := f.engine(t, nil).NewRef(stubProvider{}, nil).NewLock("a", fakeClaimer{f, "a"})
		h := acquire(t, core.WithTerms(l, core.Terms{MaxHold: time.Minute}))
		wantSame(t, "lost by MaxHold", lostAfter(t, h, time.Now()) <= time.Minute, true)
	})
}
