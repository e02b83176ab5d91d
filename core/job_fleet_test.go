package core_test

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

// A fleet stands for several machines that run the same jobs. Each host is a provider on one server in memory,
// and the fleet records the events of all their jobs.
type fleet struct {
	t      *testing.T
	server *memory.Server
	fault  memory.Fault // of hosts that are opened from now on
	lease  time.Duration

	mu     sync.Mutex
	events []core.Event
}

// inFleet runs a test with a new fleet, in virtual time, which begins at 2000-01-01T00:00:00Z.
func inFleet(t *testing.T, test func(t *testing.T, f *fleet)) {
	synctest.Test(t, func(t *testing.T) { test(t, &fleet{t: t, server: memory.NewServer()}) })
}

// Observe collects the events of jobs, and drops those of locks.
func (f *fleet) Observe(_ context.Context, e core.Event) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if strings.HasPrefix(string(e.Type), "job_") {
		f.events = append(f.events, e)
	}
}

// host opens a provider on the fleet's server, whose owner has that host name.
func (f *fleet) host(name string) *memory.Provider {
	return open(f.t, &memory.Options{Server: f.server, Owner: core.Owner{Host: name}, Observer: f, Fault: f.fault, Lease: f.lease})
}

// dailyJobOn returns the job "report" on a new host. It may run once in each day, at any time.
func (f *fleet) dailyJobOn(host string, opts core.JobOptions) *core.Job {
	return core.NewJob(f.host(host), "report", core.Daily(nil), &opts)
}

// expectNewEvents checks the job events of all hosts since its last call, and returns them. want has their
// types without the prefix "job_", separated by spaces.
func (f *fleet) expectNewEvents(want string) []core.Event {
	f.t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	var got []string
	events := f.events
	for _, e := range events {
		got = append(got, strings.TrimPrefix(string(e.Type), "job_"))
	}
	f.events = nil
	if strings.Join(got, " ") != want {
		f.t.Fatalf("the events are %+v, want %q", events, want)
	}
	return events
}

// expectHistoryNewestFirst checks the job's history, and returns it. Each entry of want is a host and an outcome, as in "a failed".
func expectHistoryNewestFirst(t *testing.T, job *core.Job, want ...string) []core.JobRun {
	t.Helper()
	runs, err := job.History(t.Context())
	if err != nil || !slices.EqualFunc(runs, want, func(r core.JobRun, s string) bool { return r.Owner.Host+" "+string(r.Outcome) == s }) {
		t.Fatalf("the history is %+v, %v; want %q", runs, err, want)
	}
	return runs
}

// expectHealthy checks that the job has no problem, and returns its status.
func expectHealthy(t *testing.T, job *core.Job) core.JobStatus {
	t.Helper()
	const noProblem = ""
	return expectProblem(t, job, noProblem)
}

// expectProblem checks that the job's problem contains want, or that it has none if want is "". It returns the status.
func expectProblem(t *testing.T, job *core.Job, want string) core.JobStatus {
	t.Helper()
	s, err := job.Status(t.Context())
	if err != nil || s.Healthy() != (want == "") || !strings.Contains(s.Problem(), want) {
		t.Fatalf("the problem of %+v is %q, %v; want %q", s, s.Problem(), err, want)
	}
	return s
}
