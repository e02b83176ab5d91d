package record

import (
	"context"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core/driver"
)

// changeQueues has the changes that this process wants to make, in one queue for each record. Each
// queue has one writer, which stores all queued changes by one swap. So a hundred changes take as
// long as one, and a renewal never waits behind acquires, however slow the store is.
type changeQueues struct {
	p          *backend
	stuckAfter time.Duration // how long a request to a quick store may take before it counts as stuck

	mu    sync.Mutex
	byKey map[string]*changeQueue // the queues that have a writer
}

// A changeQueue has the changes of one record that are in no batch yet. It is guarded by changeQueues.mu.
type changeQueue struct {
	key     string
	waiting []*change
	writer  *batchWriter
	urgent  chan struct{} // has a value if a change has arrived for which the writer should not pause
}

// push appends a change. It ends a pause of the writer, unless the change is an acquire that can wait for that
// long. The caller holds changeQueues.mu.
func (q *changeQueue) push(c *change) {
	q.waiting = append(q.waiting, c)
	if c.priority != priorityAcquire || time.Until(q.writer.began) > c.longestPause() {
		driver.Signal(q.urgent)
	}
}

// takeAll empties the queue, and clears the signal for urgent changes. The caller holds changeQueues.mu.
func (q *changeQueue) takeAll() []*change {
	changes := q.waiting
	q.waiting = nil
	select {
	case <-q.urgent:
	default:
	}
	return changes
}

// stuckLimit returns how long a request may take before another one is sent beside it. A store that replies slowly gets
// longer, because two writers of one record would only defeat each other's swaps.
func (qs *changeQueues) stuckLimit() time.Duration {
	expected := min(2*qs.p.requests.replyTime.get(), qs.p.requests.latency.RequestTimeout(qs.p.opts.Lease/2))
	return max(qs.stuckAfter, expected)
}

// execute queues a change and waits for its result. If the caller keeps track of its swaps whose outcome is
// unknown, it passes them in pending, which execute updates. Otherwise pending is nil.
//
// On success, c.appliedAt is the local time from which the leases that the change has started may be counted:
// that of the clock bounds that c.apply got last. If the store's clock turns out to have been ahead of these
// bounds, appliedAt is earlier by as much, because the leases expire earlier too.
func (qs *changeQueues) execute(ctx context.Context, c *change, pending *pendingSwap) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if pending == nil {
		pending = new(pendingSwap)
	}
	c.pending = *pending
	c.done = make(chan struct{})
	if deadline, ok := ctx.Deadline(); ok && c.hurryAt.IsZero() {
		// The caller spends at most a third of its time on pauses for other processes.
		c.hurryAt = time.Now().Add(time.Until(deadline) / 3)
	}
	if err := qs.add(ctx, c); err != nil {
		return err
	}
	if done := qs.await(ctx, c); !done {
		if withdrawn := qs.cancel(c, pending); withdrawn {
			return ctx.Err()
		}
		// The result has arrived at the last moment.
	}
	*pending = c.pending
	return c.err
}

// await waits until a queued change is done, or reports false when ctx ends. Meanwhile it checks regularly that
// the change is not stuck behind a request that hangs.
func (qs *changeQueues) await(ctx context.Context, c *change) (done bool) {
	ticker := time.NewTicker(qs.stuckAfter)
	defer ticker.Stop()
	for {
		select {
		case <-c.done:
			return true
		case <-ctx.Done():
			return false
		case <-ticker.C:
			qs.replaceStuckWriter(ctx, c)
			if c.onSlow != nil {
				c.onSlow()
			}
		}
	}
}

// refresh reads a record into the cache, in the background. A swap from an outdated record costs two more
// round trips, during which a lock that is being released stands unused. The outcome affects only that cost.
func (qs *changeQueues) refresh(ctx context.Context, key string) {
	_ = qs.add(ctx, &change{key: key, priority: priorityAcquire, apply: readOnly, done: make(chan struct{})}) // It fails only after Close.
}

// add queues a change, and starts a writer if the queue has none.
func (qs *changeQueues) add(ctx context.Context, c *change) error {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	if q := qs.byKey[c.key]; q != nil {
		q.push(c)
		return nil
	}
	w, err := qs.create(c.key)
	if err != nil {
		return err
	}
	w.queue.push(c)
	w.start(ctx)
	return nil
}

// create adds a queue, and returns its writer, which does not run yet. The caller holds qs.mu.
func (qs *changeQueues) create(key string) (*batchWriter, error) {
	q := &changeQueue{key: key, urgent: make(chan struct{}, 1)}
	w, err := qs.newWriter(q)
	if err == nil {
		qs.byKey[key] = q
	}
	return w, err
}

// newWriter gives a queue a writer that does not run yet, in place of any other. The caller holds qs.mu.
func (qs *changeQueues) newWriter(q *changeQueue) (*batchWriter, error) {
	if err := qs.p.requests.begin(); err != nil {
		return nil, err
	}
	q.writer = &batchWriter{p: qs.p, queue: q, began: time.Now()}
	return q.writer, nil
}

// borrow lets a caller that renews many records in one request act as the writer of c's record. It returns a
// writer whose batch is c. The caller runs the attempts itself, and then calls returnAll.
//
// If the record has a writer already, or the provider is closed, w is nil. If that writer is borrowed too,
// returned is a channel that is closed when its borrower is done.
func (qs *changeQueues) borrow(c *change, stuckAfter time.Duration) (w *batchWriter, returned <-chan struct{}) {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	q := qs.byKey[c.key]
	var err error
	switch {
	case q == nil:
		w, err = qs.create(c.key)
	case q.writer.isBorrowed() && time.Since(q.writer.began) >= stuckAfter:
		w, err = qs.newWriter(q) // The request of the other borrower hangs, so take over.
	default:
		return nil, q.writer.returned
	}
	if err != nil {
		return nil, nil
	}
	w.batch = []*change{c}
	w.returned = make(chan struct{})
	return w, nil
}

// noteRequest records that borrowed writers begin another request, and so are not stuck.
func (qs *changeQueues) noteRequest(writers map[string]*batchWriter) {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	now := time.Now()
	for _, w := range writers {
		w.began = now
	}
}

// returnAll gives back the writers that a renewal has borrowed. If other changes have been queued for a record
// meanwhile, its writer goes on in the background.
func (qs *changeQueues) returnAll(ctx context.Context, writers map[string]*batchWriter) {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	for _, w := range writers {
		if stored := !w.batch[0].appliedAt.IsZero(); stored {
			w.noteReply()
		}
		close(w.returned)
		w.returned = nil
		w.batch = nil
		w.began = time.Now()
		if w.hasWork() {
			w.start(ctx)
		} else {
			w.retire()
			qs.p.requests.end() // Close need not wait for this writer.
		}
	}
}

// replaceStuckWriter starts another writer for a change that is still queued because the request of
// the current writer does not return: its connection may be dead. The changes of that request keep
// waiting.
func (qs *changeQueues) replaceStuckWriter(ctx context.Context, c *change) {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	q := qs.byKey[c.key]
	if q == nil || c.inBatch { // The change is not queued any more.
		return
	}
	if q.writer.throttled && c.priority != priorityRenewal {
		return // The writer only waits for admission by the limiter, as a new one would. Renewals need none.
	}
	if time.Since(q.writer.began) < qs.stuckLimit() {
		return
	}
	if w, err := qs.newWriter(q); err == nil {
		w.start(ctx)
	}
}

// cancel withdraws a change whose caller gives up, and updates the caller's pending swaps. It
// reports false, and does nothing, if the change is already done.
func (qs *changeQueues) cancel(c *change, pending *pendingSwap) bool {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	select {
	case <-c.done:
		return false
	default:
	}
	c.cancelled = true
	*pending = c.pending
	if q := qs.byKey[c.key]; q != nil && time.Until(q.writer.began) > 0 {
		driver.Signal(q.urgent) // The writer pauses. Later changes must not inherit a pause that was meant for this one.
	}
	if c.inFlight { // The swap may succeed, and the caller must then undo it.
		*pending = pending.add(c.sentVersion, nil)
	}
	return true
}
