// Package cronlock lets the schedulers of [robfig/cron] on many hosts run each job once, with the
// locks of any distlock backend. Without a scheduler, use [Parse] and [core.Job.Loop].
//
//	package main
//
//	import (
//		"context"
//		"log"
//		"os"
//
//		"github.com/robfig/cron/v3"
//
//		cronlock "github.com/distlock/distlock-go/adapters/cron"
//		"github.com/distlock/distlock-go/distlock"
//	)
//
//	func main() {
//		ctx := context.Background()
//		locks, err := distlock.Open(ctx, os.Getenv("DISTLOCK_URL"))
//		if err != nil {
//			log.Fatal(err)
//		}
//		defer locks.Close()
//		c := cron.New()
//		_, err = cronlock.AddJob(ctx, c, locks, "hourly report", "0 * * * *", func(ctx context.Context) error {
//			log.Print("one host of all does this, every hour")
//			return nil
//		}, nil)
//		if err != nil {
//			log.Fatal(err)
//		}
//		c.Run()
//	}
//
// [robfig/cron]: https://github.com/robfig/cron
package cronlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/robfig/cron/v3"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
)

// Options change how [AddJob] works. The zero value, and nil, mean the defaults.
type Options struct {
	// Attempts limits the runs for one due time, on all hosts together. Without RetryDelay, a failed
	// run is repeated only by another host. Default: 0, no limit.
	Attempts int

	// MaxTime limits one attempt; see [core.JobOptions]. Default: 0, no limit.
	MaxTime time.Duration

	// RetryDelay is the time between two attempts; see [core.JobOptions]. Default: 0, none.
	RetryDelay time.Duration

	// Grace is how long after a due time the job is overdue; see [core.JobOptions]. Default: 0, five
	// minutes, or for "@every" the whole duration.
	Grace time.Duration

	// CatchUp is how late a scheduler that starts still runs a due time that no host has begun, or that
	// has failed; see [core.JobOptions]. Default: 0, it only takes over a run that was cut short.
	CatchUp time.Duration

	// Terms are those of the job's lock; see [core.WithTerms]. Default: those of the provider.
	Terms core.Terms

	// OnError receives the error of the function, or the reason why the job could not be run.
	// A due time that is paused or that another host has done is not an error, unless that host has another
	// schedule ([core.ErrOtherSchedule]). Default: cron.DefaultLogger prints it.
	OnError func(err error)
}

// AddJob adds a job to c that runs on one host at each due time of spec, which the parser of c
// reads. It is a [core.Job] of that name: its runs are recorded and reported to the provider's
// observer, and the other hosts wait until the next due time and take over if the run fails or its
// host dies. If fn panics, the panic goes on to c, and no other host runs that due time.
//
// When c starts, it joins a due time whose run is in progress or was cut short, as in a rolling
// deployment. For that, c has a further entry for a moment.
//
// A run that has lost its lock is started again. A job that has reached its backend before reports a
// mistake, and then waits it out; see [core.IsMistake].
//
// ctx ends these waits and is the parent of fn's context. Cancel it before waiting for
// [cron.Cron.Stop].
//
// Two things differ from c.AddFunc, so that all hosts agree. Daylight saving time is treated
// as by cron(8); see [core.InZone]. And "@every" is aligned with the clock, so its
// duration must be one that [core.Every] accepts; otherwise the error matches [core.ErrInvalid].
func AddJob(ctx context.Context, c *cron.Cron, locks core.LockProvider, name, spec string,
	fn func(ctx context.Context) error, opts *Options,
) (cron.EntryID, error) {
	o := *cmp.Or(opts, new(Options))
	if o.OnError == nil {
		o.OnError = func(err error) { cron.DefaultLogger.Error(err, "job failed", "name", name) }
	}
	schedule, err := parse(c, spec)
	if err != nil {
		return 0, &core.Error{Op: "job", Name: name, Err: fmt.Errorf("%w: the schedule %q: %w", core.ErrInvalid, spec, err)}
	}
	job := core.NewJob(locks, name, schedule, &core.JobOptions{
		Attempts: o.Attempts, MaxTime: o.MaxTime, RetryDelay: o.RetryDelay, Grace: o.Grace, Terms: o.Terms, CatchUp: cmp.Or(o.CatchUp, -1),
	})
	e := &entry{Schedule: schedule, ctx: ctx, cron: c, job: job, lock: locks.NewLock(name), fn: fn, onError: o.OnError}
	e.restarter = core.Restarter{AfterLoss: true, AfterMistake: true}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.id = c.Schedule(e, cron.FuncJob(func() {
		// Prev is the due time of this start, however late the start is. It is zero if the job was removed.
		if due := e.current().Prev; !due.IsZero() {
			e.runSlot(due)
		}
	}))
	return e.id, nil
}

// An entry is one call of AddJob.
type entry struct {
	core.Schedule
	ctx       context.Context
	cron      *cron.Cron
	job       *core.Job
	lock      core.Lock // of the job
	fn        func(ctx context.Context) error
	onError   func(err error)
	started   sync.Once
	restarter core.Restarter

	mu sync.Mutex // A scheduler that is running may start a job before its ID is known.
	id cron.EntryID
}

func (e *entry) current() cron.Entry {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.cron.Entry(e.id)
}

// Next implements cron.Schedule. Its first call is the only sign that the scheduler has started.
func (e *entry) Next(t time.Time) time.Time {
	e.started.Do(func() { go e.takeOver() })
	return e.Schedule.Next(t)
}

// takeOver has the scheduler start the pending slot, so that its wrappers apply and Stop waits for the
// run. It waits for the backend until ctx ends or the job is due again.
func (e *entry) takeOver() {
	ctx, cancel := context.WithDeadline(e.ctx, e.Schedule.Next(time.Now()))
	defer cancel()
	slot, err := e.job.Pending(ctx)
	if err != nil {
		if ctx.Err() == nil && !errors.Is(err, core.ErrClosed) { // The next start may be a month away.
			driver.LogError(ctx, e.lock, "job cannot be read", err)
		}
		return
	}
	e.restarter.MarkReached()
	if slot.IsZero() {
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	var id cron.EntryID
	id = e.cron.Schedule(new(atOnce), cron.FuncJob(func() {
		wanted := e.current().Valid() // This also waits until id is set.
		e.cron.Remove(id)
		if wanted {
			e.runSlot(slot)
		}
	}))
}

// runSlot makes one start, and further ones as the Restarter decides. The first start returns a mistake at once, for OnError.
func (e *entry) runSlot(slot time.Time) {
	for ctx := e.ctx; ; ctx = e.restarter.Context(e.ctx) {
		pause, again := e.restarter.Next(e.start(ctx, slot))
		if !again || driver.Sleep(e.ctx, pause) != nil {
			return
		}
	}
}

// start makes one start and reports its error.
func (e *entry) start(ctx context.Context, slot time.Time) core.StartResult {
	var hold core.Handle
	var result error
	err := e.job.RunSlot(ctx, slot, func(ctx context.Context) error {
		hold = core.HandleFromContext(ctx)
		result = e.fn(ctx)
		return result
	})
	ran := hold != nil
	doneElsewhere := errors.Is(err, core.ErrDone) && !errors.Is(result, core.ErrDone) && !errors.Is(err, core.ErrOtherSchedule)
	unwanted := e.ctx.Err() != nil || errors.Is(err, core.ErrPaused)
	skipped := !ran && unwanted
	if err != nil && !doneElsewhere && !skipped {
		e.onError(err)
	}
	if !ran {
		return core.StartResult{Slot: slot, Err: err}
	}
	return core.StartResult{Slot: slot, Err: err, Ran: true, HoldErr: hold.Err()}
}

// atOnce is a cron.Schedule that is due when it is first asked, and never again.
type atOnce struct{ asked atomic.Bool }

// Next implements cron.Schedule.
func (s *atOnce) Next(t time.Time) time.Time {
	if s.asked.Swap(true) {
		return time.Time{}
	}
	return t
}

// parse returns the schedule of spec. An entry is the only way to reach the parser of c.
func parse(c *cron.Cron, spec string) (core.Schedule, error) {
	if strings.Contains(spec, "TZ=") && !strings.Contains(spec, " ") { // The parser would panic.
		return nil, errors.New("the time fields must follow the time zone, after a space")
	}
	id, err := c.AddFunc(spec, func() {})
	if err != nil {
		return nil, err
	}
	var schedule core.Schedule = c.Entry(id).Schedule
	c.Remove(id)
	switch s := schedule.(type) {
	case *cron.SpecSchedule:
		zone, inUTC := s.Location, *s
		if zone == time.Local { // The expression names no zone.
			zone = c.Location()
		}
		inUTC.Location = time.UTC
		schedule = core.CronInZone(&inUTC, spec, zone)
	case cron.ConstantDelaySchedule:
		if schedule = core.Every(s.Delay, c.Location()); schedule.Next(time.Now()).IsZero() {
			return nil, errors.New("the duration must divide a minute, an hour or a day")
		}
	}
	if schedule.Next(time.Now()).IsZero() {
		return nil, errors.New("it is never due")
	}
	return schedule, nil
}
