package server

import (
	"context"
	"sync"
	"time"

	"github.com/distlock/distlock-go/redis/internal/script"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// waitQueues are the waiters of a provider, by object. A grant may arrive for any of them.
// For each object the provider polls now and then, for all of its waiters at once.
type waitQueues struct {
	provider *Provider

	mu      sync.Mutex
	waiters map[uint64]*Waiter    // by the number of the attempt
	byState map[string]*waitQueue // by the key of the object's state
	closed  bool

	resynced time.Time // when resync was last called
}

// A waitQueue is the waiters for one object, and the one timer and the one poll for
// them.
type waitQueue struct {
	claimer     *Claimer // of any waiter
	waiters     map[uint64]*Waiter
	clock       *wire.Clock // of the server that replied last
	timer       *time.Timer
	due         time.Time // when the timer fires; zero if no poll is scheduled
	polling     bool      // a poll is in flight
	pollAgain   bool      // and another one is wanted after it
	fastPolls   int       // polls in a row without messages to rely on
	failedPolls int       // polls in a row without a reply
}

// register adds a waiter whose request is about to be sent, with its ticket if it has queued
// before. Most requests are granted at once, so the waiter gets a waitQueue only when it queues.
func (wq *waitQueues) register(c *Claimer, a Attempt, ticket int64) *Waiter {
	w := &Waiter{Attempt: a, claimer: c, ticket: ticket, lastRefusal: lastRefusal{sent: time.Now()}}
	wq.mu.Lock()
	wq.waiters[w.seq] = w
	wq.mu.Unlock()
	return w
}

// enqueue makes the channels of a waiter, and puts it into the local queue of its object, unless it is there
// already. The caller holds wq.mu.
func (wq *waitQueues) enqueue(w *Waiter) {
	if w.queue != nil {
		return
	}
	w.Grants = make(chan Grant, 1)
	w.Recheck = make(chan struct{}, 1)
	w.Outage = make(chan struct{}, 1)
	if w.earlyGrant != nil { // The grant's message has overtaken the reply to the acquire.
		w.Grants <- *w.earlyGrant
	}

	stateKey := w.claimer.Keys[script.StateKey]
	w.queue = wq.byState[stateKey]
	if w.queue == nil {
		w.queue = &waitQueue{claimer: w.claimer, waiters: make(map[uint64]*Waiter)}
		wq.byState[stateKey] = w.queue
	}
	w.queue.waiters[w.seq] = w
}

func (q *waitQueue) stop() {
	if q.timer != nil {
		q.timer.Stop()
	}
	q.due = time.Time{}
}

func (wq *waitQueues) find(seq uint64) *Waiter {
	wq.mu.Lock()
	defer wq.mu.Unlock()
	return wq.waiters[seq]
}

func (wq *waitQueues) isEmpty() bool {
	wq.mu.Lock()
	defer wq.mu.Unlock()
	return len(wq.waiters) == 0
}

func (wq *waitQueues) close() {
	wq.mu.Lock()
	defer wq.mu.Unlock()
	wq.closed = true
	for _, q := range wq.byState {
		q.stop()
	}
}

// handleGrantMessage passes a grant that came by pub/sub to the waiter of the attempt seq. The grant was made at
// the server's time serverMillis, for durationMillis. If the attempt has ended, the grant is released.
func (wq *waitQueues) handleGrantMessage(seq, token uint64, serverMillis, durationMillis int64, stateKey string) {
	now := time.Now()
	w := wq.find(seq)
	if w == nil {
		if !wq.provider.holds.inUse(seq) {
			wq.cancelOrphanGrant(seq, stateKey)
		}
		return
	}

	wq.mu.Lock()
	w.trackMaster()
	if w.masterChanged {
		// A cluster also delivers the messages of a master that was frozen and does not know yet that it was
		// replaced. That node may grant what the new master has given to somebody else. The message does not name
		// its sender, so the waiter asks the server.
		w.recheck()
		wq.mu.Unlock()
		return
	}
	refusal := w.lastRefusal
	var clock *wire.Clock
	if w.queue != nil {
		clock = w.queue.clock
	}
	wq.mu.Unlock()

	// The duration is the Claim option of the granting process, and may exceed this waiter's lease. The server would
	// not keep so late a deadline, because the first renewal sets the deadline to one lease from then.
	duration := min(time.Duration(durationMillis)*time.Millisecond, w.claimer.lease)
	g := Grant{Token: token, duration: duration, serverMillis: serverMillis}
	g.from, g.Made = estimateGrantTime(now, refusal, duration, serverMillis, clock)
	wq.deliverGrant(w, g)
}

// handlePolledGrant handles a grant that a poll has found. The poll was sent at sent, and the
// server replied at its time serverMillis, when the grant had left to run. If the grant is about to expire,
// its first renewal might come too late, so the waiter asks for the object again, which turns the
// grant into a lease. The deadline is counted from before the poll, so the waiter never trusts
// the grant for longer than the server keeps it, however late the reply is. No grant lasts longer
// than a lease: one that seems to was made before the server's clock was set back.
func (wq *waitQueues) handlePolledGrant(w *Waiter, token uint64, sent time.Time, serverMillis int64, left time.Duration) {
	if left < wq.provider.opts.Claim/4 {
		w.recheck()
		return
	}
	wq.deliverGrant(w, Grant{Token: token, from: sent, duration: min(left, w.claimer.lease), Made: sent, serverMillis: serverMillis})
}

// deliverGrant passes a grant to a waiter, unless the grant may be outdated.
//
// If a grant expires, or is broken, before the waiter learns of it, the same attempt queues again. The message of
// that grant may then arrive while somebody else holds the object. So if a grant is older than the server's last
// reply of "still waiting", the waiter asks the server which is right. If both have the same millisecond, the grant
// is the later one, because no grant expires so quickly.
func (wq *waitQueues) deliverGrant(w *Waiter, g Grant) {
	wq.mu.Lock()
	defer wq.mu.Unlock()
	if g.serverMillis < w.refusedAt {
		w.recheck()
		return
	}
	if w.queue == nil { // The grant has overtaken the reply to the acquire, so the waiter has no channel yet.
		w.earlyGrant = &g
		return
	}
	select {
	case w.Grants <- g:
	default: // The waiter has an unread grant, and one is enough.
	}
}

// recordStillWaiting records that a waiter had no grant yet when the server replied, at its time
// serverMillis, to a request that was sent at sent.
func (wq *waitQueues) recordStillWaiting(w *Waiter, sent time.Time, serverMillis int64) {
	wq.mu.Lock()
	defer wq.mu.Unlock()
	w.recordRefusal(sent, serverMillis)
}

// cancelOrphanGrant releases a grant for an attempt that has ended. The cancellation of the attempt
// is in flight or has failed; without this, nobody could hold the object until the grant expires.
func (wq *waitQueues) cancelOrphanGrant(seq uint64, stateKey string) {
	p := wq.provider
	stateKey = p.space.Unprefixed(stateKey)
	kind, name, ok := p.space.ParseState(stateKey)
	if !ok {
		return
	}
	// The message does not say whether the attempt was a reader or a writer, so cancel it in every mode.
	for _, c := range p.claimers(kind, name) {
		c.Keys = p.space.KeysOf(stateKey) // A long name is cut in its key, so name may give other keys.
		attempt := c.attemptOf(seq, withSubscription)
		p.background.Go(func() {
			ctx, cancel := context.WithTimeout(p.engine.Context(), p.Servers.CallTimeout())
			defer cancel()
			_ = c.sendCancel(ctx, attempt)
		})
	}
}
