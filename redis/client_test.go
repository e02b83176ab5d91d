package redis_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/auth"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/redis"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// keyPrefix is what a prefixHook adds to every key.
const keyPrefix = "app:"

// A prefixHook changes the keys of commands in place, as hooks for tenants do.
type prefixHook struct{}

func (prefixHook) rewrite(cmd goredis.Cmder) {
	var keys []any
	switch args := cmd.Args(); cmd.Name() {
	case "get", "set":
		keys = args[1:2]
	case "del":
		keys = args[1:]
	case "eval", "evalsha":
		keys = args[3 : 3+args[2].(int)]
	}
	for i, key := range keys {
		keys[i] = keyPrefix + key.(string)
	}
}

func (prefixHook) DialHook(next goredis.DialHook) goredis.DialHook { return next }

func (h prefixHook) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook {
	return func(ctx context.Context, cmd goredis.Cmder) error {
		h.rewrite(cmd)
		return next(ctx, cmd)
	}
}

func (h prefixHook) ProcessPipelineHook(next goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []goredis.Cmder) error {
		for _, cmd := range cmds {
			h.rewrite(cmd)
		}
		return next(ctx, cmds)
	}
}

// streamedLogin is a login that could change at any time, as that of Microsoft Entra ID does.
type streamedLogin struct{ user, password string }

func (l streamedLogin) Subscribe(auth.CredentialsListener) (auth.Credentials, auth.UnsubscribeFunc, error) {
	return auth.NewBasicCredentials(l.user, l.password), func() error { return nil }, nil
}

// A countingLimiter counts requests and their results, and refuses requests while it is
// open.
type countingLimiter struct {
	open               atomic.Bool
	requests, failures atomic.Int64
}

var errLimiterOpen = errors.New("the circuit breaker is open")

func (l *countingLimiter) Allow() error {
	if l.requests.Add(1); l.open.Load() {
		return errLimiterOpen
	}
	return nil
}

func (l *countingLimiter) ReportResult(err error) {
	if _, replied := errors.AsType[goredis.Error](err); err != nil && !replied {
		l.failures.Add(1)
	}
}

// connectConfigured returns a client for what a variable names, with a prefixHook and with the
// options that change how the driver sends commands. Its connections are replaced often.
func connectConfigured(variable, value string, by *network) (goredis.UniversalClient, error) {
	o := goredis.UniversalOptions{
		Addrs: strings.Split(value, ","), Dialer: by.dial, ClientName: "application", StreamingCredentialsProvider: streamedLogin{},
		OnConnect:  func(ctx context.Context, c *goredis.Conn) error { return c.Ping(ctx).Err() },
		MaxRetries: 10, PoolFIFO: true, MaxIdleConns: 4, MaxActiveConns: 64, ConnMaxLifetime: time.Second, ReadBufferSize: 1024,
	}
	var c goredis.UniversalClient
	switch variable {
	case clusterVar:
		o.Protocol, o.RouteRandomly = 2, true
		cluster := o.Cluster()
		cluster.NewClient = func(node *goredis.Options) *goredis.Client {
			node.Limiter = new(countingLimiter)
			return goredis.NewClient(node)
		}
		c = goredis.NewClusterClient(cluster)
	case sentinelVar:
		name, addrs, _ := strings.Cut(value, "@")
		o.MasterName, o.Addrs, o.ContextTimeoutEnabled = name, strings.Split(addrs, ","), true
		o.StreamingCredentialsProvider, o.CredentialsProvider = nil, func() (string, string) { return "", "" }
		c = goredis.NewFailoverClient(o.Failover())
	default:
		url, err := goredis.ParseURL(value)
		if err != nil {
			return nil, err
		}
		o.Addrs, o.DB, o.StreamingCredentialsProvider = []string{url.Addr}, url.DB, streamedLogin{url.Username, url.Password}
		single := o.Simple()
		single.Limiter = new(countingLimiter)
		c = goredis.NewClient(single)
	}
	c.AddHook(prefixHook{})
	return c, nil
}

func configuredClient(t testing.TB, variable, value string, by *network) goredis.UniversalClient {
	t.Helper()
	c, err := connectConfigured(variable, value, by)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// Every command passes the hook of the user's client exactly once: alone or in a merged call, on a
// new or a busy provider, and when it is retried. So all keys have the prefix once.
func TestEveryCommandPassesTheHooksOnce(t *testing.T) {
	t.Parallel()
	for _, variable := range []string{serverVar, sentinelVar, clusterVar, nodesVar} {
		t.Run(variable, func(t *testing.T) {
			t.Parallel()
			opts := &redis.Options{Namespace: fmt.Sprint("hooked", os.Getpid(), "-", time.Now().UnixNano()), Lease: time.Minute}
			var p interface {
				core.Provider
				core.Inspector
				core.Breaker
			}
			var clients []goredis.UniversalClient
			var err error
			if variable == nodesVar {
				for _, addr := range redlockServers(t, 3, 0) {
					clients = append(clients, configuredClient(t, serverVar, "redis://"+addr, new(network)))
				}
				var l *redis.RedLock
				if l, err = redis.NewRedLock(clients, opts); err == nil {
					p, err = l, l.Bootstrap(t.Context())
				}
			} else {
				clients = append(clients, configuredClient(t, variable, requireEnv(t, variable), new(network)))
				p, err = redis.New(clients[0], opts)
			}
			if err != nil {
				t.Fatal(err)
			}
			defer p.Close()
			for _, callers := range []int{16, 1} { // The first calls find no script on the server.
				var all sync.WaitGroup
				for i := range callers {
					all.Go(func() {
						for range 64 / callers {
							if err := core.Do(t.Context(), p.NewLock(fmt.Sprint(i)), func(context.Context) error { return nil }); err != nil {
								t.Error(err)
							}
						}
					})
				}
				all.Wait()
			}
			held, err := p.NewLock("held").Acquire(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			defer runtime.KeepAlive(held)
			if list, err := p.List(t.Context(), "held"); err != nil || len(list) != 1 {
				t.Errorf("List returned %v, %v; want the lock that is held", list, err)
			}
			if n, err := p.Break(t.Context(), core.KindLock, "held"); err != nil || n != 1 {
				t.Errorf("Break returned %d, %v; want 1", n, err)
			}
			for _, c := range clients {
				forEachServer(t, c, func(ctx context.Context, c goredis.Cmdable) {
					for _, key := range c.Keys(ctx, "*"+opts.Namespace+":*").Val() {
						if c.Unlink(ctx, key); !strings.HasPrefix(key, keyPrefix+opts.Namespace) {
							t.Errorf("the key %q does not have the prefix once", key)
						}
					}
				})
			}
		})
	}
}

// The driver would panic in a goroutine of the provider.
func TestAFailoverClientWithStreamingCredentialsIsRefused(t *testing.T) {
	client := goredis.NewFailoverClient(&goredis.FailoverOptions{
		MasterName: "m", SentinelAddrs: []string{locktest.Refusing(t)}, StreamingCredentialsProvider: streamedLogin{},
	})
	defer client.Close()
	if _, err := redis.New(client, nil); !errors.Is(err, core.ErrInvalid) || !strings.Contains(err.Error(), "StreamingCredentialsProvider") {
		t.Errorf("New returned %v", err)
	}
}

// The client of NewFailoverClusterClient has the type of a cluster client, and the risk of a
// failover client.
func TestCheckRecognizesAFailoverClusterClient(t *testing.T) {
	t.Parallel()
	name, addrs, _ := strings.Cut(requireEnv(t, sentinelVar), "@")
	sentinel := goredis.NewSentinelClient(&goredis.Options{Addr: strings.Split(addrs, ",")[0]})
	defer sentinel.Close()
	// NewFailoverClusterClient does the same, but leaks its connections to the sentinels.
	client := goredis.NewClusterClient(&goredis.ClusterOptions{ClusterSlots: func(ctx context.Context) ([]goredis.ClusterSlot, error) {
		master, err := sentinel.GetMasterAddrByName(ctx, name).Result()
		return []goredis.ClusterSlot{{End: 16383, Nodes: []goredis.ClusterNode{{Addr: strings.Join(master, ":")}}}}, err
	}})
	defer client.Close()
	p, err := redis.New(client, &redis.Options{Timeout: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	r, err := p.Check(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if all := fmt.Sprint(r.Warnings); r.Facts["mode"] != "sentinel" || !strings.Contains(all, "one sentinel") || strings.Contains(all, "cluster-node-timeout") {
		t.Errorf("Check returned %+v", r)
	}
}

// A breakableConn fails the first write after broken is set.
type breakableConn struct {
	net.Conn
	broken *atomic.Bool
}

func (c breakableConn) Write(b []byte) (int, error) {
	if c.broken.Swap(false) {
		return 0, io.EOF
	}
	return c.Conn.Write(b)
}

// One broken connection is one failure for the user's limiter, and costs no other connection. A
// request that the limiter refuses is not retried.
func TestTheUsersLimiterAndConnections(t *testing.T) {
	t.Parallel()
	o, err := goredis.ParseURL(requireEnv(t, serverVar))
	if err != nil {
		t.Fatal(err)
	}
	const idle = 8
	var broken atomic.Bool
	var limiter countingLimiter
	o.Limiter = &limiter
	o.PoolSize = idle
	o.ReadTimeout = time.Minute
	o.PipelinePoolSize = wire.NoPipelinePool
	o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := new(net.Dialer).DialContext(ctx, network, addr)
		return breakableConn{c, &broken}, err
	}
	client := goredis.NewClient(o)
	defer client.Close()
	conns := make([]*goredis.Conn, idle)
	for i := range conns {
		conns[i] = client.Conn()
		conns[i].Ping(t.Context())
	}
	for _, c := range conns {
		_ = c.Close()
	}
	p, err := redis.New(client, &redis.Options{Namespace: "limited", Timeout: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	broken.Store(true)
	if _, err := p.Inspect(t.Context(), "a"); err != nil {
		t.Error(err)
	}
	if failures, left := limiter.failures.Load(), client.PoolStats().TotalConns; failures != 1 || left != idle-1 {
		t.Errorf("the limiter counts %d failures, and %d of %d connections are left", failures, left, idle)
	}
	limiter.open.Store(true)
	before := limiter.requests.Load()
	if _, err := p.Inspect(t.Context(), "a"); !errors.Is(err, errLimiterOpen) || limiter.requests.Load() != before+1 {
		t.Errorf("the open limiter was asked %d times: %v", limiter.requests.Load()-before, err)
	}
}
