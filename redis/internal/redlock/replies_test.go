package redlock

import (
	"io"
	"strconv"
	"testing"

	"github.com/distlock/distlock-go/redis/internal/script"
	"github.com/distlock/distlock-go/redis/internal/server"
)

// An acquire that is repeated because servers were slow may find its own earlier votes,
// whose releases are still in flight. They are not mistaken for a holder's votes.
func TestOwnVoteIsNotMistakenForAHolder(t *testing.T) {
	t.Parallel()
	for holder, own := range map[string]bool{
		"5e|" + seq(7, 1): true,
		"5e|" + seq(8, 1): false, // of this provider, but of another acquire
		"6f|" + seq(7, 1): false,
		"":                false, // others are first in the queue
		"by SET NX":       false,
	} {
		r := ballotReplies{votes: []ballotVote{
			{state: granted},
			{state: refused, attempt: server.Attempt{Part: script.Part{AttemptID: "5e|" + seq(7, 2)}}, reply: server.AcquireReply{Holder: holder}},
		}}
		if r.blockedByOwnVote() != own {
			t.Errorf("held by %q: blockedByOwnVote returned %t", holder, !own)
		}
	}
}

func seq(acquire, attempt uint64) string {
	return strconv.FormatUint(acquire<<seriesBits|attempt, 36)
}

func TestRefusalInAnOutageNeedsAMajority(t *testing.T) {
	for last, want := range map[voteState]outcome{failed: unavailable, refused: queued, granted: queued} {
		r := &ballotReplies{redlock: &RedLock{quorum: 2}, inOutage: true, votes: []ballotVote{{state: refused}, {state: failed}, {state: pending}}}
		if _, state := r.tally(); state != awaiting {
			t.Fatalf("one reply of three gives the state %v", state)
		}
		r.votes[2].state = last
		if got, state := r.tally(); state != decided || got != want {
			t.Errorf("with the vote %v, the outcome is %v, want %v", last, got, want)
		}
	}
}

// A refused TryAcquire returns once no reply is outstanding. Otherwise it would wait for its whole timeout.
func TestSlowServerThatHasGrantedIsNotAwaitedAgain(t *testing.T) {
	r := &ballotReplies{redlock: &RedLock{quorum: 2}, votes: make([]ballotVote, 3)}
	r.votes[0].markRefused(server.AcquireReply{})
	r.votes[1].markFailed(io.EOF)
	r.votes[2].markSlow(io.ErrNoProgress)
	if !r.mayBlockOthers() {
		t.Error("the slow server is not awaited")
	}
	r.votes[2].markGranted(0)
	r.votes[2].cancel = cancelState{started: true, err: io.EOF}
	if r.mayBlockOthers() {
		t.Error("the server is still awaited after its grant, and after the cancellation has failed")
	}
}
