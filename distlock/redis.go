package distlock

import (
	"context"
	"net/url"

	"github.com/distlock/distlock-go/redis"
)

// RedisProvider, RedLockProvider and RedisOptions are those of package redis.
type (
	RedisProvider   = redis.Provider
	RedLockProvider = redis.RedLock
	RedisOptions    = redis.Options
)

// OpenRedis returns a provider whose locks are on the Redis deployment that a URL
// names; see [redis.Open].
func OpenRedis(ctx context.Context, url string, opts *RedisOptions) (*RedisProvider, error) {
	return redis.Open(ctx, url, opts)
}

// OpenRedLock returns a provider whose locks are on a majority of independent
// Redis servers; see [redis.OpenRedLock].
func OpenRedLock(servers []string, opts *RedisOptions) (*RedLockProvider, error) {
	return redis.OpenRedLock(servers, opts)
}

// maxPool is the greatest number of connections to a server: by default, Redis takes no more.
const maxPool = 10_000

// parseRedis reads a redis:, rediss: or unix: URL. Its parameters are those of
// package redis, which refuses what it does not know; mode=redlock is ours,
// because there each host is a server of its own.
func parseRedis(a *address, opts Options) (opener, error) {
	if a.relative() {
		return nil, invalid("the server is missing; write %s://host/", a.scheme)
	}
	for _, n := range a.query["pool"] {
		if err := number("pool", new(int), maxPool).set(n); err != nil {
			return nil, invalid("parameter pool is %q; it must be %v", n, err)
		}
	}
	o := redis.Options{Owner: opts.Owner, Observer: opts.Observer}
	if a.query.Get("mode") == "redlock" {
		return parseRedLock(a, &o)
	}
	target := a.with(a.query)
	return func(ctx context.Context) (Provider, error) { return provide(redis.Open(ctx, target, &o)) }, nil
}

func parseRedLock(a *address, o *RedisOptions) (opener, error) {
	if a.scheme == "unix" || len(a.hosts) == 0 {
		return nil, invalid("mode=redlock needs the servers as hosts, as in redis://a:6379,b:6379,c:6379/?mode=redlock")
	}
	each := url.Values{}
	if err := a.apply(redLockParams(o, each)); err != nil {
		return nil, err
	}
	servers := make([]string, len(a.hosts))
	for i, host := range a.hosts {
		one := *a
		one.hosts = []string{host}
		servers[i] = one.with(each)
	}
	return func(context.Context) (Provider, error) { return provide(redis.OpenRedLock(servers, o)) }, nil
}

// redLockParams returns the parameters for the options of the provider, and
// those that each receives for the URL of every server.
func redLockParams(o *RedisOptions, each url.Values) []param {
	params := []param{
		{"mode", func(string) error { return nil }}, // parseRedis has read it.
		text("namespace", &o.Namespace),
		duration("lease", &o.Lease),
		duration("max_hold", &o.MaxHold),
		duration("claim", &o.Claim),
		duration("wait_lease", &o.WaitLease),
		duration("token_retention", &o.TokenRetention),
		duration("timeout", &o.Timeout),
		boolean("allow_eviction", &o.AllowEviction),
	}
	for _, name := range []string{"db", "protocol", "pool", "ca", "server_name", "insecure"} {
		params = append(params, param{name, func(value string) error {
			each.Set(name, value)
			return nil
		}})
	}
	return params
}
