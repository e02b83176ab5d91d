package core

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core/internal/calendar"
	"github.com/distlock/distlock-go/core/internal/decide"
	"github.com/distlock/distlock-go/core/internal/runrecord"
)

// A Job runs a function once for each slot of a [Schedule], however many hosts start it, and
// keeps a record of its runs. Every host calls [Job.Loop], or lets cron, a scheduler or a ticker
// call [Job.Run]. The [Observer] of the provider receives its events, such as
// [EventJobFailed].
//
// The job holds the [Lock] of its name while the function runs, and stores the last slot that
// was done in the lock's [Value], exactly as [Once] does. The run record, the history and the list
// of jobs are the values of internal locks, whose names begin with "\x00distlock\x00". So jobs work
// on every backend whose locks have values.
//
// A Job is only a reference: making one does no I/O, and several goroutines may use it at once.
type Job struct{ ref jobRef }

// NewJob returns the job of that name. All hosts must give it the same schedule; see
// [ErrOtherSchedule]. The schedule may be nil for a caller of only [Job.Status], [Job.History], [Job.Pause],
// [Job.Resume], [Job.Skip], [Job.Retire] and [Job.Reset]. If the name, the schedule or an option is not valid,
// the methods fail with an error that matches [ErrInvalid].
func NewJob(locks LockProvider, name string, schedule Schedule, opts *JobOptions) *Job {
	return &Job{*newJobRef(locks, name, schedule, opts)}
}

// Lock returns the lock that the job holds while its function runs, for [HandleOf]. The lock's [Value] belongs to the job.
func (j *Job) Lock() Lock { return j.ref.lock }

// Loop runs fn at each due time, as [Job.Run] does, until ctx ends. Call it on every host. Between
// runs it holds no lock, and sends only the reads by which it follows a deployment that changes the schedule.
// It reads the wall clock at least once a minute, so it
// follows a step of the clock or a suspended machine within that time.
//
// When the loop begins:
//
//   - A job that the backend does not know is listed, and first runs at its next due time. With a
//     period, the current one is due.
//   - The current slot of a known job runs now, unless it is done or paused, has no attempts left, or
//     is later than JobOptions.CatchUp allows. A changed schedule is no reason to catch up.
//   - Earlier slots never run; see JobRun.Missed.
//
// Failed runs, outages and a lock whose value is not a job's do not end the loop. They go to the
// provider's [Observer], or to [log/slog.Default] if there is none.
// A run that has lost its lock is started again. A panic goes on, as with Run.
// JobOptions.Wait and Standbys do not apply. The context of fn ends with ctx,
// unless JobOptions.Drain is set.
//
// Loop returns when fn is not running. The error is that of ctx, or nil if the job is never due again.
// It matches [ErrClosed] if a start finds the provider closed. Loop fails at once with [ErrInvalid],
// and if its first requests meet a mistake; see [IsMistake].
func (j *Job) Loop(ctx context.Context, fn func(ctx context.Context) error) error {
	ref := j.ref
	ref.log.scheduled = true
	ref.log.loop = true
	return newJobLoop(&ref, fn).run(ctx)
}

// Pending returns the slot of a known job that [Job.Loop] would start if it began now, or the zero
// time. It only reads. A scheduler that is starting passes the slot to [Job.RunSlot].
func (j *Job) Pending(ctx context.Context) (time.Time, error) {
	cal, err := j.ref.checkedCalendar()
	if err != nil {
		return time.Time{}, err
	}
	stored, err := j.ref.readStored(ctx, j.ref.readRecord)
	if err != nil {
		return time.Time{}, err
	}
	// A job is known if it has been started, or listed by a loop, since its last reset. Join is the decision
	// that a loop makes when it begins.
	start := j.ref.start(cal.Current(), cal.Now)
	if stored.Known() && !stored.Record.Retired && start.Join(cal, stored) == decide.StartNow {
		return start.Slot, nil
	}
	return time.Time{}, nil
}

// Run runs fn for the slot that is due, which is that of [SlotAt], under the job's lock as [Do]
// does, and returns the error of fn. While another host runs the job, Run waits, and takes over if
// that host fails or dies; see [Once] for when that repeats a run.
//
// If fn returns nil within JobOptions.MaxTime, the slot is done. If ctx was cancelled by then, the
// run is recorded as stopped; see [ErrStopped]. A deadline of ctx does not have that effect, because fn
// may be meant to work until then. If fn panics, the panic is recorded and then goes on.
// The slot has no attempts left after that, so that one defect does not end the program on every host.
//
// If fn is not called, the error says why. It matches [ErrDone] if the slot is done, which is
// the normal result on all hosts but one. Otherwise it matches [ErrNoAttemptsLeft],
// [ErrOvertaken], [ErrFutureSlot], [ErrPaused], or is that of the lock or the backend. fn is called only after
// the run record has been written.
//
// Without JobOptions.RetryDelay, one call makes at most one attempt. With it, the error is that of the
// call's last attempt, or matches ErrDone if another host has succeeded since.
//
// A start that is early waits for its due time. If JobOptions.Wait or the deadline of ctx would end
// before that, fn runs at once.
//
// With a period, a start shortly before the end of a period that was done about a whole period
// ago counts as an early start of the next period. Run waits until that period has begun.
func (j *Job) Run(ctx context.Context, fn func(ctx context.Context) error) error {
	cal, err := j.ref.checkedCalendar()
	if err != nil {
		return err
	}
	c := newJobCall(&j.ref, cal.PlanAt(cal.Now), cal.Now)
	c.mayBeEarly = true
	return c.run(ctx, fn)
}

// RunSlot is [Job.Run] for a caller that knows which due time it was started for, as some
// schedulers do.
func (j *Job) RunSlot(ctx context.Context, slot time.Time, fn func(ctx context.Context) error) error {
	cal, err := j.ref.checkedCalendar()
	if err != nil {
		return err
	}
	ref := j.ref
	ref.log.scheduled = true
	return newJobCall(&ref, cal.Plan(slot), cal.Now).run(ctx, fn)
}

// Force makes one attempt for the latest slot that has begun, even if that slot is done or paused, has no
// attempts left or is in a retry delay, and even if a future slot is recorded. It waits for the lock
// like any run, but does not give up when the next slot is due, and is not limited by
// JobOptions.Standbys. If fn fails, what was done before stays done. If fn succeeds, a slot that is
// more than five minutes ahead no longer counts as done.
func (j *Job) Force(ctx context.Context, fn func(ctx context.Context) error) error {
	cal, err := j.ref.checkedCalendar()
	if err != nil {
		return err
	}
	c := newJobCall(&j.ref, cal.Current(), cal.Now)
	c.Force = true
	c.GiveUp = time.Time{}
	return c.run(ctx, fn)
}

// ReportFailedStart is for a host that cannot call [Job.Run], for example because a program is missing.
// It lists the job, which is unhealthy until its next run. It uses no attempt, so other hosts can still
// run the slot, and changes nothing if one of them has begun that. cause must not be nil.
func (j *Job) ReportFailedStart(ctx context.Context, cause error) error {
	cal, err := j.ref.checkedCalendar()
	if err != nil {
		return err
	}
	done, err := readDone(ctx, j.ref.lock)
	if err != nil {
		return err
	}
	start := j.ref.start(cal.PlanAt(cal.Now), cal.Now)
	return j.ref.amendAndList(ctx, func(r runrecord.Record) runrecord.Record {
		return start.Fail(cal, decide.Stored{Record: r, Done: done}, cause)
	})
}

// Pause keeps all hosts from starting the job until that time, which replaces the end of a present
// pause. Their starts fail with [ErrPaused], and the slots that become due meanwhile are not caught up,
// except that [Job.Run] after the pause still runs the current period.
// A run that is starting or in progress goes on. [Job.Force], [Once] and releases without Pause ignore
// the pause. The error matches [ErrInvalid] unless until is within the next 366 days.
func (j *Job) Pause(ctx context.Context, until time.Time) error {
	now := j.ref.now()
	if !until.After(now) || until.Sub(now) > 366*calendar.Day { // A value is only kept for 400 days.
		return j.ref.failed(fmt.Errorf("%w: the pause ends at %s; it must end within the next 366 days", ErrInvalid, until.Format(time.RFC3339)))
	}
	return j.ref.endPauseAt(ctx, now, until)
}

// Resume ends the job's pause, if it has one. The job runs again at its next due time.
func (j *Job) Resume(ctx context.Context) error {
	now := j.ref.now()
	return j.ref.endPauseAt(ctx, now, now)
}

// Skip makes every slot that has begun count as done, without a run, even if its last attempt has failed or was interrupted.
// Call it after restoring the backend from a backup, which does not know what has run since. The job next runs at its next
// due time, or in its next period, and is [JobSkipped] until then. The history, a pause and a retirement are kept.
// Skip changes nothing if the current slot is done. It waits for the lock like any run.
//
// Skip stores the time of the call as the last slot that was done, so it needs no schedule, and [Once] and all releases
// obey it. That one write decides, and never lowers the value. After an error or a crash, call Skip again. If only the write
// of the record was lost, the job shows as succeeded. A clock that is ahead also skips the slots up to its time; see [ErrFutureSlot].
func (j *Job) Skip(ctx context.Context) error {
	return j.ref.skip(ctx)
}

// Retire says that no host is meant to start the job any more. The job keeps its history and what it has done, and
// counts as healthy. Any later start ends the retirement. [Job.Loop] then waits for the next due time or period: it does not take over
// a run that was interrupted or has failed, and no slot in between counts as missed.
// Retire does nothing to a job that is unknown, and does not wait for a run.
//
// It is one write of the run record, which may be repeated. It never keeps a running loop from its next due time.
func (j *Job) Retire(ctx context.Context) error {
	return j.ref.retire(ctx)
}

// Reset forgets what was done and the run record, so the next start runs the job. [ListJobs]
// leaves the job out until then. The history and a pause are kept. Reset waits for the lock like any run.
//
// If the lock has a value that is not a job's, Reset keeps that value and fails with an error that
// matches [ErrInvalid]. ListJobs leaves the job out all the same.
func (j *Job) Reset(ctx context.Context) error {
	return j.ref.reset(ctx)
}

// Status returns the status of the job. It takes no lock. A run is reported as interrupted only
// if the provider is an [Inspector], as those of all backends are, and the login may inspect locks.
// Otherwise such a run is reported as running.
func (j *Job) Status(ctx context.Context) (JobStatus, error) {
	return j.ref.status(ctx)
}

// History returns the last 20 attempts, the newest first. It takes no lock. Runs of [Once] are not
// in the history. An attempt is also missing if the history could not be written, which
// [EventJobNotRecorded] reports, or if a release without a history made the attempt after it.
func (j *Job) History(ctx context.Context) ([]JobRun, error) {
	record, _, err := j.ref.observeRecord(ctx)
	if err != nil {
		return nil, err
	}
	runs, err := j.ref.history().runs(ctx, record)
	if err != nil {
		return nil, j.ref.failed(err)
	}
	return runs, nil
}

// ListJobs returns the status of every job that a [Job] has started or scheduled and that was not reset since,
// in order of name. A job stays in the list for at least a year after its last run. Jobs whose
// names are longer than 1000 bytes are not listed; [Job.Status] works for them. A job whose lock
// has another kind of value is listed only after a start has failed for that reason, as [JobBlocked].
//
// A job is listed before its first run starts, unless the list is busy. Then it is added during the
// run, and the call waits for that for up to two minutes after it has released the lock.
// [EventJobNotRecorded] reports a failure, which the next run repairs.
//
// ListJobs inspects the lock of each job that is running, at most four at a time.
func ListJobs(ctx context.Context, locks LockProvider) ([]JobStatus, error) {
	all, err := listedStatuses(ctx, jobList{locks})
	if err != nil {
		return nil, &Error{Op: "list jobs", Err: withoutName(err)}
	}
	slices.SortFunc(all, func(a, b JobStatus) int { return strings.Compare(a.Name, b.Name) })
	// After a crash a job may have two entries.
	return slices.CompactFunc(all, func(a, b JobStatus) bool { return a.Name == b.Name }), nil
}

// listedStatuses returns a status for each entry of the list, except for those in the state JobNeverRun.
func listedStatuses(ctx context.Context, l jobList) (all []JobStatus, err error) {
	count, err := ReadValue(ctx, l.countLock())
	if err != nil {
		return nil, err
	}
	// A batch is read concurrently, so that backends can combine the requests.
	const batch = 64
	inspects := make(throttle, maxInspects)
	last := parseCount(count.Text)
	for first := 1; first <= last; first += batch {
		size := min(batch, last-first+1)
		found := make([]JobStatus, size)
		errs := make([]error, size)
		var reads sync.WaitGroup
		for i := range size {
			reads.Go(func() { found[i], errs[i] = listedStatus(ctx, l, first+i, inspects) })
		}
		reads.Wait()
		for i, err := range errs {
			if err != nil {
				return nil, fmt.Errorf("entry %d: %w", first+i, withoutName(err))
			}
		}
		all = append(all, slices.DeleteFunc(found, func(s JobStatus) bool { return s.State == JobNeverRun })...)
	}
	return all, nil
}

// listedStatus returns the status of the job in entry n of the list. The state is JobNeverRun if the entry names no
// job. inspects limits the concurrent calls of Inspect.
func listedStatus(ctx context.Context, l jobList, n int, inspects throttle) (JobStatus, error) {
	none := JobStatus{State: JobNeverRun}
	name, _, err := l.entry(ctx, n)
	if err != nil || name == "" {
		return none, err
	}
	job := newJobRef(l.locks, name, nil, nil)
	job.throttles.inspects = inspects // A wrapper of the provider may hide the provider's own throttle.
	status, err := job.status(ctx)
	if errors.Is(err, errOtherUse) {
		// The lock's value is not a job's. That matters only if somebody still starts the job, and was refused.
		r, err := job.store.read(ctx)
		if err != nil || r.RefusedAt.IsZero() {
			return none, err
		}
		return JobStatus{Name: name, State: JobBlocked, LastSuccess: r.LastSuccess, RefusedAt: r.RefusedAt}, nil
	}
	if errors.Is(err, ErrInvalid) { // The entry has no valid name.
		return none, nil
	}
	return status, err
}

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

	// CatchUp says how late [Job.Loop] may still start a slot, as when no host was up at the due time.
	//
	//   - 0, the default: until the next slot is due.
	//   - Positive: for this long after the due time, or after the slot's last failure.
	//   - Negative: the loop does not catch up. It also leaves out a slot that becomes due during the
	//     previous run, which then does not count as missed. A retry that RetryDelay asks for is still made.
	//
	// Whatever the value, a loop takes over a run that a crash, a shutdown or a lost lock has cut short.
	// And a loop that was running at the due time may be five minutes late, and waits out an outage.
	CatchUp time.Duration

	// Drain lets a function that is running finish when the context of the call ends: its own context
	// then ends only at MaxTime or with the lock. No further attempt starts. Default: false.
	Drain bool

	// Command says what the function does, so that two jobs that share a name by mistake are noticed;
	// see [ErrOtherCommand]. Only a hash of 24 bits is stored. Default: "", which is never compared.
	Command string

	// Environment says where the function runs, so that two applications that share a job by mistake are noticed;
	// see [ErrOtherEnvironment]. Only a hash of 24 bits is stored. Default: "", which is never compared.
	Environment string

	// NoRetry makes a failure final for its slot, as under cron: after the function has returned an error or has
	// reached MaxTime, no host repeats it, and their calls fail with [ErrNoAttemptsLeft]. A run that a crash, a cancelled
	// context or a lost lock has cut short is still taken over, within Attempts; see also [ErrInterrupted].
	// A deadline of the context counts as a time limit.
	// All hosts must set NoRetry, and it excludes RetryDelay. Default: false, each waiting host makes an attempt.
	NoRetry bool

	// Since is when the program has started, if it could call [Job.Loop] only later, as after waiting for the
	// backend. A new job then runs for a due time in between. Default: the time of the call.
	Since time.Time

	// Group is stored with each start, so that a scheduler can find its own jobs by [ListJobs], and retire those that it
	// no longer has. It has up to 16 lower-case letters, digits and hyphens. distlock cron uses "cron". Default: "".
	Group string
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
	case o.NoRetry && o.RetryDelay > 0:
		return fmt.Errorf("%w: NoRetry forbids the retries that RetryDelay asks for; set one of them", ErrInvalid)
	case len(o.Group) > 16 || strings.Trim(o.Group, "abcdefghijklmnopqrstuvwxyz0123456789-") != "":
		return fmt.Errorf("%w: Group is %q; it may have 16 lower-case letters, digits and hyphens", ErrInvalid, o.Group)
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
