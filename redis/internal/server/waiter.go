package server

import (
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/redis/internal/script"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// A Waiter is one attempt that waits. It is registered before its request is sent, because the
// grant may overtake the reply.
type Waiter struct {
	Attempt
	claimer *Claimer
	Grants  chan Grant    // of capacity 1; made when the waiter joins a waitQueue
	Recheck chan struct{} // likewise: the waiter must send its request again
	Outage  chan struct{} // likewise: the polls have begun to fail, fail for another reason, or succeed again

	// Guarded by waitQueues.mu.
	queue         *waitQueue  // nil until the waiter has joined it
	earlyGrant    *Grant      // a grant that has overtaken the first reply
	lastRefusal   lastRefusal // a time before every grant to this attempt
	sent          bool        // its request was sent
	resent        bool        // its request was sent more than once
	refusedAt     int64       // the server's time, ms, at which it last said that there is no grant; 0: never
	ticket        int64       // its place, 0 for none yet
	deadline      time.Time   // of the caller, or zero; see PollUntil
	queued        bool        // the server has said that it queues
	lastErr       error       // of the last poll
	master        any         // in a cluster: the master of the object at the last reply
	masterChanged bool        // the object has had more than one master since the waiter queued
}

// reportHolder passes an error that names the holder of the object to busy. It may have to look up the holder's
// owner at a server that does not reply. If the waiter gets a grant meanwhile, reportHolder stops waiting for the
// lookup and returns the grant, which must be confirmed in time.
func (w *Waiter) reportHolder(ctx context.Context, reply AcquireReply, busy func(error)) (grant Grant, granted bool) {
	p := w.claimer.provider
	holderID, isDistlock := reply.holderID()
	owner, cached := p.owners.cached(holderID)
	if isDistlock && !cached {
		p.engine.Replied() // A caller that gives up during the lookup must not take the server for stalled.
		lookupCtx, cancel := context.WithCancel(ctx)
		defer cancel()
		found := make(chan core.Owner, 1)
		p.background.Go(func() { found <- p.owners.lookup(lookupCtx, holderID) })
		select {
		case owner = <-found:
		case grant = <-w.Grants:
			granted = true
		case <-w.Recheck:
			w.recheck() // Put the signal back, for the caller to handle.
		case <-ctx.Done():
		}
	}
	busy(w.claimer.heldError(reply, owner))
	return grant, granted
}

// sendRequest asks for the object, and for a place in the queue if it is held: the old
// place, if there was one.
func (w *Waiter) sendRequest(ctx context.Context) (AcquireReply, error) {
	w.claimer.provider.queues.mu.Lock()
	w.resent = w.sent
	w.sent = true
	w.claimer.provider.queues.mu.Unlock()
	reply, err := w.claimer.request(ctx, &w.Attempt, strconv.FormatInt(w.Ticket(), 10))
	if err == nil && reply.Status != ReplyGranted {
		w.Queued(reply)
	}
	return reply, err
}

// renewIfAtRisk renews a grant before the caller begins to work, if the hold could otherwise be lost before its first
// renewal, and reports whether the waiter may use the grant. queued is the reply that gave the waiter its place.
//
// A process that gets a grant with less than two thirds of the claim time left is probably overloaded. And if the
// holds ahead were long, the work may be about to overload this process, while one more round trip costs the queue
// next to nothing.
func (w *Waiter) renewIfAtRisk(ctx context.Context, g *Grant, queued AcquireReply) (usable bool) {
	c := w.claimer
	asksAnyway := c.provider.opts.ReplicaAcks > 0 // confirm then repeats the acquire.
	late := g.left() < min(c.provider.opts.Claim, c.lease)*2/3
	holdsAhead := queued.rank + 1
	longHolds := time.Since(queued.call.Received) > longHold*time.Duration(holdsAhead)
	atRisk := late || longHolds
	if asksAnyway || !atRisk {
		return true
	}
	return w.renewGrant(ctx, g)
}

// renewGrant tries to extend g to a whole lease, and reports whether the waiter may use g. If not, the waiter must
// ask for the object again.
//
// Exclusion holds as for any renewal: the script creates nothing, the lease is counted from before the request,
// and a reply counts only while the grant is valid.
func (w *Waiter) renewGrant(ctx context.Context, g *Grant) (usable bool) {
	c := w.claimer
	sent := time.Now()
	timeout := g.left() / 2
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err := c.provider.Renew(ctx, []driver.Claim{c.newHold(&w.Attempt, *g)})[0]
	if g.left() <= 0 || errors.Is(err, core.ErrLost) {
		return false
	}
	if err != nil {
		// After a quick error, or when the caller's context ends, at least half of the grant's time remains. The
		// waiter then keeps its turn, and uses that time.
		failedQuickly := time.Since(sent) < timeout
		return failedQuickly
	}
	g.from = sent
	g.duration = c.lease
	return true
}

// longHold is the mean length of the holds ahead from which a waiter renews its grant first.
const longHold = 500 * time.Millisecond

// confirm turns a grant into a hold. Usually that needs no request, because the renewal that follows at once
// confirms the grant to the server.
func (w *Waiter) confirm(ctx context.Context, lastRequest *wire.Call, g Grant) (driver.Claim, error) {
	c := w.claimer
	c.reportHandOver(ctx, g)
	if c.provider.opts.ReplicaAcks == 0 {
		return c.holdFromGrant(&w.Attempt, lastRequest, g)
	}

	// Replicas must acknowledge the hold first. WAIT covers only the writes of its own connection, so the acquire
	// is repeated.
	reply, err := w.sendRequest(ctx)
	if err != nil {
		return nil, err
	}
	if reply.Status != ReplyGranted {
		w.cancelQueued(reply.call)
		return nil, c.provider.explain(Unreachable, "", errors.New("the grant had ended before it could be confirmed"))
	}
	return c.holdFromReply(&w.Attempt, reply)
}

// reportHandOver tells the observer that a waiter was granted the object.
func (c *Claimer) reportHandOver(ctx context.Context, g Grant) {
	if c.kind == script.KindGate { // The gate of a semaphore is internal, and no permit.
		return
	}
	c.provider.engine.Observe(ctx, core.Event{
		Type:     core.EventHandedOver,
		Kind:     c.kind,
		Name:     c.name,
		Shared:   c.shared(),
		Token:    g.Token,
		Duration: max(0, time.Since(g.Made)),
	})
}

// cancelQueued cancels, in the background, the attempt of a waiter that the server has queued.
func (w *Waiter) cancelQueued(lastRequest *wire.Call) {
	const knownToServer = true
	w.claimer.cancelAfterCall(w.Attempt, lastRequest, knownToServer)
}

// contextError returns the error of a wait that ctx has ended: the last error of the server if
// that persists, and otherwise the error of ctx.
func (w *Waiter) contextError(ctx context.Context) error { return w.errorOr(ctx.Err()) }

// PollError returns the error of the last poll, or nil.
func (w *Waiter) PollError() error { return w.errorOr(nil) }

// errorOr returns the last error of the server if that persists, and otherwise err.
func (w *Waiter) errorOr(err error) error {
	w.claimer.provider.queues.mu.Lock()
	defer w.claimer.provider.queues.mu.Unlock()
	if w.lastErr != nil {
		return w.lastErr
	}
	return err
}

// Ticket returns the ticket of the waiter's place, or 0 if it has none yet.
func (w *Waiter) Ticket() int64 {
	w.claimer.provider.queues.mu.Lock()
	defer w.claimer.provider.queues.mu.Unlock()
	return w.ticket
}

// Leave unregisters the waiter, but does not cancel its attempt. If it was granted the object,
// its hold is registered by now, so a message always finds the waiter or the hold.
func (w *Waiter) Leave() {
	queues := &w.claimer.provider.queues
	queues.mu.Lock()
	defer queues.mu.Unlock()
	delete(queues.waiters, w.seq)
	if w.queue == nil {
		return
	}
	delete(w.queue.waiters, w.seq)
	if len(w.queue.waiters) == 0 {
		w.queue.stop()
		delete(queues.byState, w.claimer.Keys[script.StateKey])
	}
}

// ensureTicket gives a ticket, unless it has one, to a waiter that was granted the object but
// asks for it again. The ticket is the time of that grant. An attempt with a ticket
// is cancelled whatever the outcome of its last request.
func (w *Waiter) ensureTicket(token uint64) {
	queues := &w.claimer.provider.queues
	queues.mu.Lock()
	defer queues.mu.Unlock()
	if w.ticket == 0 {
		w.ticket = int64(token)
	}
}

// Queued records the place that the server has given the waiter in its queue, and schedules the next poll.
func (w *Waiter) Queued(reply AcquireReply) {
	queues := &w.claimer.provider.queues
	queues.mu.Lock()
	defer queues.mu.Unlock()
	queues.enqueue(w)
	w.ticket = reply.ticket
	w.queued = true
	w.lastErr = nil
	w.resent = w.resent || reply.repeated
	w.recordRefusal(reply.call.Sent, reply.Now)
	w.queue.clock = reply.call.Clock

	_, isDistlock := reply.holderID()
	status := queueStatus{
		weAreFirst:    reply.rank == 0,
		leaseLeft:     reply.Left,
		foreignHolder: reply.Holder != "" && !isDistlock,
	}
	queues.schedule(w.queue, queues.nextPoll(w.queue, status))
	if reply.call.Sent.Before(queues.resynced) {
		// Messages may have been lost while the request was in flight, and the poll that made up for them did not
		// include this waiter.
		queues.schedule(w.queue, minPause)
	}
}

// PollUntil makes the polls of a queued waiter follow driver.LimitPause for the deadline of ctx, while no message would
// announce the release.
func (w *Waiter) PollUntil(ctx context.Context) {
	queues := &w.claimer.provider.queues
	queues.mu.Lock()
	defer queues.mu.Unlock()
	w.deadline, _ = ctx.Deadline()
	if q := w.queue; q != nil && q.fastPolls > 0 && time.Now().Before(q.due) {
		queues.schedule(q, driver.LimitPause(time.Until(q.due), w.deadline, 0))
	}
}

// RecheckOthers makes all other waiters in the queue of w send their requests again.
func (w *Waiter) RecheckOthers() {
	queues := &w.claimer.provider.queues
	queues.mu.Lock()
	defer queues.mu.Unlock()
	if w.queue == nil {
		return
	}
	for _, other := range w.queue.waiters {
		if other != w {
			other.recheck()
		}
	}
}

// recheck makes a waiter send its request again.
func (w *Waiter) recheck() { driver.Signal(w.Recheck) }

// recordRefusal records that the server has said "still waiting", at its time serverMillis, to a request that was
// sent at the local time sent. The caller holds waitQueues.mu.
func (w *Waiter) recordRefusal(sent time.Time, serverMillis int64) {
	// lastRefusal must precede every grant to the attempt. A grant takes an attempt out of the server's queue, and
	// only its request puts it in. So a waiting attempt has never had a grant, unless that request was resent. In
	// that case the message of an earlier, expired grant may still arrive, and lastRefusal must stay.
	if !w.resent && !sent.Before(w.lastRefusal.sent) {
		w.lastRefusal = lastRefusal{sent, serverMillis}
	}
	w.refusedAt = max(w.refusedAt, serverMillis)
	w.trackMaster()
	w.dropOutdatedGrant()
}

// dropOutdatedGrant discards an unread grant that was made before the server's last refusal. Such a grant has
// ended, unless the server's clock was set back in between, so the waiter asks the server. The caller holds
// waitQueues.mu, as every sender to w.Grants does, so putting a grant back cannot block.
func (w *Waiter) dropOutdatedGrant() {
	select {
	case g := <-w.Grants:
		if g.serverMillis < w.refusedAt {
			w.recheck()
		} else {
			w.Grants <- g
		}
	default:
	}
}

// trackMaster records the current master of the object, and sets w.masterChanged if that is another one than
// before. The caller holds waitQueues.mu.
func (w *Waiter) trackMaster() {
	master := w.claimer.provider.Servers.Master(w.claimer.Keys[script.StateKey])
	if w.master != nil && w.master != master {
		w.masterChanged = true
	}
	w.master = master
}
