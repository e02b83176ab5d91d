package redlock

import (
	"slices"
	"sync"

	"github.com/distlock/distlock-go/redis/internal/server"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// attemptRequests are all requests for the one attempt of a waiter. Each round repeats the
// attempt. A request without a reply may still be executed, even after the reply to a later one
// and after a cancellation. So the attempt is over only when every request is.
type attemptRequests struct {
	peer    *peer
	claimer *server.Claimer
	attempt server.Attempt

	mu           sync.Mutex
	open         []*wire.Call
	maybeGranted bool // a request that is no longer open may have queued the attempt, or got the vote
	cancelled    bool
}

// sent notes a request. If the attempt has been cancelled already, sent cancels the
// request by itself.
func (r *attemptRequests) sent(c *wire.Call) {
	r.dropSettled()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.cancelled {
		r.cancelRequest(c)
		return
	}
	r.open = append(r.open, c)
}

// dropSettled forgets the requests that are over. It reports whether any of them, now or earlier,
// may have left something to cancel.
func (r *attemptRequests) dropSettled() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.open = slices.DeleteFunc(r.open, func(old *wire.Call) bool {
		settled := old.Settled()
		if settled && !r.maybeGranted {
			r.maybeGranted = mayHaveVote(old)
		}
		return settled
	})
	return r.maybeGranted
}

// cancel cancels the attempt, whatever its outcome.
func (r *attemptRequests) cancel() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.cancelled = true
	for _, c := range r.open {
		r.cancelRequest(c)
	}
}

// cancelOthers cancels the requests other than c that are not settled. The attempt
// itself was released, or is being cancelled with c.
func (r *attemptRequests) cancelOthers(c *wire.Call) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.cancelled = true
	for _, other := range r.open {
		if other != c && !other.Settled() {
			r.cancelRequest(other)
		}
	}
}

func (r *attemptRequests) cancelRequest(c *wire.Call) {
	r.peer.cancelAttempt(r.claimer, r.attempt, c, r.maybeGranted, func(error) {})
}
