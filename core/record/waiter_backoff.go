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

// waiterBackoff returns how long a waiter that has seen s should sleep without a watch. It returns 0 if the waiter's
// turn is near, if the queue is short or stands still, or if it may have readers, which are granted together.
func (h *hold) waiterBackoff(s *state, t clockBounds) time.Duration {
	q := &h.progress
	holders := s.holders()
	long := len(s.entries) > waiterBackoffEntries && len(s.entries)-holders > crowdSize
	if q.stalled || !long || h.c.kind == core.KindRWLock {
		return 0
	}
	ahead := s.find(h.id) - holders
	if h.overflows {
		ahead = h.place.ahead(s, t)
	}
	ahead += holders / 8 // One of many permits may stay unused for a small part of a hold.
	if ahead < 2 {
		return 0
	}
	q.note(s)
	waited := time.Since(q.since)
	perTurn := waited / time.Duration(q.served+1)
	sinceGrant := time.Duration(t.latest-s.entries[holders-1].since)*time.Microsecond - h.c.p.clock.resolution
	if q.stalled = max(perTurn, sinceGrant) > 10*h.c.p.opts.Poll; q.stalled {
		return 0
	}
	roundTrip := h.c.p.clock.roundTrip()
	perTurn = min(perTurn, max(longestTurn, longestTurnRoundTrips*roundTrip))
	shortest := min(time.Duration(ahead)*roundTrip, h.c.p.opts.Poll) // No turn takes less than a round trip.
	estimate := min(perTurn*time.Duration(ahead)/2, 2*waited)
	d := min(max(shortest, estimate), h.c.waitLease()/10)
	if h.hasEntry {
		d = min(d, h.watchTimeout(s, t))
	}
	return d
}
