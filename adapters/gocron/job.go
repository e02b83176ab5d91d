package gocronlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/go-co-op/gocron/v2"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
)

// Options change how [AddJob] works. The zero value, and nil, mean the defaults.
type Options struct {
	// Attempts limits the runs for one tick, on all hosts together. Without RetryDelay, a failed
	// run is repeated only by another host. Default: 0, no limit.
	Attempts int

	// MaxTime limits one attempt; see [core.JobOptions]. Default: 0, no limit.
	MaxTime time.Duration

	// RetryDelay is the time between two attempts; see [core.JobOptions]. Default: 0, none.
	RetryDelay time.Duration

	// Grace is how long after a tick the job is overdue; see [core.JobOptions]. Default: 0, five
	// minutes, and one interval more if Gocron has a [gocron.WithIntervalFromCompletion].
	Grace time.Duration

	// CatchUp is how late a scheduler that starts still runs a tick that no host has begun, or that
	// has failed; see [core.JobOptions]. Default: 0, it only takes over a run that was cut short.
	CatchUp time.Duration

	// Terms are those of the job's lock; see [core.WithTerms]. Default: those of the provider.
	Terms core.Terms

	// Gocron has further options of the job, such as event listeners. AddJob sets the name and
	// the locker.
	Gocron []gocron.JobOption
}

// AddJob adds a job to s that runs on one host at each tick of its schedule. It is a [core.Job]
// of that name, so its runs are recorded and reported to the provider's observer, and fn's context
// ends if the lock is lost. If fn panics, the panic goes on to gocron, and no other host runs that tick.
//
// All hosts must define the same ticks. Those of a [gocron.DurationJob] or of "@every" may have
// any offset: the job runs once in each multiple of the duration. With
// [gocron.WithIntervalFromCompletion] the ticks are further apart, so some multiples have no run.
// A [gocron.DurationRandomJob] is refused. The scheduler must not have an elector. A run outside the
// schedule, such as by RunNow, counts as the last tick, and is an error before the first one.
//
// So that hosts agree, AddJob computes the ticks of cron, daily, weekly and monthly jobs itself, and
// [gocron.Scheduler.Jobs] lists them all as cron jobs:
//
//   - An interval, such as every second week, counts from January 1, 1970, and not from the start of
//     the scheduler. To choose the weeks, put the same [gocron.WithStartDateTimePast] into the
//     [Options] of all hosts.
//   - Daylight saving time is treated as by cron(8); see [core.InZone]. This does not apply with a
//     [gocron.WithCronImplementation], or if the Options have a [gocron.WithDaylightSavingsTimePolicy]
//     and the interval is 1.
//
// A host that finds the job running elsewhere does not wait in gocron, where it would occupy a slot
// of [gocron.WithLimitConcurrentJobs]. It stands by in the background until the next tick, and has
// gocron start the job again if the other host fails, dies or is shut down. It waits out a
// RetryDelay in the same way, a lost lock, and a [core.IsMistake] if it has reached the backend before.
//
// When s first starts, it joins a tick whose run is in progress or was cut short, as in a rolling deployment.
// The exceptions are a job with no tick left, and one with [gocron.WithLimitedRuns], which would lose a run.
// To catch up a tick that no host has begun, the job needs an interval or ticks that AddJob computes. Only
// the latter are counted if they are missed.
//
// A host waits in gocron only in these cases:
//
//   - With [gocron.WithLimitedRuns] in the [Options], because gocron counts every start as a run. Each
//     host has that many ticks. The record does not know the limit, so the job is overdue after the
//     last of them, until [core.Job.Reset].
//   - At the last tick before a [gocron.WithStopAt], because gocron removes the job when that tick
//     begins. A shutdown does not end fn's context then. In singleton mode, or with
//     [gocron.LimitModeWait], gocron may drop that tick.
//
// gocron receives the error of fn, or the reason why the job could not be run; see
// [gocron.AfterJobRunsWithError]. A tick that is paused or that another host runs is not an error, unless
// that host has another schedule ([core.ErrOtherSchedule]). By default gocron drops these errors. So they
// also go to [log/slog.Default], unless the Options have that listener or the provider has an observer.
func AddJob(s gocron.Scheduler, locks core.LockProvider, name string, definition gocron.JobDefinition,
	fn func(ctx context.Context) error, opts *Options,
) (gocron.Job, error) {
	j := &job{locks: locks, name: name, fn: fn, opts: *cmp.Or(opts, new(Options)), begun: make(chan struct{})}
	j.restarter = core.Restarter{AfterLoss: true, AfterOutage: true, AfterMistake: true, MistakeRetries: 3, AfterBusy: true}
	j.begin = sync.OnceFunc(func() { close(j.begun) })
	j.mu.Lock() // A scheduler that is running may tick at once.
	defer j.mu.Unlock()
	ticks, shared, options := sharedTicks(s, definition, slices.Clone(j.opts.Gocron))
	if ticks != nil {
		ticks.onNext = sync.OnceFunc(func() { go j.takeOver(s) })
	}
	added, err := s.NewJob(shared, gocron.NewTask(j.run), append(options, gocron.WithName(name), gocron.WithDistributedJobLocker(j))...)
	if err != nil {
		return nil, err
	}
	if _, random := added.Schedule().(gocron.DurationRandomJobSchedule); random {
		return nil, errors.Join(j.invalid("hosts cannot share random ticks"), s.RemoveJob(added.ID()))
	}
	if ticks != nil {
		if j.schedule = ticks.schedule; ticks.calendar != nil {
			added = calendarJob{added, scheduleOf(definition, ticks.zone)}
		}
	}
	j.interval, j.limited = interval(added.Schedule()), hasOption(options, gocron.WithLimitedRuns(1))
	if j.opts.Grace == 0 && hasOption(options, gocron.WithIntervalFromCompletion()) {
		j.opts.Grace = j.interval + 5*time.Minute // The next tick is late by the length of the run.
	}
	j.listened = hasErrorListener(options)
	j.added = added
	if j.schedule == nil {
		go j.takeOver(s)
	}
	return added, nil
}

// A job is one call of AddJob.
type job struct {
	locks core.LockProvider
	name  string
	fn    func(ctx context.Context) error
	opts  Options

	interval time.Duration // 0: the ticks are at fixed times
	limited  bool          // gocron limits the number of starts
	listened bool          // the options have a listener for errors

	unreadable sync.Once // see logUnreadable

	restarter core.Restarter // decides whether a start is followed by a standby
	begun     chan struct{}  // is closed when gocron first starts the job
	begin     func()         // closes begun

	mu       sync.Mutex
	added    gocron.Job
	schedule core.Schedule // nil: only gocron knows the ticks
	last     tick          // the last one that gocron has started
	stops    bool          // last is the last tick before the time of gocron.WithStopAt
	standby  *standby      // or nil
	awaited  time.Time     // the tick for which catchUp has started a goroutine
}

// A standby is the goroutine that stands by for a slot.
type standby struct {
	slot    time.Time
	cancel  context.CancelFunc
	retryAt time.Time // when the RetryDelay after the last attempt ends; guarded by job.mu
	reason  error     // why the last start has not done the job; guarded by job.mu
}

// A tick is a slot, and the time of the next tick on this host, which is zero if there is none.
// It is all that a core.Job needs of a schedule.
type tick struct{ slot, next time.Time }

// Next implements core.Schedule.
func (t tick) Next(after time.Time) time.Time {
	for _, due := range []time.Time{t.slot, t.next} {
		if due.After(after) {
			return due
		}
	}
	return time.Time{}
}

// An intervalTick is a tick whose offset in its slot differs between hosts.
type intervalTick struct {
	tick
	length time.Duration
}

// HasSlot tells core whether a slot, and the next tick of the host that has started it, fit the
// interval. next is zero before a stop. The record has both times in whole milliseconds.
func (t intervalTick) HasSlot(slot, next time.Time) bool {
	exact := slot.Add(time.Millisecond - time.Nanosecond).Truncate(t.length)
	gap := next.Sub(exact)
	return !exact.Before(slot) && (next.IsZero() || gap > t.length-time.Millisecond && gap < 2*t.length)
}

// Lock implements gocron.Locker, and locks nothing. It is the only moment at which gocron still
// lists the time for which it starts the job.
func (j *job) Lock(ctx context.Context, _ string) (gocron.Lock, error) {
	j.begin()
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.added == nil {
		return nil, j.invalid("the job was refused")
	}
	now := time.Now().Add(100 * time.Millisecond) // A timer can be a little ahead of the wall clock.
	// The list begins with the ticks that gocron has dropped since the last run.
	for count := 2; ; count *= 4 {
		times, err := j.added.NextRuns(count)
		if err != nil {
			return nil, err
		}
		past := slices.IndexFunc(times, func(t time.Time) bool { return t.IsZero() || t.After(now) })
		switch {
		case past < 0 && len(times) == count:
			continue
		case past < 0 && len(times) > 0:
			j.setTick(times[len(times)-1], time.Time{})
			j.stops = true
		case past == 0:
			j.catchUp(ctx, times[0])
		case past > 0:
			j.setTick(times[past-1], times[past])
		}
		return j, nil
	}
}

// catchUp is for a start before the coming tick. That may be a call of RunNow. But if the wall clock
// was set back, it is gocron's timer, and gocron will not start the job at that tick again. So a
// goroutine, which ends with ctx, starts the job after the tick unless gocron has done that.
func (j *job) catchUp(ctx context.Context, at time.Time) {
	if at.IsZero() || at.Equal(j.awaited) {
		return
	}
	j.awaited = at
	before := j.last
	go func() {
		_ = driver.Sleep(ctx, time.Until(at.Add(500*time.Millisecond)))
		j.mu.Lock()
		missed := j.last == before
		j.awaited = time.Time{}
		j.mu.Unlock()
		if missed && ctx.Err() == nil {
			_ = j.added.RunNow()
		}
	}()
}

// Unlock implements gocron.Lock.
func (j *job) Unlock(context.Context) error { return nil }

// setTick ignores the tick of gocron.WithStartImmediately, which is another time on each host.
func (j *job) setTick(at, next time.Time) {
	if j.interval > 0 {
		if !next.IsZero() {
			next = at.Add(j.interval) // gocron's list has a longer gap after the machine has slept.
		}
		j.last = tick{at.Truncate(j.interval), next}
		return
	}
	switch schedule := j.added.Schedule().(type) {
	case gocron.OneTimeJobSchedule:
		if slices.ContainsFunc(schedule.StartAt, at.Equal) {
			j.last = tick{at, next}
		}
	default:
		if at.Nanosecond() == 0 {
			j.last = tick{at, next}
		}
	}
}

// interval returns the time between ticks that count from the start of each scheduler, or 0 if
// the schedule has fixed times.
func interval(schedule gocron.JobSchedule) time.Duration {
	switch schedule := schedule.(type) {
	case gocron.DurationJobSchedule:
		return schedule.Duration
	case gocron.CronJobSchedule:
		_, every, _ := strings.Cut(schedule.Crontab, "@every ")
		if d, err := time.ParseDuration(strings.TrimSpace(every)); err == nil {
			return max(d.Truncate(time.Second), time.Second) // as gocron's parser rounds it
		}
	}
	return 0
}

// run is the task that gocron calls. ctx ends when the job is removed or the scheduler stops.
func (j *job) run(ctx context.Context) error {
	j.begin() // A scheduler with an elector does not call Lock.
	j.mu.Lock()
	t, stops, schedule := j.last, j.stops, j.schedule
	j.mu.Unlock()
	if t.slot.IsZero() {
		return j.logged(ctx, j.invalid("this run belongs to no tick of the schedule, or the scheduler has an elector"))
	}
	// The whole schedule lets core notice a host with another one. It is wrong for a tick at a start
	// date, before a stop, and if the job has a gocron.Cron of its own.
	if j.interval > 0 {
		schedule = intervalTick{t, j.interval}
	} else if schedule == nil || !schedule.Next(t.slot.Add(-time.Nanosecond)).Equal(t.slot) || !schedule.Next(t.slot).Equal(t.next) {
		schedule = t
	}
	o := j.opts
	opts := &core.JobOptions{Attempts: o.Attempts, MaxTime: o.MaxTime, RetryDelay: o.RetryDelay, Grace: o.Grace, Terms: o.Terms, Wait: -1}
	if stops { // gocron has removed the job and ended ctx, so it would not start the job for a standby.
		ctx, opts.Wait = context.WithoutCancel(ctx), 0
	}
	if j.limited { // A start for a standby would use up a run, and the end of the last one removes the job.
		opts.Wait = 0
	}
	call, endCall := context.WithCancel(ctx)
	defer endCall()
	var ran, retries bool
	var hold core.Handle
	var result error
	shared := core.NewJob(j.locks, j.name, schedule, opts)
	err := shared.RunSlot(call, t.slot, func(ctx context.Context) error {
		ran = true
		hold = core.HandleFromContext(ctx)
		j.endStandby(t)
		result = j.fn(ctx)
		if retries = opts.Wait < 0 && o.RetryDelay > 0 && (result != nil || ctx.Err() != nil); retries {
			endCall() // Otherwise core would wait out the delay in gocron.
		}
		return result
	})
	ended := core.StartResult{Slot: t.slot, Err: err, Ran: ran, RetryPending: retries && err != nil}
	if ran {
		ended.HoldErr = hold.Err()
	}
	_, again := j.restarter.Next(ended)
	standsBy := again && opts.Wait < 0
	if standsBy {
		j.beginStandby(ctx, shared, t, ended)
	} else {
		j.endStandby(t)
	}
	busy := !ran && errors.Is(err, core.ErrNotAcquired)
	paused := !ran && errors.Is(err, core.ErrPaused)
	doneElsewhere := errors.Is(err, core.ErrDone) && !errors.Is(result, core.ErrDone) && !errors.Is(err, core.ErrOtherSchedule)
	if busy || paused || doneElsewhere {
		return nil
	}
	if standsBy && !ran { // The standby logs the error if the tick is lost.
		return err
	}
	return j.logged(ctx, err)
}

// logged returns err for gocron, and logs it if gocron would drop it. A shutdown is no failure.
func (j *job) logged(ctx context.Context, err error) error {
	if err != nil && !j.listened && !errors.Is(err, ctx.Err()) {
		driver.LogError(ctx, j.locks.NewLock(j.name), "job failed", err)
	}
	return err
}

// beginStandby starts a goroutine that has gocron run the job whenever the lock is free and the
// slot is not done. The goroutine ends with ctx, at the next tick, or after a run on this host.
// ended is the result of the start that has not done the job.
func (j *job) beginStandby(ctx context.Context, shared *core.Job, t tick, ended core.StartResult) {
	j.mu.Lock()
	defer j.mu.Unlock()
	s := &standby{slot: t.slot, reason: ended.Err}
	if ended.RetryPending {
		s.reason = nil // The function's error says nothing about the backend.
		s.retryAt = time.Now().Add(j.opts.RetryDelay)
	} else if delay, ok := errors.AsType[*core.RetryDelayError](ended.Err); ok {
		s.retryAt = delay.Until
	}
	switch old := j.standby; {
	case old == nil:
	case old.slot.Equal(t.slot):
		old.retryAt = s.retryAt
		old.reason = s.reason
		return
	case old.slot.After(t.slot):
		return
	default:
		old.cancel()
	}
	if t.next.IsZero() {
		ctx, s.cancel = context.WithCancel(ctx)
	} else {
		ctx, s.cancel = context.WithDeadline(ctx, t.next)
	}
	j.standby = s
	waiting := j.restarter.Context(ctx)
	go func() {
		defer s.cancel()
		j.standBy(ctx, waiting, shared, s)
		j.mu.Lock()
		if j.standby == s {
			j.standby = nil
		}
		last := s.reason
		j.mu.Unlock()
		tickIsOver := !t.next.IsZero() && !time.Now().Before(t.next)
		if tickIsOver && !j.listened && errors.Is(last, core.ErrUnavailable) {
			driver.LogError(ctx, j.locks.NewLock(j.name), "job was not started", last)
		}
	}()
}

// standBy is the goroutine of a standby. waiting is the context of its waits for the lock.
func (j *job) standBy(ctx, waiting context.Context, shared *core.Job, s *standby) {
	for {
		j.mu.Lock()
		retryAt := s.retryAt
		j.mu.Unlock()
		if _ = driver.Sleep(ctx, time.Until(retryAt)); ctx.Err() != nil {
			return
		}
		err := core.Do(waiting, j.locks.NewLock(j.name), func(context.Context) error { return nil })
		status, statusErr := shared.Status(ctx)
		if ctx.Err() != nil || errors.Is(err, core.ErrClosed) || statusErr == nil && !status.Done.Before(s.slot) {
			return
		}
		// The run reports what is wrong with the backend. gocron drops the request if it is at its limit.
		_ = j.added.RunNow()
		_ = driver.Sleep(ctx, time.Second)
	}
}

func (j *job) endStandby(t tick) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.standby != nil && j.standby.slot.Equal(t.slot) {
		j.standby.cancel()
		j.standby = nil
	}
}

func (j *job) invalid(reason string) error {
	return &core.Error{Op: "job", Name: j.name, Err: fmt.Errorf("%w: %s", core.ErrInvalid, reason)}
}
