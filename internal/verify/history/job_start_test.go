package history

import (
	"slices"
	"testing"
)

func TestStartsOfJobs(t *testing.T) {
	call := func(at int64, marks uint64) []Op {
		return []Op{{Actor: uint64(at), Action: Once, Call: at, Return: at + 5, Value: 7, Permits: JobAttempts, Token: marks}}
	}
	run := func(at int64, marks uint64) []Op {
		return append(call(at, marks), valued(ok(Job, uint64(at), at+1, at+2, uint64(at)), 7))
	}
	shown := []Op{{Actor: 1, Action: ReadRun, Call: 50, Return: 51, Outcome: OK, From: 7}}
	report := call(20, FailedStart|Reported)
	ended := func(end uint64) []Op { return []Op{valued(ok(ReadRun, 1, 16, 17, 10), end)} }
	retired := []Op{{Actor: 1, Action: ReadRun, Call: 50, Return: 51, Outcome: OK, Permits: 1}}
	skip := func(slot uint64) []Op { return []Op{valued(ok(SkipJob, 1, 20, 25, 0), slot)} }
	foundDone := call(30, 0)
	foundDone[0].Outcome = Refused
	runCases(t, lock, nil, []checkCase{
		{"a late loop takes over", "", slices.Concat(run(10, 0), run(20, LateLoop))},
		{"a late loop begins", "CatchUp", slices.Concat(report, run(30, LateLoop))},
		{"a retry after a failure", "NoRetry", slices.Concat(run(10, Uncancelled), ended(runFailed), run(20, NoRetry))},
		{"a retry after a timeout", "NoRetry", slices.Concat(run(10, 0), ended(runTimedOut), run(20, NoRetry))},
		{"a takeover after a shutdown", "", slices.Concat(run(10, 0), ended(runFailed), run(20, NoRetry))},
		{"a takeover after a loss", "", slices.Concat(run(10, Uncancelled), ended(runLost), run(20, NoRetry))},
		{"a retirement", "", slices.Concat(run(10, 0), call(20, Retirement|Reported), retired)},
		{"a run after the retirement", "retirement", slices.Concat(call(20, Retirement|Reported), run(30, 0), retired)},
		{"a skipped slot is done", "", slices.Concat(skip(7), foundDone)},
		{"a skipped slot runs", "runs again", slices.Concat(skip(7), run(30, 0))},
		{"the slot after a skip runs", "", slices.Concat(skip(6), run(30, 0))},
		{"the slot after a skip is done", "has not succeeded", slices.Concat(skip(6), foundDone)},
		{"two commands", "", slices.Concat(run(10, FirstCommand), call(20, SecondCommand|OtherCommand))},
		{"one command", "another command", slices.Concat(run(10, FirstCommand), call(20, FirstCommand|OtherCommand))},
		{"no command", "another command", slices.Concat(run(10, FirstCommand), call(20, OtherCommand))},
		{"a report", "", slices.Concat(report, shown)},
		{"no report", "failed start", shown},
		{"a run after the report", "failed start", slices.Concat(report, run(30, 0), shown)},
		{"a run before the report", "failed start", slices.Concat(run(10, 0), report, shown)},
	})
}
