package driver

import (
	"context"
	"errors"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/internal/queue"
	"github.com/distlock/distlock-go/core/internal/wait"
)

// waitReasons collects why an attempt waits: for a holder, or for the backend. Each step of the attempt tells it
// what it has learned, and it passes that on to the wait.Request, the observer, the gauges and the attempts behind in the
// local queue. If the attempt fails, the last reason becomes a part of its error.
type waitReasons struct {
	hold      *hold        // of the attempt
	request   wait.Request // decides whether an error ends the attempt, and reports the others
	backend   error        // the last reason that the backend has given, or nil
	queued    *queueWait   // nil unless the attempt has waited in the local queue
	announced bool         // the observer has got EventWaiting
	self      *selfWait    // nil unless the acquire has had to wait, and its context has holds
}

// A queueWait is what an attempt learned in the local queue from the attempts ahead of it.
type queueWait struct {
	reason error     // why they waited; nil if the backend replied to none of them
	since  time.Time // when the attempt entered the queue
	until  time.Time // when reason was last known to be true
}

// forEpoch reports why the attempt waits for the option Failover.
func (w *waitReasons) forEpoch(ctx context.Context, reason error) {
	w.request.Waiting(ctx, resultOf(reason))
	w.announce(ctx, reason)
}

// enterQueue records that the attempt waits behind others of its provider, which ask the backend and log for all.
func (w *waitReasons) enterQueue() {
	w.queued = &queueWait{since: time.Now()}
	w.hold.wait.setAsked(notAsking)
	w.request.Finish(resultOf(nil))
}

// wasQueued reports whether the attempt has waited in the local queue.
func (w *waitReasons) wasQueued() bool { return w.queued != nil }

// endsAtOnce reports whether the attempts ahead wait out a mistake that would end this attempt.
func (w *waitReasons) endsAtOnce(reason error) bool {
	return core.IsMistake(reason) && !w.request.Retry(context.Background(), wait.Acquire, wait.Result{Class: wait.Mistake})
}

// recordReasonAhead records why the attempts ahead in the local queue wait, which is nil if they have had no
// reply yet. A holder that they have found counts for this attempt too.
func (w *waitReasons) recordReasonAhead(ctx context.Context, reason error) {
	if reason != nil {
		w.request.Record(ctx, resultOf(queuedError(reason)))
	}
}

// admittedByQueue records what the attempt has waited for, when it gets its turn.
func (w *waitReasons) admittedByQueue(ctx context.Context, turn *queue.Turn) {
	until, reason := turn.Reason()
	w.recordReasonAhead(ctx, reason)
	if core.IsMistake(reason) { // It began while this attempt was queued, behind one that had reached the backend.
		w.request.MarkReached()
	}
	w.leaveQueue(ctx, reason, until)
}

// refusedByQueue returns the error of an attempt that has got no turn.
func (w *waitReasons) refusedByQueue(ctx context.Context, refusal *queue.RefusedError) error {
	if errors.Is(refusal, queue.ErrBusy) { // The attempt may not wait, so it has had no place to give up.
		w.queued = nil
		w.recordReasonAhead(ctx, refusal.Reason)
		return queuedError(refusal.Reason)
	}
	w.leaveQueue(ctx, refusal.Reason, refusal.Until)
	return w.hold.mode.engine.acquireError(ctx, refusal.Err, w.current())
}

func (w *waitReasons) leaveQueue(ctx context.Context, reason error, until time.Time) {
	w.queued.reason = reason
	w.queued.until = until
	if errors.Is(reason, core.ErrUnavailable) {
		reportWait(ctx, reason)
	}
}

// atBackend records why the attempt waits at the backend, and passes the reason on to everybody who shows it.
// A [Queuer] calls it as busy, where nil means that the object is held elsewhere.
func (w *waitReasons) atBackend(ctx context.Context, reason error) {
	if reason == nil {
		reason = core.ErrNotAcquired
	}
	if errors.Is(reason, core.ErrUnavailable) {
		if expired(ctx) {
			return // The caller's own deadline interrupted the request, which says nothing about the backend.
		}
		reason = blameStarvation(reason)
	}
	if w.hold.turn != nil {
		w.hold.turn.Waiting(reason) // for the attempts behind this one in the local queue
	}
	w.backend = reason                       // for the error, if the attempt gives up
	w.request.Waiting(ctx, resultOf(reason)) // for the log of outages
	w.updateStall(ctx, reason)
	w.announce(ctx, reason)
}

// retryableFailure returns err, without the mark of [MayPass], if the attempt asks again after it. Otherwise it returns nil.
func (w *waitReasons) retryableFailure(ctx context.Context, call wait.Call, err error) error {
	if err != nil && w.request.Retry(ctx, call, resultOf(err)) && w.hold.mode.engine.Usable(ctx) == nil {
		_, cause := unwrapTransient(err)
		return cause
	}
	return nil
}

// recordResult records the backend's last reply, and returns the error of the attempt, or nil.
func (w *waitReasons) recordResult(ctx context.Context, err error, try bool) error {
	if err != nil {
		err = w.finalError(ctx, err, try)
		w.updateStall(ctx, err)
	}
	w.request.Record(ctx, resultOf(err))
	return err
}

// finalError combines the error of the last request with the reason for which the attempt had to wait.
func (w *waitReasons) finalError(ctx context.Context, err error, try bool) error {
	e := w.hold.mode.engine
	transient, cause := unwrapTransient(err)
	reason := w.current()
	if try && transient {
		return e.callError(ctx, cause) // A try reports its own outage, whatever the attempts ahead have found.
	}

	// A first request that the end of ctx has interrupted may look like an outage, as an aborted dial does. A
	// holder that is known from the local queue is then the better explanation.
	firstRequestInterrupted := w.backend == nil && ctx.Err() != nil
	if firstRequestInterrupted && errors.Is(reason, core.ErrNotAcquired) && errors.Is(cause, core.ErrUnavailable) {
		cause = ctx.Err()
	}
	return e.acquireError(ctx, cause, reason)
}

// current returns why the attempt has had to wait, or nil.
//
// In a burst each waiter gets its turn when the waiter ahead times out, just before its own
// deadline, so the backend's replies to the waiters ahead count for it too. A holder is the
// reason only while the time without a reply is shorter than the time that the attempt waited
// for the holder. After that, most of the wait was for the backend.
func (w *waitReasons) current() error {
	q := w.queued
	switch {
	case w.backend != nil || q == nil || q.reason == nil:
		return w.backend
	case errors.Is(q.reason, core.ErrUnavailable):
		return q.reason
	case q.until.IsZero() || stillHeld(q.since, q.until):
		return core.ErrNotAcquired
	}
	return nil
}

// updateStall passes a holder or an error to the gauge of core.Activity.Stalled. The first error after
// a holder begins a new wait for the backend.
func (w *waitReasons) updateStall(ctx context.Context, reply error) {
	h := w.hold
	e := h.mode.engine
	h.wait.asked.CompareAndSwap(notAsking, int64(e.elapsed()))
	sent, _ := h.unansweredSince()
	if errors.Is(reply, core.ErrNotAcquired) {
		h.wait.setAsked(notAsking)
	}
	e.recordReply(ctx, sent, reply)
}

// announce shows why the attempt waits: to the caller's callback, in core.Activity, and the first time also to
// the observer, as EventWaiting.
func (w *waitReasons) announce(ctx context.Context, reason error) {
	reportWait(ctx, reason)
	m := w.hold.mode
	standby := wait.Of(ctx).Standby
	m.engine.mu.Lock()
	w.hold.wait.cause = reason
	w.hold.wait.standby = standby
	m.engine.mu.Unlock()

	// The holder may be the caller itself, which would be a deadlock and gets a warning of its own.
	if w.self == nil && errors.Is(reason, core.ErrNotAcquired) {
		w.self = m.watchSelfWait(ctx)
	}

	if w.announced {
		return
	}
	w.announced = true
	ev := m.event(core.EventWaiting)
	ev.Err = reason
	m.observe(ctx, ev)
}

// endSelfWait ends the watch of the attempt, if it has one, and returns the attempt's error.
func (w *waitReasons) endSelfWait(err error) error {
	err = w.self.finish(err)
	w.self = nil // The hold must not keep the context, and with it other handles, alive.
	return err
}

// stillHeld reports whether a holder that was seen from since to until is the reason for
// a wait that ends now.
func stillHeld(since, until time.Time) bool {
	silence := time.Since(until)
	return silence == 0 || silence < until.Sub(since)
}

// expired reports whether ctx has ended or reached its deadline. A socket with the same
// deadline may time out a moment before ctx does.
func expired(ctx context.Context) bool {
	deadline, ok := ctx.Deadline()
	if ctx.Err() != nil {
		return true
	}
	return ok && !time.Now().Before(deadline)
}

// queuedError returns the error of an attempt that is behind others in the local queue. reason
// is why those others wait. If they wait for an unreachable backend, the error says so;
// otherwise it says that the object is held elsewhere. The error does not name the holder, who
// may have changed since.
func queuedError(reason error) error {
	if errors.Is(reason, core.ErrUnavailable) {
		return reason
	}
	return core.ErrNotAcquired
}
