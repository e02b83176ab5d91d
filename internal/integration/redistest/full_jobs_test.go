//go:build unix

package redistest

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/redis"
)

// Servers that fill up while jobs run record how the jobs end, and grant no further lock.
func TestJobsEndOnAFullRedis(t *testing.T) {
	t.Parallel()
	for name, count := range map[string]int{"redis": 1, "redlock": 3} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var servers []*testenv.Redis
			for range count {
				servers = append(servers, testenv.NewRedis(t, testenv.RedisConfig{Settings: map[string]string{"maxmemory-policy": "noeviction"}}))
			}
			endJobsOnFullServers(t, servers)
		})
	}
}

func endJobsOnFullServers(t *testing.T, servers []*testenv.Redis) {
	ctx := t.Context()
	p := openRedisServers(t, servers)
	defer p.Close()
	noon := time.FixedZone("noon", (12-time.Now().UTC().Hour())*3600)
	const jobs = 8 // They end together, so that some of their requests share a script.
	job := func(i int) *core.Job { return core.NewJob(p, fmt.Sprint("job ", i), core.Daily(noon), nil) }
	failure := errors.New("the first job fails")
	full := make(chan struct{})
	var started, ended sync.WaitGroup
	started.Add(jobs)
	for i := range jobs {
		ended.Go(func() {
			var result error
			if i == 0 {
				result = failure
			}
			assert.ErrorIs(t, job(i).Run(ctx, func(context.Context) error {
				started.Done()
				<-full
				return result
			}), result)
		})
	}
	started.Wait()
	for _, server := range servers {
		c := server.Client()
		assert.NoError(t, errors.Join(c.ConfigSet(ctx, "maxmemory", "1").Err(), c.Close()))
	}
	close(full)
	ended.Wait()

	for i := range jobs {
		runs, err := job(i).History(ctx)
		require.NoError(t, err)
		require.Len(t, runs, 1)
		require.False(t, runs[0].End.IsZero(), "the end of job %d is not recorded", i)
		if i > 0 {
			require.ErrorIs(t, job(i).Run(ctx, func(context.Context) error { return nil }), core.ErrDone)
		}
	}
	_, err := p.NewLock("another").TryAcquire(ctx)
	require.ErrorIs(t, err, core.ErrUnavailable)
}

// openRedisServers returns a provider on one server, or a RedLock on several.
func openRedisServers(t *testing.T, servers []*testenv.Redis) core.Provider {
	if len(servers) == 1 {
		p, err := redis.Open(t.Context(), servers[0].URL(), nil)
		require.NoError(t, err)
		return p
	}
	var urls []string
	for _, server := range servers {
		urls = append(urls, server.URL())
	}
	redlock, err := redis.OpenRedLock(urls, nil)
	require.NoError(t, err)
	require.NoError(t, redlock.Bootstrap(t.Context()))
	return redlock
}
