package history

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/distlock/distlock-go/core"
)

// checkJobs checks the calls of core.Once and of a core.Job.
//
// A call that returns nil has run the job and recorded its slot. No later hold may run a
// job for that slot or an earlier one; nor may a call that begins after another call has
// reported that the slot is done. So a slot runs again only after a call that did not
// return nil, because of a crash, a loss or a failure. And a slot is reported as done only
// after a job for it, or for a later slot, has succeeded. A Force may run a slot again, and
// so may any call after a reset. Only a call with a retry delay runs the job more than once.
// A skip counts as a success of its slot.
func checkJobs(object Object, ops []Op) error {
	var runs []jobRun
	var ran, done timeline       // by slot
	calls := make(map[uint64]Op) // the latest of each actor
	own := make(map[Op]Op)       // the last job of a call
	for _, op := range where(ops, func(op Op) bool { return op.Action == Once || op.Action == Job || op.Action == SkipJob }) {
		if op.Action == SkipJob {
			if op.Outcome == OK {
				done.add(op, op.Value)
			}
			op.Return = op.Call // Others may see the skip before it returns, and even if it fails.
			ran.add(op, op.Value)
			continue
		}
		if op.Action == Once {
			calls[op.Actor] = op
			if op.Outcome != Unknown {
				done.add(op, op.Value)
			}
			continue
		}
		call, ok := calls[op.Actor]
		if !ok || call.Value != op.Value || call.Return < op.Call {
			return fmt.Errorf("history: %v is not within a call of Once for its slot", op)
		}
		if first, twice := own[call]; twice && (call.From == 0 || call.Shared) {
			return object.violation(op, "runs a second time in one call, after", first)
		}
		own[call] = op
		runs = append(runs, jobRun{op, call})
		if op.Outcome == OK {
			ran.add(op, op.Value)
		}
	}
	for _, call := range where(ops, func(op Op) bool { return op.Action == Once }) {
		if call.Outcome == OK && own[call].Outcome != OK || call.Outcome == Refused && ran.before(call.Return+1).rank < call.Value {
			return object.violation(call, "reports a slot as done whose job has not succeeded")
		}
	}
	if object.LosesValues {
		return nil
	}
	slices.SortStableFunc(runs, func(a, b jobRun) int { return cmp.Compare(a.job.Token, b.job.Token) })
	resets := where(ops, func(op Op) bool { return op.Action == ResetJob })
	var recorded jobRun // the latest slot of the holds so far
	for _, r := range runs {
		if recorded.job.Value >= r.job.Value && !r.call.Shared && !overlaps(resets, recorded.call.Call, r.job.Call) {
			return object.violation(r.job, "runs again, after", recorded.job, recorded.call)
		}
		// A reset of unknown outcome may take effect after a later read, which needs no hold.
		p := done.before(r.call.Call)
		reset := slices.ContainsFunc(resets, func(op Op) bool { return op.Call < r.job.Call && (op.Outcome != OK || op.Return > p.op.Call) })
		if p.rank >= r.job.Value && !r.call.Shared && !reset {
			return object.violation(r.job, "runs again, after", p.op)
		}
		if r.call.Outcome == OK && own[r.call] == r.job {
			recorded = r
		}
	}
	return cmp.Or(checkPauses(object, ops, runs), checkStarts(object, ops, runs), checkRunRecords(object, ops, runs))
}

// checkPauses checks that a call of a core.Job which begins during a pause runs nothing, unless it is forced.
func checkPauses(object Object, ops []Op, runs []jobRun) error {
	resumes := where(ops, func(op Op) bool { return op.Action == ResumeJob })
	for _, pause := range succeeded(ops, PauseJob) {
		for _, r := range runs {
			obeys := r.call.Permits > 0 && !r.call.Shared
			if obeys && pause.Return < r.call.Call && !overlaps(resumes, pause.Call, r.job.Call) {
				return object.violation(r.job, "runs during", pause)
			}
		}
	}
	return nil
}

// A jobRun is one run of a job's function, and the call that it belongs to.
type jobRun struct{ job, call Op }

// overlaps reports whether one of ops was in flight at some time between from and to.
func overlaps(ops []Op, from, to int64) bool {
	return slices.ContainsFunc(ops, func(op Op) bool { return op.Call < to && op.Return > from })
}

// checkRunRecords checks what a core.Job adds to Once. runs is in order of tokens.
//
// A slot has no more runs than the limit of attempts, unless a Force or a reset has replaced the
// record in between. And a status never shows an earlier run than one that had begun before.
func checkRunRecords(object Object, ops []Op, runs []jobRun) error {
	operated := where(ops, replacesRecord)
	attempts := make(map[uint64][]jobRun) // by slot
	var begun timeline                    // by token
	for _, r := range runs {
		if r.call.Permits == 0 {
			continue
		}
		start := r.job
		start.Return = start.Call
		begun.add(start, start.Token)
		earlier := attempts[r.job.Value]
		if n := len(earlier) - r.call.Permits; n >= 0 && !overlaps(operated, earlier[n].call.Call, r.job.Call) {
			return object.violation(r.job, "exceeds the limit of attempts, after", earlier[n].job)
		}
		attempts[r.job.Value] = append(earlier, r)
	}
	for _, read := range succeeded(ops, ReadRun) {
		if p := begun.before(read.Call); !read.Shared && read.Token != 0 && read.Token < p.rank {
			return object.violation(read, "shows an earlier run than", p.op)
		}
	}
	return checkEndsOfRuns(object, ops, runs, operated)
}

// checkEndsOfRuns checks the outcomes that the status and the history show, and what follows from them.
//
// A run is shown as done only if its function has succeeded, and is never shown with two ends. A fault
// may keep the end of a run from the record. But once a status has shown it, the next attempt finds it:
// none follows a panic, and one with a retry delay starts no sooner than that after the end.
func checkEndsOfRuns(object Object, ops []Op, runs []jobRun, operated []Op) error {
	shown := make(map[uint64]Op) // by token; a status if there is one
	for _, read := range succeeded(ops, ReadRun) {
		if read.Token == 0 || read.Value == runNotEnded {
			continue
		}
		other, ok := shown[read.Token]
		if ok && other.Value != read.Value {
			return object.violation(read, "shows another end of a run than", other)
		}
		if !ok || other.Shared {
			shown[read.Token] = read
		}
	}
	ended := make(map[uint64]jobRun) // by slot: the last run whose end a status has shown
	for _, r := range runs {
		if r.call.Permits == 0 {
			continue
		}
		if last, ok := ended[r.job.Value]; ok && !overlaps(operated, last.call.Call, r.job.Call) {
			// The clock of a history never repeats a value, so it may be a little ahead.
			if read := shown[last.job.Token]; read.Value == runPanicked {
				return object.violation(r.job, "runs after a panic", last.job, read)
			} else if r.call.Token&NoRetry != 0 && isFinal(last.call, read.Value) {
				return object.violation(r.job, "runs despite NoRetry, after", last.job, read)
			} else if r.job.Call-last.job.Return < int64(r.call.From)*99/100 {
				return object.violation(r.job, "runs within the retry delay of", last.job, read)
			}
		}
		read, ok := shown[r.job.Token]
		if ok && read.Value == runDone && r.job.Outcome == Refused {
			return object.violation(read, "shows a success of", r.job)
		}
		if ok && !read.Shared && r.job.Return != Never {
			ended[r.job.Value] = r
		}
	}
	return nil
}

// isFinal reports whether NoRetry forbids another attempt after a call whose run has had that end.
func isFinal(call Op, end uint64) bool {
	failedByItself := end == runFailed && call.Token&Uncancelled != 0
	return failedByItself || end == runTimedOut
}

// The Values of a ReadRun.
const (
	runNotEnded uint64 = iota
	runDone
	runFailed
	runPanicked
	runTimedOut
	runLost
)

// EndOfRun returns the Value of a [ReadRun] that shows the run.
func EndOfRun(run core.JobRun) uint64 {
	switch run.Outcome {
	case core.JobRunning, core.JobInterrupted:
		return runNotEnded
	case core.JobSucceeded, core.JobStopped:
		return runDone
	case core.JobPanicked:
		return runPanicked
	case core.JobTimedOut:
		return runTimedOut
	case core.JobLost:
		return runLost
	}
	return runFailed
}

// JobAttempts is the limit of attempts of [JobOptions].
const JobAttempts = 2

// JobOptions draws the settings of one call. unit is about the length of a run, and intN returns a
// random number below its argument.
func JobOptions(lease, unit time.Duration, intN func(int) int) *core.JobOptions {
	sometimes := func(d time.Duration) time.Duration { return d * time.Duration(intN(2)*(1+intN(4))) / 2 }
	return &core.JobOptions{
		Attempts: JobAttempts, Terms: core.Terms{Lease: lease},
		MaxTime: sometimes(unit), RetryDelay: sometimes(unit), Grace: sometimes(unit), Standbys: intN(3),
	}
}

// NewJob returns a job whose only slot is the one of an operation with that Value. It sets opts.Now
// to a clock that runs with now, the clock of the history, and is so far past that slot that no other
// slot is in the future.
func NewJob(locks core.LockProvider, name string, slot uint64, opts *core.JobOptions, now func() int64) *core.Job {
	due := time.Unix(int64(slot), 0)
	opts.Now = func() time.Time { return due.Add(1000*time.Hour + time.Duration(now())) }
	return core.NewJob(locks, name, dueOnce(due), opts)
}

// Skip makes the call of a [SkipJob] with that Value.
func Skip(ctx context.Context, locks core.LockProvider, name string, slot uint64, terms core.Terms) error {
	now := func() time.Time { return time.Unix(int64(slot), 0) }
	return core.NewJob(locks, name, nil, &core.JobOptions{Terms: terms, Now: now}).Skip(ctx)
}

// ErrJob is the error of a job's function that fails on purpose, and the value of its panic.
var ErrJob = errors.New("the job has failed")

// EndJob draws how the function of a job ends, and passes the outcome of its [Job] to record. A
// function that has outlived its time limit reports a success all the same. once is set for a
// function of core.Once, which cannot be stopped.
func EndJob(ctx context.Context, once bool, intN func(int) int, record func(Outcome)) error {
	switch n := intN(16); {
	case errors.Is(context.Cause(ctx), core.ErrTimedOut):
		record(Refused)
	case n == 0:
		record(Refused)
		panic(ErrJob)
	case n < 5:
		record(Refused)
		return ErrJob
	case n == 5 && !once:
		record(OK)
		return core.ErrStopped
	default:
		record(OK)
	}
	return nil
}

// CatchJob returns the error of call, or [ErrJob] if [EndJob] has panicked.
func CatchJob(call func() error) (err error) {
	defer func() {
		if v := recover(); v == ErrJob { //nolint:errorlint // Any other panic is a defect.
			err = ErrJob
		} else if v != nil {
			panic(v)
		}
	}()
	return call()
}

type dueOnce time.Time

// Next implements core.Schedule.
func (d dueOnce) Next(t time.Time) time.Time {
	if due := time.Time(d); due.After(t) {
		return due
	}
	return time.Time{}
}
