package core_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/core/memory"
)

// listCountLock is the internal lock whose value counts the entries in the list of jobs, as "jobs 1 " and the number.
const listCountLock = "\x00distlock\x00jobs"

// A program with a job for each customer starts them all together. Each job gets exactly one entry in
// the list of jobs, although all share that list, and waiting for the list delays no job.
func TestManyNewJobsAreListed(t *testing.T) {
	const jobs = 500 // so many that it would show in the time if they took turns at the list
	expectNewJobsAreListed(t, jobs)
}

// Even ten thousand new jobs that start together each get exactly one entry in the list of jobs, and none is delayed by it.
func TestNightlyTenThousandNewJobsAreListed(t *testing.T) {
	locktest.Nightly(t)
	expectNewJobsAreListed(t, 10_000)
}

// expectNewJobsAreListed starts n new jobs together on three hosts, in virtual time. It checks that each starts
// promptly, and is listed once.
func expectNewJobsAreListed(t *testing.T, n int) {
	const (
		roundTrip = 5 * time.Millisecond
		batch     = 256            // A provider starts this many jobs at a time.
		batchTime = 20 * roundTrip // generous for the requests before a run
	)
	maxDelay := time.Duration(1+n/batch) * batchTime
	timeIfJobsTookTurns := time.Duration(n) * roundTrip // at least one request of each job under the list's lock
	maxTotal := timeIfJobsTookTurns * 2 / 5             // well below half of that
	inFleet(t, func(t *testing.T, f *fleet) {
		// The hook delays each request and each reply.
		f.fault = func(context.Context, memory.Message) error {
			time.Sleep(roundTrip / 2)
			return nil
		}
		hosts := []core.Provider{f.host("a"), f.host("b"), f.host("c")}
		start := time.Now()
		var all sync.WaitGroup
		for i := range n {
			all.Go(func() {
				job := core.NewJob(hosts[i%len(hosts)], fmt.Sprint("customer ", i), core.Daily(time.UTC), nil)
				_ = job.Run(t.Context(), func(ctx context.Context) error {
					if delay := time.Since(start); delay > maxDelay {
						t.Errorf("job %d starts after %v, want at most %v", i, delay, maxDelay)
					}
					return fail(ctx)
				})
			})
		}
		all.Wait()
		if took := time.Since(start); took > maxTotal {
			t.Errorf("the calls took %v, want at most %v", took, maxTotal)
		}
		if list, err := core.ListJobs(t.Context(), hosts[0]); len(list) != n {
			t.Errorf("%d jobs are listed (%v), want %d", len(list), err, n)
		}
		// Released versions read the same entries, up to the count.
		count, _ := core.ReadValue(t.Context(), hosts[0].NewLock(listCountLock))
		if want := fmt.Sprint("jobs 1 ", n); count.Text != want {
			t.Errorf("the count is %q, want %q", count.Text, want)
		}
	})
}

// Another host keeps the list of jobs locked. A new job runs at once all the same, and reports that it was not
// listed. A later start lists it, even one that may not run.
func TestJobRunsWhileTheListIsBusy(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		ctx := t.Context()
		p := f.host("a")
		start := time.Now()
		busy, err := p.NewLock(listCountLock).Acquire(ctx)
		expectNilError(t, err)
		job := f.dailyJobOn("b", core.JobOptions{Attempts: 1})
		_ = job.Run(ctx, func(ctx context.Context) error {
			if time.Since(start) > 0 {
				t.Errorf("the job starts after %v, want at once", time.Since(start))
			}
			return fail(ctx)
		})
		f.expectNewEvents("started failed not_recorded")

		// The list is free again. Several starts add only one entry.
		expectNilError(t, busy.Release(ctx))
		for range 3 {
			expectError(t, job.Run(ctx, panicIfCalled), core.ErrNoAttemptsLeft)
		}
		const oneEntry = "jobs 1 " + "1" // the format's prefix, and the count
		count, _ := core.ReadValue(ctx, p.NewLock(listCountLock))
		if list, err := core.ListJobs(ctx, p); len(list) != 1 || count.Text != oneEntry {
			t.Errorf("the list is %+v, %v, and the count %q; want one job and %q", list, err, count.Text, oneEntry)
		}
	})
}

// ListJobs returns the jobs that have run, in order of name, except those that were reset or whose names are too long.
func TestListJobs(t *testing.T) {
	const maxListedName = 1000 // bytes; see ListJobs
	p := open(t, nil)
	longestListed := strings.Repeat("a ", maxListedName/len("a "))
	tooLong := strings.Repeat("x", 64<<10)
	want := []string{longestListed}
	for i := range 20 {
		want = append(want, fmt.Sprintf("job %02d", i))
	}

	// All jobs run together, so they enter the list in no particular order.
	var all sync.WaitGroup
	for _, name := range append([]string{"reset", tooLong}, want...) {
		all.Go(func() { expectNilError(t, core.NewJob(p, name, core.Daily(time.UTC), nil).Run(t.Context(), succeed)) })
	}
	all.Wait()
	expectNilError(t, core.NewJob(p, "reset", nil, nil).Reset(t.Context()))

	list, err := core.ListJobs(t.Context(), p)
	isHealthyJob := func(s core.JobStatus, name string) bool { return s.Name == name && s.Healthy() }
	if err != nil || !slices.EqualFunc(list, want, isHealthyJob) {
		t.Errorf("the list is %+v, %v; want the healthy jobs %q", list, err, want)
	}
}

// Jobs store their records and the list of jobs in internal locks. Those locks show neither in events nor in List,
// while jobs run together, are reset or are listed.
func TestInternalLocksOfJobsAreHidden(t *testing.T) {
	const internalPrefix = "\x00" // of the names of internal locks
	var p *memory.Provider
	checkEvent := func(_ context.Context, e core.Event) {
		if strings.HasPrefix(e.Name, internalPrefix) {
			t.Errorf("the observer sees an internal lock: %+v", e)
		}
	}
	// This hook fails nothing. It calls List during each write, when an internal lock may be held.
	checkList := func(ctx context.Context, m memory.Message) error {
		if m.Op == memory.OpWriteWord {
			if all, _ := p.List(ctx, internalPrefix); len(all) > 0 {
				t.Errorf("List shows internal locks: %+v", all)
			}
		}
		return nil
	}
	p = open(t, &memory.Options{Observer: core.ObserverFunc(checkEvent), Fault: checkList})

	var all sync.WaitGroup
	for i := range 20 {
		job := core.NewJob(p, fmt.Sprint("job ", i), core.Daily(time.UTC), nil)
		all.Go(func() { expectNilError(t, job.Run(t.Context(), succeed)) })
	}
	all.Wait()
	expectNilError(t, core.NewJob(p, "job 0", nil, nil).Reset(t.Context()))
	_, err := core.ListJobs(t.Context(), p)
	expectNilError(t, err)
}

// The list of jobs is stored as numbered entries and their count. If a failover loses the count, the next new job
// overwrites the first entry. The job that had this entry lists itself again with its next run.
func TestListOfJobsIsRepaired(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		p := open(t, nil)
		a := core.NewJob(p, "a", core.Daily(time.UTC), nil)
		b := core.NewJob(p, "b", core.Daily(time.UTC), nil)
		expectNilError(t, a.Run(ctx, succeed))
		storeValue(t, p, listCountLock, "")    // The count is lost.
		expectNilError(t, b.Run(ctx, succeed)) // Job b overwrites the entry of job a.

		expectNilError(t, a.Force(ctx, succeed))
		if list, err := core.ListJobs(ctx, p); len(list) != 2 {
			t.Errorf("the list is %+v, %v; want both jobs", list, err)
		}
	})
}

// Stored values expire, so a run writes the count of the list of jobs again once a month, but not each day.
func TestListOfJobsIsRefreshedMonthly(t *testing.T) {
	const (
		day        = 24 * time.Hour
		refreshAge = 30 * day // the product's constant of that name
	)
	for _, test := range []struct {
		secondRunAfter time.Duration
		wantWritten    bool
	}{
		{secondRunAfter: day, wantWritten: false},
		{secondRunAfter: refreshAge + day, wantWritten: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx := t.Context()
			p := open(t, nil)
			job := core.NewJob(p, "a", core.Daily(time.UTC), nil)
			expectNilError(t, job.Run(ctx, succeed))
			before, _ := core.ReadValue(ctx, p.NewLock(listCountLock))

			time.Sleep(test.secondRunAfter)
			expectNilError(t, job.Run(ctx, succeed))
			after, _ := core.ReadValue(ctx, p.NewLock(listCountLock))
			written := after.Token > before.Token // A value has the token of the hold that last wrote it.
			if after.Text != before.Text || written != test.wantWritten {
				t.Errorf("after %v the count goes from %v to %v; want the same text, written again: %v", test.secondRunAfter, before, after, test.wantWritten)
			}
		})
	}
}

// NextDue is the due time that follows the last start, even when it has passed. It is zero if that is unknown.
func TestStatusSaysWhenAJobIsDueAgain(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		p := f.host("a")
		schedule := core.Every(time.Hour, time.UTC)
		job := core.NewJob(p, "report", schedule, nil)
		expectNextDue := func(want time.Time) {
			t.Helper()
			if s, err := job.Status(t.Context()); err != nil || !s.NextDue.Equal(want) {
				t.Errorf("the job is next due at %v, %v; want %v", s.NextDue, err, want)
			}
		}
		var unknown time.Time
		expectNextDue(unknown) // The job has never started.

		_ = job.Run(t.Context(), fail)
		next := schedule.Next(time.Now())
		expectNextDue(next)
		time.Sleep(3 * time.Hour)
		expectNextDue(next)

		// Once stores no schedule, so nothing says what follows its run.
		expectNilError(t, core.Once(t.Context(), p.NewLock("report"), core.SlotAt(schedule, time.Now()), succeed))
		expectNextDue(unknown)
	})
}

// An inspectHook is a provider whose calls of Inspect go through a function first, and fail with its error.
type inspectHook struct {
	*memory.Provider
	before func() error
}

func (v inspectHook) Inspect(ctx context.Context, name string) ([]core.Status, error) {
	if err := v.before(); err != nil {
		return nil, err
	}
	return v.Provider.Inspect(ctx, name)
}

// While a job runs, neither a Loop that begins nor Pending calls Inspect to see whether the run's host is alive.
// They act alike in both cases, and on PostgreSQL the question would cost a connection for each job.
func TestStandbyOfARunningJobDoesNotInspect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := open(t, nil)
		var loops sync.WaitGroup
		defer loops.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		noInspect := inspectHook{Provider: p, before: func() error {
			t.Error("Inspect was called")
			return nil
		}}
		job := core.NewJob(noInspect, "job", core.Daily(time.UTC), nil)
		work := func(ctx context.Context) error {
			<-ctx.Done()
			return nil
		}
		loops.Go(func() { _ = job.Run(ctx, work) })
		synctest.Wait()
		loops.Go(func() { _ = job.Loop(ctx, work) })
		synctest.Wait()
		if slot, err := job.Pending(ctx); slot.IsZero() || err != nil {
			t.Errorf("Pending = %v, %v; want the slot of the run", slot, err)
		}
	})
}

// startRunningJobs starts n jobs on p, a second apart in virtual time. They run until stop is called.
func startRunningJobs(t *testing.T, p core.Provider, n int) (stop func()) {
	var runs sync.WaitGroup
	end := make(chan struct{})
	for i := range n {
		runs.Go(func() {
			expectNilError(t, core.NewJob(p, fmt.Sprint(i), core.Daily(time.UTC), nil).Run(t.Context(), func(context.Context) error {
				<-end
				return nil
			}))
		})
		time.Sleep(time.Second)
	}
	return func() {
		close(end)
		runs.Wait()
	}
}

// expectListOfRunningJobs checks that ListJobs returns n jobs, all of which are running.
func expectListOfRunningJobs(t *testing.T, p core.LockProvider, n int) {
	t.Helper()
	list, err := core.ListJobs(t.Context(), p)
	if len(list) != n || slices.ContainsFunc(list, func(s core.JobStatus) bool { return s.State != core.JobRunning }) {
		t.Errorf("the list is %+v, %v; want %d running jobs", list, err, n)
	}
}

// ListJobs inspects the lock of each running job, to see whether its host is alive. It inspects at most four at a time,
// so it works on a server that has only four connections to spare.
func TestListOfRunningJobsNeedsFewConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const (
			maxInspects = 4 // at a time; see ListJobs
			jobs        = 3 * maxInspects
		)
		p := open(t, nil)
		stop := startRunningJobs(t, p, jobs)
		defer stop()

		connections := make(chan struct{}, maxInspects)
		useAConnectionForASecond := func() error {
			select {
			case connections <- struct{}{}:
				time.Sleep(time.Second)
				<-connections
				return nil
			default:
				return errors.New("too many connections")
			}
		}
		expectListOfRunningJobs(t, inspectHook{Provider: p, before: useAConnectionForASecond}, jobs)
	})
}

// ListJobs inspects the lock of each running job, to see whether its host is alive. A login that may not inspect
// still gets the list, with those jobs as running.
func TestListOfRunningJobsWithoutTheRightToInspect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const jobs = 12 // more than ListJobs inspects at a time
		p := open(t, nil)
		stop := startRunningJobs(t, p, jobs)
		defer stop()

		deny := func() error { return &core.BackendError{Class: core.Denied, Err: errors.New("no scripts")} }
		expectListOfRunningJobs(t, inspectHook{Provider: p, before: deny}, jobs)
	})
}

// ListJobs inspects the lock of each running job, to see whether its host is alive. An outage at that step is an error.
func TestListOfRunningJobsFailsInAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const jobs = 12 // more than ListJobs inspects at a time
		p := open(t, nil)
		stop := startRunningJobs(t, p, jobs)
		defer stop()

		_, err := core.ListJobs(t.Context(), inspectHook{Provider: p, before: func() error { return core.ErrUnavailable }})
		expectError(t, err, core.ErrUnavailable)
	})
}
