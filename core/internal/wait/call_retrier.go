package wait

import "context"

// A CallRetrier decides which errors end the whole call of an election or a job, and reports the others. Such a
// call makes many requests, each with a [Request] of its own.
type CallRetrier struct {
	Retrier
	reporter
}

// NewCallRetrier returns the CallRetrier of a call with that context. It also returns ctx without its settings,
// for the program's function.
func NewCallRetrier(ctx context.Context, subject Subject) (*CallRetrier, context.Context) {
	settings := Of(AsStandby(ctx))
	settings.WaitFollows = false
	return &CallRetrier{Retrier{history: settings.History}, reporter{subject, settings}}, With(ctx, Settings{})
}

// Context returns the context for the requests of the call's wait, which then share its History.
func (c *CallRetrier) Context(ctx context.Context) context.Context { return With(ctx, c.settings) }

// LogOnly returns the context for requests that share only the call's outage, and return each mistake.
func (c *CallRetrier) LogOnly(ctx context.Context) context.Context {
	return With(ctx, Settings{Outage: c.settings.Outage})
}

// ReportMistake reports a mistake after which the call waits for its lock again.
func (c *CallRetrier) ReportMistake(ctx context.Context, result Result) {
	c.LogFailure(result)
	if !c.settings.History.sentDegraded.Swap(true) {
		c.subject.ObserveDegraded(ctx, result.Err)
	}
}

// LogRecovery ends the call's outage in the default log, if there is one.
func (c *CallRetrier) LogRecovery() { c.settings.Outage.End() }

// MarkAllReached records, for the call and its requests, that it has reached all of its backends. A grant of its lock
// proves that.
func (c *CallRetrier) MarkAllReached() { c.settings.History.MarkAllReached() }

// Running records that the function is about to be called. That ends a mistake or an outage which was reported.
func (c *CallRetrier) Running(ctx context.Context) {
	if c.settings.History.sentDegraded.Swap(false) {
		c.subject.ObserveRecovered(ctx)
	}
	c.LogRecovery()
	c.MarkAllReached()
	c.hasRun = true
}
