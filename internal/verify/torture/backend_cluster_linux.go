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
//
// A frozen master that resumes acts as a master until it hears from another node. The manual promises
// that it grants nothing only if all processes set replica_acks. So a round either gives them that
// option, or keeps the former master from writing. No overlap is excused in either case.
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
	formerMasterWrites := !keep && b.roundSettings.pick("former_master", "writes", "paused") == "writes"
	switch {
	case keep:
		b.pickReplicaAcks("0", "1")
	case formerMasterWrites:
		b.pickReplicaAcks("1")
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
			return b.checkFailover(func() error {
				if formerMasterWrites {
					return replaceFrozen(master, replica)
				}
				if err := redisCommand(master, "CLIENT", "PAUSE", time.Hour.Milliseconds(), "WRITE")(); err != nil {
					return err
				}
				return errors.Join(replaceFrozen(master, replica), redisCommand(master, "CLIENT", "UNPAUSE")())
			})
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

// pickReplicaAcks makes each process pick one of the values for the option replica_acks.
func (b *backend) pickReplicaAcks(values ...string) {
	pickClient := b.client
	b.client = func(d *picker, l route) Client {
		c := pickClient(d, l)
		if d.pick("replica_acks", values...) == "0" {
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

// replaceFrozen freezes a master until its replica has replaced it, and returns when the former master is a
// replica. The freeze lasts up to a lease longer, so that some processes use the new master while the requests
// of others still wait at the former one.
func replaceFrozen(master, replica *testenv.Redis) error {
	if err := master.Pause(); err != nil {
		return err
	}
	err := awaitReply(&replica.Server, "role:master", "INFO", "replication")
	time.Sleep(rand.N(failoverLease))
	if err = errors.Join(err, master.Continue()); err != nil {
		return err
	}
	return awaitReply(&master.Server, "role:slave", "INFO", "replication")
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
