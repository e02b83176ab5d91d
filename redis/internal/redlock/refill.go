package redlock

import (
	"strconv"
	"time"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/redis/internal/server"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// A hold may lack a vote, because the server was down, forgot it, or had given it to another
// acquire. Each renewal asks for such votes again.
//
// A refilled vote does not count at once. The hold may have ended meanwhile without knowing it:
// its votes on a majority were deleted, and the servers report that one after the other. If each
// vote were replaced before the next server reports, the hold would outlive its end, and another
// holder may have come in between. So the vote counts only after a majority of votes that already
// count has been renewed, by requests that were sent after it was given: those votes existed all
// the time, and so did the hold. The price is that a hold ends if it needs such a vote before the
// next renewal.
//
// Late votes of the ballot itself count at once. They are fewer than a majority, so they cannot
// sustain a hold whose other votes were all deleted.

// holderTicket is the ticket with which a hold queues for a vote that it lacks: before all
// waiters, whose tickets are times.
const holderTicket = 1

// A refill gets one missing vote for a hold.
//
// A waiter may have that vote, as when the server was replaced. Then the hold goes to the front of
// the server's queue, and gets the vote when the waiter yields it; see quorumAcquire.yield. The queue
// entry is cancelled when the hold ends or a request fails; if the process dies, it expires like
// that of any waiter.
type refill struct {
	hold    *majorityHold
	peer    *peer
	index   int // of the peer
	attempt server.Attempt
	report  func(error) // gets nil when the vote has joined, or else the result of each try to cancel the attempt
}

// run asks for the missing vote until it has joined the hold. While another acquire has the vote, run waits in
// the server's queue. After any other reply, or when the hold ends, it cancels the attempt.
func (r refill) run() {
	claimer := r.hold.claimer.perServer[r.index]
	w := claimer.NewWaiter(r.attempt, holderTicket)
	defer w.Leave()
	pause := driver.Backoff{Min: time.Millisecond, Max: r.peer.redlock.opts.Lease / 16}
	queuedEarlier := false
	for {
		call, joined := r.ask()
		if joined {
			r.report(nil)
			return
		}
		isQueued := call.Err == nil && server.ParseAcquireReply(call).Status == server.ReplyHeld
		if !isQueued || !r.awaitTurn(w, call, pause.Next()) {
			r.peer.cancelAttempt(claimer, r.attempt, call, queuedEarlier, r.report)
			return
		}
		queuedEarlier = true
	}
}

// ask sends one request for the missing vote, and waits for its outcome. It reports whether the vote has joined
// the hold.
func (r refill) ask() (call *wire.Call, joined bool) {
	p := r.peer
	claimer := r.hold.claimer
	call = claimer.ballotCall(r.index, r.attempt, strconv.Itoa(holderTicket), p.redlock.proposeToken(), r.hold.permit, heldPermit)
	p.provider.SendAcquire(call)
	<-call.Done
	p.recordResult(call)
	if call.Err != nil {
		return call, false
	}
	reply := server.ParseAcquireReply(call)
	call.RecordTime(reply.Now)
	if reply.Status == server.ReplyInGrace {
		// The server grants nothing for now, maybe only because we have sent an outdated count of its
		// evictions. GraceReason is called for its side effect: such a count is read again.
		_, _ = p.provider.GraceReason(call, 0)
	}
	// identify fails if the server is configured twice, so that its vote would count twice.
	if reply.Status != server.ReplyGranted || p.identify(reply.Server) != nil {
		return call, false
	}
	v := claimer.newVote(r.index, r.attempt, reply, call.Sent)
	v.refilledAt = time.Now() // The vote counts only once a later renewal shows that the hold has lasted.
	return call, r.hold.addVote(r.index, v)
}

// awaitTurn waits in the server's queue, in which call has put w, until it is worth asking again. It reports
// whether the hold still needs the vote.
func (r refill) awaitTurn(w *server.Waiter, call *wire.Call, minWait time.Duration) bool {
	w.Queued(server.ParseAcquireReply(call))
	r.peer.provider.Listen()
	engineCtx := r.peer.redlock.engine.Context()
	// While a waiter has the permit of a semaphore that the hold needs, the server keeps granting the hold other
	// free permits, which are of no use to it. Without minWait, that would be a busy loop.
	select {
	case <-time.After(minWait):
	case <-r.hold.releasing:
	case <-engineCtx.Done():
	}
	select {
	case <-w.Grants:
	case <-w.Recheck:
	case <-time.After(r.peer.redlock.opts.Lease / 3): // Without a message, ask once per renewal interval.
	case <-r.hold.releasing:
	case <-engineCtx.Done():
	}
	return !r.hold.isOver() && engineCtx.Err() == nil
}
