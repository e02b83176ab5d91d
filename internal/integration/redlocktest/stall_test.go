//go:build unix

package redlocktest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv/simredis"
	"github.com/distlock/distlock-go/redis"
)

// A stallingServer is a server in virtual time, with its network, that stalls at times as on a
// busy machine. It loses nothing, unless it is down.
type stallingServer struct {
	*simredis.Server
	down     atomic.Bool
	until    atomic.Int64 // Unix nanoseconds
	underWay sync.WaitGroup

	// intercept, if set, sees each request. An error fails the request, which do may execute later.
	intercept atomic.Pointer[func(do func()) error]
}

func (s *stallingServer) stall(d time.Duration) { s.until.Store(time.Now().Add(d).UnixNano()) }

func (s *stallingServer) Dial() error {
	if s.down.Load() {
		return &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	}
	return nil
}

func (s *stallingServer) Pass() (time.Duration, bool) {
	return time.Millisecond + max(0, time.Until(time.Unix(0, s.until.Load()))), !s.down.Load()
}

func (s *stallingServer) Carry(ctx context.Context, do func()) error {
	if err := s.Dial(); err != nil {
		return err
	}
	if intercept := s.intercept.Load(); intercept != nil {
		if err := (*intercept)(do); err != nil {
			return err
		}
	}
	done := make(chan struct{})
	s.underWay.Go(func() {
		defer close(done)
		d, _ := s.Pass()
		time.Sleep(d)
		do()
	})
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// A simulation is three such servers, in the order in which waiters choose them, and three
// processes.
type simulation struct {
	servers   []*stallingServer
	providers []*redis.RedLock
	clients   []*goredis.Client // of all providers
	waiting   chan struct{}     // receives when an acquire has begun to wait
	lease     time.Duration     // of the providers that open returns; 0 for the default
}

func simulate(t *testing.T) *simulation {
	t.Helper()
	s := simulateServers(t, 3)
	for range 3 {
		s.providers = append(s.providers, s.open(t, 0, 1, 2))
	}
	return s
}

// simulateServers returns a simulation with n servers and no process.
func simulateServers(t *testing.T, n int) *simulation {
	s := &simulation{waiting: make(chan struct{}, 100)}
	for range n {
		server := &stallingServer{Server: simredis.New(time.Now)}
		t.Cleanup(server.underWay.Wait)
		s.servers = append(s.servers, server)
	}
	return s
}

// open returns a provider that uses the servers with these indexes.
func (s *simulation) open(t *testing.T, servers ...int) *redis.RedLock {
	t.Helper()
	var clients []goredis.UniversalClient
	for _, i := range servers {
		c := s.servers[i].Client(fmt.Sprint("simulated:", i+1), s.servers[i])
		t.Cleanup(func() { _ = c.Close() })
		clients, s.clients = append(clients, c), append(s.clients, c)
	}
	p, err := redis.NewRedLock(clients, &redis.Options{Observer: s, Lease: s.lease})
	require.NoError(t, err)
	t.Cleanup(func() { _ = p.Close() })
	require.NoError(t, p.Bootstrap(t.Context()))
	return p
}

func (s *simulation) Observe(_ context.Context, ev core.Event) {
	if ev.Type == core.EventWaiting {
		s.waiting <- struct{}{}
	}
}

// order starts eight waiters from all processes, one after the other, and returns the order
// in which they were served. It calls step before each arrival and before each release.
func (s *simulation) order(t *testing.T, object func(*redis.RedLock) core.Lock, step func()) (order []int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	h, err := object(s.providers[0]).Acquire(ctx)
	require.NoError(t, err)
	type result struct {
		waiter int
		h      core.Handle
		err    error
	}
	served := make(chan result, 8)
	for i := range cap(served) {
		step()
		go func() {
			h, err := object(s.providers[i%3]).Acquire(ctx)
			served <- result{i, h, err}
		}()
		<-s.waiting
		time.Sleep(20 * time.Millisecond)
	}
	for range cap(served) {
		step()
		require.NoError(t, h.Release(ctx))
		r := <-served
		require.NoError(t, r.err, "after the waiters %v", order)
		h, order = r.h, append(order, r.waiter)
	}
	require.NoError(t, h.Release(ctx))
	return order
}

var exclusive = map[string]func(*redis.RedLock) core.Lock{
	"lock":   func(p *redis.RedLock) core.Lock { return p.NewLock("a") },
	"writer": func(p *redis.RedLock) core.Lock { return core.Writer(p.NewRWLock("a")) },
	"permit": func(p *redis.RedLock) core.Lock { return p.NewSemaphore("a", 1) },
}

// With one of three servers down, nobody can win without the stalled server. So there is
// nothing to gain by leaving its queue, and the order is kept.
func TestSimulatedOrderSurvivesTheStallOfANeededServer(t *testing.T) {
	t.Parallel()
	for kind, object := range exclusive {
		for seed := range uint64(12) {
			t.Run(fmt.Sprint(kind, "/", seed), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					s, r := simulate(t), rand.New(rand.NewPCG(seed, 0))
					s.servers[seed%3].down.Store(true)
					order := s.order(t, object, func() {
						for _, server := range s.servers {
							if r.IntN(5) == 0 {
								server.stall(time.Duration(r.IntN(900)) * time.Millisecond)
							}
						}
						time.Sleep(time.Duration(r.IntN(300)) * time.Millisecond)
					})
					require.IsIncreasing(t, order)
				})
			})
		}
	}
}

// Waiters stay with an unresponsive server only while the other servers are not a majority.
func TestWaitersLeaveASilentServerOnceOthersAreAMajority(t *testing.T) {
	t.Parallel()
	for kind, object := range exclusive {
		t.Run(kind, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := simulate(t)
				h, err := object(s.providers[0]).Acquire(t.Context())
				require.NoError(t, err)
				time.Sleep(time.Second)
				s.servers[2].down.Store(true)
				got := acquireAsync(t, object(s.providers[1]))
				time.Sleep(time.Second)
				s.servers[0].stall(time.Hour)
				time.Sleep(time.Second)
				s.servers[2].down.Store(false)
				back := time.Now()
				require.NoError(t, h.Release(t.Context()))
				h = awaitHandle(t, got)
				require.Less(t, time.Since(back), 2*time.Second)
				require.NoError(t, h.Release(t.Context()))
			})
		})
	}
}

// The server on which waiters queue has missed the holder, and gives its vote to the first
// waiter. That waiter keeps the vote, so the others stay behind it.
func TestSimulatedOrderBehindAHolderThatTheQueueHasMissed(t *testing.T) {
	t.Parallel()
	for kind, object := range exclusive {
		t.Run(kind, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := simulate(t)
				s.servers[0].down.Store(true)
				require.IsIncreasing(t, s.order(t, object, func() {
					s.servers[0].down.Store(false)
					time.Sleep(2 * time.Second)
				}))
			})
		})
	}
}

// Within one process, a reader and a writer are served in their order of arrival, also if the
// servers stall and the waiters change queues.
func TestReadersAndWritersOfAProcessKeepTheirOrder(t *testing.T) {
	t.Parallel()
	for seed := range uint64(10) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, r, made := simulate(t), rand.New(rand.NewPCG(seed, 0)), new(atomic.Int32)
				rw := s.providers[0].NewRWLock("a")
				order := s.order(t, func(*redis.RedLock) core.Lock {
					if made.Add(1)%2 == 0 {
						return core.Reader(rw)
					}
					return core.Writer(rw)
				}, func() {
					s.servers[r.IntN(2)].stall(time.Duration(r.IntN(900)) * time.Millisecond)
					time.Sleep(time.Duration(r.IntN(600)) * time.Millisecond)
				})
				require.IsIncreasing(t, order)
			})
		})
	}
}

// Only the server with the queue knows of a waiting writer. A short stall of that server lets no
// reader pass, and a long one no reader of the writer's own process.
func TestATryDoesNotPassAWaitingWriter(t *testing.T) {
	t.Parallel()
	for reader, stall := range map[int]time.Duration{1: time.Second, 2: 250 * time.Millisecond} {
		t.Run(fmt.Sprint(stall), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := simulate(t)
				first, err := s.providers[0].NewRWLock("a").AcquireRead(t.Context())
				require.NoError(t, err)
				writer := acquireAsync(t, core.Writer(s.providers[1].NewRWLock("a")))
				<-s.waiting
				// A first request shows the provider how soon the servers reply.
				require.NoError(t, core.Do(t.Context(), s.providers[reader].NewLock("b"), func(context.Context) error { return nil }))
				time.Sleep(20 * time.Millisecond)

				s.servers[0].stall(stall)
				_, err = s.providers[reader].NewRWLock("a").TryAcquireRead(t.Context())
				require.ErrorIs(t, err, core.ErrNotAcquired)
				require.NoError(t, first.Release(t.Context()))
				require.NoError(t, awaitHandle(t, writer).Release(t.Context()))
			})
		})
	}
}

// The server with the queue is late with its vote, which the hold has not needed. The release waits for that
// server too, because its vote alone would make the next TryAcquire fail.
func TestAReleaseWaitsForALateVoteOfTheQueueServer(t *testing.T) {
	t.Parallel()
	for kind, object := range exclusive {
		t.Run(kind, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := simulate(t)
				nothing := func(context.Context) error { return nil }
				require.NoError(t, core.Do(t.Context(), s.providers[0].NewLock("b"), nothing))
				time.Sleep(20 * time.Millisecond)
				s.servers[0].stall(250 * time.Millisecond)
				for _, p := range s.providers[:2] {
					h, err := object(p).TryAcquire(t.Context())
					require.NoError(t, err)
					require.NoError(t, h.Release(t.Context()))
					time.Sleep(time.Until(time.Unix(0, s.servers[0].until.Load()).Add(time.Microsecond)))
				}
			})
		})
	}
}

// A reader waits longer for the server with the queue, but not until its own deadline.
func TestAReaderWithLittleTimeGetsAFreeLock(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := simulate(t)
		reader, nothing := core.Reader(s.providers[0].NewRWLock("a")), func(context.Context) error { return nil }
		require.NoError(t, core.Do(t.Context(), reader, nothing))
		time.Sleep(20 * time.Millisecond)
		s.servers[0].stall(time.Minute)
		ctx, cancel := context.WithTimeout(t.Context(), 250*time.Millisecond)
		defer cancel()
		h, err := reader.TryAcquire(ctx)
		require.NoError(t, err)
		require.NoError(t, h.Release(t.Context()))
	})
}
