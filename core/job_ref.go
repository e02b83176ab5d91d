package core

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/distlock/distlock-go/core/internal/calendar"
	"github.com/distlock/distlock-go/core/internal/decide"
	"github.com/distlock/distlock-go/core/internal/runrecord"
)

// A jobRef is one job on one provider: its settings, and the requests that need no run. Calls and loops are built on it.
type jobRef struct {
	lock      Lock
	schedule  Schedule
	opts      JobOptions
	store     jobStore
	list      jobList
	throttles jobThrottles
	observer  Observer // or nil
	log       jobLog
	loopBegan time.Time // zero unless this is the copy of a Job.Loop
}

// newJobRef applies the defaults to opts, which may be nil. The job gets the observer, the owner and the log of its
// provider. It does no I/O.
func newJobRef(locks LockProvider, name string, schedule Schedule, opts *JobOptions) *jobRef {
	j := &jobRef{lock: locks.NewLock(name), schedule: schedule, store: newJobStore(locks, name), list: jobList{locks}}
	if opts != nil {
		j.opts = *opts
	}
	if engine, ok := engineOf(j.lock); ok {
		j.observer = engine
		j.opts.Owner = cmp.Or(j.opts.Owner, engine.Owner())
	}
	j.log = jobLog{log: defaultLogOf(j.lock), name: name}
	j.throttles = throttlesOf(j.lock)
	if j.opts.Terms != (Terms{}) {
		j.lock = WithTerms(j.lock, j.opts.Terms)
	}
	if j.opts.Now == nil {
		j.opts.Now = time.Now
	}
	return j
}

// now has no monotonic reading: slots are times on the wall clock.
func (j *jobRef) now() time.Time { return j.opts.Now().Round(0) }

// calendar returns the schedule at this moment.
func (j *jobRef) calendar() calendar.Calendar {
	return calendar.Calendar{Schedule: j.schedule, Now: j.now(), Grace: j.opts.Grace}
}

// checkedCalendar is calendar with an error if the schedule or an option is not valid.
func (j *jobRef) checkedCalendar() (calendar.Calendar, error) {
	cal := j.calendar()
	if err := j.opts.check(); err != nil {
		return cal, j.failed(err)
	}
	if err := cal.Check(); err != nil {
		return cal, j.failed(fmt.Errorf("%w: %w", ErrInvalid, err))
	}
	return cal, nil
}

// start returns what the decisions need to know of a start by this host.
func (j *jobRef) start(p calendar.Plan, called time.Time) decide.Start {
	o := &j.opts
	return decide.Start{
		Plan: p, Called: called, Command: runrecord.Fingerprint(o.Command),
		Attempts: o.Attempts, RetryDelay: o.RetryDelay, CatchUp: o.CatchUp, NoRetry: o.NoRetry,
		Environment: runrecord.Fingerprint(o.Environment), Group: o.Group, Since: o.Since, LoopBegan: j.loopBegan,
	}
}

// owner returns who a record names.
func (j *jobRef) owner() runrecord.Owner {
	o := j.opts.Owner
	if o == (Owner{}) {
		o = ThisProcess()
	}
	return runrecord.ShortOwner(runrecord.Owner(o))
}

func (j *jobRef) history() jobHistory { return jobHistory{j.store} }

// status implements [Job.Status].
func (j *jobRef) status(ctx context.Context) (JobStatus, error) {
	stored, err := j.readStored(ctx, j.observeRecord)
	if err != nil {
		return JobStatus{}, err
	}
	status := publicStatus(j.lock.Name(), stored, j.now())
	if status.LastRun != nil && stored.Record.HasOutput {
		value, err := ReadValue(ctx, j.store.outputLock())
		if err != nil {
			return JobStatus{}, j.failed(err)
		}
		status.Output = runrecord.DecodeOutput(stored.Record.Run, value.Text)
	}
	return status, nil
}

// A recordReader is jobRef.readRecord or jobRef.observeRecord.
type recordReader func(context.Context) (record runrecord.Record, done time.Time, err error)

// readStored adds the pause to what read returns.
func (j *jobRef) readStored(ctx context.Context, read recordReader) (stored decide.Stored, err error) {
	stored.Record, stored.Done, err = read(ctx)
	if err != nil {
		return stored, err
	}
	stored.Pause, err = j.store.readPause(ctx)
	if err != nil {
		return stored, j.failed(err)
	}
	return stored, nil
}

// readRecord returns the record and the last slot that was done, without holding the lock.
func (j *jobRef) readRecord(ctx context.Context) (record runrecord.Record, done time.Time, err error) {
	// A run writes the value before the record, so in this order the value is never behind.
	record, err = j.store.read(ctx)
	if err != nil {
		return record, done, j.failed(err)
	}
	done, err = readDone(ctx, j.lock)
	return record, done, err
}

// observeRecord returns the run record and the last slot that was done, and detects a crash: if the record says
// "running" but nobody holds the lock, the outcome is Interrupted. Only reports need that; a loop that begins starts
// the slot in both cases.
func (j *jobRef) observeRecord(ctx context.Context) (record runrecord.Record, done time.Time, err error) {
	for {
		record, done, err = j.readRecord(ctx)
		if err != nil || record.Outcome != runrecord.Running {
			return record, done, err
		}
		if held, err := j.mayBeHeld(ctx); held || err != nil {
			return record, done, err
		}
		// The lock is free. If the record has changed since it was read, as by a normal end of the run, start over.
		again, err := j.store.read(ctx)
		if err != nil {
			return record, done, j.failed(err)
		}
		if again.SameRun(record) && again.Outcome == runrecord.Running {
			record.Outcome = runrecord.Interrupted
			return record, done, nil
		}
	}
}

// mayBeHeld reports whether the job's lock is held, or the provider cannot or may not tell.
func (j *jobRef) mayBeHeld(ctx context.Context) (bool, error) {
	inspector, ok := unwrapTo[Inspector](j.store.locks)
	if !ok {
		return true, nil
	}
	if err := j.throttles.inspects.enter(ctx); err != nil {
		return false, j.failed(err)
	}
	defer j.throttles.inspects.leave()
	objects, err := inspector.Inspect(ctx, j.lock.Name())
	if Explain(err).Class == Denied {
		return true, nil
	}
	return slices.ContainsFunc(objects, func(o Status) bool { return o.Kind == KindLock && len(o.Holders) > 0 }), err
}

// reset implements [Job.Reset].
func (j *jobRef) reset(ctx context.Context) error {
	waiting, cancel := limitWait(ctx, j.opts.Wait)
	defer cancel()
	_, err := readDone(waiting, j.lock)
	if errors.Is(err, errOtherUse) {
		// The lock is used for something else, and may never be released. So only forget the refused start, for which
		// ListJobs shows the job as blocked.
		updateErr := j.store.update(waiting, func(r runrecord.Record) (runrecord.Record, error) {
			r.RefusedAt = time.Time{}
			return r, nil
		})
		return errors.Join(err, updateErr)
	}
	if err != nil {
		return err
	}
	return j.changeUnderLock(ctx, waiting, func(ctx context.Context, h Handle, _ time.Time) error { return j.forgetRuns(ctx, h) })
}

// forgetRuns moves the last run to the history, and clears the value of the job's lock and then the run record. The
// record keeps only its places in the list and in the history. h holds the job's lock.
func (j *jobRef) forgetRuns(ctx context.Context, h Handle) error {
	var historyErr error
	err := j.store.update(ctx, func(old runrecord.Record) (runrecord.Record, error) {
		cleared := runrecord.Record{Entry: old.Entry}
		cleared.Number, historyErr = j.history().add(ctx, old, writeTimeout)
		return cleared, writeDone(ctx, h, time.Time{})
	})
	if historyErr != nil {
		j.observe(ctx, Event{Type: EventJobNotRecorded, Err: notWritten("the history", historyErr)})
	}
	return err
}

// skip implements [Job.Skip]: it stores the present time as the last slot that was done. It takes the job's lock
// only if the current slot may not be done, and then checks that again.
func (j *jobRef) skip(ctx context.Context) error {
	now := j.now()
	waiting, cancel := limitWait(ctx, j.opts.Wait)
	defer cancel()
	record, done, err := j.readRecord(waiting)
	if err != nil || !decide.NeedsSkip(decide.Stored{Record: record, Done: done}, now) {
		return err
	}
	return j.changeUnderLock(ctx, waiting, func(ctx context.Context, h Handle, done time.Time) error {
		return j.store.update(ctx, func(old runrecord.Record) (runrecord.Record, error) {
			stored := decide.Stored{Record: old, Done: done}
			if !decide.NeedsSkip(stored, now) { // The run that held the lock has succeeded.
				return old, nil
			}
			return decide.Skip(stored, now), writeDone(ctx, h, now)
		})
	})
}

// changeUnderLock waits for the job's lock until waiting ends, and then calls change with the last slot that is done.
func (j *jobRef) changeUnderLock(ctx, waiting context.Context, change func(ctx context.Context, h Handle, done time.Time) error) error {
	h, err := j.acquire(waiting, j.opts.Wait)
	if err != nil {
		return err
	}
	return Hold(ctx, h, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, writeTimeout)
		defer cancel()
		done, err := readDone(ctx, j.lock) // It fails if the value is that of an election.
		if err != nil {
			return err
		}
		if err := change(ctx, h, done); err != nil {
			return j.failed(err)
		}
		return nil
	})
}

func (j *jobRef) retire(ctx context.Context) error {
	status, err := j.status(ctx)
	if err != nil || status.State == JobNeverRun || status.Retired {
		return err
	}
	return j.amendAndList(ctx, decide.Retire)
}

// endPauseAt moves the end of the present pause, or begins one. That is a single write, which may be repeated.
func (j *jobRef) endPauseAt(ctx context.Context, now, until time.Time) error {
	if _, err := readDone(ctx, j.lock); err != nil { // The name may not be that of a job.
		return err
	}
	err := updateValue(ctx, j.store.pauseLock(), acquireBriefly, func(text string) (string, error) {
		return runrecord.DecodePause(text).EndingAt(now, until).Encode(), nil
	})
	if err != nil {
		return j.failed(err)
	}
	return nil
}

// amend changes the record without the job's lock, and reports whether the job is listed. change must
// not touch what describes the last run.
func (j *jobRef) amend(ctx context.Context, change func(runrecord.Record) runrecord.Record) (listed bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	err = j.store.update(ctx, func(r runrecord.Record) (runrecord.Record, error) {
		listed = r.Entry != 0
		if r.IsNew() { // Once the job is listed, its first run would search the whole history for a number.
			r.Number = 1
		}
		return change(r), nil
	})
	return listed, err
}

// amendAndList changes the run record without the job's lock, and adds the job to the list of jobs if it is not
// there. It waits out an outage or a busy list until ctx ends.
func (j *jobRef) amendAndList(ctx context.Context, change func(runrecord.Record) runrecord.Record) error {
	listed := false
	err := j.throttles.others.persist(ctx, func() (err error) {
		listed, err = j.amend(ctx, change)
		return err
	})
	if err == nil && !listed && listable(j.lock.Name()) {
		err = j.addToList(ctx)
	}
	if err != nil {
		return j.failed(err)
	}
	return nil
}

// addToList gives the job a new entry. It waits for a list that is busy until ctx ends.
func (j *jobRef) addToList(ctx context.Context) error {
	entry, err := j.list.newEntry(ctx)
	if err != nil {
		return err
	}
	return j.throttles.others.persist(ctx, func() error {
		if err := j.list.write(ctx, entry, j.lock.Name(), j.now()); err != nil {
			return err
		}
		// If this write fails, the next run adds a duplicate, which ListJobs drops.
		_ = j.store.update(ctx, func(r runrecord.Record) (runrecord.Record, error) {
			r.Entry = entry
			return r, nil
		})
		return nil
	})
}

func (j *jobRef) acquire(ctx context.Context, wait time.Duration) (Handle, error) {
	if wait < 0 {
		return j.lock.TryAcquire(ctx)
	}
	return j.lock.Acquire(ctx)
}

func (j *jobRef) observe(ctx context.Context, e Event) {
	j.log.event(ctx, e)
	if j.observer != nil {
		e.Kind = KindLock
		e.Name = j.lock.Name()
		j.observer.Observe(ctx, e)
	}
}

func (j *jobRef) failed(err error) error {
	return &Error{Op: "job", Name: j.lock.Name(), Err: withoutName(err)}
}
