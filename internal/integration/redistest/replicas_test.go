//go:build unix

package redistest

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/redis"
)

// Options under which an acquire would time out before its wait for replicas are refused at
// once.
func TestReplicaTimeoutMustFitIntoACall(t *testing.T) {
	t.Parallel()
	client := goredis.NewClient(&goredis.Options{Addr: "127.0.0.1:1"})
	defer client.Close()
	_, err := redis.New(client, &redis.Options{ReplicaAcks: 1, ReplicaTimeout: 2 * time.Second, Timeout: 2 * time.Second})
	require.ErrorIs(t, err, core.ErrInvalid)
	require.ErrorContains(t, err, "the time for the replicas")
}

func TestReplicaAcks(t *testing.T) {
	t.Parallel()
	master, replica := start(t, testenv.RedisConfig{}), start(t, testenv.RedisConfig{})
	replicate(t, admin(t, replica), master)
	o := longLease()
	o.ReplicaAcks, o.ReplicaTimeout = 1, 5*time.Second
	p, q := open(t, master.URL(), o), open(t, master.URL(), o)
	c := admin(t, master)
	h := acquire(t, p.NewLock("a"))
	r := admin(t, replica)
	if holder(t, r, "a") == "" {
		t.Error("the lock was granted, and its replica does not have it")
	}
	w := acquireAsync(testContext(t), q.NewLock("a"))
	waitForQueueLength(t, c, "a", 1)
	release(t, h)
	release(t, granted(t, w))
	if err := replica.Pause(); err != nil {
		t.Fatal(err)
	}
	o.ReplicaTimeout = 200 * time.Millisecond
	_, err := open(t, master.URL(), o).NewLock("b").Acquire(testContext(t))
	requireReason(t, err, redis.NoReplicas)
	require.Eventually(t, func() bool { return holder(t, c, "b") == "" }, hangLimit, tick, "the unreplicated lock is released")
	if err := replica.Continue(); err != nil {
		t.Fatal(err)
	}
}

// With min-replicas-to-write, a master that has just been promoted refuses writes until it has a replica.
func TestAWaitOutlastsMissingReplicas(t *testing.T) {
	t.Parallel()
	master := start(t, testenv.RedisConfig{Settings: map[string]string{"min-replicas-to-write": "1"}})
	c := admin(t, master)
	if c.Eval(t.Context(), "return redis.call('del', KEYS[1])", []string{"probe"}).Err() == nil {
		require.Contains(t, c.Info(t.Context(), "server").Val(), "redis_version:6.")
		t.Skip("Redis 6 ignores min-replicas-to-write in scripts")
	}
	lock := open(t, master.URL(), longTimeout()).NewLock("a")
	_, err := lock.TryAcquire(testContext(t))
	requireReason(t, err, redis.NoReplicas)
	require.Equal(t, core.NotReady, core.Explain(err).Class)

	before := commandCount(t, c, "evalsha")
	waiter := acquireAsync(testContext(t), lock)
	require.Eventually(t, func() bool { return commandCount(t, c, "evalsha") > before+2 }, hangLimit, tick, "the wait tries again")
	require.NoError(t, c.ConfigSet(t.Context(), "min-replicas-to-write", "0").Err())
	release(t, granted(t, waiter))
}

// A request that is redirected, because the hash slot has moved or is migrating, is acknowledged
// by the replicas of the node that executes it.
func TestReplicaAcksFollowTheSlot(t *testing.T) {
	t.Parallel()
	cluster := testenv.NewRedisCluster(t, testenv.RedisClusterConfig{Masters: 3, Replicas: 1})
	o := longTimeout()
	o.Lease, o.ReplicaAcks, o.ReplicaTimeout = time.Minute, 1, 5*time.Second
	for _, n := range cluster.Nodes[3:] {
		waitForReplication(t, admin(t, n))
	}
	p := open(t, "redis://"+strings.Join(cluster.Addrs(), ",")+"/?mode=cluster", o)
	c := admin(t, cluster.Nodes[0])
	for _, name := range []string{"asked", "moved"} {
		hashSlot := int(c.ClusterKeySlot(context.Background(), "distlock:{"+name+"}").Val())
		objects := []core.Lock{p.NewLock(name), core.Writer(p.NewRWLock(name)), p.NewSemaphore(name, 2)}
		if name == "moved" { // The client has cached the hash slot's old master.
			for _, l := range objects {
				release(t, acquire(t, l))
			}
			move(t, cluster.Nodes[:3], hashSlot)
			for _, l := range objects {
				release(t, acquire(t, l))
			}
			continue
		}
		m := migrate(t, cluster.Nodes[:3], hashSlot)
		seen := infoNumber(m.target.Info(context.Background(), "commandstats").Val(), "cmdstat_asking:calls=")
		var ws []<-chan acquireResult
		for _, l := range objects {
			ws = append(ws, acquireAsync(testContext(t), l))
		}
		require.Eventually(t, func() bool {
			return infoNumber(m.target.Info(context.Background(), "commandstats").Val(), "cmdstat_asking:calls=") >= seen+len(objects)
		}, hangLimit, tick, "the requests are redirected to the next master")
		m.end()
		for _, w := range ws {
			release(t, granted(t, w))
		}
	}
}

// A user that may not call WAIT gets a permission error, not an error about slow replicas.
func TestReplicaAcksWithoutPermissionForWait(t *testing.T) {
	t.Parallel()
	server := start(t, testenv.RedisConfig{})
	c := admin(t, server)
	rules := slices.DeleteFunc(redis.ACL("", false), func(r string) bool { return r == "+wait" })
	setUser(t, c, append([]string{"hasty", "on", ">pw"}, rules...))
	o := longTimeout()
	o.Lease, o.ReplicaAcks = 10*time.Minute, 1
	p := open(t, withUser(t, server.URL(), "hasty", "pw"), o)
	for _, l := range []core.Lock{p.NewLock("a"), core.Writer(p.NewRWLock("a")), p.NewSemaphore("a", 1)} {
		_, err := l.Acquire(testContext(t))
		requireReason(t, err, redis.NoPermission)
	}
	require.Eventually(t, func() bool {
		return c.Exists(context.Background(), "distlock:{a}", "distlock:{a}:rw", "distlock:{a}:sem").Val() == 0
	}, hangLimit, tick, "the granted lock is released")
}
