package torture

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"golang.org/x/sync/errgroup"

	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
	"github.com/distlock/distlock-go/redis"
)

const (
	redisLease = 400 * time.Millisecond

	// A RedLock vote is valid for half of its lease. On a busy machine one reply takes a quarter of
	// a second, so with a shorter lease no acquire would succeed.
	redlockLease = 1200 * time.Millisecond

	// Holds outlast a planned failover, and none outlasts that of a silent master of a cluster.
	failoverLease = 1200 * time.Millisecond
)

// redisClients sets the durations of holds and waits on Redis, and how each process picks its
// client. addrs returns the servers' addresses for a process, and logins are the users that the
// servers know.
func (b *backend) redisClients(mode string, lease time.Duration, quarantine bool, addrs func(route) []string, logins ...string) {
	timeout := time.Second + lease.Truncate(time.Second)
	terms := RedisOptions{Lease: lease, Claim: lease / 2, WaitLease: timeout, Timeout: timeout, Quarantine: quarantine}
	if terms.RawNames = b.roundSettings.pick("names", "namespace", "raw") == "raw"; terms.RawNames {
		logins = nil // Those users have only the keys of the namespace.
	}
	b.lease, b.maxIdle, b.maxSilence = lease, lease+terms.Claim, lease
	b.client = func(d *picker, l route) Client {
		protocol, _ := strconv.Atoi(d.pick("protocol", "2", "3"))
		if d.pick("client", "url", "go-redis") == "go-redis" {
			c := &RedisClient{Mode: mode, Addrs: addrs(l), Protocol: protocol, Options: terms}
			if d.pick("pool", "default", "3-busy") != "default" {
				c.Pool = 3
			}
			return Client{Redis: c}
		}
		login, params := "", fmt.Sprintf("protocol=%d&%s", protocol, terms.params())
		if len(logins) > 0 {
			if user := d.pick("login", append([]string{"default"}, logins...)...); user != "default" {
				login = user + ":" + redisPassword + "@"
			}
		}
		if mode != "" {
			params += "&mode=" + mode
		}
		if mode == "sentinel" {
			params += "&master=" + sentinelMaster
		}
		return Client{URL: "redis://" + login + strings.Join(addrs(l), ",") + "/?" + params}
	}
}

// The users of redisUsers: one with the minimum rights, and one whose waiters must poll.
const (
	leastRights   = "least-rights"
	noChannels    = "no-channels"
	redisPassword = "torture"
)

// redisUsers returns the settings of a server that knows these users, also after a restart.
func (b *backend) redisUsers() (settings map[string]string, err error) {
	file, err := b.serverFile(fmt.Sprintf("user default on nopass ~* &* +@all\nuser %[1]s on >%[3]s %[4]s\nuser %[2]s on >%[3]s %[4]s resetchannels\n",
		leastRights, noChannels, redisPassword, strings.Join(redis.ACL("", false), " ")))
	return map[string]string{"aclfile": file}, err
}

// appendOnly makes a server keep its data over a kill. For that it is enough that each write is in
// the page cache before the reply, so nothing is synced.
func appendOnly(settings map[string]string) {
	settings["appendonly"], settings["appendfsync"] = "yes", "no"
}

// redis starts one server. Either it keeps its data over a kill, or it keeps nothing and all
// processes use a quarantine.
func (b *backend) redis(ctx context.Context) error {
	clocks, err := b.clocks(1)
	if err != nil {
		return err
	}
	users, err := b.redisUsers()
	if err != nil {
		return err
	}
	keep := b.keepsData()
	policy := b.evictionPolicy(users, keep)
	durable := keep || b.roundSettings.pick("restart", "appendonly", "quarantine") == "appendonly"
	if durable {
		appendOnly(users)
	}
	srv, err := testenv.StartRedis(ctx, testenv.RedisConfig{Settings: users, Env: clocks[0].Environ()})
	if err != nil {
		return err
	}
	b.closers = append(b.closers, srv.Close)
	network := b.network(srv.Addr())
	b.redisClients("", redisLease, !durable, route.addrs, leastRights, noChannels)
	b.enableExports()
	if !durable || policy == allkeysPolicy {
		b.ownLeases = b.ownLeases[:1] // A process that holds back grants does not know of a longer lease.
	}
	const farthest = time.Second // by how much the clock is set
	spaced := spacedBy(farthest)
	// A process converts the server's times by its last reply. If that reply came while the clock
	// was stepped, the process may trust a delayed grant until the next reply (see
	// redis/internal/server/grant.go). A waiter gets a reply now and then, if its network works.
	const noted = time.Second
	crash := fault{faultKind{classServer, "killed and started"}, 3, func() error { return killAndRestart(&srv.Server) }}
	if !durable {
		crash = fault{faultKind{classServer, "killed, and started empty"}, 2, spaced(crash.inject)}
	}
	b.faults = faults{
		{faultKind{classCut, "all connections"}, 3, network.cut},
		{faultKind{classCut, "the subscriptions"}, 1, redisCommand(srv, "CLIENT", "KILL", "TYPE", "pubsub")},
		{faultKind{classImpaired, "slow"}, 1, network.slow},
		{faultKind{classImpaired, "silent past the lease"}, 1, func() error { return network.silence(rand.N(2 * redisLease)) }},
		{faultKind{classImpaired, "losing replies"}, 1, func() error { return network.lose(faultproxy.Down) }},
		{faultKind{classImpaired, "losing single messages"}, 1, network.dropPushes},
		{faultKind{classImpaired, "losing requests"}, 1, func() error { return network.lose(faultproxy.Up) }},
		{faultKind{classStopped, "past the lease"}, 1, pause(&srv.Server, 3*redisLease/2)},
		{faultKind{classDuplicated, "the copy late"}, 2, func() error { return network.duplicate(redisDuplicator(srv.Addr()), 2*redisLease) }},
		crash,
		{faultKind{classData, "scripts flushed"}, 1, redisCommand(srv, "SCRIPT", "FLUSH")},
		{faultKind{classDisk, "for the snapshot"}, 1, failSnapshot(srv)},
	}
	switch policy {
	case noEviction:
		b.faults = append(b.faults, fault{faultKind{classDisk, "of memory"}, 1, exhaustMemory(srv, "0")},
			// Leases expire early when the clock is set ahead, or set right after it was behind.
			// Holders cannot be notified before their next renewal. The same is true when all leases
			// are deleted. A server that evicts its last tokens relies on its clock.
			fault{faultKind{classClock, "for a while"}, 1, spaced(func() error {
				return stepClock(clocks[0], farthest, rand.N(redisLease), func() { b.allowEarlyExpiry(noted) })
			})})
	case allkeysPolicy:
		// A restart within a lease of an eviction is not covered.
		b.faults = append(b.faults, fault{faultKind{classDisk, "of memory, and any key evicted"}, 6, func() error {
			defer time.Sleep(2 * redisLease)
			return errors.Join(redisCommand(srv, "CONFIG", "SET", "maxmemory", "1")(), redisCommand(srv, "CONFIG", "SET", "maxmemory", memoryLimit)())
		}})
	default:
		b.faults = append(b.faults, fault{faultKind{classDisk, "of memory, and all keys with a TTL evicted"}, 3, exhaustMemory(srv, memoryLimit)})
		b.keepFull(srv)
	}
	if !keep {
		b.faults = append(b.faults, fault{faultKind{classData, "all of it"}, 2, spaced(func() error {
			b.allowEarlyExpiry(0)
			defer b.allowEarlyExpiry(0)
			return redisCommand(srv, "FLUSHALL")()
		})})
	}
	b.waitHealthy = func(ctx context.Context) error { return redisCommand(srv, "PING")() }
	b.leftovers = func(ctx context.Context) ([]string, error) { return leftoverKeys(ctx, srv) }
	return nil
}

// redlock starts three servers, which in some rounds lose their data when they are killed. One
// server has a fault at a time, or two are paused.
func (b *backend) redlock(ctx context.Context) error {
	clocks, err := b.clocks(3)
	if err != nil {
		return err
	}
	users, err := b.redisUsers()
	if err != nil {
		return err
	}
	keep := b.keepsData()
	if keep {
		appendOnly(users)
	}
	policy := b.evictionPolicy(users, true)
	var nodes testenv.RedisNodes
	b.closers = append(b.closers, func() error { return nodes.Close() })
	for _, c := range clocks {
		n, err := testenv.StartRedis(ctx, testenv.RedisConfig{Settings: users, Env: c.Environ()})
		if err != nil {
			return err
		}
		nodes = append(nodes, n)
	}
	for _, n := range nodes {
		b.network(n.Addr())
		if policy != noEviction {
			b.keepFull(n)
		}
	}
	b.redisClients("redlock", redlockLease, false, route.addrs, leastRights, noChannels)
	one := func(class, name string, often int, do func(i int) error) {
		b.faults = append(b.faults, fault{faultKind{class, name}, often, func() error { return do(rand.IntN(len(nodes))) }})
	}
	one(classCut, "all connections of one", 3, func(i int) error { return b.networks[i].cut() })
	one(classImpaired, "of one silent past the lease", 1, func(i int) error { return b.networks[i].silence(rand.N(2 * redlockLease)) })
	one(classImpaired, "of one losing replies", 1, func(i int) error { return b.networks[i].lose(faultproxy.Down) })
	one(classImpaired, "of one losing single messages", 1, func(i int) error { return b.networks[i].dropPushes() })
	one(classDuplicated, "to one, the copy late", 2, func(i int) error { return b.networks[i].duplicate(redisDuplicator(nodes[i].Addr()), redlockLease) })
	one(classStopped, "two past the lease", 1, func(i int) error {
		var both errgroup.Group
		for _, n := range []*testenv.Redis{nodes[i], nodes[(i+1)%len(nodes)]} {
			both.Go(pause(&n.Server, 3*redlockLease/2))
		}
		return both.Wait()
	})
	one(classStopped, "one past the lease", 1, func(i int) error { return pause(&nodes[i].Server, 3*redlockLease/2)() })
	if keep {
		one(classServer, "one killed and started", 3, func(i int) error { return killAndRestart(&nodes[i].Server) })
	} else {
		one(classServer, "one killed, and started empty", 3, func(i int) error { return killAndRestart(&nodes[i].Server) })
		one(classData, "all of one", 1, func(i int) error { return redisCommand(nodes[i], "FLUSHALL")() })
	}
	one(classDisk, "of memory on one", 1, func(i int) error { return exhaustMemory(nodes[i], cmp.Or(users["maxmemory"], "0"))() })
	one(classDisk, "for the snapshot of one", 1, func(i int) error { return failSnapshot(nodes[i])() })
	// The step is the allowed difference between clocks: only then are tokens promised to grow over
	// restarts of servers without their data. internal/integration/redlocktest tests larger steps.
	if policy == noEviction {
		one(classClock, "of one for longer than the lease", 1, func(i int) error {
			return stepClock(clocks[i], redlockLease/4, 3*redlockLease/2, func() {})
		})
	}
	b.waitHealthy = func(ctx context.Context) error {
		for _, n := range nodes {
			if err := redisCommand(n, "PING")(); err != nil {
				return err
			}
		}
		return nil
	}
	b.leftovers = func(ctx context.Context) (left []string, err error) {
		for _, n := range nodes {
			l, err := leftoverKeys(ctx, n)
			if err != nil {
				return nil, err
			}
			left = append(left, l...)
		}
		return left, nil
	}
	return nil
}

// exhaustMemory returns a fault in which a server refuses commands that need memory, for up to two
// leases, and evicts all that it may. Then it has the limit again.
func exhaustMemory(server *testenv.Redis, limit string) func() error {
	return func() error {
		if err := redisCommand(server, "CONFIG", "SET", "maxmemory", "1")(); err != nil {
			return err
		}
		time.Sleep(rand.N(2 * redisLease))
		return redisCommand(server, "CONFIG", "SET", "maxmemory", limit)()
	}
}

// failSnapshot returns a fault in which a server cannot write its snapshot, as if its disk was
// full, and so refuses all writes for up to two leases.
func failSnapshot(server *testenv.Redis) func() error {
	return func() (err error) {
		c, ctx := server.Client(), context.Background()
		defer c.Close()
		set, err := c.ConfigGet(ctx, "dir").Result()
		if err != nil {
			return err
		}
		dir := set["dir"]
		if err := os.Chmod(dir, 0o500); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, os.Chmod(dir, 0o700)) }()
		if err := c.ConfigSet(ctx, "save", "3600 1000000").Err(); err != nil {
			return err
		}
		for !strings.Contains(c.Info(ctx, "persistence").Val(), "rdb_last_bgsave_status:err") {
			_ = c.BgSave(ctx).Err() // A save may be in progress.
			time.Sleep(time.Millisecond)
		}
		time.Sleep(rand.N(2 * redisLease))
		return c.ConfigSet(ctx, "save", "").Err()
	}
}

func redisCommand(server *testenv.Redis, words ...any) func() error {
	return func() error {
		c := server.Client()
		defer c.Close()
		return c.Do(context.Background(), words...).Err()
	}
}

// redisQuery returns the reply of a server or a sentinel, as fmt prints it.
func redisQuery(server *testenv.Server, words ...any) (string, error) {
	c := goredis.NewClient(&goredis.Options{Addr: server.Addr(), Protocol: 2, MaxRetries: -1, DialerRetries: 1})
	defer c.Close()
	reply, err := c.Do(context.Background(), words...).Result()
	return fmt.Sprint(reply), err
}

// awaitReply repeats a command until the reply contains text.
func awaitReply(server *testenv.Server, text string, words ...any) error {
	return retry(func(ctx context.Context) error {
		reply, err := redisQuery(server, words...)
		if err == nil && !strings.Contains(reply, text) {
			err = fmt.Errorf("the reply of %s to %v lacks %q: %s", server.Addr(), words, text, reply)
		}
		if err != nil {
			sleep(ctx, 50*time.Millisecond)
		}
		return err
	})
}

// leftoverKeys waits until the server has only the keys that are kept on purpose (token counters,
// values, guards against restarts, process identities, and what concerns eviction), and returns any others.
func leftoverKeys(ctx context.Context, server *testenv.Redis) ([]string, error) {
	c := server.Client()
	defer c.Close()
	kept := regexp.MustCompile(`:(f|word|guard)$|:(i|sweep|evictions):|^cache:`)
	internalGuard := regexp.MustCompile(`\x00distlock\x00.*:g$`)
	return awaitNoLeftovers(ctx, 5*time.Second, func() ([]string, error) {
		var left []string
		onlyInternalGuards := true
		keys := c.Scan(ctx, 0, "*", 1000).Iterator()
		for key := range keys.Vals(ctx) {
			if !kept.MatchString(key) {
				left = append(left, fmt.Sprintf("key %s of %s, %v to live", key, server.Addr(), c.PTTL(ctx, key).Val()))
				onlyInternalGuards = onlyInternalGuards && internalGuard.MatchString(key)
			}
		}
		if left != nil && onlyInternalGuards {
			return left, errors.Join(keys.Err(), sweepGuards(ctx, c))
		}
		return left, keys.Err()
	})
}

// sweepGuards removes the guards of dead holders, as the next provider would. Nobody may have acquired an
// internal lock since its holder was killed.
func sweepGuards(ctx context.Context, c *goredis.Client) error {
	p, err := redis.New(c, nil)
	if err != nil {
		return err
	}
	_, err = p.Sweep(ctx)
	return errors.Join(err, p.Close())
}
