//go:build unix

package redlocktest

import (
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv"
)

// setPolicy gives all servers a memory limit and a policy.
func (ss *serverSet) setPolicy(t *testing.T, policy string) {
	for _, n := range ss.RedisNodes {
		c := n.Client()
		require.NoError(t, errors.Join(c.ConfigSet(t.Context(), "maxmemory-policy", policy).Err(), c.ConfigSet(t.Context(), "maxmemory", "100mb").Err(), c.Close()))
	}
}

// evictAll makes all servers evict every key that their policy allows.
func (ss *serverSet) evictAll(t *testing.T) {
	for _, n := range ss.RedisNodes {
		c := n.Client()
		require.NoError(t, testenv.EvictAll(t.Context(), c))
		require.NoError(t, errors.Join(c.ConfigSet(t.Context(), "maxmemory", "100mb").Err(), c.Close()))
	}
}

func TestVotesAndValuesOutlastEviction(t *testing.T) {
	t.Parallel()
	f, _ := newLongLeaseServerSet(t)
	f.setPolicy(t, "volatile-lru")
	objects := func(p core.Provider) []core.Lock {
		return []core.Lock{p.NewLock("a"), core.Writer(p.NewRWLock("a")), p.NewSemaphore("a", 1)}
	}
	var holds []core.Handle
	for _, l := range objects(f.open(t)) {
		holds = append(holds, must[core.Handle](t)(l.Acquire(t.Context())))
	}
	require.NoError(t, core.WriteValue(t.Context(), holds[0], "done"))
	f.evictAll(t)
	other := f.open(t)
	for _, l := range objects(other) {
		_, err := l.TryAcquire(t.Context())
		require.ErrorIs(t, err, core.ErrNotAcquired)
	}
	require.Equal(t, "done", must[core.Value](t)(core.ReadValue(t.Context(), other.NewLock("a"))).Text)
	require.NoError(t, errors.Join(holds[0].Release(t.Context()), holds[1].Release(t.Context())))
	runtime.KeepAlive(holds) // A permit is lost with the key that names its holder.
}

// volatile-ttl evicts the shortest TTL first. The key that names a permit's holder must outlast the entries of a cache.
func TestPermitOutlastsAFullCache(t *testing.T) {
	t.Parallel()
	for _, rule := range []string{"+info", "-info"} {
		t.Run(rule, func(t *testing.T) {
			f, _ := newLongLeaseServerSet(t)
			f.setPolicy(t, "volatile-ttl")
			for _, n := range f.RedisNodes {
				c := n.Client()
				require.NoError(t, errors.Join(c.Do(t.Context(), "ACL", "SETUSER", "default", rule).Err(), c.Close()))
			}
			permit := must[core.Handle](t)(f.open(t).NewSemaphore("a", 1).Acquire(t.Context()))
			f.overfill(t)
			require.NoError(t, permit.Release(t.Context()))
		})
	}
}

// overfill writes three times as many cache entries to each server as fit. Their TTL is six hours.
func (ss *serverSet) overfill(t *testing.T) {
	entry := strings.Repeat("x", 64<<10)
	for _, n := range ss.RedisNodes {
		c := n.Client()
		require.NoError(t, c.ConfigSet(t.Context(), "maxmemory", "8mb").Err())
		for i := range 400 {
			require.NoError(t, c.Set(t.Context(), fmt.Sprint("cache:", i), entry, 6*time.Hour).Err())
		}
		require.NoError(t, c.Close())
	}
}

// A server that may have evicted a vote could vote twice.
func TestServersThatEvictAnyKeyGiveNoVote(t *testing.T) {
	t.Parallel()
	f, _ := newLongLeaseServerSet(t)
	f.setPolicy(t, "allkeys-lru")
	p := f.open(t)
	defer runtime.KeepAlive(must[core.Handle](t)(p.NewLock("a").Acquire(t.Context())))
	f.evictAll(t)
	require.NoError(t, p.Bootstrap(t.Context())) // The guards against restarts need not be evicted with the votes.
	_, err := p.NewLock("a").TryAcquire(t.Context())
	requireUnavailable(t, err)
	require.ErrorContains(t, err, "allkeys-lru")
	require.NotErrorIs(t, err, errors.ErrUnsupported, "waiting helps")

	f.opts.AllowEviction = true
	require.NoError(t, must[core.Handle](t)(f.open(t).NewLock("b").Acquire(t.Context())).Release(t.Context()))
}
