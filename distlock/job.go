package distlock

import (
	"context"
	"time"

	"github.com/distlock/distlock-go/core"
)

// Scheduled jobs. These are aliases of the types of core.
type (
	// A Job runs a function once for each slot of a schedule, however many hosts start it; see
	// [core.Job].
	//
	//	Lock() Lock
	//	Loop(ctx context.Context, fn func(ctx context.Context) error) error
	//	Run(ctx context.Context, fn func(ctx context.Context) error) error
	//	RunSlot(ctx context.Context, slot time.Time, fn func(ctx context.Context) error) error
	//	Force(ctx context.Context, fn func(ctx context.Context) error) error
	//	Status(ctx context.Context) (JobStatus, error)
	//	History(ctx context.Context) ([]JobRun, error)
	//	Reset(ctx context.Context) error
	//	Pause(ctx context.Context, until time.Time) error
	//	Resume(ctx context.Context) error
	//	Skip(ctx context.Context) error
	//	Retire(ctx context.Context) error
	//	Pending(ctx context.Context) (time.Time, error)
	//	ReportFailedStart(ctx context.Context, cause error) error
	//
	// In a terminal: go doc -all distlock-go/core Job
	Job = core.Job

	// JobOptions change how a Job works; see [core.JobOptions].
	//
	//	Attempts   int
	//	Wait       time.Duration
	//	Terms      Terms
	//	Owner      Owner
	//	Now        func() time.Time
	//	MaxTime    time.Duration
	//	RetryDelay time.Duration
	//	Grace      time.Duration
	//	Standbys   int
	//	CatchUp    time.Duration
	//	Drain      bool
	//	Command    string
	//	Environment string
	//	NoRetry    bool
	//	Since      time.Time
	//	Group      string
	JobOptions = core.JobOptions

	// A JobStatus is what the backend knows of a job; see [core.JobStatus].
	//
	//	Name            string
	//	State           JobState
	//	Done            time.Time
	//	LastRun         *JobRun
	//	LastSuccess     time.Time
	//	NextDue         time.Time
	//	OverdueAt       time.Time
	//	Overdue         bool
	//	OverTime        bool
	//	ScheduleUnknown bool
	//	TwoSchedules    bool
	//	Failures        int
	//	RefusedAt       time.Time
	//	Schedule        string
	//	PausedUntil     time.Time
	//	Retired         bool
	//	Group           string
	//	Since           time.Time
	//	FailedRuns      int
	//	MissedRuns      int
	//	StartError      string
	//	Output          string
	//	Healthy() bool
	//	Problem() string
	//
	// In a terminal: go doc -all distlock-go/core JobStatus
	JobStatus = core.JobStatus

	// A JobRun is one attempt at one slot; see [core.JobRun].
	//
	//	Slot     time.Time
	//	Attempt  int
	//	Owner    Owner
	//	Token    uint64
	//	Start    time.Time
	//	End      time.Time
	//	Error    string
	//	ExitCode int
	//	Outcome  JobState
	//	Deadline time.Time
	//	Missed   int
	JobRun = core.JobRun

	// A JobState is the state of a job, or the outcome of one attempt; see [core.JobState].
	JobState = core.JobState

	// A Schedule says when a Job is due; see [core.Schedule].
	//
	//	Next(t time.Time) time.Time
	//
	// In a terminal: go doc -all distlock-go/core Schedule
	Schedule = core.Schedule

	// A RetryDelayError means that a call may not wait for the end of a retry delay; see
	// [core.RetryDelayError].
	//
	//	Until time.Time
	//	Error() string
	//	Is(target error) bool
	//
	// In a terminal: go doc -all distlock-go/core RetryDelayError
	RetryDelayError = core.RetryDelayError

	// A StandbyError means that enough other calls are waiting for the job; see [core.StandbyError].
	//
	//	Slot time.Time
	//	Error() string
	//	Is(target error) bool
	//
	// In a terminal: go doc -all distlock-go/core StandbyError
	StandbyError = core.StandbyError
)

// The states of a job.
const (
	JobNeverRun    = core.JobNeverRun
	JobScheduled   = core.JobScheduled
	JobRunning     = core.JobRunning
	JobSucceeded   = core.JobSucceeded
	JobFailed      = core.JobFailed
	JobInterrupted = core.JobInterrupted
	JobBlocked     = core.JobBlocked
	JobStopped     = core.JobStopped
	JobSkipped     = core.JobSkipped
)

// The outcomes of an attempt that say why it has failed.
const (
	JobTimedOut = core.JobTimedOut
	JobLost     = core.JobLost
	JobPanicked = core.JobPanicked
)

// The events of a job; see [core.EventJobStarted] and those after it.
const (
	EventJobStarted         = core.EventJobStarted
	EventJobSucceeded       = core.EventJobSucceeded
	EventJobFailed          = core.EventJobFailed
	EventJobTimedOut        = core.EventJobTimedOut
	EventJobStopped         = core.EventJobStopped
	EventJobSkipped         = core.EventJobSkipped
	EventJobInterrupted     = core.EventJobInterrupted
	EventJobScheduleDiffers = core.EventJobScheduleDiffers
	EventJobGivenUp         = core.EventJobGivenUp
	EventJobMissed          = core.EventJobMissed
	EventJobNotRecorded     = core.EventJobNotRecorded
)

// The reasons, other than [ErrDone], for which a [Job] does not start its function.
var (
	// ErrNoAttemptsLeft means that the slot is not done, and has used all its attempts.
	ErrNoAttemptsLeft = core.ErrNoAttemptsLeft

	// ErrOvertaken means that a later slot became due before this one could be run.
	ErrOvertaken = core.ErrOvertaken

	// ErrFutureSlot means that the job is recorded as done for a slot that cannot have begun yet.
	ErrFutureSlot = core.ErrFutureSlot

	// ErrPaused means that the job is paused, or was at the slot's due time.
	ErrPaused = core.ErrPaused
)

// What an [ErrDone] of a [Job] also matches if the start was unusual.
var (
	// ErrNotDue means that the start came long after its due time.
	ErrNotDue = core.ErrNotDue

	// ErrOtherSchedule means that the previous start of the job had other due times.
	ErrOtherSchedule = core.ErrOtherSchedule

	// ErrOtherCommand means that the run which has done the slot had another JobOptions.Command.
	ErrOtherCommand = core.ErrOtherCommand

	// ErrOtherEnvironment means that the run which has done the slot had another JobOptions.Environment.
	ErrOtherEnvironment = core.ErrOtherEnvironment
)

// The ways, other than success and failure, in which an attempt ends.
var (
	// ErrTimedOut means that an attempt has reached JobOptions.MaxTime.
	ErrTimedOut = core.ErrTimedOut

	// ErrStopped is for the function of a [Job] to return if it was told to stop; see [core.ErrStopped].
	ErrStopped = core.ErrStopped

	// ErrInterrupted is for the function of a [Job] to return if it was cut short; see [core.ErrInterrupted].
	ErrInterrupted = core.ErrInterrupted
)

// NewJob returns a job that runs once for each slot of its schedule, however many hosts call
// [Job.Loop] or [Job.Run]. One host runs it; the others wait, and take over if it fails or dies.
// See [core.NewJob].
func NewJob(locks LockProvider, name string, schedule Schedule, opts *JobOptions) *Job {
	return core.NewJob(locks, name, schedule, opts)
}

// ListJobs returns the status of every job, in order of name; see [core.ListJobs].
func ListJobs(ctx context.Context, locks LockProvider) ([]JobStatus, error) {
	return core.ListJobs(ctx, locks)
}

// SlotFromContext returns the slot for which a [Job] runs the function that was given ctx.
func SlotFromContext(ctx context.Context) time.Time { return core.SlotFromContext(ctx) }

// Every returns periods of length d on the clock of zone; see [core.Every].
func Every(d time.Duration, zone *time.Location) Schedule { return core.Every(d, zone) }

// Daily returns periods that begin at midnight in zone; nil is UTC.
func Daily(zone *time.Location) Schedule { return core.Daily(zone) }

// Weekly returns periods that begin on Monday at midnight in zone; nil is UTC.
func Weekly(zone *time.Location) Schedule { return core.Weekly(zone) }

// Monthly returns periods that begin on the first of each month at midnight in zone; nil is UTC.
func Monthly(zone *time.Location) Schedule { return core.Monthly(zone) }

// InZone returns the due times of a schedule that computes in UTC, on the clock of zone; see
// [core.InZone].
func InZone(schedule Schedule, zone *time.Location) Schedule { return core.InZone(schedule, zone) }

// SlotAt returns the slot to which a start at t belongs; see [core.SlotAt].
func SlotAt(s Schedule, t time.Time) time.Time { return core.SlotAt(s, t) }
