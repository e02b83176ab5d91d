package redlock

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/redis/internal/server"
)

// ballotReplies are what the servers have replied in a ballot.
type ballotReplies struct {
	redlock     *RedLock
	arbiter     int  // the server that decides between acquires at the same time
	isSemaphore bool // so the votes must all be for the same permit
	begun       time.Time

	// inOutage is set if fewer than a majority of the servers were up at the beginning. A refusal then
	// counts only once a majority has replied, because it may be due to another waiter's vote.
	inOutage bool

	mu     sync.Mutex
	votes  []ballotVote // by server
	permit int64        // of a semaphore: the number of the permit that is asked for
}

type outcome int

const (
	won         outcome = iota
	queued              // it is another acquire's turn
	split               // it is this acquire's turn, but others have the votes
	unavailable         // too few servers reply
	cancelled           // the caller's context has ended
)

// A ballotState says what a ballot without an outcome waits for.
type ballotState int

const (
	awaiting          ballotState = iota // for replies
	awaitingOrRefused                    // for replies, though votes of servers that have refused would do as well
	awaitingReleases                     // for votes that others have although it is this acquire's turn
	decided                              // for nothing: it has an outcome
)

// isOurPermit reports whether a vote for that permit counts in this ballot. Only semaphores have permits. The caller
// holds r.mu.
func (r *ballotReplies) isOurPermit(permit int64) bool { return !r.isSemaphore || permit == r.permit }

// voteCounts are the numbers of servers in each state.
type voteCounts struct {
	granted int
	refused int // includes those that have granted another permit
	pending int
	failed  int
	slow    int // those among the failed whose reply may still come
}

// countVotes counts the servers by their state. The caller holds r.mu.
func (r *ballotReplies) countVotes() (n voteCounts) {
	for i := range r.votes {
		switch v := &r.votes[i]; {
		case v.state == pending:
			n.pending++
		case v.state == failed:
			n.failed++
			if v.slow {
				n.slow++
			}
		case v.state == granted && r.isOurPermit(v.permit):
			n.granted++
		default: // A vote for another permit of a semaphore is as useless as a refusal.
			n.refused++
		}
	}
	return n
}

// maxFailures returns how many servers may fail while the others are still a majority.
func (r *ballotReplies) maxFailures() int { return len(r.votes) - r.redlock.quorum }

// tally returns what the ballot waits for and, if that is decided, its outcome. To win takes a majority of the
// votes, and a grant from the server that decides whose turn it is.
func (r *ballotReplies) tally() (outcome, ballotState) {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := r.countVotes()
	if n.failed > r.maxFailures() {
		if r.waitsForSlowServers(n) {
			return 0, awaiting
		}
		return unavailable, decided
	}

	quorum := r.redlock.quorum
	majorityReplied := n.granted+n.refused >= quorum
	decider := r.decider()
	switch r.votes[decider].state {
	case pending:
		return 0, awaiting
	case refused:
		if r.inOutage && !majorityReplied {
			return 0, awaiting // The refusal may be due to the vote of another waiter that cannot win either.
		}
		if decider != r.arbiter {
			return split, decided // Only the arbiter was asked to queue this acquire.
		}
		return queued, decided
	}

	// The decider has granted, so it is this acquire's turn.
	switch {
	case n.granted >= quorum:
		return won, decided
	case n.granted+n.pending < quorum: // A majority needs votes that others have yet to release.
		return 0, awaitingReleases
	case majorityReplied: // Either the pending servers or those that have refused can complete the majority.
		return 0, awaitingOrRefused
	}
	return 0, awaiting
}

// waitsForSlowServers reports whether a ballot in which too many servers have failed should wait for those that
// are only slow. The caller holds r.mu.
func (r *ballotReplies) waitsForSlowServers(n voteCounts) bool {
	wouldBeMajority := n.failed-n.slow <= r.maxFailures()
	return wouldBeMajority && time.Since(r.begun) < r.redlock.maxBallotTime() && !r.serverIsBack()
}

// decider returns the server that says whose turn it is. If the arbiter has failed, the first server that has
// not decides between acquires that try only once; a waiter must move to that server's queue. The caller holds
// r.mu, and knows that some server has not failed.
func (r *ballotReplies) decider() int {
	if r.votes[r.arbiter].state != failed {
		return r.arbiter
	}
	return slices.IndexFunc(r.votes, func(v ballotVote) bool { return v.state != failed })
}

// reopenSkipped concerns the servers that were not asked because they were down. mayHelp says whether they could
// still complete a majority. If so, and no other reply is pending, they are marked as pending and returned.
func (r *ballotReplies) reopenSkipped() (toAsk []int, mayHelp bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var skipped []int
	var failures, outstanding int
	for i := range r.votes {
		switch v := &r.votes[i]; {
		case v.skipped:
			skipped = append(skipped, i)
		case v.state == failed:
			failures++
		case v.state == pending:
			outstanding++
		}
	}
	if len(skipped) == 0 || failures > r.maxFailures() {
		return nil, false
	}
	if outstanding > 0 {
		return nil, true
	}
	for _, i := range skipped {
		r.votes[i].skipped = false
		r.votes[i].state = pending
	}
	return skipped, true
}

// bestRefusal returns the refusal that best says who holds the object, and its server. It prefers the arbiter's,
// and one that names a holder. Refusals that are due to this acquire's own earlier votes are ignored.
func (r *ballotReplies) bestRefusal() (refuser int, reply server.AcquireReply) {
	r.mu.Lock()
	defer r.mu.Unlock()
	refuser = r.arbiter
	for i := range r.votes {
		v := &r.votes[i]
		if v.state != refused || v.blockedByOwnVote() {
			continue
		}
		if reply.Holder == "" || i == r.arbiter {
			refuser = i
			reply = v.reply
		}
	}
	return refuser, reply
}

// serverIsBack reports whether a server that was down is back, so that another round may succeed
// without the slow servers. The caller holds r.mu.
func (r *ballotReplies) serverIsBack() bool {
	for i := range r.votes {
		if r.votes[i].wasDown && r.redlock.peers[i].votes() {
			return true
		}
	}
	return false
}

// state returns the state of one server's vote.
func (r *ballotReplies) state(i int) voteState {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.votes[i].state
}

// countIf returns how many votes meet a condition.
func (r *ballotReplies) countIf(cond func(ballotVote) bool) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return count(r.votes, cond)
}

// contended reports whether a server has refused its vote.
func (r *ballotReplies) contended() bool {
	return r.countIf(func(v ballotVote) bool { return v.state == refused }) > 0
}

// slow reports whether the servers that are up may be a majority, although too few of them have
// replied in time.
func (r *ballotReplies) slow() bool {
	return r.countIf(func(v ballotVote) bool { return v.state == failed && !v.slow }) <= r.maxFailures()
}

// blockedByOwnVote reports whether a server has refused because of a vote that it gave to the same acquire
// in an earlier ballot, by a reply that came late.
func (r *ballotReplies) blockedByOwnVote() bool {
	return r.countIf(func(v ballotVote) bool { return v.blockedByOwnVote() }) > 0
}

// rival returns the acquire that a majority of the servers has named as the holder of
// its vote, or "" if there is no such acquire: then there may be no holder. In a
// semaphore, only the holder of this ballot's permit is a rival.
func (r *ballotReplies) rival() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	votes := make(map[string]int)
	for i := range r.votes {
		v := &r.votes[i]
		if v.state != refused || v.reply.Holder == "" || !r.isOurPermit(v.permit) {
			continue
		}
		holder := acquireOf(v.reply.Holder)
		votes[holder]++
		if votes[holder] >= r.redlock.quorum {
			return holder
		}
	}
	return ""
}

// otherRefuser returns a server other than the given one at which others hold the object,
// or noServer.
func (r *ballotReplies) otherRefuser(other int) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range r.votes {
		if i != other && r.votes[i].state == refused && r.redlock.peers[i].up() {
			return i
		}
	}
	return noServer
}

// mayBlockOthers reports whether a lost ballot may still keep the next acquire from a majority,
// and the replies that decide this are outstanding.
func (r *ballotReplies) mayBlockOthers() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	var free, outstanding int // servers that have no vote for this ballot, and those that have yet to say
	for i := range r.votes {
		v := &r.votes[i]
		cancelling := v.cancel.started && v.cancel.err == nil
		if v.state == refused || v.cancel.done {
			free++
		} else if v.state == pending || v.slow || cancelling {
			outstanding++
		}
	}
	return free < r.redlock.quorum && outstanding > 0
}

// missingVotes reports whether servers have yet to reply, and whether others have refused. The
// server at which this acquire waited is not counted: that attempt was the waiter's. The caller
// holds r.mu.
func (r *ballotReplies) missingVotes() (anyPending, anyRefused bool) {
	for i := range r.votes {
		if i != r.arbiter {
			anyPending = anyPending || r.votes[i].state == pending
			anyRefused = anyRefused || r.votes[i].state == refused
		}
	}
	return anyPending, anyRefused
}

// noMajority returns the error that says why too few servers have replied. The error is permanent only if so
// many servers have a permanent error that the others are no majority.
func (r *ballotReplies) noMajority() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	errs := []error{fmt.Errorf("%d of %d servers are needed", r.redlock.quorum, len(r.votes))}
	permanent := count(r.votes, func(v ballotVote) bool { return v.state == failed && driver.IsPermanent(v.err) })
	mayRecover := permanent <= r.maxFailures()
	remedy := ""
	for i := range r.votes {
		v := &r.votes[i]
		if v.state != failed {
			continue
		}
		err := v.err
		if mayRecover {
			err = nonFatalError{err}
		}
		errs = append(errs, fmt.Errorf("%s: %w", r.redlock.peers[i].addr, err))
		if errors.Is(v.err, errQuarantine) {
			remedy = "a server that is new, or was started again, votes after the length of a lease, or after RedLock.Bootstrap"
		}
	}
	return r.redlock.explain(NoMajority, remedy, joinErrors(errs))
}
