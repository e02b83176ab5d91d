package wait

import (
	"context"
	"time"

	"github.com/distlock/distlock-go/core/internal/defaultlog"
)

// shortWait is the time to its deadline below which an ordinary request logs nothing. The request will soon
// return the error, or succeed.
const shortWait = 5 * time.Minute

// A Request follows one acquire, read or write of the engine through its retries, and reports them.
type Request struct {
	Retrier
	reporter
	outage *defaultlog.Outage // nil until the request has had to wait for the backend

	// OnlyReads keeps a success from ending the outage of the request's election or job, because a
	// backend may serve reads and refuse writes.
	OnlyReads bool

	degraded bool // the request has sent EventDegraded, and no EventRecovered since
}

// NewRequest returns the Request of a call with that context. provider identifies the provider of the subject.
func NewRequest(ctx context.Context, provider any, subject Subject) Request {
	settings := Of(ctx)
	return Request{Retrier: Retrier{history: settings.History, provider: provider}, reporter: reporter{subject, settings}}
}

// Record takes note of a reply. A success, or a lock that is held elsewhere, shows that the backend works. That ends
// the outage in the log, and the observer gets EventRecovered if it has got EventDegraded.
func (r *Request) Record(ctx context.Context, result Result) {
	if result.Class != Success && result.Class != Held {
		return
	}
	if result.Class == Held { // The configuration is right, so the wait may outlast later errors.
		r.settings.History.reach(r.provider)
		r.MarkReached()
		r.LogRecovery()
	}
	r.endOutage()
	if r.degraded {
		r.degraded = false
		r.subject.Observe(ctx, nil)
	}
}

// Waiting takes note of a reply after which the request goes on waiting, and reports the reason if it is a failure.
// Finish must follow.
func (r *Request) Waiting(ctx context.Context, reason Result) {
	r.Record(ctx, reason)
	if reason.Class == Held {
		return
	}
	r.observeMistake(ctx, reason)
	r.logOutage(ctx, reason)
}

// observeMistake sends EventDegraded for a mistake, unless the request, or its election or job, has sent one already.
func (r *Request) observeMistake(ctx context.Context, reason Result) {
	history := r.settings.History
	reportedByCaller := history != nil && history.degraded.Load()
	if reason.Class == Mistake && !r.degraded && !reportedByCaller {
		r.degraded = true
		r.subject.Observe(ctx, reason.Err)
	}
}

// logOutage adds a failure to an outage in the default log: that of the request's election or job, or else its own.
func (r *Request) logOutage(ctx context.Context, reason Result) {
	if r.outage == nil {
		r.outage = r.settings.Outage
	}
	if r.outage == nil {
		if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) < shortWait {
			return // The caller will soon get the result.
		}
		r.outage = new(defaultlog.Outage)
	}
	r.outage.Fail(r.failure(reason))
	r.outage.Watch()
}

// Finish records that the request no longer waits for the backend. An election or a job may repeat a request
// that has failed, so its outage goes on.
func (r *Request) Finish(result Result) {
	r.outage.Unwatch()
	switch result.Class {
	case Success:
		r.endOutage()
	case Outage, Refusal:
		r.LogFailure(result)
	}
}

// endOutage ends the outage for which this request has waited, if there is one.
func (r *Request) endOutage() {
	if !r.OnlyReads || r.outage != r.settings.Outage {
		r.outage.End()
	}
}
