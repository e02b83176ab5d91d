package redlock

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/redis/internal/script"
	"github.com/distlock/distlock-go/redis/internal/server"
)

// A quorumAcquire is one acquire, which needs the votes of a majority. Each of its rounds has its own attempt IDs,
// because the cancellation of one round may arrive late, and must not affect what the next round gets.
type quorumAcquire struct {
	claimer *Claimer
	series  *attemptSeries // numbers its attempts; passes to the hold when the acquire succeeds
	begun   time.Time

	waiter      *server.Waiter   // in the queue of queueServer, or nil
	queueServer int              // the server at which it waits or will wait, or noServer
	grantValue  uint64           // what came with its grant: the token, or the permit's number plus one; 0: no grant
	requests    *attemptRequests // of the waiter
	ticket      int64            // of its last queue entry; 0: none
	moves       int              // how often it has left a queue
	yielded     *attemptRequests // of an attempt whose vote is released after the next round, or nil; see yield

	hasTurn atomic.Bool                   // this acquire's turn has come
	awaited atomic.Pointer[server.Waiter] // the waiter that gets the grant of that turn, or nil

	rival      string    // who holds the object although it is this acquire's turn, or ""
	rivalSince time.Time // when that rival was first seen in this turn
	turnEnd    time.Time // until when to go on asking in this turn; zero: not set yet
	tries      int       // rounds of this turn
}

// noServer takes the place of the index of a server if there is none.
const noServer = -1

// releaseWait is how long a round keeps asking for votes that others have, whose releases are
// probably in flight. After that the round releases its own votes, in case they are in the way.
const releaseWait = 20 * time.Millisecond

// tryReleaseWait is releaseWait for an acquire that tries only once.
const tryReleaseWait = 100 * time.Millisecond

// hasTime reports whether an acquire that tries only once may begin another round.
func (qa *quorumAcquire) hasTime() bool {
	return time.Since(qa.begun) < qa.claimer.redlock.callTimeout()
}

// awaitOwnRelease pauses while a late vote from an earlier round of this acquire is being released. It fails if
// the acquire has no time left.
func (qa *quorumAcquire) awaitOwnRelease(ctx context.Context) error {
	if !qa.hasTime() {
		return qa.claimer.redlock.explain(NoMajority, "", errors.New("the servers reply so late that an earlier vote for this acquire is in its way"))
	}
	return driver.Sleep(ctx, minReplyTimeout/10)
}

// keepUnlessOvertaking returns the hold that an acquire has won without waiting. If a waiter of this process
// arrived earlier, it releases the hold or hands it over instead, and returns core.ErrNotAcquired.
func (qa *quorumAcquire) keepUnlessOvertaking(ctx context.Context, claim driver.Claim) (driver.Claim, error) {
	if qa.overtakesOtherMode() {
		if claim.Release(ctx) != nil {
			qa.claimer.redlock.engine.GiveBack(claim.Release)
		}
		return nil, core.ErrNotAcquired
	}
	if qa.handToEarlierWaiter(qa.series.base, claim) {
		return nil, core.ErrNotAcquired
	}
	return claim, nil
}

// overtakesOtherMode reports whether this acquire is a reader that would pass an earlier writer of this process,
// or the reverse.
func (qa *quorumAcquire) overtakesOtherMode() bool {
	return qa.claimer.redlock.queues.overtakes(qa.claimer.queueKey(), qa.begun)
}

// extendTurn counts a round with split votes, and reports whether this acquire keeps its turn for another one.
// A turn has a time limit, unless the acquire waits for a known holder.
//
// If processes disagree about the server at which to wait, several acquires have
// their turn at once. Each may have some of the votes and wait for those of the
// others. So each keeps its turn, but gives its other votes back after a round, and
// pauses for a random time before the next one. The first to ask again then finds all
// votes that the others have released.
func (qa *quorumAcquire) extendTurn(b *ballot) bool {
	if qa.waiter == nil || b.state(qa.queueServer) != granted {
		return false // It is not this acquire's turn.
	}
	qa.tries++
	if rival := b.rival(); qa.waitsFor(rival) {
		if qa.rival == "" {
			qa.rival = rival
			qa.rivalSince = time.Now()
		}
		return true
	}
	if qa.turnEnd.IsZero() {
		qa.turnEnd = time.Now().Add(qa.turnLength())
	}
	return qa.tries < minRounds || time.Now().Before(qa.turnEnd)
}

// waitsFor reports whether this acquire keeps its turn for as long as rival holds the object.
//
// The object may have a holder whose request has reached the server at which this acquire waits
// after the waiter's, or not at all. This acquire then waits for that holder, and
// keeps the vote of this server, which makes later acquires wait here too. If yet
// another acquire gets the object after that holder, the holders know of another
// server at which to wait. A hold that lasts needs that vote, though: see yield.
//
// In a semaphore of several permits that holder has only one permit, though maybe the
// one that this server has to give, and other permits may be free. An acquire gets them
// by waiting at a server that has refused it. One with a limit of 1 goes there too if the
// holder has another permit, by a raised limit: its vote would keep a free permit from the acquires
// that have that limit.
func (qa *quorumAcquire) waitsFor(rival string) bool {
	severalPermits := qa.claimer.kind == core.KindSemaphore && qa.claimer.limit > 1
	if severalPermits || rival == "" {
		return false
	}
	return qa.rival == "" || qa.rival == rival
}

// turnLength returns for how long split votes are retried. A turn for which the acquire has waited is longer.
func (qa *quorumAcquire) turnLength() time.Duration {
	if qa.grantValue > 0 {
		return 300*time.Millisecond + rand.N(300*time.Millisecond)
	}
	return 100 * time.Millisecond
}

// endTurn forgets what is known of the current turn.
func (qa *quorumAcquire) endTurn() {
	qa.rival = ""
	qa.turnEnd = time.Time{}
	qa.tries = 0
	qa.hasTurn.Store(false)
}

// yield offers the vote that this acquire keeps to its rival, after each eighth of a lease, and
// reports whether it has. The rival needs that vote when another server fails, and queues for
// it from its next renewal on, ahead of all waiters; see majorityHold.refill.
//
// The next round queues a new attempt with the old ticket, and only then is the old attempt
// cancelled. So the vote goes to the rival or back to this acquire, and no later waiter passes.
// The old attempt is never counted again, so its cancellation may arrive at any time.
func (qa *quorumAcquire) yield() bool {
	if qa.rival == "" || time.Since(qa.rivalSince) < qa.claimer.redlock.opts.Lease/8 {
		return false
	}
	qa.yielded = qa.requests
	qa.leave()
	return true
}

// cancelYielded cancels the attempt whose vote was offered by yield, if there is one.
func (qa *quorumAcquire) cancelYielded() {
	if qa.yielded != nil {
		qa.yielded.cancel()
		qa.yielded = nil
	}
}

// minRounds is how many rounds a turn has, however long each of them takes.
const minRounds = 8

// pause returns how long to wait before the next round of a turn. It is longer when a
// holder has kept the object for many rounds.
func (qa *quorumAcquire) pause() time.Duration {
	if qa.rival != "" && qa.tries > 4*minRounds {
		return 100*time.Millisecond + rand.N(100*time.Millisecond)
	}
	return rand.N(min(4*time.Millisecond<<min(qa.tries, 5), 50*time.Millisecond))
}

// joinQueue gives the acquire a waiter, unless it has one, which the next ballot puts into a server's queue.
// That server is the one that the last round has selected or, if there is none or it is down, the first that
// votes.
//
// A queue is ordered by tickets, which are times of arrival. So a ticket is valid at any server, and an acquire
// that moves to another queue keeps its position. If a server's clock is wrong, waiters are served out of order
// until those with tickets of another server are served.
func (qa *quorumAcquire) joinQueue() {
	if qa.waiter != nil {
		return
	}
	l := qa.claimer.redlock
	if qa.queueServer == noServer || !l.peers[qa.queueServer].up() {
		qa.queueServer = l.arbiter()
	}
	sc := qa.claimer.perServer[qa.queueServer]
	qa.grantValue = 0
	if qa.ticket == 0 && qa.moves > 0 {
		qa.ticket = l.ticket(qa.begun) // The acquire has left its last queue before it got a ticket.
	}
	p := l.peers[qa.queueServer]
	qa.waiter = sc.NewWaiter(qa.series.attempt(sc), qa.ticket)
	qa.requests = &attemptRequests{peer: p, claimer: sc, attempt: qa.waiter.Attempt}
	p.addWaiter()
}

// leave forgets this acquire's entry in the server's queue, without cancelling its attempt.
func (qa *quorumAcquire) leave() {
	if qa.waiter == nil {
		return
	}
	qa.ticket = qa.waiter.Ticket()
	qa.moves++
	qa.waiter.Leave()
	qa.claimer.redlock.peers[qa.queueServer].removeWaiter()
	qa.waiter = nil
	qa.requests = nil
	qa.endTurn()
}

// abandon leaves the server's queue, and cancels its attempt whatever the outcome.
func (qa *quorumAcquire) abandon() {
	if qa.waiter == nil {
		return
	}
	asked := qa.requests
	qa.leave()
	qa.grantValue = 0
	asked.cancel()
}

// isTurn reports whether this acquire's turn has come, even if it has not noticed
// yet.
func (qa *quorumAcquire) isTurn() bool {
	w := qa.awaited.Load()
	if qa.hasTurn.Load() {
		return true
	}
	return w != nil && len(w.Grants) > 0
}

// awaitTurn waits in a server's queue until another round is due: because it is this acquire's turn, or because
// the server has forgotten the waiter, refuses its polls, or is down.
//
// New acquires ask only the first server that votes whose turn it is. So an acquire that waits at a later server
// returns to an earlier one once that votes again.
func (qa *quorumAcquire) awaitTurn(ctx context.Context) error {
	p := qa.claimer.redlock.peers[qa.queueServer]
	p.provider.Listen()
	qa.waiter.PollUntil(ctx)
	qa.endTurn()
	qa.awaited.Store(qa.waiter)
	defer qa.awaited.Store(nil)
	var checkEarlierServers <-chan time.Time
	if qa.queueServer > 0 {
		checkEarlierServers = time.Tick(time.Second)
	}
	qa.grantValue = 0
	for {
		select {
		case grant := <-qa.waiter.Grants:
			qa.beginTurn(ctx, grant)
			return nil
		case <-checkEarlierServers:
			if qa.shouldMove() {
				qa.moveTo(qa.claimer.redlock.arbiter())
				return nil
			}
		case <-qa.waiter.Recheck: // The server may have forgotten the waiter. The next round queues it again.
			if qa.shouldMove() {
				qa.abandonServer()
			}
			return nil
		case <-qa.waiter.Outage: // Polls fail, or work again. A silent server is left to the case of wentDown.
			if core.IsMistake(qa.waiter.PollError()) {
				return nil // The next round shows whether the other servers refuse too.
			}
		case <-p.wentDown():
			if !p.canQueueWaiters() {
				qa.abandonServer()
			}
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// abandonServer is abandon, and lets the next round choose the server at which to wait.
func (qa *quorumAcquire) abandonServer() {
	qa.abandon()
	qa.queueServer = noServer
}

// beginTurn records the grant of the server at which this acquire has waited, and reports the handover to the
// observer, unless the grant is stale or the lock is internal.
func (qa *quorumAcquire) beginTurn(ctx context.Context, grant server.Grant) {
	qa.hasTurn.Store(true)
	qa.grantValue = max(grant.Token, 1) // 0 would mean that there is no grant.
	c := qa.claimer
	if grant.Stale() || c.kind == script.KindGate {
		return
	}
	c.redlock.engine.Observe(ctx, core.Event{
		Type: core.EventHandedOver, Kind: c.kind, Name: c.name, Shared: c.isReader(),
		Duration: max(0, time.Since(grant.Made)),
	})
}

// newBallot prepares a round. If the server at which this acquire waited has granted it a semaphore's permit or a
// fencing token, the other servers are asked for the same one.
func (qa *quorumAcquire) newBallot() *ballot {
	l := qa.claimer.redlock
	b := &ballot{
		redlock:     l,
		arbiter:     qa.queueServer,
		votes:       make([]ballotVote, len(l.peers)),
		isSemaphore: qa.claimer.kind == core.KindSemaphore,
		acquire:     qa,
		waiter:      qa.waiter,
		requests:    qa.requests,
		changes:     make(chan struct{}, 1),
	}
	if b.arbiter == noServer {
		b.arbiter = l.arbiter()
	}
	b.token = l.proposeToken()
	if b.isSemaphore {
		b.permit = rand.Int64N(int64(max(qa.claimer.limit, 1)))
		if qa.grantValue > 0 {
			b.permit = int64(qa.grantValue) - 1 // A grant counts permits from 1.
		}
	} else if qa.grantValue > 1 { // 1 is a grant without a token.
		b.token = qa.grantValue
	}
	return b
}

// handToEarlierWaiter hands the hold that an acquire has won to the first waiter in its local queue, if that
// one arrived earlier, and starts over.
func (qa *quorumAcquire) handToEarlierWaiter(arrival uint64, won driver.Claim) bool {
	if !qa.claimer.redlock.queues.handOver(qa.claimer.queueKey(), arrival, won) {
		return false
	}
	qa.startOver()
	return true
}

// startOver continues an acquire that has given its hold away, with its old ticket and a new queue
// entry. It also needs a new series of attempt IDs: the old one belongs to the hold, which may ask for more
// votes while the acquire asks for its own.
func (qa *quorumAcquire) startOver() {
	qa.leave()
	qa.grantValue = 0
	qa.series = qa.claimer.redlock.newSeries()
}

// Waiters of one object may be in the queues of two servers: some arrived while the first server
// was down or slow, and the others when it was back. Both servers then give a waiter its turn,
// and each of these two waiters has a vote that the other needs. If one of them gives up, the
// next waiter of the same queue takes its place. So the waiters of the later server yield, all
// those of a process at a time, and move to the server at which new waiters queue.

// preferredServer returns the server at which this acquire should wait, rather than at the one
// that gave it its turn, or noServer. That is a server that comes first, votes, and has
// refused, because there it is another waiter's turn.
func (qa *quorumAcquire) preferredServer(b *ballot) int {
	first := qa.claimer.redlock.arbiter()
	if qa.waiter == nil || first >= qa.queueServer {
		return noServer
	}
	if !qa.claimer.redlock.peers[first].votes() || b.state(first) != refused {
		return noServer
	}
	return first
}

// moveTo moves this acquire to the queue of another server, and makes the other local waiters check
// whether they should move too.
func (qa *quorumAcquire) moveTo(to int) {
	qa.waiter.RecheckOthers()
	qa.abandon()
	qa.queueServer = to
}

// shouldMove reports whether a server votes again that precedes the one at which this acquire waits.
func (qa *quorumAcquire) shouldMove() bool {
	first := qa.claimer.redlock.arbiter()
	return first < qa.queueServer && qa.claimer.redlock.peers[first].votes()
}
