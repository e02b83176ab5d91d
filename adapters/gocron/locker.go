package gocronlock

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/go-co-op/gocron/v2"

	"github.com/distlock/distlock-go/core"
)

// A Locker lets one scheduler of many run each job. It is a [gocron.Locker], to be
// given to [gocron.WithDistributedLocker] or [gocron.WithDistributedJobLocker].
//
// A scheduler whose turn it is takes the lock "gocron:" and the job's name, so all
// schedulers must give the job the same name; see [gocron.WithName]. While one runs
// the job, the others wait. Then they skip it, because the one that ran it has left the
// time of its run in the word of the lock. If its process dies or loses the lock, the
// next one runs the job, again from its start. So a job is run at least once, and a
// second time only after such a fault.
//
// gocron does not tell a Locker that a job has failed, so a failed job counts as run. Nor
// does a job learn that its lock was lost. Where either matters, schedule the job on
// every host without a Locker, and let it call [core.Once].
type Locker struct {
	locks core.LockProvider
	apart time.Duration
}

// NewLocker returns a Locker that has its locks from the given provider.
//
// Two runs that begin within the given time of each other are the same one, each by the
// clock of its host. Choose half of the time between two runs of the job that runs most
// often: a host may be late by as much. The clocks of the hosts may differ, because each
// compares the times at which the schedule called it.
func NewLocker(locks core.LockProvider, apart time.Duration) *Locker {
	return &Locker{locks: locks, apart: apart}
}

// Lock waits until this scheduler may run the job. If another one has run it, the
// error matches [core.ErrDone]. Anything else that keeps the scheduler from running the
// job is an error too; [gocron.AfterLockError] shows it.
func (l *Locker) Lock(ctx context.Context, job string) (gocron.Lock, error) {
	lock := l.locks.NewLock("gocron:" + job)
	r := run{name: lock.Name(), began: time.Now()}
	if l.apart <= 0 {
		return nil, r.failed(fmt.Errorf("%w: two runs are %v apart; it must be above 0", core.ErrInvalid, l.apart))
	}
	word, ok := lock.(core.WordReader)
	if !ok {
		return nil, r.failed(fmt.Errorf("%w: a %T has no ReadWord", errors.ErrUnsupported, lock))
	}
	for {
		var err error
		if r.hold, err = lock.Acquire(ctx); err != nil {
			return nil, err
		}
		if err := l.ran(ctx, &r, word); err != nil {
			return nil, errors.Join(err, r.hold.Release(context.WithoutCancel(ctx)))
		}
		// The read waits out an outage, which the hold may not survive. Another scheduler may
		// run the job by now.
		if r.hold.Err() == nil {
			return &r, nil
		}
	}
}

// ran returns an error that matches core.ErrDone if the job was run already, or tells
// why that is not known.
func (l *Locker) ran(ctx context.Context, r *run, lock core.WordReader) error {
	word, err := lock.ReadWord(ctx)
	if err != nil || word.Text == "" {
		return err
	}
	var last time.Time
	text, ours := strings.CutPrefix(word.Text, mark)
	if !ours || last.UnmarshalText([]byte(text)) != nil {
		return r.failed(fmt.Errorf("%w: the word of the lock is %q, so it serves something else", core.ErrInvalid, word.Text))
	}
	// A time far ahead is that of a clock that was wrong.
	if r.began.Sub(last).Abs() < l.apart {
		return r.failed(&core.DoneError{Slot: last})
	}
	return nil
}

// The first bytes of a word tell what it is for, in which form.
const mark = "gocron 1 " // then the time at which the last run began

// noteTimeout is how long Unlock tries to note that the job was run.
const noteTimeout = 10 * time.Second

// A run is one run of a job.
type run struct {
	name  string
	began time.Time // when the schedule said so, by the clock of this host
	hold  core.Handle
}

// Unlock implements [gocron.Lock]. It does not end with its context: gocron ends that when
// the scheduler is shut down, also if the job has been run, and the others must learn so.
func (r *run) Unlock(ctx context.Context) error {
	ctx = context.WithoutCancel(ctx)
	text, err := r.began.UTC().MarshalText()
	if err != nil {
		return errors.Join(r.failed(err), r.hold.Release(ctx))
	}
	w, ok := r.hold.(core.WordWriter)
	if !ok {
		return errors.Join(r.failed(fmt.Errorf("%w: a %T has no WriteWord", errors.ErrUnsupported, r.hold)), r.hold.Release(ctx))
	}
	noting, cancel := context.WithTimeout(ctx, noteTimeout)
	defer cancel()
	return errors.Join(w.WriteWord(noting, mark+string(text)), r.hold.Release(ctx))
}

func (r *run) failed(err error) error { return &core.Error{Op: "run once", Name: r.name, Err: err} }
