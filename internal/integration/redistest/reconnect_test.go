//go:build unix

package redistest

import (
	"context"
	"net/url"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
	"github.com/distlock/distlock-go/redis"
)

// In a planned failover behind one address, such as a load balancer's, old connections stay
// with the demoted server. No acquire fails and no hold is lost.
func TestFailoverBehindOneAddress(t *testing.T) {
	t.Parallel()
	older, newer := start(t, testenv.RedisConfig{}), start(t, testenv.RedisConfig{})
	old, young := admin(t, older), admin(t, newer)
	replicate(t, young, older)
	proxy := faultproxy.New(t, older.Addr())
	p := open(t, proxiedURL(t, older.URL(), proxy), longLease())
	held := acquire(t, p.NewLock("held"))
	for _, name := range []string{"a", "b", "c"} {
		release(t, acquire(t, p.NewLock(name)))
	}
	err := old.Do(t.Context(), "failover").Err()
	if err != nil && strings.Contains(err.Error(), "unknown command") { // Redis 6.0 leaves it to the operator.
		require.Eventually(t, func() bool { return holder(t, young, "held") != "" }, hangLimit, tick, "the replica has the hold")
		if err = young.SlaveOf(t.Context(), "no", "one").Err(); err == nil {
			err = old.SlaveOf(t.Context(), "127.0.0.1", strconv.Itoa(newer.Port())).Err()
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	require.Eventually(t, func() bool {
		return strings.Contains(young.Info(context.Background(), "replication").Val(), "role:master")
	}, hangLimit, tick, "the other server is the master")
	proxy.SetTarget(newer.Addr())
	h, err := p.NewLock("next").TryAcquire(testContext(t))
	if err != nil {
		t.Fatalf("the first acquire after the failover: %v", err)
	}
	release(t, h)
	release(t, held)
}

// The same holds in a cluster, although a cluster reports the new owner of the hash slots itself.
func TestFailoverInACluster(t *testing.T) {
	t.Parallel()
	cluster := testenv.NewRedisCluster(t, testenv.RedisClusterConfig{Masters: 1, Replicas: 1})
	next := admin(t, cluster.Nodes[1])
	waitForReplication(t, next)
	p := open(t, "redis://"+cluster.Nodes[0].Addr()+"/?mode=cluster", longLease())
	held := acquire(t, p.NewLock("held"))
	if err := next.ClusterFailover(t.Context()).Err(); err != nil {
		t.Fatal(err)
	}
	require.Eventually(t, func() bool {
		return strings.Contains(next.Info(t.Context(), "replication").Val(), "role:master")
	}, hangLimit, tick, "the replica is the master")
	h, err := p.NewLock("next").TryAcquire(testContext(t))
	if err != nil {
		t.Fatalf("the first acquire after the failover: %v", err)
	}
	release(t, h)
	release(t, held)
}

// A server that restarts with older data, or with none, has lost a hold. The holder learns
// of the loss when the server is back, long before the next renewal.
func TestHoldersLearnOfARestart(t *testing.T) {
	t.Parallel()
	for _, young := range []bool{false, true} { // A provider subscribes once a hold has lasted a while.
		server := start(t, testenv.RedisConfig{})
		var events eventLog
		o := longLease()
		o.Observer = &events
		p := open(t, server.URL(), o)
		h := acquire(t, p.NewLock("a"))
		c := admin(t, server)
		require.Eventually(t, func() bool {
			return young || len(c.PubSubChannels(context.Background(), "distlock:n:*").Val()) == 1
		}, hangLimit, tick, "the provider listens")
		if err := server.Kill(); err != nil {
			t.Fatal(err)
		}
		require.Eventually(t, func() bool { return events.saw(core.EventDegraded) }, hangLimit, tick, "the provider cannot listen")
		if err := server.Start(testContext(t)); err != nil {
			t.Fatal(err)
		}
		select {
		case <-h.Done():
		case <-testContext(t).Done():
			t.Errorf("the holder was not notified that its lock is free; it was young: %v", young)
		}
	}
}

// An acquire waits for a server that is unreachable, as it waits for a holder.
func TestAcquireWaitsThroughAnOutage(t *testing.T) {
	t.Parallel()
	server := start(t, testenv.RedisConfig{})
	var events eventLog
	o := longLease()
	o.Observer = &events
	p := open(t, server.URL(), o)
	if err := server.Kill(); err != nil {
		t.Fatal(err)
	}
	_, err := p.NewLock("a").TryAcquire(testContext(t))
	requireReason(t, err, redis.Unreachable)
	w := acquireAsync(testContext(t), p.NewLock("a"))
	require.Eventually(t, func() bool { return events.saw(core.EventWaiting) || len(w) > 0 }, hangLimit, tick, "the acquire is refused")
	require.Empty(t, w, "the acquire has ended during the outage")
	require.ErrorIs(t, events.of(core.EventWaiting)[0].Err, core.ErrUnavailable)
	if err := server.Start(testContext(t)); err != nil {
		t.Fatal(err)
	}
	release(t, granted(t, w))
}

// A user without a password is authenticated as that user, not as the default user.
func TestUserWithoutAPassword(t *testing.T) {
	t.Parallel()
	server := start(t, testenv.RedisConfig{})
	c := admin(t, server)
	setUser(t, c, append([]string{"locker", "on", "nopass"}, redis.ACL("", false)...))
	u, err := url.Parse(server.URL())
	if err != nil {
		t.Fatal(err)
	}
	u.User = url.User("locker")
	p := open(t, u.String(), nil)
	release(t, acquire(t, p.NewLock("a")))
	if list := c.ClientList(t.Context()).Val(); !strings.Contains(list, "user=locker") {
		t.Errorf("nobody is logged in as the user:\n%s", list)
	}
}

// The only master of a cluster works with a single-server client. Several holds are renewed,
// although the server refuses one script call with all their keys.
func TestTheOnlyMasterOfACluster(t *testing.T) {
	t.Parallel()
	cluster := testenv.NewRedisCluster(t, testenv.RedisClusterConfig{Masters: 1})
	o := longTimeout()
	o.Lease = 6 * time.Second
	p, c := open(t, cluster.Nodes[0].URL(), o), admin(t, cluster.Nodes[0])
	a, b := acquire(t, p.NewLock("a")), acquire(t, p.NewLock("b"))
	last := make(map[string]time.Duration)
	renewed := make(map[string]bool)
	require.Eventually(t, func() bool {
		for _, key := range []string{"distlock:{a}", "distlock:{b}"} {
			left := c.PTTL(context.Background(), key).Val()
			renewed[key] = renewed[key] || last[key] != 0 && left > last[key]
			last[key] = left
		}
		return renewed["distlock:{a}"] && renewed["distlock:{b}"]
	}, hangLimit, tick, "both holds are renewed")
	release(t, a)
	release(t, b)
}
