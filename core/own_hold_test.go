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

func TestErrorSaysIfTheProviderIsTheHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := memory.NewServer()
		own, _ := memory.New(&memory.Options{Server: server})
		defer own.Close()
		other, _ := memory.New(&memory.Options{Server: server})
		defer other.Close()
		for name, c := range map[string]struct {
			held   []core.Lock
			wanted core.Lock
			isOwn  bool
		}{
			"a lock":            {[]core.Lock{own.NewLock("a")}, own.NewLock("a"), true},
			"another's lock":    {[]core.Lock{other.NewLock("a"), own.NewLock("b"), own.NewSemaphore("a", 1)}, own.NewLock("a"), false},
			"a reader":          {[]core.Lock{core.Reader(own.NewRWLock("a"))}, core.Writer(own.NewRWLock("a")), true},
			"a writer":          {[]core.Lock{core.Writer(own.NewRWLock("a"))}, core.Reader(own.NewRWLock("a")), true},
			"all permits":       {[]core.Lock{own.NewSemaphore("s", 2), own.NewSemaphore("s", 2)}, own.NewSemaphore("s", 2), true},
			"one permit of two": {[]core.Lock{own.NewSemaphore("s", 2), other.NewSemaphore("s", 2)}, own.NewSemaphore("s", 2), false},
		} {
			var held []core.Handle
			for _, lock := range c.held {
				_, h := under(t.Context(), t, lock)
				held = append(held, h)
			}
			_, tryErr := c.wanted.TryAcquire(t.Context())
			_, waitErr := core.Within(c.wanted, time.Second).Acquire(t.Context())
			for _, err := range []error{tryErr, waitErr} {
				if !errors.Is(err, core.ErrNotAcquired) || strings.Contains(err.Error(), "held by this process") != c.isOwn {
					t.Errorf("%s: the error is %v", name, err)
				}
			}
			if !errors.Is(waitErr, context.DeadlineExceeded) {
				t.Errorf("%s: the wait has ended with %v", name, waitErr)
			}
			for _, h := range held {
				_ = h.Release(t.Context())
			}
		}
	})
}

func TestMemoryNamesTheOptionForLeases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for lease, wantsOption := range map[time.Duration]bool{0: true, time.Minute: false} {
			p, _ := memory.New(&memory.Options{Lease: lease})
			_, h := under(t.Context(), t, p.NewLock("exported"))
			_, exportErr := core.Export(t.Context(), h)
			_, termsErr := core.AcquireAll(t.Context(), core.WithTerms(p.NewLock("short"), core.Terms{MaxHold: time.Hour}))
			for _, err := range []error{core.HoldFor(t.Context(), p.NewLock("fixed"), time.Hour), exportErr, termsErr} {
				namesOption := err != nil && strings.Contains(err.Error(), "Options.Lease")
				if namesOption != wantsOption || (err != nil) != wantsOption {
					t.Errorf("with a lease of %v the error is %v", lease, err)
				}
			}
			_ = p.Close()
		}
	})
}
