package gocronlock

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/go-co-op/gocron/v2"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
)

// A Locker lets one scheduler of many run each job. It is a [gocron.Locker], for
// [gocron.WithDistributedLocker] or [gocron.WithDistributedJobLocker]. New code should use
// [AddJob]: gocron gives a Locker neither the schedule of a job nor its result.
//
// At each tick a scheduler takes the lock "gocron:" plus the job's name, so all schedulers
// must give the job the same name; see [gocron.WithName]. While one runs the job, the others
// wait. Then they skip it, because the value of the lock has the time of that run. If the
// process dies, loses the lock, or is shut down during the run, a waiting scheduler runs the job
// again from its start. A job that fails counts as run, and a job does not learn that its lock
// was lost.
type Locker struct {
	locks core.LockProvider
	apart time.Duration
}

// NewLocker returns a Locker that takes its locks from the given provider.
//
// Two ticks, each by the clock of its host, are the same run if the time between them is less than
// the argument apart. Choose half of the time between two runs of the job: a job whose interval is
// shorter than apart loses runs. A scheduler waits at most twice that long, which is until its next
// tick, so give jobs with different schedules different Lockers.
func NewLocker(locks core.LockProvider, apart time.Duration) *Locker {
	return &Locker{locks: locks, apart: apart}
}

// Lock waits until this scheduler may run the job. If another one has run it, the
// error matches [core.ErrDone]. Anything else that keeps the scheduler from running the
// job is an error too; [gocron.AfterLockError] receives it. gocron drops the error by default, so it
// also goes to [log/slog.Default], unless the provider has an observer.
func (l *Locker) Lock(ctx context.Context, job string) (gocron.Lock, error) {
	lock := l.locks.NewLock("gocron:" + job)
	r, err := l.acquire(ctx, lock)
	elsewhere := errors.Is(err, core.ErrDone) || errors.Is(err, core.ErrNotAcquired)
	if err != nil && !elsewhere && ctx.Err() == nil {
		driver.LogError(ctx, lock, "job was not started", err)
	}
	return r, err
}

func (l *Locker) acquire(ctx context.Context, lock core.Lock) (gocron.Lock, error) {
	r := run{lock: lock, tick: time.Now(), jobErr: ctx.Err}
	if l.apart <= 0 {
		return nil, r.failed(fmt.Errorf("%w: two runs are %v apart; it must be above 0", core.ErrInvalid, l.apart))
	}
	// A waiting scheduler occupies one of gocron's concurrent jobs, and misses its own ticks.
	ctx, cancel := context.WithDeadline(ctx, r.tick.Add(l.apart).Add(l.apart))
	defer cancel()
	standby := driver.AsStandby(ctx)
	for {
		var err error
		if r.hold, err = lock.Acquire(standby); err != nil {
			return nil, err
		}
		if err = l.check(ctx, &r, lock); err == nil {
			return &r, nil
		}
		released := r.hold.Release(context.WithoutCancel(ctx))
		// The hold may not survive an outage during the check. Another scheduler may run the job by now.
		if !errors.Is(err, core.ErrLost) {
			return nil, errors.Join(err, released)
		}
	}
}

// check returns nil if the job is to be run, and the run can be recorded.
func (l *Locker) check(ctx context.Context, r *run, lock core.Lock) error {
	value, err := core.ReadValue(ctx, lock)
	if err != nil {
		return err
	}
	var last time.Time
	if text, ok := strings.CutPrefix(value.Text, valuePrefix); value.Text != "" && (!ok || last.UnmarshalText([]byte(text)) != nil) {
		return r.failed(fmt.Errorf("%w: the value of the lock is %q, so it is used for something else", core.ErrInvalid, value.Text))
	}
	// A run for a later tick covers this tick too. A time far ahead comes from a clock that was wrong.
	if r.tick.Sub(last) < l.apart && time.Until(last) < l.apart {
		return r.failed(&core.DoneError{Slot: last})
	}
	// A process that may lock but not write would run the job, and so would every other one.
	if err := core.WriteValue(ctx, r.hold, value.Text); err != nil {
		return r.failed(fmt.Errorf("the job was not started, because its run could not be recorded: %w", err))
	}
	return r.hold.Err()
}

// valuePrefix begins the value of the lock; the tick of the last run follows.
const valuePrefix = "gocron 1 "

// writeTimeout is how long Unlock tries to record the run.
const writeTimeout = 10 * time.Second

// A run is one run of a job.
type run struct {
	lock core.Lock
	tick time.Time // when gocron started the job, by the clock of this host
	hold core.Handle

	jobErr func() error // of the job's context, which gocron passes to Lock and cancels at shutdown
}

// Unlock implements [gocron.Lock]. After a shutdown the job may have stopped half done, so the run is not
// recorded and a waiting scheduler repeats it. Only older versions of gocron show the shutdown in ctx.
func (r *run) Unlock(ctx context.Context) error {
	interrupted := r.jobErr() != nil || ctx.Err() != nil
	return core.Hold(context.WithoutCancel(ctx), r.hold, func(ctx context.Context) error {
		if interrupted {
			return nil
		}
		writing, cancel := context.WithTimeout(ctx, writeTimeout)
		defer cancel()
		err := core.WriteValue(writing, r.hold, valuePrefix+r.tick.UTC().Format(time.RFC3339Nano))
		if err != nil { // gocron ignores the result.
			driver.LogError(ctx, r.lock, "job was not recorded, and may run again", err)
		}
		return err
	})
}

func (r *run) failed(err error) error {
	return &core.Error{Op: "run once", Name: r.lock.Name(), Err: err}
}
