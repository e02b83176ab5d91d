package record

import (
	"container/list"
	"sync"
	"time"
)

// How many changes may be in flight: if the store sets no limit on connections, and at least. With fewer,
// one record that is locked in the store would block all others.
const (
	defaultInFlight = 32
	minInFlight     = 4
)

// A limiter bounds how many lanes have a request in flight. Without a bound, thousands of acquires
// queue inside the store's client, where they time out and where renewals wait behind them. Renewals
// do not pass the limiter.
//
// Acquires and all other changes queue separately and are admitted alternately. So a release does not
// wait behind thousands of acquires, and neither kind can starve the other.
type limiter struct {
	limit func() int

	mu       sync.Mutex
	inFlight int
	queues   [2]list.List // of *slotRequest: acquires, and the others
	turn     int          // the queue that is served next
	answered time.Time    // when a request last got a reply
}

// A slotRequest is a place in a queue of the limiter.
type slotRequest struct {
	granted chan struct{} // closed when the request has a slot
	queue   *list.List
	element *list.Element // nil once it has a slot
}

func newLimiter(store Store) *limiter {
	pool, ok := store.(Pool)
	return &limiter{limit: func() int {
		if ok {
			if n := pool.MaxConns(); n > 0 {
				return max(n-1, minInFlight) // One connection is left to renewals.
			}
		}
		return defaultInFlight
	}}
}

// acquire takes a slot and returns nil, or else returns a place in the queue. The caller frees a slot
// by release, and a place by cancel.
func (l *limiter) acquire(r rank) *slotRequest {
	limit := l.limit()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.grant(limit)
	if l.inFlight < limit {
		l.inFlight++
		return nil
	}
	req := &slotRequest{granted: make(chan struct{}), queue: &l.queues[0]}
	if r != newcomer {
		req.queue = &l.queues[1]
	}
	req.element = req.queue.PushBack(req)
	return req
}

// cancel leaves the queue, or frees the slot if it was granted meanwhile.
func (l *limiter) cancel(req *slotRequest) {
	l.mu.Lock()
	queued := req.element != nil
	if queued {
		req.queue.Remove(req.element)
	}
	l.mu.Unlock()
	if !queued {
		l.release(false)
	}
}

// release frees a slot. answered says that the store has replied to the request.
func (l *limiter) release(answered bool) {
	limit := l.limit()
	l.mu.Lock()
	defer l.mu.Unlock()
	if answered {
		l.answered = time.Now()
	}
	l.inFlight--
	l.grant(limit)
}

// grant gives the free slots to those who wait. Its caller holds l.mu.
func (l *limiter) grant(limit int) {
	for l.inFlight < limit && l.queues[0].Len()+l.queues[1].Len() > 0 {
		queue := &l.queues[l.turn]
		l.turn = 1 - l.turn
		if queue.Len() > 0 {
			req := queue.Remove(queue.Front()).(*slotRequest)
			req.element = nil
			l.inFlight++
			close(req.granted)
		}
	}
}

// stalled reports whether no request has got a reply for as long as a request may take.
func (l *limiter) stalled() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return time.Since(l.answered) >= requestTimeout
}
