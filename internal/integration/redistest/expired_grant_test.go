//go:build unix

package redistest

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv/simredis"
	"github.com/distlock/distlock-go/redis"
)

// A faultyNetwork is a simulated network that can refuse requests, and delay a message or a reply.
type faultyNetwork struct {
	closed     atomic.Bool
	delay      atomic.Int64 // of the next message
	replyDelay atomic.Int64 // of the next reply
}

func (*faultyNetwork) Dial() error { return nil }

func (n *faultyNetwork) Pass() (time.Duration, bool) { return time.Duration(n.delay.Swap(0)), true }

func (n *faultyNetwork) Carry(_ context.Context, do func()) error {
	if n.closed.Load() {
		return &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	}
	time.Sleep(time.Millisecond)
	do()
	time.Sleep(time.Duration(n.replyDelay.Swap(0)))
	return nil
}

// open returns a provider that reaches a server through the network.
func (n *faultyNetwork) open(t *testing.T, server *simredis.Server, o *redis.Options) core.Provider {
	t.Helper()
	client := server.Client("simulated:1", n)
	t.Cleanup(func() { _ = client.Close() })
	p, err := redis.New(client, o)
	require.NoError(t, err)
	t.Cleanup(func() { _ = p.Close() })
	return p
}

// exclusiveKinds returns the constructors of the objects that have room for one holder.
func exclusiveKinds() map[string]func(core.Provider) core.Lock {
	return map[string]func(core.Provider) core.Lock{
		"lock":   func(p core.Provider) core.Lock { return p.NewLock("a") },
		"writer": func(p core.Provider) core.Lock { return core.Writer(p.NewRWLock("a")) },
		"permit": func(p core.Provider) core.Lock { return p.NewSemaphore("a", 1) },
	}
}

// However late a message or a poll finds a hand-over, the new hold survives an outage that begins at
// once and lasts for half of the claim time.
func TestSimulatedHoldAfterALateHandOver(t *testing.T) {
	t.Parallel()
	for kind, object := range exclusiveKinds() {
		for late := time.Duration(0); late <= 2200*time.Millisecond; late += 300 * time.Millisecond {
			t.Run(fmt.Sprintf("%s/late=%v", kind, late), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { lateHandOver(t, object, time.Second, late) })
			})
		}
		for at := time.Second; at < 6*time.Second; at += 250 * time.Millisecond {
			t.Run(fmt.Sprintf("%s/polled/release=%v", kind, at), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { lateHandOver(t, object, at, 2200*time.Millisecond) })
			})
		}
	}
}

func lateHandOver(t *testing.T, object func(core.Provider) core.Lock, releaseAt, late time.Duration) {
	t.Helper()
	var handOvers atomic.Int64
	observer := core.ObserverFunc(func(_ context.Context, e core.Event) {
		if e.Type == core.EventHandedOver {
			handOvers.Add(1)
		}
	})
	server := simredis.New(time.Now)
	way := new(faultyNetwork)
	first, err := object(new(faultyNetwork).open(t, server, nil)).Acquire(t.Context())
	require.NoError(t, err)
	released := make(chan error, 1)
	time.AfterFunc(releaseAt, func() {
		way.delay.Store(int64(late))
		released <- first.Release(t.Context())
	})
	second, err := object(way.open(t, server, &redis.Options{Observer: observer})).Acquire(t.Context())
	require.NoError(t, err)
	way.closed.Store(true)
	time.Sleep(1500 * time.Millisecond)
	way.closed.Store(false)
	time.Sleep(time.Minute)
	require.NoError(t, <-released)
	require.NoError(t, second.Release(t.Context()))
	require.EqualValues(t, 1, handOvers.Load())
}

// A waiter keeps its turn if the first renewal of a late hand-over fails.
func TestLateHandOverDuringAnOutage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := simredis.New(time.Now)
		way := new(faultyNetwork)
		first, err := new(faultyNetwork).open(t, server, nil).NewLock("a").Acquire(t.Context())
		require.NoError(t, err)
		released := make(chan error, 1)
		time.AfterFunc(time.Second, func() {
			way.closed.Store(true)
			way.delay.Store(int64(1200 * time.Millisecond))
			released <- first.Release(t.Context())
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		second, err := way.open(t, server, nil).NewLock("a").Acquire(ctx)
		require.NoError(t, err)
		way.closed.Store(false)
		time.Sleep(time.Minute)
		require.NoError(t, <-released)
		require.NoError(t, second.Release(t.Context()))
	})
}

// The renewal of a late hand-over gets its reply too late. The waiter still comes before the one behind it.
func TestLateHandOverWithASlowRenewal(t *testing.T) {
	t.Parallel()
	for kind, object := range exclusiveKinds() {
		t.Run(kind, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := simredis.New(time.Now)
				way := new(faultyNetwork)
				direct := object(new(faultyNetwork).open(t, server, nil))
				first, err := direct.Acquire(t.Context())
				require.NoError(t, err)
				second := acquireAndHold(t, object(way.open(t, server, nil)))
				time.Sleep(500 * time.Millisecond)
				third := acquireAndHold(t, direct)
				time.Sleep(500 * time.Millisecond)

				way.delay.Store(int64(1200 * time.Millisecond))
				require.NoError(t, first.Release(t.Context()))
				time.Sleep(1190 * time.Millisecond)
				require.Empty(t, second, "a poll has found the grant before its message")
				way.replyDelay.Store(int64(2500 * time.Millisecond))
				time.Sleep(time.Minute)
				require.Empty(t, third)
				require.NoError(t, (<-second).Release(t.Context()))
				require.NoError(t, (<-third).Release(t.Context()))
			})
		})
	}
}

// The server forgets a grant whose message is late, and another process acquires. The renewal tells the
// waiter, which therefore waits again.
func TestLateHandOverThatIsGone(t *testing.T) {
	t.Parallel()
	for kind, object := range exclusiveKinds() {
		t.Run(kind, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := simredis.New(time.Now)
				way := new(faultyNetwork)
				direct := object(new(faultyNetwork).open(t, server, nil))
				first, err := direct.Acquire(t.Context())
				require.NoError(t, err)
				waiter := acquireAndHold(t, object(way.open(t, server, nil)))
				time.Sleep(time.Second)

				way.delay.Store(int64(1200 * time.Millisecond))
				require.NoError(t, first.Release(t.Context()))
				server.Evict(func(string) bool { return true })
				second, err := direct.TryAcquire(t.Context())
				require.NoError(t, err)
				time.Sleep(time.Minute)
				require.Empty(t, waiter, "the waiter acquired while the lock was held")
				require.NoError(t, second.Release(t.Context()))
				require.NoError(t, (<-waiter).Release(t.Context()))
			})
		})
	}
}

// acquireAndHold waits for the lock in the background, and delivers the handle.
func acquireAndHold(t *testing.T, lock core.Lock) <-chan core.Handle {
	held := make(chan core.Handle, 1)
	go func() {
		h, err := lock.Acquire(t.Context())
		if err != nil {
			t.Error(err)
			return
		}
		held <- h
	}()
	return held
}

// A grant expires while its message is in flight, and another process acquires. Then the
// server's clock is set back, so that the grant looks new. The waiter must ignore the grant,
// whether it has queued again meanwhile or has only seen the new time.
func TestExpiredGrantAfterTheClockWasSetBack(t *testing.T) {
	t.Parallel()
	for kind, object := range exclusiveKinds() {
		for _, late := range []time.Duration{3200 * time.Millisecond, 4500 * time.Millisecond} {
			for _, back := range []time.Duration{0, 2 * time.Second, 5 * time.Second, time.Minute} {
				t.Run(fmt.Sprintf("%s/late=%v/back=%v", kind, late, back), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) { expiredGrant(t, object, late, back) })
				})
			}
		}
	}
}

func expiredGrant(t *testing.T, object func(core.Provider) core.Lock, late, back time.Duration) {
	t.Helper()
	const claimTime = 3 * time.Second
	var behind atomic.Int64
	server := simredis.New(func() time.Time { return time.Now().Add(-time.Duration(behind.Load())) })
	process := func(way *faultyNetwork) core.Provider { return way.open(t, server, &redis.Options{Claim: claimTime}) }
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	way := new(faultyNetwork)
	holder, waiter := process(new(faultyNetwork)), process(way)
	h, err := object(holder).Acquire(ctx)
	require.NoError(t, err)
	served := make(chan error, 1)
	go func() {
		h, err := object(waiter).Acquire(ctx)
		if err == nil {
			err = h.Release(ctx)
		}
		served <- err
	}()
	time.Sleep(time.Second)

	way.closed.Store(true)
	way.delay.Store(int64(late))
	require.NoError(t, h.Release(ctx))
	time.Sleep(claimTime + 100*time.Millisecond)
	h, err = object(holder).TryAcquire(ctx)
	require.NoError(t, err)

	behind.Store(int64(back))
	way.closed.Store(false)
	other, err := waiter.NewLock("b").TryAcquire(ctx) // The reply carries the new time.
	require.NoError(t, err)
	require.NoError(t, other.Release(ctx))
	time.Sleep(late)
	require.Empty(t, served, "the waiter acquired while the lock was held")
	require.NoError(t, h.Release(ctx))
	require.NoError(t, <-served)
}
