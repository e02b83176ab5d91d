package server

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/redis/internal/script"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// A poll compensates for messages that do not arrive: it keeps the places of a queue's waiters,
// and returns the state of each.

// noHolder is the remaining lease that a script replies if there is no holder. If
// there are waiters all the same, the script has removed as many dead waiters as it
// may, and the next script must continue.
const noHolder = -2 * time.Millisecond

// A queueStatus is what a reply of the server says about an object and its queue.
type queueStatus struct {
	weAreFirst    bool          // the first waiter in the queue belongs to this provider
	leaseLeft     time.Duration // of a holder; noHolder, or another negative value if the hold has no TTL
	foreignHolder bool          // another program holds the lock, and its release will notify nobody
}

// nextPoll returns how long to wait before the next poll of q, and updates the backoff of fast polls. The caller
// holds wq.mu.
func (wq *waitQueues) nextPoll(q *waitQueue, status queueStatus) time.Duration {
	delay := wq.regularPollDelay(status)
	behindForeignHolder := status.foreignHolder && status.weAreFirst // Other programs do not announce a release.
	if !behindForeignHolder && wq.provider.subscriber.live() {
		q.fastPolls = 0
		return delay
	}

	// No pub/sub message will tell the waiters of their turn. So poll fast, with a backoff from 40 to 320 ms, and
	// often enough to confirm a grant before it passes to the next waiter.
	const base = 20 * time.Millisecond
	q.fastPolls = min(q.fastPolls+1, 4)
	toConfirmInTime := max(wq.provider.opts.Claim/3, base)
	backoff := min(base<<q.fastPolls, toConfirmInTime)
	return min(delay, backoff/2+rand.N(backoff/2))
}

// regularPollDelay returns the time until the next poll while pub/sub works. Polls then keep the waiters' places
// alive, and notice when the lease of a dead holder ends, which no message announces.
func (wq *waitQueues) regularPollDelay(status queueStatus) time.Duration {
	keepAlive := wq.provider.opts.WaitLease / 3
	keepAlive -= rand.N(keepAlive/10 + 1) // jitter
	switch {
	case status.leaseLeft == noHolder: // The next script must go on removing dead waiters.
		return min(keepAlive, minPause)
	case status.leaseLeft < 0: // The hold never expires.
		return keepAlive
	case status.weAreFirst:
		return min(keepAlive, status.leaseLeft+2*time.Millisecond)
	default: // The process of the first waiter polls sooner, but may have died with the holder.
		return min(keepAlive, status.leaseLeft+200*time.Millisecond+rand.N(200*time.Millisecond))
	}
}

// schedule makes sure that there is a poll within d. The caller holds wq.mu.
func (wq *waitQueues) schedule(q *waitQueue, d time.Duration) {
	due := time.Now().Add(d)
	if wq.closed || len(q.waiters) == 0 {
		return
	}
	scheduledSooner := !q.due.IsZero() && !q.due.After(due)
	if scheduledSooner {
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

// runPoll runs one poll in the background. The timer of q calls it.
func (wq *waitQueues) runPoll(q *waitQueue) {
	wq.provider.background.Go(func() {
		waiters, ok := wq.beginPoll(q)
		if !ok {
			return
		}
		next, err := wq.poll(q, waiters)
		wq.endPoll(q, waiters, next, err)
	})
}

// beginPoll marks a poll of q as in flight, and returns the waiters to ask about: those that the server has queued.
// If a poll is in flight already, ok is false, and another poll will follow that one at once.
func (wq *waitQueues) beginPoll(q *waitQueue) (waiters []*Waiter, ok bool) {
	wq.mu.Lock()
	defer wq.mu.Unlock()
	q.due = time.Time{} // The timer has fired.
	if q.polling {
		q.pollAgain = true
		return nil, false
	}
	q.polling = true
	waiters = make([]*Waiter, 0, len(q.waiters))
	for _, w := range q.waiters {
		if w.queued {
			waiters = append(waiters, w)
		}
	}
	return waiters, true
}

// endPoll records the error of a poll, or nil, in its waiters, and wakes those for which an outage has begun,
// changed or ended. It schedules the following poll after the delay next.
func (wq *waitQueues) endPoll(q *waitQueue, waiters []*Waiter, next time.Duration, err error) {
	wq.mu.Lock()
	defer wq.mu.Unlock()
	q.polling = false
	for _, w := range waiters {
		if !driver.SameReason(w.lastErr, err) {
			driver.Signal(w.Outage)
		}
		w.lastErr = err
	}
	if q.pollAgain { // Another poll became due during this one.
		q.pollAgain = false
		next = 0
	}
	wq.schedule(q, next)
}

// pollBatch is how many waiters one poll covers, which bounds the script.
const pollBatch = 250

// The indexes in the reply of a poll script; see lock_poll.lua and shared_poll.lua.
const (
	pollLeaseLeft    = iota // of a holder, in ms
	pollServerMillis        // the server's time
	pollProbeResult         // the number of the probe's receivers, probeNotSent or probeDenied
	pollFirstWaiter         // where the entries of the waiters begin
)

// poll asks the server for the state of the waiters, passes on their grants, and returns when to poll again.
func (wq *waitQueues) poll(q *waitQueue, waiters []*Waiter) (time.Duration, error) {
	p := wq.provider
	if len(waiters) == 0 {
		// The acquires of all waiters are still in flight, so there is nothing to ask. Keep the regular
		// interval.
		return p.opts.WaitLease / 3, nil
	}
	ctx, cancel := context.WithTimeout(p.engine.Context(), p.Servers.CallTimeout())
	defer cancel()

	calls := wq.pollCalls(q, waiters)
	// Acquires and renewals keep our owner's record and the server's settings up to date. A process that only
	// waits sends neither, so its polls do that.
	p.owners.refresh()
	p.settings.refreshForWaiters(q.claimer.Keys[script.StateKey])
	p.Servers.Send(calls...)

	status, err := wq.awaitPollReplies(ctx, calls, waiters)
	if err != nil {
		return wq.retryDelay(q), p.explain.Diagnose(err)
	}
	return wq.recordPollSuccess(q, status, calls[0]), nil
}

// pollCalls returns one call of the poll script for every pollBatch waiters. The first call may carry a probe: a
// message that the script publishes to this provider, to test the subscription.
func (wq *waitQueues) pollCalls(q *waitQueue, waiters []*Waiter) []*wire.Call {
	probe := wq.provider.subscriber.nextProbe()
	subscribed := "0"
	if wq.provider.subscriber.live() {
		subscribed = "1"
	}
	var calls []*wire.Call
	for batch := range slices.Chunk(waiters, pollBatch) {
		args := make([]any, 0, 3+len(batch))
		args = append(args, wq.provider.id, probe, subscribed)
		for _, w := range batch {
			args = append(args, w.Record)
		}
		calls = append(calls, q.claimer.newCall(q.claimer.Poll, q.claimer.Keys[:], args...))
		probe = ""
	}
	return calls
}

// awaitPollReplies waits for the calls of a poll, each of which covers pollBatch waiters, and tells the waiters
// their state. It stops at the first error.
func (wq *waitQueues) awaitPollReplies(ctx context.Context, calls []*wire.Call, waiters []*Waiter) (queueStatus, error) {
	var status queueStatus
	for i, call := range calls {
		if err := call.Wait(ctx); err != nil {
			return queueStatus{}, err
		}
		batch := waiters[i*pollBatch : min(len(waiters), (i+1)*pollBatch)]
		reply := call.Reply()
		call.RecordTime(reply.Int(pollServerMillis))
		if i == 0 { // One reply is enough to know the holder, and only the first call has a probe.
			status.leaseLeft = time.Duration(reply.Int(pollLeaseLeft)) * time.Millisecond
			// If another program holds a lock, the script adds a 1 after the entries of the waiters.
			status.foreignHolder = call.Script == wq.provider.lockScripts.Poll && reply.Int(pollFirstWaiter+len(batch)) == 1
			wq.provider.subscriber.handleProbeResult(reply.Int(pollProbeResult))
		}
		if hasFirst := wq.handlePollReply(call, batch); hasFirst {
			status.weAreFirst = true
		}
	}
	return status, nil
}

// recordPollSuccess records that the call of a poll got a reply, and returns when to poll again.
func (wq *waitQueues) recordPollSuccess(q *waitQueue, status queueStatus, call *wire.Call) time.Duration {
	wq.mu.Lock()
	defer wq.mu.Unlock()
	q.failedPolls = 0
	q.clock = call.Clock
	next := wq.nextPoll(q, status)
	if q.fastPolls > 0 { // Only a poll can find the release, so each waiter needs one before its deadline.
		for _, w := range q.waiters {
			next = driver.LimitPause(next, w.deadline, time.Since(call.Sent))
		}
	}
	return next
}

// retryDelay returns when to ask again after no reply.
func (wq *waitQueues) retryDelay(q *waitQueue) time.Duration {
	wq.mu.Lock()
	defer wq.mu.Unlock()
	q.failedPolls = min(q.failedPolls+1, 4)
	most := 50 * time.Millisecond << q.failedPolls // 100 to 800 ms
	return most/2 + rand.N(most/2)
}

// handlePollReply tells each waiter of a finished poll call its state, and reports whether one of them is the first
// in the server's queue.
func (wq *waitQueues) handlePollReply(call *wire.Call, waiters []*Waiter) (hasFirst bool) {
	serverMillis := call.Reply().Int(pollServerMillis)
	for i, w := range waiters {
		state, left := wq.pollEntry(call, i)
		switch {
		case state > 0: // Granted. state is the fencing token, or 1 + the number of a RedLock's permit.
			wq.handlePolledGrant(w, uint64(state), call.Sent, serverMillis, left)
		case state == 0: // The server does not know the waiter, which must queue again.
			w.recheck()
		default: // The waiter queues: -1 is the first place, -2 the second, and so on.
			wq.recordStillWaiting(w, call.Sent, serverMillis)
			hasFirst = hasFirst || state == -1
		}
	}
	return hasFirst
}

// pollEntry returns the state of waiter i in the reply to a poll, and the time that its grant, if any, has left.
func (wq *waitQueues) pollEntry(call *wire.Call, i int) (state int64, left time.Duration) {
	reply := call.Reply()
	if call.Script == wq.provider.sharedScripts.Poll { // Each holder has its own deadline, so each entry has two numbers.
		entry := pollFirstWaiter + 2*i
		return reply.Int(entry), time.Duration(reply.Int(entry+1)) * time.Millisecond
	}
	return reply.Int(pollFirstWaiter + i), time.Duration(reply.Int(pollLeaseLeft)) * time.Millisecond
}
