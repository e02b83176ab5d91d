package redlock

import (
	"context"
	"strconv"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/redis/internal/script"
	"github.com/distlock/distlock-go/redis/internal/server"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// A Claimer acquires one object in one mode by a majority. perServer are the claimers of the
// single servers.
type Claimer struct {
	redlock   *RedLock
	kind      core.Kind
	name      string
	mode      byte // 'w': alone; 'r': with others
	limit     int
	perServer []*server.Claimer

	limits driver.Limits
}

var (
	_ driver.Queuer = (*Claimer)(nil)
	_ driver.Worded = (*Claimer)(nil)
)

// Gate implements driver.Gated.
func (c *Claimer) Gate() driver.Claimer { return c.redlock.Claimer(script.KindGate, c.name, 'w', 1) }

// Claim implements driver.Claimer. It tries to win a majority of the votes without queueing. If several
// acquires try at once, one server, the arbiter, decides: the acquire that has its vote asks the other servers
// again, and the rest give up. A ballot that decides nothing is repeated; slow servers get as much time as a
// call to a single server.
//
// Before Claim reports that the object is held, it waits until a majority of the servers is free of its own
// votes. Otherwise its requests could arrive after the holder has left, and make a free object appear held to
// the next acquire. If ctx or the call's time ends first, or the process dies, such votes are released in the
// background, or end with their lease.
func (c *Claimer) Claim(ctx context.Context) (driver.Claim, error) {
	c.redlock.callers.Add(1) // Each caller may have a pipeline of its own to each server.
	defer c.redlock.callers.Add(-1)
	qa := c.newQuorumAcquire()
	var lost []*ballot
	arbitersLeft := len(c.perServer) - 1
	for {
		b := qa.newBallot()
		out := b.run(ctx, tryReleaseWait)
		if out == won {
			claim, err := b.claim(ctx)
			if err == nil {
				return qa.keepUnlessOvertaking(ctx, claim)
			}
			// A majority is of no use if it came too late, or did not agree on a fencing token.
			if mayRepeatBallot(ctx, err) && qa.hasTime() {
				continue
			}
			return nil, err
		}

		lost = append(lost, b)
		switch {
		case out == cancelled:
			return nil, ctx.Err()
		case out == unavailable:
			worthRetrying := b.slow() && qa.hasTime()
			if !worthRetrying {
				return nil, b.noMajority()
			}
		case b.blockedByOwnVote(): // A late vote for an earlier ballot of this acquire is in the way.
			if err := qa.awaitOwnRelease(ctx); err != nil {
				return nil, err
			}
		case out == split && b.state(b.arbiter) == failed && arbitersLeft > 0:
			arbitersLeft-- // The arbiter did not reply: let the next server decide.
		default:
			err := b.heldError(ctx)
			for _, b := range lost {
				b.waitUntilFree(ctx, c.redlock.callTimeout()-time.Since(qa.begun))
			}
			return nil, err
		}
	}
}

// Wait implements driver.Queuer. The acquire waits both at a server and in this process's queue for the object.
// It ends when it wins a ballot itself, or when a later local acquire wins and hands its hold over.
func (c *Claimer) Wait(ctx context.Context, busy func(error)) (driver.Claim, error) {
	c.redlock.callers.Add(1) // Each caller may have a pipeline of its own to each server.
	defer c.redlock.callers.Add(-1)
	qa := c.newQuorumAcquire()
	w := &waitingAcquire{acquire: qa, pause: driver.Backoff{Min: 50 * time.Millisecond, Max: time.Second}}
	w.willQueue = c.redlock.queues.contended(c.queueKey())
	// The base of the attempt numbers grows with each acquire of this process, so it orders the local queue.
	arrival := qa.series.base
	ctx, local := c.redlock.queues.enter(ctx, c.queueKey(), arrival, qa.isTurn) // A handover cancels ctx.
	defer qa.leave()
	w.busy = func(reason error) {
		now := time.Now()
		local.waiting.CompareAndSwap(nil, &now) // Other local acquires can see since when this one waits.
		if busy != nil {
			busy(reason)
		}
	}

	claim, err := w.run(ctx, arrival)
	handedOver := c.redlock.queues.leave(c.queueKey(), local)
	if handedOver == nil {
		return claim, err
	}
	if claim != nil { // The acquire has won one hold and was handed another.
		c.redlock.engine.GiveBack(claim.Release)
	}
	return handedOver, nil
}

// ReadWord implements driver.Worded.
func (c *Claimer) ReadWord(ctx context.Context) (core.Value, error) {
	return proposer{claimer: c}.read(ctx)
}

// Which permit of a semaphore a server is asked for.
const (
	thisPermit = "0" // the call's permit, which is final: the attempt gives up any other permit for it
	anyPermit  = "1" // the call's permit, or another one if that is taken
	heldPermit = "2" // the call's permit, which is held already by the votes of other servers
	tryPermit  = "3" // the call's permit, unless the attempt has one: a later request may have moved it
)

// ballotCall makes the call that asks a server for its vote. With a ticket, a server that refuses queues the
// attempt. token is the proposed fencing token. permit and permitRule concern only semaphores.
func (c *Claimer) ballotCall(i int, a server.Attempt, ticket string, token uint64, permit int64, permitRule string) *wire.Call {
	sc := c.perServer[i]
	p := c.redlock.peers[i]
	args := []any{a.AttemptID, "", ticket, a.Record, strconv.FormatUint(token, 10), p.proposedName}
	switch c.kind {
	case core.KindSemaphore:
		args = append(args, strconv.Itoa(c.limit), strconv.FormatInt(permit, 10), permitRule)
	case core.KindRWLock:
		args = append(args, string(c.mode))
	}
	call := p.provider.Servers.Script(sc.Acquire, []string{sc.Keys[0], sc.Keys[1], sc.Keys[2], sc.Keys[3], c.redlock.guardKey()}, args...)
	call.UntilArg = 2 // The second argument, empty above, becomes the request's deadline when it is sent.
	return call
}

func (c *Claimer) newQuorumAcquire() *quorumAcquire {
	return &quorumAcquire{claimer: c, series: c.redlock.newSeries(), begun: time.Now(), queueServer: noServer}
}

// newVote makes a vote of a grant. From now on, messages about the attempt are delivered to the
// vote.
func (c *Claimer) newVote(i int, a server.Attempt, reply server.AcquireReply, from time.Time) *vote {
	h := c.perServer[i].NewVote(a, reply.Token, from)
	return &vote{hold: h, from: from, until: from.Add(c.redlock.opts.Lease)}
}

// compareLimit compares the limit that a server has replied with this claimer's; see driver.Limits.
func (c *Claimer) compareLimit(reply server.AcquireReply) {
	c.limits.Compare(context.Background(), c.redlock.engine, c.name, 0, c.limit, int(reply.Limit))
}

func (c *Claimer) isReader() bool { return c.kind == core.KindRWLock && c.mode == 'r' }

func (c *Claimer) queueKey() queueKey { return queueKey{c.kind, c.name, c.mode, c.limit} }
