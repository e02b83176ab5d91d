// Package runrecord has what a job stores beside the value of its lock, and the formats of that: the
// record of its last run, its pause, and the output of a failed run. It does no I/O.
package runrecord

import (
	"errors"
	"time"

	"github.com/distlock/distlock-go/core/internal/calendar"
)

// An Outcome is a core.JobState.
type Outcome string

// The outcomes that decisions depend on.
const (
	Running     Outcome = "running"
	Succeeded   Outcome = "succeeded"
	Failed      Outcome = "failed"
	Interrupted Outcome = "interrupted" // never stored: a reader has found the lock of a running job free
	Stopped     Outcome = "stopped"
	TimedOut    Outcome = "timed out"
	Lost        Outcome = "lost"
	Panicked    Outcome = "panicked"
)

// An Owner is a core.Owner.
type Owner struct {
	Program string `json:"program,omitempty"`
	Host    string `json:"host,omitempty"`
	PID     int    `json:"pid,omitempty"`
}

// A Run is the stored form of a core.JobRun, which describes the fields.
type Run struct {
	Slot     time.Time `json:"slot,omitzero"`
	Attempt  int       `json:"attempt,omitempty"`
	Owner    Owner     `json:"owner,omitzero"`
	Token    uint64    `json:"token,omitempty"`
	Start    time.Time `json:"start,omitzero"`
	End      time.Time `json:"end,omitzero"`
	Error    string    `json:"error,omitempty"`
	ExitCode int       `json:"exit_code,omitempty"`
	Outcome  Outcome   `json:"outcome,omitempty"`
	Deadline time.Time `json:"deadline,omitzero"`
	Missed   int       `json:"missed,omitempty"`

	Command     string `json:"cmd,omitempty"`       // see [Fingerprint]
	Environment string `json:"env,omitempty"`       // see [Fingerprint]
	Cancelled   bool   `json:"cancelled,omitempty"` // the run has failed because it was cut short, as by a shutdown
	HasOutput   bool   `json:"out,omitempty"`       // see [EncodeOutput]
}

// Finish stores the end of the run. cause is nil only for a success, because released versions take a
// run without an Error for one.
func (r *Run) Finish(at time.Time, outcome Outcome, cause error) {
	r.End = at
	r.Outcome = outcome
	if cause == nil {
		return
	}
	r.Error = ErrorText(cause)
	if exit, ok := errors.AsType[interface {
		error
		ExitCode() int
	}](cause); ok {
		r.ExitCode = exit.ExitCode()
	}
}

// A Record is what a Job stores about its last run. Once does not update it, nor do the first
// released versions, so it may be behind the value of the job's lock. Later ones ignore the fields
// that they do not know, and drop them when they write the record.
type Record struct {
	Run
	Called      time.Time `json:"called,omitzero"`  // when Run was called
	Next        time.Time `json:"next,omitzero"`    // see calendar.Plan
	Overdue     time.Time `json:"overdue,omitzero"` // see calendar.Plan
	Done        time.Time `json:"done,omitzero"`    // the last slot that was done when the record was written
	LastSuccess time.Time `json:"success,omitzero"`
	Entry       int       `json:"entry,omitempty"` // the job's number in the list of jobs; 0: none

	Number       uint64        `json:"n,omitempty"`      // of the run in the history; without a run, of the next one; 0: unknown
	Due          calendar.Span `json:"due,omitzero"`     // of a start since the run that needed no run
	Former       calendar.Span `json:"former,omitzero"`  // of the schedule that the present one has replaced
	TwoSchedules bool          `json:"two,omitempty"`    // the present schedule had been replaced before
	RefusedAt    time.Time     `json:"refused,omitzero"` // when a start after this run was last refused because the lock stored a future slot or another program's value

	Again       int64     `json:"again,omitempty"`        // Calendar.Again of the present schedule
	FormerAgain int64     `json:"former_again,omitempty"` // and of the former one
	Deployed    int64     `json:"deployed,omitempty"`     // when the youngest loop that has replaced the schedule began, in Unix seconds
	Failures    int       `json:"failures,omitempty"`     // see JobStatus
	Noticed     time.Time `json:"noticed,omitzero"`       // when the next holder of the lock found the run without an end

	Schedule    string `json:"when,omitempty"`         // see Calendar.Describe
	FailedTotal int    `json:"nfail,omitempty"`        // failed starts, and failed attempts before the run
	MissedTotal int    `json:"nmiss,omitempty"`        // slots that nobody has begun
	MissedSince int    `json:"gap,omitempty"`          // those of them since the run, which the next run shows
	StartError  string `json:"nostart,omitempty"`      // why a host could not start the job since the run
	StartSlot   int64  `json:"nostart_slot,omitempty"` // the slot of that start, in Unix seconds

	Group   string `json:"group,omitempty"`   // of the last start
	Since   int64  `json:"since,omitempty"`   // the JobOptions.Since of the last start, in Unix seconds, or 0
	Retired bool   `json:"retired,omitempty"` // since the last start

	// Open means that no host has taken the run for the last attempt at its slot: the run has not ended, or has ended
	// with a retry or a takeover to come.
	Open bool `json:"open,omitempty"`

	Abandoned bool  `json:"left,omitempty"` // a retirement has ended since the run, so no loop takes the run over
	Skipped   int64 `json:"skip,omitempty"` // what a skip since the run has stored as done, in Unix seconds
}

// WasSkipped reports whether done, the value of the job's lock, was written by a skip.
func (r *Record) WasSkipped(done time.Time) bool { return r.Skipped != 0 && r.Skipped == done.Unix() }

// IsNew reports whether the job has no number for its history yet, and cannot have had one.
func (r *Record) IsNew() bool { return r.Number == 0 && r.Entry == 0 && r.Slot.IsZero() }

// Behind reports whether done, the last slot that was done, was written after the record.
func (r *Record) Behind(done time.Time) bool {
	return r.Slot.IsZero() || !done.Equal(r.Done) && !done.Before(r.Slot)
}

// WasReset reports whether nothing has run since a reset, which may have been interrupted before it
// replaced the record.
func (r *Record) WasReset(done time.Time) bool {
	return done.IsZero() && (r.Slot.IsZero() || !r.Done.IsZero())
}

// FailuresBefore returns how many attempts in a row have not succeeded before the run. Released versions
// drop that count, but the earlier attempts for a slot that is not done are among them.
func (r *Record) FailuresBefore() int {
	if r.Done.Before(r.Slot) {
		return max(r.Failures, r.Attempt-1)
	}
	return r.Failures
}

// SameRun reports whether both records describe one attempt.
func (r *Record) SameRun(other Record) bool {
	return !r.Slot.IsZero() && r.Token == other.Token && r.Owner == other.Owner && r.Attempt == other.Attempt && r.Start.Equal(other.Start)
}

// Span stands for the schedule of the last start. It is zero if the record has none.
func (r *Record) Span() calendar.Span {
	if !r.Due.IsZero() || r.Slot.IsZero() {
		return r.Due
	}
	return calendar.Plan{Slot: r.Slot, Next: r.Next}.Span()
}

// ExpectsFormer reports whether the former schedule may still be in use, because it has not missed a start.
func (r *Record) ExpectsFormer(now time.Time) bool { return now.Unix() <= r.FormerAgain }
