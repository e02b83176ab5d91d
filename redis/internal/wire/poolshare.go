package wire

import (
	"context"
	"time"

	goredis "github.com/redis/go-redis/v9"
)

// renewalConns is how many connections of a pool only renewals may use, but at most a quarter of the pool.
const renewalConns = 2

// A poolShare is a semaphore for the part of a pool that requests other than renewals may use.
//
// When a server becomes slow, all pipelines time out, and their retries want more connections than the pool has.
// The driver serves them in order of arrival, so a renewal would wait behind them for a login and a reply, and then have
// no time left for its own. Instead the retries wait here, and a renewal gets a spare connection or the next free one.
//
// A request that fails here was never sent, just as if it had waited for the driver's pool in vain.
type poolShare chan struct{}

func newPoolShare(client *goredis.Client) poolShare {
	conns := client.Options().PoolSize
	return make(poolShare, conns-min(renewalConns, conns/4))
}

// acquire waits for room. Like the driver's pool, it fails with the error of ctx, or with ErrPoolTimeout after the timeout.
func (s poolShare) acquire(ctx context.Context, timeout time.Duration) error {
	select {
	case s <- struct{}{}:
		return nil // The usual case needs no timer.
	default:
	}
	select {
	case s <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(timeout):
		return goredis.ErrPoolTimeout
	}
}

func (s poolShare) release() { <-s }
