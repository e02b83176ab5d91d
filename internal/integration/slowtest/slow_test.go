//go:build unix

package slowtest

import (
	"bytes"
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/distlock/all"
	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
)

const (
	lease     = 15 * time.Second
	hangLimit = 3 * time.Minute // only a test that fails waits this long
)

// A client is a provider with a proxy for each server.
type client struct {
	core.Provider
	proxies []*faultproxy.Proxy
}

func connect(t *testing.T, d *backends.Deployment, parameters ...string) (c client) {
	t.Helper()
	var addrs []string
	for _, addr := range d.Addrs {
		proxy := faultproxy.New(t, addr)
		c.proxies = append(c.proxies, proxy)
		addrs = append(addrs, proxy.Addr())
	}
	at, err := d.Via(addrs)
	require.NoError(t, err)
	for _, parameter := range parameters {
		at.URL = backends.With(at.URL, parameter)
	}
	c.Provider, err = all.Open(t.Context(), at.URL)
	require.NoError(t, err)
	t.Cleanup(func() {
		c.delay(0)
		_ = c.Close()
	})
	return c
}

func (c client) delay(by time.Duration) {
	for _, p := range c.proxies {
		p.SetDelay(faultproxy.Down, by)
	}
}

func (c client) hold(t *testing.T, name string) core.Handle {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), hangLimit)
	defer cancel()
	h, err := c.NewLock(name).Acquire(ctx)
	require.NoError(t, err)
	return h
}

func requireKept(t *testing.T, lasts time.Duration, handles ...core.Handle) {
	t.Helper()
	time.Sleep(lasts)
	for _, h := range handles {
		require.NoError(t, h.Err())
	}
}

// onEach runs a test on several backends at once, whatever -parallel says, because these tests mostly sleep.
func onEach(t *testing.T, names []string, test func(t *testing.T, name string, d *backends.Deployment)) {
	t.Parallel()
	var tests sync.WaitGroup
	for _, name := range names {
		tests.Go(func() {
			t.Run(name, func(t *testing.T) { test(t, name, backends.Named(name).New(t, backends.Config{})) })
		})
	}
	tests.Wait()
}

func TestHoldOutlastsDroppedConnections(t *testing.T) {
	onEach(t, []string{"redis", "table", "etcd"}, testDroppedConnections)
}

func TestNightlyHoldOutlastsDroppedConnections(t *testing.T) {
	locktest.Nightly(t)
	onEach(t, []string{"redlock", "mysql", "kubernetes", "mongodb"}, testDroppedConnections)
}

func testDroppedConnections(t *testing.T, name string, d *backends.Deployment) {
	clients := []client{connect(t, d)}
	if smallPool := map[string]string{"redis": "pool=1", "table": "max_conns=2"}[name]; smallPool != "" {
		clients = append(clients, connect(t, d, smallPool))
	}
	var handles []core.Handle
	for i, c := range clients {
		handles = append(handles, c.hold(t, fmt.Sprint("a", i)), c.hold(t, fmt.Sprint("b", i)))
		for _, p := range c.proxies {
			p.Silence()
		}
	}
	requireKept(t, backends.Named(name).Lease, handles...)
}

// The acquires take the one connection that the renewals would have used.
func TestNightlyHoldsAndAcquiresGoOnWhileRepliesAreLate(t *testing.T) {
	locktest.Nightly(t)
	onEach(t, []string{"redis", "redlock", "postgres", "etcd", "table", "mysql", "kubernetes", "mongodb"}, func(t *testing.T, name string, d *backends.Deployment) {
		c := connect(t, d)
		handles := []core.Handle{c.hold(t, "a"), c.hold(t, "b")}
		switch name {
		case "postgres":
			c.delay(6 * time.Second)
		case "mysql":
			c.delay(lease / 7)
		default:
			c.delay(lease / 5)
		}
		for began := time.Now(); time.Since(began) < 3*lease; {
			_ = c.hold(t, fmt.Sprint("free-", time.Now().UnixNano())).Release(t.Context()) // A release that times out is retried.
		}
		requireKept(t, 0, handles...)
	})
}

// Several holds are renewed together, which takes more round trips. The provider checks its address meanwhile.
func TestNightlyEightHoldsLastWhileRepliesAreLate(t *testing.T) {
	locktest.Nightly(t)
	onEach(t, []string{"table", "mysql", "kubernetes", "mongodb"}, func(t *testing.T, _ string, d *backends.Deployment) {
		c := connect(t, d)
		var handles []core.Handle
		for i := range 8 {
			handles = append(handles, c.hold(t, fmt.Sprint(i)))
		}
		c.delay(2 * time.Second)
		requireKept(t, 4*lease, handles...)
	})
}

// A login takes several round trips, and so longer than a request may.
func TestNightlyAcquireLogsInWhileRepliesAreLate(t *testing.T) {
	locktest.Nightly(t)
	onEach(t, []string{"redis", "redlock", "postgres", "etcd", "table", "mysql", "kubernetes", "mongodb"}, func(t *testing.T, _ string, d *backends.Deployment) {
		c := connect(t, d)
		c.delay(2 * time.Second)
		for _, p := range c.proxies {
			p.Cut()
		}
		requireKept(t, lease, c.hold(t, "a"))
	})
}

func TestNightlyLongerLeaseBearsMore(t *testing.T) {
	locktest.Nightly(t)
	onEach(t, []string{"redis", "redlock", "etcd", "table", "mysql", "kubernetes", "mongodb"}, func(t *testing.T, _ string, d *backends.Deployment) {
		c := connect(t, d, "lease=1m")
		h := c.hold(t, "a")
		c.delay(time.Minute / 7)
		requireKept(t, time.Minute, h)
		requireKept(t, 0, h, c.hold(t, "b"))
	})
}

// The reply comes only after the provider has given up hope and dialled again.
func TestRedisUsesAReplyThatComesAfterTheRetry(t *testing.T) {
	onEach(t, []string{"redis"}, func(t *testing.T, _ string, d *backends.Deployment) {
		c := connect(t, d, "timeout=20s")
		require.NoError(t, c.hold(t, "a").Release(t.Context()))
		proxy := c.proxies[0]
		retried := make(chan struct{})
		var once sync.Once
		known := proxy.Stats().Connections
		proxy.SetHook(func(e faultproxy.Event) faultproxy.Action {
			if e.Conn > known {
				once.Do(func() { close(retried) })
				return faultproxy.Mute
			}
			if e.Direction == faultproxy.Down {
				select {
				case <-retried:
				case <-e.Closed:
				}
			}
			return faultproxy.Forward
		})
		h, err := c.NewLock("a").TryAcquire(t.Context())
		require.NoError(t, err)
		proxy.SetHook(nil)
		require.NoError(t, h.Release(t.Context()))
	})
}

// The work begins as soon as the wait ends, and makes the first renewal later than the option claim allows.
func TestRedisWaiterThatBecomesBusyKeepsItsLock(t *testing.T) {
	onEach(t, []string{"redis"}, func(t *testing.T, _ string, d *backends.Deployment) {
		first := connect(t, d).hold(t, "a")
		c := connect(t, d)
		var holder sync.WaitGroup
		defer holder.Wait()
		holder.Go(func() {
			time.Sleep(2 * time.Second)
			_ = first.Release(t.Context())
		})
		h := c.hold(t, "a")
		c.delay(4 * time.Second)
		requireKept(t, 4*time.Second, h)
	})
}

// A long server_timeout keeps a silent session for long, and no call waits for its end.
func TestPostgresCallsLeaveADroppedConnection(t *testing.T) {
	onEach(t, []string{"postgres"}, func(t *testing.T, _ string, d *backends.Deployment) {
		c := connect(t, d, "server_timeout=5m")
		released := c.hold(t, "a")
		kept := c.hold(t, "b")
		c.proxies[0].Silence()
		defer c.proxies[0].Close()
		_, err := c.NewLock("c").TryAcquire(context.Background())
		require.NoError(t, err)
		require.ErrorIs(t, released.Release(context.Background()), core.ErrLost)
		require.NoError(t, kept.Err())
	})
}

// No new connection works either. The session outlasts the calls.
func TestPostgresCallsEndInAnOutage(t *testing.T) {
	onEach(t, []string{"postgres"}, func(t *testing.T, _ string, d *backends.Deployment) {
		c := connect(t, d, "server_timeout=5m", "connect_timeout=5")
		released := c.hold(t, "a")
		kept := c.hold(t, "b")
		c.proxies[0].BlackHole()
		defer c.proxies[0].Close()
		_, err := c.NewLock("c").TryAcquire(context.Background())
		require.ErrorIs(t, err, core.ErrUnavailable)
		require.NotErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorIs(t, released.Release(context.Background()), core.ErrUnavailable)
		require.NoError(t, kept.Err())
	})
}

// Slow replies make a provider patient, and leave it many idle connections. These are then dropped.
func TestRedisHoldOutlastsDroppedConnectionsOfASlowServer(t *testing.T) {
	onEach(t, []string{"redis"}, func(t *testing.T, _ string, d *backends.Deployment) {
		c := connect(t, d)
		c.delay(1100 * time.Millisecond)
		var callers sync.WaitGroup
		for i := range 8 {
			callers.Go(func() { _, _ = c.NewLock(fmt.Sprint(i)).TryAcquire(t.Context()) })
			time.Sleep(100 * time.Millisecond)
		}
		callers.Wait()
		h := c.hold(t, "a")
		c.proxies[0].Silence()
		c.delay(0)
		requireKept(t, lease, h)
	})
}

// The first reply comes while the retry is on its way. If the provider used that reply, the retry could take the
// lock again after the release, when the process has ended.
func TestRedisLeavesNoRetryBehind(t *testing.T) {
	onEach(t, []string{"redis"}, func(t *testing.T, _ string, d *backends.Deployment) {
		c := connect(t, d, "timeout=20s")
		require.NoError(t, c.hold(t, "retried").Release(t.Context()))
		written := make(chan struct{})
		arrived := make(chan struct{})
		var acquires atomic.Int64
		var firstConn atomic.Int64
		c.proxies[0].SetHook(func(e faultproxy.Event) faultproxy.Action {
			if e.Direction == faultproxy.Down && int64(e.Conn) == firstConn.Load() {
				select {
				case <-written:
				case <-e.Closed:
				}
			}
			if e.Direction == faultproxy.Up && bytes.Contains(e.Data, []byte("retried")) {
				switch acquires.Add(1) {
				case 1:
					firstConn.Store(int64(e.Conn))
				case 2:
					close(written)
					time.Sleep(time.Second)
					time.AfterFunc(time.Second, func() { close(arrived) })
				}
			}
			return faultproxy.Forward
		})
		require.NoError(t, c.hold(t, "retried").Release(t.Context()))
		require.NoError(t, c.Close())
		<-arrived
		_, err := connect(t, d).NewLock("retried").TryAcquire(t.Context())
		require.NoError(t, err)
	})
}
