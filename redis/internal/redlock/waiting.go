package redlock

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
)

// A waitingAcquire is an acquire that repeats ballots until it wins one.
type waitingAcquire struct {
	acquire        *quorumAcquire
	busy           func(error)    // the engine's callback
	held           error          // who holds the object
	unqueuedRounds int            // rounds in which others had votes, while this acquire was in no queue
	lastErr        error          // the servers' error, while it waits for them to recover
	reportedErr    error          // the servers' error, if that was last reported to the engine
	reportedHeld   bool           // held was last reported to the engine
	pause          driver.Backoff // between rounds that find too few servers
	willQueue      bool           // the next round will probably find the object held
	repeats        int            // of quorums that were reached too late
}

// maxRepeats is how often a quorum may be reached too late: servers that are always
// so slow make a hold too short to be of use.
const maxRepeats = 5

// maxBallots is how many ballots of waiting acquires may be open at a time; the others follow in
// order. The requests of thousands would wait in this process for longer than a server has to
// reply, and each late ballot would be repeated, until even renewals are late.
const maxBallots = 128

// run repeats rounds until the acquire fails, or wins a hold to which no earlier waiter of this process is
// entitled. arrival is its position among those waiters.
func (w *waitingAcquire) run(ctx context.Context, arrival uint64) (driver.Claim, error) {
	qa := w.acquire
	for {
		claim, err := w.round(ctx)
		if err != nil {
			return nil, err
		}
		if claim == nil {
			continue
		}
		if qa.overtakesOtherMode() { // A hold cannot be handed from a reader to a writer, or the reverse.
			qa.claimer.redlock.engine.GiveBack(claim.Release)
			qa.startOver()
			_ = driver.Sleep(ctx, w.pause.Next()) // The next round notices the end of ctx.
			continue
		}
		if !qa.handToEarlierWaiter(arrival, claim) {
			return claim, nil
		}
	}
}

// round asks the servers, and waits until it is worth asking again. It returns the
// hold if it was won, an error if the acquire has failed, and neither of them if
// there is to be another round.
func (w *waitingAcquire) round(ctx context.Context) (driver.Claim, error) {
	b, outcome, err := w.runBallot(ctx)
	// If the last round has offered its vote to the holder, the old attempt is cancelled only now that the
	// ballot has queued a new one. So no later waiter can pass.
	w.acquire.cancelYielded()
	if err != nil {
		return nil, w.fail(err)
	}
	if b.contended() {
		w.recordContention(ctx, b, outcome)
	}
	switch outcome {
	case won:
		claim, err := b.claim(ctx)
		// If the majority came too late, or did not agree on a fencing token, try again with a new attempt.
		if mayRepeatBallot(ctx, err) && w.repeats < maxRepeats {
			w.repeats++
			w.acquire.abandon()
			return nil, nil
		}
		return claim, err
	case cancelled:
		return nil, w.fail(ctx.Err())
	case unavailable:
		return nil, w.waitForServers(ctx, b)
	case split:
		return nil, w.handleSplit(ctx, b)
	default: // queued
		if err := w.acquire.awaitTurn(ctx); err != nil {
			return nil, w.fail(err)
		}
		// Without a grant, the next round probably only restores the waiter's place. The votes of the other servers
		// would block the waiter whose turn it is. A slow process that misses each grant would keep them for ever.
		w.willQueue = w.acquire.waiter != nil && w.acquire.grantValue == 0
		return nil, nil
	}
}

// runBallot runs one ballot, as soon as fewer than maxBallots are open. It fails if ctx ends before that.
func (w *waitingAcquire) runBallot(ctx context.Context) (*ballot, outcome, error) {
	openBallots := w.acquire.claimer.redlock.ballots
	select {
	case openBallots <- struct{}{}:
	case <-ctx.Done():
		return nil, cancelled, ctx.Err()
	}
	w.acquire.joinQueue()
	b := w.acquire.newBallot()
	b.arbiterFirst = w.willQueue // If the object is probably held, first ask only the server that has the queue.
	w.willQueue = false          // The prediction concerns only one round.
	out := b.run(ctx, releaseWait)
	<-openBallots
	return b, out, nil
}

// recordContention records that others hold the object. It reports that to the engine when this
// acquire is queued at a server, or is still not queued after three rounds.
func (w *waitingAcquire) recordContention(ctx context.Context, b *ballot, outcome outcome) {
	if outcome != queued && outcome != split {
		return
	}
	w.lastErr = nil // Enough servers reply, so any outage is over.
	w.pause.Reset()
	if w.reportedHeld {
		return
	}
	w.acquire.claimer.redlock.engine.Replied() // A timeout while heldError looks up the holder is not an outage.
	w.held = b.heldError(ctx)
	w.unqueuedRounds++
	if outcome == queued || w.unqueuedRounds >= 3 {
		w.busy(w.held)
		w.reportedHeld = true
		w.reportedErr = nil
	}
}

// fail leaves the queue when the context has ended. It returns why the acquire has failed: the
// error of the servers, or the holder if that was not reported to the engine yet, or else err.
func (w *waitingAcquire) fail(err error) error {
	w.acquire.abandon()
	switch {
	case w.lastErr != nil:
		return w.lastErr
	case !w.reportedHeld && errors.Is(w.held, core.ErrNotAcquired):
		return w.held
	}
	return err
}

// waitForServers handles a ballot to which too few servers have replied: it reports the reason to the engine if
// that is new, and backs off. It fails if so many servers have a permanent error that there can be no majority.
func (w *waitingAcquire) waitForServers(ctx context.Context, b *ballot) error {
	qa := w.acquire
	w.lastErr = b.noMajority()
	if driver.IsPermanent(w.lastErr) {
		qa.abandon()
		return w.lastErr
	}
	if !driver.SameReason(w.reportedErr, w.lastErr) {
		w.reportedHeld = false
		w.reportedErr = w.lastErr
		w.busy(w.lastErr)
	}
	// A waiter keeps its queue position if the servers are only slow.
	keepsPosition := b.slow() && qa.claimer.redlock.peers[qa.queueServer].canQueueWaiters()
	if !keepsPosition {
		qa.abandon()
	}
	return w.sleep(ctx, w.pause.Next())
}

// handleSplit prepares the next round after a split vote, in which this acquire was neither queued nor got a
// majority. The acquire moves to a better queue, tries again in the same turn, or gives the turn up.
func (w *waitingAcquire) handleSplit(ctx context.Context, b *ballot) error {
	qa := w.acquire
	if preferred := qa.preferredServer(b); preferred != noServer {
		qa.moveTo(preferred)
		return nil
	}
	if !qa.extendTurn(b) {
		return w.giveUpTurn(ctx, b)
	}
	if qa.yield() {
		return nil // The next round completes the offer of our vote to the holder.
	}
	return w.sleep(ctx, qa.pause())
}

// giveUpTurn leaves the server's queue after split votes. If others keep the votes for so long, they do not know
// of this acquire's queue entry, or did not when they arrived. So an acquire that got its vote without waiting
// queues next at a server that has refused it, where the others wait. Otherwise it pauses for a random time.
func (w *waitingAcquire) giveUpTurn(ctx context.Context, b *ballot) error {
	qa := w.acquire
	next := noServer
	grantedWithoutWaiting := qa.grantValue == 0 && b.state(qa.queueServer) == granted
	if grantedWithoutWaiting {
		next = b.otherRefuser(qa.queueServer)
	}
	qa.abandon()
	qa.queueServer = next
	if next != noServer {
		return nil
	}
	return w.sleep(ctx, rand.N(20*time.Millisecond))
}

// sleep pauses for d. If ctx ends first, the acquire fails.
func (w *waitingAcquire) sleep(ctx context.Context, d time.Duration) error {
	if driver.Sleep(ctx, d) != nil {
		return w.fail(ctx.Err())
	}
	return nil
}
