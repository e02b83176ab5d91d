//go:build unix

package redistest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
	"github.com/distlock/distlock-go/redis"
)

// A server that lets no script read its clock, by TIME or by PEXPIRETIME, ends a wait at
// once with an error that names the command.
func TestAServerWithoutAClockIsUnsupported(t *testing.T) {
	t.Parallel()
	server := start(t, testenv.RedisConfig{Settings: map[string]string{"rename-command TIME": ""}})
	if c := admin(t, server); hasExpiryTimes(t, c) {
		setUser(t, c, []string{"default", "-pexpiretime"})
	}
	p := open(t, server.URL(), longTimeout())
	_, err := p.NewLock("a").Acquire(testContext(t))
	requireReason(t, err, redis.Unsupported)
	require.ErrorContains(t, err, "does not let scripts call TIME")
	_, err = p.Check(testContext(t))
	requireReason(t, err, redis.Unsupported)

	l, err := redis.OpenRedLock([]string{server.URL()}, longTimeout())
	require.NoError(t, err)
	defer l.Close()
	_, err = l.NewLock("a").Acquire(testContext(t))
	require.ErrorIs(t, err, errors.ErrUnsupported)
}

// On a server without INFO, as behind some proxies, locks work, and Check only warns.
func TestCheckWithoutInfo(t *testing.T) {
	t.Parallel()
	p := open(t, start(t, testenv.RedisConfig{Settings: map[string]string{"rename-command INFO": ""}}).URL(), longTimeout())
	release(t, acquire(t, p.NewLock("a")))
	report, err := p.Check(testContext(t))
	require.NoError(t, err)
	require.Contains(t, strings.Join(report.Warnings, "\n"), "INFO is not permitted or not supported")
}

func TestCheckWithoutMessages(t *testing.T) {
	t.Parallel()
	for _, command := range []string{"SUBSCRIBE", "PUBLISH"} {
		p := open(t, start(t, testenv.RedisConfig{Settings: map[string]string{"rename-command " + command: ""}}).URL(), longTimeout())
		release(t, acquire(t, p.NewLock("a")))
		report, err := p.Check(testContext(t))
		require.NoError(t, err)
		require.Contains(t, strings.Join(report.Warnings, "\n"), command+", so waiters poll")
	}
}

// A replica may have an older value of a lock, so a read that reaches a replica fails. A master
// that refuses writes serves the read.
func TestAValueIsNeverReadFromAReplica(t *testing.T) {
	t.Parallel()
	server := start(t, testenv.RedisConfig{})
	c := admin(t, server)
	require.NoError(t, c.Set(t.Context(), "distlock:{a}:word", "7 done", 0).Err())
	lock := open(t, server.URL(), longTimeout()).NewLock("a")
	require.NoError(t, c.ConfigSet(t.Context(), "min-replicas-to-write", "1").Err())
	value, err := core.ReadValue(testContext(t), lock)
	require.NoError(t, err)
	require.Equal(t, core.Value{Token: 7, Text: "done"}, value)

	require.NoError(t, c.ConfigSet(t.Context(), "min-replicas-to-write", "0").Err())
	host, port, _ := strings.Cut(locktest.Refusing(t), ":")
	require.NoError(t, c.SlaveOf(t.Context(), host, port).Err())
	ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond) // The read waits for a master.
	defer cancel()
	_, err = core.ReadValue(ctx, lock)
	require.ErrorIs(t, err, core.ErrUnavailable)
}

// After a balancer has silently dropped all connections, an acquire succeeds within a deadline that
// is much shorter than the timeout of a first request.
func TestAShortDeadlineAfterDroppedConnections(t *testing.T) {
	t.Parallel()
	server := start(t, testenv.RedisConfig{})
	proxy := faultproxy.New(t, server.Addr())
	client := goredis.NewClient(&goredis.Options{Addr: proxy.Addr(), ReadTimeout: time.Minute})
	passed, err := redis.New(client, noTimeouts())
	require.NoError(t, err)
	redlock, err := redis.OpenRedLock([]string{proxy.Addr()}, noTimeouts())
	require.NoError(t, err)
	require.NoError(t, redlock.Bootstrap(testContext(t)))
	providers := []core.Provider{open(t, proxiedURL(t, server.URL(), proxy), noTimeouts()), passed, redlock}
	for _, p := range providers {
		release(t, acquire(t, p.NewLock("first")))
	}
	last := proxy.Stats().Connections
	proxy.SetHook(func(e faultproxy.Event) faultproxy.Action {
		if e.Conn <= last {
			return faultproxy.Mute
		}
		return faultproxy.Forward
	})
	ctx, cancel := context.WithTimeout(t.Context(), 4500*time.Millisecond)
	defer cancel()
	var results []<-chan acquireResult
	for i, p := range providers {
		results = append(results, acquireAsync(ctx, p.NewLock(fmt.Sprint(i))))
	}
	for _, r := range results {
		release(t, granted(t, r))
	}
	proxy.Cut() // Close waits for the requests that hang.
	proxy.Heal()
	require.NoError(t, errors.Join(passed.Close(), redlock.Close(), client.Close()))
}

// On the user's cluster client, WAIT goes to the master that has granted the lock, also if the
// lock's hash slot has just moved there.
func TestReplicaAcksOnTheUsersClusterClient(t *testing.T) {
	t.Parallel()
	cluster := testenv.NewRedisCluster(t, testenv.RedisClusterConfig{})
	client := goredis.NewClusterClient(&goredis.ClusterOptions{Addrs: cluster.Addrs(), ClusterStateReloadInterval: time.Hour})
	defer client.Close()
	o := longTimeout()
	o.ReplicaAcks, o.ReplicaTimeout = 1, time.Millisecond
	p, err := redis.New(client, o)
	require.NoError(t, err)
	defer p.Close()
	for i := range 6 {
		name := fmt.Sprint("acked ", i)
		key := "distlock:{" + name + "}"
		if i%2 == 1 {
			move(t, cluster.Nodes, int(client.ClusterKeySlot(t.Context(), key).Val()))
		}
		before := make([]int, len(cluster.Nodes))
		for at, node := range cluster.Nodes {
			before[at] = commandCount(t, admin(t, node), "wait")
		}
		_, err := p.NewLock(name).TryAcquire(testContext(t))
		requireReason(t, err, redis.NoReplicas)
		for at, node := range cluster.Nodes {
			if c := admin(t, node); c.Exists(t.Context(), key+":f").Val() == 1 {
				require.Greater(t, commandCount(t, c, "wait"), before[at], "WAIT at the master of %q", name)
			}
		}
	}
}
