package core_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

// If only holds of the caller's own provider block an acquire, the error says "held by this process". That points the
// user to a missing release. The error does not say so if another process has a part in it.
func TestErrorSaysIfTheProviderIsTheHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := memory.NewServer()
		own, _ := memory.New(&memory.Options{Server: server})
		defer own.Close()
		other, _ := memory.New(&memory.Options{Server: server})
		defer other.Close()
		for name, c := range map[string]struct {
			held      []core.Lock
			wanted    core.Lock
			blamesOwn bool
		}{
			"a lock": {held: []core.Lock{own.NewLock("a")}, wanted: own.NewLock("a"), blamesOwn: true},
			"another's lock": { // The provider's own holds have another name or kind.
				held: []core.Lock{other.NewLock("a"), own.NewLock("b"), own.NewSemaphore("a", 1)}, wanted: own.NewLock("a"),
			},
			"a reader":          {held: []core.Lock{core.Reader(own.NewRWLock("a"))}, wanted: core.Writer(own.NewRWLock("a")), blamesOwn: true},
			"a writer":          {held: []core.Lock{core.Writer(own.NewRWLock("a"))}, wanted: core.Reader(own.NewRWLock("a")), blamesOwn: true},
			"all permits":       {held: []core.Lock{own.NewSemaphore("s", 2), own.NewSemaphore("s", 2)}, wanted: own.NewSemaphore("s", 2), blamesOwn: true},
			"one permit of two": {held: []core.Lock{own.NewSemaphore("s", 2), other.NewSemaphore("s", 2)}, wanted: own.NewSemaphore("s", 2)},
		} {
			var held []core.Handle
			for _, lock := range c.held {
				_, h := under(t.Context(), t, lock)
				held = append(held, h)
			}
			_, tryErr := c.wanted.TryAcquire(t.Context())
			_, waitErr := core.Within(c.wanted, time.Second).Acquire(t.Context())
			for _, err := range []error{tryErr, waitErr} {
				if !errors.Is(err, core.ErrNotAcquired) || strings.Contains(err.Error(), "held by this process") != c.blamesOwn {
					t.Errorf("%s: the error is %v, want ErrNotAcquired that blames this process: %t", name, err, c.blamesOwn)
				}
			}
			if !errors.Is(waitErr, context.DeadlineExceeded) {
				t.Errorf("%s: the wait has ended with %v, want DeadlineExceeded", name, waitErr)
			}
			for _, h := range held {
				_ = h.Release(t.Context())
			}
		}
	})
}

// HoldFor, Export and MaxHold need leases, which the memory provider has only with Options.Lease. Without that option
// their errors name it, and with it they succeed.
func TestMemoryNamesTheOptionForLeases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, lease := range []time.Duration{0, time.Minute} {
			p, _ := memory.New(&memory.Options{Lease: lease})
			_, h := under(t.Context(), t, p.NewLock("exported"))
			_, exportErr := core.Export(t.Context(), h)
			_, termsErr := core.AcquireAll(t.Context(), core.WithTerms(p.NewLock("short"), core.Terms{MaxHold: time.Hour}))
			holdForErr := core.HoldFor(t.Context(), p.NewLock("fixed"), time.Hour)
			for call, err := range map[string]error{"HoldFor": holdForErr, "Export": exportErr, "MaxHold": termsErr} {
				if lease > 0 && err != nil {
					t.Errorf("%s with a lease: got %v, want nil", call, err)
				}
				namesOption := err != nil && strings.Contains(err.Error(), "Options.Lease")
				if lease == 0 && !namesOption {
					t.Errorf("%s without a lease: got %v, want an error that names Options.Lease", call, err)
				}
			}
			_ = p.Close()
		}
	})
}
