//go:build linux

package compare

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"hash/fnv"
	"math"
	"path/filepath"
	"time"

	"cirello.io/pglock"
	"github.com/bsm/redislock"
	"github.com/go-redsync/redsync/v4"
	redsyncredis "github.com/go-redsync/redsync/v4/redis"
	redsyncgoredis "github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/gofrs/flock"
	"github.com/jackc/pgx/v5/pgxpool"
	_ "github.com/jackc/pgx/v5/stdlib" // for pglock
	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"
	"github.com/redis/rueidis/rueidislock"

	"github.com/distlock/distlock-go/internal/backends"
)

const (
	lease      = time.Minute            // of the peers, most of which do not renew it
	usualRetry = 100 * time.Millisecond // of a library that polls and has no default

)

// openDistlock uses the default options.
func openDistlock(ctx context.Context, at backends.Endpoint, _ time.Duration) (client, error) {
	p, err := backends.Open(ctx, at.URL, nil)
	if err != nil {
		return client{}, err
	}
	return client{func(ctx context.Context, name string) (func() error, error) {
		h, err := p.NewLock(name).Acquire(ctx)
		return func() error { return h.Release(ctx) }, err
	}, p.Close}, nil
}

// WithAndWithout returns distlock with further URL parameters, and as its only peer distlock without them.
func WithAndWithout(parameters string) []Library {
	with := func(ctx context.Context, at backends.Endpoint, retry time.Duration) (client, error) {
		at.URL = backends.With(at.URL, parameters)
		return openDistlock(ctx, at, retry)
	}
	return []Library{{Ours, with}, {"defaults", openDistlock}}
}

// newGoRedis returns a client with a connection for each goroutine.
func newGoRedis(addr string) *goredis.Client {
	return goredis.NewClient(&goredis.Options{Addr: addr, PoolSize: 64})
}

func openRedislock(_ context.Context, at backends.Endpoint, retry time.Duration) (client, error) {
	c := newGoRedis(at.Addrs[0])
	locks, opts := redislock.New(c), &redislock.Options{RetryStrategy: redislock.LinearBackoff(cmp.Or(retry, usualRetry))}
	return client{func(ctx context.Context, name string) (func() error, error) {
		l, err := locks.Obtain(ctx, name, lease, opts)
		return func() error { return l.Release(ctx) }, err
	}, c.Close}, nil
}

// openRueidislock uses one key for a lock instead of three, and no notifications of the client's own writes.
func openRueidislock(_ context.Context, at backends.Endpoint, retry time.Duration) (client, error) {
	opts := rueidislock.LockerOption{KeyMajority: 1, KeyValidity: lease, TryNextAfter: lease, NoLoopTracking: true}
	if retry == 0 {
		opts = rueidislock.LockerOption{}
	}
	opts.ClientOption = rueidis.ClientOption{InitAddress: at.Addrs}
	locks, err := rueidislock.NewLocker(opts)
	return client{func(ctx context.Context, name string) (func() error, error) {
		for { // With several goroutines on one name, a wait sometimes does not end. It is started again after a second.
			attempt, cancel := context.WithCancel(ctx)
			timer := time.AfterFunc(time.Second, cancel)
			_, release, err := locks.WithContext(attempt, name)
			inTime := timer.Stop()
			if err == nil {
				return func() error { release(); cancel(); return nil }, nil
			}
			cancel()
			if inTime {
				return nil, err
			}
		}
	}, func() error { locks.Close(); return nil }}, err
}

// openRedsync uses one server, or a majority of several.
func openRedsync(_ context.Context, at backends.Endpoint, retry time.Duration) (client, error) {
	var pools []redsyncredis.Pool
	var clients []*goredis.Client
	for _, addr := range at.Addrs {
		c := newGoRedis(addr)
		clients, pools = append(clients, c), append(pools, redsyncgoredis.NewPool(c))
	}
	locks := redsync.New(pools...)
	opts := []redsync.Option{redsync.WithExpiry(lease), redsync.WithTries(math.MaxInt32)}
	if retry > 0 {
		opts = append(opts, redsync.WithRetryDelay(retry), redsync.WithTimeoutFactor(0.5))
	}
	acquire := func(ctx context.Context, name string) (func() error, error) {
		m := locks.NewMutex(name, opts...)
		return func() error {
			// A lock that was granted by two of three servers is released with an error of the third.
			if released, err := m.UnlockContext(ctx); !released {
				return err
			}
			return nil
		}, m.LockContext(ctx)
	}
	return client{acquire, func() (err error) {
		for _, c := range clients {
			err = errors.Join(err, c.Close())
		}
		return err
	}}, nil
}

// openAdvisory calls pg_advisory_lock by hand, in prepared statements on a pool of 8 connections.
func openAdvisory(ctx context.Context, at backends.Endpoint, _ time.Duration) (client, error) {
	pool, err := pgxpool.New(ctx, backends.PostgresURL(at.Access)+"&pool_max_conns=8")
	return client{func(ctx context.Context, name string) (func() error, error) {
		hash := fnv.New64a()
		_, _ = hash.Write([]byte(name))
		key := int64(hash.Sum64())
		conn, err := pool.Acquire(ctx)
		if err != nil {
			return nil, err
		}
		if _, err := conn.Exec(ctx, "SELECT pg_advisory_lock($1)", key); err != nil {
			conn.Release()
			return nil, err
		}
		return func() error {
			defer conn.Release()
			_, err := conn.Exec(ctx, "SELECT pg_advisory_unlock($1)", key)
			return err
		}, nil
	}, func() error { pool.Close(); return nil }}, err
}

// openPglock uses pgx, which needs half the round trips of lib/pq, with as many connections as distlock.
// It sends no heartbeats and keeps the rows. It retries by hand, because pglock would sleep for a lease.
func openPglock(_ context.Context, at backends.Endpoint, retry time.Duration) (client, error) {
	db, err := sql.Open("pgx", backends.PostgresURL(at.Access))
	if err != nil {
		return client{}, err
	}
	db.SetMaxOpenConns(16)
	db.SetMaxIdleConns(16)
	var settings []pglock.ClientOption
	var terms []pglock.LockOption
	if retry > 0 {
		settings = append(settings, pglock.WithLeaseDuration(lease), pglock.WithHeartbeatFrequency(0))
		terms = append(terms, pglock.FailIfLocked(), pglock.KeepOnRelease())
	}
	locks, err := pglock.UnsafeNew(db, settings...)
	if err == nil {
		err = locks.TryCreateTable()
	}
	if err != nil {
		return client{}, errors.Join(err, db.Close())
	}
	return client{func(ctx context.Context, name string) (func() error, error) {
		for {
			l, err := locks.AcquireContext(ctx, name, terms...)
			if !errors.Is(err, pglock.ErrNotAcquired) {
				return func() error { return locks.ReleaseContext(ctx, l) }, err
			}
			select {
			case <-time.After(retry):
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}
	}, db.Close}, nil
}

// openFlock waits in the kernel, where no context can cancel the wait.
func openFlock(_ context.Context, at backends.Endpoint, _ time.Duration) (client, error) {
	return client{func(_ context.Context, name string) (func() error, error) {
		l := flock.New(filepath.Join(at.Dir, name))
		return l.Unlock, l.Lock()
	}, func() error { return nil }}, nil
}

func openPollingFlock(_ context.Context, at backends.Endpoint, retry time.Duration) (client, error) {
	return client{func(ctx context.Context, name string) (func() error, error) {
		l := flock.New(filepath.Join(at.Dir, name))
		_, err := l.TryLockContext(ctx, cmp.Or(retry, usualRetry))
		return l.Unlock, err
	}, func() error { return nil }}, nil
}
