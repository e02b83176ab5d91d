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

// Record records a reply. A success or a holder ends a mistake.
func (r *Request) Record(ctx context.Context, result Result) {
	switch result.Class {
	case Held:
		r.settings.History.reach(r.provider)
		r.MarkReached()
		r.LogRecovery()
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

// Waiting is Record for a reply after which the request goes on waiting, and reports the reason. Finish must follow.
func (r *Request) Waiting(ctx context.Context, reason Result) {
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
func (r *Request) Finish(result Result) {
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
func (r *Request) endOutage() {
	if !r.OnlyReads || r.outage != r.settings.Outage {
		r.outage.End()
	}
}
