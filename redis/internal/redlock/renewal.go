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
	tallies []tally
}

// A tally counts the servers' replies to the renewal of one claim.
type tally struct {
	yes     int // of those whose votes count
	replies int
	err     error
	taken   bool // the result has been reported
}

// send asks one server to renew the votes that it has given. It waits for the reply
// until the request is over, which the lease bounds, or until Close begins. It does not
// wait by the context of RenewEach, which ends when that returns, before the slower
// servers have replied.
func (r *renewal) send(i int) {
	x := r.redlock.peers[i]
	var places []int
	var votes []*vote
	var counts []bool
	var held []driver.Claim
	for at, claim := range r.claims {
		m := claim.(*majorityHold)
		m.mu.Lock()
		v, ended := m.votes[i], m.ending || m.lostErr != nil
		missing := v == nil || v.gone
		counting := !missing && v.refilledAt.IsZero()
		m.mu.Unlock()
		if missing {
			r.count(at, false, nil)
			if !ended {
				m.refill(i)
			}
			continue
		}
		places, votes, held = append(places, at), append(votes, v), append(held, v.hold)
		counts = append(counts, counting)
	}
	if len(held) == 0 {
		driver.Signal(r.counted)
		return
	}
	r.redlock.background.Go(func() {
		errs := x.provider.Renew(r.redlock.engine.Context(), held)
		for k, err := range errs {
			m := r.claims[places[k]].(*majorityHold)
			if err == nil {
				m.mu.Lock()
				votes[k].renewed(r.begun, r.redlock.opts.Lease)
				m.mu.Unlock()
			} else if errors.Is(err, core.ErrLost) {
				m.voteEnded(votes[k], err)
			}
			r.count(places[k], err == nil && counts[k], err)
		}
		driver.Signal(r.counted)
	})
}

// count adds a server's reply about a claim.
func (r *renewal) count(at int, yes bool, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	t := &r.tallies[at]
	t.replies++
	if yes {
		t.yes++
	}
	if err != nil {
		t.err = err
	}
	if yes && t.yes == r.redlock.quorum {
		r.claims[at].(*majorityHold).confirm(r.begun)
	}
}

// takeResults returns the results that have become known since its last call. If the caller gives up
// for the reason ended, these are all that are left.
func (r *renewal) takeResults(ended error) (results []driver.RenewResult) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for at := range r.tallies {
		t := &r.tallies[at]
		known := t.yes >= r.redlock.quorum || t.replies == len(r.redlock.peers) || ended != nil
		if known && !t.taken {
			t.taken = true
			results = append(results, driver.RenewResult{Index: at, Err: r.errorOf(at, ended)})
		}
	}
	return results
}

// errorOf returns why a claim was not renewed, or nil. The caller holds r.mu.
func (r *renewal) errorOf(at int, ended error) error {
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
	case ended != nil:
		return ended
	}
	return r.redlock.explain(NoMajority, "", fmt.Errorf("renewal: %d of the %d votes that are needed", t.yes, r.redlock.quorum))
}
