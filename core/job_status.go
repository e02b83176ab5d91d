package core

import (
	"cmp"
	"strconv"
	"strings"
	"time"

	"github.com/distlock/distlock-go/core/internal/decide"
	"github.com/distlock/distlock-go/core/internal/runrecord"
)

// A JobState is the state of a job, or the outcome of one attempt.
type JobState string

// The states of a job.
const (
	JobNeverRun    JobState = "never run" // or reset since
	JobScheduled   JobState = "scheduled" // listed by Job.Loop, and waiting for its first run
	JobRunning     JobState = "running"
	JobSucceeded   JobState = "succeeded"
	JobFailed      JobState = "failed"
	JobInterrupted JobState = "interrupted" // recorded as running, but nobody holds the lock: a crash, or an outage until the lock was lost
	JobBlocked     JobState = "blocked"     // done for a slot in the future; see ErrFutureSlot, and also ListJobs
	JobStopped     JobState = "stopped"     // the slot is done, but its run was told to stop; see ErrStopped
	JobSkipped     JobState = "skipped"     // the slot counts as done without a successful run; see Job.Skip
)

// The outcomes of an attempt that say why it has failed. The state of the job is [JobFailed] then.
const (
	JobTimedOut JobState = "timed out" // see ErrTimedOut
	JobLost     JobState = "lost"      // the lock was lost during the run
	JobPanicked JobState = "panicked"
)

// A JobRun is one attempt at one slot. Its times are those of the clock of its host.
type JobRun struct {
	Slot     time.Time `json:"slot,omitzero"`
	Attempt  int       `json:"attempt,omitempty"` // 1 for the first run of the slot
	Owner    Owner     `json:"owner,omitzero"`
	Token    uint64    `json:"token,omitempty"` // the fencing token of the run
	Start    time.Time `json:"start,omitzero"`
	End      time.Time `json:"end,omitzero"`        // zero: running or interrupted
	Error    string    `json:"error,omitempty"`     // the first line of the cause; of a long one, both ends
	ExitCode int       `json:"exit_code,omitempty"` // if the cause has an ExitCode method, as the error of os/exec has

	Outcome  JobState  `json:"outcome,omitempty"` // never JobNeverRun, JobScheduled, JobSkipped or JobBlocked
	Deadline time.Time `json:"deadline,omitzero"` // Start plus JobOptions.MaxTime; zero: no limit

	// Missed is how many slots nobody has begun between the previous attempt and this one, up to 10,000.
	// Paused slots do not count, nor do any if the schedule has changed in between.
	Missed int `json:"missed,omitempty"`
}

// A JobStatus is what the backend knows of a job. Show it to people and to monitoring; it is out
// of date when it arrives.
type JobStatus struct {
	Name  string    `json:"name"`
	State JobState  `json:"state"`
	Done  time.Time `json:"done,omitzero"` // the last slot that was done, or the time of a Job.Skip since

	// LastRun is nil if the last run has left no record, as those of [Once] and of
	// earlier releases do not, and in the state [JobSkipped].
	LastRun     *JobRun   `json:"last_run,omitempty"`
	LastSuccess time.Time `json:"last_success,omitzero"` // the end of the last recorded run that succeeded

	// NextDue is when the slot after that of the last start begins. It is zero if the job is never
	// due again, or if that is unknown.
	NextDue time.Time `json:"next_due,omitzero"`

	// OverdueAt is when the job is overdue unless a run for a later slot has started; see
	// JobOptions.Grace. It is zero if the job is never due again, or if that is unknown.
	OverdueAt time.Time `json:"overdue_at,omitzero"`
	Overdue   bool      `json:"overdue"`

	// Failures is how many attempts in a row have not succeeded before the one that is running, for
	// its slot or earlier ones. It is 0 in any other state.
	Failures int `json:"failures,omitempty"`

	// OverTime means that the last run is still running after its Deadline.
	OverTime bool `json:"over_time,omitempty"`

	// ScheduleUnknown means that no record says when the job is due again, so it may be overdue.
	// The next start by a [Job] records that, even if it finds its slot done.
	ScheduleUnknown bool `json:"schedule_unknown,omitempty"`

	// TwoSchedules means that the starts alternate between schedules or time zones, which drops or
	// repeats runs. It ends when the schedule that did not make the last start has missed its next
	// one, by JobOptions.Grace or at least five minutes. [Job.Force] and [Job.Reset] end it at once.
	// The starts of loops within an hour after a [Job.Loop] has begun with a new schedule count as a deployment instead.
	TwoSchedules bool `json:"two_schedules,omitempty"`

	// RefusedAt is the last start since the last run that has failed with [ErrFutureSlot], or
	// because the lock has a value that is not a job's.
	RefusedAt time.Time `json:"refused_at,omitzero"`

	// Schedule is the period or the cron expression of the last start, with its zone, or "" if that is unknown.
	Schedule string `json:"schedule,omitempty"`

	// PausedUntil is the end of the present pause, or zero; see [Job.Pause]. A paused job is not overdue.
	PausedUntil time.Time `json:"paused_until,omitzero"`

	// Retired means that no host is meant to start the job; see [Job.Retire]. Such a job is healthy.
	Retired bool `json:"retired,omitempty"`

	// Group is the JobOptions.Group of the last start.
	Group string `json:"group,omitempty"`

	// Since is the JobOptions.Since of the last start, in whole seconds, or zero. By that, a scheduler that
	// lacks the job can tell whether the job belongs to an earlier deployment or to a later one.
	Since time.Time `json:"since,omitzero"`

	// FailedRuns counts the attempts and starts that have failed or were interrupted, and MissedRuns
	// is the sum of JobRun.Missed. A reset, or a start by a release without them, sets both to 0.
	FailedRuns int `json:"failed_runs,omitempty"`
	MissedRuns int `json:"missed_runs,omitempty"`

	// StartError says why the job could not be started since its last run; see [Job.ReportFailedStart].
	StartError string `json:"start_error,omitempty"`

	// Output is the last kilobyte of what the last run has printed, if the run has failed with an error
	// that has the method
	//
	//	JobOutput() string
	Output string `json:"output,omitempty"`
}

// Healthy reports whether all is well: the first run is still to come, the slot was skipped, or the last run has succeeded or
// is running within its time limit; and the job has one schedule, by which it is not overdue. Otherwise [JobStatus.Problem] says why.
//
// A run that follows a failure has not cured it yet. The job counts as healthy during such a run only
// if it is the second attempt for its slot and the first is the only failure, as in an ordinary takeover.
func (s JobStatus) Healthy() bool { return s.Problem() == "" }

// Problem says in one line why the job is not healthy, or returns "" if it is. Times are in the
// local zone.
func (s JobStatus) Problem() string {
	if s.Retired {
		return ""
	}
	run := cmp.Or(s.LastRun, &JobRun{})
	var problems []string
	if problem := s.stateProblem(run); problem != "" {
		problems = append(problems, problem)
	}
	if s.StartError != "" {
		problems = append(problems, "failed to start: "+s.StartError)
	}
	if s.OverTime {
		problems = append(problems, "still running after its time limit, which ended at "+formatLocal(run.Deadline))
	}
	if s.Overdue {
		problems = append(problems, "overdue since "+formatLocal(s.OverdueAt))
	}
	if s.ScheduleUnknown {
		problems = append(problems, "no record says when it is due again")
	}
	if s.TwoSchedules {
		problems = append(problems, "started with two schedules or time zones")
	}
	return strings.Join(problems, ", ")
}

// stateProblem describes what is wrong with the state of the job, or returns "". run is the last run, or empty.
func (s JobStatus) stateProblem(run *JobRun) string {
	switch s.State {
	case JobSucceeded, JobScheduled, JobSkipped:
		return ""
	case JobRunning:
		if s.Failures > 1 {
			return "running after " + strconv.Itoa(s.Failures) + " attempts without a success"
		}
		if s.Failures == 1 && run.Attempt == 1 { // An earlier slot has failed. One takeover within a slot is normal.
			return "running after an attempt without a success"
		}
		return ""
	case JobBlocked:
		if s.Done.IsZero() {
			return "blocked: its lock is used for something else; give the job another name, then reset this one"
		}
		return "blocked: done for " + formatLocal(s.Done) + ", which is in the future; check the clocks, then reset the job"
	case JobInterrupted:
		return "interrupted: " + run.Owner.String() + " has not recorded an end"
	case JobFailed:
		if s.StartError != "" { // The caller reports the failed start, which is newer than the run.
			return ""
		}
	}
	if run.Error == "" {
		return cmp.Or(string(s.State), "unknown")
	}
	saysStopped := run.Outcome == JobStopped && strings.HasPrefix(run.Error, string(JobStopped))
	if saysStopped || run.Outcome == JobTimedOut { // The error names the outcome already.
		return run.Error
	}
	return string(s.State) + ": " + run.Error
}

func formatLocal(t time.Time) string { return t.Local().Format(time.DateTime) }

func publicRun(r runrecord.Run) JobRun {
	return JobRun{
		Slot: r.Slot, Attempt: r.Attempt, Owner: Owner(r.Owner), Token: r.Token, Start: r.Start, End: r.End,
		Error: r.Error, ExitCode: r.ExitCode, Outcome: JobState(r.Outcome), Deadline: r.Deadline, Missed: r.Missed,
	}
}

// publicStatus builds a JobStatus from what the backend has stored, and from what follows from that at the time now.
func publicStatus(name string, stored decide.Stored, now time.Time) JobStatus {
	s := decide.StatusOf(stored, now)
	r := stored.Record
	if s.State == decide.NeverRun {
		return JobStatus{Name: name, State: JobNeverRun, PausedUntil: s.PausedUntil}
	}
	status := JobStatus{
		Name: name, State: JobState(s.State), Done: stored.Done, LastSuccess: r.LastSuccess, RefusedAt: r.RefusedAt,
		NextDue: s.NextDue, OverdueAt: s.OverdueAt, Overdue: s.Overdue, OverTime: s.OverTime, PausedUntil: s.PausedUntil,
		Schedule: r.Schedule, ScheduleUnknown: s.ScheduleUnknown, TwoSchedules: s.TwoSchedules,
		Failures: s.Failures, FailedRuns: s.FailedRuns, MissedRuns: r.MissedTotal, StartError: s.StartError,
		Retired: r.Retired, Group: r.Group,
	}
	if r.Since != 0 {
		status.Since = time.Unix(r.Since, 0)
	}
	if s.HasRun {
		status.LastRun = new(publicRun(r.Run))
	}
	return status
}
