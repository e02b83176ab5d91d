package core_test

import (
	"context"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
)

// A printedError is the error of a command that has printed this text.
type printedError string

func (printedError) Error() string       { return "exit status 1" }
func (e printedError) JobOutput() string { return string(e) }

// The status has the output of a failed command, which its error gives by the method JobOutput, and the
// time that the program has given as JobOptions.Since.
func TestStatusHasTheOutputAndTheFirstTime(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		const output = "no such file"
		const failure = printedError(output) // Its JobOutput returns output, and its Error another text.
		since := time.Now().Add(-time.Hour)
		job := f.dailyJobOn("a", core.JobOptions{Since: since})
		expectError(t, job.Run(t.Context(), func(context.Context) error { return failure }), failure)
		if s := expectState(t, job, core.JobFailed); s.Output != output || !s.Since.Equal(since) {
			t.Errorf("the status is %+v, want the output %q and Since %v", s, output, since)
		}
	})
}

// Problem puts the job's state before the cause, unless the cause begins with that state already.
func TestProblemNamesTheStateOnce(t *testing.T) {
	ended := func(state core.JobState, cause string) core.JobStatus {
		return core.JobStatus{State: state, LastRun: &core.JobRun{Outcome: state, Error: cause}}
	}
	for want, status := range map[string]core.JobStatus{
		"stopped by a signal":      ended(core.JobStopped, "stopped by a signal"),
		"stopped: shutdown":        ended(core.JobStopped, "shutdown"),
		"failed: stopped at row 3": ended(core.JobFailed, "stopped at row 3"),
		"failed to start: no user": {State: core.JobFailed, StartError: "no user"},
	} {
		if got := status.Problem(); got != want {
			t.Errorf("the problem is %q, want %q", got, want)
		}
	}
}
