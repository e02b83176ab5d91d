//go:build unix

package redlocktest

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
)

// useOnce shows each provider how soon the servers reply.
func (s *simulation) useOnce(t *testing.T) {
	for _, p := range s.providers {
		require.NoError(t, core.Do(t.Context(), p.NewLock("b"), func(context.Context) error { return nil }))
		time.Sleep(20 * time.Millisecond)
	}
}

// The server with the queue stalls at a release, so the other servers are free and know of no waiter.
func TestAShortStallLetsNoAcquirePassAWaiter(t *testing.T) {
	t.Parallel()
	for kind, object := range exclusive {
		for waited := time.Duration(0); waited < 400*time.Millisecond; waited += 50 * time.Millisecond {
			t.Run(fmt.Sprint(kind, "/", waited), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					s := simulate(t)
					s.useOnce(t)
					h, err := object(s.providers[0]).Acquire(t.Context())
					require.NoError(t, err)
					first := acquireAsync(t, object(s.providers[1]))
					<-s.waiting
					time.Sleep(waited)

					s.servers[0].stall(280 * time.Millisecond)
					released := make(chan error, 1)
					go func() { released <- h.Release(t.Context()) }()
					time.Sleep(10 * time.Millisecond)
					second := acquireAsync(t, object(s.providers[2]))
					require.NoError(t, <-released)
					time.Sleep(time.Second)
					require.Empty(t, second, "the later acquire has passed the waiter")
					require.NoError(t, awaitHandle(t, first).Release(t.Context()))
					require.NoError(t, awaitHandle(t, second).Release(t.Context()))
				})
			})
		}
	}
}

// Without contention, a frozen queue server delays only the first acquires of a process, and none
// of them until its deadline.
func TestAFrozenQueueServerDelaysFewAcquires(t *testing.T) {
	t.Parallel()
	for _, timeout := range []time.Duration{250 * time.Millisecond, time.Minute} {
		t.Run(fmt.Sprint(timeout), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := simulate(t)
				s.useOnce(t)
				s.servers[0].stall(time.Minute)
				var total time.Duration
				for range 20 {
					ctx, cancel := context.WithTimeout(t.Context(), timeout)
					begun := time.Now()
					h, err := s.providers[0].NewLock("a").Acquire(ctx)
					total += time.Since(begun)
					cancel()
					require.NoError(t, err)
					require.NoError(t, h.Release(t.Context()))
				}
				t.Logf("20 acquires took %v", total)
				require.Less(t, total, 350*time.Millisecond)
			})
		})
	}
}

// An acquire that loses its first round must not wait at the frozen server for as long again.
func TestAWaiterMeetsItsDeadlineBesideAFrozenQueueServer(t *testing.T) {
	t.Parallel()
	for _, ms := range []int{380, 450, 550, 610} {
		timeout := time.Duration(ms) * time.Millisecond
		t.Run(fmt.Sprint(timeout), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := simulate(t)
				s.useOnce(t)
				h, err := s.providers[0].NewLock("a").Acquire(t.Context())
				require.NoError(t, err)
				s.servers[0].stall(time.Minute)
				var holder sync.WaitGroup
				defer holder.Wait()
				holder.Go(func() {
					time.Sleep(timeout - 20*time.Millisecond)
					assert.NoError(t, h.Release(t.Context()))
				})
				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				defer cancel()
				next, err := s.providers[1].NewLock("a").Acquire(ctx)
				require.NoError(t, err)
				require.NoError(t, next.Release(t.Context()))
			})
		})
	}
}
