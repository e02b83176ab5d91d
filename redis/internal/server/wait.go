package server

import (
	"context"
	"errors"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// A waitCall is the state of one call of Claimer.Wait. Only the caller's goroutine uses it.
type waitCall struct {
	waiter         *Waiter          // the current attempt; replaced after a failed request
	busy           func(error)      // tells the engine why the call waits; may be nil
	holderReported bool             // busy has been told who holds the object, and needs no update
	backoff        driver.Backoff   // between failed requests
	nearDeadline   <-chan time.Time // receives once, shortly before the caller's deadline
}

// Wait implements driver.Queuer. The waiter queues at the server, and the release that grants it the object also
// notifies it by a pub/sub message.
func (c *Claimer) Wait(ctx context.Context, busy func(error)) (driver.Claim, error) {
	attempt := c.newAttempt(c.provider.subscriber.live())
	call := waitCall{
		waiter:  c.provider.queues.register(c, attempt, 0),
		busy:    busy,
		backoff: driver.Backoff{Min: 50 * time.Millisecond, Max: time.Second},
	}
	ctx, stop := c.provider.untilClosed(ctx)
	defer stop()
	defer func() { call.waiter.Leave() }() // run may replace the waiter.
	call.nearDeadline = beforeDeadline(ctx)
	return call.run(ctx)
}

// run asks the server for the object and waits in its queue, until there is a hold, a permanent error, or the end
// of ctx. Asking again is always safe: the attempt keeps its place, and if it has been granted the object
// meanwhile, the server grants it again with a whole lease.
func (wc *waitCall) run(ctx context.Context) (driver.Claim, error) {
	c := wc.waiter.claimer
	retriedLateGrant := false
	for {
		w := wc.waiter
		reply, err := w.sendRequest(ctx)
		if err != nil {
			if err := wc.prepareRetry(ctx, err); err != nil {
				return nil, err
			}
			continue
		}

		if reply.Status == ReplyGranted {
			if retriedLateGrant || !c.arrivedLate(reply) {
				return c.holdFromReply(&w.Attempt, reply)
			}
			// The reply took most of the lease. Ask once more, for a whole lease.
			retriedLateGrant = true
			w.ensureTicket(reply.Token) // With a ticket, the grant is released even if the next request fails.
			continue
		}

		grant, granted, err := wc.waitInQueue(ctx, reply)
		if err != nil {
			return nil, err
		}
		// Ask again also if the grant has nearly expired, or if the call that made it may not have known of our
		// longer lease.
		if !granted || grant.Stale() || !c.trustsHandOver() {
			continue
		}
		if usable := w.renewIfAtRisk(ctx, &grant, reply); usable {
			return w.confirm(ctx, reply.call, grant)
		}
	}
}

// prepareRetry handles a failed request. If the server is only down for the moment, it pauses and returns nil.
// Otherwise it returns the error that ends the wait.
func (wc *waitCall) prepareRetry(ctx context.Context, err error) error {
	failed := wc.waiter
	c := failed.claimer
	if wire.IsContextError(ctx, err) || !errclass.IsTransient(err) || c.provider.Servers.ClientClosed(err) {
		return err
	}
	if wc.busy != nil {
		wc.busy(err)
	}
	wc.holderReported = false

	// The outcome of the failed attempt may be unknown, and that attempt is being cancelled. A new attempt takes
	// over its ticket, and so its place in the queue.
	failed.Leave()
	wc.waiter = c.provider.queues.register(c, c.newAttempt(failed.subscribed), failed.Ticket())
	wc.waiter.lastErr = err // This needs no mutex, because no poll knows the new waiter yet.

	if driver.Sleep(ctx, wc.backoff.Next()) != nil {
		return wc.waiter.contextError(ctx)
	}
	return nil
}

// waitInQueue follows a reply that has queued the waiter. It reports the holder, and waits for a grant. If there
// is neither a grant nor an error, the waiter must send its request again.
func (wc *waitCall) waitInQueue(ctx context.Context, reply AcquireReply) (grant Grant, granted bool, err error) {
	w := wc.waiter
	// The provider subscribes only once a waiter has its place. So an uncontended acquire needs no subscription,
	// and a waiter does not lose its turn by subscribing.
	w.claimer.provider.subscriber.start()
	if wc.busy != nil && !wc.holderReported {
		grant, granted = w.reportHolder(ctx, reply, wc.busy) // The grant may arrive while the holder is looked up.
		wc.holderReported = true
	}
	wc.backoff.Reset()
	w.PollUntil(ctx) // If the waiter depends on polls, they take its deadline into account.
	if granted {
		return grant, true, nil
	}
	return wc.awaitGrant(ctx, reply.call)
}

// awaitGrant blocks until a queued waiter gets a grant, or ctx ends. It returns neither a grant nor an error if the
// waiter must send its request again.
func (wc *waitCall) awaitGrant(ctx context.Context, lastRequest *wire.Call) (grant Grant, granted bool, err error) {
	w := wc.waiter
	for {
		select {
		case grant = <-w.Grants:
			return grant, true, nil
		case <-w.Outage: // An outage has begun or ended, so the wait has another reason.
			reason := w.errorOr(core.ErrNotAcquired)
			if errors.Is(reason, wire.ErrClientClosed) {
				return Grant{}, false, reason
			}
			if wc.busy != nil {
				wc.busy(reason)
			}
			wc.holderReported = false
		case <-w.Recheck:
			return Grant{}, false, nil
		case <-wc.nearDeadline: // Ask again, so that the timeout's error does not name a holder that has long gone.
			wc.holderReported = false
			return Grant{}, false, nil
		case <-ctx.Done():
			w.cancelQueued(lastRequest)
			return Grant{}, false, w.contextError(ctx)
		}
	}
}

// beforeDeadline returns a channel that receives once, shortly before the deadline of ctx, or nil if there is none.
func beforeDeadline(ctx context.Context) <-chan time.Time {
	deadline, ok := ctx.Deadline()
	if !ok {
		return nil
	}
	left := time.Until(deadline)
	return time.After(left - min(left/4, 200*time.Millisecond))
}
