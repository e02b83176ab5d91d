package driver

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/distlock/distlock-go/core"
)

// A Follower keeps a provider on the server that its address leads to. After a failover the former primary may
// go on serving its open connections, and grant locks that exclude nobody on the new one.
type Follower interface {
	// Follow opens a new connection to the address. If that reaches a proven successor of the provider's server,
	// Follow ends the use of the older connections and returns true, and the engine renews all leases. Another
	// server alone proves nothing, because an address may balance among several. If something else is about to move all
	// providers together, Follow should leave that the time until its next call.
	//
	// The engine calls Follow in the background, every 20 to 25 s while the provider holds or waits, and not in
	// its first 20 s. An error only makes the calls rarer; that of a refused login must have the class
	// core.Denied. Follow must return promptly when ctx ends.
	Follow(ctx context.Context) (moved bool, err error)
}

const (
	followInterval    = 20 * time.Second
	maxFollowInterval = 80 * time.Second // after failures
	followTimeout     = 10 * time.Second

	// deniedInterval follows a refused login. A process may work on its open connections long after its password
	// has changed, and a few more failures could lock the account.
	deniedInterval = time.Hour
)

// following calls the Follower of an engine.
type following struct {
	engine  *Engine
	backoff time.Duration // the interval after the last failure; 0 after a success
}

// check calls the Follower, and returns the interval until the next call. A first failure is often the failover
// itself, so only further ones lengthen the interval.
func (f *following) check(ctx context.Context) time.Duration {
	ctx, cancel := context.WithTimeout(ctx, followTimeout)
	defer cancel()
	moved, err := f.engine.cfg.Follower.Follow(ctx)
	if core.Explain(err).Class == core.Denied {
		return withJitter(deniedInterval) // More refused logins could lock the account.
	}
	if err != nil {
		f.backoff = min(max(2*f.backoff, followInterval), maxFollowInterval)
		return withJitter(f.backoff)
	}
	f.backoff = 0
	if moved && f.engine.leases != nil {
		f.engine.leases.RenewNow() // So holders soon learn whether the new server knows their leases.
	}
	return withJitter(followInterval)
}

// withJitter adds up to a quarter to d, so that processes do not connect together.
func withJitter(d time.Duration) time.Duration { return d + rand.N(d/4) }
