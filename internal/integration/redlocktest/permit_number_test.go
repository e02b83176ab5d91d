//go:build unix

package redlocktest

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
)

// The server on which waiters queue offers only one permit, which a holder has on the other
// two servers: the server has lost that vote, and its other permit has a minority vote. That
// other permit is free on the two servers, so a waiter gets it and does not wait for the
// holder.
func TestFreePermitWhileTheOneThatIsOfferedIsHeld(t *testing.T) {
	t.Parallel()
	w := newProxiedServerSet(t, 3)
	w.opts.Lease = 15 * lease // So that the holder does not ask for its vote again at once.
	p, q := w.open(t), w.open(t)
	h := must[core.Handle](t)(p.NewSemaphore("a", 2).Acquire(t.Context()))
	key := w.opts.Namespace + ":{a}:sem"
	var held string
	require.Eventually(t, func() bool {
		var permits []string
		for _, node := range w.RedisNodes {
			c := node.Client()
			permits = append(permits, strings.Join(c.ZRange(t.Context(), key, 0, -1).Val(), " "))
			_ = c.Close()
		}
		held = permits[0]
		return len(held) == 1 && held == permits[1] && held == permits[2]
	}, hangLimit, 10*tick, "all servers have voted for one permit; a late vote for another one is withdrawn")
	first := w.RedisNodes[w.arbiter()].Client()
	defer first.Close()
	other := map[string]string{"0": "1", "1": "0"}[held]
	const stranger = "a minority|1"
	_, err := first.TxPipelined(t.Context(), func(tx goredis.Pipeliner) error {
		tx.Del(t.Context(), key, key+":f")
		tx.ZAdd(t.Context(), key, goredis.Z{Score: float64(time.Now().Add(time.Hour).UnixMilli()), Member: other})
		tx.HSet(t.Context(), key+":f", "s"+other, stranger, stranger, other)
		return nil
	})
	require.NoError(t, err)
	next := awaitHandle(t, acquireAsync(t, q.NewSemaphore("a", 2)))
	require.NoError(t, h.Err())
	require.NoError(t, next.Release(t.Context()))
	require.NoError(t, h.Release(t.Context()))
}

// A server loses the vote for a permit of limit 2, while others hold two permits of limit 5.
// The server must still give the vote back to the existing holder.
func TestVoteForAPermitOfASmallerLimit(t *testing.T) {
	t.Parallel()
	f := newServerSet(t, 3)
	p, q := f.open(t), f.open(t)
	forgetful := f.RedisNodes[0].Client()
	defer forgetful.Close()
	key := f.opts.Namespace + ":{a}:sem"
	votes := func(n int64) func() bool {
		return func() bool { return forgetful.ZCard(t.Context(), key).Val() == n }
	}
	held := []core.Handle{must[core.Handle](t)(p.NewSemaphore("a", 2).Acquire(t.Context()))}
	require.Eventually(t, votes(1), hangLimit, tick, "the server has voted")
	permit := must[[]string](t)(forgetful.ZRange(t.Context(), key, 0, -1).Result())[0]
	for range 2 {
		held = append(held, must[core.Handle](t)(q.NewSemaphore("a", 5).Acquire(t.Context())))
	}
	require.Eventually(t, votes(3), hangLimit, tick, "the server has voted for all")
	require.NoError(t, forgetful.ZRem(t.Context(), key, permit).Err())
	require.Eventually(t, votes(3), hangLimit, tick, "the server votes again")
	for _, h := range held {
		require.NoError(t, h.Release(t.Context()))
	}
}

// A server that has missed the holders gives its vote to a waiter with the old limit, which
// the other servers refuse. That vote must not keep a free permit from callers with the raised
// limit.
func TestNightlyFormerLimitKeepsNoFreePermit(t *testing.T) {
	locktest.Nightly(t)
	t.Parallel()
	for limit := 2; limit <= 4; limit++ {
		for free := range limit {
			for missed := range 3 {
				t.Run(fmt.Sprintf("limit=%d/free=%d/missed=%d", limit, free, missed), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						s := simulate(t)
						s.servers[missed].down.Store(true)
						holds := holdPermits(t, s.providers[0].NewSemaphore("a", limit), limit, s.servers[(missed+1)%3])
						require.NoError(t, holds[free].Release(t.Context()))
						s.servers[missed].down.Store(false)
						former := acquireAsync(t, s.providers[1].NewSemaphore("a", limit-1))
						time.Sleep(time.Minute) // The holders have asked for the missing votes.

						ctx, cancel := context.WithTimeout(t.Context(), time.Second)
						defer cancel()
						var err error
						holds[free], err = s.providers[2].NewSemaphore("a", limit).Acquire(ctx)
						require.NoError(t, err)
						require.Empty(t, former, "the former limit leaves no room")
						for _, h := range holds {
							require.NoError(t, h.Release(t.Context()))
						}
						require.NoError(t, awaitHandle(t, former).Release(t.Context()))
					})
				})
			}
		}
	}
}

// holdPermits takes all permits of the semaphore "a", and returns the holds by the numbers of their permits.
func holdPermits(t *testing.T, sem core.Lock, limit int, voter *stallingServer) []core.Handle {
	t.Helper()
	holds := make([]core.Handle, limit)
	for range limit {
		h, err := sem.Acquire(t.Context())
		require.NoError(t, err)
		_, taken := voter.Members("distlock:{a}:sem")
		for permit := range holds {
			if _, ok := taken[fmt.Sprint(permit)]; ok && holds[permit] == nil {
				holds[permit] = h
			}
		}
	}
	require.NotContains(t, holds, nil)
	return holds
}
