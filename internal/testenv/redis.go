//go:build unix

package testenv

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
)

// RedisConfig configures a server. The zero value is a Redis that
// accepts every client and keeps its data in memory only: after a restart it is
// empty.
type RedisConfig struct {
	// Valkey asks for Valkey, also where there is a Redis.
	Valkey bool

	// Password, if set, is the default user's.
	Password string

	// Settings are lines of redis.conf, such as {"maxmemory": "10mb"}.
	Settings map[string]string

	// Durable keeps the data over restarts and kills, by an append-only file
	// that is synced with every write.
	Durable bool

	// Env is added to the server's environment. It needs a server that is
	// installed, and no container.
	Env map[string]string

	// Here says that the test and the server use the same files, which also needs
	// an installed server.
	Here bool
}

// Redis is a private Redis or Valkey server.
type Redis struct {
	Server
	password string
}

// NewRedis starts a server for one test. Without the programs the test fails if
// [RequireServers] is set, and is skipped otherwise.
func NewRedis(tb testing.TB, cfg RedisConfig) *Redis {
	tb.Helper()
	return startForTest(tb, func(ctx context.Context) (*Redis, error) { return StartRedis(ctx, cfg) })
}

// StartRedis starts a server. The caller must Close it.
func StartRedis(ctx context.Context, cfg RedisConfig) (*Redis, error) {
	return startRedis(ctx, cfg, nil)
}

// startRedis starts a server with extra arguments after the settings.
func startRedis(ctx context.Context, cfg RedisConfig, extra []string) (*Redis, error) {
	loc, err := locate(ctx, cfg.product())
	if err != nil {
		return nil, err
	}
	// Redis 7 must be told to allow DEBUG, and Redis 6 does not know the setting.
	debug := []string{"--enable-debug-command", "yes"}
	r, err := startRedisAt(ctx, loc, cfg, slices.Concat(debug, extra))
	if err != nil && strings.Contains(err.Error(), "enable-debug-command") {
		r, err = startRedisAt(ctx, loc, cfg, extra)
	}
	return r, err
}

func startRedisAt(ctx context.Context, loc location, cfg RedisConfig, extra []string) (*Redis, error) {
	if loc.dir == "" && (cfg.Env != nil || cfg.Here) {
		return nil, fmt.Errorf("%w: the test needs a %s that is installed", ErrNeedsLocalServer, loc.server)
	}
	r := &Redis{password: cfg.Password}
	return orNil(r, r.create(ctx, loc.server, r.ping, func() (launcher, error) {
		return newLauncher(loc, program{env: cfg.Env, args: func(string) []string { return append(redisFlags(cfg, r.port), extra...) }})
	}))
}

func (cfg RedisConfig) product() product {
	if cfg.Valkey {
		return valkeyProduct
	}
	return redisProduct
}

func redisFlags(cfg RedisConfig, port int) []string {
	settings := map[string]string{
		"port":       strconv.Itoa(port),
		"bind":       "127.0.0.1",
		"save":       "",
		"appendonly": "no",
		// A master would wait for more replicas.
		"repl-diskless-sync-delay": "0",
	}
	if cfg.Durable {
		settings["appendonly"], settings["appendfsync"] = "yes", "always"
	}
	if cfg.Password != "" {
		settings["requirepass"], settings["masterauth"] = cfg.Password, cfg.Password
	}
	maps.Copy(settings, cfg.Settings)
	var args []string
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		args = append(args, "--"+name, settings[name])
	}
	return args
}

func (r *Redis) ping(ctx context.Context) error {
	client := r.Client()
	defer client.Close()
	return client.Ping(ctx).Err()
}

// Client returns a new client of this one server, which the caller must close.
// The client does not retry.
func (r *Redis) Client() *redis.Client {
	return redis.NewClient(&redis.Options{
		Addr:                  r.Addr(),
		Password:              r.password,
		MaxRetries:            -1,
		DialerRetries:         1,
		ContextTimeoutEnabled: true,
		DialTimeout:           5 * time.Second,
	})
}

// EvictAll sets maxmemory to one byte, and waits until the server has evicted every key that its policy allows.
// An OOM error would not prove that: Redis 8.8 returns one whenever its random sample of the keys is empty.
func EvictAll(ctx context.Context, c *redis.Client) error {
	if err := c.ConfigSet(ctx, "maxmemory", "1").Err(); err != nil {
		return err
	}
	return retry(ctx, time.Minute, func(ctx context.Context) error {
		info, err := c.Info(ctx).Result()
		if err != nil {
			return err
		}
		if evictable.MatchString(info) {
			return errors.New("the server still has keys to evict")
		}
		return nil
	})
}

// evictable matches the reply to INFO of a server with keys that its policy lets it evict.
var evictable = regexp.MustCompile(`(?s)maxmemory_policy:(allkeys.*:keys=|volatile.*,expires=)[1-9]`)

// URL returns the server's redis:// URL.
func (r *Redis) URL() string {
	u := url.URL{Scheme: "redis", Host: r.Addr(), Path: "/0"}
	if r.password != "" {
		u.User = url.UserPassword("", r.password)
	}
	return u.String()
}

// Stop asks the server to end and returns when it has.
func (r *Redis) Stop(ctx context.Context) error { return r.stop(ctx, syscall.SIGTERM) }

// Restart stops the server and starts it on the same port.
func (r *Redis) Restart(ctx context.Context) error {
	if err := r.Stop(ctx); err != nil {
		return err
	}
	return r.Start(ctx)
}
