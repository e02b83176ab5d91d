package record

import (
	"slices"
	"time"

	"github.com/distlock/distlock-go/core/driver"
)

// A process that swaps a record without a break starves the renewals of a more distant process: between
// that process's read and its swap, the record has always changed. A [Locker] lets the loser lock the record.
// On a store with an [InexactClock], the busy process yields instead: if it sees that a holder has missed its
// renewal, it leaves the record alone for a moment, so that the holder's next attempt can succeed. That
// may not be enough if many processes are busy, because they do not pause at the same time.
//
// A pause only delays changes, so it cannot affect exclusion. The holder may be dead, so each of its leases
// causes one pause at most. The pause ends for a caller whose deadline would leave it less than maxYield afterwards.
// So callers with short timeouts prevent the pause, and on a very slow store a caller can miss its deadline.

const (
	swapsBeforeYield = 8                      // that a process makes without a break while a lease is overdue
	minBreak         = 100 * time.Millisecond // between two swaps
	maxYield         = time.Second
	yieldTick        = 10 * time.Millisecond // how often a pausing writer looks for changes that cannot wait
)

// A yieldState is what a process keeps for each record to decide on a pause.
type yieldState struct {
	swaps    map[leaseID]int // for each overdue lease; never modified, only replaced
	lastSwap time.Time       // when its reply came
	until    time.Time       // the end of the last pause
}

// noteSwap records that this process has stored s, by an attempt that began at the given time.
func (y *yieldState) noteSwap(s *state, began time.Time) {
	now, before := time.Now(), y.swaps
	afterBreak := began.Sub(y.lastSwap) >= minBreak
	y.swaps, y.lastSwap = nil, now
	for i := range s.entries {
		e := &s.entries[i]
		if e.token == 0 || e.deadline.IsZero() || e.deadline.Sub(now) >= e.timerDuration()/2 {
			continue
		}
		n := before[e.leaseID()] + 1
		switch {
		case n <= swapsBeforeYield && afterBreak:
			n = 1
		case n == swapsBeforeYield:
			y.until = now.Add(min(e.timerDuration()/15, maxYield))
		}
		if y.swaps == nil {
			y.swaps = make(map[leaseID]int)
		}
		y.swaps[e.leaseID()] = n
	}
}

// yield waits for the end of the record's pause, or until the batch has a renewal or a change with a near
// deadline. It returns hasWork.
func (w *batchWriter) yield() bool {
	until := w.p.cache.get(w.queue.key).yield.until
	cannotWait := func(c *change) bool {
		return c.priority == priorityRenewal || !c.deadline.IsZero() && c.deadline.Sub(until) < maxYield
	}
	for time.Now().Before(until) && !slices.ContainsFunc(w.batch, cannotWait) && driver.Sleep(w.p.requests.ctx, yieldTick) == nil {
		if !w.collect() {
			return false
		}
	}
	return true
}
