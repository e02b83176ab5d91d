package wait

import (
	"context"

	"github.com/distlock/distlock-go/core/internal/defaultlog"
)

// A Subject is the lock that a call waits for.
type Subject interface {
	// ObserveDegraded sends EventDegraded for the mistake.
	ObserveDegraded(ctx context.Context, mistake error)

	// ObserveRecovered sends EventRecovered.
	ObserveRecovered(ctx context.Context)

	// Log returns the provider's default log, and the lock's name in that log.
	Log() (log *defaultlog.Log, name string)
}

// A reporter has what a [Request] and a [CallRetrier] need to tell the observer and the default log of an error.
type reporter struct {
	subject  Subject
	settings Settings // of the wait that the call belongs to
}

// LogFailure adds an error, after which an election or a job tries again, to its outage in the log.
func (r *reporter) LogFailure(result Result) {
	if r.settings.Outage != nil {
		r.settings.Outage.Fail(r.failure(result))
	}
}

func (r *reporter) failure(result Result) defaultlog.Failure {
	log, name := r.subject.Log()
	return defaultlog.Failure{Log: log, Name: name, Err: result.Err, Mistake: result.Class == Mistake}
}
