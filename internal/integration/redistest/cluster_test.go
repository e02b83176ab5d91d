//go:build unix

package redistest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/redis"
)

func TestClusterDown(t *testing.T) {
	t.Parallel()
	cluster := testenv.NewRedisCluster(t, testenv.RedisClusterConfig{})
	p := open(t, "redis://"+strings.Join(cluster.Addrs(), ",")+"/?mode=cluster", longTimeout())
	c := admin(t, cluster.Nodes[0])
	name := nameOnFirstMaster(t, c) // That master stays up.
	release(t, acquire(t, p.NewLock(name)))
	for _, n := range cluster.Nodes[1:] {
		if err := n.Kill(); err != nil {
			t.Fatal(err)
		}
	}
	waitForClusterState(t, c, "fail")
	_, err := p.NewLock(name).TryAcquire(testContext(t))
	requireReason(t, err, redis.ClusterDown)
	// A busy machine may not reply before the context ends; the error is then the context's.
	var serverErr *redis.TroubleError
	for limit := 300 * time.Millisecond; limit < time.Minute; limit *= 2 {
		ctx, cancel := context.WithTimeout(context.Background(), limit)
		_, err = p.NewLock(name).Acquire(ctx)
		cancel()
		if errors.As(err, &serverErr) && serverErr.Trouble == redis.ClusterDown {
			break
		}
	}
	requireReason(t, err, redis.ClusterDown)
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("a wait that ended by its context: %v", err)
	}
}

// nameOnFirstMaster returns a name whose hash slot is on the first of three masters.
func nameOnFirstMaster(t testing.TB, c *goredis.Client) string {
	t.Helper()
	for i := 0; ; i++ {
		name := fmt.Sprint("down", i)
		hashSlot, err := c.ClusterKeySlot(context.Background(), "distlock:{"+name+"}").Result()
		if err != nil {
			t.Fatal(err)
		}
		if hashSlot < 16384/3 {
			return name
		}
	}
}

// waitForClusterState waits until a node reports the cluster state, "ok" or "fail".
func waitForClusterState(t testing.TB, c *goredis.Client, state string) {
	t.Helper()
	require.Eventually(t, func() bool {
		return strings.Contains(c.ClusterInfo(context.Background()).Val(), "cluster_state:"+state)
	}, hangLimit, tick, "the state of the cluster is "+state)
}

// A cluster outage ends no wait, and no hold whose lease outlasts the outage. Any other hold
// ends when its lease expires.
func TestClusterIsDownDuringHolds(t *testing.T) {
	t.Parallel()
	cluster := testenv.NewRedisCluster(t, testenv.RedisClusterConfig{})
	url := "redis://" + strings.Join(cluster.Addrs(), ",") + "/?mode=cluster"
	c := admin(t, cluster.Nodes[0])
	name := nameOnFirstMaster(t, c)
	var renewed atomic.Bool
	short, long := longTimeout(), longTimeout()
	short.Lease, long.Lease, long.Claim = 4*time.Second, time.Minute, 30*time.Second
	short.Observer = core.ObserverFunc(func(_ context.Context, ev core.Event) {
		if ev.Type == core.EventRenewed {
			renewed.Store(true)
		}
	})
	p, q, r := open(t, url, short), open(t, url, long), open(t, url, long)
	brief, kept := acquire(t, p.NewLock(name)), acquire(t, core.Writer(q.NewRWLock(name)))
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	w := acquireAsync(ctx, core.Reader(r.NewRWLock(name)))
	require.Eventually(t, renewed.Load, hangLimit, tick, "a hold is renewed")
	for _, n := range cluster.Nodes[1:] {
		if err := n.Pause(); err != nil {
			t.Fatal(err)
		}
	}
	waitForClusterState(t, c, "fail")
	select {
	case <-brief.Done():
	case <-testContext(t).Done():
		t.Fatal("a lease has expired, and its holder is not notified")
	}
	var serverErr *redis.TroubleError
	if err := brief.Err(); !errors.Is(err, core.ErrLost) || !errors.As(err, &serverErr) || serverErr.Trouble != redis.ClusterDown {
		t.Errorf("a hold whose lease has ended while the cluster was down: %v", err)
	}
	for _, n := range cluster.Nodes[1:] {
		if err := n.Continue(); err != nil {
			t.Fatal(err)
		}
	}
	waitForClusterState(t, c, "ok")
	if err := kept.Err(); err != nil || len(w) > 0 {
		t.Errorf("the hold with the long lease: %v; waiters that have returned: %d", err, len(w))
	}
	release(t, acquire(t, q.NewLock(name)))
	release(t, kept)
	release(t, granted(t, w))
}

// A single-server client is used with a cluster, and a cluster client with a single server.
func TestWrongMode(t *testing.T) {
	t.Parallel()
	cluster := testenv.NewRedisCluster(t, testenv.RedisClusterConfig{})
	var serverErr *redis.TroubleError
	for _, n := range cluster.Nodes {
		report, err := open(t, n.URL(), longTimeout()).Check(testContext(t))
		require.NoError(t, err)
		require.Equal(t, "cluster", report.Facts["mode"], "a URL needs no mode")
		client := n.Client()
		defer client.Close()
		p, err := redis.New(client, longTimeout())
		if err != nil {
			t.Fatal(err)
		}
		defer p.Close()
		for i := range 10 {
			if _, err := p.NewLock(fmt.Sprint(i)).TryAcquire(testContext(t)); err != nil {
				requireReason(t, err, redis.WrongMode)
				errors.As(err, &serverErr)
			}
		}
	}
	if serverErr == nil {
		t.Error("no node has refused a key of another node's slot")
	}

	single := start(t, testenv.RedisConfig{})
	_, err := redis.Open(testContext(t), single.URL()+"?mode=cluster", longTimeout())
	requireReason(t, err, redis.WrongMode)
	client := goredis.NewClusterClient(&goredis.ClusterOptions{Addrs: []string{single.Addr()}})
	defer client.Close()
	p, err := redis.New(client, longTimeout())
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	_, err = p.NewLock("a").Acquire(testContext(t)) // It does not wait for a cluster to come up.
	requireReason(t, err, redis.WrongMode)
	_, err = p.Check(testContext(t))
	requireReason(t, err, redis.WrongMode)
}

// A cluster of one server may be used as a single server, and is reported as such.
func TestClusterOfOne(t *testing.T) {
	t.Parallel()
	cluster := testenv.NewRedisCluster(t, testenv.RedisClusterConfig{Masters: 1})
	p := open(t, cluster.Nodes[0].URL(), longTimeout())
	release(t, acquire(t, p.NewLock("a")))
	if r, err := p.Check(testContext(t)); err != nil || !strings.Contains(strings.Join(r.Warnings, "\n"), "use a cluster client") {
		t.Errorf("Check: %+v, %v", r, err)
	}
}

// After a failover during a hold, the hold is either lost or still valid, and the lock never
// has two holders. Tokens grow, and waiters acquire on the new master.
func TestSentinelFailover(t *testing.T) {
	t.Parallel()
	sentinel := testenv.NewRedisSentinel(t, testenv.RedisSentinelConfig{})
	url := fmt.Sprintf("redis://%s/?mode=sentinel&master=%s", strings.Join(sentinel.Addrs(), ","), sentinel.Name)
	var events eventLog
	o := longTimeout()
	o.Observer = &events
	p, q := open(t, url, o), open(t, url, longTimeout())
	if r, err := p.Check(testContext(t)); err != nil || r.Facts["mode"] != "sentinel" || len(r.Warnings) > 0 {
		t.Errorf("Check reports %+v, %v, want the mode sentinel", r, err)
	}
	client := goredis.NewFailoverClient(&goredis.FailoverOptions{MasterName: sentinel.Name, SentinelAddrs: sentinel.Addrs()})
	defer client.Close()
	users, err := redis.New(client, longTimeout())
	if err != nil {
		t.Fatal(err)
	}
	if r, err := users.Check(testContext(t)); err != nil || len(r.Warnings) != 1 || !strings.Contains(r.Warnings[0], "one sentinel") {
		t.Errorf("Check of a failover client reports %+v, %v", r, err)
	}
	_ = users.Close()
	h := acquire(t, p.NewLock("a"))
	w := acquireAsync(testContext(t), q.NewLock("a"))
	ws := acquireAsync(testContext(t), q.NewLock("b"))
	release(t, granted(t, ws))
	primary, err := sentinel.PrimaryNow(testContext(t))
	if err != nil {
		t.Fatal(err)
	}
	if err := primary.Kill(); err != nil {
		t.Fatal(err)
	}
	require.Eventually(t, func() bool {
		now, err := sentinel.PrimaryNow(context.Background())
		return err == nil && now != primary
	}, hangLimit, tick, "there is another primary")
	renewals := len(events.of(core.EventRenewed))
	require.Eventually(t, func() bool {
		return h.Err() != nil || len(w) > 0 || len(events.of(core.EventRenewed)) > renewals
	}, hangLimit, tick, "the hold is either renewed or lost")
	if h.Err() == nil && len(w) == 0 { // The new master has the hold.
		if err := h.Release(testContext(t)); err != nil && !errors.Is(err, core.ErrLost) {
			t.Errorf("Release: %v", err)
		}
	}
	next := granted(t, w)
	// Replication is asynchronous: a master that has not received the hold grants the lock to
	// the next waiter, and the first holder detects the loss at its next renewal.
	select {
	case <-h.Done():
	case <-testContext(t).Done():
		t.Error("there are two holders, and the first is not notified of its loss")
	}
	if next.Token() <= h.Token() {
		t.Errorf("the token %d follows %d", next.Token(), h.Token())
	}
	release(t, next)
	release(t, acquire(t, core.Writer(p.NewRWLock("c"))))
}

// The cluster goes on listing a master that it has replaced, until that master is back.
func TestListAndCheckWorkWhileAFormerMasterIsDown(t *testing.T) {
	t.Parallel()
	cluster := testenv.NewRedisCluster(t, testenv.RedisClusterConfig{Masters: 1, Replicas: 1})
	replica := admin(t, cluster.Nodes[1])
	waitForReplication(t, replica)
	require.NoError(t, cluster.Nodes[0].Kill())
	require.NoError(t, replica.Do(t.Context(), "cluster", "failover", "takeover").Err())
	waitForClusterState(t, replica, "ok")

	p := open(t, "redis://"+cluster.Addrs()[1]+"/?mode=cluster", longTimeout())
	defer release(t, acquire(t, p.NewLock("listed")))
	held, err := p.List(testContext(t), "")
	require.NoError(t, err)
	require.Len(t, held, 1)
	_, err = p.Check(testContext(t))
	require.NoError(t, err)
}
