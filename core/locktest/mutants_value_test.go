package locktest_test

import (
	"context"
	"crypto/rand"
	"errors"
	"strings"
	"sync"

	"github.com/distlock/distlock-go/core"
)

// valueMutants have defects in values, in acquiring several permits, and in the cause that an
// error matches.
var valueMutants = []mutant{
	{
		name:     "anybody-writes-the-value",
		open:     faultyValues(func(_ core.Handle, name, text string) error { unfenced.write(name, text); return nil }, unfenced.read),
		caughtBy: []string{"Values/value-of-a-former-holder", "Values/value-after-a-loss"},
	},
	{
		name: "values-are-truncated",
		open: faultyValues(func(h core.Handle, _, text string) error {
			text, _, _ = strings.Cut(text, "\x00")
			return h.(core.WordWriter).WriteWord(context.Background(), text)
		}, nil),
		caughtBy: []string{"Values/any-value-is-accepted"},
	},
	{
		name: "value-ends-with-its-hold",
		open: wrapHandles(func(_ core.Provider, _ object, h core.Handle) core.Handle {
			return &faultyHandle{Handle: h, release: func(ctx context.Context) error {
				_ = h.(core.WordWriter).WriteWord(ctx, "")
				return h.Release(ctx)
			}}
		}),
		caughtBy: []string{"Values/value-outlives-its-hold", "Values/value-passes-to-the-next-holder", "Jobs/attempts-are-recorded"},
	},
	{
		name: "error-matches-the-context-cause",
		open: wrapLocks(func(_ core.Provider, o object) core.Lock {
			return faultyLock{Lock: o.Lock, acquire: func(ctx context.Context) (core.Handle, error) {
				h, err := o.Acquire(ctx)
				if err != nil {
					return nil, errors.Join(err, context.Cause(ctx))
				}
				return h, nil
			}}
		}),
		caughtBy: []string{"Lock/error-ignores-the-context-cause"},
	},
	{
		name: "limit-is-never-raised",
		open: func(p core.Provider) core.Provider {
			return &faultyProvider{Provider: p, limit: func(n int) int { return min(n, 2) }}
		},
		caughtBy: []string{"Permits/raised-limit"},
	},
	{
		name:     "gate-excludes-nobody",
		open:     func(p core.Provider) core.Provider { return openGates{p} },
		caughtBy: []string{"Permits/several-permits-for-everybody"},
	},
}

// faultyValues replaces how the values of locks are written and read. If read is nil, values are
// read correctly.
func faultyValues(write func(h core.Handle, name, text string) error, read func(name string) core.Value) func(core.Provider) core.Provider {
	return wrapLocks(func(_ core.Provider, o object) core.Lock {
		return valueLock{faultyLock{Lock: o.Lock, handle: func(h core.Handle) core.Handle {
			return valueHandle{h, func(text string) error { return write(h, o.Name(), text) }}
		}}, read}
	})
}

type valueLock struct {
	faultyLock
	read func(name string) core.Value
}

func (l valueLock) ReadWord(ctx context.Context) (core.Value, error) {
	if l.read == nil {
		return l.Lock.(core.WordReader).ReadWord(ctx)
	}
	return l.read(l.Name()), nil
}

type valueHandle struct {
	core.Handle
	write func(text string) error
}

func (h valueHandle) WriteWord(_ context.Context, text string) error { return h.write(text) }

// unfenced stores values without checking that the writer holds the lock.
var unfenced unfencedValues

type unfencedValues struct {
	mu sync.Mutex
	of map[string]core.Value
}

func (u *unfencedValues) write(name, text string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.of == nil {
		u.of = make(map[string]core.Value)
	}
	u.of[name] = core.Value{Text: text}
}

func (u *unfencedValues) read(name string) core.Value {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.of[name]
}

// openGates is a provider whose semaphores have a gate that keeps nobody out.
type openGates struct{ core.Provider }

func (g openGates) NewSemaphore(name string, limit int) core.Semaphore {
	return openGate{g.Provider.NewSemaphore(name, limit), g}
}

type openGate struct {
	core.Semaphore
	p core.Provider
}

func (g openGate) Identity() core.Identity { return g.Semaphore.(core.Identified).Identity() }
func (g openGate) Gate() core.Lock         { return g.p.NewLock("gate " + rand.Text()) }
