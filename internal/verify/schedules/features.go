package schedules

import (
	"cmp"
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/verify/history"
)

// This file has what an actor does with a Lock besides holding it.

// text returns the text for which a number stands in the history.
func text(number uint64) string {
	if number == 0 {
		return ""
	}
	return strconv.FormatUint(number, 10)
}

// useValue writes the value of the lock and reads it, or does one or none of these.
func (a *actor) useValue(h core.Handle) {
	for range a.r.IntN(a.valueBurst + 1) {
		a.writeValue(h)
	}
	if a.r.IntN(3) == 0 {
		a.readValue()
	}
}

// writeValue writes a value that no other write has, also if the hold has ended.
func (a *actor) writeValue(h core.Handle) {
	ctx, cancel := a.timeout(defaultLease)
	defer cancel()
	a.values++
	a.n.faultState.focusNextCalls()
	value, ended := a.id*1000+a.values, h.Err() != nil
	n := a.log.begin(history.Op{Actor: a.id, Action: history.WriteValue, Token: h.Token(), Value: value})
	err := h.(core.WordWriter).WriteWord(ctx, text(value))
	a.log.end(n, func(op *history.Op) {
		if op.Outcome = history.OutcomeOf(err); ended && err != nil {
			op.Outcome = history.Refused
		}
	})
	a.checkSupported(err, "a write of a value")
	a.checkPrompt(ctx, 0, "a write of a value")
}

func (a *actor) readValue() {
	a.read(history.ReadValue, a.n.lock(false).(core.WordReader).ReadWord)
}

func (a *actor) readLeader() {
	a.read(history.ReadLeader, core.NewElection(a.n.lock(false), "").Leader)
}

// read records what a read of the value, or of the leader, returns.
func (a *actor) read(action history.Action, read func(context.Context) (core.Value, error)) {
	ctx, cancel := a.timeout(defaultLease)
	defer cancel()
	n := a.log.begin(history.Op{Actor: a.id, Action: action})
	stored, err := read(ctx)
	a.recordRead(n, stored, err)
	a.checkPrompt(ctx, 0, "a read")
}

// recordRead records the end of the read with the number n.
func (a *actor) recordRead(n int, stored core.Value, err error) {
	number, unknown := strconv.ParseUint(stored.Text, 10, 64)
	if unknown != nil && stored.Text != "" {
		a.failf("a read returns %q, which nobody has written", stored.Text)
	}
	a.log.end(n, func(op *history.Op) { op.Outcome, op.Token, op.Value = history.OutcomeOf(err), stored.Token, number })
	a.checkSupported(err, "a read")
}

// finalRead reads the value at the end of the run, so that a wrong value is detected.
func (sim *simulation) finalRead() {
	if sim.Kind != history.Lock {
		return
	}
	switch s := sim.newActor(sim.alive()[0]); sim.workload {
	case holding:
		s.readValue()
	case election:
		s.readLeader()
	}
}

// checkSupported reports an error that no fault explains. A history without a single successful
// call would be legal, so a feature that is refused must not go unnoticed.
func (a *actor) checkSupported(err error, what string) {
	if errors.Is(err, core.ErrInvalid) || errors.Is(err, errors.ErrUnsupported) {
		a.failf("%s is refused: %v", what, err)
	}
}

// export exports a hold, and reports whether it did. Most texts are imported by one new
// actor of any node, some by two, and some by nobody.
func (a *actor) export(h core.Handle, lease time.Duration) bool {
	ctx, cancel := a.timeout(2 * defaultLease)
	defer cancel()
	n := a.log.begin(history.Op{Actor: a.id, Action: history.Export, Token: h.Token(), Until: a.until(lease)})
	text, err := core.Export(ctx, h)
	a.log.end(n, func(op *history.Op) { op.Outcome = history.OutcomeOf(err) })
	a.checkSupported(err, "an export")
	a.checkPrompt(ctx, 0, "an export")
	if err != nil || a.n.ctx.Err() != nil {
		return err == nil
	}
	for range []int{0, 1, 1, 1, 2, 2}[a.r.IntN(6)] {
		alive := a.alive()
		importer := a.newActor(alive[a.r.IntN(len(alive))])
		importer.handovers = a.handovers + 1
		a.actors.Go(func() { importer.importHold(text, h.Token(), lease) })
	}
	return true
}

// importHold imports the hold with the token from, mostly well before its lease is over.
func (a *actor) importHold(text string, from uint64, left time.Duration) {
	if a.r.IntN(4) > 0 {
		left /= 8
	}
	a.pause(between(a.r, 0, 3*left/2))
	lock, lease := a.lock(false)
	ctx, cancel := a.timeout(4 * defaultLease)
	defer cancel()
	n := a.acquiring(history.Op{Actor: a.id, Action: history.Import, From: from, Until: a.until(lease)})
	a.n.imports.Store(from, true)
	h, err := core.Import(ctx, lock, text)
	a.n.imports.Delete(from)
	a.acquired(n, h, err)
	a.checkPrompt(ctx, 0, "an import")
	if err == nil {
		a.use(h, lease)
	}
}

// once runs the job of the present slot, by a clock that is a little off. With a provider, most
// calls are those of a core.Job, which needs further locks.
func (a *actor) once() {
	const interval = 2 * defaultLease
	slot := 1 + uint64(a.log.after(between(a.r, 0, defaultLease))/int64(interval))
	lock, _ := a.lock(false)
	ctx, cancel := a.timeout(4 * defaultLease)
	defer cancel()
	op := history.Op{Actor: a.id, Action: history.Once, Value: slot}
	run := func(ctx context.Context, fn func(context.Context) error) error {
		return core.Once(ctx, lock, time.Unix(int64(slot), 0), fn)
	}
	var limit time.Duration
	cancelsItself := false
	if a.n.provider != nil && a.r.IntN(4) > 0 {
		opts := history.JobOptions(a.ownLease*time.Duration(a.r.IntN(2)), defaultLease/4, a.r.IntN)
		kind := a.r.IntN(16)
		opts.Drain = kind == 3
		op.Token = []uint64{0, history.FirstCommand, history.SecondCommand}[a.r.IntN(3)]
		opts.Command = text(op.Token)
		opts.Environment = text(a.id % 3)
		opts.Group = text(a.id % 2)
		if opts.NoRetry = opts.RetryDelay == 0 && a.r.IntN(2) == 0; opts.NoRetry {
			op.Token |= history.NoRetry
		}
		switch kind { // The clocks of history.NewJob are about 1,000 hours past the slot.
		case 4:
			opts.CatchUp = []time.Duration{-1, defaultLease, time.Hour}[a.r.IntN(3)]
			op.Token |= history.LateLoop
		case 5:
			opts.CatchUp = 2000 * time.Hour
			opts.Since = time.Unix(int64(slot), 0).Add(time.Duration(a.r.IntN(3)-1) * time.Hour)
		}
		job := history.NewJob(a.n.provider, lock.Name(), slot, opts, func() int64 { return a.log.after(0) })
		defer a.readRun(job)
		op.Permits, op.From, limit, run = history.JobAttempts, uint64(opts.RetryDelay), opts.MaxTime, job.Run
		switch kind {
		case 0:
			op.Shared, run = true, job.Force
		case 1:
			a.operateJob(history.Op{Action: history.ResetJob}, func() error { return job.Reset(ctx) })
			return
		case 2:
			a.pauseJob(ctx, job)
			return
		case 3, 4, 5:
			run = loopOnce(job)
			cancelsItself = true
		case 6:
			a.amendJob(op, history.FailedStart, func() error { return job.ReportFailedStart(ctx, errors.New(text(slot))) })
			return
		case 7:
			a.amendJob(op, history.Retirement, func() error { return job.Retire(ctx) })
			return
		case 8:
			a.operateJob(history.Op{Action: history.SkipJob, Value: slot}, func() error {
				return history.Skip(ctx, a.n.provider, lock.Name(), slot, opts.Terms)
			})
			return
		}
	}
	call := a.log.begin(op)
	acquire := a.acquiring(history.Op{Actor: a.id})
	fn := func(ctx context.Context) error {
		h, start := core.HandleFromContext(ctx), time.Now()
		a.acquired(acquire, h, nil)
		job := a.log.begin(history.Op{Actor: a.id, Action: history.Job, Value: slot, Token: h.Token()})
		a.hold(h, a.r.IntN(3) == 0)
		if took := time.Since(start); limit > 0 && took > limit && ctx.Err() == nil {
			a.failf("the context of a job with the limit %v has not ended after %v", limit, took)
		}
		return history.EndJob(ctx, op.Permits == 0, a.r.IntN, func(outcome history.Outcome) {
			a.log.end(job, func(op *history.Op) { op.Outcome = outcome })
			a.log.note(history.Op{Actor: a.id, Action: history.Release})
			acquire = a.acquiring(history.Op{Actor: a.id}) // With a retry delay, the call may acquire again.
		})
	}
	err := history.CatchJob(func() error { return run(ctx, fn) })
	a.log.end(acquire, func(*history.Op) {})
	a.log.end(call, func(op *history.Op) {
		op.Outcome = history.OutcomeOfOnce(err)
		if !cancelsItself && !errors.Is(ctx.Err(), context.Canceled) {
			op.Token |= history.Uncancelled
		}
		if errors.Is(err, core.ErrOtherCommand) {
			op.Token |= history.OtherCommand
		}
	})
	a.checkSupported(err, "a run of a job")
}

// loopOnce returns a call of Job.Loop that ends after its first attempt. A loop does not return the
// result of that, so the outcome of the call is unknown.
func loopOnce(job *core.Job) func(context.Context, func(context.Context) error) error {
	return func(ctx context.Context, fn func(context.Context) error) error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		err := job.Loop(ctx, func(ctx context.Context) error {
			defer cancel()
			return fn(ctx)
		})
		return cmp.Or(err, context.Canceled)
	}
}

// amendJob records a call that changes the run record without a run.
func (a *actor) amendJob(call history.Op, mark uint64, amend func() error) {
	call.Token = mark
	n := a.log.begin(call)
	err := amend()
	a.log.end(n, func(op *history.Op) {
		if err == nil {
			op.Token |= history.Reported
		}
	})
	a.checkSupported(err, "a change of a run record")
}

// pauseJob pauses the job for a moment, or for good if the backend then fails.
func (a *actor) pauseJob(ctx context.Context, job *core.Job) {
	record := func(action history.Action, call func() error) {
		n := a.log.begin(history.Op{Actor: a.id, Action: action})
		err := call()
		a.log.end(n, func(op *history.Op) { op.Outcome = history.OutcomeOfOnce(err) })
		a.checkSupported(err, "a pause of a job")
	}
	// The clocks of history.NewJob are at about 1,000 hours.
	record(history.PauseJob, func() error { return job.Pause(ctx, time.Unix(0, 0).Add(2000*time.Hour)) })
	a.pause(between(a.r, 0, defaultLease))
	resuming, cancel := context.WithTimeout(a.n.ctx, 4*defaultLease)
	defer cancel()
	record(history.ResumeJob, func() error { return job.Resume(resuming) })
}

// operateJob records a call that takes the job's lock without a run.
func (a *actor) operateJob(call history.Op, operate func() error) {
	call.Actor = a.id
	n := a.log.begin(call)
	acquire := a.acquiring(history.Op{Actor: a.id})
	err := operate()
	a.log.end(acquire, func(*history.Op) {})
	a.log.end(n, func(op *history.Op) { op.Outcome = history.OutcomeOfOnce(err) })
	a.checkSupported(err, "a reset or a skip of a job")
}

// readRun reads the status, and sometimes the history.
func (a *actor) readRun(job *core.Job) {
	ctx, cancel := a.timeout(defaultLease)
	defer cancel()
	n := a.log.begin(history.Op{Actor: a.id, Action: history.ReadRun})
	status, err := job.Status(ctx)
	a.log.end(n, func(op *history.Op) {
		if status.Retired {
			op.Permits = 1
		}
		op.From, _ = strconv.ParseUint(status.StartError, 10, 64)
		if op.Outcome = history.OutcomeOf(err); status.LastRun != nil {
			op.Token, op.Value = status.LastRun.Token, history.EndOfRun(*status.LastRun)
		}
	})
	if a.r.IntN(8) > 0 {
		return
	}
	runs, _ := job.History(ctx)
	for _, run := range runs {
		n := a.log.begin(history.Op{Actor: a.id, Action: history.ReadRun, Shared: true, Token: run.Token, Value: history.EndOfRun(run)})
		a.log.end(n, func(op *history.Op) { op.Outcome = history.OK })
	}
}

// campaign takes part in the election until it has led and resigned, or its time is over.
// Some candidates do not announce themselves.
func (a *actor) campaign() {
	op := history.Op{Actor: a.id, Action: history.Campaign}
	if a.r.IntN(4) > 0 {
		op.Value = a.id
	}
	a.readLeader()
	lock, _ := a.lock(false)
	ctx, cancel := a.timeout(4 * defaultLease)
	defer cancel()
	n := a.acquiring(op)
	ctx, ended := a.judgeWait(ctx)
	err := core.NewElection(lock, text(op.Value)).Run(ctx, func(ctx context.Context) error {
		h := core.Leading(ctx)
		a.acquired(n, h, nil)
		if a.r.IntN(2) == 0 {
			a.readLeader()
		}
		a.hold(h, a.r.IntN(3) == 0)
		a.log.note(history.Op{Actor: a.id, Action: history.Release})
		n = a.acquiring(op) // If the lock was lost, Run campaigns again.
		return nil
	})
	a.log.end(n, func(*history.Op) {})
	ended(err)
	a.checkSupported(err, "a campaign")
}
