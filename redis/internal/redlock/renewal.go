package redlock

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
)

// A renewal is one call of RenewEach.
type renewal struct {
	redlock *RedLock
	begun   time.Time
	claims  []driver.Claim
	counted chan struct{} // of capacity 1: the reply of a server has been counted

	mu      sync.Mutex
	tallies []tally // by claim
}

// A tally counts the servers' replies to the renewal of one claim.
type tally struct {
	yes     int   // servers that have renewed a vote which counts
	replies int   // servers that have replied or failed, or have no vote to renew
	err     error // the latest error of a server
	taken   bool  // the result has been reported
}

// A voteToRenew is one vote in the request to a server.
type voteToRenew struct {
	claim  int // the index of its hold in renewal.claims
	vote   *vote
	counts bool // it counted towards the majority before the request was sent
}

// send asks server i, in the background, to renew the votes that it has given, and signals r.counted when the
// results are counted.
//
// RenewEach returns as soon as a majority has replied, and its context ends then. The replies of slower servers
// are needed too, so the request uses the engine's context: it lasts for a lease at most, or until Close
// begins.
func (r *renewal) send(i int) {
	votes := r.collectOrRefill(i)
	if len(votes) == 0 {
		driver.Signal(r.counted)
		return
	}
	holds := make([]driver.Claim, len(votes))
	for k, v := range votes {
		holds[k] = v.vote.hold
	}
	r.redlock.background.Go(func() {
		errs := r.redlock.peers[i].provider.Renew(r.redlock.engine.Context(), holds)
		for k, err := range errs {
			r.handleReply(votes[k], err)
		}
		driver.Signal(r.counted)
	})
}

// collectOrRefill returns the votes that server i has given to the holds. Where a hold lacks that vote, the
// server is counted as not renewing it, and is asked for a new vote in the background.
func (r *renewal) collectOrRefill(i int) (votes []voteToRenew) {
	for at, claim := range r.claims {
		m := claim.(*majorityHold)
		m.mu.Lock()
		v := m.votes[i]
		hasVote := v != nil && !v.gone
		counts := v.counts()
		holdIsOver := m.ending || m.lostErr != nil
		m.mu.Unlock()
		if hasVote {
			votes = append(votes, voteToRenew{claim: at, vote: v, counts: counts})
			continue
		}
		r.countNo(at, nil)
		if !holdIsOver {
			m.refill(i)
		}
	}
	return votes
}

// handleReply applies the result of the renewal of one vote to its hold, and counts it.
func (r *renewal) handleReply(v voteToRenew, err error) {
	m := r.claims[v.claim].(*majorityHold)
	if err == nil {
		m.mu.Lock()
		v.vote.renewed(r.begun, r.redlock.opts.Lease)
		m.mu.Unlock()
	} else if errors.Is(err, core.ErrLost) {
		m.voteEnded(v.vote, err)
	}
	// A vote that has replaced a missing one does not count until a majority of the older votes has been
	// renewed.
	if err == nil && v.counts {
		r.countYes(v.claim)
	} else {
		r.countNo(v.claim, err)
	}
}

// countYes counts a server that has renewed its vote for a claim. A majority confirms the hold's refilled votes.
func (r *renewal) countYes(at int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	t := &r.tallies[at]
	t.replies++
	t.yes++
	if t.yes == r.redlock.quorum {
		r.claims[at].(*majorityHold).confirm(r.begun)
	}
}

// countNo counts a server that adds nothing to the majority of a claim. err may be nil.
func (r *renewal) countNo(at int, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	t := &r.tallies[at]
	t.replies++
	if err != nil {
		t.err = err
	}
}

// takeResults returns the results that have become known since its last call. If the caller's context has
// failed with ctxErr, these are all that are left.
func (r *renewal) takeResults(ctxErr error) (results []driver.RenewResult) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for at := range r.tallies {
		t := &r.tallies[at]
		known := t.yes >= r.redlock.quorum || t.replies == len(r.redlock.peers) || ctxErr != nil
		if known && !t.taken {
			t.taken = true
			results = append(results, driver.RenewResult{Index: at, Err: r.errorOf(at, ctxErr)})
		}
	}
	return results
}

// errorOf returns nil if a majority has renewed the claim with that index, and otherwise the reason. It returns
// core.ErrLost only if the whole hold is lost, and not if one server has reported that for its vote, because
// the hold may survive on the others. The caller holds r.mu.
func (r *renewal) errorOf(at int, ctxErr error) error {
	t := &r.tallies[at]
	if t.yes >= r.redlock.quorum {
		return nil
	}
	m := r.claims[at].(*majorityHold)
	m.mu.Lock()
	lost := m.lostErr
	m.mu.Unlock()
	switch {
	case lost != nil:
		return lost
	case t.err != nil && !errors.Is(t.err, core.ErrLost):
		return fmt.Errorf("renewal: %d of the %d votes that are needed: %w", t.yes, r.redlock.quorum, t.err)
	case ctxErr != nil:
		return ctxErr
	}
	return r.redlock.explain(NoMajority, "", fmt.Errorf("renewal: %d of the %d votes that are needed", t.yes, r.redlock.quorum))
}
