package redlock

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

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
	acquire      *quorumAcquire
	waiter       *server.Waiter   // the waiter whose attempt goes to the arbiter, or nil
	requests     *attemptRequests // for that attempt
	token        uint64           // the fencing token that is proposed to the servers
	deadline     time.Time        // of the caller, or zero
	changes      chan struct{}    // of capacity 1: a vote has changed
	arbiterFirst bool             // the caller will probably have to queue; see above
	deferred     []int            // the servers that are asked once the arbiter has granted or failed

	// Guarded by mu.
	closed   bool          // the ballot has its outcome, so further replies are late
	hold     *majorityHold // nil unless the ballot was won
	retrying bool          // servers that have refused are asked again for the hold
}

// run asks the servers for their votes, and returns the outcome. For retryFor, see awaitOutcome.
func (b *ballot) run(ctx context.Context, retryFor time.Duration) outcome {
	b.begun = time.Now()
	b.deadline, _ = ctx.Deadline()
	b.prepareAttempts()
	b.askAll()
	out := b.awaitOutcome(ctx, retryFor)
	b.finish(out)
	return out
}

// awaitOutcome counts the votes after each reply, until the ballot is decided or ctx ends.
//
// Servers may refuse although it is this acquire's turn, because the releases of the last holder are still in
// flight. They are asked again for up to retryFor, without waiting for a silent server, which may be down.
// If replies are lacking, the servers that were skipped as down are asked too: one of them may be up again.
func (b *ballot) awaitOutcome(ctx context.Context, retryFor time.Duration) outcome {
	var giveUpAt time.Time
	retry := newRetryTimer()
	defer retry.Stop()
	recount := time.NewTimer(min(b.redlock.maxBallotTime(), heartbeatInterval))
	defer recount.Stop()
	for {
		out, state := b.tally()
		if b.askDeferred() { // Requests that were held back until the arbiter's result have gone out.
			continue
		}
		lacksReplies := state == awaiting || out == unavailable
		if lacksReplies && b.askSkipped() {
			state = awaiting
		}
		switch state {
		case decided:
			return out
		case awaitingOrRefused: // The outstanding replies may make a retry unnecessary.
			retry.setLater()
		case awaitingReleases: // Only the servers that have refused can complete a majority.
			if giveUpAt.IsZero() {
				giveUpAt = time.Now().Add(retryFor)
				continue
			}
			if time.Now().After(giveUpAt) {
				return split
			}
			retry.setSoon()
		}

		select {
		case <-b.changes:
		case <-recount.C: // Timeouts and health checks also change the outcome, without a signal.
			if left := b.redlock.maxBallotTime() - time.Since(b.begun); left > 0 {
				recount.Reset(min(left, heartbeatInterval))
			}
		case <-retry.C:
			retry.backOff()
			b.askRefusers()
		case <-ctx.Done():
			return cancelled
		}
	}
}

// isWaiterAttempt reports whether the attempt at a server is the waiter's own.
func (b *ballot) isWaiterAttempt(i int) bool { return i == b.arbiter && b.waiter != nil }

// A ballot asks each server by a request of its own, and does not wait for any of
// them: a server that is late is reported as slow, and its reply is handled
// whenever it comes.

// prepareAttempts chooses the attempt for each server. If a majority is up, it marks the servers that are down
// as skipped; those are asked only if the others turn out to be too few.
func (b *ballot) prepareAttempts() {
	b.inOutage = count(b.redlock.peers, (*peer).up) < b.redlock.quorum
	for i, p := range b.redlock.peers {
		v := &b.votes[i]
		if !b.inOutage && !p.up() {
			v.state = failed
			v.err = p.lastError()
			v.skipped = true
		}
		if b.isWaiterAttempt(i) {
			v.attempt = b.waiter.Attempt
		} else {
			v.attempt = b.acquire.series.attempt(b.acquire.claimer.perServer[i])
		}
	}
}

// askAll asks every server that was not skipped, or defers the request until the arbiter has replied.
func (b *ballot) askAll() {
	for i := range b.redlock.peers {
		if b.state(i) != pending {
			continue
		}
		if b.arbiterFirst && !b.inOutage && i != b.arbiter {
			b.deferred = append(b.deferred, i)
		} else {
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
	servers, mayHelp := b.reopenSkipped()
	for _, i := range servers {
		b.ask(i)
	}
	return mayHelp
}

// askRefusers repeats the request to the servers that have refused, or have granted another permit of a
// semaphore. It leaves out the arbiter, whose reply decides the turn and the permit, and attempts whose
// cancellation has begun, because that could end the new vote.
func (b *ballot) askRefusers() {
	b.mu.Lock()
	var again []int
	for i := range b.votes {
		v := &b.votes[i]
		hasOtherPermit := v.state == granted && !b.isOurPermit(v.permit)
		lacksVote := v.state == refused || hasOtherPermit
		if lacksVote && i != b.arbiter && !v.cancel.started {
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

// ask sends the request to server i, and handles the reply in the background.
func (b *ballot) ask(i int) {
	call := b.send(i)
	b.mu.Lock()
	b.votes[i].call = call
	b.mu.Unlock()
	if b.isWaiterAttempt(i) {
		b.requests.sent(call)
	}
	b.redlock.background.Go(func() {
		b.awaitReply(i, call)
		b.handleReply(i, call)
	})
}

// awaitReply waits until the call to server i is done. If the reply is late, the server counts as failed
// meanwhile, so that the ballot can be decided without it.
func (b *ballot) awaitReply(i int, call *wire.Call) {
	p := b.redlock.peers[i]
	timeout := b.replyTimeout(i)
	misses := 1
	if timeout >= p.replyTimeout()+minReplyTimeout {
		// A server is marked as down after two timeouts. This one is longer than usual, so it counts as both;
		// otherwise a dead server would be noticed later.
		misses = 2
	}
	if endsWithin(call.Done, timeout, time.After) {
		return
	}
	err := fmt.Errorf("no reply within %v", time.Since(b.begun).Round(time.Millisecond))
	p.recordMisses(misses, err, timedOut)
	b.update(i, func(v *ballotVote) { v.markSlow(err) })
	<-call.Done
}

// replyTimeout returns how long server i has to reply before the ballot goes on without it.
//
// Only one server, the arbiter, has the queue of waiters. Without its reply a reader could pass a waiting
// writer, and any acquire the waiter whose turn it is. So readers and waiting acquires give the arbiter an
// extended timeout, of at most half the time until their deadline. This serves fairness; exclusion does not
// depend on it.
func (b *ballot) replyTimeout(i int) time.Duration {
	p := b.redlock.peers[i]
	extended := p.arbiterTimeout()
	if !b.deadline.IsZero() {
		extended = min(extended, time.Until(b.deadline)/2)
	}
	// Unless it is a reader, a waiter extends the timeout only if it has time for all of minArbiterTimeout. A
	// shorter wait would not mark a silent arbiter as down, so the next round would wait for it again.
	waiterHasTime := b.waiter != nil && extended >= minArbiterTimeout
	keepsOrder := b.acquire.claimer.isReader() || waiterHasTime
	if i == b.arbiter && keepsOrder {
		return max(p.replyTimeout(), extended)
	}
	return p.replyTimeout()
}

// send sends the request for a vote to server i. The request of the waiter's own attempt carries its ticket,
// which is its position in the server's queue.
func (b *ballot) send(i int) *wire.Call {
	b.mu.Lock()
	attempt := b.votes[i].attempt
	permit := b.permit
	permitRule := b.permitRule(i)
	callerWaits := b.hold == nil // Once the ballot is won, the caller's deadline no longer applies.
	ticket := ""
	if b.isWaiterAttempt(i) {
		ticket = strconv.FormatInt(b.waiter.Ticket(), 10)
	}
	b.mu.Unlock()
	call := b.acquire.claimer.ballotCall(i, attempt, ticket, b.token, permit, permitRule)
	if callerWaits {
		call.Deadline = b.deadline
	}
	b.redlock.peers[i].provider.SendAcquire(call)
	return call
}

// permitRule returns which permit of a semaphore server i may grant. The permit of a ballot changes once at most, when
// the arbiter grants another one. Only requests after that may move a vote, so a delayed earlier request cannot
// move it back. The caller holds b.mu.
func (b *ballot) permitRule(i int) string {
	switch {
	case b.hold != nil:
		return heldPermit
	case i == b.arbiter:
		return anyPermit
	case b.votes[b.arbiter].state == granted:
		return thisPermit
	}
	return tryPermit
}

// A reply that arrives while the ballot is open is counted. A vote that arrives later joins the
// hold or is released at once: no reply is ever dropped.

// handleReply handles the reply of a server, or the lack of one.
func (b *ballot) handleReply(i int, call *wire.Call) {
	p := b.redlock.peers[i]
	p.recordResult(call)
	if call.Repeated {
		b.update(i, (*ballotVote).markRepeated)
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
	case server.ReplyInGrace: // The server grants nothing for a while, because it may have lost keys.
		retry, err := p.provider.GraceReason(call, 0)
		// retry means that the cause may only be our outdated count of the server's evictions.
		if !retry || !b.askAgain(i) {
			p.markNotVoting(script.EvictingFor)
			b.handleFailure(i, call, err)
		}
	case server.ReplyQuarantined:
		p.markNotVoting(reply.Left)
		b.handleFailure(i, call, fmt.Errorf("%w for %v: it is new, or was started again", errQuarantine, reply.Left))
	default:
		// The server has found the request's time limit expired: the request was late, or the server's clock
		// has moved. RecordTime has updated our estimate of that clock, so a retry may succeed.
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
		v.markFailed(err)
		v.wasDown = !b.redlock.peers[i].up()
		unusableGrant := call.Err == nil && server.ParseAcquireReply(call).Status == server.ReplyGranted
		if wire.MaybeExecuted(call.Err) || unusableGrant || v.maybeGranted {
			b.cancelUnlessWaiterAttempt(i)
		}
	})
}

// handleGrant records that server i has given its vote. If the ballot is already decided, the vote joins the
// hold or is released.
func (b *ballot) handleGrant(i int, call *wire.Call, reply server.AcquireReply) {
	c := b.acquire.claimer
	b.redlock.observeToken(reply.Token)
	c.compareLimit(reply)
	b.mu.Lock()
	defer b.mu.Unlock()
	defer b.changed()
	v := &b.votes[i]
	v.markGranted(reply.Permit)
	if !b.closed {
		v.reply = reply
		v.from = call.Sent
		if b.isSemaphore && i == b.arbiter {
			b.permit = reply.Permit // The arbiter chooses the permit of a semaphore for all servers.
		}
		return
	}
	// The attempt with which the acquire has queued cannot join late: a ballot that wins without it cancels it.
	mayJoin := b.hold != nil && !b.isWaiterAttempt(i) && b.isOurPermit(reply.Permit)
	if mayJoin && b.hold.addVote(i, c.newVote(i, v.attempt, reply, call.Sent)) {
		return
	}
	b.cancelUnlessWaiterAttempt(i)
}

// handleRefusal records that server i has refused its vote, because others hold the object or wait for it.
// A server that refuses the waiter's own attempt has queued it.
func (b *ballot) handleRefusal(i int, reply server.AcquireReply) {
	b.redlock.observeToken(reply.HolderToken)
	b.acquire.claimer.compareLimit(reply)
	_ = b.redlock.peers[i].identify(reply.Server) // A server that is named twice does harm only when it grants.
	b.mu.Lock()
	closed := b.closed
	b.mu.Unlock()
	if b.isWaiterAttempt(i) && !closed {
		b.waiter.Queued(reply)
	}
	b.update(i, func(v *ballotVote) {
		v.markRefused(reply)
		if b.hold != nil {
			b.retryRefusers() // The ballot was won, and the hold wants this vote too.
		} else if b.closed && v.repeated {
			b.cancelUnlessWaiterAttempt(i) // The ballot was lost, but an earlier request may still get the vote.
		}
	})
}

// heldError returns the error that says who holds the object.
func (b *ballot) heldError(ctx context.Context) error {
	refuser, reply := b.bestRefusal()
	return b.acquire.claimer.perServer[refuser].HeldError(ctx, reply)
}

// win makes the hold of a ballot that was won from the votes that were granted, and cancels the attempts that
// are of no use to it. The caller holds b.mu.
func (b *ballot) win() {
	c := b.acquire.claimer
	m := newMajorityHold(c, b.acquire.series, b.permit)
	for i := range b.votes {
		v := &b.votes[i]
		switch {
		case v.state == granted && b.isOurPermit(v.permit):
			m.votes[i] = c.newVote(i, v.attempt, v.reply, v.from)
			m.watchVote(m.votes[i])
			if b.isWaiterAttempt(i) {
				m.requests = b.requests // The release cancels those of earlier rounds that may still arrive.
				m.requests.dropSettled()
			}
		case b.isWaiterAttempt(i): // The ballot was won without the server in whose queue the acquire waits.
			b.cancelWaiterAttempt()
		case v.state == granted: // The vote is for another permit of the semaphore.
			b.cancelAttempt(i)
		}
	}
	b.hold = m
	b.changed()
	b.retryRefusers()
}

// cancelWaiterAttempt cancels the waiter's attempt when the ballot was won without it. Whatever the result of
// this round's request, an earlier round may have queued the attempt, and its turn may have brought it the vote.
// The hold loses nothing, because such a vote never joins it. The caller holds b.mu.
func (b *ballot) cancelWaiterAttempt() {
	v := &b.votes[b.arbiter]
	if v.call == nil { // The server was skipped.
		b.requests.cancel()
		return
	}
	b.requests.cancelOthers(v.call)
	v.maybeGranted = v.maybeGranted || b.requests.dropSettled()
	b.cancelAttempt(b.arbiter)
}

// claim returns the hold of a ballot that was won, once its token is safe and if
// enough of its lease is left.
func (b *ballot) claim(ctx context.Context) (driver.Claim, error) {
	m := b.hold
	if err := agreeOnToken(ctx, m); err != nil {
		b.redlock.engine.GiveBack(m.Release)
		return nil, err
	}
	from, duration := m.Lease()
	if left := time.Until(from.Add(duration)); left < b.redlock.opts.Lease/2 {
		b.redlock.engine.GiveBack(m.Release)
		return nil, b.redlock.explain(NoMajority, "", fmt.Errorf("%w: the votes took so long that only %v of a lease of %v is left",
			errRetryQuorum, left.Round(time.Millisecond), b.redlock.opts.Lease))
	}
	return m, nil
}

// retryRefusers collects, in the background, the missing votes of a ballot that was won. Servers refuse while
// the last holder's release is still on its way to them, so they are asked again, with backoff, until the hold
// has their votes or ends. Otherwise the hold would rest on a bare majority until its second renewal. The
// caller holds b.mu.
//
// The requests reuse the ballot's attempts, which were never cancelled. So a grant is handled like a late vote:
// it joins the hold, or is released if the hold is over. If the process dies, the vote expires.
func (b *ballot) retryRefusers() {
	if _, anyRefused := b.missingVotes(); !anyRefused || b.retrying {
		return
	}
	b.retrying = true
	l := b.redlock
	l.background.Go(func() {
		pause := driver.Backoff{Min: 10 * time.Millisecond, Max: time.Second}
		firstRenewal := l.opts.Lease / 3 // From then on, the renewals ask for missing votes.
		for time.Since(b.begun) < firstRenewal && driver.Sleep(l.engine.Context(), pause.Next()) == nil {
			b.mu.Lock()
			anyPending, anyRefused := b.missingVotes()
			lacksVotes := anyPending || anyRefused
			b.retrying = lacksVotes && !b.hold.isOver()
			more := b.retrying
			b.mu.Unlock()
			if !more {
				return
			}
			b.askRefusers()
		}
	})
}

// finish closes the ballot. If the ballot was won, its votes become a hold. Otherwise finish cancels each
// attempt that has a vote or may still get one, except the attempt that waits in a server's queue, which
// belongs to the caller.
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
		mayGetVote := v.state == refused && v.repeated // An earlier copy of the request may still arrive.
		if v.state == granted || mayGetVote {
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
	b.redlock.peers[i].cancelAttempt(b.acquire.claimer.perServer[i], v.attempt, v.call, v.maybeGranted, func(err error) {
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
		m.unjoinedVotes[i] = b.votes[i].cleanup()
	}
	driver.Signal(m.releaseProgress)
}
