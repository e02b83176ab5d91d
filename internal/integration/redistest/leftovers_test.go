//go:build unix

package redistest

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv/simredis"
	"github.com/distlock/distlock-go/redis"
)

// A simServer is a server in virtual time. It is also the network to that server, which counts subscriptions.
type simServer struct {
	*simredis.Server
	reliableNetwork
	t          *testing.T
	dials      atomic.Int32 // Only subscriptions have connections.
	dropsEvery atomic.Int32 // n: each nth reply is lost
	requests   atomic.Int32
}

func newSimServer(t *testing.T, policy string) *simServer {
	s := &simServer{Server: simredis.New(time.Now), t: t}
	s.Policy = policy
	return s
}

func (s *simServer) Dial() error {
	s.dials.Add(1)
	return nil
}

func (s *simServer) Carry(_ context.Context, do func()) error {
	do()
	if n := s.dropsEvery.Load(); n > 0 && s.requests.Add(1)%n == 0 {
		return io.EOF
	}
	return nil
}

func (s *simServer) client(addr string) *goredis.Client {
	client := s.Client(addr, s)
	s.t.Cleanup(func() { client.Close() })
	return client
}

func (s *simServer) provider(opts *redis.Options) *redis.Provider {
	p, err := redis.New(s.client("a:6379"), opts)
	require.NoError(s.t, err)
	s.t.Cleanup(func() { p.Close() })
	return p
}

func (s *simServer) number(command ...any) int64 {
	reply, err := s.Do(command...)
	require.NoError(s.t, err)
	return reply.(int64)
}

// tokens returns how many of the three objects with the name "a" have a stored token.
func (s *simServer) tokens() int64 {
	return s.number("EXISTS", "distlock:{a}:f", "distlock:{a}:rw:f", "distlock:{a}:sem:f")
}

func requireTokenShown(t *testing.T, p core.Provider, holds ...core.Handle) {
	t.Helper()
	objects, err := p.(core.Inspector).Inspect(t.Context(), "a")
	require.NoError(t, err)
	var shown, held []uint64
	for _, object := range objects {
		for _, holder := range object.Holders {
			shown = append(shown, holder.Token)
		}
	}
	for _, h := range holds {
		held = append(held, h.Token())
	}
	require.ElementsMatch(t, held, shown)
}

func TestSimulatedTokenLastsForItsHoldAndFifteenMinutes(t *testing.T) {
	for _, lease := range []time.Duration{time.Minute, 14 * time.Minute, 24 * time.Hour} {
		for _, way := range []string{"noeviction", "volatile-lru", "terms", "redlock"} {
			t.Run(fmt.Sprint(way, " ", lease), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					s, p := providerWithLease(t, way, lease)
					for _, quarters := range []int{0, 10} {
						var holds []core.Handle
						for _, l := range exclusiveObjects(p, "a") {
							holds = append(holds, acquire(t, core.WithTerms(l, core.Terms{Lease: lease})))
						}
						for range quarters {
							time.Sleep(max(lease, time.Hour) / 4)
							requireTokenShown(t, p, holds...)
						}
						for _, h := range holds {
							release(t, h)
						}
						time.Sleep(7 * time.Minute)
						require.EqualValues(t, 3, s.tokens())
						time.Sleep(8*time.Minute + time.Second)
						require.Zero(t, s.tokens())
					}
				})
			})
		}
	}
}

// providerWithLease returns a provider that allows the lease, and one of its servers.
func providerWithLease(t *testing.T, way string, lease time.Duration) (*simServer, core.Provider) {
	s := newSimServer(t, "noeviction")
	switch way {
	case "terms":
		return s, s.provider(nil)
	case "redlock":
		clients := []goredis.UniversalClient{s.client("a:6379"), newSimServer(t, s.Policy).client("b:6379"), newSimServer(t, s.Policy).client("c:6379")}
		p, err := redis.NewRedLock(clients, &redis.Options{Lease: lease})
		require.NoError(t, err)
		t.Cleanup(func() { p.Close() })
		require.NoError(t, p.Bootstrap(t.Context()))
		return s, p
	}
	s.Policy = way
	return s, s.provider(&redis.Options{Lease: lease})
}

// The scripts of a process with a short lease make these grants, and share the register with the long hold.
func TestTokenOfALongLeaseBesideShortOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSimServer(t, "noeviction")
		short := s.provider(nil)
		long := s.provider(&redis.Options{Lease: 24 * time.Hour})
		first := acquire(t, short.NewLock("a"))
		waiter := acquireAsync(t.Context(), long.NewLock("a"))
		time.Sleep(time.Second)
		release(t, first)
		holds := []core.Handle{granted(t, waiter), acquire(t, long.NewSemaphore("a", 2))}
		for _, d := range []time.Duration{0, time.Minute} {
			permit := acquire(t, short.NewSemaphore("a", 2))
			time.Sleep(d)
			release(t, permit)
			time.Sleep(time.Hour)
			requireTokenShown(t, short, holds...)
		}
		text, err := core.Export(t.Context(), holds[0])
		require.NoError(t, err)
		time.Sleep(23 * time.Hour)
		requireTokenShown(t, short, holds...)
		imported, err := core.Import(t.Context(), short.NewLock("a"), text)
		require.NoError(t, err)
		require.Greater(t, imported.Token(), holds[0].Token())
		require.Greater(t, s.number("PTTL", "distlock:{a}:import:f"), time.Hour.Milliseconds(), "beyond the exporter's lease")
	})
}

func TestExplicitRetentionIsAlsoTheLongestLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSimServer(t, "noeviction")
		require.NoError(t, core.HoldFor(t.Context(), s.provider(nil).NewLock("day"), 24*time.Hour))
		require.Equal(t, (24 * time.Hour).Milliseconds(), s.number("PTTL", "distlock:{day}:f"))
		require.ErrorContains(t, core.HoldFor(t.Context(), s.provider(nil).NewLock("b"), 48*time.Hour), "Options.TokenRetention")
		for _, retention := range []time.Duration{time.Minute, 48 * time.Hour} {
			p := s.provider(&redis.Options{TokenRetention: retention})
			release(t, acquire(t, p.NewLock("a")))
			require.Equal(t, retention.Milliseconds(), s.number("PTTL", "distlock:{a}:f"))
			require.ErrorIs(t, core.HoldFor(t.Context(), p.NewLock("b"), retention+time.Second), core.ErrInvalid)
			require.NoError(t, core.HoldFor(t.Context(), p.NewLock(retention.String()), retention))
		}
	})
}

// Under volatile-ttl, a token whose TTL runs down during a long hold would be evicted before the entries of a cache.
func TestLongHoldKeepsTheRetentionOfItsPolicy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSimServer(t, "volatile-ttl")
		for _, l := range exclusiveObjects(s.provider(&redis.Options{Lease: 5 * time.Minute}), "a") {
			acquire(t, l)
		}
		time.Sleep(3 * time.Hour)
		for _, key := range []string{"distlock:{a}:f", "distlock:{a}:rw:f", "distlock:{a}:sem:f"} {
			require.Greater(t, s.number("PTTL", key), (23 * time.Hour).Milliseconds(), key)
		}
	})
}

func TestRetentionDependsOnThePolicyUnlessItIsSet(t *testing.T) {
	for _, c := range []struct {
		policy    string
		set, want time.Duration
	}{
		{"volatile-lru", 0, 15 * time.Minute},
		{"volatile-ttl", 0, 24 * time.Hour},
		{"volatile-ttl", time.Minute, time.Minute},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newSimServer(t, c.policy)
			for _, l := range exclusiveObjects(s.provider(&redis.Options{TokenRetention: c.set}), "a") {
				release(t, acquire(t, l))
			}
			for _, key := range []string{"distlock:{a}:f", "distlock:{a}:rw:f", "distlock:{a}:sem:f"} {
				require.Equal(t, c.want.Milliseconds(), s.number("PTTL", key), "%s under %s", key, c.policy)
			}
		})
	}
}

// leftOfCooldowns returns how many of the guards of the names 0 to n-1 and of the index exist.
func (s *simServer) leftOfCooldowns(n int) int {
	command := []any{"EXISTS", "distlock:sweep:{exports}"}
	for i := range n {
		command = append(command, fmt.Sprintf("distlock:{%d}:g", i))
	}
	return int(s.number(command...))
}

// The simulated server has no SCAN, like a user with the rules of redis.ACL.
func TestSimulatedEndedCooldownsAreRemoved(t *testing.T) {
	const names = 900
	coolDown := func(t *testing.T, p core.Provider, d time.Duration) {
		for i := range names {
			require.NoError(t, core.HoldFor(t.Context(), p.NewLock(fmt.Sprint(i)), d))
			time.Sleep(10 * time.Millisecond)
		}
	}
	tests := map[string]func(t *testing.T, s *simServer){
		"as fast as they are made": func(t *testing.T, s *simServer) {
			coolDown(t, s.provider(nil), time.Second)
			require.InDelta(t, 105, s.leftOfCooldowns(names), 10)
		},
		"by an idle provider, and not early": func(t *testing.T, s *simServer) {
			coolDown(t, s.provider(nil), time.Hour)
			time.Sleep(59 * time.Minute)
			s.Evict(func(string) bool { return true })
			requireHeld(t, s.provider(nil).NewLock("0"))
			time.Sleep(time.Minute)
		},
		"by a later short-lived process": func(t *testing.T, s *simServer) {
			p := s.provider(nil)
			coolDown(t, p, time.Hour)
			require.NoError(t, p.Close())
			time.Sleep(2 * time.Hour)
			require.Equal(t, names+1, s.leftOfCooldowns(names))
			p = s.provider(nil)
			release(t, acquire(t, p.NewLock("other")))
			require.NoError(t, p.Close())
		},
		"after lost replies": func(t *testing.T, s *simServer) {
			p := s.provider(nil)
			coolDown(t, p, time.Minute)
			s.dropsEvery.Store(4)
			time.Sleep(2 * time.Minute)
			s.dropsEvery.Store(0)
			time.Sleep(2 * time.Minute)
			release(t, acquire(t, p.NewLock("other")))
		},
		"but not the guard of the next holder": func(t *testing.T, s *simServer) {
			p := s.provider(&redis.Options{Lease: time.Hour})
			require.NoError(t, core.HoldFor(t.Context(), p.NewLock("0"), 100*time.Millisecond))
			h := acquire(t, p.NewLock("0"))
			time.Sleep(5 * time.Minute)
			s.Evict(func(string) bool { return true })
			requireHeld(t, s.provider(nil).NewLock("0"))
			release(t, h)
			time.Sleep(2 * time.Minute)
			release(t, acquire(t, p.NewLock("other")))
		},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newSimServer(t, "volatile-lru")
				test(t, s)
				time.Sleep(3 * time.Second)
				require.Zero(t, s.leftOfCooldowns(names))
			})
		})
	}
}

// The guards of ended cooldowns may be what has filled the server.
func TestCooldownsAreRemovedFromAFullServer(t *testing.T) {
	t.Parallel()
	server := startEvicting(t, "volatile-lru")
	c := admin(t, server)
	ctx := testContext(t)
	require.NoError(t, c.Do(ctx, "acl", "setuser", "default", "-scan").Err())
	p := open(t, server.URL(), longLease())
	for i := range 10 {
		require.NoError(t, core.HoldFor(ctx, p.NewLock(fmt.Sprint(i)), 5*time.Second))
	}
	evictAll(t, c, func() {
		require.Eventually(t, func() bool { return len(c.Keys(ctx, "distlock:*{*").Val()) == 0 }, hangLimit, tick)
	})
}

func TestOnlyTheFirstSubscriptionIsGivenBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSimServer(t, "noeviction")
		p := s.provider(nil)
		h := acquire(t, p.NewLock("a"))
		holder, _ := s.Members("distlock:{a}")
		id, _, _ := strings.Cut(holder, "|")
		subscriptionsAfter := func(d time.Duration) any {
			synctest.Sleep(d)
			reply, err := s.Do("PUBSUB", "NUMSUB", "distlock:n:"+id)
			require.NoError(t, err)
			return reply.([]any)[1]
		}
		require.EqualValues(t, 1, subscriptionsAfter(10*time.Second))
		release(t, h)
		require.EqualValues(t, 0, subscriptionsAfter(time.Second))

		for range 5 {
			h = acquire(t, p.NewLock("a"))
			waiter := acquireAsync(t.Context(), p.NewLock("a"))
			time.Sleep(100 * time.Millisecond)
			released := time.Now()
			release(t, h)
			release(t, granted(t, waiter))
			require.Less(t, time.Since(released), 10*time.Millisecond, "a message wakes the waiter")
			require.EqualValues(t, 1, subscriptionsAfter(10*time.Second))
		}
		require.EqualValues(t, 2, s.dials.Load())
	})
}
