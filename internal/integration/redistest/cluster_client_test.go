//go:build unix

package redistest

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/redis"
)

// A scriptPrefix is a hook that adds a prefix to the keys of scripts.
type scriptPrefix struct {
	prefix   string
	onNodes  bool // the hook is that of each node, and not of the cluster
	restores bool // the hook removes the prefix again when the command has its reply
}

func (scriptPrefix) DialHook(next goredis.DialHook) goredis.DialHook          { return next }
func (scriptPrefix) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook { return next }

func (h scriptPrefix) ProcessPipelineHook(next goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []goredis.Cmder) error {
		for _, cmd := range cmds {
			if cmd.Name() != "eval" && cmd.Name() != "evalsha" {
				continue
			}
			keys := cmd.Args()[3 : 3+cmd.Args()[2].(int)]
			if h.restores {
				defer copy(keys, slices.Clone(keys))
			}
			for i, key := range keys {
				keys[i] = h.prefix + key.(string)
			}
		}
		return next(ctx, cmds)
	}
}

// onClusterClient returns a provider on a cluster client of the user's, which has a hook.
func onClusterClient(t *testing.T, cluster *testenv.RedisCluster, hook scriptPrefix, replicaTimeout time.Duration) *redis.Provider {
	client := goredis.NewClusterClient(&goredis.ClusterOptions{Addrs: cluster.Addrs(), ReadTimeout: time.Minute})
	t.Cleanup(func() { _ = client.Close() })
	if hook.onNodes {
		client.OnNewNode(func(node *goredis.Client) { node.AddHook(hook) })
	} else {
		client.AddHook(hook)
	}
	o := longTimeout()
	o.ReplicaAcks = 1
	o.ReplicaTimeout = replicaTimeout
	p, err := redis.New(client, o)
	require.NoError(t, err)
	t.Cleanup(func() { _ = p.Close() })
	return p
}

// Of two masters, only the second has a replica. Whatever a hook does to the keys, only that master grants.
func TestReplicaAcksCountTheReplicasOfTheKeysMaster(t *testing.T) {
	t.Parallel()
	cluster := testenv.NewRedisCluster(t, testenv.RedisClusterConfig{Masters: 2, Replicas: 1})
	waitForReplication(t, admin(t, cluster.Nodes[3]))
	require.NoError(t, cluster.Nodes[2].Kill()) // the replica of the first master
	c := admin(t, cluster.Nodes[0])
	const firstSlotOfSecondMaster = 16384 / 2

	// The hash slots of the tags {b} and {a} are 3300 and 15495, so these prefixes move all keys to one master.
	for _, prefix := range []string{"", "app:", "{b}", "{a}"} {
		patient := onClusterClient(t, cluster, scriptPrefix{prefix: prefix}, 5*time.Second)
		hasty := onClusterClient(t, cluster, scriptPrefix{prefix: prefix}, 100*time.Millisecond)
		var attempts sync.WaitGroup
		for i := range 8 {
			name := fmt.Sprint("invoice ", i)
			hasReplica := c.ClusterKeySlot(t.Context(), prefix+"{"+name+"}").Val() >= firstSlotOfSecondMaster
			p := hasty
			if hasReplica {
				p = patient
			}
			for _, lock := range []core.Lock{p.NewLock(name), core.Writer(p.NewRWLock(name)), p.NewSemaphore(name, 2)} {
				attempts.Go(func() {
					_, err := lock.TryAcquire(testContext(t))
					if hasReplica {
						assert.NoError(t, err, "%q with the prefix %q", name, prefix)
					} else {
						assert.ErrorContains(t, err, "0 of 1 replicas", "%q with the prefix %q", name, prefix)
					}
				})
			}
		}
		attempts.Wait()
	}
}

// An import and a hold for a fixed time have their own scripts.
func TestReplicaAcksConfirmEveryKindOfGrant(t *testing.T) {
	t.Parallel()
	cluster := testenv.NewRedisCluster(t, testenv.RedisClusterConfig{Masters: 1, Replicas: 1})
	waitForReplication(t, admin(t, cluster.Nodes[1]))
	for _, hook := range []scriptPrefix{{prefix: "cluster:"}, {prefix: "node:", onNodes: true}} {
		p := onClusterClient(t, cluster, hook, 5*time.Second)
		exported, err := core.Export(testContext(t), acquire(t, p.NewLock("passed on")))
		require.NoError(t, err)
		h, err := core.Import(testContext(t), p.NewLock("passed on"), exported)
		require.NoError(t, err)
		release(t, h)
		require.NoError(t, core.HoldFor(testContext(t), p.NewLock("fixed"), time.Minute))
	}
}

// A hook that hides the real keys leaves no way to ask the right master. The lock is then given back.
func TestReplicaAcksRefuseAHookThatHidesTheKeys(t *testing.T) {
	t.Parallel()
	cluster := testenv.NewRedisCluster(t, testenv.RedisClusterConfig{Masters: 1, Replicas: 1})
	waitForReplication(t, admin(t, cluster.Nodes[1]))
	p := onClusterClient(t, cluster, scriptPrefix{prefix: "app:", restores: true}, 5*time.Second)
	_, err := p.NewLock("a").TryAcquire(testContext(t))
	requireReason(t, err, redis.NoReplicas)
	require.Contains(t, err.Error(), "Namespace")
	c := admin(t, cluster.Nodes[0])
	require.Equal(t, int64(1), c.Exists(t.Context(), "app:distlock:{a}:f").Val(), "the lock was granted")
	require.Eventually(t, func() bool { return c.Exists(t.Context(), "app:distlock:{a}").Val() == 0 }, hangLimit, tick, "the lock is released")
}
