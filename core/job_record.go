package core

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode"
)

// recordPrefix begins a stored runRecord; JSON follows.
const recordPrefix = "run 1 "

// A runRecord is what a Job stores about its last run. Once does not update it, nor do the first
// released versions, so it may be behind the value of the job's lock. Later ones ignore the fields
// from Number on, and drop them when they write the record.
type runRecord struct {
	JobRun
	Called      time.Time `json:"called,omitzero"`  // when Run was called
	Next        time.Time `json:"next,omitzero"`    // see plan
	Overdue     time.Time `json:"overdue,omitzero"` // see plan
	Done        time.Time `json:"done,omitzero"`    // the last slot that was done when the record was written
	LastSuccess time.Time `json:"success,omitzero"`
	Entry       int       `json:"entry,omitempty"` // the job's number in the list of jobs; 0: none

	Number       uint64    `json:"n,omitempty"`      // of the run in the history; without a run, of the next one; 0: unknown
	Due          slotSpan  `json:"due,omitzero"`     // of a start since the run that had another schedule
	Former       slotSpan  `json:"former,omitzero"`  // of the schedule that the present one has replaced
	TwoSchedules bool      `json:"two,omitempty"`    // the present schedule had been replaced before
	RefusedAt    time.Time `json:"refused,omitzero"` // the last start since the run that failed with ErrFutureSlot or errOtherUse

	Again       int64     `json:"again,omitempty"`        // calendar.again of the present schedule
	FormerAgain int64     `json:"former_again,omitempty"` // and of the former one
	Failures    int       `json:"failures,omitempty"`     // see JobStatus
	Noticed     time.Time `json:"noticed,omitzero"`       // when the next holder of the lock found the run without an end
}

// behind reports whether done, the last slot that was done, was written after the record.
func (r *runRecord) behind(done time.Time) bool {
	return r.Slot.IsZero() || !done.Equal(r.Done) && !done.Before(r.Slot)
}

// wasReset reports whether nothing has run since a reset, which may have been interrupted before it
// replaced the record.
func (r *runRecord) wasReset(done time.Time) bool {
	return done.IsZero() && (r.Slot.IsZero() || !r.Done.IsZero())
}

// failures returns how many attempts in a row have not succeeded before the run. Released versions
// drop that count, but the earlier attempts for a slot that is not done are among them.
func (r *runRecord) failures() int {
	if r.Done.Before(r.Slot) {
		return max(r.Failures, r.Attempt-1)
	}
	return r.Failures
}

// sameRun reports whether both records describe one attempt.
func (r *runRecord) sameRun(other runRecord) bool {
	return !r.Slot.IsZero() && r.Token == other.Token && r.Owner == other.Owner && r.Attempt == other.Attempt && r.Start.Equal(other.Start)
}

// span stands for the schedule of the last start. It is zero if the record has none.
func (r *runRecord) span() slotSpan {
	if r.Due != (slotSpan{}) || r.Slot.IsZero() {
		return r.Due
	}
	return spanOf(r.Slot, r.Next)
}

// replaceSchedule notes that a start by the calendar follows one with another schedule. One change
// is harmless. If the replaced schedule comes back, two are in use.
func (r *runRecord) replaceSchedule(c calendar) {
	r.TwoSchedules = r.TwoSchedules && r.expectsFormer(c.now()) || r.Former != slotSpan{} && c.has(r.Former)
	r.Former, r.FormerAgain = r.span(), cmp.Or(r.Again, r.Overdue.Unix())
}

// expectsFormer reports whether the former schedule may still be in use, because it has not missed a start.
func (r *runRecord) expectsFormer(now time.Time) bool { return now.Unix() <= r.FormerAgain }

// end stores the end of the run. cause is nil only for a success, because released versions take a
// run without an Error for one.
func (r *runRecord) end(at time.Time, outcome JobState, cause error) {
	r.End, r.Outcome = at, outcome
	if cause == nil {
		return
	}
	line, _, _ := strings.Cut(strings.TrimSpace(cause.Error()), "\n")
	r.Error = cmp.Or(plainText(line, 200), "failed")
	if exit, ok := errors.AsType[interface {
		error
		ExitCode() int
	}](cause); ok {
		r.ExitCode = exit.ExitCode()
	}
}

// describe returns a sentence about a run that has not succeeded, for a holder of the job's lock.
func (r *runRecord) describe() string {
	result := "was interrupted"
	if r.Error != "" {
		result = "failed: " + r.Error
	}
	return fmt.Sprintf("attempt %d, by %s, %s", r.Attempt, r.Owner, result)
}

// encode returns the record as a value. It shortens the texts until the value fits.
func (r *runRecord) encode() (string, error) {
	for short, limit := *r, 200; ; limit /= 2 {
		short.Error = plainText(short.Error, max(limit, 4))
		b, err := json.Marshal(short)
		if text := recordPrefix + string(b); err != nil || len(text) <= MaxValue || limit == 0 {
			return text, err
		}
	}
}

// decodeRecord returns the zero record for a text that is not a record. Such a text does not stop
// the job; the next run replaces it. A record with a run always has an Outcome.
func decodeRecord(text string) (r runRecord) {
	if text, ok := strings.CutPrefix(text, recordPrefix); !ok || json.Unmarshal([]byte(text), &r) != nil {
		return runRecord{}
	}
	// Any client of the backend may have written these texts.
	r.Error, r.Outcome = plainText(r.Error, MaxValue), JobState(plainText(string(r.Outcome), 16))
	switch {
	case r.Slot.IsZero():
		r.Outcome = ""
	case r.End.IsZero():
		r.Outcome = JobRunning
	case r.Error == "":
		r.Outcome = JobSucceeded
	case r.Outcome == "" || r.Outcome == JobRunning || r.Outcome == JobSucceeded:
		r.Outcome = JobFailed
	}
	return r
}

// plainText returns at most limit bytes of s, as valid UTF-8 without control characters.
func plainText(s string, limit int) string {
	s = strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return '?'
		}
		return r
	}, s)
	return strings.ToValidUTF8(s[:min(len(s), limit)], "")
}

// recordOwner returns the owner for a record. Its texts are short even when JSON has escaped them.
func recordOwner(o Owner) Owner {
	if o == (Owner{}) {
		o = ThisProcess()
	}
	escapes := strings.NewReplacer("<", "?", ">", "?", "&", "?", `"`, "?", `\`, "/", "\u2028", "?", "\u2029", "?")
	o.Program, o.Host = plainText(escapes.Replace(o.Program), 32), plainText(escapes.Replace(o.Host), 64)
	return o
}
