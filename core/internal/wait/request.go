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

	// outage is nil until the request has had to wait for the backend. It is then the shared outage of the
	// request's election or job, Settings.Outage, or else one of its own.
	outage *defaultlog.Outage

	// OnlyReads keeps a success from ending the outage of the request's election or job, because a
	// backend may serve reads and refuse writes.
	OnlyReads bool

	sentDegraded bool // the request has sent EventDegraded, and no EventRecovered since
}

// NewRequest returns the Request of a call with that context. provider identifies the provider of the subject.
func NewRequest(ctx context.Context, provider any, subject Subject) Request {
	settings := Of(ctx)
	return Request{history: settings.History, provider: provider, reporter: reporter{subject, settings}}
}

// Record takes note of a reply. A success, or a lock that is held elsewhere, shows that the backend works.
func (r *Request) Record(ctx context.Context, result Result) {
	if result.Class == Held { // The configuration is right, so the wait may outlast later errors.
		r.MarkReached()
		r.settings.History.markReached(r.provider) // for the other requests of the same wait
	}
	if result.Class == Held || result.Class == Success {
		r.reportRecovery(ctx, result)
	}
}

// reportRecovery tells the default log and the observer that the backend works, if they were told otherwise.
func (r *Request) reportRecovery(ctx context.Context, result Result) {
	r.logRecovery(result)
	if r.sentDegraded {
		r.sentDegraded = false
		r.subject.ObserveRecovered(ctx)
	}
}

// logRecovery ends an outage in the default log. The class of result is Held or Success.
func (r *Request) logRecovery(result Result) {
	shared := r.settings.Outage
	switch {
	case shared == nil: // The request belongs to no election or job.
		r.outage.End()
	case result.Class == Held: // The election or job now waits for a holder, and not for the backend.
		shared.End()
	case r.outage == shared && !r.OnlyReads: // This request has failed in that outage, and now works.
		shared.End()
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
	sentByCaller := history != nil && history.sentDegraded.Load()
	if reason.Class == Mistake && !r.sentDegraded && !sentByCaller {
		r.sentDegraded = true
		r.subject.ObserveDegraded(ctx, reason.Err)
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
		r.logRecovery(result)
	case Outage, Refusal:
		r.LogFailure(result)
	}
}
