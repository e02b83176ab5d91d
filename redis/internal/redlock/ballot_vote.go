package redlock

import (
	"time"

	"github.com/distlock/distlock-go/redis/internal/server"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// A ballotVote is what is known of the vote of one server.
type ballotVote struct {
	state           voteState
	attempt         server.Attempt
	call            *wire.Call // the latest request, or nil
	reply           server.AcquireReply
	permit          int64       // the number of the permit that was granted, or that the holder named in a refusal has
	from            time.Time   // when the request was sent that was granted
	err             error       // why the server has failed
	refusedRequests int         // that were late, or had an outdated count of evictions
	skipped         bool        // it was not asked, because it was down
	wasDown         bool        // it has failed because it was down
	maybeGranted    bool        // it was granted, or may have been by a request whose reply was lost
	repeated        bool        // a request whose connection has failed may still arrive
	slow            bool        // it counts as failed because there is no reply yet
	cancel          cancelState // of the attempt
}

// markGranted records a grant. The permit is recorded for a late grant too, so that the server is not asked again.
func (v *ballotVote) markGranted(permit int64) {
	v.state = granted
	v.permit = permit
	v.slow = false
	v.maybeGranted = true
}

// markRefused records a refusal, which shows that no earlier request has got the vote so far.
func (v *ballotVote) markRefused(reply server.AcquireReply) {
	v.state = refused
	v.reply = reply
	v.permit = reply.Permit
	v.slow = false
	v.maybeGranted = false
}

// markFailed records that the request has ended without a usable reply.
func (v *ballotVote) markFailed(err error) {
	v.state = failed
	v.err = err
	v.slow = false
}

// markSlow records that the reply is late, but may still come.
func (v *ballotVote) markSlow(err error) {
	v.markFailed(err)
	v.slow = true
}

// markRepeated records that the request was sent more than once, and an earlier reply was lost.
func (v *ballotVote) markRepeated() {
	v.maybeGranted = true
	v.repeated = true
}

// cleanup returns how far the attempt is from being cancelled. A request without a reply may still get the vote,
// so it counts as a cancellation in progress.
func (v *ballotVote) cleanup() cancelState {
	replyIsLate := v.state == failed && v.slow
	if v.state == pending || replyIsLate {
		return cancelState{started: true}
	}
	return v.cancel
}

// blockedByOwnVote reports whether the server has refused because of an earlier vote for the same
// acquire.
func (v *ballotVote) blockedByOwnVote() bool {
	return v.state == refused && v.reply.Holder != "" && acquireOf(v.reply.Holder) == acquireOf(v.attempt.AttemptID)
}

// A cancelState is the progress of the cancellation of an attempt.
type cancelState struct {
	started bool  // there is something to cancel
	done    bool  // the server is free of the attempt
	err     error // of the last try
}

// record stores the result of one try.
func (c *cancelState) record(err error) { *c = cancelState{started: true, done: err == nil, err: err} }

// unfinished reports whether the server may still have a vote for the attempt.
func (c *cancelState) unfinished() bool { return c.started && !c.done }

type voteState int

const (
	pending voteState = iota
	granted
	refused
	failed
)
