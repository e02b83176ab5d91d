package torture

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/verify/history"
)

// slotEvery is how often a job is due. Many workers try each slot, and some try a past one.
const slotEvery = 300 * time.Millisecond

// once runs the job of a slot, unless that is done. Some runs fail, time out or panic. Half of the
// calls are those of a core.Job.
func (w *worker) once(ctx context.Context, s *section) error {
	slot := history.Now()/int64(slotEvery) + 2 - rand.Int64N(5)/3
	op, lock := history.Op{Action: history.Once, Value: uint64(slot)}, w.withTerms(s, s.modes[0])
	run := func(ctx context.Context, fn func(context.Context) error) error {
		return core.Once(ctx, lock, time.Unix(slot, 0), fn)
	}
	if rand.IntN(2) == 0 {
		opts := history.JobOptions(s.ownLease, slotEvery/30, rand.IntN)
		job := history.NewJob(w.conn.Provider, s.Name, uint64(slot), opts, history.Now)
		op.Permits, op.From, run = history.JobAttempts, uint64(opts.RetryDelay), job.Run
		switch n := rand.IntN(16); {
		case n == 0 && s.Operated:
			op.Shared, run = true, job.Force
		case n == 1 && s.Operated:
			return w.operateJob(s, history.Op{Action: history.ResetJob}, func() error { return job.Reset(ctx) })
		case n == 2 && s.Operated:
			return w.operateJob(s, history.Op{Action: history.SkipJob, Value: op.Value}, func() error {
				return history.Skip(ctx, w.conn.Provider, s.Name, op.Value, opts.Terms)
			})
		case n >= 12:
			return w.readRun(ctx, s, job)
		}
	}
	// A section is one hold, so the call ends after its first attempt, and other calls make the retries.
	calling, endCall := context.WithCancel(ctx)
	defer endCall()
	call := w.begin(s, op)
	err := w.recordImplicitHold(s, history.Op{Action: history.Acquire}, func(inside func(core.Handle)) error {
		return history.CatchJob(func() error {
			return run(calling, func(ctx context.Context) error {
				if op.From > 0 {
					defer endCall()
				}
				h := core.HandleFromContext(ctx)
				if w.tokenless(s, h.Token()) {
					return history.ErrJob
				}
				job := w.begin(s, history.Op{Action: history.Job, Value: uint64(slot), Token: h.Token()})
				inside(h)
				return history.EndJob(ctx, op.Permits == 0, rand.IntN, func(outcome history.Outcome) { w.record.End(job, outcome, 0) })
			})
		})
	})
	w.record.End(call, history.OutcomeOfOnce(err), 0)
	expected := []error{core.ErrDone, history.ErrJob, core.ErrNoAttemptsLeft, core.ErrOvertaken, core.ErrTimedOut}
	if slices.ContainsFunc(expected, func(target error) bool { return errors.Is(err, target) }) {
		return nil
	}
	return err
}

// operateJob records a call that takes the job's lock without a run.
func (w *worker) operateJob(s *section, op history.Op, operate func() error) error {
	call := w.begin(s, op)
	err := w.recordImplicitHold(s, history.Op{Action: history.Acquire}, func(func(core.Handle)) error { return operate() })
	w.record.End(call, history.OutcomeOfOnce(err), 0)
	return err
}

// readRun reads the status, and sometimes the history.
func (w *worker) readRun(ctx context.Context, s *section, job *core.Job) error {
	read := w.begin(s, history.Op{Action: history.ReadRun})
	status, err := job.Status(ctx)
	var token, end uint64
	if status.LastRun != nil {
		token, end = status.LastRun.Token, history.EndOfRun(*status.LastRun)
	}
	w.record.EndRead(read, history.OutcomeOf(err), token, end)
	if err != nil || rand.IntN(16) > 0 {
		return err
	}
	runs, err := job.History(ctx)
	for _, run := range runs {
		w.record.EndRead(w.begin(s, history.Op{Action: history.ReadRun, Shared: true}), history.OK, run.Token, history.EndOfRun(run))
	}
	return err
}

// recordImplicitHold records a hold that the library acquires and releases around a function, such
// as that of a job. run calls the library, and makes that function call inside. The outcome of the
// release is not visible, so the hold is only known to last until its handle last said so.
func (w *worker) recordImplicitHold(s *section, acquire history.Op, run func(inside func(core.Handle)) error) error {
	ticket := w.begin(s, acquire)
	s.calledAt = history.Now()
	err := run(func(h core.Handle) {
		s.h = h
		w.record.End(ticket, history.OK, h.Token())
		w.runSection(s)
		w.noteEnd(s)
	})
	if s.h == nil {
		w.record.End(ticket, history.Unknown, 0)
		return err
	}
	s.doneWatcher.Wait()
	if lost := s.h.Err(); errors.Is(lost, core.ErrLost) {
		w.countLoss(s, lost, true)
	}
	return err
}
