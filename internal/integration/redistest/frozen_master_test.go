//go:build unix

package redistest

import (
	"slices"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/redis"
)

// A master of a cluster that was frozen and replaced acts as a master for a moment when it resumes. It can then
// grant a lock that is held on the new master. The second holder learns of its loss, and the first keeps the lock.
func TestTheGrantOfAReplacedMasterIsReportedAsLost(t *testing.T) {
	t.Parallel()
	first, second := tryOnReplacedMaster(t, longLease())
	if second.err != nil {
		t.Logf("the former master or the provider had heard of the failover in time: %v", second.err)
	} else {
		require.ErrorIs(t, second.h.Release(testContext(t)), core.ErrLost)
	}
	release(t, first)
}

// The replica has left the former master, and so acknowledges no such grant.
func TestReplicaAcksRefuseTheGrantOfAReplacedMaster(t *testing.T) {
	t.Parallel()
	o := longLease()
	o.ReplicaAcks = 1
	o.ReplicaTimeout = 5 * time.Second
	first, second := tryOnReplacedMaster(t, o)
	require.Error(t, second.err, "the lock has two holders")
	t.Log(second.err)
	release(t, first)
}

// tryOnReplacedMaster freezes a master until it is replaced, and takes a lock on the new master. A provider with the
// options, which still uses the frozen master, then tries the same lock. The function returns the first hold and the
// result of that try, after the former master has resumed and become a replica.
func tryOnReplacedMaster(t *testing.T, o *redis.Options) (first core.Handle, second acquireResult) {
	t.Helper()
	cluster := testenv.NewRedisCluster(t, testenv.RedisClusterConfig{Replicas: 1})
	master := admin(t, cluster.Nodes[0])
	replica := admin(t, cluster.Nodes[3])
	waitForReplication(t, replica)
	name := nameOnFirstMaster(t, master)
	late := open(t, "redis://"+cluster.Nodes[0].Addr()+"/?mode=cluster", o)
	release(t, acquire(t, late.NewLock(name))) // The provider has a connection now, and the master has the scripts.
	require.NoError(t, master.Set(t.Context(), "mark:{"+name+"}", 1, 0).Err())
	require.Eventually(t, func() bool {
		return len(replica.Keys(t.Context(), "mark:*").Val()) > 0
	}, hangLimit, tick, "the replica has the mark, and so the release")

	require.NoError(t, cluster.Nodes[0].Pause())
	for _, node := range cluster.Nodes[1:] {
		c := admin(t, node)
		waitForMaster(t, c, cluster.Nodes[3])
		waitForClusterState(t, c, "ok")
	}
	first = acquire(t, open(t, "redis://"+cluster.Nodes[3].Addr()+"/?mode=cluster", longLease()).NewLock(name))

	tried := make(chan acquireResult, 1)
	go func() {
		h, err := late.NewLock(name).TryAcquire(testContext(t))
		tried <- acquireResult{h: h, err: err}
	}()
	time.Sleep(200 * time.Millisecond) // The request is on its way, and not so late that the provider would doubt the reply.
	require.NoError(t, cluster.Nodes[0].Continue())
	waitForMaster(t, master, cluster.Nodes[3])
	require.NoError(t, cluster.Wait(testContext(t)))
	return first, <-tried
}

// waitForMaster waits until the node of c says that the first hash slot belongs to master.
func waitForMaster(t *testing.T, c *goredis.Client, master *testenv.Redis) {
	t.Helper()
	require.Eventually(t, func() bool {
		return slices.ContainsFunc(c.ClusterSlots(t.Context()).Val(), func(hashSlots goredis.ClusterSlot) bool {
			return hashSlots.Start == 0 && hashSlots.Nodes[0].Addr == master.Addr()
		})
	}, hangLimit, tick, "the node knows the new master")
}
