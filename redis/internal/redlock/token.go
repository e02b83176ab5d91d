package redlock

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/redis/internal/script"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// Fencing tokens are kept in a register on each server, which only grows. The
// registers of a majority hold the greatest token that was ever used.

// A tokenAgreement finds the token of a hold.
type tokenAgreement struct {
	hold   *majorityHold
	stored []uint64 // by server: what it has stored for the hold; 0: nothing
}

// agreeOnToken makes the fencing token safe: a majority must have stored it, so that any later
// majority has a server that knows it. If a majority has generated the same token for this hold,
// that is done. Otherwise the greatest one is written back to the servers that gave their votes. A
// server accepts it only from its holder, and may reply with a greater one if it has generated or
// stored that token for another holder. Then a token above that reply is written back, and so on.
//
// Whatever is written back, tokens grow. The token is no smaller than those that the servers of
// this majority generated. One of these servers knew the token of any earlier hold, and generated
// a greater one. And a token is used only when a majority has stored it. (For a permit, these
// earlier holds are those of the same permit, and those that began before the permit's votes were
// asked for: a server may have generated a token for another permit since.) Two holders that hold
// together never get the same token: a server does not store the token of one holder for a second
// one, and a server that both majorities have in common would have done so.
func agreeOnToken(ctx context.Context, m *majorityHold) error {
	const maxRounds = 10
	ta := &tokenAgreement{hold: m, stored: m.generatedTokens()}
	for round := range maxRounds {
		if token, ok := ta.majorityToken(); ok {
			m.token = token
			return nil
		}
		if err := ta.raise(ctx, ta.nextProposal(slices.Max(ta.stored), round)); err != nil {
			return err
		}
	}
	return m.claimer.redlock.explain(NoMajority, "", fmt.Errorf("%w: no majority agreed on a fencing token", errRetryQuorum))
}

// majorityToken returns the token that a majority has stored, if there is one.
func (ta *tokenAgreement) majorityToken() (token uint64, ok bool) {
	for _, token := range ta.stored {
		servers := count(ta.stored, func(other uint64) bool { return other == token })
		if token != 0 && servers >= ta.hold.claimer.redlock.quorum {
			return token, true
		}
	}
	return 0, false
}

// nextProposal returns the fencing token that the servers are asked to store in a round. Tokens are times in
// microseconds, and top is the greatest that a server has stored for this hold. Round 0 proposes top itself.
//
// That can fail if a server generates tokens for other holders while the request is in flight. So later rounds
// propose a token that is ahead of both top and the clock: by 2 round trips, then 4, 8 and so on. Tokens that
// are generated meanwhile cannot catch up, because they follow the clock or grow by one, and no server
// generates one in each microsecond. If several holders propose at once, the one that has tried most often is
// furthest ahead.
//
// The lead never takes a token more than a quarter of the lease ahead of the clock, which is the most that a
// client may propose. That is why RedLock's documentation allows the clocks to differ by that much.
func (ta *tokenAgreement) nextProposal(top uint64, round int) uint64 {
	if round == 0 {
		return top
	}
	l := ta.hold.claimer.redlock
	slowestTrip := time.Millisecond
	for i, v := range ta.hold.liveVotes() {
		if v != nil {
			slowestTrip = max(slowestTrip, l.peers[i].roundTrip())
		}
	}
	maxLead := l.opts.Lease / 4
	lead := min(slowestTrip<<round, maxLead)
	now := l.clock()
	wanted := max(top, now) + uint64(lead.Microseconds())
	allowed := now + uint64(maxLead.Microseconds())
	return max(top, min(wanted, allowed))
}

// A raiseReply is a server's reply to a token that was written back.
type raiseReply struct {
	server int
	token  uint64 // what the server has stored for the hold
	err    error
}

// raise asks the servers that have voted for the hold to store a fencing token for it, and records in
// ta.stored what each has stored. It returns when a majority has accepted the token, or all have replied. A server
// may store a greater token instead. That is no error: the caller then tries another round.
func (ta *tokenAgreement) raise(ctx context.Context, token uint64) error {
	l := ta.hold.claimer.redlock
	replies := make(chan raiseReply, len(l.peers))
	sent := 0
	for i, v := range ta.hold.liveVotes() {
		if v != nil {
			ta.send(i, ta.raiseCall(i, v, token), replies)
			sent++
		}
	}
	accepted := 0
	for range sent {
		select {
		case reply := <-replies:
			if reply.err != nil {
				continue
			}
			ta.stored[reply.server] = reply.token
			// Other acquires of this process learn of the token only now. If they knew it before it was stored,
			// they might propose a greater one that reaches the servers first.
			l.observeToken(reply.token)
			if reply.token == token {
				accepted++
			}
			if accepted >= l.quorum {
				return nil
			}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	if count(ta.stored, func(f uint64) bool { return f != 0 }) < l.quorum {
		return l.explain(NoMajority, "", fmt.Errorf("%w: too few servers stored the fencing token", errRetryQuorum))
	}
	return nil
}

// raiseCall returns the call that writes a fencing token back to server i, which has given the vote v.
func (ta *tokenAgreement) raiseCall(i int, v *vote, token uint64) *wire.Call {
	c := ta.hold.claimer
	p := c.redlock.peers[i]
	raise := p.raiseShared
	switch c.kind {
	case core.KindLock, script.KindGate:
		raise = p.raiseLock
	case core.KindSemaphore:
		raise = p.raisePermit
	}
	keys := []string{c.perServer[i].Keys[script.StateKey], c.perServer[i].Keys[script.TokenKey]}
	return p.provider.Servers.Script(raise, keys, v.hold.Part.AttemptID, string(c.mode), strconv.FormatUint(token, 10))
}

// send sends a call to server i and returns at once. The stored token, or an error, arrives on replies within
// the server's reply timeout.
func (ta *tokenAgreement) send(i int, call *wire.Call, replies chan<- raiseReply) {
	l := ta.hold.claimer.redlock
	l.peers[i].provider.Servers.Send(call)
	timeout := l.peers[i].replyTimeout()
	l.background.Go(func() {
		ctx, cancel := context.WithTimeout(l.engine.Context(), timeout)
		defer cancel()
		reply := raiseReply{server: i, err: call.Wait(ctx)}
		if reply.err == nil {
			reply.token = uint64(call.Int())
		}
		replies <- reply
	})
}
