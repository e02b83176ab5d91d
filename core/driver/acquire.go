package driver

import (
	"context"
	"errors"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/internal/queue"
	"github.com/distlock/distlock-go/core/internal/wait"
)

// An attempt is one acquire. It takes a turn in the local queue and then a claim, which both
// become part of a hold or are released. The attempt embeds the hold that it may become, and
// the turn that most attempts need, so that one allocation serves all three.
type attempt struct {
	hold
	waitErr      error       // why the attempt waits, as the backend reported, or nil
	waitReported bool        // the observer got EventWaiting
	mistakes     mistakeWait // whether a mistake ends the attempt
	log          waitLog     // of the whole acquire, which may make several attempts
	queued       *queueWait  // nil unless the attempt had to queue locally
	inlineTurn   queue.Turn  // the turn, if the local queue admitted it at once
}

// A queueWait is what an attempt learned in the local queue from the attempts ahead of it.
type queueWait struct {
	reason error     // why they waited; nil if the backend replied to none of them
	since  time.Time // when the attempt entered the queue
	until  time.Time // when reason was last known to be true
}

// record stores what the queue reported when the attempt left it.
func (q *queueWait) record(ctx context.Context, reason error, until time.Time) {
	q.reason, q.until = reason, until
	if errors.Is(reason, core.ErrUnavailable) {
		reportWait(ctx, reason)
	}
}

// waitReason returns why the attempt had to wait, or nil, for an attempt that ends before the
// backend has replied to it.
//
// In a burst each waiter gets its turn when the waiter ahead times out, just before its own
// deadline, so the backend's replies to the waiters ahead count for it too. A holder is the
// reason only while the time without a reply is shorter than the time that the attempt waited
// for the holder. After that, most of the wait was for the backend.
func (a *attempt) waitReason() error {
	q := a.queued
	switch {
	case a.waitErr != nil || q == nil || q.reason == nil:
		return a.waitErr
	case errors.Is(q.reason, core.ErrUnavailable):
		return q.reason
	case q.until.IsZero() || stillHeld(q.since, q.until):
		return core.ErrNotAcquired
	}
	return nil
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
	return ctx.Err() != nil || ok && !time.Now().Before(deadline)
}

// wrapError returns the error of an attempt that the backend ended with err. A first request
// that the end of ctx interrupted may look like an outage, as an aborted dial does. A holder
// that is known from the local queue is then the better reason.
func (a *attempt) wrapError(ctx context.Context, err error) error {
	known := a.waitReason()
	if a.waitErr == nil && ctx.Err() != nil && errors.Is(known, core.ErrNotAcquired) && errors.Is(err, core.ErrUnavailable) {
		err = ctx.Err()
	}
	return a.mode.engine.acquireError(ctx, err, known)
}

func (a *attempt) run(ctx context.Context, try bool) (*handle, error) {
	s := a.mode
	if s.invalid != nil {
		return nil, s.invalid
	}
	if ctx.Err() != nil {
		return nil, contextError(ctx)
	}
	if err := s.engine.beginAcquire(&a.hold); err != nil {
		return nil, err
	}
	defer s.engine.endAcquire(&a.hold)

	if err := a.enterEpoch(ctx, try); err != nil {
		return nil, err
	}
	if err := a.enterQueue(ctx, try); err != nil {
		return nil, err
	}
	if a.turn != nil {
		if x, ok := a.turn.Handoff().(*chainLink); ok { // see hold.releaseOrHandOver
			if x.claim != nil {
				a.link = x
				a.epoch = x.epoch
				return a.startHold(x.claim)
			}
			if err := s.engine.sleep(ctx, chainPause); err != nil {
				a.turn.Leave()
				return nil, s.engine.acquireError(ctx, err, core.ErrNotAcquired)
			}
		}
	}
	if a.queued != nil {
		if !a.updateEpoch() {
			a.gaveUp()
			a.turn.Leave()
			return nil, s.engine.acquireError(ctx, errUnconfirmed, nil)
		}
		a.asked.Store(int64(s.engine.elapsed()))
	}
	c, err := a.requestClaim(ctx, try)
	a.mistakes.noteReply(ctx, a.mode, err)
	if err != nil {
		a.noteReason(ctx, err)
		a.gaveUp()
		if a.turn != nil {
			a.turn.Leave()
		}
		return nil, err
	}
	if a.turn != nil {
		a.turn.Holding()
	}
	return a.startHold(c)
}

// startHold turns the attempt into the hold of a claim.
func (a *attempt) startHold(c Claim) (*handle, error) {
	a.claim = c
	x := &handle{&a.hold}
	a.handle = x
	if err := a.start(); err != nil {
		return nil, err
	}
	return x, nil
}

// enterQueue takes a turn in the local queue. There is no local queue if all waiters queue at
// the server.
func (a *attempt) enterQueue(ctx context.Context, try bool) error {
	s := a.mode
	e := s.engine
	if e.cfg.ServerQueue && e.cfg.LocalHandoff.Count == 0 {
		return nil
	}
	req := queue.Request{Shared: s.shared, Limit: s.limit, Try: try, Waiter: s.claimer}
	if e.queues.TryEnterAs(&a.inlineTurn, s.key(), req) {
		a.turn = &a.inlineTurn
		return nil
	}
	q := &queueWait{since: time.Now()}
	a.queued = q
	a.asked.Store(notAsking)
	a.log.finish(ctx, s, nil) // A wait for the epoch is over, and the first attempt in the queue logs for all.
	if !a.mistakes.hasReached(ctx, s) {
		req.EndedBy = core.IsMistake // The attempt ahead waits the mistake out, but this is a first contact.
	}
	turn, err := e.queues.Enter(ctx, s.key(), req, func(reason error) {
		a.noteQueueReason(ctx, reason)
		if !try {
			a.noteWaiting(ctx, queuedError(reason))
		}
	})
	if refusal, ok := errors.AsType[*queue.RefusedError](err); ok {
		if errors.Is(err, queue.ErrBusy) {
			a.noteQueueReason(ctx, refusal.Reason)
			return queuedError(refusal.Reason)
		}
		a.gaveUp()
		q.record(ctx, refusal.Reason, refusal.Until)
		return e.acquireError(ctx, refusal.Err, a.waitReason())
	}
	until, reason := turn.Reason()
	a.noteQueueReason(ctx, reason)
	if core.IsMistake(reason) { // It began while this attempt was queued, behind one that had reached the backend.
		a.mistakes.reached = true
	}
	q.record(ctx, reason, until)
	if err := e.Usable(ctx); err != nil && turn.Handoff() == nil {
		a.gaveUp()
		turn.Leave()
		return e.acquireError(ctx, err, a.waitReason())
	}
	a.turn = turn
	return nil
}

// noteQueueReason lets a holder that the attempts ahead have found count for this attempt too.
func (a *attempt) noteQueueReason(ctx context.Context, reason error) {
	if reason != nil {
		a.mistakes.noteReply(ctx, a.mode, queuedError(reason))
	}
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

// requestClaim asks the backend for a claim, and waits for it unless try is set. A wait ends
// with a claim, with its context, with Close, or with an error that it does not outlast.
func (a *attempt) requestClaim(ctx context.Context, try bool) (Claim, error) {
	e, claimer, queuer := a.mode.engine, a.mode.claimer, a.mode.queuer
	backoff := e.outageBackoff()
	slowBackoff := mistakeBackoff()
	var outage error // the last error that the wait outlasts
	if try || queuer == nil || e.cfg.NeverBlocks {
		// An attempt that does not block costs less than preparing a wait.
		first := ctx
		if !e.cfg.BoundsItself && !e.cfg.NeverBlocks {
			closable, stop := e.UntilClosed(ctx)
			defer stop()
			first = closable
		}
		c, err := claimer.Claim(first)
		if errors.Is(err, core.ErrNotAcquired) {
			e.Replied()
			a.mistakes.noteReply(ctx, a.mode, err)
		}
		transient, cause := unwrapTransient(err)
		if !try && !transient {
			transient = a.mistakes.outlasts(ctx, a.mode, err)
		}
		switch {
		case try && transient:
			return nil, e.acquireError(ctx, cause, nil)
		case transient && ctx.Err() == nil && e.ctx.Err() == nil:
			outage = cause
		case err == nil || try || !errors.Is(err, core.ErrNotAcquired):
			return c, a.wrapError(ctx, cause)
		}
	}
	busy := func(err error) {
		if err == nil {
			err = core.ErrNotAcquired
		}
		if errors.Is(err, core.ErrUnavailable) && expired(ctx) {
			return // The caller's deadline interrupted the request, which tells the other waiters nothing.
		}
		if a.turn != nil {
			a.turn.Waiting(err)
		}
		a.waitErr = err
		a.mistakes.noteMistake(ctx, a.mode, err)
		a.mistakes.noteReply(ctx, a.mode, err)
		a.noteReason(ctx, err)
		a.noteWaiting(ctx, err)
		a.log.waiting(ctx, a.mode, err)
	}
	waiting := ctx
	if !e.cfg.BoundsItself {
		w, stop := e.UntilClosed(ctx)
		defer stop()
		waiting = w
	}
	for {
		if outage != nil {
			busy(outage)
			delays := &backoff
			if core.IsMistake(outage) {
				delays = &slowBackoff
			}
			if e.sleep(ctx, delays.Next()) != nil {
				return nil, a.wrapError(ctx, outage)
			}
		}
		var c Claim
		var err error
		if queuer != nil {
			c, err = queuer.Wait(waiting, busy)
		} else {
			waker, _ := claimer.(Waker)
			c, err = e.Retry(waiting, waker, busy, claimer.Claim)
		}
		transient, cause := unwrapTransient(err)
		retry := transient || a.mistakes.outlasts(ctx, a.mode, err)
		if !retry || ctx.Err() != nil || e.ctx.Err() != nil {
			return c, a.wrapError(ctx, cause)
		}
		outage = cause
	}
}

// noteWaiting records why the attempt waits, and sends EventWaiting once.
func (a *attempt) noteWaiting(ctx context.Context, err error) {
	reportWait(ctx, err)
	isStandby := wait.Of(ctx).Standby
	a.mode.engine.mu.Lock()
	a.waitCause, a.standby = err, isStandby
	a.mode.engine.mu.Unlock()
	if a.waitReported {
		return
	}
	a.waitReported = true
	ev := a.mode.event(core.EventWaiting)
	ev.Err = err
	a.mode.observe(ctx, ev)
}
