package schedules

import (
	"context"
	"errors"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/internal/verify/history"
)

// A failoverActor is one goroutine of a process.
type failoverActor struct {
	*failoverProcess
	r *rand.Rand
}

// objectName returns the name of the object with that number. Only useTwoLocks has more than the first.
func objectName(n int) string { return []string{"first", "second"}[n] }

// lock returns one side of the first object.
func (p *failoverProcess) lock(shared bool) core.Lock {
	name := objectName(0)
	switch {
	case p.workload == useSemaphore:
		return p.provider.NewSemaphore(name, p.limit)
	case p.workload != useRWLock:
		return p.provider.NewLock(name)
	case shared:
		return core.Reader(p.provider.NewRWLock(name))
	}
	return core.Writer(p.provider.NewRWLock(name))
}

// run acts until the process stops. Some breaks are so long that the provider stops its checks.
func (a failoverActor) run() {
	for a.sleep(a.ctx.Done(), drawOne(a.r, time.Second, 4*time.Second, 20*time.Second)) {
		ctx, cancel := context.WithTimeout(a.ctx, between(a.r, 0, drawOne(a.r, a.pause, 4*a.pause)))
		switch a.workload {
		case useElection:
			a.judge(core.NewElection(a.lock(false), text(uint64(a.id))).Run(ctx, a.work))
		case useJob:
			opts := &core.JobOptions{Wait: drawOne(a.r, -1, 0, 5*time.Second), Drain: a.r.IntN(4) == 0}
			a.judge(core.NewJob(a.provider, objectName(0), core.Every(time.Minute, time.UTC), opts).Run(ctx, a.workOrFail))
		case useFixedTime:
			a.holdFor(ctx)
		case useHandOvers:
			for range 4 {
				a.acquireAndUse(ctx)
			}
		default:
			a.acquireAndUse(ctx)
		}
		cancel()
	}
}

// sleep sleeps for a random time within limit, and reports false if done was closed first.
func (a failoverActor) sleep(done <-chan struct{}, limit time.Duration) bool {
	select {
	case <-time.After(between(a.r, 1, limit)):
		return true
	case <-done:
		return false
	}
}

// keep keeps a hold for a while, often for longer than a failover and its pause take.
func (a failoverActor) keep(done <-chan struct{}) {
	limit := drawOne(a.r, time.Second, a.pause, 4*a.pause)
	if quick := a.workload == useHandOvers || a.workload == useExports; quick && a.r.IntN(4) > 0 {
		limit = 2 * time.Second
	}
	select {
	case <-time.After(between(a.r, 1, limit)):
	case <-done:
	case <-a.ctx.Done():
	}
}

// work is the function of a leader. It relies on the lock until its context ends.
func (a failoverActor) work(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if ctx.Err() == nil {
		a.recordHold(history.Op{}, ctx.Done())
		a.keep(ctx.Done())
	}
	return ctx.Err()
}

// workOrFail is the function of a job. It mostly fails, so that a slot has several runs.
func (a failoverActor) workOrFail(ctx context.Context) error {
	if err := a.work(ctx); err != nil || a.r.IntN(3) == 0 {
		return err
	}
	return errors.New("the job has failed")
}

func (a failoverActor) acquireAndUse(ctx context.Context) {
	op := history.Op{Shared: a.workload == useRWLock && a.r.IntN(2) == 0}
	locks := []core.Lock{a.lock(op.Shared)}
	switch what := a.r.IntN(4); {
	case a.workload == useSemaphore && what == 0:
		op.Permits = 2
		locks = append(locks, locks[0])
	case a.workload == useTwoLocks && what == 0:
		op.Object = 1
		locks[0] = a.provider.NewLock(objectName(1))
	case a.workload == useTwoLocks && what > 1:
		locks = append(locks, a.provider.NewLock(objectName(1)))
	}
	h := a.acquire(ctx, locks)
	if h == nil {
		return
	}
	if a.workload == useTwoLocks && len(locks) > 1 {
		a.recordHold(history.Op{Object: 1}, h.Done())
	}
	a.use(op, h)
}

// acquire returns a hold of all the locks, or nil.
func (a failoverActor) acquire(ctx context.Context, locks []core.Lock) (h core.Handle) {
	var err error
	began := time.Now()
	try := a.r.IntN(4) == 0
	switch {
	case len(locks) > 1 && try:
		h, err = core.TryAcquireAll(ctx, locks...)
	case len(locks) > 1:
		h, err = core.AcquireAll(ctx, locks...)
	case try:
		h, err = locks[0].TryAcquire(ctx)
	default:
		h, err = locks[0].Acquire(ctx)
	}
	// AcquireAll may lose a lock that it already has, and it releases the others after it has failed.
	lostPart := len(locks) > 1 && errors.Is(err, core.ErrLost)
	if err != nil && !try && !lostPart && driver.Sleep(ctx, time.Nanosecond) == nil {
		a.failf("process %d: a wait ends before its context: %v", a.id, err)
	}
	if len(locks) > 1 {
		a.judgeRefusal(err, began)
		return h
	}
	a.judgeRefusal(err, time.Now())
	if deadline, _ := ctx.Deadline(); began.Before(deadline) && time.Since(deadline) > 10*time.Millisecond {
		a.failf("process %d: an acquire has returned %v after its context had ended", a.id, time.Since(deadline))
	}
	return h
}

// judge reports an error that no fault explains.
func (a failoverActor) judge(err error) {
	if errors.Is(err, core.ErrInvalid) || errors.Is(err, errors.ErrUnsupported) {
		a.failf("process %d: a call is refused: %v", a.id, err)
	}
}

// judgeRefusal judges the result of an acquire, which was decided at that time or later.
func (a failoverActor) judgeRefusal(err error, decided time.Time) {
	a.judge(err)
	if a.Defect == PauseLooksHeld && errors.Is(err, core.ErrUnavailable) {
		err = core.ErrNotAcquired
	}
	if errors.Is(err, core.ErrNotAcquired) && a.knewOfPause(decided) {
		a.failf("process %d reports a holder in a pause: %v", a.id, err)
	}
}

// use records a hold, keeps it, and exports or releases it.
func (a failoverActor) use(op history.Op, h core.Handle) {
	holder := a.recordHold(op, h.Done())
	a.keep(h.Done())
	if a.workload != useExports || a.r.IntN(4) == 0 || !a.export(h, holder) {
		_ = h.Release(a.ctx) // The end of the schedule shows whether something is left.
	}
}

// export exports a hold, and reports whether it did. One import comes soon, and one perhaps after a failover.
func (a failoverActor) export(h core.Handle, holder uint64) bool {
	exported, err := core.Export(a.ctx, h)
	if a.judge(err); err != nil {
		return false
	}
	if a.Defect == ExportWithoutEpoch {
		before, epoch, _ := strings.Cut(exported, "~")
		_, after, _ := strings.Cut(epoch, ".")
		exported = before + "." + after
	}
	for _, delay := range []time.Duration{3 * time.Second, 2 * a.pause} {
		importer := failoverActor{drawOne(a.r, a.alive()...), rand.New(rand.NewPCG(a.r.Uint64(), 0))}
		a.actors.Go(func() {
			importer.sleep(importer.ctx.Done(), delay)
			h, err := core.Import(importer.ctx, importer.lock(false), exported)
			if importer.judgeRefusal(err, time.Now()); err == nil {
				importer.use(history.Op{Action: history.Import, From: holder}, h)
			}
		})
	}
	return true
}

func (a failoverActor) holdFor(ctx context.Context) {
	op := history.Op{Actor: uint64(a.id), Action: history.Try, Call: a.clock(), Outcome: history.OK}
	op.Until = op.Call + int64(a.lease*99/100)
	var err error
	if a.Defect == FixedTimeNotAwaited {
		var h core.Handle
		if h, err = a.lock(false).TryAcquire(ctx); err == nil {
			_, err = core.Export(ctx, h)
			_ = h.Release(ctx)
		}
	} else {
		err = core.HoldFor(ctx, a.lock(false), a.lease)
	}
	if a.judgeRefusal(err, time.Now()); err == nil {
		op.Return = a.clock()
		a.locked(func() { a.ops = append(a.ops, op) })
	}
}

// recordHold records a hold from now until done is closed. Each hold has an actor of its own, whose number it returns.
func (p *failoverProcess) recordHold(op history.Op, done <-chan struct{}) uint64 {
	op.Call = p.clock()
	op.Return = op.Call
	op.Outcome = history.OK
	p.locked(func() {
		op.Actor = uint64(p.id)<<32 | uint64(len(p.ops))
		p.ops = append(p.ops, op)
	})
	p.background.Go(func() {
		<-done
		end := history.Op{Object: op.Object, Actor: op.Actor, Action: history.Lost, Call: p.clock(), Return: p.clock()}
		p.locked(func() { p.ops = append(p.ops, end) })
	})
	return op.Actor
}
