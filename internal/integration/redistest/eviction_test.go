//go:build unix

package redistest

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/redis"
)

func startEvicting(t testing.TB, policy string) *testenv.Redis {
	return start(t, testenv.RedisConfig{Settings: map[string]string{"maxmemory-policy": policy, "maxmemory": "100mb"}})
}

// evictAll makes the server evict every key that its policy allows, and calls full before the
// server has room again.
func evictAll(t testing.TB, c *goredis.Client, full func()) {
	t.Helper()
	ctx := testContext(t)
	require.NoError(t, c.Set(ctx, "cached", "x", time.Hour).Err())
	require.NoError(t, testenv.EvictAll(ctx, c))
	full()
	require.NoError(t, c.ConfigSet(ctx, "maxmemory", "100mb").Err())
}

// exclusiveObjects returns one object of each kind that admits only one holder.
func exclusiveObjects(p core.Provider, name string) []core.Lock {
	return []core.Lock{p.NewLock(name), core.Writer(p.NewRWLock(name)), p.NewSemaphore(name, 1)}
}

func requireHeld(t testing.TB, objects ...core.Lock) {
	t.Helper()
	for i, l := range objects {
		_, err := l.TryAcquire(testContext(t))
		require.ErrorIs(t, err, core.ErrNotAcquired, "object %d", i)
	}
}

func requireNoHolderKeys(t testing.TB, c *goredis.Client) {
	t.Helper()
	for _, end := range []string{"", ":g", ":rw", ":rw:g", ":sem", ":sem:g"} {
		require.Empty(t, c.Keys(testContext(t), "distlock:{*}"+end).Val())
	}
}

// Under a volatile policy a hold outlasts the eviction of every key with a TTL, also for a provider
// whose first request comes after that.
func TestHoldsOutlastEviction(t *testing.T) {
	t.Parallel()
	for _, policy := range []string{"volatile-lru", "volatile-ttl"} {
		server := startEvicting(t, policy)
		c, first := admin(t, server), open(t, server.URL(), longLease())
		var holds []core.Handle
		for _, l := range exclusiveObjects(first, "a") {
			holds = append(holds, acquire(t, l))
		}
		require.NoError(t, core.WriteValue(testContext(t), holds[0], "done"))
		evictAll(t, c, func() { require.Empty(t, holder(t, c, "a")) })

		second, err := redis.New(admin(t, server), longLease())
		require.NoError(t, err)
		requireHeld(t, exclusiveObjects(second, "a")...)
		value, err := core.ReadValue(testContext(t), second.NewLock("a"))
		require.NoError(t, err)
		require.Equal(t, "done", value.Text)
		report, err := second.Check(testContext(t))
		require.NoError(t, err)
		require.Empty(t, report.Warnings)
		require.Equal(t, policy, report.Facts["eviction"])
		require.NoError(t, second.Close())

		evictAll(t, c, func() {
			for _, h := range holds {
				release(t, h)
			}
		})
		requireNoHolderKeys(t, c)
	}
}

func TestHoldsAreRenewedOnAFullServer(t *testing.T) {
	t.Parallel()
	server, o := startEvicting(t, "volatile-lru"), longTimeout()
	var events eventLog
	o.Observer = &events
	var holds []core.Handle
	for _, l := range exclusiveObjects(open(t, server.URL(), o), "a") {
		holds = append(holds, acquire(t, l))
	}
	evictAll(t, admin(t, server), func() {
		want := len(events.of(core.EventRenewed)) + len(holds)
		require.Eventually(t, func() bool { return len(events.of(core.EventRenewed)) >= want || events.saw(core.EventLost) }, hangLimit, tick)
	})
	for _, h := range holds {
		release(t, h)
	}
}

// A waiter relies on its grant before it has sent anything. But a process that knows no guards would
// not remove one, and its lock would come back after the release.
func TestOnlyWaitersThatKnowGuardsGetOne(t *testing.T) {
	t.Parallel()
	server := startEvicting(t, "volatile-lru")
	c, p := admin(t, server), open(t, server.URL(), noPolling())
	for _, mark := range []string{"g", ""} {
		h, ctx := acquire(t, p.NewLock("a")), testContext(t)
		require.NoError(t, c.ZAdd(ctx, "distlock:{a}:q", goredis.Z{Score: 1, Member: "ab|1|w|1|0"}).Err())
		require.NoError(t, c.HSet(ctx, "distlock:{a}:w", "ab", fmt.Sprint(mark, time.Now().Add(time.Hour).UnixMilli())).Err())
		release(t, h)
		require.Equal(t, "ab|1", holder(t, c, "a"))
		require.NoError(t, c.Del(ctx, "distlock:{a}").Err())
		ended, err := p.Break(ctx, core.KindLock, "a")
		require.NoError(t, err)
		require.Equal(t, len(mark), ended, "locks that were restored")
		requireNoHolderKeys(t, c)
	}
}

// A value from before the policy was set loses its TTL when it is read. And a process that knows no
// guards, with a short lease, does not cut the TTL of a set in which a guarded process holds.
func TestGuardedAndUnguardedProcessesShareKeys(t *testing.T) {
	t.Parallel()
	server := start(t, testenv.RedisConfig{})
	c, before, ctx := admin(t, server), open(t, server.URL(), longTimeout()), testContext(t)
	h := acquire(t, before.NewLock("a"))
	require.NoError(t, core.WriteValue(ctx, h, "done"))
	require.Empty(t, c.Keys(ctx, "*:g").Val(), "a server that never evicts has no guards")
	require.Positive(t, c.PTTL(ctx, "distlock:{a}:word").Val())
	release(t, h)

	require.NoError(t, c.Do(ctx, "config", "set", "maxmemory-policy", "volatile-lru").Err())
	require.NoError(t, c.Do(ctx, "config", "set", "maxmemory", "100mb").Err())
	after := open(t, server.URL(), longLease())
	_, err := core.ReadValue(ctx, after.NewLock("a"))
	require.NoError(t, err)
	acquire(t, core.Reader(after.NewRWLock("a")))
	release(t, acquire(t, core.Reader(before.NewRWLock("a"))))
	require.Greater(t, c.PTTL(ctx, "distlock:{a}:rw").Val(), longLease().Lease/2)

	evictAll(t, c, func() { require.EqualValues(t, 1, c.Exists(ctx, "distlock:{a}:word").Val()) })
	all, err := after.List(ctx, "")
	require.NoError(t, err)
	require.Len(t, all, 1)
	require.Zero(t, all[0].Holders[0].Since, "its token was evicted")
}

// Short-lived processes remove what dead holders have left, however many keys the server has.
func TestKeysOfDeadHoldersAreSwept(t *testing.T) {
	t.Parallel()
	server := startEvicting(t, "volatile-lru")
	c, ctx := admin(t, server), testContext(t)
	live := open(t, server.URL(), longLease())
	for _, l := range exclusiveObjects(live, "live") {
		acquire(t, l)
	}
	require.NoError(t, c.Eval(ctx, `
		for i = 1, 25000 do redis.call('SET', 'data:' .. i, '') end
		for i = 1, 100 do
			redis.call('SET', 'distlock:{dead' .. i .. '}:g', 'ab|1 1')
			redis.call('ZADD', 'distlock:{dead' .. i .. '}:sem:g', 1, 'r|ab|1')
			redis.call('ZADD', 'distlock:{dead' .. i .. '}:rw:g', 1, 'w|ab|1')
		end
		return 1`, nil).Err())
	require.Eventually(t, func() bool {
		c.Del(ctx, "distlock:sweep:turn") // A lease has passed.
		p := open(t, server.URL(), longLease())
		release(t, acquire(t, p.NewLock("other")))
		return p.Close() == nil && len(c.Keys(ctx, "distlock:{dead*").Val()) == 0
	}, hangLimit, tick)
	require.NoError(t, c.Eval(ctx, `for i = 1, 100 do redis.call('SET', 'distlock:{dead' .. i .. '}:g', 'ab|1 1') end return 1`, nil).Err())
	removed, err := live.Sweep(ctx)
	require.NoError(t, err)
	require.Equal(t, 100, removed, "one call looks at all keys")
	evictAll(t, c, func() {})
	requireHeld(t, exclusiveObjects(open(t, server.URL(), longLease()), "live")...)
}

// Under an allkeys policy nothing is granted within a lease of an eviction.
func TestGrantsWaitAfterAnyKeyWasEvicted(t *testing.T) {
	t.Parallel()
	server, o := startEvicting(t, "allkeys-lru"), longLease()
	var events eventLog
	o.Observer = &events
	c, p, ctx := admin(t, server), open(t, server.URL(), o), testContext(t)
	for _, l := range exclusiveObjects(p, "a") {
		acquire(t, l)
	}
	report, err := p.Check(ctx)
	require.NoError(t, err)
	require.Contains(t, strings.Join(report.Warnings, "\n"), "locks will stop when the cache is full")

	evictAll(t, c, func() {})
	for _, other := range []*redis.Provider{p, open(t, server.URL(), longLease())} {
		for _, l := range exclusiveObjects(other, "a") {
			_, err := l.TryAcquire(ctx)
			requireReason(t, err, redis.Evicting)
			require.NotErrorIs(t, err, errors.ErrUnsupported, "waiting helps")
		}
		_, err = other.Check(ctx)
		requireReason(t, err, redis.Evicting)
	}
	release(t, acquire(t, open(t, server.URL()+"?allow_eviction=true", longLease()).NewLock("b")))

	got := acquireAsync(ctx, p.NewLock("b"))
	require.Eventually(t, func() bool { return events.saw(core.EventWaiting) && events.saw(core.EventDegraded) }, hangLimit, tick)
	require.Empty(t, got)

	// A new process learns from the server that the last eviction was long ago.
	record := c.Keys(ctx, "distlock:evictions:*").Val()
	require.Len(t, record, 1)
	count, _, _ := strings.Cut(c.Get(ctx, record[0]).Val(), " ")
	require.NoError(t, c.Set(ctx, record[0], fmt.Sprint(count, " ", time.Now().Add(-time.Hour).UnixMilli()), 0).Err())
	h, err := open(t, server.URL(), longLease()).NewLock("c").TryAcquire(ctx)
	require.NoError(t, err)
	release(t, h)
}

// A waiter in the queue gets the lock once the server has stopped evicting, and not before the
// holder knows that its lock was evicted.
func TestWaitOutlastsEvictionOfAnyKey(t *testing.T) {
	t.Parallel()
	server, o := startEvicting(t, "allkeys-lru"), shortLease()
	var events eventLog
	c := admin(t, server)
	h := acquire(t, open(t, server.URL(), shortLease()).NewLock("a"))
	o.Observer = &events
	got := acquireAsync(testContext(t), open(t, server.URL(), o).NewLock("a"))
	require.Eventually(t, func() bool { return events.saw(core.EventWaiting) }, hangLimit, tick)
	evictAll(t, c, func() {})
	next := <-got
	require.NoError(t, next.err)
	require.ErrorIs(t, h.Err(), core.ErrLost)
	releaseMaybeExpired(t, next.h)
}

// After an eviction each lock waits for its own lease.
func TestALongLeaseHoldsBackOnlyItsOwnLock(t *testing.T) {
	t.Parallel()
	server := startEvicting(t, "allkeys-lru")
	c, ctx := admin(t, server), testContext(t)
	p := open(t, server.URL(), shortLease())
	long := func(name string) core.Lock { return core.WithTerms(p.NewLock(name), core.Terms{Lease: time.Hour}) }
	acquire(t, long("export"))
	require.NoError(t, core.HoldFor(ctx, p.NewLock("cooldown"), time.Hour))
	evictAll(t, c, func() {})
	releaseMaybeExpired(t, acquire(t, p.NewLock("order")))
	requireReason(t, core.HoldFor(ctx, p.NewLock("cooldown"), time.Hour), redis.Evicting)
	_, err := long("export").TryAcquire(ctx)
	requireReason(t, err, redis.Evicting)
	require.ErrorContains(t, err, "1h0m0s")
}

// A waiter with a long lease does not rely on a hand-over by a process that has waited out only a short one.
func TestAHandOverAfterEvictionWaitsForTheWaitersLease(t *testing.T) {
	t.Parallel()
	server := startEvicting(t, "allkeys-lru")
	c, ctx := admin(t, server), testContext(t)
	evictAll(t, c, func() {})
	info := c.InfoMap(ctx)
	longAgo := fmt.Sprint(info.Item("Stats", "evicted_keys"), " 1")
	require.NoError(t, c.Set(ctx, "distlock:evictions:"+info.Item("Server", "run_id"), longAgo, 0).Err())
	o := shortLease()
	o.WaitLease = time.Hour
	p := open(t, server.URL(), o)
	h := acquire(t, p.NewLock("a"))
	got := acquireAsync(ctx, core.WithTerms(p.NewLock("a"), core.Terms{Lease: time.Hour}))
	waitForQueueLength(t, c, "a", 1)
	require.NoError(t, c.ConfigResetStat(ctx).Err()) // The count changes as by an eviction, but the queue stays.
	releaseMaybeExpired(t, acquire(t, p.NewLock("b")))
	releaseMaybeExpired(t, h)
	require.Eventually(t, func() bool { return len(got) > 0 || holder(t, c, "a") == "" }, hangLimit, tick)
	require.Empty(t, got)
}

// A provider does not forget an allkeys policy because INFO is refused for a while.
func TestAnAllkeysPolicyOutlastsARefusedInfo(t *testing.T) {
	t.Parallel()
	server := startEvicting(t, "allkeys-lru")
	c := admin(t, server)
	p := open(t, server.URL(), longLease())
	acquire(t, p.NewLock("a"))
	evictAll(t, c, func() {})
	setUser(t, c, []string{"default", "-info"})
	for asked := false; !asked; time.Sleep(10 * tick) {
		for _, e := range c.ACLLog(t.Context(), 10).Val() {
			asked = asked || e.Context == "toplevel"
		}
		_, err := p.NewLock("a").TryAcquire(testContext(t))
		requireReason(t, err, redis.Evicting)
	}
}

// A name that a provider uses with two leases waits for the longer one, also in calls that are sent together.
func TestANameWithTwoLeasesWaitsForTheLonger(t *testing.T) {
	t.Parallel()
	server := startEvicting(t, "allkeys-lru")
	p := open(t, server.URL(), shortLease())
	for _, l := range exclusiveObjects(p, "export") {
		acquire(t, core.WithTerms(l, core.Terms{Lease: time.Hour}))
	}
	evictAll(t, admin(t, server), func() {})
	releaseMaybeExpired(t, acquire(t, p.NewLock("order")))
	objects := append(exclusiveObjects(p, "export"), core.Reader(p.NewRWLock("export")))
	errs := make(chan error, 8*len(objects))
	ctx := testContext(t)
	for i := range cap(errs) {
		go func() {
			_, err := objects[i%len(objects)].TryAcquire(ctx)
			errs <- err
		}()
	}
	for range cap(errs) {
		requireReason(t, <-errs, redis.Evicting)
	}
}
