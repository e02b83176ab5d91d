package redlock

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
)

// localQueues are the waiting acquires of this process, for each object and mode in order of
// arrival.
//
// The queue of a server keeps that order too, over all processes. But a waiter loses its position
// there when the server goes down, and gives it up when its votes stay split, and a slow server may
// queue a later waiter first. So an acquire that wins hands the hold to the first of its local
// queue, and keeps waiting: the votes belong to the process, whichever acquire asked for them. The
// waiters of one process are thus served in order whatever the servers do, and those of several
// processes as long as the servers are up.
//
// Readers need no order among themselves, because they hold together. A reader cannot hand its hold
// to a writer, or the reverse, so it gives the hold back: see overtakes. In a semaphore of several permits, waiters
// may have their turn at the same time; a hold is not handed to a waiter whose turn has come.
type localQueues struct {
	mu  sync.Mutex
	all map[queueKey][]*localWaiter

	// The queues from which a waiter has left last, and when. The process of a waiter often acquires again at once.
	recent     [8]departure
	nextRecent int
}

// A departure says when an acquire that had to wait has left its queue.
type departure struct {
	key queueKey
	at  time.Time
}

// contendedFor is how long an object counts as contended after a wait for it has ended.
const contendedFor = time.Second

// contended predicts whether a new acquire will find the object held: another acquire of this process waits for
// it, or has stopped waiting within contendedFor. contended erases the records of such ended waits, so that a
// wrong prediction slows down one acquire at most.
func (q *localQueues) contended(key queueKey) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if waiters := q.all[key]; len(waiters) > 0 && waiters[0].waiting.Load() != nil {
		return true
	}
	recently := false
	for i, d := range q.recent {
		if d.key == key {
			recently = recently || time.Since(d.at) < contendedFor
			q.recent[i] = departure{}
		}
	}
	return recently
}

// A queueKey identifies a local queue.
type queueKey struct {
	kind  core.Kind
	name  string
	mode  byte
	limit int
}

// A localWaiter is a waiting acquire in a local queue.
type localWaiter struct {
	arrival  uint64 // grows with each acquire
	stop     context.CancelFunc
	received driver.Claim              // the hold that it was passed, or nil
	hasTurn  func() bool               // reports whether its turn has come
	waiting  atomic.Pointer[time.Time] // since when it is known to wait, or nil
}

// enter adds an acquire to its queue. The context ends when the acquire is handed a hold, which
// makes its own requests useless.
func (q *localQueues) enter(ctx context.Context, key queueKey, arrival uint64, turn func() bool) (context.Context, *localWaiter) {
	ctx, stop := context.WithCancel(ctx)
	w := &localWaiter{arrival: arrival, stop: stop, hasTurn: turn}
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.all == nil {
		q.all = make(map[queueKey][]*localWaiter)
	}
	at, _ := slices.BinarySearchFunc(q.all[key], arrival, func(w *localWaiter, arrival uint64) int { return cmp.Compare(w.arrival, arrival) })
	q.all[key] = slices.Insert(q.all[key], at, w)
	return ctx, w
}

// handOver passes a hold that an acquire has won to the first local waiter, if that waiter arrived before the
// winner's arrival. It reports whether it did.
func (q *localQueues) handOver(key queueKey, arrival uint64, claim driver.Claim) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if key.kind == core.KindRWLock && key.mode == 'r' {
		return false // Readers hold together, so they need no order.
	}
	severalPermits := key.kind == core.KindSemaphore && key.limit > 1
	for _, w := range q.all[key] {
		if w.arrival >= arrival {
			return false
		}
		if severalPermits && w.hasTurn() {
			continue // This waiter is about to get a permit of its own.
		}
		w.received = claim
		q.remove(key, w)
		w.stop()
		return true
	}
	return false
}

// overtakes reports whether the first local waiter for the other side of a reader-writer lock was
// already waiting when an acquire began. While the servers keep the order, such an acquire cannot win.
// The earliest waiter overtakes nobody, so somebody always keeps its hold.
func (q *localQueues) overtakes(key queueKey, begun time.Time) bool {
	if key.kind != core.KindRWLock {
		return false
	}
	key.mode = map[byte]byte{'r': 'w', 'w': 'r'}[key.mode]
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.all[key]) == 0 {
		return false
	}
	since := q.all[key][0].waiting.Load()
	return since != nil && since.Before(begun)
}

// leave removes a waiter, and returns the hold that it was handed, or nil. Nothing is handed to
// it after that.
func (q *localQueues) leave(key queueKey, w *localWaiter) driver.Claim {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.remove(key, w)
	w.stop()
	if w.waiting.Load() != nil {
		q.recent[q.nextRecent] = departure{key, time.Now()}
		q.nextRecent = (q.nextRecent + 1) % len(q.recent)
	}
	return w.received
}

// remove removes a waiter. The caller holds q.mu.
func (q *localQueues) remove(key queueKey, w *localWaiter) {
	q.all[key] = slices.DeleteFunc(q.all[key], func(other *localWaiter) bool { return other == w })
	if len(q.all[key]) == 0 {
		delete(q.all, key)
	}
}
