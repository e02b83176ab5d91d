//go:build unix

package redistest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
	"github.com/distlock/distlock-go/redis"
)

func TestOneRoundTripEach(t *testing.T) {
	t.Parallel()
	server := start(t, testenv.RedisConfig{})
	proxy := faultproxy.New(t, server.Addr())
	oneRoundTripEach(t, open(t, proxiedURL(t, server.URL(), proxy)+"?pool=4", noTimeouts()), proxy.Turns)
}

// noTimeouts is longLease for a provider that never retries, however long a reply takes on a
// busy machine. Direct calls are retried early, so a test that counts requests also uses a
// small pool, which turns them off. TestOneRoundTripEachByDefault counts direct calls, in virtual time.
func noTimeouts() *redis.Options {
	o := longLease()
	o.Timeout, o.ReleaseTimeout = time.Minute, time.Minute
	return o
}

// The same holds on a cluster, whichever master has the lock.
func TestOneRoundTripEachOnACluster(t *testing.T) {
	t.Parallel()
	cluster := testenv.NewRedisCluster(t, testenv.RedisClusterConfig{})
	proxies := make(map[string]*faultproxy.Proxy)
	for _, addr := range cluster.Addrs() {
		proxies[addr] = faultproxy.New(t, addr)
	}
	client := goredis.NewClusterClient(&goredis.ClusterOptions{
		Addrs: cluster.Addrs(),
		Dialer: func(ctx context.Context, network, addr string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, proxies[addr].Addr())
		},
		ClusterStateReloadInterval: time.Hour,
		PoolSize:                   4,
		ReadTimeout:                time.Minute,
	})
	t.Cleanup(func() { _ = client.Close() })
	p, err := redis.New(client, noTimeouts())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = p.Close() })
	turns := func() (n int) {
		for _, proxy := range proxies {
			n += proxy.Turns()
		}
		return n
	}
	const some = 20 // names, on all masters
	require.Eventually(t, func() bool {
		before := turns()
		for i := range some {
			release(t, acquire(t, p.NewLock(fmt.Sprint("known", i))))
		}
		return turns()-before == 2*some
	}, hangLimit, tick, "the masters are known, and nothing else goes on")
	oneRoundTripEach(t, p, turns)
}

// oneRoundTripEach counts the round trips of each kind of uncontended acquire and release.
func oneRoundTripEach(t *testing.T, p core.Provider, turns func() int) {
	t.Helper()
	objects := map[string]core.Lock{
		"lock": p.NewLock("a"), "reader": core.Reader(p.NewRWLock("a")),
		"writer": core.Writer(p.NewRWLock("b")), "permit": p.NewSemaphore("a", 3),
	}
	for _, l := range objects { // Loads the scripts and registers the owner.
		release(t, acquire(t, l))
	}
	// The provider also subscribes to messages, once. Occasional retries are fewer than one
	// request in forty.
	require.Eventually(t, func() bool {
		for _, l := range objects {
			for range 10 {
				before := turns()
				h := acquire(t, l)
				between := turns()
				release(t, h)
				if between-before != 1 || turns()-between != 1 {
					return false
				}
			}
		}
		return true
	}, hangLimit, tick, "forty acquires in a row, and their releases, take one round trip each")
}

// A lost reply costs the caller a retry. If all replies are lost, the caller gets an error,
// and nothing stays held.
func TestLostReplies(t *testing.T) {
	t.Parallel()
	server := start(t, testenv.RedisConfig{})
	c := admin(t, server)
	for _, action := range []faultproxy.Action{faultproxy.ForwardThenCut, faultproxy.Cut, faultproxy.Mute} {
		t.Run(fmt.Sprint("once ", action), func(t *testing.T) {
			t.Parallel()
			proxy := faultproxy.New(t, server.Addr())
			o := longLease()
			o.Timeout = 4 * time.Second // A lost reply is waited for during two fifths of the timeout.
			p := open(t, proxiedURL(t, server.URL(), proxy), o)
			name := fmt.Sprint("once", action)
			release(t, acquire(t, p.NewLock("warm")))
			proxy.SetHook(faultproxy.OnRequest(name, action))
			h, err := p.NewLock(name).TryAcquire(testContext(t))
			if err != nil {
				t.Fatalf("an acquire whose first reply is lost: %v", err)
			}
			proxy.SetHook(faultproxy.OnRequest(name, action))
			if err := h.Release(testContext(t)); err != nil {
				t.Errorf("a release whose first reply is lost: %v", err)
			}
			if who := holder(t, c, name); who != "" {
				t.Errorf("%s holds the lock", who)
			}
		})
		t.Run(fmt.Sprint("always ", action), func(t *testing.T) {
			t.Parallel()
			proxy := faultproxy.New(t, server.Addr())
			o := longLease()
			o.Timeout = time.Second
			p := open(t, proxiedURL(t, server.URL(), proxy), o)
			name := fmt.Sprint("lost", action)
			release(t, acquire(t, p.NewLock("warm")))
			proxy.SetHook(func(e faultproxy.Event) faultproxy.Action {
				if e.Direction == faultproxy.Up && bytes.Contains(e.Data, []byte(name)) {
					return action
				}
				return faultproxy.Forward
			})
			h, err := p.NewLock(name).TryAcquire(testContext(t))
			if err == nil {
				t.Fatalf("an acquire without a reply succeeded: %v", h)
			}
			requireReason(t, err, redis.Unreachable)
			proxy.SetHook(nil)
			require.Eventually(t, func() bool { return holder(t, c, name) == "" }, hangLimit, tick, "the lock is free")
		})
	}
}

// By default, the user's client retries failed commands. Our requests are retried only by
// the provider, once for each dead connection.
func TestDriverDoesNotResend(t *testing.T) {
	t.Parallel()
	server := start(t, testenv.RedisConfig{})
	proxy := faultproxy.New(t, server.Addr())
	client := goredis.NewClient(&goredis.Options{Addr: proxy.Addr()})
	t.Cleanup(func() { _ = client.Close() })
	p, err := redis.New(client, longLease())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = p.Close() })
	release(t, acquire(t, p.NewLock("once")))
	c := admin(t, server)
	proxy.SetHook(faultproxy.OnRequest("once", faultproxy.ForwardThenCut))
	before := commandCount(t, c, "evalsha")
	h := acquire(t, p.NewLock("once"))
	if n := commandCount(t, c, "evalsha") - before; n != 2 {
		t.Errorf("the server has seen %d scripts for one attempt and its repetition", n)
	}
	release(t, h)
}

// A wait ends when its context does, whatever the connection is doing.
func TestCancelWhileInFlight(t *testing.T) {
	t.Parallel()
	server := start(t, testenv.RedisConfig{})
	proxy := faultproxy.New(t, server.Addr())
	c := admin(t, server)
	p := open(t, proxiedURL(t, server.URL(), proxy), longLease())
	for _, l := range []core.Lock{p.NewLock("flight"), core.Writer(p.NewRWLock("flight"))} {
		release(t, acquire(t, l)) // Opens a connection and loads the scripts.
		proxy.Stall(faultproxy.Down)
		ctx, cancel := context.WithCancel(context.Background())
		w := acquireAsync(ctx, l)
		require.Eventually(t, func() bool {
			return c.Exists(ctx, "distlock:{flight}", "distlock:{flight}:rw").Val() == 1
		}, hangLimit, tick, "the request has arrived")
		cancel()
		o := <-w // The reply is still delayed.
		if !errors.Is(o.err, context.Canceled) {
			t.Errorf("Acquire returned %v", o.err)
		}
		proxy.Resume(faultproxy.Down)
		require.Eventually(t, func() bool {
			return c.Exists(context.Background(), "distlock:{flight}", "distlock:{flight}:rw").Val() == 0
		}, hangLimit, tick, "the lock of the cancelled attempt is free")
	}
}

// A request that is executed after its caller has given up, and even after the cancellation,
// acquires nothing: the server refuses it because of its age.
func TestALateRequestAcquiresNothing(t *testing.T) {
	t.Parallel()
	server := start(t, testenv.RedisConfig{})
	proxy := faultproxy.New(t, server.Addr())
	c := admin(t, server)
	o := longLease()
	o.Timeout = 300 * time.Millisecond
	o.Lease = 20 * time.Second // A late grant would stay for a long time.
	p := open(t, proxiedURL(t, server.URL(), proxy), o)
	release(t, acquire(t, p.NewLock("late")))
	token := c.Get(context.Background(), "distlock:{late}:f").Val()
	if err := server.Pause(); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
	defer cancel()
	if _, err := p.NewLock("late").TryAcquire(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("TryAcquire returned %v", err)
	}
	time.Sleep(time.Second) // The age of the request is what is tested.
	if err := server.Continue(); err != nil {
		t.Fatal(err)
	}
	for range 100 {
		if v := holder(t, c, "late"); v != "" {
			t.Fatalf("the lock is held by %s, for whom nobody waits", v)
		}
		if now := c.Get(context.Background(), "distlock:{late}:f").Val(); now != token || token == "" {
			t.Fatalf("the token was %s and is %s: the lock was held for a moment", token, now)
		}
		time.Sleep(2 * time.Millisecond)
	}
}

// commandCount returns how many times the server has executed a command.
func commandCount(t testing.TB, c *goredis.Client, command string) int {
	t.Helper()
	info, err := c.Info(context.Background(), "commandstats").Result()
	if err != nil {
		t.Fatal(err)
	}
	return infoNumber(info, "cmdstat_"+command+":calls=")
}

// An unresponsive server blocks a caller that cannot be cancelled only for as long as the
// options say, whatever the driver's timeouts are.
func TestASilentServerBlocksOnlyUntilTheTimeout(t *testing.T) {
	t.Parallel()
	server := start(t, testenv.RedisConfig{})
	for name, limits := range map[string]goredis.Options{
		"driver's defaults": {}, "deadlines": {ContextTimeoutEnabled: true}, "no limits": {ReadTimeout: -1, WriteTimeout: -1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			proxy := faultproxy.New(t, server.Addr())
			limits.Addr = proxy.Addr()
			client := goredis.NewClient(&limits)
			t.Cleanup(func() { _ = client.Close() })
			o := longLease()
			o.ReleaseTimeout, o.Timeout, o.Lease = 300*time.Millisecond, 2*time.Second, 30*time.Second
			p, err := redis.New(client, o)
			if err != nil {
				t.Fatal(err)
			}
			h, err := p.NewLock(name).Acquire(context.Background())
			if err != nil {
				t.Fatal(err)
			}
			proxy.Stall(faultproxy.Down)
			// Both return although no reply ever comes.
			if err := h.Release(context.Background()); !errors.Is(err, core.ErrUnavailable) {
				t.Errorf("Release returned %v", err)
			}
			if name == "deadlines" {
				if _, err := p.NewLock("other").TryAcquire(context.Background()); !errors.Is(err, core.ErrUnavailable) {
					t.Errorf("TryAcquire returned %v", err)
				}
			}
			proxy.Resume(faultproxy.Down)
			if err := p.Close(); err != nil {
				t.Error(err)
			}
		})
	}
}
