package locktest_test

import (
	"context"
	"crypto/rand"
	"errors"
	"time"

	"github.com/distlock/distlock-go/core"
)

const mutantLease = 200 * time.Millisecond

// leaseMutants have defects in leases and in exported holds.
var leaseMutants = []mutant{
	{
		name:  "exported-hold-does-not-end",
		lease: mutantLease,
		open: wrapLocks(func(_ core.Provider, o object) core.Lock {
			return leaseLock{Lock: o.Lock, handle: func(h core.Handle) core.Handle {
				return &faultyHandle{Handle: h, done: func() <-chan struct{} { return nil }, err: func() error { return nil }}
			}}
		}),
		caughtBy: []string{"Exports/export-transfers-the-hold"},
	},
	{
		name:  "hold-is-imported-twice",
		lease: mutantLease,
		open: wrapLocks(func(p core.Provider, o object) core.Lock {
			return leaseLock{Lock: o.Lock, importHold: func(ctx context.Context, text string) (core.Handle, error) {
				h, err := core.Import(ctx, o.Lock, text)
				if errors.Is(err, core.ErrLost) {
					return p.NewLock(rand.Text()).Acquire(ctx)
				}
				return h, err
			}}
		}),
		caughtBy: []string{"Exports/export-is-imported-once", "Exports/unused-export-expires"},
	},
	{
		name:  "max-hold-is-ignored",
		lease: mutantLease,
		open: wrapLocks(func(_ core.Provider, o object) core.Lock {
			return leaseLock{Lock: o.Lock, terms: func(t core.Terms) core.Terms { return core.Terms{Lease: t.Lease} }}
		}),
		caughtBy: []string{"Leases/max-hold-of-one-lock"},
	},
	{
		name: "unsupported-terms-are-accepted",
		open: wrapLocks(func(_ core.Provider, o object) core.Lock {
			return leaseLock{Lock: o.Lock, terms: func(core.Terms) core.Terms { return core.Terms{} }}
		}),
		caughtBy: []string{"Leases/invalid-terms-are-refused"},
	},
}

// A leaseLock is a faultyLock that can also change Import and WithTerms.
type leaseLock struct {
	faultyLock
	importHold func(ctx context.Context, text string) (core.Handle, error)
	terms      func(core.Terms) core.Terms
}

func (l leaseLock) Import(ctx context.Context, text string) (core.Handle, error) {
	if l.importHold != nil {
		return l.importHold(ctx, text)
	}
	return core.Import(ctx, l.Lock, text)
}

func (l leaseLock) WithTerms(t core.Terms) core.Lock {
	if l.terms != nil {
		t = l.terms(t)
	}
	l.Lock = core.WithTerms(l.Lock, t)
	return l
}

// Export implements core.Exporter.
func (h *faultyHandle) Export(ctx context.Context) (string, error) { return core.Export(ctx, h.Handle) }
