package core_test

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

// HoldFor keeps a lock taken for exactly the given time, and leaves no hold in the provider. Neither the provider's
// lease nor the lock's MaxHold or wait limit changes that time.
func TestHoldForLastsForItsTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := open(t, &memory.Options{Lease: 15 * time.Second})
		lock := core.Within(core.WithTerms(p.NewLock("a"), core.Terms{MaxHold: time.Second}), time.Hour)
		for _, d := range []time.Duration{time.Second, time.Minute, 24 * time.Hour} {
			if err := core.HoldFor(t.Context(), lock, d); err != nil {
				t.Fatal(err)
			}
			time.Sleep(d - time.Millisecond)
			if err := core.HoldFor(t.Context(), lock, d); !errors.Is(err, core.ErrNotAcquired) {
				t.Fatalf("just before the end of %v, HoldFor returned %v, want ErrNotAcquired", d, err)
			}
			time.Sleep(2 * time.Millisecond) // just after the end, so the next round gets the lock
		}
		if a, _ := core.ActivityOf(p); len(a.Holds) > 0 || !isFree(t, lock) {
			t.Errorf("the lock is not free; the provider has %+v", a)
		}
	})
}

// HoldFor needs a plain lock on a backend with leases. Otherwise it takes nothing, and its error says what to use
// instead.
func TestHoldForNamesTheAlternative(t *testing.T) {
	p := open(t, nil) // without leases
	for lock, want := range map[core.Lock]string{
		p.NewLock("a"):                "use Once", // the right kind of lock, but the backend has no leases
		p.NewSemaphore("a", 1):        "NewLock",  // the wrong kind; the error names the right one
		core.Writer(p.NewRWLock("a")): "use Once", // the wrong kind too; Once is the alternative for any lock
	} {
		err := core.HoldFor(t.Context(), lock, time.Minute)
		if !errors.Is(err, errors.ErrUnsupported) || !strings.Contains(err.Error(), want) || !isFree(t, lock) {
			t.Errorf("%T: HoldFor returned %v, want ErrUnsupported with %q, and a free lock", lock, err, want)
		}
	}
}
