package redlock

import (
	"context"
	"errors"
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

// Claim implements driver.Claimer. The server at which others wait decides between
// acquires that try at the same time: the acquire that has this server's vote asks again, and the
// others give up. Servers that are slow, but not down, have as much time as a call to
// a single server.
//
// Like a release, a refusal returns when a majority of the servers is free of the attempt.
// Otherwise its requests could arrive after the holder has left, and their votes would make a free
// object appear held to the next acquire. If ctx or that time ends first, or the process dies, such
// votes are released in the background, or end with their lease.
func (c *Claimer) Claim(ctx context.Context) (driver.Claim, error) {
	c.redlock.callers.Add(1)
	defer c.redlock.callers.Add(-1)
	e := c.newQuorumAcquire()
	hasTime := func() bool { return time.Since(e.begun) < c.redlock.callTimeout() }
	var lost []*ballot
	for silentArbiters := 0; ; {
		b := e.newBallot()
		out := b.run(ctx, 100*time.Millisecond, false)
		if out != won {
			lost = append(lost, b)
		}
		switch {
		case out == won:
			claim, err := b.claim(ctx)
			if err == nil && c.redlock.queues.overtakes(c.queueKey(), e.begun) {
				if claim.Release(ctx) != nil {
					c.redlock.engine.GiveBack(claim.Release)
				}
				return nil, core.ErrNotAcquired
			}
			if err == nil && e.handToEarlierWaiter(e.series.base, claim) {
				return nil, core.ErrNotAcquired // A waiter of this process arrived earlier.
			}
			if err == nil || wire.IsContextError(ctx, err) || !errors.Is(err, errRetryQuorum) || !hasTime() {
				return claim, err
			}
		case out == cancelled:
			return nil, ctx.Err()
		case out == unavailable && (!b.slow() || !hasTime()):
			return nil, b.noMajority()
		case out == unavailable:
		case b.blockedByOwnVote() && hasTime(): // That vote is being released.
			if err := driver.Sleep(ctx, minReplyTimeout/10); err != nil {
				return nil, err
			}
		case b.blockedByOwnVote():
			return nil, c.redlock.explain(NoMajority, "", errors.New("the servers reply so late that an earlier vote for this acquire is in its way"))
		case out == split && b.state(b.arbiter) == failed && silentArbiters+1 < len(c.perServer):
			silentArbiters++ // The arbiter did not reply: let the next server decide.
		default:
			err := b.heldError(ctx)
			for _, b := range lost {
				b.waitUntilFree(ctx, c.redlock.callTimeout()-time.Since(e.begun))
			}
			return nil, err
		}
	}
}

// Wait implements driver.Queuer.
func (c *Claimer) Wait(ctx context.Context, busy func(error)) (driver.Claim, error) {
	c.redlock.callers.Add(1)
	defer c.redlock.callers.Add(-1)
	e := c.newQuorumAcquire()
	w := &waitingAcquire{acquire: e, pause: driver.Backoff{Min: 50 * time.Millisecond, Max: time.Second}}
	w.willQueue = c.redlock.queues.contended(c.queueKey())
	arrival := e.series.base
	ctx, local := c.redlock.queues.enter(ctx, c.queueKey(), arrival, e.isTurn)
	defer e.leave()
	w.busy = func(reason error) {
		now := time.Now()
		local.waiting.CompareAndSwap(nil, &now)
		if busy != nil {
			busy(reason)
		}
	}
	for {
		claim, err := w.round(ctx)
		switch {
		case err == nil && claim == nil:
			continue
		case err == nil && c.redlock.queues.overtakes(c.queueKey(), e.begun):
			c.redlock.engine.GiveBack(claim.Release)
			e.startOver()
			_ = driver.Sleep(ctx, w.pause.Next()) // The next round notices the end of ctx.
			continue
		case err == nil && e.handToEarlierWaiter(arrival, claim):
			continue
		}
		handoff := c.redlock.queues.leave(c.queueKey(), local)
		if handoff == nil {
			return claim, err
		}
		if claim != nil {
			c.redlock.engine.GiveBack(claim.Release)
		}
		return handoff, nil
	}
}

// ReadWord implements driver.Worded.
func (c *Claimer) ReadWord(ctx context.Context) (core.Value, error) {
	return proposer{claimer: c}.read(ctx)
}

// Which slot of a semaphore a server is asked for.
const (
	thisSlot = "0" // the call's slot, which is final: the attempt gives up any other slot for it
	anySlot  = "1" // the call's slot, or another one if that is taken
	heldSlot = "2" // the call's slot, which is held already by the votes of other servers
	trySlot  = "3" // the call's slot, unless the attempt has one: a later request may have moved it
)

// ballotCall makes the call that asks a server for its vote.
func (c *Claimer) ballotCall(i int, a server.Attempt, ticket string, fence uint64, slot int64, which string) *wire.Call {
	sc, p := c.perServer[i], c.redlock.peers[i]
	args := []any{a.Token, "", ticket, a.Record, strconv.FormatUint(fence, 10), p.proposedName}
	switch c.kind {
	case core.KindSemaphore:
		args = append(args, strconv.Itoa(c.limit), strconv.FormatInt(slot, 10), which)
	case core.KindRWLock:
		args = append(args, string(c.mode))
	}
	call := p.provider.Servers.Script(sc.Acquire, []string{sc.Keys[0], sc.Keys[1], sc.Keys[2], sc.Keys[3], c.redlock.guardKey()}, args...)
	call.UntilArg = 2
	return call
}

func (c *Claimer) newQuorumAcquire() *quorumAcquire {
	return &quorumAcquire{claimer: c, series: c.redlock.newSeries(), begun: time.Now(), queueServer: -1}
}

// newVote makes a vote of a grant. From now on, messages about the attempt are delivered to the
// vote.
func (c *Claimer) newVote(i int, a server.Attempt, reply server.AcquireReply, from time.Time) *vote {
	h := c.perServer[i].NewVote(a, reply.Fence, from)
	return &vote{hold: h, from: from, until: from.Add(c.redlock.opts.Lease)}
}

func (c *Claimer) queueKey() queueKey { return queueKey{c.kind, c.name, c.mode, c.limit} }
