//go:build unix

package redistest

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/redis"
)

// A checkedProvider is a redis.Provider or a redis.RedLock.
type checkedProvider interface {
	core.Provider
	Check(context.Context) (*core.Report, error)
}

// A restrictedDeployment is a deployment whose providers log in as the user locker.
type restrictedDeployment struct {
	mode    string
	addrs   []string // of the servers, or of the sentinels
	query   string
	masters []*goredis.Client
}

func startRestricted(t *testing.T, mode string) *restrictedDeployment {
	d := &restrictedDeployment{mode: mode}
	var masters []*testenv.Redis
	switch mode {
	case "sentinel":
		s := testenv.NewRedisSentinel(t, testenv.RedisSentinelConfig{Sentinels: 1})
		masters = append(masters, s.Primary)
		d.addrs = s.Addrs()
		d.query = "?mode=sentinel&master=" + s.Name
	case "cluster":
		c := testenv.NewRedisCluster(t, testenv.RedisClusterConfig{})
		masters = c.Nodes
		d.addrs = c.Addrs()
		d.query = "?mode=cluster"
	default:
		for i := range map[string]int{"server": 1, "redlock": 3}[mode] {
			masters = append(masters, start(t, testenv.RedisConfig{}))
			d.addrs = append(d.addrs, masters[i].Addr())
		}
	}
	for _, m := range masters {
		d.masters = append(d.masters, admin(t, m))
	}
	return d
}

// permit gives the user the rules of redis.ACL, followed by the changes.
func (d *restrictedDeployment) permit(t *testing.T, changes ...string) {
	for _, c := range d.masters {
		setUser(t, c, slices.Concat([]string{"locker", "on", ">pw"}, redis.ACL("", d.mode == "cluster"), changes))
	}
}

// do sends a command to every master.
func (d *restrictedDeployment) do(t *testing.T, args ...any) {
	for _, c := range d.masters {
		require.NoError(t, c.Do(testContext(t), args...).Err())
	}
}

func (d *restrictedDeployment) open(t *testing.T, o *redis.Options) checkedProvider {
	const login = "redis://locker:pw@"
	if d.mode != "redlock" {
		return open(t, login+strings.Join(d.addrs, ",")+"/"+d.query, o)
	}
	var urls []string
	for _, addr := range d.addrs {
		urls = append(urls, login+addr)
	}
	l, err := redis.OpenRedLock(urls, o)
	require.NoError(t, err)
	t.Cleanup(func() { _ = l.Close() })
	require.NoError(t, l.Bootstrap(testContext(t)))
	return l
}

// hasExpiryTimes reports whether a server has PEXPIRETIME, which came with Redis 7.
func hasExpiryTimes(t testing.TB, c *goredis.Client) bool {
	info, err := c.Do(testContext(t), "command", "info", "pexpiretime").Slice()
	require.NoError(t, err)
	return info[0] != nil
}

func needExpiryTimes(t testing.TB, c *goredis.Client) {
	if !hasExpiryTimes(t, c) {
		t.Skip("Redis 6 has no clock but TIME; see TestAServerWithoutAClockIsUnsupported")
	}
}

// Every kind of deployment works under the restrictions of hosted servers.
func TestRestrictedDeployments(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{"server", "sentinel", "cluster", "redlock"} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			d := startRestricted(t, mode)
			t.Run("no TIME", d.worksWithoutTime)
			t.Run("mistakes pass", d.recoversFromMistakes)
			t.Run("no INFO", d.guardsWithoutInfo)
		})
	}
}

func (d *restrictedDeployment) worksWithoutTime(t *testing.T) {
	needExpiryTimes(t, d.masters[0])
	d.permit(t, "-time", "+pexpiretime")
	var events eventLog
	o := noPolling()
	o.Observer = &events
	p, q := d.open(t, noPolling()), d.open(t, o)
	for i, l := range exclusiveObjects(p, "clock") {
		other := exclusiveObjects(q, "clock")[i]
		h := acquire(t, l)
		require.WithinDuration(t, time.Now(), time.UnixMicro(int64(h.Token())), hangLimit, "a token is the server's time")
		requireHeld(t, other)
		waits := len(events.of(core.EventWaiting))
		w := acquireAsync(testContext(t), other)
		require.Eventually(t, func() bool { return len(events.of(core.EventWaiting)) > waits }, hangLimit, tick)
		release(t, h)
		next := granted(t, w)
		require.Greater(t, next.Token(), h.Token())
		release(t, next)
	}
	var crowd sync.WaitGroup // Its calls are merged.
	for i := range 32 {
		crowd.Go(func() {
			if h, err := p.NewLock(fmt.Sprint(i)).Acquire(testContext(t)); assert.NoError(t, err) {
				assert.NoError(t, h.Release(testContext(t)))
			}
		})
	}
	crowd.Wait()
	report, err := p.Check(testContext(t))
	require.NoError(t, err)
	require.NotContains(t, strings.Join(report.Warnings, "\n"), "clock")
}

// recoversFromMistakes checks that a provider remembers no refusal: acquires and messages work again.
func (d *restrictedDeployment) recoversFromMistakes(t *testing.T) {
	for _, mistake := range []string{"off", "-@all", "resetkeys"} {
		d.permit(t)
		p := d.open(t, noPolling())
		h := acquire(t, p.NewLock("held "+mistake))
		d.permit(t, mistake)
		d.do(t, "client", "kill", "user", "locker")
		require.Eventually(t, func() bool {
			_, err := p.NewLock("refused " + mistake).TryAcquire(testContext(t))
			return driver.IsPermanent(err)
		}, hangLimit, tick, mistake)
		d.permit(t)
		require.Eventually(t, func() bool {
			next, err := p.NewLock("free " + mistake).TryAcquire(testContext(t))
			return err == nil && next.Release(testContext(t)) == nil
		}, hangLimit, tick, mistake)
		w := acquireAsync(testContext(t), p.NewLock("held "+mistake))
		release(t, h)
		release(t, granted(t, w))
		require.NoError(t, p.Close())
	}
}

func (d *restrictedDeployment) guardsWithoutInfo(t *testing.T) {
	d.permit(t, "-info")
	p := d.open(t, longLease())
	for _, l := range exclusiveObjects(p, "evicted") {
		acquire(t, l)
	}
	d.do(t, "config", "set", "maxmemory-policy", "volatile-lru")
	for _, c := range d.masters {
		require.NoError(t, testenv.EvictAll(testContext(t), c))
	}
	d.do(t, "config", "set", "maxmemory", "0")
	requireHeld(t, exclusiveObjects(d.open(t, longLease()), "evicted")...)
	report, err := p.Check(testContext(t))
	require.NoError(t, err)
	require.Contains(t, strings.Join(report.Warnings, "\n"), "two holders with an allkeys policy")
}

// Without TIME, a full server still renews and releases holds, and still creates none.
func TestAFullServerWithoutTime(t *testing.T) {
	t.Parallel()
	for _, policy := range []string{"noeviction", "volatile-lru"} {
		t.Run(policy, func(t *testing.T) {
			t.Parallel()
			server := startEvicting(t, policy)
			c, ctx := admin(t, server), testContext(t)
			needExpiryTimes(t, c)
			setUser(t, c, []string{"default", "-time"})
			var events eventLog
			o := longTimeout()
			o.Observer = &events
			p := open(t, server.URL(), o)
			var holds []core.Handle
			for _, l := range exclusiveObjects(p, "a") {
				holds = append(holds, acquire(t, l))
			}
			require.NoError(t, c.Set(ctx, "distlock:{dead}:g", "ab|1 1", 0).Err())
			evictAll(t, c, func() {
				want := len(events.of(core.EventRenewed)) + len(holds)
				require.Eventually(t, func() bool { return len(events.of(core.EventRenewed)) >= want || events.saw(core.EventLost) }, hangLimit, tick)
				requireHeld(t, exclusiveObjects(p, "a")...)
				for _, l := range exclusiveObjects(p, "new") {
					_, err := l.TryAcquire(ctx)
					requireReason(t, err, redis.OutOfMemory)
				}
				_, err := p.Inspect(ctx, "new")
				require.NoError(t, err)
				_, err = p.Sweep(ctx)
				require.NoError(t, err)
				require.Empty(t, c.Keys(ctx, "distlock:{[nd]*").Val(), "scratch keys, and the guard of a dead holder")
				for _, h := range holds {
					release(t, h)
				}
			})
			requireNoHolderKeys(t, c)
		})
	}
}

// A policyHider is a hook that removes the memory settings from the replies to INFO.
type policyHider struct{}

func (policyHider) DialHook(next goredis.DialHook) goredis.DialHook { return next }

func (policyHider) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook { return next }

func (policyHider) ProcessPipelineHook(next goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []goredis.Cmder) error {
		err := next(ctx, cmds)
		for _, cmd := range cmds {
			if c, ok := cmd.(interface {
				Val() any
				SetVal(any)
			}); ok && cmd.Name() == "info" {
				c.SetVal(strings.ReplaceAll(fmt.Sprint(c.Val()), "\nmaxmemory", "\nunrelated"))
			}
		}
		return err
	}
}

// A server that hides its policy may never evict, so its tokens must expire soon. If the policy is volatile-ttl,
// they are the first keys to be evicted, which must cost neither a hold nor the order of tokens.
func TestAServerThatOmitsItsPolicyKeepsTokensBriefly(t *testing.T) {
	t.Parallel()
	server := startEvicting(t, "volatile-ttl")
	client := admin(t, server)
	client.AddHook(policyHider{})
	p, err := redis.New(client, longLease())
	require.NoError(t, err)
	defer p.Close()
	release(t, acquire(t, p.NewLock("released")))
	ttl, err := client.PTTL(testContext(t), "distlock:{released}:f").Result()
	require.NoError(t, err)
	require.Positive(t, ttl)
	require.LessOrEqual(t, ttl, 15*time.Minute)

	for _, l := range exclusiveObjects(p, "a") {
		first := acquire(t, l)
		evictAll(t, admin(t, server), func() {})
		release(t, first)
		require.Greater(t, acquire(t, l).Token(), first.Token())
	}
}

func TestAServerThatOmitsItsPolicyIsGuarded(t *testing.T) {
	t.Parallel()
	server := startEvicting(t, "volatile-lru")
	client := admin(t, server)
	client.AddHook(policyHider{})
	p, err := redis.New(client, longLease())
	require.NoError(t, err)
	defer p.Close()
	for _, l := range exclusiveObjects(p, "a") {
		acquire(t, l)
	}
	evictAll(t, admin(t, server), func() {})
	requireHeld(t, exclusiveObjects(p, "a")...)
	report, err := p.Check(testContext(t))
	require.NoError(t, err)
	require.Equal(t, "unknown", report.Facts["eviction"])
	require.Contains(t, strings.Join(report.Warnings, "\n"), "INFO does not report maxmemory_policy")
}

// On a server that never evicts, only users without INFO write guards. A hold of theirs that
// another user has broken or imported must not come back.
func TestUsersWithAndWithoutInfoShareLocks(t *testing.T) {
	t.Parallel()
	d := startRestricted(t, "server")
	d.permit(t, "-info")
	ctx := testContext(t)
	guarded := d.open(t, longLease())
	operator := open(t, "redis://"+d.addrs[0], longLease())
	export := func(name string) string {
		text, err := core.Export(ctx, acquire(t, guarded.NewLock(name)))
		require.NoError(t, err)
		return text
	}
	export("broken")
	_, err := operator.Break(ctx, core.KindLock, "broken")
	require.NoError(t, err)
	requireNoHolderKeys(t, d.masters[0])

	h, err := core.Import(ctx, operator.NewLock("imported"), export("imported"))
	require.NoError(t, err)
	release(t, h)
	requireNoHolderKeys(t, d.masters[0])
}

// An owner that could not be published is published again soon, and not only after minutes.
func TestTheOwnerIsPublishedAfterARefusal(t *testing.T) {
	t.Parallel()
	d := startRestricted(t, "server")
	d.permit(t, "-set")
	p := d.open(t, longLease())
	_, err := p.NewLock("a").TryAcquire(testContext(t))
	requireReason(t, err, redis.NoPermission)
	d.permit(t)
	require.Eventually(t, func() bool {
		release(t, acquire(t, p.NewLock("a")))
		return len(d.masters[0].Keys(testContext(t), "distlock:i:*").Val()) == 1
	}, hangLimit, 20*tick)
}

// A certificate that the client rejects stops locks only until the server has a good one again.
func TestARejectedCertificatePasses(t *testing.T) {
	t.Parallel()
	server, url, ca := startTLS(t)
	c := admin(t, server)
	good, bad := filepath.Dir(ca), t.TempDir()
	require.NoError(t, os.Chmod(bad, 0o755))
	certificate(t, bad)
	served := filepath.Join(bad, "served.pem") // Redis 6 cannot change two files at once.
	serve := func(dir string) {
		var both []byte
		for _, name := range []string{"cert.pem", "key.pem"} {
			part, err := os.ReadFile(filepath.Join(dir, name))
			require.NoError(t, err)
			both = append(both, part...)
		}
		require.NoError(t, os.WriteFile(served, both, 0o644))
		for _, setting := range []string{"tls-cert-file", "tls-key-file"} {
			require.NoError(t, c.ConfigSet(t.Context(), setting, served).Err())
		}
		require.NoError(t, c.Do(t.Context(), "client", "kill", "type", "normal").Err())
	}
	serve(good)
	l, err := redis.OpenRedLock([]string{url + "?ca=" + ca}, longLease())
	require.NoError(t, err)
	defer l.Close()
	require.NoError(t, l.Bootstrap(testContext(t)))
	providers := []core.Provider{open(t, url+"?ca="+ca, longLease()), l}
	for _, dir := range []string{bad, good} {
		serve(dir)
		for i, p := range providers {
			require.Eventually(t, func() bool {
				_, err := p.NewLock(fmt.Sprint(dir, i)).TryAcquire(testContext(t))
				if dir == bad {
					return driver.IsPermanent(err)
				}
				return err == nil
			}, hangLimit, tick, "provider %d with the certificate in %s", i, dir)
		}
	}
}
