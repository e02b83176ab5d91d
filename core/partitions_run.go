package core

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core/internal/balance"
	"github.com/distlock/distlock-go/core/internal/roster"
)

// A partitionFunc is the argument of PartitionGroup.Run.
type partitionFunc = func(ctx context.Context, partition string) error

// A partitionRunner does what the balance.Balancer of a member decides: it tries partitions, and calls the function
// for each that it keeps.
type partitionRunner struct {
	*groupMember

	fn      partitionFunc
	cancels map[*balance.Run]context.CancelCauseFunc // of the runs that have not ended; guarded by mu

	firstPanic sync.Once // see call

	// What was last reported.
	counts      *PartitionCounts // nil at first
	triesFail   groupProblem
	standsAside groupProblem
}

// A stopError is the cause of the context of a partition that the group has stopped. It matches
// context.Canceled, because packages such as net/http return the cause instead of that error.
type stopError string

func (c stopError) Error() string { return string(c) }
func (stopError) Unwrap() error   { return context.Canceled }

const (
	errPartitionMoves   stopError = "distlock: the partition moves to another member"
	errPartitionRemoved stopError = "distlock: the partition was removed from the list"
)

var (
	errReturnedEarly  = errors.New("the function has returned nil before its context had ended")
	errIgnoresContext = errors.New("the function must return when its context ends")
)

func newPartitionRunner(m *groupMember, fn partitionFunc) *partitionRunner {
	return &partitionRunner{
		groupMember: m,
		fn:          fn,
		cancels:     make(map[*balance.Run]context.CancelCauseFunc),
		triesFail:   groupProblem{begins: "a partition group cannot acquire partitions", ends: "the partition group can acquire partitions again"},
		standsAside: groupProblem{begins: "this member leaves its share of partitions to the others", ends: "this member takes its share of partitions again"},
	}
}

// run works until ctx ends, and then waits for the functions.
func (r *partitionRunner) run(ctx context.Context) {
	for ctx.Err() == nil {
		plan := r.step(ctx)
		r.report.setPartitions(ctx, plan.Report)
		pause := r.tryCandidates(ctx)
		r.group.changed.sleep(ctx, pause)
	}
	r.decide(r.balancer.Leave)
	ctx = context.WithoutCancel(ctx)
	for r.hasRuns() {
		r.step(ctx)
		r.group.changed.sleep(ctx, r.times.Recheck)
	}
}

func (r *partitionRunner) hasRuns() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.cancels) > 0
}

// step makes a step of the balancer, and stops and reports what that says.
func (r *partitionRunner) step(ctx context.Context) (plan balance.Plan) {
	r.decide(func(now time.Time) {
		plan = r.balancer.Step(now, r.group.list.Load().List)
		for _, run := range plan.Removed {
			r.cancels[run](errPartitionRemoved)
		}
		for _, run := range plan.Moved {
			r.cancels[run](errPartitionMoves)
		}
	})
	for _, run := range plan.Stuck {
		r.warn(ctx, "a partition is still running a minute after it was told to stop", r.group.lockName(run.Name), errIgnoresContext)
	}
	if plan.AtLimit != nil {
		r.warn(ctx, r.triesFail.begins, r.group.name, plan.AtLimit)
	}
	r.setProblem(ctx, &r.triesFail, plan.TriesFail)
	r.setProblem(ctx, &r.standsAside, plan.StandsAside)
	if counts := PartitionCounts(plan.Counts); r.counts == nil || counts != *r.counts {
		r.counts = &counts
		r.observe(ctx, Event{Type: EventGroupChanged, Name: r.group.name, Partitions: counts})
	}
	return plan
}

// tryCandidates makes the batches of one step, and returns the pause before the next step.
func (r *partitionRunner) tryCandidates(ctx context.Context) (pause time.Duration) {
	for began := time.Now(); ; {
		var batch []balance.Try
		r.decide(func(now time.Time) { batch, pause = r.balancer.NextBatch(began, now) })
		if len(batch) == 0 || !pauseUnlessDone(ctx, pause) {
			return pause
		}
		r.tryBatch(ctx, batch)
	}
}

// pauseUnlessDone waits for d, which is often 0, and reports whether ctx is still alive.
func pauseUnlessDone(ctx context.Context, d time.Duration) bool {
	if d != 0 {
		_ = sleep(ctx, d)
	}
	return ctx.Err() == nil
}

// tryBatch makes the tries at the same time, and then starts or releases what they have acquired.
func (r *partitionRunner) tryBatch(ctx context.Context, batch []balance.Try) {
	sent := time.Now()
	handles := make([]Handle, len(batch))
	var requests sync.WaitGroup
	for i := range batch {
		requests.Go(func() { handles[i] = r.try(ctx, &batch[i]) })
	}
	requests.Wait()
	r.decide(func(now time.Time) { r.balancer.Tried(sent, now, batch) })
	for i, try := range batch {
		switch {
		case try.Run != nil:
			requests.Go(func() { r.start(ctx, try.Run, handles[i]) })
		case try.Acquired:
			requests.Go(func() {
				err := handles[i].Release(context.WithoutCancel(ctx))
				r.decide(func(now time.Time) { r.balancer.GaveBack(now, try.Partition, err == nil) })
			})
		}
	}
	requests.Wait()
}

// try makes one try, and fills in its result.
func (r *partitionRunner) try(ctx context.Context, try *balance.Try) Handle {
	h, err := r.tryPartition(ctx, try.Name)
	switch {
	case err == nil:
		try.Acquired = true
	case errors.Is(err, ErrNotAcquired):
		held, known := errors.AsType[*HeldError](err)
		try.Expired = known && held.Holder.Until.Before(time.Now())
	default:
		try.Err = err
		if errors.Is(err, ErrInvalid) { // The backend does not allow the name.
			r.fail(r.group.wrapError(err))
		}
		r.requestFailed(ctx, err)
	}
	return h
}

// start reads whether the partition has a pause, and starts the goroutine of the run. If the read fails, there is no pause.
func (r *partitionRunner) start(ctx context.Context, run *balance.Run, h Handle) {
	var failures roster.Failures
	var expected bool
	r.decide(func(now time.Time) { expected = r.membership.ExpectsFailures(now) })
	if expected {
		failures, _ = readStored[roster.Failures](ctx, r.failuresLock(run.Name), r.times.Tick)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	r.decide(func(now time.Time) {
		r.hasRun = true
		r.cancels[run] = cancel
		go r.serve(ctx, run, h, run.Begin(now, failures))
	})
}

// serve calls the function under h after the pause, and releases h.
func (r *partitionRunner) serve(ctx context.Context, run *balance.Run, h Handle, pause time.Duration) {
	confirmed := false
	defer r.decide(func(now time.Time) { // This also runs if the function calls runtime.Goexit.
		r.cancels[run](nil)
		delete(r.cancels, run)
		r.balancer.Ended(now, run, confirmed)
		r.group.changed.signal()
	})
	var reported sync.Once
	reportLoss := func(cause error) {
		if !errors.Is(cause, ErrLost) || errors.Is(cause, ErrClosed) {
			return
		}
		reported.Do(func() {
			r.decide(func(now time.Time) { r.balancer.Lost(now, run) })
			defaultLogOf(r.rosterLock).Problem(ctx, slog.LevelWarn, "a partition was lost", h.Name(), "err", withoutName(cause))
		})
	}
	_, release := runAndRelease(context.WithValue(ctx, leadingKey{}, h), h, func(ctx context.Context) error {
		defer context.AfterFunc(ctx, func() { reportLoss(h.Err()) })()
		if pauseUnlessDone(ctx, pause) {
			began := time.Now()
			err := r.call(ctx, run.Name)
			r.finish(ctx, run, h, time.Since(began), err)
		}
		return nil
	})
	reportLoss(release)
	excuseRelease(ctx, release)
	confirmed = release == nil
}

// call calls the function. A panic is recorded while the lock is still held, and goes on. Further panics only wait
// for that: the process would be dead by then, and a defective replica must not pause all of its partitions.
func (r *partitionRunner) call(ctx context.Context, partition string) error {
	defer func() {
		if v := recover(); v != nil {
			r.firstPanic.Do(func() { r.recordPanic(ctx, partition, v) })
			panic(v)
		}
	}()
	calling, cancel := context.WithCancel(ctx)
	defer cancel()
	return r.fn(calling, partition)
}

// recordPanic gives the partition its longest pause, unless the function was stopping. Like an error at that
// time, such a panic says nothing about the partition.
func (r *partitionRunner) recordPanic(ctx context.Context, partition string, v any) {
	if ctx.Err() != nil {
		return
	}
	ctx = context.WithoutCancel(ctx)
	r.recordFailure(ctx, partition, fmt.Errorf("panic: %v", v), (*roster.Failures).AddPanic)
	r.writeLast(ctx, balance.PanicWrite())
}

// finish handles the result of a call of that length, while the lock is still held.
func (r *partitionRunner) finish(ctx context.Context, run *balance.Run, h Handle, length time.Duration, err error) {
	switch {
	case h.Err() != nil: // The loss may be why the function has returned.
	case ctx.Err() == nil:
		failures := r.recordFailure(ctx, run.Name, cmp.Or(err, errReturnedEarly), func(f *roster.Failures, now time.Time) { f.Add(now, length) })
		var pause time.Duration
		r.decide(func(now time.Time) { pause = r.balancer.Failed(now, run, failures) })
		pauseUnlessDone(ctx, pause)
	case err != nil && !errors.Is(err, ctx.Err()) && !errors.Is(err, context.Cause(ctx)):
		r.warn(ctx, "a partition has failed while it stopped", h.Name(), err)
	}
}

// recordFailure reports a failure, and counts it by add. If the backend fails too, the failure may count as the first.
func (r *partitionRunner) recordFailure(ctx context.Context, partition string, cause error, add func(*roster.Failures, time.Time)) roster.Failures {
	r.warn(ctx, "a partition has failed, and runs again after a pause", r.group.lockName(partition), cause)
	failures, _ := updateStored(ctx, r.groupStore, r.failuresLock(partition), func(f *roster.Failures) { add(f, time.Now()) })
	return failures
}
