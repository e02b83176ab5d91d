package wait

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
)

// A Retrier applies the table of rule.go to one call. The zero value is that of a call that has not reached its
// backend. A Retrier is not safe for concurrent use.
//
// A [Request] and a [CallRetrier] each contain a Retrier, and report the errors that it retries. For a mistake, the
// observer gets one EventDegraded, and EventRecovered when the mistake has passed. Without an observer a mistake is
// logged at once, and any other retried error after a minute, except by an ordinary request whose deadline is less than
// five minutes away. Of an outage, an observer gets only EventWaiting.
type Retrier struct {
	history  *History // shared with the other requests of the same wait, or nil
	provider any      // of the call's lock; nil if the lock may consist of several
	retries  int      // under a policy that limits them
	reached  bool     // this call has reached its backend, whatever history says
	hasRun   bool     // the function of the election or job has been called
}

// Retry reports whether a call of that kind retries after the result. The caller then pauses, and gives up if ctx ends.
func (r *Retrier) Retry(ctx context.Context, call Call, result Result) bool {
	if call == Read && ctx.Value(NoReadRetriesKey{}) != nil {
		return false
	}
	switch call.policies().policyFor(result) {
	case always:
		return true
	case ifReached: // A call that has never reached its backend is probably misconfigured.
		return ctx.Err() == nil && r.hasReached()
	case ifReachedFewTimes:
		if ctx.Err() != nil || !r.hasReached() {
			return false
		}
		r.retries++
		// Unless the program's function has run once, the login may lack a permission for good.
		return r.hasRun || r.retries <= firstStartRetries
	case forAMinute: // The caller pauses for a second each time.
		r.retries++
		return r.retries <= finalWriteRetries
	default:
		return false
	}
}

// MarkReached records that this call has reached its backend. Other requests of the same wait do not learn of that.
func (r *Retrier) MarkReached() { r.reached = true }

func (r *Retrier) hasReached() bool { return r.reached || r.history.Reached(r.provider) }

// A History records which backends a call has reached. What the provider has done for other calls does not count.
//
// A call has reached its backend once it has found its lock held, or has led or run. So has an election that has
// lost its lock, a job that waits for a retry delay, and a scheduler's job that has got a reply at an earlier start.
// All requests of an election, a job or a wait for several locks share one History, through their [Settings].
//
// Three rarer proofs count only for the one acquire: it has met the pause after a failover, its grant came too late,
// or it has queued behind an acquire that waits out a mistake.
//
// A wait for several locks may have reached one backend, and have a wrong password for the next, so each provider
// counts separately. A History is safe for concurrent use, and a nil one has reached nothing.
type History struct {
	sentDegraded atomic.Bool // the election or job has sent EventDegraded, so its requests do not

	mu        sync.Mutex
	providers []any // that have told the wait of a holder
	all       bool  // the wait has reached all of its providers
}

// markReached records that the wait has reached the provider.
func (h *History) markReached(provider any) {
	if h == nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if !slices.Contains(h.providers, provider) {
		h.providers = append(h.providers, provider)
	}
}

// MarkAllReached records that the wait has reached all of its providers.
func (h *History) MarkAllReached() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.all = true
}

// Reached reports whether the wait has reached the provider, or any provider if that is nil.
func (h *History) Reached(provider any) bool {
	if h == nil {
		return false
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if provider == nil {
		return h.all || len(h.providers) > 0
	}
	return h.all || slices.Contains(h.providers, provider)
}
