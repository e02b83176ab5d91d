// Package decide has the decisions of a job: what a start does, what a loop does when it begins, and what
// the status is. Each is a pure function of the calendar and of what the backend has stored.
package decide

import (
	"cmp"
	"time"

	"github.com/distlock/distlock-go/core/internal/calendar"
	"github.com/distlock/distlock-go/core/internal/runrecord"
)

// Stored is what the backend knows of a job.
type Stored struct {
	Done   time.Time // the value of the job's lock: the last slot that was done
	Record runrecord.Record
	Pause  runrecord.Pause
}

// Known reports whether the job has been started or listed by a loop since its last reset.
func (s Stored) Known() bool { return !s.Done.IsZero() || !s.Record.Span().IsZero() }

// A Start is one call of a job for one slot. No method changes it.
type Start struct {
	calendar.Plan
	Called      time.Time
	Force       bool
	LoopBegan   time.Time // when the Job.Loop that makes the start began; zero for any other start
	Command     string    // see runrecord.Fingerprint
	Environment string    // see runrecord.Fingerprint

	// These are the fields of core.JobOptions.
	Attempts   int
	RetryDelay time.Duration
	CatchUp    time.Duration
	NoRetry    bool
	Since      time.Time
	Group      string

	// Each of these may be nil. They are pointers because a Start is on the stack of every idle loop.
	Pending  *runrecord.Record // what the call has written, or tried to, without calling the function
	Replaced *runrecord.Record // the record that Pending has replaced
	Awaited  *runrecord.Record // the run whose retry delay the call has waited out
}

func sameRun(r, other *runrecord.Record) bool { return other != nil && r.SameRun(*other) }

// Repeats reports whether r is what the call has written before, without calling the function.
func (s *Start) Repeats(r *runrecord.Record) bool { return sameRun(r, s.Pending) }

// inLoop reports whether a Job.Loop makes the start.
func (s *Start) inLoop() bool { return !s.LoopBegan.IsZero() }

// A Verdict says whether a start runs the function, or why not.
type Verdict string

// The verdicts.
const (
	Run            Verdict = "run"
	Done           Verdict = "done"
	Future         Verdict = "done for a slot that has not begun"
	Overtaken      Verdict = "overtaken"
	Paused         Verdict = "paused"
	Overlapped     Verdict = "due during the previous run"
	NoAttemptsLeft Verdict = "no attempts left"
	Delayed        Verdict = "in a retry delay"
)

// FirstReply is how much of a limited wait must be left for the backend after the due time.
const FirstReply = time.Second

// Early returns how long the start waits for its due time. wait is JobOptions.Wait.
func (s *Start) Early(cal calendar.Calendar, wait time.Duration) time.Duration {
	early := s.Slot.Sub(cal.Now)
	if cal.IsPeriod() || early <= 0 || early > calendar.Tolerance {
		return 0
	}
	if wait != 0 && wait <= early+FirstReply {
		return 0
	}
	return early
}

// Expired reports whether the start must give up, because a later slot is due.
func (s *Start) Expired(now time.Time) bool { return !s.GiveUp.IsZero() && !now.Before(s.GiveUp) }

// Look judges the value of the job's lock: Run, Done or Future. After Future, ask [Start.LookAhead].
func (s *Start) Look(cal calendar.Calendar, done time.Time) Verdict {
	switch {
	case s.Force || done.Before(s.Slot):
		return Run
	case done.Equal(s.Slot) || !cal.Ahead(done):
		return Done
	}
	return Future
}

// LookAhead judges a slot that is done although it has not begun. That is an error, unless a released
// version can have taken it for the nearest due time on a host whose clock is right. It counts as done if
// it is the nearest by this schedule, and as none if that host had another schedule.
func (s *Start) LookAhead(cal calendar.Calendar, done time.Time, r runrecord.Record) Verdict {
	switch {
	case r.Start.After(cal.Now.Add(calendar.Tolerance)): // The run began in the future, so a clock is wrong.
		return Future
	case !cal.InFuture(done):
		return Done
	case r.Slot.Equal(done) && cal.Differs(r.Span(), s.Plan):
		return Run
	}
	return Future
}

// A Decision is what a start does under the lock.
type Decision struct {
	Verdict Verdict
	Until   time.Time // the end of the pause or the delay

	// GivesUp means that this start is the first to know that no attempt follows the stored run.
	GivesUp bool

	// Record is the record to store. That of a new run still lacks who runs it, when, and its number.
	Record runrecord.Record
}

// Begin decides whether a start runs the function, and which record it stores. The start holds the job's lock, and
// its slot is not done.
func (s *Start) Begin(cal calendar.Calendar, stored Stored) Decision {
	old := stored.Record
	switch {
	case s.overtaken(cal, old.Run):
		return Decision{Verdict: Overtaken, Record: old}
	case s.paused(cal, stored.Pause):
		return Decision{Verdict: Paused, Until: stored.Pause.Until, Record: s.recordWithoutRun(cal, stored)}
	case s.Overlaps(cal, old.Run, s.Slot):
		return Decision{Verdict: Overlapped, Record: s.recordWithoutRun(cal, stored)}
	case old.Slot.Equal(s.Slot):
		return s.beginAgain(cal, stored)
	}
	// This is the slot's first attempt. If the previous slot still waits for a retry or a takeover, none will come.
	givesUp := old.Open && stored.Done.Before(old.Slot)
	return Decision{Verdict: Run, GivesUp: givesUp, Record: s.successor(cal, stored, 1)}
}

// beginAgain is [Start.Begin] for a slot that has had an attempt, which the stored record describes.
func (s *Start) beginAgain(cal calendar.Calendar, stored Stored) Decision {
	old := stored.Record
	run := func(attempt int) Decision { return Decision{Verdict: Run, Record: s.successor(cal, stored, attempt)} }
	switch {
	case s.Repeats(&old): // This call has written that record without calling the function, which uses no attempt.
		return run(old.Attempt)
	case s.Force:
		return run(old.Attempt + 1)
	case s.exhausted(old.Run):
		firstToNotice := old.Open
		old.Open = false
		return Decision{Verdict: NoAttemptsLeft, GivesUp: firstToNotice, Record: old}
	}
	// A run without a recorded end may have crashed just now. The record gets that time, so that the retry delay
	// starts only once.
	if old.End.IsZero() && old.Noticed.IsZero() {
		old.Noticed = cal.Now
	}
	if left := s.retryDelayLeft(&old, cal.Now); left > 0 {
		return Decision{Verdict: Delayed, Until: cal.Now.Add(left), Record: old}
	}
	return run(old.Attempt + 1)
}

// retryDelayLeft returns how long the start must still wait after the failed run, or 0.
func (s *Start) retryDelayLeft(failed *runrecord.Record, now time.Time) time.Duration {
	waitedAlready := sameRun(failed, s.Awaited) && !failed.End.After(s.Awaited.End)
	// The end is by another host's clock. If it is a little in the future, it counts as now.
	elapsed := now.Sub(cmp.Or(failed.End, failed.Noticed))
	wrongClock := elapsed <= -calendar.Tolerance
	if waitedAlready || wrongClock {
		return 0
	}
	return max(s.RetryDelay-max(elapsed, 0), 0)
}

// overtaken reports whether a later slot is due, or has been started by the last run.
func (s *Start) overtaken(cal calendar.Calendar, last runrecord.Run) bool {
	if s.Expired(cal.Now) {
		return true
	}
	if s.Force {
		return false
	}
	return cal.Overtakes(last.Slot, s.Plan) || s.attemptsUnknown(cal, last)
}

// attemptsUnknown reports whether the attempts are limited, and a later slot has been started while the call waited.
// That slot may be of another schedule. The record counts only its attempts now, so those of the call's slot are unknown.
func (s *Start) attemptsUnknown(cal calendar.Calendar, last runrecord.Run) bool {
	limited := s.Attempts > 0 || s.NoRetry
	return limited && last.Slot.After(s.Slot) && !cal.InFuture(last.Slot) && !last.Start.Before(s.Called)
}

// recordWithoutRun returns the record that a start stores if it leaves its slot out.
func (s *Start) recordWithoutRun(cal calendar.Calendar, stored Stored) runrecord.Record {
	if s.Outdates(cal, stored) {
		return s.Pass(cal, stored, stored.Record)
	}
	return stored.Record
}

// paused reports whether the pause forbids the start. A period may be started at any time, so a
// pause that has covered only its beginning does not.
func (s *Start) paused(cal calendar.Calendar, p runrecord.Pause) bool {
	if s.Force {
		return false
	}
	wasDue := !cal.IsPeriod() && p.Covers(s.Slot)
	return wasDue || p.Active(cal.Now)
}

// exhausted reports whether no attempt may follow the run.
func (s *Start) exhausted(r runrecord.Run) bool {
	atLimit := s.Attempts > 0 && r.Attempt >= s.Attempts
	failedByItself := r.Outcome == runrecord.Failed && !r.Cancelled
	ownFault := failedByItself || r.Outcome == runrecord.TimedOut
	isFinal := s.NoRetry && ownFault
	return atLimit || isFinal || r.Outcome == runrecord.Panicked
}

// ExpectsAttempt reports whether a retry or a takeover should follow the start's run, which has not done its slot.
func (s *Start) ExpectsAttempt(r runrecord.Run, cutShort bool) bool {
	if s.Force || s.exhausted(r) || s.Expired(r.End.Add(s.RetryDelay)) {
		return false
	}
	return cutShort || s.RetryDelay > 0
}

// MayRetry reports whether the start tries again after its attempt of that number has failed.
func (s *Start) MayRetry(attempt int, now time.Time) bool {
	retries := s.RetryDelay > 0 && !s.Force
	return retries && !s.exhausted(runrecord.Run{Attempt: attempt}) && !s.Expired(now.Add(s.RetryDelay))
}

// DoneAfter returns the last slot that is done if the run succeeds. Force undoes only a slot that
// has not begun.
func (s *Start) DoneAfter(cal calendar.Calendar, done time.Time) time.Time {
	if !done.After(s.Slot) || cal.Ahead(done) {
		return s.Slot
	}
	return done
}

// OtherCommand reports whether another command has run for the slot of the start.
func (s *Start) OtherCommand(r runrecord.Record) bool {
	return r.Slot.Equal(s.Slot) && fingerprintsDiffer(r.Command, s.Command)
}

// OtherEnvironment reports whether the slot of the start has run in another environment.
func (s *Start) OtherEnvironment(r runrecord.Record) bool {
	return r.Slot.Equal(s.Slot) && fingerprintsDiffer(r.Environment, s.Environment)
}

// fingerprintsDiffer reports whether both fingerprints are set, and differ.
func fingerprintsDiffer(a, b string) bool { return a != "" && b != "" && a != b }
