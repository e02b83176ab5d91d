package redis_test

import (
	"context"
	"crypto/rand"
	"flag"
	"net/url"
	"os"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/redis"
)

// defaultLease is the lease of a provider whose options name none.
const defaultLease = 15 * time.Second

// TestMain fails if goroutines or descriptors are left in the end. It also serves as the second
// process of the suite, which gets a URL, or the variable and the namespace of a configured client.
func TestMain(m *testing.M) {
	logging.Disable() // The driver's logs of failed dials would hide a test failure.
	locktest.Main(locktest.Tidy(m), func(process string, o core.Observer) (core.Provider, error) {
		variable, namespace, configured := strings.Cut(process, " ")
		if !configured {
			return openURL(process, o)
		}
		c, err := connectConfigured(variable, os.Getenv(variable), new(network))
		if err != nil {
			return nil, err
		}
		return redis.New(c, &redis.Options{Namespace: namespace, Observer: o})
	})
}

// openURL opens a provider as distlock.Open does.
func openURL(url string, o core.Observer) (core.Provider, error) {
	return lockurl.Open(context.Background(), url, lockurl.Options{Observer: o}, redis.Scheme())
}

func TestConformance(t *testing.T)         { runInParallel(t); runByURL(t, serverVar, true) }
func TestConformanceSentinel(t *testing.T) { runInParallel(t); runByURL(t, sentinelVar, true) }

// TestConformanceCluster runs alone. A suite starts over 40 processes at once, and each must discover the cluster
// within the default timeout. On a busy machine, another suite's processes leave too little CPU for that.
func TestConformanceCluster(t *testing.T) { runByURL(t, clusterVar, true) }

func TestNightlyConformance(t *testing.T) {
	locktest.Nightly(t)
	t.Run("every-case", func(t *testing.T) { runByURL(t, serverVar, false) })
	t.Run("client", func(t *testing.T) { runOnClient(t, serverVar) })
	t.Run("cluster-client", func(t *testing.T) { runOnClient(t, clusterVar) })
	t.Run("sentinel-client", func(t *testing.T) { runOnClient(t, sentinelVar) })
}

// runInParallel lets a suite run in parallel with others. Their parts run in separate processes,
// unless -run names cases: those run in this process, one after the other.
func runInParallel(t *testing.T) {
	if !strings.Contains(flag.Lookup("test.run").Value.String(), "/") {
		t.Parallel()
	}
}

// runByURL runs the suite on a URL that has the default of every option but the namespace.
func runByURL(t *testing.T, variable string, brief bool) {
	value, namespace := requireEnv(t, variable), newNamespace()
	h := harness(t, client(t, variable), "", namespace)
	switch variable {
	case clusterVar:
		h.Process = "redis://" + value + "/?mode=cluster&namespace=" + namespace
	case sentinelVar:
		master, sentinels, _ := strings.Cut(value, "@")
		h.Process = "redis+sentinel://" + sentinels + "/?master=" + master + "&namespace=" + namespace
	default: // The servers of the others announce their own addresses, so a relay cannot cut them off.
		u, err := url.Parse(value)
		if err != nil {
			t.Fatal(err)
		}
		way := new(network)
		query := u.Query()
		query.Set("namespace", namespace)
		u.Host, u.RawQuery = way.relay(t, u.Host), query.Encode()
		h.Process, h.Outage = u.String(), func(testing.TB) func() { return way.fail() }
	}
	h.Open, h.Brief = opener(h.Process), brief
	locktest.Run(t, h)
}

// opener returns a Harness.Open for a URL.
func opener(url string) func(testing.TB, core.Observer) core.Provider {
	return func(t testing.TB, o core.Observer) core.Provider {
		p, err := openURL(url, o)
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
}

// runOnClient runs the suite on a client with a hook that prefixes keys, a limiter, streaming
// credentials and other options; see connectConfigured.
func runOnClient(t *testing.T, variable string) {
	way, namespace := new(network), newNamespace()
	c := configuredClient(t, variable, requireEnv(t, variable), way)
	h := harness(t, c, keyPrefix, namespace)
	h.Process = variable + " " + namespace
	h.Open = func(t testing.TB, o core.Observer) core.Provider {
		p, err := redis.New(c, &redis.Options{Namespace: namespace, Observer: o})
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	h.Outage = func(testing.TB) func() {
		end := way.fail()
		return func() {
			end()
			// After many failed dials the driver returns the last error for up to a second.
			forEachServer(t, c, func(ctx context.Context, c goredis.Cmdable) {
				for c.Ping(ctx).Err() != nil {
					time.Sleep(10 * time.Millisecond)
				}
			})
		}
	}
	locktest.Run(t, h)
}

func newNamespace() string { return "conform" + rand.Text() }

// harness returns what all suites on one deployment have in common. c is a client of that
// deployment, and hookPrefix is what the hooks of c put before each key.
func harness(t *testing.T, c goredis.UniversalClient, hookPrefix, namespace string) locktest.Harness {
	t.Cleanup(func() { deleteKeys(t, c, hookPrefix+namespace) })
	h := features()
	h.Lose = func(t testing.TB, _ core.Provider, kind core.Kind, name string) {
		deleteHolds(t, c, namespace, kind, name)
	}
	h.Check = func(t testing.TB) { checkNoLeftoverKeys(t, c, hookPrefix+namespace) }
	return h
}

// features returns what the suite may expect of a Provider and of a RedLock.
func features() locktest.Harness {
	return locktest.Harness{
		Tokens: true, Words: true, Fair: true, Raised: true, Lease: defaultLease, Renewed: true,
		Parallel: 4, Waiting: 40,
		Foreign: func(stack string) bool {
			return strings.Contains(stack, "go-redis") || strings.Contains(stack, "(*network).")
		},
	}
}

// deleteHolds deletes the keys that have the holders of an object.
func deleteHolds(t testing.TB, c goredis.Cmdable, namespace string, kind core.Kind, name string) {
	base := namespace + ":{" + name + "}"
	key := base + map[core.Kind]string{core.KindLock: "", core.KindRWLock: ":rw", core.KindSemaphore: ":sem"}[kind]
	if err := c.Del(context.Background(), key, base+":gate").Err(); err != nil {
		t.Errorf("DEL %q: %v", key, err)
	}
}

func deleteKeys(t testing.TB, c goredis.UniversalClient, prefix string) {
	forEachServer(t, c, func(ctx context.Context, c goredis.Cmdable) {
		for _, key := range c.Keys(ctx, prefix+":*").Val() {
			c.Unlink(ctx, key)
		}
	})
}

// checkNoLeftoverKeys fails the test if closed providers have left anything but fencing
// tokens and values, or killed providers anything but their owner records. All of these
// expire.
func checkNoLeftoverKeys(t testing.TB, c goredis.UniversalClient, prefix string) {
	forEachServer(t, c, func(ctx context.Context, c goredis.Cmdable) {
		for key, ttl := range keyTTLs(ctx, t, c, prefix) {
			if !strings.HasSuffix(key, ":f") && !strings.HasSuffix(key, ":word") && !strings.HasPrefix(key, prefix+":i:") || ttl <= 0 {
				t.Errorf("the key %q is left, with a TTL of %v", key, ttl)
			}
		}
	})
}

// keyTTLs returns the keys of a namespace with their TTLs, in two round trips: each case
// finds the token keys of all earlier cases.
func keyTTLs(ctx context.Context, t testing.TB, c goredis.Cmdable, prefix string) map[string]time.Duration {
	keys, err := c.Keys(ctx, prefix+":*").Result()
	if err != nil {
		t.Error(err)
	}
	pipe := c.Pipeline()
	for _, key := range keys {
		pipe.PTTL(ctx, key)
	}
	replies, err := pipe.Exec(ctx)
	if err != nil {
		t.Error(err)
	}
	ttls := make(map[string]time.Duration)
	for i, reply := range replies {
		ttls[keys[i]] = reply.(*goredis.DurationCmd).Val()
	}
	return ttls
}

// forEachServer calls f for every server that holds keys.
func forEachServer(t testing.TB, c goredis.UniversalClient, f func(context.Context, goredis.Cmdable)) {
	ctx := context.Background()
	if cluster, ok := c.(*goredis.ClusterClient); ok {
		err := cluster.ForEachMaster(ctx, func(ctx context.Context, c *goredis.Client) error {
			f(ctx, c)
			return nil
		})
		if err != nil {
			t.Error(err)
		}
		return
	}
	f(ctx, c)
}
