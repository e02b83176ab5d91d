package server

import (
	"cmp"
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
	c       *Claimer
	Grants  chan Grant    // of capacity 1; made when the waiter joins a waitQueue
	Recheck chan struct{} // likewise: the waiter must send its request again
	Outage  chan struct{} // likewise: the polls have begun to fail, fail for another reason, or succeed again

	// Guarded by waitQueues.mu.
	queue       *waitQueue  // nil until the waiter has joined it
	earlyGrant  *Grant      // a grant that has overtaken the first reply
	lastRefusal lastRefusal // see recordRefusal
	sent        bool        // its request was sent
	resent      bool        // more than once
	refusedAt   int64       // the server's time, ms, at which it last said that there is no grant; 0: never
	ticket      int64       // its place, 0 for none yet
	deadline    time.Time   // of the caller, or zero; see PollUntil
	queued      bool        // the server has said that it queues
	lastErr     error       // of the last poll
	master      any         // in a cluster: the master of the object at the last reply
	moved       bool        // the object has had more than one master since the waiter queued
}

// reportHolder passes the holder of the object to busy. It may have to look up the owner at a
// server that does not reply. A grant that arrives meanwhile is returned at once, because it must
// be confirmed in time.
func (w *Waiter) reportHolder(ctx context.Context, reply AcquireReply, busy func(error)) (g Grant, gotGrant bool) {
	owners := &w.c.p.owners
	inst, ours := reply.holderID()
	owner, known := owners.cached(inst)
	if ours && !known {
		w.c.p.engine.Replied()
		asking, cancel := context.WithCancel(ctx)
		defer cancel()
		found := make(chan core.Owner, 1)
		w.c.p.background.Go(func() { found <- owners.lookup(asking, inst) })
		select {
		case owner = <-found:
		case g = <-w.Grants:
			gotGrant = true
		case <-w.Recheck:
			w.recheck() // Left for the caller.
		case <-ctx.Done():
		}
	}
	busy(w.c.heldError(reply, owner))
	return g, gotGrant
}

// sendRequest asks for the object, and for a place in the queue if it is held: the old
// place, if there was one.
func (w *Waiter) sendRequest(ctx context.Context) (AcquireReply, error) {
	w.c.p.queues.mu.Lock()
	w.sent, w.resent = true, w.sent
	w.c.p.queues.mu.Unlock()
	reply, err := w.c.request(ctx, &w.Attempt, strconv.FormatInt(w.Ticket(), 10))
	if err == nil && reply.Status != ReplyGranted {
		w.Queued(reply)
	}
	return reply, err
}

// renewIfAtRisk renews a grant before the caller begins to work, if the hold could otherwise be lost before its first
// renewal, and reports whether the waiter may use the grant. queued is the reply that gave the waiter its place.
//
// A process that gets a grant with less than two thirds of the claim time left is probably overloaded. And if the holds
// ahead were long, the work may be about to overload this process, while one more round trip costs the queue next to nothing.
//
// Exclusion holds as for any renewal: the script creates nothing, the lease is counted from before the
// request, and a reply counts only while the grant is valid. Without a reply the waiter asks for the
// object again. After a quick error, or when ctx ends, the waiter keeps its turn and uses the rest of the
// grant, which is at least half of what was left before.
func (w *Waiter) renewIfAtRisk(ctx context.Context, g *Grant, queued AcquireReply) (usable bool) {
	c := w.c
	asksAnyway := c.p.opts.ReplicaAcks > 0
	late := g.left() < min(c.p.opts.Claim, c.lease)*2/3
	longHolds := time.Since(queued.call.Received) > longHold*time.Duration(queued.rank+1)
	atRisk := late || longHolds
	if asksAnyway || !atRisk {
		return true
	}
	sent := time.Now()
	timeout := g.left() / 2
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err := c.p.Renew(ctx, []driver.Claim{c.newHold(&w.Attempt, *g)})[0]
	switch {
	case g.left() <= 0, errors.Is(err, core.ErrLost):
		return false
	case err != nil:
		return time.Since(sent) < timeout
	}
	g.from = sent
	g.duration = c.lease
	return true
}

// longHold is the mean length of the holds ahead from which a waiter renews its grant first.
const longHold = 500 * time.Millisecond

// confirm turns a grant into a hold. The renewal that follows at once confirms
// it to the server; with ReplicaAcks the hold must wait for replicas first.
func (w *Waiter) confirm(ctx context.Context, call *wire.Call, g Grant) (driver.Claim, error) {
	p := w.c.p
	if w.c.kind != script.KindGate { // A gate is no permit.
		p.engine.Observe(ctx, core.Event{
			Type: core.EventHandedOver, Kind: w.c.kind, Name: w.c.name, Shared: w.c.shared(),
			Token: g.Fence, Duration: max(0, time.Since(g.Made)),
		})
	}
	if p.opts.ReplicaAcks > 0 {
		reply, err := w.sendRequest(ctx)
		switch {
		case err != nil:
			return nil, err
		case reply.Status != ReplyGranted:
			w.c.cancelInBackground(w.Attempt, reply.call, true)
			return nil, p.explain(Unreachable, "", errors.New("the grant had ended before it could be confirmed"))
		}
		return w.c.holdFromReply(&w.Attempt, reply)
	}
	return w.c.holdFromGrant(&w.Attempt, call, g)
}

// contextError returns the error of a wait that ctx has ended: the last error of the server if
// that persists, and otherwise the error of ctx.
func (w *Waiter) contextError(ctx context.Context) error { return w.errorOr(ctx.Err()) }

// PollError returns the error of the last poll, or nil.
func (w *Waiter) PollError() error { return w.errorOr(nil) }

// errorOr returns the last error of the server if that persists, and otherwise err.
func (w *Waiter) errorOr(err error) error {
	w.c.p.queues.mu.Lock()
	defer w.c.p.queues.mu.Unlock()
	return cmp.Or(w.lastErr, err)
}

// Ticket returns the ticket of the waiter's place, or 0 if it has none yet.
func (w *Waiter) Ticket() int64 {
	w.c.p.queues.mu.Lock()
	defer w.c.p.queues.mu.Unlock()
	return w.ticket
}

// Leave unregisters the waiter, but does not cancel its attempt. If it was granted the object,
// its hold is registered by now, so a message always finds the waiter or the hold.
func (w *Waiter) Leave() {
	l := &w.c.p.queues
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.waiters, w.seq)
	if w.queue == nil {
		return
	}
	delete(w.queue.waiters, w.seq)
	if len(w.queue.waiters) == 0 {
		w.queue.stop()
		delete(l.byState, w.c.Keys[script.StateKey])
	}
}

// ensureTicket gives a ticket, unless it has one, to a waiter that was granted the object but
// asks for it again. The ticket is the time of that grant. An attempt with a ticket
// is cancelled whatever the outcome of its last request.
func (w *Waiter) ensureTicket(fence uint64) {
	l := &w.c.p.queues
	l.mu.Lock()
	defer l.mu.Unlock()
	if w.ticket == 0 {
		w.ticket = int64(fence)
	}
}

// Queued records the place of a waiter, and schedules the next poll.
func (w *Waiter) Queued(reply AcquireReply) {
	l := &w.c.p.queues
	l.mu.Lock()
	defer l.mu.Unlock()
	l.enqueue(w)
	w.ticket, w.queued, w.lastErr = reply.ticket, true, nil
	w.resent = w.resent || reply.repeated
	w.recordRefusal(reply.call.Sent, reply.Now)
	w.queue.clock = reply.call.Clock
	_, ours := reply.holderID()
	l.schedule(w.queue, l.nextPoll(w.queue, reply.rank == 0, reply.Left, reply.Holder != "" && !ours))
	if reply.call.Sent.Before(l.resynced) {
		l.schedule(w.queue, minPause) // The poll for missed messages has not covered this waiter.
	}
}

// PollUntil makes the polls of a queued waiter follow driver.LimitPause for the deadline of ctx, while no message would
// announce the release.
func (w *Waiter) PollUntil(ctx context.Context) {
	l := &w.c.p.queues
	l.mu.Lock()
	defer l.mu.Unlock()
	w.deadline, _ = ctx.Deadline()
	if q := w.queue; q != nil && q.fastPolls > 0 && time.Now().Before(q.due) {
		l.schedule(q, driver.LimitPause(time.Until(q.due), w.deadline, 0))
	}
}

// RecheckOthers makes all other waiters in the queue of w send their requests again.
func (w *Waiter) RecheckOthers() {
	l := &w.c.p.queues
	l.mu.Lock()
	defer l.mu.Unlock()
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

// recordRefusal records that the waiter had no grant when the server replied, at its time ms, to
// a request that was sent at sent. A grant that has arrived but was made before that has ended,
// unless the server's clock was set back in between, so the waiter asks the server. The caller
// holds waitQueues.mu, as every sender to w.Grants does.
//
// A grant takes an attempt out of the queue, and only its request puts it in. So a waiting
// attempt has never had a grant, unless that request was resent. From then on a reply does not
// update lastRefusal: the message of an expired grant may still arrive.
func (w *Waiter) recordRefusal(sent time.Time, ms int64) {
	if !w.resent && !sent.Before(w.lastRefusal.sent) {
		w.lastRefusal = lastRefusal{sent, ms}
	}
	w.refusedAt = max(w.refusedAt, ms)
	w.masterChanged()
	select {
	case g := <-w.Grants:
		if g.ms < w.refusedAt {
			w.recheck()
		} else {
			w.Grants <- g
		}
	default:
	}
}

// masterChanged records the master of the object, and reports whether it has ever changed since
// the waiter queued. A cluster delivers the messages of any node, also of a master that was
// frozen and does not know yet that it was replaced. The old master still has the waiter in its
// queue, and may grant it what the new master has given to somebody else. The caller holds
// waitQueues.mu.
func (w *Waiter) masterChanged() (moved bool) {
	master := w.c.p.Servers.Master(w.c.Keys[script.StateKey])
	w.moved = w.moved || w.master != nil && w.master != master
	w.master = master
	return w.moved
}
