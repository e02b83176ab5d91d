package wait

// This file says what happens after an error: the call either returns the error, or pauses and retries. Backends
// only classify errors. The table in [Call.policies] decides, and [Retrier.Retry] applies it.
//
// A lock that is held elsewhere is no failure: a try returns that result, and an acquire waits for the holder. Releases
// and renewals are not in the table either, because the provider repeats them in the background. Whether a scheduler
// makes a new call after a job's call has returned is that scheduler's choice; see core.Restarter.

// policies returns when this kind of call retries each kind of error. The table has a row for each [Call], and a
// column for each [Class] of failure. Two further columns are for errors that the backend has marked as transient,
// and for calls that were interrupted; see [Result]. The call retries if any column of its error says so, until its
// context ends. Any other error is returned.
func (c Call) policies() row {
	return [...]row{
		Try:           {},
		Acquire:       {marked: always, outage: ifReached, mistake: ifReached},
		Read:          {marked: always, outage: ifReached, mistake: ifReached},
		Write:         {marked: always},
		FailoverCheck: {outage: always, mistake: ifReached},

		Election:    {outage: always, refusal: always, mistake: ifReachedFewTimes, interrupted: always},
		JobStart:    {mistake: ifReachedFewTimes, interrupted: always},
		OnceStart:   {mistake: ifReachedFewTimes},
		LoopStart:   {outage: always, refusal: always, mistake: ifReached},
		FinalWrite:  {refusal: forAMinute, mistake: forAMinute},
		Bookkeeping: {interrupted: always},
		Member:      {outage: always, refusal: always, mistake: ifReached},
	}[c]
}

// A row has a policy for each column of the table. A column that is left out has the policy never.
type row struct{ marked, outage, refusal, mistake, interrupted policy }

// A policy says when a call retries.
type policy int

const (
	never policy = iota
	always

	// ifReached retries if the call has reached its backend before; see [History]. A new call fails at once, because
	// its configuration is probably wrong. Later the error may pass: certificates are renewed, and logins come back.
	ifReached

	// ifReachedFewTimes is ifReached, but only firstStartRetries times if the program's function has never been called.
	// A call that keeps getting its lock, and cannot write the lock's value, has a login that lacks a permission.
	ifReachedFewTimes

	// forAMinute retries finalWriteRetries times, a second apart. Giving up would repeat the job, but the
	// error may need an operator, so the caller must learn of it.
	forAMinute
)

const (
	firstStartRetries = 3
	finalWriteRetries = 60
)

// A Call is a kind of call, and a row of the table.
//
// The first five are requests of the engine. The others are steps of package core that consist of such requests, and so see
// only the errors that the requests return. For example, a job outlasts an outage because its Acquire, Read and Write do.
// A step may give its requests a time limit, as core.Once does for its trial write.
type Call int

// The kinds of calls.
const (
	Try           Call = iota // TryAcquire
	Acquire                   // an acquire that waits
	Read                      // core.ReadValue; under [NoReadRetriesKey] it never retries
	Write                     // core.WriteValue
	FailoverCheck             // the check of the server's address that a waiting acquire needs, with the option Failover

	Election    // a campaign: the acquire, and the write of the leader's description
	JobStart    // a job's steps before its function, unless JobOptions.Wait is negative
	OnceStart   // the steps of core.Once between the grant and its function
	LoopStart   // the first read of Job.Loop, and its entry in the list of jobs
	FinalWrite  // a write that records a finished run, for as long as the lock is held
	Bookkeeping // an update under one of a job's internal locks
	Member      // the requests of a member of a partition group, which has reached its backend once it has joined
)

// A Result is the error of a request, or nil, with what the table needs to know about it.
type Result struct {
	Class Class
	Err   error

	// Marked means that the backend has marked Err as transient, by driver.MayPass. Backends mark nearly every Outage.
	// They leave out what is probably a mistake if it comes first, such as a server that is only a replica.
	Marked bool

	// Interrupted means that the call has lost its lock, or that a job's steps under a lock have exceeded their own time limit.
	Interrupted bool
}

// A Class is what a result means for a call.
type Class int

// The classes. errclass.IsTransient tests for Outage, core.Retryable for Outage or Refusal, and core.IsMistake for Mistake.
const (
	Other   Class = iota // no failure of the backend, such as an invalid name or a closed provider
	Success              // no error
	Held                 // the lock is held elsewhere
	Outage               // the backend is unreachable or not ready
	Refusal              // the backend has replied with another error, as for a full disk
	Mistake              // a refused login, a missing permission or a wrong setting
)

// Classify returns the class of a failure with that core.ErrorClass. unavailable says that the error matches
// core.ErrUnavailable, which that of an invalid argument does not. This package cannot import core.
func Classify[ErrorClass ~string](class ErrorClass, unavailable bool) Class {
	switch {
	case class == "unreachable", class == "not ready":
		return Outage
	case class == "refused":
		return Refusal
	case class != "" && unavailable: // denied, misconfigured or unsupported
		return Mistake
	}
	return Other
}

// policyFor returns the policy of the row for a result.
func (r row) policyFor(result Result) policy {
	switch {
	case result.Marked && r.marked != never:
		return r.marked
	case result.Interrupted && r.interrupted != never:
		return r.interrupted
	case result.Class == Outage:
		return r.outage
	case result.Class == Refusal:
		return r.refusal
	case result.Class == Mistake:
		return r.mistake
	}
	return never
}
