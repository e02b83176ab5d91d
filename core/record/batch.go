package record

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
)

// changeQueues has the changes that this process wants to make, in one queue for each record. Each
// queue has one writer, which stores all queued changes by one swap. So a hundred changes take as
// long as one, and a renewal never waits behind acquires, however slow the store is.
type changeQueues struct {
	p          *backend
	stuckAfter time.Duration // the least value of stuckLimit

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

// A batchWriter stores the changes of one queue. Only one goroutine uses a batchWriter.
type batchWriter struct {
	contention

	p         *backend
	queue     *changeQueue
	batch     []*change     // the changes of the next swap, by priority
	state     *state        // the result of the batch
	late      []lateLease   // of the record to which the batch was applied
	latePause time.Duration // that these leases ask for

	strictPause  bool          // latePause applies also to acquires that are in a hurry
	entriesPause time.Duration // see pauseForEntries

	usedVersion    uint64        // the last version that this writer has swapped or found insufficient
	refusedVersion uint64        // of the last swap that was not done
	triedFree      bool          // the writer has used FreeSwapper.SwapFree
	staleReads     int           // reads that returned an older version than was seen before
	postponedBy    time.Duration // the pause for which the last attempt has postponed its swap, or 0

	// Guarded by changeQueues.mu.
	began     time.Time     // of the current request; during a pause, of the next one
	replied   bool          // the store has replied to an attempt of this writer
	returned  chan struct{} // closed when the renewal of many records that has borrowed this writer ends; or nil
	throttled bool          // the writer waits for a slot of the limiter, and not for a reply
}

// stuckLimit returns how long a request may take before another one is sent beside it. A store that replies slowly gets
// longer, because two writers of one record would only defeat each other's swaps.
func (qs *changeQueues) stuckLimit() time.Duration {
	expected := min(2*time.Duration(qs.p.requests.replyTime.Load()), qs.p.requests.latency.RequestTimeout(qs.p.opts.Lease/2))
	return max(qs.stuckAfter, expected)
}

// execute queues a change and waits for its result. pending, unless it is nil, has the pending swaps
// of the caller's attempt, and is updated.
//
// On success c.appliedAt is the local time of the clock bounds that apply got last. If the store's
// clock turns out to have been ahead of these bounds, appliedAt is earlier by as much, because the
// leases that apply has started expire earlier too.
func (qs *changeQueues) execute(ctx context.Context, c *change, pending *pendingSwap) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if pending == nil {
		pending = new(pendingSwap)
	}
	c.pending, c.done = *pending, make(chan struct{})
	if deadline, ok := ctx.Deadline(); ok && c.hurryAt.IsZero() {
		c.hurryAt = time.Now().Add(time.Until(deadline) / 3)
	}
	if err := qs.add(ctx, c); err != nil {
		return err
	}
	stuck := time.NewTicker(qs.stuckAfter)
	defer stuck.Stop()
	for {
		select {
		case <-c.done:
		case <-stuck.C:
			qs.replaceStuckWriter(ctx, c)
			if c.slow != nil {
				c.slow()
			}
			continue
		case <-ctx.Done():
			if qs.cancel(c, pending) {
				return ctx.Err()
			}
		}
		*pending = c.pending
		return c.err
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
	q := qs.byKey[c.key]
	if q == nil {
		w, err := qs.create(c.key)
		if err != nil {
			return err
		}
		q = w.queue
		defer w.start(ctx)
	}
	q.waiting = append(q.waiting, c)
	if c.priority != priorityAcquire || time.Until(q.writer.began) > c.longestPause() {
		driver.Signal(q.urgent)
	}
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

// borrow returns a writer whose batch is c, unless the queue already has a writer. The caller runs
// the attempts itself, and then calls returnAll. If another caller has borrowed the queue, borrow
// returns a channel that is closed when that caller is done, or replaces its writer if that is older than maxAge.
func (qs *changeQueues) borrow(c *change, maxAge time.Duration) (w *batchWriter, returned <-chan struct{}) {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	var err error
	switch q := qs.byKey[c.key]; {
	case q == nil:
		w, err = qs.create(c.key)
	case q.writer.returned != nil && time.Since(q.writer.began) >= maxAge:
		w, err = qs.newWriter(q)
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

// returnAll ends the use of borrowed queues. A writer keeps running if changes have arrived meanwhile.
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
		if w.hasWork() {
			w.start(ctx)
		} else {
			qs.p.requests.end()
		}
	}
}

// noteReply records that the writer's connection works. If the writer was replaced although it was only slow, it
// takes its queue back from a successor that may still be logging in. The caller holds changeQueues.mu.
func (w *batchWriter) noteReply() {
	w.replied = true
	if q := w.queue; !q.writer.replied && w.p.queues.byKey[q.key] == q {
		q.writer = w
	}
}

// replaceStuckWriter starts another writer for a change that is still queued because the request of
// the current writer does not return: its connection may be dead. The changes of that request keep
// waiting.
func (qs *changeQueues) replaceStuckWriter(ctx context.Context, c *change) {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	q := qs.byKey[c.key]
	if q == nil || c.inBatch || q.writer.throttled && c.priority != priorityRenewal {
		return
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
	c.cancelled, *pending = true, c.pending
	if q := qs.byKey[c.key]; q != nil && time.Until(q.writer.began) > 0 {
		driver.Signal(q.urgent) // Later changes must not inherit the pause of this one.
	}
	if c.inFlight {
		*pending = pending.add(c.sentVersion, nil)
	}
	return true
}

// start runs the writer in the background, with the values of ctx.
func (w *batchWriter) start(ctx context.Context) {
	w.p.requests.background(func() { w.run(context.WithoutCancel(ctx)) })
}

// run stores the changes of the queue until none is left.
func (w *batchWriter) run(ctx context.Context) {
	defer w.p.requests.end()
	for w.collect() {
		w.postponedBy = 0
		at, finished, err := w.attemptWhenAdmitted(ctx)
		switch {
		case errors.Is(err, errNoWork):
			return
		case errors.Is(err, errRequeue):
			continue
		case finished && err == nil:
			w.contention = contention{}
			w.staleReads = 0
			w.p.waiters.wakeHolders(w.state)
		}
		if !w.deliver(at, finished, err) {
			return
		}
		if pause := w.backoff(finished, err); pause > 0 {
			w.sleep(pause)
		}
	}
}

// sleep pauses the writer, but not for longer than the changes can wait that are queued or arrive meanwhile.
func (w *batchWriter) sleep(pause time.Duration) {
	var urgent <-chan struct{}
	w.p.queues.mu.Lock()
	if w.queue.writer == w {
		urgent = w.queue.urgent
		for _, c := range w.queue.waiting {
			pause = min(pause, c.longestPause())
		}
	}
	w.began = time.Now().Add(pause)
	w.p.queues.mu.Unlock()
	select {
	case <-time.After(pause):
	case <-urgent:
	case <-w.p.requests.ctx.Done():
	}
}

// attemptWhenAdmitted makes an attempt as soon as the limiter admits it. A batch with a renewal is
// admitted at once.
func (w *batchWriter) attemptWhenAdmitted(ctx context.Context) (at time.Time, finished bool, err error) {
	if w.batch[0].priority == priorityRenewal {
		return w.attempt(asRenewal(ctx, w.usefulUntil()))
	}
	if req := w.p.limiter.acquire(w.batch[0].priority); req != nil {
		if err := w.awaitSlot(req); err != nil {
			w.p.limiter.cancel(req)
			return at, false, err
		}
	}
	at, finished, err = w.attempt(ctx)
	w.p.limiter.release(err == nil)
	return at, finished, err
}

// sharedTimeout limits a request for renewals and other changes. No second attempt gets those past a dead connection.
const sharedTimeout = 3 * usualTimeout

// usefulUntil returns until when to wait for the reply to a batch with renewals.
func (w *batchWriter) usefulUntil() (latest time.Time) {
	for _, c := range w.batch { // The renewals come first.
		if c.renewal == nil {
			return time.Now().Add(min(time.Until(latest), sharedTimeout))
		}
		if c.renewal.usefulUntil.After(latest) {
			latest = c.renewal.usefulUntil
		}
	}
	return latest
}

var (
	errStalled = errclass.New(core.Unreachable, errors.New("no reply in time to the earlier requests of this process"), "")

	// These two errors end the wait for a limiter slot, and never reach a caller.
	errNoWork  = errors.New("the writer has nothing left to do")
	errRequeue = errors.New("the priority of the batch has changed")
)

// awaitSlot waits for a slot of the limiter, and keeps the batch up to date meanwhile. It waits for as
// long as the store replies to other requests; otherwise the wait counts as a request that timed out.
func (w *batchWriter) awaitSlot(req *slotRequest) error {
	queuedWith, urgent := w.batch[0].priority, w.setThrottled(true)
	defer w.setThrottled(false)
	timeout := time.Tick(usualTimeout)
	stuck := time.Tick(w.p.queues.stuckAfter / 2)
	for granted := false; !granted; {
		select {
		case <-req.granted:
			granted = true
		case <-urgent:
		case <-w.p.requests.ctx.Done():
			return core.ErrClosed
		case <-stuck:
			w.p.limiter.passStuck(w.p.queues.stuckAfter / 2)
		case <-timeout:
			if w.p.limiter.stalled(w.p.requests.timeout()) {
				return cmp.Or(w.p.exhausted(), errStalled)
			}
		}
		if !w.collect() {
			return errNoWork
		}
		if now := w.batch[0].priority; now == priorityRenewal || now < queuedWith && !granted {
			return errRequeue
		}
	}
	return nil
}

// setThrottled notes whether the writer waits for a slot. It returns the queue's urgent channel, or nil
// if the writer has been replaced.
func (w *batchWriter) setThrottled(throttled bool) <-chan struct{} {
	w.p.queues.mu.Lock()
	defer w.p.queues.mu.Unlock()
	if w.throttled = throttled; w.queue.writer != w {
		return nil
	}
	return w.queue.urgent
}

// collect moves the queued changes to the batch, unless the writer has been replaced, and returns hasWork.
func (w *batchWriter) collect() bool {
	w.p.queues.mu.Lock()
	defer w.p.queues.mu.Unlock()
	if w.queue.writer == w {
		w.batch = append(w.batch, w.queue.waiting...)
		w.queue.waiting = nil
		select {
		case <-w.queue.urgent:
		default:
		}
	}
	return w.hasWork()
}

// hasWork prepares the batch for the next attempt, and reports whether the writer has anything left
// to do. If not, the writer must stop, and its queue is removed. The caller holds changeQueues.mu.
func (w *batchWriter) hasWork() bool {
	w.dropUnneeded()
	for _, c := range w.batch {
		c.inBatch = true
	}
	slices.SortStableFunc(w.batch, func(a, b *change) int { return cmp.Compare(a.priority, b.priority) })
	w.began = time.Now()
	if w.queue.writer != w {
		return len(w.batch) > 0
	}
	if len(w.batch)+len(w.queue.waiting) == 0 {
		delete(w.p.queues.byKey, w.queue.key)
		return false
	}
	return true
}

// dropUnneeded removes the changes whose callers have given up, and finishes the renewals whose work an earlier
// attempt has done meanwhile. The caller holds changeQueues.mu.
func (w *batchWriter) dropUnneeded() (dropped bool) {
	n := len(w.batch)
	w.batch = slices.DeleteFunc(w.batch, func(c *change) bool {
		if !c.cancelled && c.renewal != nil && c.renewal.isSuperseded() {
			close(c.done)
			return true
		}
		return c.cancelled
	})
	return len(w.batch) < n
}

// beginSwap marks the batch as in flight. If a caller has given up since the batch was applied,
// beginSwap instead drops that change and returns false.
func (w *batchWriter) beginSwap(version uint64) bool {
	w.p.queues.mu.Lock()
	defer w.p.queues.mu.Unlock()
	if w.dropUnneeded() {
		return false
	}
	w.began = time.Now()
	for _, c := range w.batch {
		c.inFlight, c.sentVersion = true, version
	}
	return true
}

// endSwap records the outcome of the swap in the changes of the batch.
func (w *batchWriter) endSwap(done bool, err error) {
	w.p.queues.mu.Lock()
	defer w.p.queues.mu.Unlock()
	for _, c := range w.batch {
		c.inFlight = done && err == nil // A caller that gives up before deliver must still undo what was stored.
		if err != nil {
			c.lostReply = true
			c.pending = c.pending.add(c.sentVersion, err)
		} else if done {
			c.pending = pendingSwap{} // No earlier swap can succeed any more.
		}
	}
}

// deliver completes the changes that are finished or have failed for good, and returns hasWork.
func (w *batchWriter) deliver(at time.Time, finished bool, err error) bool {
	w.p.queues.mu.Lock()
	defer w.p.queues.mu.Unlock()
	if err == nil && len(w.batch) > 0 {
		w.noteReply()
	}
	if !finished && err == nil && w.postponedBy == 0 {
		w.conflicts++
	}
	pausedForEntries := w.postponedBy > 0 && w.entriesPause > 0
	refused := err == nil && w.refusals.last && w.p.metering.interval > 0
	w.batch = slices.DeleteFunc(w.batch, func(c *change) bool {
		if w.postponedBy > 0 && w.latePause > 0 && !c.cancelled {
			c.postponed = w.state
			c.postponedAt = time.Now()
		}
		if !c.cancelled {
			c.rateLimited = pausedForEntries || refused
			if pausedForEntries && c.isOverdueTry() {
				c.err = errNoSpareWrite
				close(c.done)
				return true
			}
		}
		if waiter := c.slow != nil; err != nil && (waiter || !errors.Is(err, ErrLoggingIn)) { // A waiter reports it, and goes on.
			c.failures++
		}
		if !finished && (err == nil || c.retriesAfter(err)) {
			return false
		}
		if !c.cancelled {
			c.state, c.appliedAt, c.err = w.state, at, err
			if c.renewal != nil && err == nil {
				c.renewal.markStored()
			}
			close(c.done)
		}
		return true
	})
	return w.hasWork()
}

// backoff returns how long to wait before the next attempt, after a conflict or an error.
func (w *batchWriter) backoff(finished bool, err error) time.Duration {
	switch {
	case finished || len(w.batch) == 0:
		return 0
	case err != nil:
		least := slices.MinFunc(w.batch, func(a, b *change) int { return cmp.Compare(a.failures, b.failures) })
		return 10 * time.Millisecond << min(least.failures, 6)
	case w.postponedBy > 0:
		return w.postponedBy
	case w.refusals.last:
		return w.afterRefusal()
	}
	return w.afterConflict()
}
