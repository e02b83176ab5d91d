package driver

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
)

func (c *fakeClaim) Export() string { return "the secret" }

// A portableClaimer is a fakeClaimer whose Import replaces any claim, whatever the text.
type portableClaimer struct{ fakeClaimer }

func (p portableClaimer) Import(ctx context.Context, _ string) (Claim, error) {
	p.mu.Lock()
	delete(p.owners, p.name)
	p.mu.Unlock()
	return p.Claim(ctx)
}

// exportableLock returns the lock "a", whose holds can be exported and imported.
func (f *fakeBackend) exportableLock(e *Engine) core.Lock {
	return e.NewLock("a", portableClaimer{fakeClaimer{f, "a"}})
}

// export returns the text with which another process can import the hold.
func export(t *testing.T, h core.Handle) string {
	t.Helper()
	text, err := core.Export(t.Context(), h)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

// recordEventTypes sets an observer that appends the type of each event to types.
func recordEventTypes(types *[]core.EventType) func(*Config) {
	return func(c *Config) {
		c.Observer = core.ObserverFunc(func(_ context.Context, ev core.Event) { *types = append(*types, ev.Type) })
	}
}

// The observer sees an export as a release, and an import as an acquire. A release of the exported handle, as by a
// deferred call, is no further event, and leaves the lock to the importer.
func TestExportAndImportAreReleaseAndAcquire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{}
		var events []core.EventType
		l := f.exportableLock(f.engine(t, recordEventTypes(&events)))
		h := acquire(t, l)

		text := export(t, h)
		wantSame(t, "the error of Release after Export", h.Release(t.Context()), nil)
		wantSame(t, "the lock is still held at the server", f.held("a"), true)
		imported, err := core.Import(t.Context(), l, text)
		wantSame(t, "the error of Import", err, nil)
		defer imported.Release(t.Context())

		if want := []core.EventType{core.EventAcquired, core.EventReleased, core.EventAcquired}; !slices.Equal(events, want) {
			t.Errorf("the events are %v, want %v", events, want)
		}
	})
}

// Export and Import cancel the contexts of their requests, which the engine would otherwise keep in memory until Close.
func TestExportAndImportEndTheContextsOfTheirRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var requests []context.Context
		record := func(ctx context.Context) error {
			requests = append(requests, ctx)
			return nil
		}
		// Export sends a renewal, and Import a claim.
		f := &fakeBackend{onClaim: record, onRenew: func(ctx context.Context, _ int) error { return record(ctx) }}
		l := f.exportableLock(f.engine(t, nil))
		h := acquire(t, l)
		imported, err := core.Import(t.Context(), l, export(t, h))
		wantSame(t, "the error of Import", err, nil)
		defer imported.Release(t.Context())

		wantSame(t, "requests of Acquire, Export and Import", len(requests), 3)
		for i, ctx := range requests {
			if ctx.Err() == nil {
				t.Errorf("the context of request %d has not ended", i)
			}
		}
	})
}

// A renewerFunc is a function that implements Renewer.
type renewerFunc func(context.Context) []error

func (f renewerFunc) Renew(ctx context.Context, _ []Claim) []error { return f(ctx) }

// Export renews the lease first, so that the importer has time. Without a successful renewal Export fails, and says why.
// The hold continues, unless the backend has lost it.
func TestExportWithoutARenewal(t *testing.T) {
	for name, c := range map[string]struct {
		renew      renewerFunc
		wantExport error
		wantHold   error // nil if the hold continues
	}{
		"the server is down": {
			renew:      func(context.Context) []error { return []error{errDown} },
			wantExport: errDown,
		},
		"the backend returns no result": {
			renew:      func(context.Context) []error { return nil },
			wantExport: core.ErrUnavailable,
		},
		"the server never replies": {
			renew:      func(ctx context.Context) []error { return []error{neverReply(ctx)} },
			wantExport: core.ErrUnavailable,
		},
		"the server has lost the hold": {
			renew:      func(context.Context) []error { return []error{core.ErrLost} },
			wantExport: core.ErrLost,
			wantHold:   core.ErrLost,
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := &fakeBackend{}
			e := f.engine(t, func(cfg *Config) { cfg.Renewer = c.renew })
			h := acquire(t, f.exportableLock(e))
			_, err := core.Export(t.Context(), h)
			wantError(t, name+": Export", err, c.wantExport)
			wantError(t, name+": Err of the hold", h.Err(), c.wantHold)
		})
	}
}

// Only a plain lock with a lease, on a backend that can import it, can be exported. Export refuses any other
// hold, which then continues.
func TestHoldsThatCannotBeExported(t *testing.T) {
	for name, newLock := range map[string]func(*fakeBackend) core.Lock{
		"a backend without Import": func(f *fakeBackend) core.Lock { return f.lock(f.engine(t, nil), "a") },
		"an engine without leases": func(f *fakeBackend) core.Lock {
			return f.exportableLock(f.engine(t, func(c *Config) {
				c.Lease = 0
				c.Renewer = nil
			}))
		},
		"a permit of a semaphore": func(f *fakeBackend) core.Lock {
			const limit = 1
			return f.engine(t, nil).NewSemaphore("a", limit, portableClaimer{fakeClaimer{f, "a"}})
		},
	} {
		h := acquire(t, newLock(&fakeBackend{}))
		if _, err := core.Export(t.Context(), h); !errors.Is(err, errors.ErrUnsupported) || h.Err() != nil {
			t.Errorf("%s: Export: %v, Err of the hold: %v; want ErrUnsupported and nil", name, err, h.Err())
		}
	}
}

// Import refuses an exported text that was cut or changed on its way. The text consists of a prefix, a digest of
// the lock's name, a dot, and the backend's own part in base64.
func TestImportOfADamagedText(t *testing.T) {
	f := &fakeBackend{}
	l := f.exportableLock(f.engine(t, nil))
	text := export(t, acquire(t, l))
	dot := strings.LastIndex(text, ".")
	for damage, bad := range map[string]string{
		"empty":                 "",
		"no prefix":             text[len(exportPrefix):],
		"cut before the dot":    text[:dot],
		"cut after the dot":     text[:dot+1],
		"not base64":            text + "!",
		"another lock's digest": text[:dot] + "x" + text[dot:],
	} {
		if _, err := core.Import(t.Context(), l, bad); !errors.Is(err, core.ErrInvalid) {
			t.Errorf("%s: Import of %q: %v, want ErrInvalid", damage, bad, err)
		}
	}

	_, err := core.Import(t.Context(), l, text)
	wantSame(t, "the error with the intact text", err, nil)
}

// An exported hold no longer blocks other callers in its own process. If nobody imports the hold, its lease
// expires at the server, and the same process can take the lock again.
func TestExportLeavesTheLocalQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{}
		l := f.exportableLock(f.engine(t, nil))
		export(t, acquire(t, l))
		time.Sleep(leaseDuration)
		if _, err := l.TryAcquire(t.Context()); err != nil {
			t.Errorf("TryAcquire after the lease: %v, want nil", err)
		}
	})
}
