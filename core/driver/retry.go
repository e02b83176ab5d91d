package driver

import (
	"context"
	"time"
)

// This file has the state of the wait loop, Engine.Retry.

// A knownHolder remembers that the latest attempts of a wait have found the object held.
type knownHolder struct {
	err   error     // of the last attempt, or nil if that attempt found no holder
	since time.Time // when the first of these attempts was sent
}

func (k *knownHolder) record(err error, sent time.Time) {
	if k.err == nil {
		k.since = sent
	}
	k.err = err
}

func (k *knownHolder) forget() { k.err = nil }

// explainsTimeout reports whether ctx has ended, and more of the wait was for the holder than for the reply to
// the last attempt, which was sent at the given time.
func (k *knownHolder) explainsTimeout(ctx context.Context, sent time.Time) bool {
	return k.err != nil && expired(ctx) && stillHeld(k.since, sent)
}

// retryPauses makes the pauses between the attempts of a wait.
type retryPauses struct {
	backstop Backoff         // while the object is held
	outage   Backoff         // after transient errors
	wake     <-chan struct{} // signals that the object has changed; nil if the wait polls
	sleeper  Sleeper         // a faster way to receive from wake, or nil
}

// sleep pauses after a failed attempt that was sent at the given time, and returns false if ctx has ended.
// transient says that the attempt has met an outage, and not a holder.
func (p *retryPauses) sleep(ctx context.Context, sent time.Time, transient bool) bool {
	backoff := &p.outage
	if !transient {
		p.outage.Reset()
		backoff = &p.backstop
	}
	pause := backoff.Next()
	if p.wake == nil || transient {
		// No event can be relied on to end the pause, so leave time for another attempt before the deadline.
		deadline, _ := ctx.Deadline()
		pause = LimitPause(pause, deadline, time.Since(sent))
	}
	woken, ctxEnded := p.awaitWake(ctx, pause)
	if woken {
		backoff.Reset()
	}
	return !ctxEnded
}

// awaitWake waits until the backend signals a change, the time limit has passed, or ctx ends.
func (p *retryPauses) awaitWake(ctx context.Context, limit time.Duration) (woken, ctxEnded bool) {
	if p.sleeper != nil && p.wake != nil {
		woken = p.sleeper.Sleep(ctx, limit)
		return woken, ctx.Err() != nil
	}
	select {
	case <-p.wake:
		return true, false
	case <-time.After(limit):
		return false, false
	case <-ctx.Done():
		return false, true
	}
}
