package server

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/redis/internal/script"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// waitQueues are the waiters of a provider, by object. A grant may arrive for any of them.
// For each object the provider polls now and then, for all of its waiters at once.
type waitQueues struct {
	p *Provider

	mu      sync.Mutex
	waiters map[uint64]*Waiter
	byState map[string]*waitQueue
	closed  bool

	resynced time.Time // when resync was last called
}

// A waitQueue is the waiters for one object, and the one timer and the one poll for
// them.
type waitQueue struct {
	c           *Claimer // of any waiter
	waiters     map[uint64]*Waiter
	clock       *wire.Clock // of the server that replied last
	timer       *time.Timer
	due         time.Time // when the timer fires
	polling     bool      // a poll is in flight
	pollAgain   bool      // and another one is wanted after it
	fastPolls   int       // polls in a row without messages to rely on
	failedPolls int       // polls in a row without a reply
}

// register adds a waiter whose request is about to be sent, with its ticket if it has queued
// before. Most requests are granted at once, so the waiter gets a waitQueue only when it queues.
func (wq *waitQueues) register(c *Claimer, a Attempt, ticket int64) *Waiter {
	w := &Waiter{Attempt: a, c: c, ticket: ticket, lastRefusal: lastRefusal{sent: time.Now()}}
	wq.mu.Lock()
	wq.waiters[w.seq] = w
	wq.mu.Unlock()
	return w
}

// enqueue puts a waiter into the queue of its object, if it is in none. The caller holds wq.mu.
func (wq *waitQueues) enqueue(w *Waiter) {
	if w.queue != nil {
		return
	}
	w.Grants, w.Recheck, w.Outage = make(chan Grant, 1), make(chan struct{}, 1), make(chan struct{}, 1)
	if w.earlyGrant != nil {
		w.Grants <- *w.earlyGrant
	}
	w.queue = wq.byState[w.c.Keys[script.StateKey]]
	if w.queue == nil {
		w.queue = &waitQueue{c: w.c, waiters: make(map[uint64]*Waiter)}
		wq.byState[w.c.Keys[script.StateKey]] = w.queue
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

// handleGrantMessage handles a grant that came as a message: the number of its attempt, its
// fencing token, the server's time at which it was made, its duration, and the key of the
// object's state.
//
// The duration is the Claim option of the process that made the grant, which may be longer than
// the lease of this waiter. It is cut to that lease: the renewal after a third of the lease sets
// the server's deadline to one lease from then, so the server would not keep a later deadline.
func (wq *waitQueues) handleGrantMessage(seq uint64, fence uint64, ms, duration int64, state string) {
	now := time.Now()
	w := wq.find(seq)
	if w == nil {
		if !wq.p.holds.inUse(seq) {
			wq.cancelOrphanGrant(seq, state)
		}
		return
	}
	g := Grant{Fence: fence, duration: min(time.Duration(duration)*time.Millisecond, w.c.lease), ms: ms}
	wq.mu.Lock()
	if w.masterChanged() {
		w.recheck() // The message does not say which master has sent it.
		wq.mu.Unlock()
		return
	}
	before, line := w.lastRefusal, w.queue
	var clock *wire.Clock
	if line != nil {
		clock = line.clock
	}
	wq.mu.Unlock()
	g.from, g.Made = estimateGrantTime(now, before, g.duration, ms, clock)
	wq.deliverGrant(w, g)
}

// handlePolledGrant handles a grant that a poll has found. The poll was sent at sent, and the
// server replied at its time ms, when the grant had left to run. If the grant is about to expire,
// its first renewal might come too late, so the waiter asks for the object again, which turns the
// grant into a lease. The deadline is counted from before the poll, so the waiter never trusts
// the grant for longer than the server keeps it, however late the reply is. No grant lasts longer
// than a lease: one that seems to was made before the server's clock was set back.
func (wq *waitQueues) handlePolledGrant(w *Waiter, fence uint64, sent time.Time, ms int64, left time.Duration) {
	if left < wq.p.opts.Claim/4 {
		w.recheck()
		return
	}
	wq.deliverGrant(w, Grant{Fence: fence, from: sent, duration: min(left, w.c.lease), Made: sent, ms: ms})
}

// deliverGrant passes a grant to a waiter. If the same grant comes twice, one is enough.
//
// An attempt may be granted more than once: if a grant expires, or is broken, before
// the waiter learns of it, the attempt keeps its number and its place. So the message
// of the earlier grant may arrive when another holder has the object and this attempt
// queues again. Such a grant is older than the server's last reply that the attempt
// has none. Then one of the two is out of date, and the waiter asks the server which.
// If both have the same millisecond the grant is the later one, because no claim is
// so short.
func (wq *waitQueues) deliverGrant(w *Waiter, g Grant) {
	wq.mu.Lock()
	defer wq.mu.Unlock()
	if g.ms < w.refusedAt {
		w.recheck()
		return
	}
	if w.queue == nil {
		w.earlyGrant = &g
		return
	}
	select {
	case w.Grants <- g:
	default:
	}
}

// recordStillWaiting records that a waiter had no grant yet when the server replied, at its time
// ms, to a request that was sent at sent.
func (wq *waitQueues) recordStillWaiting(w *Waiter, sent time.Time, ms int64) {
	wq.mu.Lock()
	defer wq.mu.Unlock()
	w.recordRefusal(sent, ms)
}

// cancelOrphanGrant releases a grant for an attempt that has ended. The cancellation of the attempt
// is in flight or has failed; without this, nobody could hold the object until the grant expires.
func (wq *waitQueues) cancelOrphanGrant(seq uint64, state string) {
	state = wq.p.space.Unprefixed(state)
	kind, name, ok := wq.p.space.ParseState(state)
	if !ok {
		return
	}
	for _, c := range wq.p.claimers(kind, name) {
		c.Keys = wq.p.space.KeysOf(state)
		a := c.attemptOf(seq, true)
		wq.p.background.Go(func() {
			ctx, cancel := context.WithTimeout(wq.p.engine.Context(), wq.p.Servers.CallTimeout())
			defer cancel()
			_ = c.sendCancel(ctx, a)
		})
	}
}

// A poll compensates for messages that do not arrive: it keeps the places of a queue's waiters,
// and returns the state of each.

// noHolder is the remaining lease that a script replies if there is no holder. If
// there are waiters all the same, the script has removed as many dead waiters as it
// may, and the next script must continue.
const noHolder = -2 * time.Millisecond

// nextPoll returns how long to wait before the next poll. The process of the first waiter
// in the queue polls when the holder's lease ends, because a dead holder releases
// nothing; the other processes only keep their places. Without messages, waiters
// learn of grants only by polls.
func (wq *waitQueues) nextPoll(q *waitQueue, head bool, left time.Duration, foreign bool) time.Duration {
	third := wq.p.opts.WaitLease / 3
	d := third - rand.N(third/10+1)
	switch {
	case left == noHolder:
		d = min(d, minPause)
	case head && left >= 0:
		d = min(d, left+2*time.Millisecond)
	case left >= 0:
		// The process of the first waiter may have died with the holder.
		d = min(d, left+200*time.Millisecond+rand.N(200*time.Millisecond))
	}
	if foreign && head || !wq.p.subscriber.live() {
		q.fastPolls = min(q.fastPolls+1, 4)
		// 40 to 320 ms, and often enough to confirm a grant before it passes to the next waiter
		most := min(20*time.Millisecond<<q.fastPolls, max(wq.p.opts.Claim/3, 20*time.Millisecond))
		d = min(d, most/2+rand.N(most/2))
	} else {
		q.fastPolls = 0
	}
	return d
}

// schedule makes sure that there is a poll within d. The caller holds wq.mu.
func (wq *waitQueues) schedule(q *waitQueue, d time.Duration) {
	due := time.Now().Add(d)
	if wq.closed || len(q.waiters) == 0 || !q.due.IsZero() && !q.due.After(due) {
		return
	}
	q.due = due
	if q.timer == nil {
		q.timer = time.AfterFunc(d, func() { wq.runPoll(q) })
	} else {
		q.timer.Reset(d)
	}
}

// resync polls for every queue at once: messages may have been missed.
func (wq *waitQueues) resync() {
	wq.mu.Lock()
	defer wq.mu.Unlock()
	wq.resynced = time.Now()
	for _, q := range wq.byState {
		wq.schedule(q, 0)
	}
}

// pollNow polls at once for the queue in which an attempt waits. A script has stopped before it
// had granted all that it could, and the script of this poll continues its work.
func (wq *waitQueues) pollNow(seq uint64) {
	wq.mu.Lock()
	defer wq.mu.Unlock()
	if w := wq.waiters[seq]; w != nil && w.queue != nil {
		wq.schedule(w.queue, 0)
	}
}

// runPoll runs one poll, in the goroutine of the timer.
func (wq *waitQueues) runPoll(q *waitQueue) {
	wq.p.background.Go(func() {
		wq.mu.Lock()
		q.due = time.Time{}
		if q.polling {
			q.pollAgain = true
			wq.mu.Unlock()
			return
		}
		q.polling = true
		asked := make([]*Waiter, 0, len(q.waiters))
		for _, w := range q.waiters {
			if w.queued {
				asked = append(asked, w)
			}
		}
		wq.mu.Unlock()
		next, err := wq.poll(q, asked)
		wq.mu.Lock()
		defer wq.mu.Unlock()
		q.polling = false
		for _, w := range asked {
			if !driver.SameReason(w.lastErr, err) {
				driver.Signal(w.Outage)
			}
			w.lastErr = err
		}
		if q.pollAgain {
			q.pollAgain, next = false, 0
		}
		wq.schedule(q, next)
	})
}

// pollBatch is how many waiters one poll covers, which bounds the script.
const pollBatch = 250

// poll asks for the state of the waiters, and returns when to poll again.
func (wq *waitQueues) poll(q *waitQueue, asked []*Waiter) (time.Duration, error) {
	if len(asked) == 0 {
		return wq.p.opts.WaitLease / 3, nil // Their requests are in flight.
	}
	ctx, cancel := context.WithTimeout(wq.p.engine.Context(), wq.p.Servers.CallTimeout())
	defer cancel()
	probe, listening := wq.p.subscriber.nextProbe(), "0"
	if wq.p.subscriber.live() {
		listening = "1"
	}
	var calls []*wire.Call
	for part := range slices.Chunk(asked, pollBatch) {
		args := make([]any, 3, 3+len(part))
		args[0], args[1], args[2] = wq.p.id, probe, listening
		for _, w := range part {
			args = append(args, w.Record)
		}
		calls = append(calls, q.c.newCall(q.c.Poll, q.c.Keys[:], args...))
		probe = ""
	}
	wq.p.owners.refresh()
	wq.p.settings.refreshForWaiters(q.c.Keys[script.StateKey])
	wq.p.Servers.Send(calls...)

	head, left, foreignHolder := false, time.Duration(-1), false
	for i, c := range calls {
		if err := c.Wait(ctx); err != nil {
			return wq.retryDelay(q), wq.p.explain.Diagnose(err)
		}
		r := c.Reply()
		c.RecordTime(r.Int(1))
		if i == 0 {
			left = time.Duration(r.Int(0)) * time.Millisecond
			foreignHolder = c.Script == wq.p.lock.Poll && r.Int(3+min(len(asked), pollBatch)) == 1
			wq.p.subscriber.handleProbeResult(r.Int(2))
		}
		head = wq.handlePollReply(c, r, asked[i*pollBatch:min(len(asked), (i+1)*pollBatch)]) || head
	}
	wq.mu.Lock()
	defer wq.mu.Unlock()
	q.failedPolls, q.clock = 0, calls[0].Clock
	next := wq.nextPoll(q, head, left, foreignHolder)
	if q.fastPolls > 0 {
		for _, w := range q.waiters {
			next = driver.LimitPause(next, w.deadline, time.Since(calls[0].Sent))
		}
	}
	return next, nil
}

// retryDelay returns when to ask again after no reply.
func (wq *waitQueues) retryDelay(q *waitQueue) time.Duration {
	wq.mu.Lock()
	defer wq.mu.Unlock()
	q.failedPolls = min(q.failedPolls+1, 4)
	most := 50 * time.Millisecond << q.failedPolls // 100 to 800 ms
	return most/2 + rand.N(most/2)
}

// handlePollReply passes on what a poll said, and reports whether one of the waiters is the
// first in the queue.
func (wq *waitQueues) handlePollReply(c *wire.Call, r wire.Reply, asked []*Waiter) (head bool) {
	each := 1
	if c.Script == wq.p.shared.Poll {
		each = 2
	}
	for i, w := range asked {
		switch state := r.Int(3 + i*each); {
		case state > 0:
			left := r.Int(0)
			if each == 2 {
				left = r.Int(4 + i*each)
			}
			wq.handlePolledGrant(w, uint64(state), c.Sent, r.Int(1), time.Duration(left)*time.Millisecond)
		case state == 0:
			w.recheck()
		default:
			wq.recordStillWaiting(w, c.Sent, r.Int(1))
			head = head || state == -1
		}
	}
	return head
}
