//go:build unix

package backends

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/redis"
)

func redisBackend() Backend {
	return Backend{
		Name: "redis", Title: "Redis", Quick: true, Exports: true, Lease: 15 * time.Second, Collected: "removed",
		Hosts: 1, URL: redisURL(""),
		start:  func(ctx context.Context, d *Deployment, c Config) error { return startRedis(ctx, d, c, 1) },
		shared: func(value func(string) string) string { return value(testenv.RedisVar) },
		Mistakes: Mistakes{
			Slow:  []Mistake{TLSOnlyInClient},
			Terms: []string{"Redis", "redis:", "rediss:", " ca=", " cert=", "ACL"},
			Hints: map[Mistake]string{
				WrongPassword: "password", MissingRight: "ACL", WrongPlace: "database", NotReady: "starting",
				TLSOnlyInClient: "redis:", TLSOnlyInServer: "rediss:", Untrusted: "ca=", NoCertificate: "certificate",
			},
			OutageLater: map[Mistake]string{TLSOnlyInClient: "no reply", TLSOnlyInServer: "does it expect TLS"},
		},
		Bench: &Bench{Servers: "One server"},
	}
}

func redlockBackend() Backend {
	b := redisBackend()
	b.Name, b.Title, b.Exports, b.Hosts, b.URL = "redlock", "RedLock", false, 3, redisURL("mode=redlock")
	b.start = func(ctx context.Context, d *Deployment, c Config) error { return startRedis(ctx, d, c, 3) }
	b.shared = func(value func(string) string) string {
		return "redis://" + value(testenv.RedisNodesVar) + "/?mode=redlock"
	}
	b.Bench = &Bench{Servers: "Three Redis servers"}
	return b
}

func clusterBackend() Backend {
	b := redisBackend()
	b.Name, b.Title, b.Provider, b.Quick, b.URL = "cluster", "Redis Cluster", "redis", false, redisURL("mode=cluster")
	b.BypassesProxies = true
	b.start = startRedisCluster
	b.shared = func(value func(string) string) string {
		return "redis://" + value(testenv.RedisClusterVar) + "/?mode=cluster"
	}
	b.Mistakes, b.Bench = Mistakes{LikeThoseOf: "redis"}, nil
	return b
}

func redisURL(mode string) func(Access) (string, error) {
	return func(a Access) (string, error) { return a.url(a.ifTLS("rediss", "redis"), a.Place, mode, a.trust("ca")) }
}

// startRedis starts one server, or several for RedLock.
func startRedis(ctx context.Context, d *Deployment, c Config, n int) error {
	config := testenv.RedisConfig{Here: c.TLS}
	guestLimits := " -@scripting"
	if c.Lenient {
		config.Settings = map[string]string{"databases": "100"}
		guestLimits = ""
	}
	nodes, err := testenv.StartRedisNodes(ctx, n, config)
	if err != nil {
		return err
	}
	d.closers = append(d.closers, nodes.Close)
	for _, node := range nodes {
		d.add(&node.Server)
	}
	d.Interrupt = func(ctx context.Context) (func() error, error) { return reloadRedis(ctx, nodes) }
	if n > 1 { // Otherwise new servers do not vote for one lease.
		p, err := redis.OpenRedLock(d.Addrs, nil)
		if err != nil {
			return err
		}
		if err := errors.Join(p.Bootstrap(ctx), p.Close()); err != nil {
			return err
		}
	}
	switch {
	case c.Login:
		d.User, d.Password = User, c.password()
		all := " on >" + d.Password + " ~* &* +@all"
		return commandRedis(ctx, nodes, "ACL SETUSER "+User+all, "ACL SETUSER "+Guest+all+guestLimits, "CONFIG SET requirepass "+d.Password)
	case c.TLS:
		_, file, err := d.certify()
		wanted := map[bool]string{false: "no", true: "yes"}[c.Certificates]
		for _, node := range nodes {
			err = errors.Join(err, commandRedis(ctx, testenv.RedisNodes{node},
				fmt.Sprintf("CONFIG SET tls-cert-file %[1]s tls-key-file %[1]s tls-ca-cert-file %s tls-auth-clients %s", file, d.CA, wanted),
				"CONFIG SET port 0", fmt.Sprint("CONFIG SET tls-port ", node.Port())))
		}
		return err
	}
	return nil
}

// commandRedis sends commands to each server, on one connection. Spaces separate the arguments.
func commandRedis(ctx context.Context, nodes testenv.RedisNodes, commands ...string) (err error) {
	for _, node := range nodes {
		client := node.Client().WithTimeout(time.Minute) // DEBUG POPULATE is slow on a busy machine.
		for _, command := range commands {
			var args []any
			for arg := range strings.FieldsSeq(command) {
				args = append(args, arg)
			}
			err = errors.Join(err, client.Do(ctx, args...).Err())
		}
		err = errors.Join(err, client.Close())
	}
	return err
}

// reloadRedis makes the servers load their data as after a restart, so slowly that it takes until resume.
func reloadRedis(ctx context.Context, nodes testenv.RedisNodes) (resume func() error, err error) {
	err = commandRedis(ctx, nodes, "CONFIG SET rdbcompression no", "CONFIG SET loading-process-events-interval-bytes 1024",
		"DEBUG POPULATE 20000 filler 1024", "CONFIG SET key-load-delay 20000")
	for _, node := range nodes {
		if err != nil {
			break
		}
		client := node.Client()
		go client.Do(ctx, "DEBUG", "RELOAD") // Close ends the wait for its reply.
		err = errors.Join(await(ctx, func() bool { return goredis.IsLoadingError(client.DBSize(ctx).Err()) }), client.Close())
	}
	return func() error { return commandRedis(ctx, nodes, "CONFIG SET key-load-delay 0") }, err
}

func startRedisCluster(ctx context.Context, d *Deployment, c Config) error {
	// A master that gets no CPU time for a while must not count as failed.
	cluster, err := testenv.StartRedisCluster(ctx, testenv.RedisClusterConfig{Masters: c.Members, DownAfter: 15 * time.Second})
	if err != nil {
		return err
	}
	d.closers = append(d.closers, cluster.Close)
	for _, node := range cluster.Nodes {
		d.add(&node.Server)
	}
	return nil
}
