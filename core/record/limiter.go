package record

import (
	"container/list"
	"sync"
	"time"
)

// How many changes may be in flight if the store does not limit its connections, and the minimum. With
// fewer, one record that is locked in the store would block all others.
const (
	defaultInFlight = 32
	minInFlight     = 4
)

// A limiter bounds how many batch writers have a request in flight. Without a bound, thousands of acquires
// queue inside the store's client, where they time out and where renewals wait behind them. Renewals
// do not pass the limiter.
//
// Acquires and all other changes queue separately and are admitted alternately. So a release does not
// wait behind thousands of acquires, and neither kind can starve the other.
type limiter struct {
	pool Pool // nil if the store is not a Pool

	mu       sync.Mutex
	inFlight int
	elastic  elasticLimit
	queues   [2]list.List // of *admissionRequest: acquires, and the others
	turn     int          // the queue that is served next
	replied  time.Time    // when a request last got a reply
}

// The indexes of limiter.queues.
const (
	acquireQueue = iota
	otherQueue
)

// An admissionRequest is a place in a queue of the limiter.
type admissionRequest struct {
	granted chan struct{} // closed when the request is admitted
	queue   *list.List
	element *list.Element // nil once the request is admitted
}

func (l *limiter) limit() int {
	if l.pool != nil {
		if n := l.pool.MaxConns(); n > 0 {
			return max(n-1, minInFlight) // One connection is left for renewals.
		}
	}
	return defaultInFlight
}

// acquire admits a request and returns nil, or else returns a place in the queue. The caller ends an admitted
// request by release, and gives up a place by cancel.
func (l *limiter) acquire(p priority) *admissionRequest {
	limit := l.limit()
	l.mu.Lock()
	defer l.mu.Unlock()
	// grant recomputes the limit, and admits queued requests. Skip it while requests are queued for an
	// elastic pool: each call could raise that pool's limit, although the server may be replying to nothing.
	isElastic := l.elastic.least != nil
	if !isElastic || !l.queued() {
		limit = l.grant(limit)
	}
	if l.inFlight < limit && !l.queued() {
		l.inFlight++
		return nil
	}
	req := &admissionRequest{granted: make(chan struct{}), queue: &l.queues[acquireQueue]}
	if p != priorityAcquire {
		req.queue = &l.queues[otherQueue]
	}
	req.element = req.queue.PushBack(req)
	return req
}

// cancel leaves the queue, or ends the request if it was admitted meanwhile.
func (l *limiter) cancel(req *admissionRequest) {
	l.mu.Lock()
	queued := req.element != nil
	if queued {
		req.queue.Remove(req.element)
	}
	l.mu.Unlock()
	if !queued {
		const replied = false // Nothing was sent.
		l.release(replied)
	}
}

// release ends an admitted request. replied says that the store has replied to the request.
func (l *limiter) release(replied bool) {
	limit := l.limit()
	l.mu.Lock()
	defer l.mu.Unlock()
	if replied {
		l.replied = time.Now()
	}
	l.inFlight--
	l.grant(limit)
}

// growIfStuck lets an elastic limit grow if no request has ended for that long, as when all of them wait for locked records.
func (l *limiter) growIfStuck(after time.Duration) {
	limit := l.limit()
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Since(l.elastic.updated) >= after {
		l.grant(limit)
	}
}

// queued reports whether a request waits for admission. The caller holds l.mu.
func (l *limiter) queued() bool { return l.queues[acquireQueue].Len()+l.queues[otherQueue].Len() > 0 }

// grant admits queued requests up to the limit, and returns that limit. The caller holds l.mu.
func (l *limiter) grant(most int) (limit int) {
	limit = l.elastic.update(time.Now(), l.queued(), most)
	for l.inFlight < limit && l.queued() {
		queue := &l.queues[l.turn]
		l.turn = 1 - l.turn
		if queue.Len() > 0 {
			req := queue.Remove(queue.Front()).(*admissionRequest)
			req.element = nil
			l.inFlight++
			close(req.granted)
		}
	}
	return limit
}

// stalled reports whether no request has got a reply for as long as a request may take.
func (l *limiter) stalled(timeout time.Duration) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return time.Since(l.replied) >= timeout
}
