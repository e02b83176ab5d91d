package record

import (
	"time"

	"github.com/distlock/distlock-go/core"
)

// If all waiters of a moving queue watched the record, or polled it by the round trip, each hold would cost the server
// the square of the queue's length. So a waiter far from the front backs off: it sleeps without a watch, for half of the
// time that it expects to wait.
//
// This backoff only delays a read, so it cannot affect exclusion or the order. It ends by a local timer, in time for
// the renewal of the waiter's entry. If the queue suddenly gets quicker, a grant stays unused for the rest of one backoff.

const (
	// waiterBackoffEntries is the number of holders and waiters up to which no waiter backs off, because a server can keep
	// them all informed.
	waiterBackoffEntries = 20

	// A waiter expects a turn to take no longer than the greater of these, because brief holds may follow a long one.
	longestTurn           = 50 * time.Millisecond
	longestTurnRoundTrips = 16
)

// queueProgress is what a waiter has seen of a long queue.
type queueProgress struct {
	since   time.Time // of the first look
	waiters []entry   // at the last look
	served  int       // how many waiters have left the front since the first look
	stalled bool      // the queue has stood still, so its mean speed predicts nothing
}

// note records a look at the queue.
func (q *queueProgress) note(s *state) {
	if q.since.IsZero() {
		q.since = time.Now()
	}
	holders := s.holders()
	for _, e := range q.waiters {
		if s.find(e.id) >= holders {
			break
		}
		q.served++
	}
	q.waiters = s.entries[holders:]
}

// waiterBackoff returns how long a waiter far from the front of a long, moving queue should sleep without a watch,
// to spare the server. It returns 0 for any other waiter.
func (h *hold) waiterBackoff(s *state, t clockBounds) time.Duration {
	if h.c.kind == core.KindRWLock { // Readers are granted together, so any waiter may be next.
		return 0
	}
	isLong := len(s.entries) > waiterBackoffEntries && s.waiters() > crowdSize
	if !isLong || h.progress.stalled {
		return 0
	}
	turns := h.turnsAhead(s, t)
	if turns < 2 { // The waiter is near the front, and must not sleep through its grant.
		return 0
	}
	h.progress.note(s)
	waited := time.Since(h.progress.since)
	perTurn := waited / time.Duration(h.progress.served+1) // The 1 is the turn in progress.
	currentTurn := s.sinceLastGrant(t) - h.c.p.clock.resolution
	longestPoll := 10 * h.c.p.opts.Poll          // see firstWaiterPause
	if max(perTurn, currentTurn) > longestPoll { // The queue stands still, so its speed predicts nothing.
		h.progress.stalled = true
		return 0
	}
	pause := h.halfOfExpectedWait(turns, perTurn, waited)
	if h.hasEntry { // The waiter must wake to renew its entry, or to remove a dead holder.
		pause = min(pause, h.watchTimeout(s, t))
	}
	return pause
}

// turnsAhead returns through how many grants to others the waiter can sleep.
func (h *hold) turnsAhead(s *state, t clockBounds) int {
	spare := s.holders() / 8 // One of many permits may stay unused for a small part of a hold.
	if h.overflows {
		return h.place.ahead(s, t) + spare
	}
	return s.waitersAhead(h.id) + spare
}

// halfOfExpectedWait cautiously estimates half of the time that so many turns will take. perTurn is the mean of
// the turns that the waiter has seen during the time observed.
func (h *hold) halfOfExpectedWait(turns int, perTurn, observed time.Duration) time.Duration {
	roundTrip := h.c.p.clock.roundTrip()
	perTurn = min(perTurn, max(longestTurn, longestTurnRoundTrips*roundTrip))
	shortest := min(time.Duration(turns)*roundTrip, h.c.p.opts.Poll) // No turn takes less than a round trip.
	estimate := min(perTurn*time.Duration(turns)/2, 2*observed)
	return min(max(shortest, estimate), h.c.waitLease()/10)
}
