package core_test

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

// Watch yields each new leader, and an empty value when nobody leads. It yields no error for an outage, nor for a
// permission that is refused after its first answer, and it ends with its context.
func TestWatchOutlastsFailuresAndEndsWithItsContext(t *testing.T) {
	const term = time.Minute
	const interval = 7 * time.Second // Watch asks several times in each half of a term, and never between two terms.
	synctest.Test(t, func(t *testing.T) {
		server := memory.NewServer()
		var failure atomic.Pointer[error] // what the watcher's requests return
		watcher, _ := memory.New(&memory.Options{
			Server: server, Observer: core.MultiObserver(),
			Fault: func(context.Context, memory.Message) error { return *failure.Load() },
		})
		defer watcher.Close()
		candidates, _ := memory.New(&memory.Options{Server: server})
		defer candidates.Close()
		// lead leads for one term. In its first half, the watcher's requests return watcherError.
		lead := func(address string, watcherError error) {
			failure.Store(&watcherError)
			_ = core.NewElection(candidates.NewLock("a"), address).Run(t.Context(), func(context.Context) error {
				time.Sleep(term / 2)
				failure.Store(new(error)) // a nil error: the requests succeed again
				time.Sleep(term / 2)
				return nil
			})
		}

		ctx, cancel := context.WithCancel(t.Context())
		failure.Store(new(errors.New("the network is down")))
		var seen []string
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			for leader, err := range core.NewElection(watcher.NewLock("a"), "").Watch(ctx, interval) {
				if err != nil {
					t.Errorf("Watch has yielded the error %v", err)
				}
				seen = append(seen, leader.Text)
			}
		}()
		lead("first", errors.New("the network is down"))
		lead("second", fs.ErrPermission)
		lead("second", nil) // The same leader with a new token counts as a change.
		time.Sleep(term)    // Nobody leads.
		cancel()
		<-ended
		if want := []string{"first", "second", "second", ""}; !slices.Equal(seen, want) {
			t.Errorf("Watch has yielded %q, want %q", seen, want)
		}
	})
}

// If waiting cannot help, Watch yields one error and ends: for a permission that is refused from the first request on,
// and for a closed provider.
func TestWatchEndsWithAnErrorThatNeverPasses(t *testing.T) {
	const defaultInterval = 0
	synctest.Test(t, func(t *testing.T) {
		denied := newMemory(t, func(context.Context, memory.Message) error { return fs.ErrPermission })
		closed := newMemory(t, nil)
		_ = closed.Close()
		for p, want := range map[*memory.Provider]error{denied: fs.ErrPermission, closed: core.ErrClosed} {
			var got []error
			for _, err := range core.NewElection(p.NewLock("a"), "").Watch(t.Context(), defaultInterval) {
				got = append(got, err)
			}
			if len(got) != 1 || !errors.Is(got[0], want) {
				t.Errorf("Watch has yielded the errors %v, want only %v", got, want)
			}
		}
	})
}

// During an outage Watch yields nothing. Without an observer, it logs one line for a read that has timed out.
func TestWatchLogsALongOutage(t *testing.T) {
	const readTimeout = 30 * time.Second // after which Watch gives up one read
	const defaultInterval = 0
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		down := newMemory(t, func(context.Context, memory.Message) error { return errors.New("the network is down") })
		ctx, cancel := context.WithTimeout(t.Context(), readTimeout*3/2) // Exactly one read times out.
		defer cancel()
		for leader, err := range core.NewElection(down.NewLock("a"), "").Watch(ctx, defaultInterval) {
			t.Errorf("Watch has yielded %v, %v; want nothing", leader, err)
		}
		u.expectAfter(0, "the leader cannot be read")
	})
}
