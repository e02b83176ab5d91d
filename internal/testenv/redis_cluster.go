//go:build unix

package testenv

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
)

// RedisClusterConfig configures a cluster.
type RedisClusterConfig struct {
	RedisConfig
	Masters   int           // 0 means 3
	Replicas  int           // of each master
	DownAfter time.Duration // how long a node may be silent until it counts as down; 0 means two seconds
}

// RedisCluster is a private Redis Cluster.
type RedisCluster struct {
	// Nodes are the masters, in the order of their hash slots, and then the replicas,
	// of the first master first. Failovers do not reorder them.
	Nodes   []*Redis
	masters int
}

// NewRedisCluster starts a cluster for one test, like [NewRedis].
func NewRedisCluster(tb testing.TB, cfg RedisClusterConfig) *RedisCluster {
	tb.Helper()
	return startForTest(tb, func(ctx context.Context) (*RedisCluster, error) { return StartRedisCluster(ctx, cfg) })
}

// StartRedisCluster starts a cluster and returns when all its nodes agree that
// it is complete. The caller must Close it.
func StartRedisCluster(ctx context.Context, cfg RedisClusterConfig) (*RedisCluster, error) {
	cfg.Masters = cmp.Or(cfg.Masters, 3)
	nodes, err := startAll(cfg.Masters*(1+cfg.Replicas), func() (*Redis, error) {
		return startRedis(ctx, cfg.RedisConfig, []string{
			"--cluster-enabled", "yes",
			"--cluster-config-file", "nodes.conf",
			"--cluster-node-timeout", "2000",
		})
	})
	c := &RedisCluster{Nodes: nodes, masters: cfg.Masters}
	if err == nil {
		err = c.form(ctx, cfg.Replicas)
	}
	if err == nil && cfg.DownAfter > 0 {
		for _, node := range c.Nodes {
			err = errors.Join(err, node.withClient(func(client *redis.Client) error {
				return client.ConfigSet(ctx, "cluster-node-timeout", strconv.FormatInt(cfg.DownAfter.Milliseconds(), 10)).Err()
			}))
		}
	}
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// form joins independent nodes into one cluster.
//
// Each node gets its own epoch before it meets another. Nodes with equal epochs keep changing them for seconds. If a master
// dies meanwhile, its replica may know an older epoch than the voters do, and then never wins an election.
func (c *RedisCluster) form(ctx context.Context, replicas int) error {
	const hashSlots = 16384
	for i, node := range c.Nodes {
		err := node.withClient(func(client *redis.Client) error {
			if err := client.Do(ctx, "cluster", "set-config-epoch", i+1).Err(); err != nil {
				return err
			}
			if err := client.ClusterMeet(ctx, "127.0.0.1", fmt.Sprint(c.Nodes[0].Port())).Err(); err != nil {
				return err
			}
			if i >= c.masters {
				return nil
			}
			return client.ClusterAddSlotsRange(ctx, i*hashSlots/c.masters, (i+1)*hashSlots/c.masters-1).Err()
		})
		if err != nil {
			return err
		}
	}
	if err := c.waitForAll(ctx, func(info clusterInfo) bool { return info["cluster_known_nodes"] == fmt.Sprint(len(c.Nodes)) }); err != nil {
		return err
	}
	for i, node := range c.Nodes[c.masters:] {
		if err := node.replicate(ctx, c.Nodes[i/replicas]); err != nil {
			return err
		}
	}
	return c.Wait(ctx)
}

// Wait returns when every node says that the cluster is complete.
func (c *RedisCluster) Wait(ctx context.Context) error {
	return c.waitForAll(ctx, func(info clusterInfo) bool { return info["cluster_state"] == "ok" })
}

func (c *RedisCluster) waitForAll(ctx context.Context, on func(clusterInfo) bool) error {
	return retry(ctx, startTimeout, func(ctx context.Context) error {
		for _, node := range c.Nodes {
			info, err := node.clusterInfo(ctx)
			if err != nil {
				return err
			}
			if !on(info) {
				return fmt.Errorf("testenv: the cluster does not form: node %s says %v", node.Addr(), info)
			}
		}
		return nil
	})
}

// replicate makes the node a replica. The node may not know its master
// yet.
func (r *Redis) replicate(ctx context.Context, master *Redis) error {
	return retry(ctx, startTimeout, func(ctx context.Context) error {
		var id string
		err := master.withClient(func(client *redis.Client) (err error) {
			id, err = client.ClusterMyID(ctx).Result()
			return err
		})
		if err != nil {
			return err
		}
		return r.withClient(func(client *redis.Client) error { return client.ClusterReplicate(ctx, id).Err() })
	})
}

// Addrs returns the host:port of every node.
func (c *RedisCluster) Addrs() []string { return addrs(c.Nodes) }

// Close kills all nodes and removes their data.
func (c *RedisCluster) Close() error { return closeAll(c.Nodes) }
