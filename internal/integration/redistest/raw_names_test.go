//go:build unix

package redistest

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/bsm/redislock"
	"github.com/go-redsync/redsync/v4"
	redsyncredis "github.com/go-redsync/redsync/v4/redis"
	redsyncpool "github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/redis"
)

func rawNames() []string {
	return []string{"invoice:42", "{user:1}:cart", "mail:a%40b", "a}b", "a{}b", "a{b", "x|y", strings.Repeat("n", 300)}
}

// A tryLock takes the lock of a name once. It returns how to release it, or nil if it is held.
type tryLock func(ctx context.Context, name string) (unlock func())

func redsyncOn(t *testing.T, servers ...*testenv.Redis) tryLock {
	var pools []redsyncredis.Pool
	for _, server := range servers {
		pools = append(pools, redsyncpool.NewPool(admin(t, server)))
	}
	return func(ctx context.Context, name string) func() {
		m := redsync.New(pools...).NewMutex(name, redsync.WithExpiry(time.Hour))
		if m.TryLockContext(ctx) != nil {
			return nil
		}
		return func() { _, _ = m.UnlockContext(ctx) } // It also reports a server that another holder has.
	}
}

func redislockOn(t *testing.T, server *testenv.Redis) tryLock {
	client := redislock.New(admin(t, server))
	return func(ctx context.Context, name string) func() {
		l, err := client.Obtain(ctx, name, time.Hour, &redislock.Options{Metadata: "host|1"})
		if err != nil {
			return nil
		}
		return func() { assert.NoError(t, l.Release(ctx)) }
	}
}

func TestRawNamesExcludeOtherLibraries(t *testing.T) {
	t.Parallel()
	one, evicting := start(t, testenv.RedisConfig{}), startEvicting(t, "volatile-lru")
	nodes := testenv.NewRedisNodes(t, 3, testenv.RedisConfig{})
	redlock := "redis://" + nodes[0].Addr() + "," + nodes[1].Addr() + "," + nodes[2].Addr() + "/?mode=redlock&"
	for _, c := range []struct {
		name, url string
		old       tryLock
	}{
		{"redsync", one.URL() + "?", redsyncOn(t, one)},
		{"redislock", one.URL() + "?", redislockOn(t, one)},
		{"redislock on a server that evicts", evicting.URL() + "?", redislockOn(t, evicting)},
		{"redsync on RedLock", redlock, redsyncOn(t, nodes...)},
	} {
		t.Run(c.name, func(t *testing.T) {
			ctx := testContext(t)
			p, err := lockurl.Open(ctx, c.url+"raw_names=true&lease=10m&wait_lease=10m&timeout=30s", lockurl.Options{}, redis.Scheme())
			require.NoError(t, err)
			defer p.Close()
			if l, ok := p.(*redis.RedLock); ok {
				require.NoError(t, l.Bootstrap(ctx))
			}
			for _, name := range rawNames() {
				unlock := c.old(ctx, name)
				require.NotNil(t, unlock)
				requireHeld(t, p.NewLock(name))
				got := acquireAsync(ctx, p.NewLock(name))
				require.Eventually(t, func() bool {
					all, _ := core.List(ctx, p, name)
					return len(all) == 1 && all[0].Name == name && len(all[0].Waiters) == 1
				}, hangLimit, tick, "List shows the waiter")
				unlock()
				next := <-got
				require.NoError(t, next.err, "a waiter notices the release, though nobody notifies it")
				require.Nil(t, c.old(ctx, name))
				release(t, next.h)
			}
			requireTurns(t, c.old, p.NewLock("busy"))
		})
	}
}

// requireTurns lets old and new code compete for a lock, until each has had it 30 times.
func requireTurns(t *testing.T, old tryLock, l core.Lock) {
	ctx := testContext(t)
	var holders atomic.Int32
	work := func(context.Context) error {
		assert.EqualValues(t, 1, holders.Add(1))
		time.Sleep(time.Millisecond)
		holders.Add(-1)
		return nil
	}
	var all sync.WaitGroup
	for range 2 {
		all.Go(func() {
			for range 15 {
				assert.NoError(t, core.Do(ctx, l, work))
			}
		})
		all.Go(func() {
			for turns := 0; turns < 15 && assert.NoError(t, ctx.Err()); time.Sleep(time.Millisecond) {
				if unlock := old(ctx, l.Name()); unlock != nil {
					_ = work(ctx)
					unlock()
					turns++
				}
			}
		})
	}
	all.Wait()
}

// A raw name may be any key of the application. Values stay in the namespace.
func TestRawNamesLeaveOtherDataAlone(t *testing.T) {
	t.Parallel()
	server := start(t, testenv.RedisConfig{})
	c, p, ctx := admin(t, server), open(t, server.URL()+"?raw_names=true", longLease()), testContext(t)
	require.NoError(t, c.HSet(ctx, "user", "name", "x").Err())
	require.NoError(t, c.Set(ctx, "counter", "1", 0).Err())
	for _, name := range []string{"user", "counter"} {
		_, err := p.Break(ctx, core.KindLock, name)
		require.ErrorIs(t, err, core.ErrInvalid)
	}
	require.NoError(t, core.WriteValue(ctx, acquire(t, p.NewLock("a")), "done"))
	acquire(t, p.NewSemaphore("b", 1))
	require.ElementsMatch(t, []string{"user", "counter", "a"}, c.Keys(ctx, "[^d]*").Val())
	ended, err := p.Break(ctx, core.KindLock, "a")
	require.NoError(t, err)
	require.Equal(t, 1, ended)
}
