package redlock

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/redis/internal/server"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// ballotReplies are what the servers have replied in a ballot.
type ballotReplies struct {
	l       *RedLock
	arbiter int // the server that decides between acquires at the same time
	slotted bool
	begun   time.Time

	// inOutage is set if fewer than a majority of the servers were up at the beginning. A refusal then
	// counts only once a majority has replied, because it may be due to another waiter's vote.
	inOutage bool

	mu    sync.Mutex
	votes []ballotVote
	slot  int64
}

// A ballotVote is what is known of the vote of one server.
type ballotVote struct {
	state           voteState
	attempt         server.Attempt
	call            *wire.Call
	reply           server.AcquireReply
	slot            int64 // that was granted, or that the holder named in a refusal has
	from            time.Time
	err             error
	refusedRequests int         // that were late, or had an outdated count of evictions
	skipped         bool        // it was not asked, because it was down
	wasDown         bool        // it has failed because it was down
	maybeGranted    bool        // it was granted, or may have been by a request whose reply was lost
	repeated        bool        // a request whose connection has failed may still arrive
	slow            bool        // it counts as failed because there is no reply yet
	cancel          cancelState // of the attempt
}

// blockedByOwnVote reports whether the server has refused because of an earlier vote for the same
// acquire.
func (v ballotVote) blockedByOwnVote() bool {
	return v.state == refused && v.reply.Holder != "" && acquireOf(v.reply.Holder) == acquireOf(v.attempt.Token)
}

// A cancelState is the progress of the cancellation of an attempt.
type cancelState struct {
	started, done bool
	err           error // of the last try
}

// record stores the result of one try.
func (c *cancelState) record(err error) { c.started, c.done, c.err = true, err == nil, err }

type voteState int

const (
	pending voteState = iota
	granted
	refused
	failed
)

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

// tally returns the outcome, or what the ballot waits for.
func (r *ballotReplies) tally() (outcome, ballotState) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var have, asking, no, down, slow int
	for i := range r.votes {
		switch v := &r.votes[i]; {
		case v.state == pending:
			asking++
		case v.state == failed:
			down++
			if v.slow {
				slow++
			}
		case v.state == granted && (!r.slotted || v.slot == r.slot):
			have++
		default:
			no++
		}
	}
	// If the arbiter does not reply, the next server decides between acquires that try only once. A
	// waiter must move to that server's queue.
	decider := r.arbiter
	for i := 0; r.votes[decider].state == failed && i < len(r.votes); i++ {
		decider = i
	}
	q, arb := r.l.quorum, r.votes[decider].state
	switch {
	case down > len(r.votes)-q && down-slow <= len(r.votes)-q && time.Since(r.begun) < r.l.maxBallotTime() && !r.serverIsBack():
		return 0, awaiting // There is no majority without the slow servers.
	case down > len(r.votes)-q:
		return unavailable, decided
	case arb == refused && r.inOutage && have+no < q:
		return 0, awaiting
	case arb == refused && decider != r.arbiter:
		return split, decided
	case arb == refused:
		return queued, decided
	case arb == pending:
		return 0, awaiting
	case have >= q:
		return won, decided
	case have+asking >= q && arb == granted && have+no >= q:
		return 0, awaitingOrRefused
	case have+asking >= q:
		return 0, awaiting
	case arb == failed:
		// No server has said whose turn it is, so it is not this acquire's.
		return split, decided
	}
	return 0, awaitingReleases
}

// serverIsBack reports whether a server that was down is back, so that another round may succeed
// without the slow servers. The caller holds r.mu.
func (r *ballotReplies) serverIsBack() bool {
	for i := range r.votes {
		if r.votes[i].wasDown && r.l.peers[i].votes() {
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
	return r.countIf(func(v ballotVote) bool { return v.state == failed && !v.slow }) <= len(r.votes)-r.l.quorum
}

// blockedByOwnVote reports whether a server has refused because of a vote that it gave to the same acquire
// in an earlier ballot, by a reply that came late.
func (r *ballotReplies) blockedByOwnVote() bool { return r.countIf(ballotVote.blockedByOwnVote) > 0 }

// rival returns the acquire that a majority of the servers has named as the holder of
// its vote, or "" if there is no such acquire: then there may be no holder. In a
// semaphore, only the holder of this ballot's slot is a rival.
func (r *ballotReplies) rival() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	votes := make(map[string]int)
	for i := range r.votes {
		if v := &r.votes[i]; v.state == refused && v.reply.Holder != "" && (!r.slotted || v.slot == r.slot) {
			one := acquireOf(v.reply.Holder)
			if votes[one]++; votes[one] >= r.l.quorum {
				return one
			}
		}
	}
	return ""
}

// otherRefuser returns a server other than the given one at which others hold the object,
// or -1.
func (r *ballotReplies) otherRefuser(other int) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range r.votes {
		if i != other && r.votes[i].state == refused && r.l.peers[i].up() {
			return i
		}
	}
	return -1
}

// mayBlockOthers reports whether a lost ballot may still keep the next acquire from a majority,
// and the replies that decide this are outstanding.
func (r *ballotReplies) mayBlockOthers() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	free, open := 0, 0
	for i := range r.votes {
		switch v := &r.votes[i]; {
		case v.state == refused, v.cancel.done:
			free++
		case v.state == pending, v.slow, v.cancel.started && v.cancel.err == nil:
			open++
		}
	}
	return free < r.l.quorum && open > 0
}

// missingVotes reports whether servers have yet to reply, and whether others have refused. The
// server at which this acquire waited is not counted: that attempt was the waiter's. The caller
// holds r.mu.
func (r *ballotReplies) missingVotes() (open, no bool) {
	for i := range r.votes {
		if i != r.arbiter {
			open = open || r.votes[i].state == pending
			no = no || r.votes[i].state == refused
		}
	}
	return open, no
}

// noMajority returns the error that says why too few servers have replied.
func (r *ballotReplies) noMajority() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	errs := []error{fmt.Errorf("%d of %d servers are needed", r.l.quorum, len(r.votes))}
	remedy, permanent := "", count(r.votes, func(v ballotVote) bool { return v.state == failed && driver.IsPermanent(v.err) })
	enough := len(r.votes)-permanent >= r.l.quorum // once the others are back
	for i := range r.votes {
		if v := &r.votes[i]; v.state == failed {
			err := v.err
			if enough {
				err = nonFatalError{err}
			}
			errs = append(errs, fmt.Errorf("%s: %w", r.l.peers[i].addr, err))
			if errors.Is(v.err, errQuarantine) {
				remedy = "a server that is new, or was started again, votes after the length of a lease, or after RedLock.Bootstrap"
			}
		}
	}
	return r.l.explain(NoMajority, remedy, joinErrors(errs))
}
