//go:build unix

package redistest

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/redis"
)

// simulatedTrip is how long a request takes on a faultyNetwork.
const simulatedTrip = time.Millisecond

// A busyLock is a lock that one provider has just taken, and another provider of the same server.
type busyLock struct {
	t          *testing.T
	server     *simulatedServer
	own, other *redis.Provider
	way        *scriptedNetwork // of own
	held       core.Handle
}

// withBusyLock runs a test in virtual time, and checks that it leaves the lock free.
func withBusyLock(t *testing.T, test func(*testing.T, *busyLock)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := &busyLock{t: t, server: simulate()}
		b.own, b.way = b.server.process(t, nil)
		b.other, _ = b.server.process(t, nil)
		for _, p := range []*redis.Provider{b.own, b.other} { // Both subscribe, and the server loads the scripts.
			h := acquire(t, b.own.NewLock("a"))
			next := b.start(t.Context(), p)
			time.Sleep(time.Second)
			release(t, h)
			release(t, <-next)
		}
		b.held = acquire(t, b.own.NewLock("a"))
		test(t, b)
		time.Sleep(100 * time.Millisecond)
		holder, _ := b.server.Members("distlock:{a}")
		_, queue := b.server.Members("distlock:{a}:q")
		require.Empty(t, holder)
		require.Empty(t, queue)
	})
}

// start starts an acquire, and returns when the server has queued it. Its channel receives the handle, or nil.
func (b *busyLock) start(ctx context.Context, p *redis.Provider) <-chan core.Handle {
	got := make(chan core.Handle, 1)
	go func() {
		h, _ := p.NewLock("a").Acquire(ctx)
		got <- h
	}()
	synctest.Sleep(simulatedTrip)
	return got
}

// servedSoon checks that the waiters get the lock in order, with growing tokens, and without
// waiting for a lease, the claim time or a periodic poll.
func (b *busyLock) servedSoon(waiters ...<-chan core.Handle) {
	b.t.Helper()
	last := b.held.Token()
	for i, waiter := range waiters {
		select {
		case h := <-waiter:
			require.NotNil(b.t, h)
			require.Greater(b.t, h.Token(), last)
			last = h.Token()
			release(b.t, h)
		case <-time.After(time.Second):
			b.t.Fatalf("waiter %d is not served", i)
		}
	}
}

func TestAHandoverTakesOneRoundTrip(t *testing.T) {
	withBusyLock(t, func(t *testing.T, b *busyLock) {
		for _, p := range []*redis.Provider{b.own, b.own, b.other} {
			next := b.start(t.Context(), p)
			start := time.Now()
			release(t, b.held)
			b.held = <-next
			require.Equal(t, simulatedTrip, time.Since(start))
		}
		release(t, b.held)
	})
}

// The waiters of the holder's provider have no advantage and no disadvantage.
func TestAHandoverKeepsTheOrderOfArrival(t *testing.T) {
	withBusyLock(t, func(t *testing.T, b *busyLock) {
		var waiters []<-chan core.Handle
		for _, p := range []*redis.Provider{b.own, b.other, b.own, b.own, b.other} {
			waiters = append(waiters, b.start(t.Context(), p))
		}
		release(t, b.held)
		b.servedSoon(waiters...)
	})
}

func TestHandoverSurvivesFaults(t *testing.T) {
	lostReply := func(do func()) error { do(); return io.EOF }
	lostRequest := func(func()) error { return io.EOF }
	for name, faults := range map[string][]fault{
		"lost reply":      {lostReply},
		"lost request":    {lostRequest},
		"delivered twice": {func(do func()) error { do(); do(); return nil }},
		"no reply at all": {lostReply, lostRequest, lostRequest, lostRequest},
	} {
		t.Run(name, func(t *testing.T) {
			withBusyLock(t, func(t *testing.T, b *busyLock) {
				next := b.start(t.Context(), b.own)
				time.Sleep(100 * time.Millisecond)
				b.way.plan(faults...)
				if err := b.held.Release(t.Context()); len(faults) == 1 {
					require.NoError(t, err)
				} else {
					require.ErrorIs(t, err, core.ErrUnavailable)
				}
				b.servedSoon(next)
			})
		})
	}
}

func TestWaiterIsCancelledDuringAHandover(t *testing.T) {
	withBusyLock(t, func(t *testing.T, b *busyLock) {
		ctx, cancel := context.WithCancel(t.Context())
		cancelled, next := b.start(ctx, b.own), b.start(t.Context(), b.own)
		b.way.plan(func(do func()) error {
			cancel()
			if h := <-cancelled; h != nil {
				t.Error("the cancelled waiter got the lock")
			}
			time.Sleep(simulatedTrip)
			do()
			return nil
		})
		release(t, b.held)
		b.servedSoon(next)
	})
}

func TestReleaseIsCancelledDuringAHandover(t *testing.T) {
	withBusyLock(t, func(t *testing.T, b *busyLock) {
		ctx, cancel := context.WithCancel(t.Context())
		next := b.start(t.Context(), b.own)
		b.way.plan(func(do func()) error { cancel(); time.Sleep(simulatedTrip / 2); do(); return nil })
		require.ErrorIs(t, b.held.Release(ctx), context.Canceled)
		b.servedSoon(next)
	})
}

func TestLostHoldHandsNothingOver(t *testing.T) {
	withBusyLock(t, func(t *testing.T, b *busyLock) {
		_, err := b.server.Do("SET", "distlock:{a}", "another program", "PX", 200)
		require.NoError(t, err)
		next := b.start(t.Context(), b.own)
		require.ErrorIs(t, b.held.Release(t.Context()), core.ErrLost)
		time.Sleep(100 * time.Millisecond)
		require.Empty(t, next, "the lock has two holders")
		b.servedSoon(next)
	})
}
