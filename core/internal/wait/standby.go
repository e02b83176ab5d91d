package wait

import "context"

// A Standby follows the whole call of an election or a job, which makes many requests, and reports its retries.
type Standby struct {
	Retrier
	reporter
}

// NewStandby returns the Standby of a call with that context. It also returns ctx without its settings, for the
// program's function.
func NewStandby(ctx context.Context, subject Subject) (*Standby, context.Context) {
	settings := Of(AsStandby(ctx))
	settings.WaitFollows = false
	return &Standby{Retrier{history: settings.History}, reporter{subject, settings}}, With(ctx, Settings{})
}

// Context returns the context for the requests of the call's wait, which then share its History.
func (s *Standby) Context(ctx context.Context) context.Context { return With(ctx, s.settings) }

// LogOnly returns the context for requests that share only the call's outage, and return each mistake.
func (s *Standby) LogOnly(ctx context.Context) context.Context {
	return With(ctx, Settings{Outage: s.settings.Outage})
}

// ReportMistake reports a mistake after which the call waits for its lock again.
func (s *Standby) ReportMistake(ctx context.Context, result Result) {
	s.LogFailure(result)
	if !s.settings.History.degraded.Swap(true) {
		s.subject.Observe(ctx, result.Err)
	}
}

// Granted records that the call has had its lock, and so has reached all of its backends.
func (s *Standby) Granted() { s.settings.History.ReachAll() }

// Running records that the function is about to be called.
func (s *Standby) Running(ctx context.Context) {
	if s.settings.History.degraded.Swap(false) {
		s.subject.Observe(ctx, nil)
	}
	s.LogRecovery()
	s.Granted()
	s.hasRun = true
}
