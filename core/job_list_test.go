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

const listCount = "\x00distlock\x00jobs"

func TestManyNewJobsAreListed(t *testing.T) { listNewJobs(t, 500) }

func TestNightlyTenThousandNewJobsAreListed(t *testing.T) {
	locktest.Nightly(t)
	listNewJobs(t, 10_000)
}

// listNewJobs starts n jobs together, on hosts that are 5 ms away from the server.
func listNewJobs(t *testing.T, n int) {
	inFleet(t, func(t *testing.T, f *fleet) {
		f.fault = func(context.Context, memory.Message) error {
			time.Sleep(5 * time.Millisecond / 2)
			return nil
		}
		hosts, start := []core.Provider{f.host("a"), f.host("b"), f.host("c")}, time.Now()
		var all sync.WaitGroup
		for i := range n {
			all.Go(func() {
				_ = core.NewJob(hosts[i%len(hosts)], fmt.Sprint("customer ", i), core.Daily(nil), nil).Run(t.Context(), func(ctx context.Context) error {
					if delay := time.Since(start); delay > time.Duration(1+n/256)*100*time.Millisecond { // 256 jobs start at a time.
						t.Errorf("job %d starts after %v", i, delay)
					}
					return fail(ctx)
				})
			})
		}
		all.Wait()
		took := time.Since(start)
		list, err := core.ListJobs(t.Context(), hosts[0])
		// Released versions read the same entries, up to the count.
		count, _ := core.ReadValue(t.Context(), hosts[0].NewLock(listCount))
		if len(list) != n || count.Text != fmt.Sprint("jobs 1 ", n) || took > time.Duration(n)*2*time.Millisecond {
			t.Errorf("after %v, %d of %d jobs are listed (%v), and the count is %q", took, len(list), n, err, count.Text)
		}
	})
}

func TestJobRunsWhileTheListIsBusy(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		ctx, p, start := t.Context(), f.host("a"), time.Now()
		busy, err := p.NewLock(listCount).Acquire(ctx)
		expectError(t, err, nil)
		job := f.daily("b", core.JobOptions{Attempts: 1})
		_ = job.Run(ctx, func(ctx context.Context) error {
			if time.Since(start) > 0 {
				t.Errorf("the job starts after %v", time.Since(start))
			}
			return fail(ctx)
		})
		f.expectEvents("started failed not_recorded")
		expectError(t, busy.Release(ctx), nil)
		for range 3 { // A start that is refused lists the job too, and only once.
			expectError(t, job.Run(ctx, nil), core.ErrNoAttemptsLeft)
		}
		count, _ := core.ReadValue(ctx, p.NewLock(listCount))
		if list, err := core.ListJobs(ctx, p); len(list) != 1 || count.Text != "jobs 1 1" {
			t.Errorf("the list is %+v, %v, and the count %q", list, err, count.Text)
		}
	})
}

func TestListJobs(t *testing.T) {
	var p *memory.Provider
	p = open(t, &memory.Options{
		Observer: core.ObserverFunc(func(_ context.Context, e core.Event) {
			if strings.HasPrefix(e.Name, "\x00") {
				t.Errorf("the observer sees %+v", e)
			}
		}),
		Fault: func(ctx context.Context, m memory.Message) error {
			if m.Op == memory.OpWriteWord {
				if all, _ := p.List(ctx, "\x00"); len(all) > 0 {
					t.Errorf("List shows %+v", all)
				}
			}
			return nil
		},
	})
	want := []string{strings.Repeat("a ", 500)}
	for i := range 20 {
		want = append(want, fmt.Sprintf("job %02d", i))
	}
	var all sync.WaitGroup
	for _, name := range append([]string{"reset", strings.Repeat("x", 64<<10)}, want...) {
		all.Go(func() { expectError(t, core.NewJob(p, name, core.Daily(nil), nil).Run(t.Context(), succeed), nil) })
	}
	all.Wait()
	expectError(t, core.NewJob(p, "reset", nil, nil).Reset(t.Context()), nil)
	list, err := core.ListJobs(t.Context(), p)
	if err != nil || !slices.EqualFunc(list, want, func(s core.JobStatus, name string) bool { return s.Name == name && s.Healthy() }) {
		t.Errorf("the list is %+v, %v", list, err)
	}
}

// A failover may lose a write of the list, and values expire unless they are written again.
func TestListOfJobsIsRepairedAndRefreshed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, p := t.Context(), open(t, nil)
		a, b := core.NewJob(p, "a", core.Daily(nil), nil), core.NewJob(p, "b", core.Daily(nil), nil)
		count := p.NewLock(listCount)
		expectError(t, a.Run(ctx, succeed), nil)
		expectError(t, core.Do(ctx, count, func(ctx context.Context) error { return core.WriteValue(ctx, core.HandleFromContext(ctx), "") }), nil)
		expectError(t, errors.Join(b.Run(ctx, succeed), a.Force(ctx, succeed)), nil)
		if list, err := core.ListJobs(ctx, p); len(list) != 2 {
			t.Errorf("the list is %+v, %v", list, err)
		}
		for _, days := range []int{1, 31} {
			before, _ := core.ReadValue(ctx, count)
			time.Sleep(time.Duration(days) * 24 * time.Hour)
			expectError(t, a.Run(ctx, succeed), nil)
			if after, _ := core.ReadValue(ctx, count); after.Text != before.Text || (after.Token > before.Token) != (days == 31) {
				t.Errorf("after %d days the count changes from %v to %v", days, before, after)
			}
		}
	})
}

func TestStatusSaysWhenAJobIsDueAgain(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		locks, schedule := f.host("a"), core.Every(time.Hour, nil)
		job := core.NewJob(locks, "report", schedule, nil)
		expect := func(want time.Time) {
			t.Helper()
			if s, err := job.Status(t.Context()); err != nil || !s.NextDue.Equal(want) {
				t.Errorf("the job is next due at %v, %v; want %v", s.NextDue, err, want)
			}
		}
		expect(time.Time{})
		_ = job.Run(t.Context(), fail)
		next := schedule.Next(time.Now())
		expect(next)
		time.Sleep(3 * time.Hour)
		expect(next)

		// Once leaves no record, so nothing says when the slot after its own begins.
		if err := core.Once(t.Context(), locks.NewLock("report"), core.SlotAt(schedule, time.Now()), func(context.Context) error { return nil }); err != nil {
			t.Fatal(err)
		}
		expect(time.Time{})
	})
}

// A jobViewer is a provider whose calls of Inspect go through a function first.
type jobViewer struct {
	*memory.Provider
	before func() error
}

func (v jobViewer) Inspect(ctx context.Context, name string) ([]core.Status, error) {
	if err := v.before(); err != nil {
		return nil, err
	}
	return v.Provider.Inspect(ctx, name)
}

// A standby acts alike whether a run's host is alive or dead. On PostgreSQL, asking would cost a connection for each job.
func TestStandbyOfARunningJobDoesNotInspect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := open(t, nil)
		var loops sync.WaitGroup
		defer loops.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		job := core.NewJob(jobViewer{p, func() error {
			t.Error("Inspect was called")
			return nil
		}}, "job", core.Daily(nil), nil)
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

func TestListOfRunningJobs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const jobs = 12
		ctx, p := t.Context(), open(t, nil)
		var runs sync.WaitGroup
		end := make(chan struct{})
		defer runs.Wait()
		defer close(end)
		for i := range jobs {
			runs.Go(func() {
				expectError(t, core.NewJob(p, fmt.Sprint(i), core.Daily(nil), nil).Run(ctx, func(context.Context) error {
					<-end
					return nil
				}), nil)
			})
			time.Sleep(time.Second)
		}
		expectRunning := func(before func() error) {
			list, err := core.ListJobs(ctx, jobViewer{p, before})
			if len(list) != jobs || slices.ContainsFunc(list, func(s core.JobStatus) bool { return s.State != core.JobRunning }) {
				t.Errorf("the list is %+v, %v", list, err)
			}
		}

		connections := make(chan struct{}, 4)
		expectRunning(func() error {
			select {
			case connections <- struct{}{}:
				time.Sleep(time.Second)
				<-connections
				return nil
			default:
				return errors.New("too many connections")
			}
		})
		expectRunning(func() error { return &core.BackendError{Class: core.Denied, Err: errors.New("no scripts")} })

		_, err := core.ListJobs(ctx, jobViewer{p, func() error { return core.ErrUnavailable }})
		if !errors.Is(err, core.ErrUnavailable) {
			t.Errorf("during an outage the error is %v", err)
		}
	})
}
