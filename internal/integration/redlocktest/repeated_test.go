//go:build unix

package redlocktest

import (
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
)

// delay makes the server lose the connection of the next request. The function that it
// returns delivers that request.
func (s *stallingServer) delay() (arrive func()) {
	var delayed atomic.Pointer[func()]
	intercept := func(do func()) error {
		if !delayed.CompareAndSwap(nil, &do) {
			return nil
		}
		return io.EOF
	}
	s.intercept.Store(&intercept)
	return func() { (*delayed.Load())() }
}

// A hold writes on two servers. One of them crashes and keeps the vote but not the write. The
// hold writes again, on the two servers that lack the first write. Then a delayed copy of the
// first write arrives.
func TestDelayedWriteDoesNotReplaceALaterValue(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := simulate(t)
		lock := s.providers[0].NewLock("a")
		h := must[core.Handle](t)(lock.Acquire(t.Context()))
		must[core.Value](t)(s.providers[0].NewLock("b").(core.WordReader).ReadWord(t.Context())) // The servers load the script.
		time.Sleep(time.Second)

		delayed := make(chan func(), 10)
		cut := func(do func()) error {
			delayed <- do
			time.Sleep(5 * time.Millisecond)
			return errors.New("no route to host")
		}
		s.servers[2].intercept.Store(&cut)
		require.NoError(t, h.(core.WordWriter).WriteWord(t.Context(), "step 1"))
		time.Sleep(20 * time.Millisecond)
		s.servers[2].intercept.Store(nil)
		time.Sleep(time.Second) // A probe finds that the server is back.

		must[any](t)(s.servers[1].Do("DEL", "distlock:{a}:word"))
		s.servers[0].down.Store(true)
		require.NoError(t, h.(core.WordWriter).WriteWord(t.Context(), "step 2"))
		s.servers[0].down.Store(false)
		for len(delayed) > 0 {
			(<-delayed)()
		}
		s.servers[1].down.Store(true)
		got := must[core.Value](t)(s.providers[1].NewLock("a").(core.WordReader).ReadWord(t.Context()))
		require.Equal(t, "step 2", got.Text)
		s.servers[1].down.Store(false)
		require.NoError(t, h.Release(t.Context()))
	})
}

// A server that forgot its promise could give the same ballot to a reader and to a writer. The reader's delayed
// request would then replace the value that was written.
func TestEvictionSparesAPromiseWithoutAValue(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := simulateServers(t, 3)
		stored := func(server *stallingServer) string {
			text, _ := server.Members("distlock:{a}:word")
			return text
		}
		for _, server := range s.servers {
			server.Policy = "volatile-lru"
			server.intercept.Store(new(func(func()) error {
				if stored(server) == "" {
					return nil
				}
				time.Sleep(5 * time.Millisecond)
				return io.EOF // Only the first step of the write arrives.
			}))
		}
		h := must[core.Handle](t)(s.open(t, 0, 1, 2).NewLock("a").Acquire(t.Context()))
		time.Sleep(time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.Error(t, core.WriteValue(ctx, h, "step 1"))
		for _, server := range s.servers {
			server.Evict(func(string) bool { return true })
			require.NotEmpty(t, stored(server))
			server.intercept.Store(nil)
		}
	})
}

// Many callers of Once read the value while the lock goes from one to the next. They must not
// abort each other's reads: each caller costs a few round trips.
func TestManyReadersOfAValue(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const callers = 20
		s := simulate(t)
		began := time.Now()
		var runs atomic.Int32
		var all sync.WaitGroup
		for i := range callers {
			all.Go(func() {
				time.Sleep(time.Duration(i) * 200 * time.Microsecond)
				err := core.Once(t.Context(), s.providers[i%len(s.providers)].NewLock("job"), began, func(context.Context) error {
					runs.Add(1)
					time.Sleep(20 * time.Millisecond)
					return nil
				})
				if err != nil && !errors.Is(err, core.ErrDone) {
					t.Error(err)
				}
			})
		}
		all.Wait()
		require.EqualValues(t, 1, runs.Load())
		require.Less(t, time.Since(began), callers*10*time.Millisecond, "a round trip takes 1 ms")
	})
}

// An acquire asks a server for one permit, and then for the permit that it finally gets. A
// delayed copy of the first request must not move the vote back.
func TestDelayedRequestDoesNotMoveAVoteToAnotherPermit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := simulate(t)
		permits := func(server int) []string {
			_, held := s.servers[server].Members("distlock:{a}:sem")
			return slices.Sorted(maps.Keys(held))
		}
		first := must[core.Handle](t)(s.providers[0].NewSemaphore("a", 2).Acquire(t.Context()))
		time.Sleep(time.Second)
		s.servers[2].down.Store(true)
		_, err := s.servers[1].Do("DEL", "distlock:{a}:sem", "distlock:{a}:sem:f") // Both permits are free there.
		require.NoError(t, err)
		for range 10 { // The first request names a random permit.
			arrive := s.servers[1].delay()
			h := must[core.Handle](t)(s.providers[0].NewSemaphore("a", 2).TryAcquire(t.Context()))
			before := permits(1)
			arrive()
			require.Equal(t, before, permits(1))
			require.NoError(t, h.Release(t.Context()))
		}
		s.servers[2].down.Store(false)
		require.NoError(t, first.Release(t.Context()))
	})
}
