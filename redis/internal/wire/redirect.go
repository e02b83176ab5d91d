package wire

import (
	"cmp"
	"context"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/core/driver"
)

// redirect handles a call that a node of a cluster did not execute. If the slot has moved, or is
// being migrated, redirect returns true and finishes the call later, at another node. If the node
// did not reply, or is a replica, redirect makes the driver reload the slots.
func (d *Deployment) redirect(c *Call) bool {
	if !isRedirect(c.Err) && !IsMigrating(c.Err) {
		if !IsServerError(c.Err) || goredis.IsReadOnlyError(c.Err) {
			d.slots.start()
		}
		return false
	}
	return d.spawn(func() {
		d.followRedirects(c)
		c.finish(time.Now())
	})
}

// followRedirects sends one call through the cluster client, which follows redirections from node
// to node. WAIT does not follow a redirection with the call, so on our own client followWithWait
// handles a call that waits for replicas. That would bypass the hooks of the user's client; there
// such a call is retried until its slot has stopped moving.
func (d *Deployment) followRedirects(c *Call) {
	ctx, cancel := context.WithTimeout(context.Background(), d.CallTimeout())
	defer cancel()
	if _, moved := goredis.IsMovedError(c.Err); moved {
		d.cluster.ReloadState(ctx)
	}
	c.Clock = new(Clock) // Another node replies, by its own clock.
	giveUp := time.Now().Add(d.moveTimeout(c))
	if c.WaitReplicas && d.OwnsClient {
		d.followWithWait(ctx, c, c.client, giveUp)
		return
	}
	for {
		c.Repeated = c.Repeated || abortedByMigration(c.Err)
		roundTrip(ctx, d.cluster, &d.Config, false, c)
		if isRedirect(c.Err) { // The client's MaxRedirects was too small.
			d.cluster.ReloadState(ctx)
		} else if !IsMigrating(c.Err) || time.Now().After(giveUp) {
			return
		}
		if pause(ctx) {
			return
		}
	}
}

// moveTimeout returns for how long a call is retried while its slot is being moved. The retries end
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
	addr, moving := from.Options().Addr, false
	for hops := 0; ; hops++ {
		c.Repeated = c.Repeated || abortedByMigration(c.Err)
		if to, moved := goredis.IsMovedError(c.Err); moved {
			addr, moving = to, false
		} else if to, ask := goredis.IsAskError(c.Err); ask {
			addr, moving = to, true
		} else if !IsMigrating(c.Err) || time.Now().After(giveUp) {
			return
		}
		// Some keys of the slot have moved and the others soon will; or the nodes do
		// not agree yet.
		if (IsMigrating(c.Err) || hops > 3) && pause(ctx) {
			return
		}
		client, done := d.clientFor(ctx, addr, from)
		roundTrip(ctx, client, &d.Config, moving, c)
		done()
	}
}

// clientFor returns a client of the node with that address, and a function to call in the
// end. The driver does not know a node as a master while its first slot is being
// moved to it. Such a node gets a client with the options of like.
func (d *Deployment) clientFor(ctx context.Context, addr string, like *goredis.Client) (*goredis.Client, func()) {
	masters, _ := d.Masters(ctx)
	for _, c := range append(masters, like) {
		if c.Options().Addr == addr {
			return c, func() {}
		}
	}
	o := *like.Options()
	o.Addr, o.MaxRetries, o.MinIdleConns, o.PoolSize = addr, -1, 0, 1
	for _, limit := range []*time.Duration{&o.ReadTimeout, &o.WriteTimeout} {
		if *limit == 0 {
			*limit = -1 // The driver's value for no timeout.
		}
	}
	c := goredis.NewClient(&o)
	return c, func() { _ = c.Close() }
}

// pause lets a little time pass, and reports whether ctx has ended.
func pause(ctx context.Context) (over bool) { return driver.Sleep(ctx, 20*time.Millisecond) != nil }
