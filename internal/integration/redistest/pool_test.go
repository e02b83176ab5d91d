//go:build unix

package redistest

import (
	"context"
	"errors"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/redis"
)

// A provider that was given the application's client shares its connections. While the
// application uses all of them, an acquire ends with its context, and a holder whose lease
// cannot be renewed is notified by its deadline. Afterwards locking resumes.
func TestPoolIsExhausted(t *testing.T) {
	t.Parallel()
	server := start(t, testenv.RedisConfig{})
	c := admin(t, server)
	opts := *c.Options()
	opts.PoolSize, opts.PoolTimeout = 1, time.Hour // Only its context ends an acquire.
	opts.ReadTimeout = -1
	opts.PipelinePoolSize = -1 // no second pool
	client := goredis.NewClient(&opts)
	defer client.Close()
	p, err := redis.New(client, shortLease())
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	h := acquire(t, p.NewLock("held"))
	app := make(chan error, 1)
	go func() { app <- client.BLPop(context.Background(), 0, "jobs").Err() }()
	require.Eventually(t, func() bool {
		return c.InfoMap(context.Background(), "clients").Item("Clients", "blocked_clients") == "1"
	}, hangLimit, tick, "the application waits on the only connection")
	ctx, cancel := context.WithTimeout(context.Background(), 300*time.Millisecond)
	defer cancel()
	_, err = p.NewLock("other").Acquire(ctx)
	if err == nil || errors.Is(err, core.ErrNotAcquired) {
		t.Errorf("an acquire without a connection: %v", err)
	}
	select {
	case <-h.Done():
		if !errors.Is(h.Err(), core.ErrLost) {
			t.Errorf("the hold ended with %v", h.Err())
		}
	case <-testContext(t).Done():
		t.Fatal("the holder was not notified")
	}
	if err := c.RPush(context.Background(), "jobs", "one").Err(); err != nil {
		t.Fatal(err)
	}
	if err := <-app; err != nil {
		t.Error(err)
	}
	release(t, acquire(t, p.NewLock("held")))
}
