package record

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
)

// A batchWriter stores the changes of one queue. Only one goroutine uses a batchWriter.
type batchWriter struct {
	contention

	p     *backend
	queue *changeQueue
	batch []*change // the changes of the next swap, the most urgent first

	// What the last call of applyBatch has found.
	state        *state        // the result of the batch
	late         []lateLease   // the leases in the record whose holders are late with their renewals
	latePause    time.Duration // how long the writer should pause to let those renewals through
	strictPause  bool          // that pause applies also to acquires that have no time to spare
	entriesPause time.Duration // how long new acquires should leave a rate-limited record to its holders and waiters

	usedVersion    uint64        // the writer has tried this version, and takes only later ones from the cache
	refusedVersion uint64        // the version that the last refused swap expected
	triedFree      bool          // the writer has used FreeSwapper.SwapFree
	staleReads     int           // reads that returned an older version than was seen before
	postponedBy    time.Duration // the pause for which the last attempt has postponed its swap, or 0

	// Guarded by changeQueues.mu.
	began     time.Time     // when the current request began; during a pause, when the next one will
	replied   bool          // the store has replied to an attempt of this writer
	returned  chan struct{} // closed when the renewal of many records that has borrowed this writer ends; or nil
	throttled bool          // the writer waits for admission by the limiter, and not for a reply
}

// isBorrowed reports whether a renewal of many records drives the writer. The caller holds changeQueues.mu.
func (w *batchWriter) isBorrowed() bool { return w.returned != nil }

// ownsQueue reports whether the writer still takes changes from its queue. A writer that seemed stuck and was
// replaced only finishes its own batch. The caller holds changeQueues.mu.
func (w *batchWriter) ownsQueue() bool { return w.queue.writer == w }

// noteReply records that the writer's connection works. If the writer was replaced although it was only slow, it
// takes its queue back from a successor that may still be logging in. The caller holds changeQueues.mu.
func (w *batchWriter) noteReply() {
	w.replied = true
	if q := w.queue; !q.writer.replied && w.p.queues.byKey[q.key] == q {
		q.writer = w
	}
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
		result := w.attemptWhenAdmitted(ctx)
		if errors.Is(result.err, errNoWork) { // All callers gave up before the limiter admitted the writer.
			return
		}
		if errors.Is(result.err, errRequeue) { // A more urgent change has joined the batch.
			continue
		}
		if result.finished && result.err == nil {
			w.contention = contention{}
			w.staleReads = 0
			w.p.waiters.wakeHolders(w.state)
		}
		if more := w.deliver(result); !more {
			return
		}
		if pause := w.backoff(result); pause > 0 {
			w.sleep(pause)
		}
	}
}

// sleep pauses the writer, but not for longer than the changes can wait that are queued or arrive meanwhile.
func (w *batchWriter) sleep(pause time.Duration) {
	var urgent <-chan struct{}
	w.p.queues.mu.Lock()
	if w.ownsQueue() {
		urgent = w.queue.urgent
		for _, c := range w.queue.waiting {
			pause = min(pause, c.longestPause())
		}
	}
	w.began = time.Now().Add(pause) // A writer that pauses must not look stuck.
	w.p.queues.mu.Unlock()
	select {
	case <-time.After(pause):
	case <-urgent:
	case <-w.p.requests.ctx.Done():
	}
}

// attemptWhenAdmitted makes an attempt as soon as the limiter admits it. A batch with a renewal is
// admitted at once.
func (w *batchWriter) attemptWhenAdmitted(ctx context.Context) attemptResult {
	if w.priority() == priorityRenewal {
		return w.attempt(asRenewal(ctx, w.usefulUntil()))
	}
	if queued := w.p.limiter.acquire(w.priority()); queued != nil {
		if err := w.awaitAdmission(queued); err != nil {
			w.p.limiter.cancel(queued)
			return unfinished(err)
		}
	}
	result := w.attempt(ctx)
	replied := result.err == nil
	w.p.limiter.release(replied)
	return result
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

	// These two errors end the wait for admission by the limiter, and never reach a caller.
	errNoWork  = errors.New("the writer has nothing left to do")
	errRequeue = errors.New("the priority of the batch has changed")
)

// awaitAdmission waits for admission by the limiter, and keeps the batch up to date meanwhile. It waits for as long as
// the store replies to other requests; otherwise the wait counts as a request that timed out. It returns
// errNoWork if all callers give up, and errRequeue if the batch becomes too urgent for its place in the limiter.
func (w *batchWriter) awaitAdmission(req *admissionRequest) error {
	queuedWith := w.priority()
	urgentChange := w.beginThrottle()
	defer w.endThrottle()
	stuckAfter := w.p.queues.stuckAfter / 2
	checkTimeout := time.Tick(usualTimeout)
	checkStuck := time.Tick(stuckAfter)
	for granted := false; !granted; {
		select {
		case <-req.granted:
			granted = true
		case <-urgentChange: // It is collected below.
		case <-w.p.requests.ctx.Done():
			return core.ErrClosed
		case <-checkStuck:
			// If all requests in flight hang, as on locked records, an elastic pool admits one more.
			w.p.limiter.growIfStuck(stuckAfter)
		case <-checkTimeout:
			if w.p.limiter.stalled(w.p.requests.timeout()) {
				return w.stallError()
			}
		}
		if !w.collect() {
			return errNoWork
		}
		if w.priority() == priorityRenewal { // Renewals need no admission.
			return errRequeue
		}
		if !granted && w.priority().moreUrgentThan(queuedWith) { // Releases have a queue of their own.
			return errRequeue
		}
	}
	return nil
}

// stallError explains why none of the provider's requests gets a reply.
func (w *batchWriter) stallError() error {
	if err := w.p.exhausted(); err != nil {
		return err
	}
	return errStalled
}

// beginThrottle notes that the writer waits for admission. It returns the channel that announces urgent changes, or
// nil if the writer has been replaced.
func (w *batchWriter) beginThrottle() <-chan struct{} {
	w.p.queues.mu.Lock()
	defer w.p.queues.mu.Unlock()
	w.throttled = true
	if !w.ownsQueue() {
		return nil
	}
	return w.queue.urgent
}

// endThrottle notes that the wait for admission is over.
func (w *batchWriter) endThrottle() {
	w.p.queues.mu.Lock()
	defer w.p.queues.mu.Unlock()
	w.throttled = false
}

// collect makes the batch of the next attempt, from the unfinished changes and the queued ones. If there are
// none, it retires the writer and reports false.
func (w *batchWriter) collect() (more bool) {
	w.p.queues.mu.Lock()
	defer w.p.queues.mu.Unlock()
	if w.ownsQueue() {
		w.batch = append(w.batch, w.queue.takeAll()...)
	}
	w.prepareBatch()
	if !w.hasWork() {
		w.retire()
		return false
	}
	return true
}

// prepareBatch makes the batch ready for an attempt that begins now. The caller holds changeQueues.mu.
func (w *batchWriter) prepareBatch() {
	w.dropUnneeded()
	for _, c := range w.batch {
		c.inBatch = true
	}
	slices.SortStableFunc(w.batch, func(a, b *change) int { return cmp.Compare(a.priority, b.priority) })
	w.began = time.Now()
}

// hasWork reports whether the writer has changes left to store. The caller holds changeQueues.mu.
func (w *batchWriter) hasWork() bool {
	if len(w.batch) > 0 {
		return true
	}
	return w.ownsQueue() && len(w.queue.waiting) > 0
}

// retire removes the queue of a writer that has no work and is about to stop, so that the record's next change
// starts a new writer. The caller has held changeQueues.mu since it found no work.
func (w *batchWriter) retire() {
	if w.ownsQueue() {
		delete(w.p.queues.byKey, w.queue.key)
	}
}

// priority returns the priority of the most urgent change. The batch must not be empty.
func (w *batchWriter) priority() priority { return w.batch[0].priority }

// hasOnlyNewAcquires reports whether each change of the batch is an acquire that is not in the record yet.
func (w *batchWriter) hasOnlyNewAcquires() bool {
	return !slices.ContainsFunc(w.batch, func(c *change) bool { return !c.isNewAcquire })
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
		c.inFlight = true
		c.sentVersion = version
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

// deliver passes the result of an attempt to the callers whose changes are finished or have failed for good. The
// other changes stay in the batch. If no work is left, deliver retires the writer and reports false.
func (w *batchWriter) deliver(result attemptResult) (more bool) {
	w.p.queues.mu.Lock()
	defer w.p.queues.mu.Unlock()
	if result.err == nil && len(w.batch) > 0 {
		w.noteReply()
	}
	if lostSwap := !result.finished && result.err == nil && w.postponedBy == 0; lostSwap {
		w.conflicts++
	}
	w.batch = slices.DeleteFunc(w.batch, func(c *change) bool { return w.deliverTo(c, result) })
	w.prepareBatch()
	if !w.hasWork() {
		w.retire()
		return false
	}
	return true
}

// deliverTo passes the result of an attempt to one change. It reports false if the change needs another attempt.
// The caller holds changeQueues.mu.
func (w *batchWriter) deliverTo(c *change, result attemptResult) (ended bool) {
	if c.cancelled {
		return true
	}
	w.noteDelay(c, result)
	if w.pausedForWriteLimit() && c.isOverdueTry() {
		c.err = errNoSpareWrite
		close(c.done)
		return true
	}
	if !result.finished {
		if result.err == nil { // The swap was lost or postponed.
			return false
		}
		if retry := c.noteFailure(result.err); retry {
			return false
		}
	}
	c.complete(w.state, result)
	return true
}

// noteDelay records in a change what has held up the last attempt, so that a caller whose time runs out can
// say why. The caller holds changeQueues.mu.
func (w *batchWriter) noteDelay(c *change, result attemptResult) {
	if pausedForLateHolder := w.postponedBy > 0 && w.latePause > 0; pausedForLateHolder {
		c.postponed = w.state
		c.postponedAt = time.Now()
	}
	refusedByWriteLimit := result.err == nil && w.refusals.last && w.p.metering.interval > 0
	c.rateLimited = w.pausedForWriteLimit() || refusedByWriteLimit
}

// pausedForWriteLimit reports whether the last attempt has left the next write of a rate-limited record to others.
func (w *batchWriter) pausedForWriteLimit() bool { return w.postponedBy > 0 && w.entriesPause > 0 }

// backoff returns how long to wait before the next attempt, after one with that result.
func (w *batchWriter) backoff(result attemptResult) time.Duration {
	switch {
	case result.finished || len(w.batch) == 0:
		return 0
	case result.err != nil: // The backoff is exponential, and follows the change that has failed least often.
		least := slices.MinFunc(w.batch, func(a, b *change) int { return cmp.Compare(a.failures, b.failures) })
		return 10 * time.Millisecond << min(least.failures, 6)
	case w.postponedBy > 0: // The writer pauses for other processes.
		return w.postponedBy
	case w.refusals.last: // The store has throttled the swap.
		return w.afterRefusal()
	}
	return w.afterConflict()
}
