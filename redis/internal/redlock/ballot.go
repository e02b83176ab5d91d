package redlock

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/redis/internal/script"
	"github.com/distlock/distlock-go/redis/internal/server"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// A ballot is one round of a quorum acquire. All servers are asked at the same time, and the server at
// which the caller waits is also asked to queue the caller.
//
// A caller that will probably have to queue asks that server first, and the others only if it does not
// refuse. The votes of the others would be of no use to the caller, and would be in the way of the waiter
// whose turn it is. To each server that is a request which is late or lost, so the proofs are the same.
//
// A ballot continues in the background after its caller has the outcome: a vote that arrives
// later joins the hold, or is released.
type ballot struct {
	ballotReplies
	acquire  *quorumAcquire
	waiter   *server.Waiter   // the waiter whose attempt goes to the arbiter, or nil
	requests *attemptRequests // for that attempt
	fence    uint64
	deadline time.Time     // of the caller, or zero
	changes  chan struct{} // of capacity 1
	deferred []int         // the servers that are asked once the arbiter has granted or failed

	// Guarded by mu.
	closed   bool // replies that come now are late
	hold     *majorityHold
	retrying bool // servers that have refused are asked again for the hold
}

// run asks all servers. If others still have votes although it is this acquire's
// turn, run asks for these again for up to retryFor, because the releases of the last holder are in
// flight. It does not delay that for a silent server, which may be down. If there is no majority
// without a silent server, run also asks the servers that were skipped, because one of them may be
// up again. With arbiterFirst, see ballot.
func (b *ballot) run(ctx context.Context, retryFor time.Duration, arbiterFirst bool) outcome {
	b.begun = time.Now()
	b.deadline, _ = ctx.Deadline()
	b.askAll(arbiterFirst)
	pause := time.Duration(0)
	var until time.Time // when to stop asking again
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	recount := time.NewTimer(min(b.l.maxBallotTime(), heartbeatInterval)) // Timeouts and probes also change the outcome.
	defer recount.Stop()
	again := awaiting
	for {
		out, state := b.tally()
		switch {
		case b.askDeferred():
			continue
		case (state == awaiting || out == unavailable) && b.askSkipped():
		case state == decided:
			b.finish(out)
			return out
		case state == awaitingReleases && until.IsZero():
			until = time.Now().Add(retryFor)
			continue
		case state == awaitingReleases && time.Now().After(until):
			b.finish(split)
			return split
		case state == awaitingOrRefused && again < awaitingOrRefused:
			again = awaitingOrRefused
			timer.Reset(nextPause(pause))
		case state == awaitingReleases && again < awaitingReleases:
			again = awaitingReleases
			timer.Reset(pause)
		}
		select {
		case <-b.changes:
		case <-recount.C:
			if left := b.l.maxBallotTime() - time.Since(b.begun); left > 0 {
				recount.Reset(min(left, heartbeatInterval))
			}
		case <-timer.C:
			again, pause = awaiting, nextPause(pause)
			b.askRefusers()
		case <-ctx.Done():
			b.finish(cancelled)
			return cancelled
		}
	}
}

// nextPause returns the pause before servers that refused are asked again. last is the
// pause before that.
func nextPause(last time.Duration) time.Duration {
	return min(2*last+time.Millisecond, 50*time.Millisecond)
}

// isWaiterAttempt reports whether the attempt at a server is the waiter's own.
func (b *ballot) isWaiterAttempt(i int) bool { return i == b.arbiter && b.waiter != nil }

// A ballot asks each server by a request of its own, and does not wait for any of
// them: a server that is late is reported as slow, and its reply is handled
// whenever it comes.

// askAll asks every server that is up, or all servers if those are no majority. askSkipped asks
// the rest if the others turn out to be too few.
func (b *ballot) askAll(arbiterFirst bool) {
	l := b.l
	up := count(l.peers, (*peer).up)
	b.inOutage = up < l.quorum
	for i, p := range l.peers {
		v := &b.votes[i]
		if up >= l.quorum && !p.up() {
			v.state, v.err, v.skipped = failed, p.lastError(), true
		}
		if b.isWaiterAttempt(i) {
			v.attempt = b.waiter.Attempt
		} else {
			v.attempt = b.acquire.series.attempt(b.acquire.claimer.perServer[i])
		}
	}
	for i := range l.peers {
		switch {
		case b.state(i) != pending:
		case arbiterFirst && !b.inOutage && i != b.arbiter:
			b.deferred = append(b.deferred, i)
		default:
			b.ask(i)
		}
	}
}

// askDeferred asks the servers that have waited for the arbiter, once that has granted or failed. It
// reports whether it did.
func (b *ballot) askDeferred() bool {
	if len(b.deferred) == 0 || b.state(b.arbiter) == pending || b.state(b.arbiter) == refused {
		return false
	}
	for _, i := range b.deferred {
		b.ask(i)
	}
	b.deferred = nil
	return true
}

// askSkipped asks the servers that were skipped, once all others have replied or failed;
// a server that is only slow counts as failed. It reports whether the skipped servers
// may still make up for those that have failed.
func (b *ballot) askSkipped() bool {
	b.mu.Lock()
	var rest []int
	down, open := 0, 0
	for i := range b.votes {
		switch v := &b.votes[i]; {
		case v.skipped:
			rest = append(rest, i)
		case v.state == failed:
			down++
		case v.state == pending:
			open++
		}
	}
	can := len(rest) > 0 && down <= len(b.votes)-b.l.quorum
	if !can || open > 0 {
		rest = nil
	}
	for _, i := range rest {
		b.votes[i].skipped, b.votes[i].state = false, pending
	}
	b.mu.Unlock()
	for _, i := range rest {
		b.ask(i)
	}
	return can
}

// askRefusers repeats the request to the servers that have refused, or have granted another slot.
// None of these attempts was cancelled, so they may be repeated.
func (b *ballot) askRefusers() {
	b.mu.Lock()
	var again []int
	for i := range b.votes {
		v := &b.votes[i]
		if i != b.arbiter && !v.cancel.started && (v.state == refused || v.state == granted && b.slotted && v.slot != b.slot) {
			v.state = pending
			again = append(again, i)
			b.changed()
		}
	}
	b.mu.Unlock()
	for _, i := range again {
		b.ask(i)
	}
}

// ask sends the request to one server.
func (b *ballot) ask(i int) {
	call := b.send(i)
	b.mu.Lock()
	b.votes[i].call = call
	b.mu.Unlock()
	if b.isWaiterAttempt(i) {
		b.requests.sent(call)
	}
	p := b.l.peers[i]
	b.l.background.Go(func() {
		timeout := b.replyTimeout(i)
		misses := 1
		if timeout >= p.replyTimeout()+minReplyTimeout {
			misses = 2 // The longer wait must not delay the breaker.
		}
		if !endsWithin(call.Done, timeout, time.After) {
			err := fmt.Errorf("no reply within %v", time.Since(b.begun).Round(time.Millisecond))
			p.recordMisses(misses, err, true)
			b.update(i, func(v *ballotVote) { v.state, v.err, v.slow = failed, err, true })
			<-call.Done
		}
		b.handleReply(i, call)
	})
}

// endsWithin reports whether done is closed within d. It waits in two halves, because a pause of this
// process, however long, uses up only one of them. The other half remains for reading the reply.
func endsWithin(done <-chan struct{}, d time.Duration, after func(time.Duration) <-chan time.Time) bool {
	for range 2 {
		select {
		case <-done:
			return true
		case <-after(d / 2):
		}
	}
	return false
}

// replyTimeout returns how long a server has to reply. Only the arbiter knows who waits. The other
// servers would let a reader pass a writer, and any acquire pass the waiter whose turn it is. So readers
// and waiting acquires give the arbiter longer, if they have the time. Exclusion depends on no such timeout.
func (b *ballot) replyTimeout(i int) time.Duration {
	p := b.l.peers[i]
	c := b.acquire.claimer
	reads := c.kind == core.KindRWLock && c.mode == 'r'
	spare := p.arbiterTimeout()
	if !b.deadline.IsZero() {
		spare = min(spare, time.Until(b.deadline)/2)
	}
	// A waiter that is no reader gives all of that time or none: a part would not open the breaker, and its next round would wait again.
	patient := b.waiter != nil && spare >= minArbiterTimeout
	keepsOrder := reads || patient
	if i == b.arbiter && keepsOrder {
		return max(p.replyTimeout(), spare)
	}
	return p.replyTimeout()
}

// send sends the request to one server. The request of the waiter's own attempt carries its
// ticket.
//
// The slot of a ballot changes once at most, when the arbiter grants another one. Only requests
// after that may move a vote, so a delayed earlier request cannot move it back.
func (b *ballot) send(i int) *wire.Call {
	e := b.acquire.claimer
	b.mu.Lock()
	a, slot := b.votes[i].attempt, b.slot
	ticket, which := "", trySlot
	switch {
	case b.hold != nil:
		which = heldSlot
	case i == b.arbiter:
		which = anySlot
	case b.votes[b.arbiter].state == granted:
		which = thisSlot
	}
	if b.isWaiterAttempt(i) {
		ticket = strconv.FormatInt(b.waiter.Ticket(), 10)
	}
	b.mu.Unlock()
	call := e.ballotCall(i, a, ticket, b.fence, slot, which)
	if which != heldSlot { // Once there is a hold, the caller has returned.
		call.Deadline = b.deadline
	}
	e.redlock.peers[i].provider.SendAcquire(call)
	return call
}

// A reply that arrives while the ballot is open is counted. A vote that arrives later joins the
// hold or is released at once: no reply is ever dropped.

// handleReply handles the reply of a server, or the lack of one.
func (b *ballot) handleReply(i int, call *wire.Call) {
	p := b.l.peers[i]
	p.recordResult(call)
	if call.Repeated {
		b.update(i, func(v *ballotVote) { v.maybeGranted, v.repeated = true, true })
	}
	if call.Err != nil {
		b.handleFailure(i, call, p.redlock.explain.Diagnose(call.Err))
		return
	}
	reply := server.ParseAcquireReply(call)
	call.RecordTime(reply.Now)
	switch reply.Status {
	case server.ReplyGranted:
		if err := p.identify(reply.Server); err != nil {
			b.handleFailure(i, call, err)
			return
		}
		b.handleGrant(i, call, reply)
	case server.ReplyHeld:
		b.handleRefusal(i, reply)
	case server.ReplyInGrace:
		retry, err := p.provider.GraceReason(call, 0)
		if !retry || !b.askAgain(i) {
			p.markNotVoting(script.EvictingFor)
			b.handleFailure(i, call, err)
		}
	case server.ReplyQuarantined:
		p.markNotVoting(reply.Left)
		b.handleFailure(i, call, fmt.Errorf("%w for %v: it is new, or was started again", errQuarantine, reply.Left))
	default:
		// The request was late, or the server's clock has moved. The reply has the server's
		// time, so retry.
		if !b.askAgain(i) {
			b.handleFailure(i, call, errors.New("requests reach it too late"))
		}
	}
}

// askAgain repeats a request that the server has not executed, unless the ballot is closed or that
// was the third. It reports whether it has.
func (b *ballot) askAgain(i int) bool {
	b.mu.Lock()
	b.votes[i].refusedRequests++
	retry := !b.closed && b.votes[i].refusedRequests < 3
	b.mu.Unlock()
	if retry {
		b.ask(i)
	}
	return retry
}

// update changes what is known of a vote.
func (b *ballot) update(i int, change func(*ballotVote)) {
	b.mu.Lock()
	defer b.mu.Unlock()
	change(&b.votes[i])
	b.changed()
}

// handleFailure records that a server gives no vote, and cancels its attempt if that may still
// have an effect. The waiter's own attempt is cancelled with the waiter.
func (b *ballot) handleFailure(i int, call *wire.Call, err error) {
	b.update(i, func(v *ballotVote) {
		v.state, v.err, v.slow, v.wasDown = failed, err, false, !b.l.peers[i].up()
		if wire.MaybeExecuted(call.Err) || call.Err == nil && server.ParseAcquireReply(call).Status == server.ReplyGranted || v.maybeGranted {
			b.cancelUnlessWaiterAttempt(i)
		}
	})
}

func (b *ballot) handleGrant(i int, call *wire.Call, reply server.AcquireReply) {
	e := b.acquire.claimer
	e.redlock.observeFence(reply.Fence)
	e.limits.Compare(context.Background(), e.redlock.engine, e.name, 0, e.limit, int(reply.Limit))
	b.mu.Lock()
	defer b.mu.Unlock()
	defer b.changed()
	v := &b.votes[i]
	v.maybeGranted = true
	if !b.closed {
		v.state, v.reply, v.slot, v.from = granted, reply, reply.Slot, call.Sent
		if b.slotted && i == b.arbiter {
			b.slot = reply.Slot
		}
		return
	}
	v.state, v.slot, v.slow = granted, reply.Slot, false // With the slot, askRefusers leaves the vote alone.
	if b.hold != nil && !b.isWaiterAttempt(i) && (!b.slotted || reply.Slot == b.slot) && b.hold.addVote(i, e.newVote(i, v.attempt, reply, call.Sent)) {
		return
	}
	b.cancelUnlessWaiterAttempt(i)
}

func (b *ballot) handleRefusal(i int, reply server.AcquireReply) {
	e := b.acquire.claimer
	e.redlock.observeFence(reply.HolderFence)
	e.limits.Compare(context.Background(), e.redlock.engine, e.name, 0, e.limit, int(reply.Limit))
	_ = e.redlock.peers[i].identify(reply.Server)
	b.mu.Lock()
	closed := b.closed
	b.mu.Unlock()
	if b.isWaiterAttempt(i) && !closed {
		b.waiter.Queued(reply)
	}
	b.update(i, func(v *ballotVote) {
		v.state, v.reply, v.slot, v.slow, v.maybeGranted = refused, reply, reply.Slot, false, false
		if b.hold != nil {
			b.retryRefusers()
		} else if b.closed && v.repeated { // as in finish
			b.cancelUnlessWaiterAttempt(i)
		}
	})
}

// heldError returns the error that says who holds the object.
func (b *ballot) heldError(ctx context.Context) error {
	b.mu.Lock()
	var reply server.AcquireReply
	refuser := b.arbiter
	for i := range b.votes {
		if v := &b.votes[i]; v.state == refused && !v.blockedByOwnVote() && (reply.Holder == "" || i == b.arbiter) {
			reply, refuser = v.reply, i
		}
	}
	b.mu.Unlock()
	return b.acquire.claimer.perServer[refuser].HeldError(ctx, reply)
}

// win makes the hold of a ballot that was won. The waiter's attempt is cancelled if it was not
// granted in time: whatever the result of this round's request, an earlier round may have queued
// it, and its turn may have brought it the vote. That costs the hold nothing, because such a vote
// never joins it. The caller holds b.mu.
func (b *ballot) win() {
	e := b.acquire.claimer
	m := &majorityHold{claimer: e, series: b.acquire.series, slot: b.slot, unjoinedVotes: make([]cancelState, len(b.votes)), votes: make([]*vote, len(b.votes)), refills: make([]*cancelState, len(b.votes)), releaseProgress: make(chan struct{}, 1), releasing: make(chan struct{})}
	for i := range b.votes {
		v := &b.votes[i]
		if v.state == granted && (!b.slotted || v.slot == b.slot) {
			m.votes[i] = e.newVote(i, v.attempt, v.reply, v.from)
			m.watchVote(m.votes[i])
			if b.isWaiterAttempt(i) {
				m.requests = b.requests
				m.requests.dropSettled()
			}
			continue
		}
		switch {
		case b.isWaiterAttempt(i) && v.call == nil: // The server was skipped.
			b.requests.cancel()
		case b.isWaiterAttempt(i):
			b.requests.cancelOthers(v.call)
			v.maybeGranted = v.maybeGranted || b.requests.dropSettled()
			b.cancelAttempt(i)
		case v.state == granted:
			b.cancelAttempt(i)
		}
	}
	b.hold = m
	b.changed()
	b.retryRefusers()
}

// claim returns the hold of a ballot that was won, once its token is safe and if
// enough of its lease is left.
func (b *ballot) claim(ctx context.Context) (driver.Claim, error) {
	m := b.hold
	if err := agreeOnToken(ctx, m); err != nil {
		m.claimer.redlock.engine.GiveBack(m.Release)
		return nil, err
	}
	from, duration := m.Lease()
	if left := time.Until(from.Add(duration)); left < m.claimer.redlock.opts.Lease/2 {
		m.claimer.redlock.engine.GiveBack(m.Release)
		return nil, m.claimer.redlock.explain(NoMajority, "", fmt.Errorf("%w: the votes took so long that only %v of a lease of %v is left", errRetryQuorum, left.Round(time.Millisecond), m.claimer.redlock.opts.Lease))
	}
	return m, nil
}

// retryRefusers asks again the servers that have refused a ballot which was won: the releases of
// the last holder are in flight to them. Otherwise a hold that was handed over would rest on a
// bare majority until its second renewal. A hold that ends soon sends nothing. The caller holds
// b.mu.
//
// These are the attempts of the ballot, which were never cancelled, so the result of a request is
// handled like a late vote: it joins the hold, or is released if the hold is over. If the process
// dies, the vote expires.
func (b *ballot) retryRefusers() {
	if _, no := b.missingVotes(); !no || b.retrying {
		return
	}
	b.retrying = true
	l := b.l
	l.background.Go(func() {
		pause := driver.Backoff{Min: 10 * time.Millisecond, Max: time.Second}
		for time.Since(b.begun) < l.opts.Lease/3 && driver.Sleep(l.engine.Context(), pause.Next()) == nil {
			b.mu.Lock()
			open, no := b.missingVotes()
			b.retrying = (open || no) && !b.hold.isOver()
			more := b.retrying
			b.mu.Unlock()
			if !more {
				return
			}
			b.askRefusers()
		}
	})
}

// finish ends the ballot. Unless the ballot was won, finish releases what was granted, but not the
// queue entry, which belongs to the caller. It also cancels a refused attempt whose earlier request may
// still arrive. A ballot that was won goes on asking with such an attempt, at a minority of the servers.
func (b *ballot) finish(out outcome) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.closed = true
	if out == won {
		b.win()
		return
	}
	for i := range b.votes {
		v := &b.votes[i]
		if mayGetVote := v.state == refused && v.repeated; v.state == granted || mayGetVote {
			b.cancelUnlessWaiterAttempt(i)
		}
	}
}

// cancelUnlessWaiterAttempt cancels an attempt, unless it is the waiter's own. If the waiter has moved
// on, it has cancelled its own attempt, based on what it knew at that time. The caller holds b.mu.
func (b *ballot) cancelUnlessWaiterAttempt(i int) {
	if !b.isWaiterAttempt(i) {
		b.cancelAttempt(i)
	}
}

// cancelAttempt cancels an attempt. The caller holds b.mu.
func (b *ballot) cancelAttempt(i int) {
	v := &b.votes[i]
	v.cancel.started = true
	b.l.peers[i].cancelAttempt(b.acquire.claimer.perServer[i], v.attempt, v.call, v.maybeGranted, func(err error) {
		b.update(i, func(v *ballotVote) { v.cancel.record(err) })
	})
}

// waitUntilFree waits until a lost ballot cannot keep the next acquire from a majority: for d at
// most, or until ctx ends.
func (b *ballot) waitUntilFree(ctx context.Context, d time.Duration) {
	limit := time.After(d)
	for b.mayBlockOthers() {
		select {
		case <-b.changes:
		case <-limit:
			return
		case <-ctx.Done():
			return
		}
	}
}

// changed wakes the caller of the ballot or, once there is a hold, its release. The release must
// know which servers may have a vote that has not joined the hold, because there is no reply yet or
// because the vote is not cancelled yet. The hold gets a copy of that, so that it does not keep the
// ballot, with its requests and replies, in memory. The caller holds b.mu.
func (b *ballot) changed() {
	m := b.hold
	if m == nil {
		driver.Signal(b.changes)
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for i := range b.votes {
		v := &b.votes[i]
		m.unjoinedVotes[i] = v.cancel
		if v.state == pending || v.state == failed && v.slow {
			m.unjoinedVotes[i] = cancelState{started: true}
		}
	}
	driver.Signal(m.releaseProgress)
}
