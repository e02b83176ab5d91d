package redlock

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/redis/internal/wire"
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
	willQueue      bool           // the first round will probably find the object held
	repeats        int            // of quorums that were reached too late
}

// maxRepeats is how often a quorum may be reached too late: servers that are always
// so slow make a hold too short to be of use.
const maxRepeats = 5

// maxBallots is how many ballots of waiting acquires may be open at a time; the others follow in
// order. The requests of thousands would wait in this process for longer than a server has to
// reply, and each late ballot would be repeated, until even renewals are late.
const maxBallots = 128

// round asks the servers, and waits until it is worth asking again. It returns the
// hold if it was won, an error if the acquire has failed, and neither of them if
// there is to be another round.
func (w *waitingAcquire) round(ctx context.Context) (driver.Claim, error) {
	e := w.acquire
	select {
	case e.claimer.redlock.ballots <- struct{}{}:
	case <-ctx.Done():
		e.cancelYielded()
		return nil, w.fail(ctx.Err())
	}
	e.joinQueue()
	b := e.newBallot()
	outcome := b.run(ctx, releaseWait, w.willQueue)
	w.willQueue = false
	<-e.claimer.redlock.ballots
	e.cancelYielded()
	if b.contended() {
		w.recordContention(ctx, b, outcome)
	}
	switch outcome {
	case won:
		claim, err := b.claim(ctx)
		if err != nil && !wire.IsContextError(ctx, err) && errors.Is(err, errRetryQuorum) && w.repeats < maxRepeats {
			w.repeats++
			e.abandon()
			return nil, nil
		}
		return claim, err
	case cancelled:
		return nil, w.fail(ctx.Err())
	case unavailable:
		return nil, w.waitForServers(ctx, b)
	case split:
		return nil, w.handleSplit(ctx, b)
	default:
		if err := e.awaitTurn(ctx); err != nil {
			return nil, w.fail(err)
		}
		return nil, nil
	}
}

// recordContention records that others hold the object. It reports that to the engine when this
// acquire is queued at a server, or is still not queued after three rounds.
func (w *waitingAcquire) recordContention(ctx context.Context, b *ballot, outcome outcome) {
	if outcome != queued && outcome != split {
		return
	}
	w.lastErr = nil
	w.pause.Reset()
	if w.reportedHeld {
		return
	}
	w.acquire.claimer.redlock.engine.Replied()
	w.held = b.heldError(ctx)
	if w.unqueuedRounds++; outcome == queued || w.unqueuedRounds > 2 {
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

// waitForServers waits for servers, unless so many have a permanent error that there can be no
// majority.
func (w *waitingAcquire) waitForServers(ctx context.Context, b *ballot) error {
	e := w.acquire
	w.lastErr = b.noMajority()
	if driver.IsPermanent(w.lastErr) {
		e.abandon()
		return w.lastErr
	}
	if !driver.SameReason(w.reportedErr, w.lastErr) {
		w.reportedHeld = false
		w.reportedErr = w.lastErr
		w.busy(w.lastErr)
	}
	if !b.slow() || !e.claimer.redlock.peers[e.queueServer].canQueueWaiters() {
		e.abandon() // A waiter keeps its queue position if the servers are only slow.
	}
	if driver.Sleep(ctx, w.pause.Next()) != nil {
		return w.fail(ctx.Err())
	}
	return nil
}

// handleSplit goes on with the next round of a turn, or gives the turn up. If others keep
// the votes for so long, they do not know of this acquire's queue entry, or did not when
// they arrived, and it is better to wait at the server at which they wait.
func (w *waitingAcquire) handleSplit(ctx context.Context, b *ballot) error {
	e := w.acquire
	if first := e.preferredServer(b); first >= 0 {
		e.moveTo(first)
		return nil
	}
	if e.keepsTurn(b) {
		if !e.yield() && driver.Sleep(ctx, e.pause()) != nil {
			return w.fail(ctx.Err())
		}
		return nil
	}
	elsewhere := -1
	if e.grantValue == 0 && b.state(e.queueServer) == granted {
		elsewhere = b.otherRefuser(e.queueServer)
	}
	e.abandon()
	e.queueServer = elsewhere
	if e.queueServer < 0 && driver.Sleep(ctx, rand.N(20*time.Millisecond)) != nil {
		return w.fail(ctx.Err())
	}
	return nil
}
