package core

import (
	"context"
	"fmt"
	"time"
)

// JobOptions change how a [Job] works. The zero value, and nil, mean the defaults.
type JobOptions struct {
	// Attempts limits how often the function is started for one slot, on all hosts together.
	// A run that ends in a crash counts too. Attempts is only a limit: without RetryDelay, a failed
	// run is repeated only by another host. Default: 0, no limit.
	Attempts int

	// Wait limits how long a call waits for another host's run, or for a backend that is
	// unavailable. If it is negative, the call tries the lock once. Default: 0, until the
	// next slot is due.
	Wait time.Duration

	// Terms are those of the job's lock; see [WithTerms]. Default: those of the provider.
	Terms Terms

	// Owner is who the run record names. Default: the Owner of the provider.
	Owner Owner

	// Now is the clock of this host. Default: time.Now.
	Now func() time.Time

	// MaxTime limits one attempt. At the limit the function's context ends, with a cause that
	// matches [ErrTimedOut]. The attempt counts as timed out and the slot is not done, whatever the
	// function then returns. The lock is held until the function returns. Default: 0, no limit.
	MaxTime time.Duration

	// RetryDelay is the time from the end of an attempt to the next one for the same slot, on any
	// host. If a crash or a lost lock has kept the end from the record, the delay counts from when
	// another call has found the lock free. The lock is free during the delay.
	//
	// With a delay, a call whose own attempt has failed tries again too, whatever Wait is, until the
	// slot is done, has no attempts left or is overtaken; but see Standbys. Default: 0, no delay, and
	// at most one attempt for each call.
	RetryDelay time.Duration

	// Grace is how long after the next slot has begun the job is overdue; see [JobStatus].
	// Default: 0, which means five minutes for due times, and the whole period for a period.
	Grace time.Duration

	// Standbys limits how many calls wait at the backend, on all hosts together. A further call
	// returns a [*StandbyError]. The limit is for programs that open a provider for each start,
	// whose connections would add up behind a long run. Default: 0, no limit.
	//
	// As many calls again may wait to retry after another call's attempt has followed their own, and
	// as many for a period that is more than 30 s away; see [Job.Run]. A further one leaves the work
	// to them, and returns the error of its attempt, or [ErrDone].
	Standbys int

	// CatchUp limits how late [Job.Loop] starts a slot: from its due time, or from its last failure.
	// A run that a crash, a shutdown or a lost lock has cut short is taken over regardless. If CatchUp is
	// negative, a loop that begins starts only such a run, or one that awaits its RetryDelay.
	// A loop that was there at the due time may always be five minutes late, and waits out an outage.
	// Default: 0, until the next slot is due.
	CatchUp time.Duration

	// Drain lets a function that is running finish when the context of the call ends: its own context
	// then ends only at MaxTime or with the lock. No further attempt starts. Default: false.
	Drain bool

	// Command says what the function does, so that two jobs that share a name by mistake are noticed;
	// see [ErrOtherCommand]. Only a hash of 24 bits is stored. Default: "", which is never compared.
	Command string
}

// check returns an error for an option that is not valid.
func (o *JobOptions) check() error {
	switch {
	case o.Attempts < 0:
		return fmt.Errorf("%w: Attempts is %d; 0 means no limit", ErrInvalid, o.Attempts)
	case o.Standbys < 0:
		return fmt.Errorf("%w: Standbys is %d; 0 means no limit", ErrInvalid, o.Standbys)
	case o.MaxTime < 0:
		return fmt.Errorf("%w: MaxTime is %v; 0 means no limit", ErrInvalid, o.MaxTime)
	case o.RetryDelay < 0:
		return fmt.Errorf("%w: RetryDelay is %v; 0 means no delay", ErrInvalid, o.RetryDelay)
	case o.Grace < 0:
		return fmt.Errorf("%w: Grace is %v; 0 means the default", ErrInvalid, o.Grace)
	}
	return nil
}

// limitWait applies a value of JobOptions.Wait to ctx.
func limitWait(ctx context.Context, wait time.Duration) (context.Context, context.CancelFunc) {
	switch {
	case wait > 0:
		return context.WithTimeout(ctx, wait)
	case wait < 0:
		return context.WithTimeout(ctx, readTimeout)
	}
	return context.WithCancel(ctx)
}
