package wait

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock-go/core/internal/defaultlog"
)

// A Retrier decides whether a mistake ends one call, and reports the errors that the call waits out. A mistake
// is a refused login, a missing permission or a wrong setting; see core.IsMistake. Backends only classify errors.
// This is the whole rule:
//
//  1. A call that has never reached its backend fails at once, because its configuration is probably wrong.
//  2. A call that has reached its backend retries until its context ends, because certificates are renewed and
//     logins come back. It has reached the backend once it has found its lock held, or has had the lock.
//     MarkReached lists three rarer proofs.
//  3. An election or a job that is granted its lock, but has never been allowed to write the lock's value, retries
//     only firstStartRetries times. The grants prove that its login works and lacks a permission.
//  4. The observer gets one EventDegraded, and EventRecovered when the mistake has passed. Without an observer a
//     mistake is logged at once, and an outage after a minute.
//
// Whether a scheduler repeats a job's call that has ended is a separate decision, that of core.Restarter.
//
// The engine has a Retrier for each acquire, read and write. An election or a job has another for its whole
// call. They share a [History]. A Retrier is not safe for concurrent use.
type Retrier struct {
	subject  Subject
	settings Settings
	outage   *defaultlog.Outage // nil until the request has had to wait for the backend

	onlyReads     bool // see MarkRead
	reached       bool // this call itself has reached the backend
	degraded      bool // this call has sent EventDegraded, and no EventRecovered since
	hasRun        bool // the function of the election or job has been called
	refusedStarts int  // the mistakes after a grant, since that function was last called
}

// A Subject is the lock that a call waits for.
type Subject interface {
	// Provider identifies the lock's provider. It is nil if the lock may consist of several.
	Provider() any

	// Observe sends EventDegraded for the mistake, or EventRecovered if that is nil.
	Observe(ctx context.Context, mistake error)

	// Log returns the provider's default log, and the lock's name in that log.
	Log() (log *defaultlog.Log, name string)
}

// A Result is the error of a request, or nil, with its class.
type Result struct {
	Class Class
	Err   error
}

// A Class is what a result means for a wait.
type Class int

// The classes.
const (
	Success Class = iota
	Held          // the lock is held elsewhere
	Outage        // the backend is unreachable or not ready
	Refusal       // the backend has replied with another error, as for a full disk
	Mistake       // see core.IsMistake
	Other         // no rule depends on the error
)

// firstStartRetries is the limit of rule 3.
const firstStartRetries = 3

// shortWait is the time to its deadline below which an ordinary request logs nothing. The request will soon
// return the error, or succeed.
const shortWait = 5 * time.Minute

// NewRetrier returns the Retrier of a call with that context.
func NewRetrier(ctx context.Context, subject Subject) Retrier {
	return Retrier{subject: subject, settings: Of(ctx)}
}

// Reached reports whether the call, or the wait that it belongs to, has reached the backend.
func (r *Retrier) Reached() bool {
	return r.reached || r.settings.History.Reached(r.subject.Provider())
}

// MarkReached is for a request that has other proof than a holder: it has met the pause after a failover, its
// grant came too late, or it has queued behind a request that waits out a mistake.
func (r *Retrier) MarkReached() { r.reached = true }

// MarkRead is for a request that only reads. Its success does not end the outage of its election or job,
// because a backend may serve reads and refuse writes.
func (r *Retrier) MarkRead() { r.onlyReads = true }

// Retry reports whether a request is repeated after an error that the backend has not marked as transient, by
// rules 1 and 2. That may also be an outage: a server that is only a replica is probably a mistake at first.
func (r *Retrier) Retry(ctx context.Context, result Result) bool {
	mayPass := result.Class == Mistake || result.Class == Outage
	return mayPass && ctx.Err() == nil && r.Reached()
}

// Record records a reply. A success or a holder ends a mistake.
func (r *Retrier) Record(ctx context.Context, result Result) {
	switch result.Class {
	case Held:
		r.reached = true
		r.settings.History.reach(r.subject.Provider())
		r.settings.Outage.End()
	case Success:
	default:
		return
	}
	r.endOutage()
	if r.degraded {
		r.degraded = false
		r.subject.Observe(ctx, nil)
	}
}

// Waiting is Record for a reply after which the request goes on waiting, and reports that by rule 4. Finish must follow.
func (r *Retrier) Waiting(ctx context.Context, reason Result) {
	if r.Record(ctx, reason); reason.Class == Held {
		return
	}
	history := r.settings.History
	reportedByCaller := history != nil && history.degraded.Load()
	if reason.Class == Mistake && !r.degraded && !reportedByCaller {
		r.degraded = true
		r.subject.Observe(ctx, reason.Err)
	}
	if r.outage == nil {
		r.outage = r.settings.Outage
	}
	if r.outage == nil {
		if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) < shortWait {
			return
		}
		r.outage = new(defaultlog.Outage)
	}
	r.outage.Fail(r.failure(reason))
	r.outage.Watch()
}

// Finish records that the request no longer waits for the backend. An election or a job may repeat a request
// that has failed, so its outage goes on.
func (r *Retrier) Finish(result Result) {
	r.outage.Unwatch()
	switch result.Class {
	case Success:
		r.endOutage()
	case Outage, Refusal:
		r.LogFailure(result)
	default:
	}
}

// endOutage ends the outage for which this request has waited, if there is one.
func (r *Retrier) endOutage() {
	if !r.onlyReads || r.outage != r.settings.Outage {
		r.outage.End()
	}
}

func (r *Retrier) failure(result Result) defaultlog.Failure {
	log, name := r.subject.Log()
	return defaultlog.Failure{Log: log, Name: name, Err: result.Err, Mistake: result.Class == Mistake}
}

// NewStandbyRetrier returns the Retrier of an election or a job, for which the methods below are meant. It also
// returns ctx without its settings, for the program's function.
func NewStandbyRetrier(ctx context.Context, subject Subject) (*Retrier, context.Context) {
	r := NewRetrier(AsStandby(ctx), subject)
	r.settings.WaitFollows = false
	return &r, With(ctx, Settings{})
}

// Standby returns the context for the requests of the call's wait, whose Retriers then share its History.
func (r *Retrier) Standby(ctx context.Context) context.Context { return With(ctx, r.settings) }

// LogOnly returns the context for requests that share only the call's outage, and return each mistake.
func (r *Retrier) LogOnly(ctx context.Context) context.Context {
	return With(ctx, Settings{Outage: r.settings.Outage})
}

// RetryStart reports whether the call waits for its lock again, after a request between the grant and the
// function has failed; see rules 1 to 3.
func (r *Retrier) RetryStart(ctx context.Context, result Result) bool {
	mayPass := r.hasRun || r.refusedStarts < firstStartRetries
	if result.Class != Mistake || !mayPass || !r.Retry(ctx, result) {
		return false
	}
	r.refusedStarts++
	r.LogFailure(result)
	if !r.settings.History.degraded.Swap(true) {
		r.subject.Observe(ctx, result.Err)
	}
	return true
}

// Granted records that the call has had its lock, and so has reached all of its backends.
func (r *Retrier) Granted() { r.settings.History.ReachAll() }

// Running records that the function is about to be called.
func (r *Retrier) Running(ctx context.Context) {
	if r.settings.History.degraded.Swap(false) {
		r.subject.Observe(ctx, nil)
	}
	r.LogRecovery()
	r.Granted()
	r.refusedStarts = 0
	r.hasRun = true
}

// LogFailure adds an error, after which the call tries again, to its outage in the log.
func (r *Retrier) LogFailure(result Result) {
	if r.settings.Outage != nil {
		r.settings.Outage.Fail(r.failure(result))
	}
}

// LogRecovery ends that outage.
func (r *Retrier) LogRecovery() { r.settings.Outage.End() }

// A History records which providers a wait of several requests has reached. A wait for several locks may
// have reached one backend, and have a wrong password for the next. A History is safe for concurrent use,
// and a nil one has reached nothing.
type History struct {
	degraded atomic.Bool // the election or job has reported a mistake, so its requests do not

	mu        sync.Mutex
	providers []any // that have told the wait of a holder
	all       bool  // the wait has had all that it waits for
}

func (h *History) reach(provider any) {
	if h == nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if !slices.Contains(h.providers, provider) {
		h.providers = append(h.providers, provider)
	}
}

// ReachAll records that the wait has reached all of its providers.
func (h *History) ReachAll() {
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
