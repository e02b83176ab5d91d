package schedules

import (
	"context"
	"time"

	"github.com/distlock/distlock-go/internal/verify/history"
)

// waitThroughFaults acquires repeatedly, with a timeout that outlasts all faults. Earlier
// errors must not delay the wait: once the faults are over and nobody holds the object,
// the actor must be granted it soon.
func (a *actor) waitThroughFaults() {
	for last := false; !last; {
		a.pause(between(a.r, 0, defaultLease/2))
		if a.n.ctx.Err() != nil {
			return
		}
		last = a.healed.Load()
		began := time.Now()
		op := history.Op{Actor: a.id, Shared: a.Kind == history.RWLock && a.r.IntN(3) == 0}
		ctx, cancel := context.WithTimeout(a.n.ctx, 100*defaultLease)
		n := a.acquiring(op)
		ctx, ended := a.judgeWait(ctx)
		h, err := a.n.lock(op.Shared).Acquire(ctx)
		ended(err)
		cancel()
		if since, idle := a.log.idle(); idle && a.healed.Load() && a.n.ctx.Err() == nil {
			for _, t := range []time.Time{began, a.healedAt} {
				if t.After(since) {
					since = t
				}
			}
			if d := time.Since(since); d > a.maxIdleWait() {
				a.failf("there was no fault and no holder for %v before a waiter's acquire returned: %v", d, err)
			}
		}
		a.acquired(n, h, err)
		if err != nil {
			continue
		}
		a.pause(between(a.r, 0, defaultLease/8))
		a.release(h)
	}
}

// maxIdleWait returns how long a waiter may have to wait without a live holder: for the
// lease of a dead holder, and for the unused grants of some dead waiters. A server
// whose clock was set back keeps these longer, and so does core/record, by one lease,
// whenever the clock was set.
func (a *actor) maxIdleWait() time.Duration {
	if a.redisServers == nil {
		return 5 * a.longestLease()
	}
	return 2*defaultLease + a.longestLease() + a.redisServers.setBacks
}
