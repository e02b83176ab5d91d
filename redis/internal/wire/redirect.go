package wire

import (
	"cmp"
	"context"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/core/driver"
)

// redirectPause is the time between the requests of a call whose hash slot is being moved.
const redirectPause = 20 * time.Millisecond

// redirect handles a call that a node of a cluster did not execute. If the hash slot has moved, or is
// being migrated, redirect returns true and finishes the call later, at another node. If the node
// did not reply, or is a replica, redirect makes the driver reload the slots.
func (d *Deployment) redirect(c *Call) bool {
	if !isRedirect(c.Err) && !IsMigrating(c.Err) {
		if !IsServerError(c.Err) || goredis.IsReadOnlyError(c.Err) {
			d.hashSlots.start()
		}
		return false
	}
	return d.spawn(func() {
		d.followRedirects(c)
		c.finish(time.Now())
	})
}

// followRedirects sends one call through the cluster client, which follows redirections from node
// to node. WAIT does not follow a redirection with the call, so followWithWait handles a call that
// waits for replicas.
func (d *Deployment) followRedirects(c *Call) {
	ctx, cancel := context.WithTimeout(context.Background(), d.CallTimeout())
	defer cancel()
	if _, moved := goredis.IsMovedError(c.Err); moved {
		d.cluster.ReloadState(ctx)
	}
	c.Clock = new(Clock) // Another node replies, by its own clock.
	if c.isRenewal() {
		// The other node may lack the script. NOSCRIPT would cost two more round trips, which a slow renewal cannot afford.
		c.withSource = true
	}
	giveUp := time.Now().Add(d.moveTimeout(c))
	if c.WaitReplicas {
		d.followWithWait(ctx, c, c.client, giveUp)
		return
	}
	for {
		c.Repeated = c.Repeated || abortedByMigration(c.Err)
		roundTrip(ctx, d.cluster, &d.Config, withoutAsking, c)
		if isRedirect(c.Err) { // The client's MaxRedirects was too small.
			d.cluster.ReloadState(ctx)
		} else if !IsMigrating(c.Err) || time.Now().After(giveUp) {
			return
		}
		if driver.Sleep(ctx, redirectPause) != nil {
			return
		}
	}
}

// moveTimeout returns for how long a call is retried while its hash slot is being moved. The retries end
// before the call's time does, so that its error names the move, and not a request that was cut short.
// Only an acquire is of no use after its caller's deadline.
func (d *Deployment) moveTimeout(c *Call) time.Duration {
	left := d.Timeout
	if c.UntilArg > 0 && !c.Deadline.IsZero() {
		left = min(left, time.Until(c.Deadline))
	}
	return min(cmp.Or(c.MoveTimeout, left), left-min(left/4, 250*time.Millisecond))
}

// followWithWait sends one call to the node that its error names, and follows further
// redirections. It sends WAIT behind the call, on the same connection. from is the
// client that returned the error.
func (d *Deployment) followWithWait(ctx context.Context, c *Call, from *goredis.Client, giveUp time.Time) {
	addr := from.Options().Addr
	asking := false // After ASK, the other node accepts the call only behind ASKING.
	for hops := 0; ; hops++ {
		c.Repeated = c.Repeated || abortedByMigration(c.Err)
		if to, moved := goredis.IsMovedError(c.Err); moved {
			addr = to
			asking = false
		} else if to, ask := goredis.IsAskError(c.Err); ask {
			addr = to
			asking = true
		} else if !IsMigrating(c.Err) || time.Now().After(giveUp) {
			return
		}
		// Some keys of the hash slot have moved and the others soon will; or the nodes do
		// not agree yet.
		needsTime := IsMigrating(c.Err) || hops > 3
		if needsTime && driver.Sleep(ctx, redirectPause) != nil {
			return
		}
		client, done := d.clientFor(ctx, addr, from)
		roundTrip(ctx, client, &d.Config, asking, c)
		done()
	}
}

// clientFor returns a client of the node with that address, and a function to call in the
// end. The driver does not know a node as a master while its first hash slot is being
// moved to it. Such a node gets a client with the options of like.
func (d *Deployment) clientFor(ctx context.Context, addr string, like *goredis.Client) (*goredis.Client, func()) {
	masters, _ := d.Masters(ctx)
	for _, c := range append(masters, like) {
		if c.Options().Addr == addr {
			return c, func() {}
		}
	}
	o := *like.Options()
	o.Addr = addr
	o.MaxRetries = -1 // none
	o.MinIdleConns = 0
	o.PoolSize = 1
	for _, limit := range []*time.Duration{&o.ReadTimeout, &o.WriteTimeout} {
		if *limit == 0 {
			*limit = -1 // Options reports no timeout as 0, which NewClient would take for its default.
		}
	}
	c := goredis.NewClient(&o)
	return c, func() { _ = c.Close() }
}
