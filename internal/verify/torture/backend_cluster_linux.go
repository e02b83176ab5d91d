package torture

import (
	"context"
	"errors"
	"math/rand/v2"
	"strconv"
	"strings"
	"time"

	"github.com/distlock/distlock-go/internal/testenv"
)

// cluster starts a Redis Cluster of three masters with a replica each. The processes learn
// addresses from the nodes, so they have no proxies.
//
// A master is replaced after two seconds of silence. By then all leases that the replica may have
// missed have expired, but it may also have missed a value.
func (b *backend) cluster(ctx context.Context) error {
	c, err := testenv.StartRedisCluster(ctx, testenv.RedisClusterConfig{Replicas: 1, RedisConfig: testenv.RedisConfig{
		Settings: map[string]string{"repl-ping-replica-period": "1"}, // A replica that has not heard from its master yet is not promoted.
	}})
	if err != nil {
		return err
	}
	b.closers = append(b.closers, c.Close)
	b.redisClients("cluster", failoverLease, false, func(route) []string { return c.Addrs() })
	b.enableExports()
	keep := b.keepsData()
	if pickClient := b.client; keep { // Otherwise a master is without its replica for long.
		b.client = func(d *picker, l route) Client {
			c := pickClient(d, l)
			if d.pick("replica_acks", "0", "1") == "0" {
				return c
			}
			if c.Redis != nil {
				c.Redis.ReplicaAcks = 1
			} else {
				c.URL += "&replica_acks=1"
			}
			return c
		}
	}
	const shards, hashSlots = 3, 16384
	known := make(map[string]int)
	b.shard = func(name string) int {
		if _, ok := known[name]; !ok {
			hashSlot, _ := redisQuery(&c.Nodes[0].Server, "CLUSTER", "KEYSLOT", name) // The first call comes before any fault.
			n, _ := strconv.Atoi(hashSlot)
			known[name] = ((n+1)*shards - 1) / hashSlots // as testenv divides the hash slots
		}
		return known[name]
	}
	// pair returns the master and the replica of some shard, when the replica could take over.
	pair := func() (master, replica *testenv.Redis, err error) {
		i := rand.IntN(shards)
		master, replica = c.Nodes[i], c.Nodes[shards+i]
		err = retry(func(context.Context) error {
			master, replica = replica, master
			info, err := redisQuery(&replica.Server, "INFO", "replication")
			if err == nil && !strings.Contains(info, "master_link_status:up") {
				err = errors.New("a shard has no replica that is up to date")
			}
			return err
		})
		return master, replica, errors.Join(err, c.Wait(context.Background()))
	}
	b.faults = faults{
		{faultKind{classCut, "all connections of a master"}, 2, func() error {
			master, _, err := pair()
			return errors.Join(err, redisCommand(master, "CLIENT", "KILL", "TYPE", "normal")())
		}},
		{faultKind{classStopped, "a replica"}, 1, func() error {
			_, replica, err := pair()
			return errors.Join(err, pause(&replica.Server, failoverLease)())
		}},
		{faultKind{classFailover, "planned"}, 1, func() error {
			_, replica, err := pair()
			if err != nil {
				return err
			}
			return b.checkFailover(func() error { return promote(replica) })
		}},
		{faultKind{classFailover, "the master frozen"}, 3, func() error {
			master, replica, err := pair()
			if err != nil {
				return err
			}
			err = b.checkFailover(func() error {
				return errors.Join(master.Pause(), awaitReply(&replica.Server, "role:master", "INFO", "replication"))
			})
			// When the old master resumes, it acts as a master until it hears from another node.
			b.allowEarlyExpiry(failoverLease)
			defer b.allowEarlyExpiry(0)
			if err = errors.Join(err, master.Continue()); err != nil {
				return err
			}
			return awaitReply(&master.Server, "role:slave", "INFO", "replication")
		}},
	}
	if keep {
		b.faults = b.faults[:len(b.faults)-1]
	}
	b.waitHealthy = c.Wait
	b.leftovers = func(ctx context.Context) (left []string, err error) {
		for _, node := range c.Nodes {
			if info, _ := redisQuery(&node.Server, "INFO", "replication"); strings.Contains(info, "role:master") && err == nil {
				var keys []string
				keys, err = leftoverKeys(ctx, node)
				left = append(left, keys...)
			}
		}
		return left, err
	}
	return nil
}

// promote makes a replica replace its master. The masters do not vote for some seconds after the
// shard's last failover, and an attempt times out after five.
func promote(replica *testenv.Redis) error {
	var asked time.Time
	return retry(func(context.Context) error {
		info, err := redisQuery(&replica.Server, "INFO", "replication")
		if strings.Contains(info, "role:master") {
			return nil
		}
		if time.Since(asked) > 6*time.Second {
			asked, err = time.Now(), redisCommand(replica, "CLUSTER", "FAILOVER")()
		}
		return errors.Join(errors.New("the replica was not promoted"), err)
	})
}
