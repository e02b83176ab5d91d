package torture

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/distlock/distlock-go/internal/testenv"
)

// sentinelMaster is the name that testenv gives the master.
const sentinelMaster = "distlock"

// A sentinelGroup is a master, its replica, and the sentinels that watch them. The sentinels start
// no failover by themselves: one that a busy machine caused would have no allowance.
type sentinelGroup struct {
	*testenv.RedisSentinel
	master, replica *testenv.Redis // as they are now
}

// sentinel starts a deployment whose sentinels and master get replaced. The processes learn
// addresses from the sentinels, so they have no proxies.
func (b *backend) sentinel(ctx context.Context) error {
	all, err := testenv.StartRedisSentinel(ctx, testenv.RedisSentinelConfig{DownAfter: time.Hour})
	if err != nil {
		return err
	}
	b.closers = append(b.closers, all.Close)
	s := &sentinelGroup{all, all.Primary, all.Replicas[0]}
	b.redisClients("sentinel", failoverLease, false, func(route) []string { return all.Addrs() })
	b.enableExports()
	cutAll := func() error { return redisCommand(s.master, "CLIENT", "KILL", "TYPE", "normal")() }
	replace := func(name string, move func() error) fault {
		return fault{faultKind{classFailover, name}, 1, func() error {
			if err := s.sync(); err != nil {
				return err
			}
			return b.checkFailover(move)
		}}
	}
	b.faults = faults{
		{faultKind{classCut, "all connections"}, 1, cutAll},
		{faultKind{classSentinel, "all away, and the connections to the master cut"}, 2, func() error {
			return s.whileDown(s.Sentinels, cutAll)
		}},
		{faultKind{classSentinel, "one away"}, 1, func() error {
			return s.whileDown(s.Sentinels[rand.IntN(len(s.Sentinels)):][:1], func() error { return nil })
		}},
		{faultKind{classSentinel, "one stopped"}, 1, func() error { // Only on a busy machine does that cause TILT mode.
			return pause(&s.Sentinels[rand.IntN(len(s.Sentinels))].Server, time.Second)()
		}},
		{faultKind{classSentinel, "all told to remove the master and to monitor it again"}, 2, func() error { return s.monitor(s.master) }},
		replace("planned, with a pause", s.plannedFailover),
		replace("by REMOVE and MONITOR, and the old master killed", s.manualFailover),
	}
	if !b.keepsData() {
		b.faults = append(b.faults, replace("the master killed", func() error {
			b.allowEarlyExpiry(failoverLease) // The replica may not have the last holds.
			defer b.allowEarlyExpiry(0)
			return errors.Join(s.master.Kill(), s.failOver())
		}))
	}
	b.waitHealthy = func(context.Context) error { return redisCommand(s.master, "PING")() }
	b.leftovers = func(ctx context.Context) ([]string, error) { return leftoverKeys(ctx, s.master) }
	return nil
}

// whileDown kills sentinels, calls meanwhile, and restarts them after up to two leases.
func (s *sentinelGroup) whileDown(some []*testenv.Sentinel, meanwhile func() error) (err error) {
	for _, one := range some {
		err = errors.Join(err, one.Kill())
	}
	err = errors.Join(err, meanwhile())
	time.Sleep(rand.N(2 * failoverLease))
	for _, one := range some {
		err = errors.Join(err, one.Start(context.Background()))
	}
	return err
}

// monitor makes all sentinels forget their state, and watch a master from epoch 0.
func (s *sentinelGroup) monitor(master *testenv.Redis) error {
	for _, command := range [][]any{
		{"SENTINEL", "REMOVE", sentinelMaster},
		{"SENTINEL", "MONITOR", sentinelMaster, "127.0.0.1", master.Port(), 2},
		{"SENTINEL", "SET", sentinelMaster, "down-after-milliseconds", time.Hour.Milliseconds()},
	} {
		for _, one := range s.Sentinels {
			if _, err := redisQuery(&one.Server, command...); err != nil {
				return err
			}
		}
		time.Sleep(rand.N(200 * time.Millisecond))
	}
	return nil
}

// sync starts the replica if it is down, and waits until a sentinel could promote it.
func (s *sentinelGroup) sync() error {
	if err := s.follow(); err != nil {
		return err
	}
	if err := awaitReply(&s.replica.Server, "master_link_status:up", "INFO", "replication"); err != nil {
		return err
	}
	first := &s.Sentinels[0].Server
	// For 30 s after a stall, a sentinel accepts the command to fail over, but puts the work off.
	if err := awaitReply(first, "sentinel_tilt:0", "INFO", "sentinel"); err != nil {
		return err
	}
	// With testenv's short timeout, a busy sentinel would abort the failover.
	if _, err := redisQuery(first, "SENTINEL", "SET", sentinelMaster, "failover-timeout", time.Minute.Milliseconds()); err != nil {
		return err
	}
	return awaitReply(first, "master-link-status ok", "SENTINEL", "REPLICAS", sentinelMaster)
}

// follow makes the replica replicate the master. A killed server restarts as an empty master, so
// follow first waits until no process looks for the master there.
func (s *sentinelGroup) follow() error {
	if !s.replica.Running() {
		time.Sleep(2 * time.Second)
	}
	if err := s.replica.Start(context.Background()); err != nil {
		return err
	}
	return redisCommand(s.replica, "REPLICAOF", "127.0.0.1", s.master.Port())()
}

// drain pauses the writes of the master, and waits until the replica has all of them.
func (s *sentinelGroup) drain() error {
	if err := redisCommand(s.master, "CLIENT", "PAUSE", time.Minute.Milliseconds(), "WRITE")(); err != nil {
		return err
	}
	info, err := redisQuery(&s.master.Server, "INFO", "replication")
	if err != nil {
		return err
	}
	return awaitReply(&s.replica.Server, "slave_repl_offset:"+infoField(info, "master_repl_offset")+"\r", "INFO", "replication")
}

// plannedFailover is the failover that docs/failover.md describes, except that the old master
// becomes a replica at once, and not ten seconds later by the sentinels.
func (s *sentinelGroup) plannedFailover() error {
	if err := errors.Join(s.drain(), s.failOver(), s.follow()); err != nil {
		return err
	}
	return redisCommand(s.replica, "CLIENT", "UNPAUSE")()
}

// manualFailover promotes the replica without the sentinels, and reconfigures them afterwards. The
// old master stays down.
func (s *sentinelGroup) manualFailover() error {
	if err := errors.Join(s.drain(), s.master.Kill(), redisCommand(s.replica, "REPLICAOF", "NO", "ONE")()); err != nil {
		return err
	}
	s.master, s.replica = s.replica, s.master
	return s.monitor(s.master)
}

// failOver makes a sentinel promote the replica, and waits until all sentinels report the new
// master.
func (s *sentinelGroup) failOver() error {
	if err := awaitReply(&s.Sentinels[0].Server, "OK", "SENTINEL", "FAILOVER", sentinelMaster); err != nil {
		return err
	}
	s.master, s.replica = s.replica, s.master
	for _, one := range s.Sentinels {
		if err := awaitReply(&one.Server, fmt.Sprintf(" %d]", s.master.Port()), "SENTINEL", "GET-MASTER-ADDR-BY-NAME", sentinelMaster); err != nil {
			return err
		}
	}
	return nil
}

// infoField returns a field of a reply to INFO.
func infoField(info, name string) string {
	_, rest, _ := strings.Cut(info, "\n"+name+":")
	value, _, _ := strings.Cut(rest, "\r")
	return value
}
