package history

import (
	"cmp"
	"slices"
)

// A [Once] of a core.Job has no token of its own, so its Token is a set of these marks.
const (
	FirstCommand  uint64 = 1 << iota // the call has one JobOptions.Command
	SecondCommand                    // or another
	OtherCommand                     // its error matches core.ErrOtherCommand
	LateLoop                         // it is a Job.Loop whose CatchUp does not reach back to the slot

	// FailedStart marks a Job.ReportFailedStart, whose outcome is always Unknown. A [ReadRun] that
	// shows the report has its slot as From.
	FailedStart
	Reported // that call has returned nil

	NoRetry     // the call has JobOptions.NoRetry
	Uncancelled // its context was not cancelled before it returned

	// Retirement marks a Job.Retire, like FailedStart and with Reported. A [ReadRun] that shows a retired job has Permits 1.
	Retirement
)

// checkStarts checks what follows from the marks of the calls.
//
// A late loop only goes on with a slot that another call may have begun. A call is told of another
// command only if it has one itself, and a call for its slot had the other.
func checkStarts(object Object, ops []Op, runs []jobRun) error {
	starts := where(ops, func(op Op) bool { return op.Action == Once && op.Permits > 0 && op.Token&(FailedStart|Retirement) == 0 })
	for _, r := range runs {
		began := func(op Op) bool { return op.Value == r.job.Value && op.Call < r.job.Call && op.Token&LateLoop == 0 }
		if r.call.Token&LateLoop != 0 && !slices.ContainsFunc(starts, began) {
			return object.violation(r.job, "begins a slot later than CatchUp allows, in", r.call)
		}
	}
	const both = FirstCommand | SecondCommand
	for _, call := range starts {
		differs := func(op Op) bool {
			return op.Value == call.Value && op.Call < call.Return && (op.Token^call.Token)&both == both
		}
		if call.Token&OtherCommand != 0 && !slices.ContainsFunc(starts, differs) {
			return object.violation(call, "is told of another command, which no call for its slot had")
		}
	}
	return cmp.Or(checkFailedStarts(object, ops, runs), checkRetirements(object, ops, runs))
}

// checkRetirements checks that a job is shown as retired only after a retirement that no run has ended.
func checkRetirements(object Object, ops []Op, runs []jobRun) error {
	retirements := where(ops, func(op Op) bool { return op.Action == Once && op.Token&Retirement != 0 })
	for _, read := range succeeded(ops, ReadRun) {
		explains := func(retire Op) bool {
			return retire.Call < read.Return && !slices.ContainsFunc(runs, func(r jobRun) bool {
				return r.call.Permits > 0 && retire.Token&Reported != 0 && retire.Return < r.call.Call && r.job.Call < read.Call
			})
		}
		if read.Permits == 1 && !slices.ContainsFunc(retirements, explains) {
			return object.violation(read, "shows a retirement that was not made, or has ended")
		}
	}
	return nil
}

// checkFailedStarts checks that a status shows only a failed start that was reported and still counts. The
// next run ends a report. A report changes nothing once its slot has begun, unless a Force or a reset has
// replaced the record.
func checkFailedStarts(object Object, ops []Op, runs []jobRun) error {
	reports := where(ops, func(op Op) bool { return op.Action == Once && op.Token&FailedStart != 0 })
	operated := where(ops, replacesRecord)
	for _, read := range succeeded(ops, ReadRun) {
		explains := func(report Op) bool {
			return report.Value == read.From && report.Call < read.Return && !slices.ContainsFunc(runs, func(r jobRun) bool {
				follows := report.Token&Reported != 0 && report.Return < r.call.Call && r.job.Call < read.Call
				precedes := r.job.Value >= report.Value && r.job.Call < report.Call && !overlaps(operated, r.call.Call, read.Return)
				voids := follows || precedes
				return r.call.Permits > 0 && voids
			})
		}
		if read.From != 0 && !slices.ContainsFunc(reports, explains) {
			return object.violation(read, "shows a failed start that was not reported, or does not count")
		}
	}
	return nil
}

// replacesRecord reports whether the operation is a reset or a Force.
func replacesRecord(op Op) bool {
	forced := op.Action == Once && op.Shared
	return forced || op.Action == ResetJob
}
