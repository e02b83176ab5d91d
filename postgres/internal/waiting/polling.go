package waiting

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/postgres/internal/holds"
	"github.com/distlock/distlock-go/postgres/internal/session"
)

// errSessionAvailable ends a pollingWait because there is a session to wait on again.
var errSessionAvailable = errors.New("there is a connection to wait on")

// A pollingWait waits without a session of its own. It sets the notify flag, and makes an attempt
// after each notification. Attempts that only follow the backstop timer are lazy, so those of all
// names share a round trip. It implements driver.Sleeper.
type pollingWait struct {
	*holds.Object
	canWait  func() bool     // reports whether the wait should return to the server's queue
	listener *holds.Listener // nil while the wait could not listen

	began     time.Time
	nextBrief time.Duration // after began, when a brief wait is due without a notification
	passed    int           // the brief waits after a notification that have failed
}

// Claim makes an attempt, which is urgent at first and after a notification. If the wait is not
// listening, because its session was lost or it has not begun, it listens before the attempt.
func (w *pollingWait) Claim(ctx context.Context) (c driver.Claim, err error) {
	if w.canWait() {
		// A lock that is granted to a wait keeps that wait's connection. So a free lock is taken here, on a shared one.
		if claim, err := w.Try(ctx, nil); err == nil {
			return claim, nil
		}
		if w.canWait() { // Another wait may have taken the session meanwhile.
			return nil, errSessionAvailable
		}
	}
	if w.listener == nil || !w.listener.Session.Alive() {
		w.unlisten()
		w.listener, err = w.Pool.Subscribe(ctx, w.Keys.Flag)
	}
	if session.Forbidden(err, w.Pool.Dialer.TokenSequence) {
		return nil, err
	}
	if err == nil || !worthWaiting(w.Pool, err) { // Perhaps only a flag could not be set.
		lazy := w.listener
		if lazy != nil && lazy.TakeNotified() {
			lazy = nil
		}
		if c, err = w.Try(ctx, lazy); errors.Is(err, core.ErrNotAcquired) {
			if claim := w.waitBriefly(ctx, lazy == nil); claim != nil {
				return claim, nil
			}
		}
	}
	if err != nil && ctx.Err() == nil && worthWaiting(w.Pool, err) {
		return nil, driver.MayPass(err)
	}
	return c, err
}

// oftenPassed is the number of failed brief waits at which the wait is logged.
const oftenPassed = 10

// waitBriefly joins the server's queue for a moment if the pool is at its bound, and another process has got the object
// after a release. Transactions and other programs send no notification, so it also does that at growing intervals.
func (w *pollingWait) waitBriefly(ctx context.Context, notified bool) driver.Claim {
	age := time.Since(w.began)
	if !notified && age < w.nextBrief {
		return nil
	}
	claim, waited := w.WaitBriefly(ctx)
	if claim != nil || !waited {
		return claim
	}
	w.nextBrief = 2 * age
	if !notified {
		return nil
	}
	if w.passed++; w.passed == oftenPassed {
		cause := fmt.Errorf("%w; raise %v", ErrNoSession, core.Option("MaxWaiters"))
		driver.LogError(ctx, w.Pool.Engine.NewLock(w.Name, w), "other processes keep passing a wait", cause)
	}
	return nil
}

func (w *pollingWait) unlisten() {
	if w.listener != nil {
		w.listener.Close()
		w.listener = nil
	}
}

// Wake implements driver.Waker. The attempts begin to listen, and Sleep does the rest.
func (w *pollingWait) Wake() (<-chan struct{}, func(), error) {
	return make(chan struct{}), w.unlisten, nil
}

// Sleep implements driver.Sleeper. A notification or the loss of the session ends it early.
func (w *pollingWait) Sleep(ctx context.Context, d time.Duration) bool {
	var released, lost <-chan struct{}
	if w.listener != nil {
		released, lost = w.listener.C, w.listener.Session.Done()
	}
	select {
	case <-released:
		return true
	case <-lost:
		return true
	case <-time.After(d):
	case <-ctx.Done():
	}
	return false
}

// worthWaiting reports whether an attempt has failed for a transient reason. A server that was
// never reached is no such reason.
func worthWaiting(p *holds.Pool, err error) bool {
	return errors.Is(err, core.ErrUnavailable) && !errors.Is(err, core.ErrNotAcquired) &&
		session.WorthRetrying(err) && p.Connected()
}

// A pollingReporter sends core.EventDegraded when a provider begins to poll, and
// core.EventRecovered once it has not polled for the quiet time. Waits take turns on the sessions,
// so the number that poll often touches zero.
type pollingReporter struct {
	observer core.Observer
	quiet    time.Duration

	mu       sync.Mutex
	polling  int
	degraded bool
	recovery *time.Timer // or nil
}

// begin records that a wait for o polls.
func (r *pollingReporter) begin(ctx context.Context, o *holds.Object) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.polling++
	r.stopTimer()
	if !r.degraded {
		r.degraded = true
		r.observer.Observe(ctx, core.Event{Type: core.EventDegraded, Kind: o.Kind, Name: o.Name, Shared: o.Take == session.OpRead, Err: ErrNoSession})
	}
}

// end undoes begin.
func (r *pollingReporter) end() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.polling--; r.polling > 0 {
		return
	}
	var timer *time.Timer
	timer = time.AfterFunc(r.quiet, func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.recovery == timer {
			r.degraded = false
			r.observer.Observe(context.Background(), core.Event{Type: core.EventRecovered})
		}
	})
	r.recovery = timer
}

// stopTimer cancels the next recovery. mu is held.
func (r *pollingReporter) stopTimer() {
	if r.recovery != nil {
		r.recovery.Stop()
		r.recovery = nil
	}
}

func (r *pollingReporter) close() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.stopTimer()
}
