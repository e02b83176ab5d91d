package redis_test

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/redis"
)

const nodesVar = "DISTLOCK_TEST_REDIS_NODES"

// deadAddress returns the address of a server that is down. A 0 before its port sorts it
// first, so it is the server on which waiters would queue.
func deadAddress(t testing.TB) string { return strings.Replace(locktest.Refusing(t), ":", ":0", 1) }

func TestRedLockConformance(t *testing.T) {
	runInParallel(t)
	runOnRedLock(t, 3, 0, true)
}

func TestNightlyRedLockConformance(t *testing.T) {
	locktest.Nightly(t)
	for _, servers := range []struct {
		up, down int
		brief    bool
	}{{3, 0, false}, {2, 1, true}, {5, 0, true}, {3, 2, true}, {1, 0, true}} {
		t.Run(fmt.Sprintf("%d-up-%d-down", servers.up, servers.down), func(t *testing.T) {
			runOnRedLock(t, servers.up, servers.down, servers.brief)
		})
	}
}

// redlockServers returns the servers that are up, and then those that are not.
func redlockServers(t testing.TB, up, down int) []string {
	t.Helper()
	all := strings.Split(requireEnv(t, nodesVar), ",")
	if len(all) < up {
		t.Fatalf("%s names %d servers; %d are needed", nodesVar, len(all), up)
	}
	servers := all[:up:up]
	for range down {
		servers = append(servers, deadAddress(t))
	}
	return servers
}

func openRedLock(t testing.TB, servers []string, opts redis.Options) *redis.RedLock {
	t.Helper()
	p, err := redis.OpenRedLock(servers, &opts)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func bootstrap(t testing.TB, servers []string, opts redis.Options) {
	p := openRedLock(t, servers, opts)
	defer p.Close()
	if err := p.Bootstrap(context.Background()); err != nil {
		t.Fatal(err)
	}
}

// runOnRedLock runs the suite on a URL that has the default of every option but the namespace.
func runOnRedLock(t *testing.T, up, down int, brief bool) {
	servers, namespace := redlockServers(t, up, down), newNamespace()
	bootstrap(t, servers[:up], redis.Options{Namespace: namespace})
	var clients []*goredis.Client
	for _, server := range servers[:up] {
		c := goredis.NewClient(&goredis.Options{Addr: server})
		defer c.Close()
		defer deleteKeys(t, c, namespace)
		clients = append(clients, c)
	}
	h := features()
	h.Process = "redis://" + strings.Join(servers, ",") + "/?mode=redlock&namespace=" + namespace
	h.Open, h.Brief = opener(h.Process), brief
	h.Lose = func(t testing.TB, _ core.Provider, kind core.Kind, name string) {
		// On all servers at once: a vote that is missing on a minority is soon restored.
		var all sync.WaitGroup
		for _, c := range clients {
			all.Go(func() { deleteHolds(t, c, namespace, kind, name) })
		}
		all.Wait()
	}
	h.Check = func(t testing.TB) {
		for _, c := range clients {
			checkNoLeftoverRedLockKeys(t, c, namespace)
		}
	}
	locktest.Run(t, h)
}

// checkNoLeftoverRedLockKeys is checkNoLeftoverKeys for a server that keeps a guard. A
// process that has ended without Close may leave votes on a minority of the servers, which missed its
// last release or granted later than the others. Those votes end with their leases.
func checkNoLeftoverRedLockKeys(t testing.TB, c goredis.UniversalClient, prefix string) {
	leases := time.Now()
	dead := strings.Contains(t.Name(), "/Processes/") || strings.HasSuffix(t.Name(), "/value-of-a-killed-process")
	if dead {
		leases = leases.Add(defaultLease + 2*time.Second)
	}
	forEachServer(t, c, func(ctx context.Context, c goredis.Cmdable) {
		for key, ttl := range keyTTLs(ctx, t, c, prefix) {
			switch {
			case key == prefix+":guard":
			case ttl > 0 && (strings.HasSuffix(key, ":f") || strings.HasSuffix(key, ":word") || strings.HasPrefix(key, prefix+":i:")):
			default:
				for ttl > 0 && time.Now().Before(leases) && !(dead && expired(ctx, c, key)) {
					time.Sleep(10 * time.Millisecond)
					ttl = c.PTTL(ctx, key).Val()
				}
				if c.Exists(ctx, key).Val() == 0 || dead && expired(ctx, c, key) {
					continue
				}
				t.Errorf("the key %q is left, with a TTL of %v", key, ttl)
			}
		}
	})
}

// expired reports whether the leases of all members of a set of holders have expired. The
// set outlives them by up to four lease durations.
func expired(ctx context.Context, c goredis.Cmdable, key string) bool {
	if strings.HasSuffix(key, ":q") {
		return false
	}
	now, err := c.Time(ctx).Result()
	if err != nil {
		return false
	}
	n, err := c.ZCount(ctx, key, "("+strconv.FormatInt(now.UnixMilli(), 10), "+inf").Result()
	return err == nil && n == 0
}
