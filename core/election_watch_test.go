package core_test

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

// startWatch watches the election of the lock in the background, and fails the test for each error that Watch yields.
// stop cancels the context, waits until Watch has ended, and returns the descriptions that it has yielded.
func startWatch(t *testing.T, lock core.Lock, interval time.Duration) (stop func() []string) {
	ctx, cancel := context.WithCancel(t.Context())
	result := make(chan []string)
	go func() {
		var seen []string
		for leader, err := range core.NewElection(lock, "").Watch(ctx, interval) {
			if err != nil {
				t.Errorf("Watch has yielded the error %v", err)
			}
			seen = append(seen, leader.Text)
		}
		result <- seen
	}()
	return func() []string {
		cancel()
		return <-result
	}
}

// Watch yields each new leader, and an empty description when nobody leads. A new term of the same leader counts as a
// change too.
func TestWatchYieldsEachTerm(t *testing.T) {
	const term = time.Minute
	const interval = 7 * time.Second // Watch asks several times in each term, and never at the moment between two.
	synctest.Test(t, func(t *testing.T) {
		lock := open(t, nil).NewLock("a")
		go func() {
			for _, address := range []string{"first", "second", "second"} {
				_ = core.NewElection(lock, address).Run(t.Context(), func(context.Context) error {
					time.Sleep(term)
					return nil
				})
			}
		}()
		synctest.Wait() // The first term has begun.
		stop := startWatch(t, lock, interval)
		time.Sleep(4 * term) // In the fourth, nobody leads.
		if got, want := stop(), []string{"first", "second", "second", ""}; !slices.Equal(got, want) {
			t.Errorf("Watch has yielded %q, want %q", got, want)
		}
	})
}

// Watch yields no error for an outage, even if the backend is down from the start. It yields the leader once the outage
// is over, and ends with its context.
func TestWatchOutlastsAnOutage(t *testing.T) {
	const interval = time.Second
	const manyReads = 30 * interval
	testUnobserved(t, func(t *testing.T, watcher *unobserved) {
		leader := open(t, &memory.Options{Server: watcher.server}) // a process whose requests never fail
		go core.NewElection(leader.NewLock("a"), "host").Run(t.Context(), workUntilContextEnds)

		watcher.fail(errNetwork)
		stop := startWatch(t, watcher.NewLock("a"), interval)
		time.Sleep(manyReads)
		watcher.repair()
		time.Sleep(manyReads)
		if got, want := stop(), []string{"host"}; !slices.Equal(got, want) {
			t.Errorf("Watch has yielded %q, want %q", got, want)
		}
	})
}

// Once Watch has had an answer, its settings are known to work. So it yields no error for a permission that is refused
// later. It yields the new leader when the permission is back, and ends with its context.
func TestWatchOutlastsARefusalAfterItsFirstAnswer(t *testing.T) {
	const interval = time.Second
	const manyReads = 30 * interval
	const nobody = ""
	testUnobserved(t, func(t *testing.T, watcher *unobserved) {
		stop := startWatch(t, watcher.NewLock("a"), interval)
		synctest.Wait() // The first answer is that nobody leads.

		watcher.fail(fs.ErrPermission)
		leader := open(t, &memory.Options{Server: watcher.server}) // a process whose requests never fail
		go core.NewElection(leader.NewLock("a"), "host").Run(t.Context(), workUntilContextEnds)
		time.Sleep(manyReads)
		watcher.repair()
		time.Sleep(manyReads)
		if got, want := stop(), []string{nobody, "host"}; !slices.Equal(got, want) {
			t.Errorf("Watch has yielded %q, want %q", got, want)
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
	const readTimeout = 30 * time.Second // watchTimeout in election_watch.go, after which Watch gives up one read
	const defaultInterval = 0
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		// The test uses u only to read the default log.
		down := newMemory(t, func(context.Context, memory.Message) error { return errors.New("the network is down") })
		ctx, cancel := context.WithTimeout(t.Context(), readTimeout*3/2) // Exactly one read times out.
		defer cancel()
		for leader, err := range core.NewElection(down.NewLock("a"), "").Watch(ctx, defaultInterval) {
			t.Errorf("Watch has yielded %v, %v; want nothing", leader, err)
		}
		u.expectLogged("the leader cannot be read")
	})
}
