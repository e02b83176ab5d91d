package redlock

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/redis/internal/script"
	"github.com/distlock/distlock-go/redis/internal/server"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// The value of a lock is what a majority of the servers has accepted by the same ballot.
// To read or to write it takes two steps, as in Paxos: a majority promises to accept
// nothing of an earlier ballot, and reports what it has accepted; then it is asked to accept
// the new value or, to read, the value of the latest ballot that it has reported. So a value that
// was written is found by every later majority, and one that reached only some servers,
// because its holder has died or lost the network, is either completed by the next reader
// or never seen.
//
// A ballot has an epoch, which is a fencing token, and a number. Nothing that a holder has
// sent changes the value once the next hold has begun, however late it arrives:
//
//   - A server takes both steps of a writer only while the writer has its vote, and with
//     the promise it stores the epoch as its last token.
//   - So the server that has given both the promise and, later, its vote for the next hold
//     has generated a greater token for that. The next hold's token is greater than the epoch,
//     and a majority has stored it before that hold begins.
//   - A token that is stored is a promise, too. From then on every ballot of a reader meets
//     it, and has an epoch that is greater than that of the earlier holder.
//
// Most reads need no ballot. One read is enough if the servers of a majority have accepted
// the same ballot, have given their promise to no later ballot, and refuse ballots up to the
// same point, which may be a token:
//
//   - Every write or read that has ended left its ballot on one of these servers, so the
//     value is not out of date; and every later ballot finds it.
//   - One of these servers has stored the token of the last hold that has begun, so all of
//     them refuse the ballots of earlier holds. Such a ballot, if it is later than the
//     accepted one, has no promise of this majority and will get none: its value never appears.
//
// A hold never uses a ballot twice, so a delayed request cannot undo its later write, even
// at a server that has missed or forgotten the earlier one.
//
// A server that was started again may have forgotten what it had accepted. What it reports
// then counts only if there is no better reply, and each round writes the value back to it.
// internal/verify/redlockmodel tries these rules in random orders of events.

// A ballotNumber is the number of a ballot.
type ballotNumber struct{ epoch, number uint64 }

func (n ballotNumber) after(other ballotNumber) bool {
	if n.epoch != other.epoch {
		return n.epoch > other.epoch
	}
	return n.number > other.number
}

func (n ballotNumber) isZero() bool { return n == ballotNumber{} }

func (n ballotNumber) next() ballotNumber { return ballotNumber{n.epoch, n.number + 1} }

// A valueStep is the request that each server gets in one step.
type valueStep struct {
	what   string // "read", "promise" or "accept"
	ballot ballotNumber
	value  core.Value
}

// A valueReply is one server's reply to a step.
type valueReply struct {
	status   int64        // 1: done; 0: a later ballot is promised; -1: the writer does not have the vote
	promised ballotNumber // to a ballot, or by a fencing token
	asked    ballotNumber // the last ballot that has got a promise
	accepted ballotNumber
	value    core.Value
	known    bool // the server has forgotten nothing since it accepted that
}

// A proposer reads or writes the value of one lock.
type proposer struct {
	claimer *Claimer
	votes   []string // of the hold that writes, by server, or nil for a reader; "": none
}

// read returns the value on which the servers agree. If they differ, a ballot (a round of Paxos) makes them
// agree. read starts one only if reading again does not help, because a
// ballot aborts those of the writer and of all other readers. A ballot in flight gets
// minReplyTimeout to finish; after that its process may have died.
func (p proposer) read(ctx context.Context) (core.Value, error) {
	pause := driver.Backoff{Min: time.Millisecond, Max: minReplyTimeout}
	var awaited ballotNumber // the ballot that was in flight at the last read
	var since time.Time
	for first := true; ; first = false {
		seen, err := p.broadcast(ctx, valueStep{what: "read"})
		if err != nil {
			return core.Value{}, err
		}
		if value, ok := seen.agreed(p.claimer.redlock.quorum, len(p.claimer.redlock.peers)); ok {
			return value, nil
		}
		inFlight := seen.inFlight()
		if first || inFlight != awaited {
			// Another process may be making progress, so read again.
			awaited = inFlight
			since = time.Now()
		} else if inFlight.isZero() || time.Since(since) >= minReplyTimeout {
			// Nobody else will make the servers agree.
			value, outbid, err := p.propose(ctx, seen.top().next(), nil)
			if err != nil || outbid.isZero() {
				return value, err
			}
		}
		if err := driver.Sleep(ctx, pause.Next()); err != nil {
			return core.Value{}, err
		}
	}
}

// write has a majority accept a value, by the votes of its writer. ballot returns a ballot
// that is later than the given one, and than all that the hold has used.
func (p proposer) write(ctx context.Context, value core.Value, ballot func(after ballotNumber) ballotNumber) error {
	pause := driver.Backoff{Min: time.Millisecond, Max: 100 * time.Millisecond}
	for top := (ballotNumber{epoch: value.Token}); ; {
		_, outbid, err := p.propose(ctx, ballot(top), &value)
		if err != nil || outbid.isZero() {
			return err
		}
		top = outbid
		if err := driver.Sleep(ctx, pause.Next()); err != nil {
			return err
		}
	}
}

// propose runs both phases of one Paxos ballot, for the given value or, if that is nil, for the one that was
// accepted last. If the ballot fails, outbid is the latest ballot that was promised instead.
func (p proposer) propose(ctx context.Context, ballot ballotNumber, write *core.Value) (value core.Value, outbid ballotNumber, err error) {
	step := valueStep{what: "promise", ballot: ballot}
	replies, err := p.broadcast(ctx, step)
	if replies.succeeded() >= p.claimer.redlock.quorum {
		step.what = "accept"
		step.value = replies.last()
		if write != nil {
			step.value = *write
		}
		replies, err = p.broadcast(ctx, step)
	}
	if replies.succeeded() < p.claimer.redlock.quorum {
		return core.Value{}, replies.top(), err
	}
	return step.value, ballotNumber{}, nil
}

// broadcast sends one step of reading or writing a value to the servers, and returns the replies of at least a
// majority. A step that wants all replies waits for the remaining ones until the servers' reply timeout. The
// error says that there is no majority, or that the writer has lost its hold.
func (p proposer) broadcast(ctx context.Context, step valueStep) (valueReplies, error) {
	l := p.claimer.redlock
	l.callers.Add(1) // Each caller may have a pipeline of its own to each server.
	defer l.callers.Add(-1)
	finished := make(chan peerCall, len(l.peers))
	outstanding, timeout := p.sendToAll(step, finished)
	late := time.After(timeout)
	isLate := false
	var results stepResults
	for outstanding > 0 {
		wantsMore := !isLate && p.wantsAllReplies(step, results.replies)
		if len(results.replies) >= l.quorum && !wantsMore {
			break
		}
		select {
		case done := <-finished:
			outstanding--
			results.add(done.peer, done.call)
		case <-late:
			isLate = true
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	if len(results.replies) < l.quorum {
		return nil, p.noMajority(results)
	}
	return results.replies, nil
}

func (p proposer) isWriter() bool { return p.votes != nil }

// A peerCall is a call with the server to which it was sent.
type peerCall struct {
	peer *peer
	call *wire.Call
}

// sendToAll sends a step to all servers, or to those that have voted for the writer. While a majority is up, it
// skips the servers that are down. Each call arrives on finished when it is done. The results are the number of
// calls, and the longest reply timeout of their servers.
func (p proposer) sendToAll(step valueStep, finished chan<- peerCall) (sent int, timeout time.Duration) {
	l := p.claimer.redlock
	majorityUp := count(l.peers, (*peer).up) >= l.quorum
	for i, to := range l.peers {
		if p.isWriter() && p.votes[i] == "" {
			continue
		}
		if majorityUp && !to.up() {
			continue
		}
		call := p.call(i, step)
		to.provider.Servers.Send(call)
		sent++
		timeout = max(timeout, to.replyTimeout())
		l.background.Go(func() {
			<-call.Done
			to.recordResult(call)
			finished <- peerCall{to, call}
		})
	}
	return sent, timeout
}

// wantsAllReplies reports whether a step waits a little for more replies than a majority. A plain read does, so
// that a server that has forgotten the value gets it back. So does a reader's promise step, as long as one of
// the majority may have forgotten the value.
func (p proposer) wantsAllReplies(step valueStep, replies valueReplies) bool {
	if p.isWriter() || step.what == "accept" {
		return false
	}
	return step.what == "read" || replies.known() < p.claimer.redlock.quorum
}

// noMajority returns the error of a step that has too few replies. It is a loss if the writer's remaining votes
// are no majority, and it is temporary if the servers without a permanent error are one.
func (p proposer) noMajority(results stepResults) error {
	l := p.claimer.redlock
	voters := len(l.peers)
	if p.isWriter() {
		voters = count(p.votes, func(attemptID string) bool { return attemptID != "" })
	}
	if voters-results.lostVotes < l.quorum {
		return server.Lost("too few servers still had it")
	}
	summary := fmt.Errorf("%d of %d servers are needed for the value", l.quorum, len(l.peers))
	err := l.explain(NoMajority, "", joinErrors(append([]error{summary}, results.errs...)))
	if len(l.peers)-results.permanent >= l.quorum {
		return driver.MayPass(err)
	}
	return err
}

// call makes the call for a step.
func (p proposer) call(i int, step valueStep) *wire.Call {
	to := p.claimer.redlock.peers[i]
	keys := p.claimer.perServer[i].Keys
	attemptID := ""
	if p.isWriter() {
		attemptID = p.votes[i]
	}
	state := keys[script.StateKey]
	return to.provider.Servers.Script(to.valueScript, []string{state, keys[script.TokenKey], p.claimer.perServer[i].ValueKey()},
		attemptID, step.what, step.ballot.epoch, step.ballot.number, step.value.Token, step.value.Text)
}

// stepResults are the results of the calls of one step.
type stepResults struct {
	replies   valueReplies
	lostVotes int     // servers at which the writer's vote has ended
	errs      []error // of the calls that have failed
	permanent int     // how many of errs are permanent
}

// add records the result of a finished call to a server.
func (r *stepResults) add(p *peer, call *wire.Call) {
	if call.Err != nil {
		err := p.redlock.explain.Diagnose(call.Err)
		r.errs = append(r.errs, fmt.Errorf("%s: %w", p.addr, err))
		if driver.IsPermanent(err) {
			r.permanent++
		}
		return
	}
	reply := parseValueReply(call.Reply())
	if reply.status < 0 { // The writer does not have this server's vote.
		r.lostVotes++
		return
	}
	r.replies = append(r.replies, reply)
}

func parseValueReply(r wire.Reply) valueReply {
	number := func(i int) uint64 { return uint64(r.Int(i)) }
	return valueReply{
		status: r.Int(0), promised: ballotNumber{number(1), number(2)}, accepted: ballotNumber{number(3), number(4)},
		value: core.Value{Token: number(5), Text: r.Text(6)}, known: r.Int(7) == 1, asked: ballotNumber{number(8), number(9)},
	}
}

// valueReplies are the replies of the servers to one step.
type valueReplies []valueReply

// succeeded returns how many servers have executed the step.
func (rs valueReplies) succeeded() int {
	return count(rs, func(a valueReply) bool { return a.status == 1 })
}

// known returns how many servers have forgotten nothing.
func (rs valueReplies) known() int { return count(rs, func(a valueReply) bool { return a.known }) }

// top returns the latest ballot that is promised.
func (rs valueReplies) top() (s ballotNumber) {
	for _, a := range rs {
		if a.promised.after(s) {
			s = a.promised
		}
	}
	return s
}

// last returns the value of the latest ballot that was accepted, of those that have given
// their promise.
func (rs valueReplies) last() core.Value {
	var last valueReply
	for _, a := range rs {
		if a.status == 1 && a.accepted.after(last.accepted) {
			last = a
		}
	}
	return last.value
}

// inFlight returns the latest ballot that has a promise and that no server has accepted, or zero
// if there is no such ballot after the accepted ones.
func (rs valueReplies) inFlight() (s ballotNumber) {
	for _, a := range rs {
		if a.asked.after(s) {
			s = a.asked
		}
	}
	if slices.ContainsFunc(rs, func(a valueReply) bool { return !s.after(a.accepted) }) {
		return ballotNumber{}
	}
	return s
}

// agreed returns the value if one read is enough, without a Paxos ballot. That is so if no server knows the
// lock, or if a majority has accepted the same ballot, has promised no later one, and refuses ballots up to the
// same point. The top of this file has the proof.
func (rs valueReplies) agreed(quorum, servers int) (core.Value, bool) {
	if rs.top().isZero() {
		return core.Value{}, true
	}
	// A server that may have forgotten the value needs a ballot to get it back, unless no server has a value.
	mayHaveForgotten := rs.known() < len(rs)
	written := slices.ContainsFunc(rs, func(r valueReply) bool { return !r.accepted.isZero() })
	mayExist := written || len(rs) < servers // A server that has not replied may have a value.
	if mayHaveForgotten && mayExist {
		return core.Value{}, false
	}
	for _, candidate := range rs {
		agrees := func(r valueReply) bool {
			// asked is the last ballot that the server has given a promise. promised is the point up to which
			// it refuses ballots, which a stored fencing token raises too.
			noLaterBallot := r.asked == r.accepted
			return r.accepted == candidate.accepted && noLaterBallot && r.promised == candidate.promised
		}
		if count(rs, agrees) >= quorum {
			return candidate.value, true
		}
	}
	return core.Value{}, false
}
