package driver

import (
	"context"
	"errors"
	"time"

	"github.com/distlock/distlock-go/core"
)

// Retry is the wait loop. It calls try until try succeeds, ctx ends, or try fails with an
// error that neither matches core.ErrNotAcquired nor is marked by [MayPass]. Between two calls
// Retry sleeps until w signals a change, but no longer than Config.Backstop, so that a missed
// event delays the wake-up and never loses it. If w is nil, Retry polls. After a transient
// error it retries within a second.
//
// Retry is exported for a [Queuer] that waits in stages, such as first for a turnstile and
// then for the object behind it. busy, which may be nil, is called with the first error that
// makes Retry wait, and again whenever the reason changes; see [SameReason].
// If ctx ends, Retry returns the last such error, without the mark of MayPass.
func (e *Engine) Retry(ctx context.Context, w Waker, busy func(error), try func(context.Context) (Claim, error)) (Claim, error) {
	var wake <-chan struct{}
	if w != nil {
		// Listening begins before the first attempt, so that a change between a
		// failed attempt and the sleep is not missed.
		events, stop, err := w.Wake()
		if err == nil {
			wake = events
			defer stop()
		}
	}
	sleeper, sleeps := w.(Sleeper)
	backstop, outage := Backoff{Min: e.cfg.Backstop.Min, Max: e.cfg.Backstop.Max}, e.outageBackoff()
	var reported error      // the last reason that busy got
	var held error          // the error of the last attempt, if it found a holder
	var heldSince time.Time // since when the attempts have found a holder
	for {
		sent := time.Now()
		c, err := try(ctx)
		transient, err := unwrapTransient(err)
		if err == nil || !transient && !errors.Is(err, core.ErrNotAcquired) {
			return c, err
		}
		switch {
		case !transient && held == nil:
			held, heldSince = err, sent
		case !transient:
			held = err
		case held != nil && expired(ctx) && stillHeld(heldSince, sent):
			transient, err = false, held // The deadline interrupted this attempt.
		default:
			held = nil
		}
		if busy != nil && !SameReason(reported, err) {
			reported = err
			busy(err)
		}
		backoff := &backstop
		if transient {
			backoff = &outage
		} else {
			outage.Reset()
		}
		if sleeps && wake != nil {
			if sleeper.Sleep(ctx, backoff.Next()) {
				backoff.Reset()
			}
			if ctx.Err() != nil {
				return nil, err
			}
			continue
		}
		select {
		case <-wake:
			backoff.Reset()
		case <-time.After(backoff.Next()):
		case <-ctx.Done():
			return nil, err
		}
	}
}

// retryTransient calls try until it succeeds, or fails with an error that [MayPass] does not
// mark, or until ctx ends. It returns the last error, without the mark.
func (m *lockMode) retryTransient(ctx context.Context, try func() error) error {
	e := m.engine
	var log waitLog
	backoff := e.outageBackoff()
	for {
		sent := e.elapsed()
		transient, err := unwrapTransient(try())
		e.noteResult(ctx, sent, err)
		if transient {
			log.waiting(ctx, m, err)
		}
		if !transient || Sleep(ctx, backoff.Next()) != nil {
			log.finish(ctx, m, err)
			return err
		}
	}
}
