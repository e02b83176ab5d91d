package core_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

// A fleet is the hosts of one server, and the events of their jobs.
type fleet struct {
	t      *testing.T
	server *memory.Server
	fault  memory.Fault // of hosts that are opened from now on
	lease  time.Duration

	mu     sync.Mutex
	events []core.Event
}

// inFleet runs a test in virtual time, which begins at midnight in UTC.
func inFleet(t *testing.T, test func(t *testing.T, f *fleet)) {
	synctest.Test(t, func(t *testing.T) { test(t, &fleet{t: t, server: memory.NewServer()}) })
}

func (f *fleet) Observe(_ context.Context, e core.Event) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if strings.HasPrefix(string(e.Type), "job_") {
		f.events = append(f.events, e)
	}
}

func (f *fleet) host(name string) *memory.Provider {
	return open(f.t, &memory.Options{Server: f.server, Owner: core.Owner{Host: name}, Observer: f, Fault: f.fault, Lease: f.lease})
}

// daily returns the job "report" on a new host.
func (f *fleet) daily(host string, opts core.JobOptions) *core.Job {
	return core.NewJob(f.host(host), "report", core.Daily(nil), &opts)
}

// expectEvents checks the types of the events since its last call, and returns those events.
func (f *fleet) expectEvents(want string) []core.Event {
	f.t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	var got []string
	events := f.events
	for _, e := range events {
		got = append(got, strings.TrimPrefix(string(e.Type), "job_"))
	}
	if f.events = nil; strings.Join(got, " ") != want {
		f.t.Fatalf("the events are %+v, want %q", events, want)
	}
	return events
}

// expectHistory checks the hosts and outcomes of the history, and returns it.
func expectHistory(t *testing.T, job *core.Job, want ...string) []core.JobRun {
	t.Helper()
	runs, err := job.History(t.Context())
	if err != nil || !slices.EqualFunc(runs, want, func(r core.JobRun, s string) bool { return r.Owner.Host+" "+string(r.Outcome) == s }) {
		t.Fatalf("the history is %+v, %v; want %q", runs, err, want)
	}
	return runs
}

// expectProblem checks that the job is healthy if want is "", and otherwise that its problem contains want.
func expectProblem(t *testing.T, job *core.Job, want string) core.JobStatus {
	t.Helper()
	s, err := job.Status(t.Context())
	if err != nil || s.Healthy() != (want == "") || !strings.Contains(s.Problem(), want) {
		t.Fatalf("the problem of %+v is %q, %v; want %q", s, s.Problem(), err, want)
	}
	return s
}

func TestJobTimeLimit(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		job, start := f.daily("a", core.JobOptions{MaxTime: time.Hour}), time.Now()
		expectError(t, job.Run(t.Context(), func(ctx context.Context) error {
			time.Sleep(time.Hour - time.Second)
			expectProblem(t, job, "")
			<-ctx.Done()
			expectError(t, context.Cause(ctx), core.ErrTimedOut)
			time.Sleep(time.Hour) // The function ignores the limit, keeps the lock, and claims a success.
			if e := f.expectEvents("started timed_out")[1]; e.Duration != time.Hour || e.Attempt != 1 || e.Name != "report" || !e.Slot.Equal(start) {
				t.Errorf("the event is %+v", e)
			}
			if s := expectProblem(t, job, "still running after its time limit"); !s.OverTime || s.State != core.JobRunning {
				t.Errorf("the status is %+v", s)
			}
			return nil
		}), core.ErrTimedOut)
		f.expectEvents("")
		if s := expectProblem(t, job, "timed out after 1h"); s.State != core.JobFailed || !s.Done.IsZero() {
			t.Errorf("the status is %+v", s)
		}

		// The caller's own deadline is not the limit, and the limit does not cover the final write.
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		expectError(t, job.Run(ctx, func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }), context.DeadlineExceeded)
		expectError(t, job.Run(t.Context(), succeed), nil)
		time.Sleep(2 * time.Hour)
		f.expectEvents("started failed started succeeded")
		expectHistory(t, job, "a succeeded", "a failed", "a timed out")
	})
}

// The record shows a failure only until the next attempt starts, which may be at once.
func TestJobThatKeepsFailingIsNotHealthyWhileItRuns(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		job := f.daily("a", core.JobOptions{})
		attempt := func(problem string, result error) {
			t.Helper()
			_ = job.Force(t.Context(), func(context.Context) error { expectProblem(t, job, problem); return result })
		}
		nextDay := func() { time.Sleep(24 * time.Hour) }
		crash(t, job)
		attempt("", fs.ErrExist) // an ordinary takeover
		attempt("running after 2 attempts without a success", fs.ErrExist)
		nextDay()
		attempt("running after 3 attempts", nil)
		expectProblem(t, job, "")
		nextDay()
		attempt("", fs.ErrExist)
		nextDay()
		attempt("running after an attempt without a success", core.ErrStopped)
		nextDay()
		attempt("", fs.ErrExist)

		// A success of Once ends the series too, and so does a reset.
		expectError(t, core.Once(t.Context(), f.host("b").NewLock("report"), time.Now(), succeed), nil)
		nextDay()
		attempt("", fs.ErrExist)
		expectError(t, job.Reset(t.Context()), nil)
		attempt("", nil)
	})
}

func TestJobRetryDelay(t *testing.T) {
	for _, hosts := range []int{1, 3} {
		inFleet(t, func(t *testing.T, f *fleet) {
			var starts []time.Duration
			var all sync.WaitGroup
			begin := time.Now()
			for range hosts {
				job := f.daily("a", core.JobOptions{Attempts: 3, RetryDelay: 5 * time.Minute})
				all.Go(func() {
					if err := job.Run(t.Context(), func(ctx context.Context) error {
						starts = append(starts, time.Since(begin))
						time.Sleep(time.Minute)
						return fail(ctx)
					}); err == nil || errors.Is(err, core.ErrDone) {
						t.Errorf("Run returned %v", err)
					}
				})
			}
			all.Wait()
			if !slices.Equal(starts, []time.Duration{0, 6 * time.Minute, 12 * time.Minute}) || time.Since(begin) > 13*time.Minute {
				t.Errorf("%d hosts start after %v, and return after %v", hosts, starts, time.Since(begin))
			}
		})
	}
}

func TestJobRetryDelayEnds(t *testing.T) {
	hourly := core.JobOptions{RetryDelay: time.Hour}
	inFleet(t, func(t *testing.T, f *fleet) { // when the next slot is due
		attempts := 0
		err := f.daily("a", hourly).Run(t.Context(), func(context.Context) error { attempts++; return fs.ErrExist })
		if expectError(t, err, fs.ErrExist); attempts != 24 || time.Now().Hour() != 23 {
			t.Errorf("%d attempts until %v", attempts, time.Now())
		}
	})
	inFleet(t, func(t *testing.T, f *fleet) { // with the context, or a success elsewhere
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		until := time.Now().Add(time.Hour)
		expectError(t, f.daily("a", hourly).Run(ctx, func(context.Context) error { return fs.ErrExist }), fs.ErrExist)
		for _, wait := range []time.Duration{-1, 58 * time.Minute} {
			err := f.daily("b", core.JobOptions{RetryDelay: time.Hour, Wait: wait}).Run(t.Context(), nil)
			if delay, ok := errors.AsType[*core.RetryDelayError](err); !ok || !delay.Until.Equal(until) || !errors.Is(err, core.ErrNotAcquired) {
				t.Errorf("with Wait %v: %v", wait, err)
			}
		}
		var retrying sync.WaitGroup
		retrying.Go(func() { expectError(t, f.daily("b", hourly).Run(t.Context(), fail), core.ErrDone) })
		time.Sleep(90 * time.Minute)
		expectError(t, f.daily("c", hourly).Force(t.Context(), func(context.Context) error { return fs.ErrExist }), fs.ErrExist)
		expectError(t, f.daily("c", hourly).Force(t.Context(), succeed), nil)
		retrying.Wait()
		expectHistory(t, f.daily("", hourly), "c succeeded", "c failed", "b failed", "a failed")
	})
	inFleet(t, func(t *testing.T, f *fleet) { // although the other host's clock was ahead
		ahead := core.JobOptions{Now: func() time.Time { return time.Now().Add(4 * time.Minute) }}
		_ = f.daily("a", ahead).Run(t.Context(), fail)
		start := time.Now()
		if expectError(t, f.daily("b", hourly).Run(t.Context(), succeed), nil); time.Since(start) != time.Hour {
			t.Errorf("the delay took %v", time.Since(start))
		}
	})
}

func TestJobPanicIsNotTakenOver(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		var all sync.WaitGroup
		all.Go(func() {
			defer func() {
				if v := recover(); v != "index out of range" {
					t.Errorf("the caller recovers %v", v)
				}
			}()
			_ = f.daily("a", core.JobOptions{RetryDelay: time.Second}).Run(t.Context(), func(context.Context) error {
				time.Sleep(time.Minute)
				panic("index out of range")
			})
		})
		synctest.Wait()
		job := f.daily("b", core.JobOptions{})
		if err := job.Run(t.Context(), nil); !errors.Is(err, core.ErrNoAttemptsLeft) || !strings.Contains(err.Error(), "on a, failed: panic: index out of range") {
			t.Errorf("the standby returns %v", err)
		}
		all.Wait()
		f.expectEvents("started failed skipped")
		expectProblem(t, job, "failed: panic: index out of range")
		time.Sleep(24 * time.Hour)
		expectError(t, job.Run(t.Context(), succeed), nil)
		expectHistory(t, job, "b succeeded", "a panicked")
	})
}

func TestJobThatWasStoppedIsDoneButNotHealthy(t *testing.T) {
	for _, result := range []error{nil, fmt.Errorf("%w by SIGTERM", core.ErrStopped)} {
		inFleet(t, func(t *testing.T, f *fleet) {
			job := f.daily("a", core.JobOptions{RetryDelay: time.Second})
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			expectError(t, job.Run(ctx, func(context.Context) error {
				if result == nil {
					cancel()
				}
				return result
			}), nil)
			expectError(t, job.Run(t.Context(), nil), core.ErrDone)
			f.expectEvents("started stopped skipped")
			if s := expectProblem(t, job, "stopped"); s.State != core.JobStopped || !s.LastSuccess.IsZero() {
				t.Errorf("the status is %+v", s)
			}
		})
	}
}

// exitError is the error of a command.
type exitError int

func (e exitError) Error() string { return fmt.Sprint("exit code ", int(e)) }
func (e exitError) ExitCode() int { return int(e) }

// The history keeps a host that has died, and one that has lost the lock and returns after the takeover.
func TestJobHistoryHasTheCause(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		crash(t, f.daily("a", core.JobOptions{}))
		job := f.daily("b", core.JobOptions{})
		expectHistory(t, job, "a interrupted")
		expectError(t, job.Run(t.Context(), func(ctx context.Context) error {
			if e := f.expectEvents("started interrupted started")[1]; e.Attempt != 1 || !strings.Contains(e.Err.Error(), "on a,") {
				t.Errorf("the event is %+v", e)
			}
			expectHistory(t, job, "b running", "a interrupted")
			lose(t, f.host("operator"), "report")
			<-ctx.Done()
			_ = f.daily("c", core.JobOptions{}).Run(t.Context(), func(context.Context) error { return exitError(3) })
			return exitError(137)
		}), core.ErrLost)
		runs := expectHistory(t, job, "c failed", "b lost", "a interrupted")
		if runs[0].ExitCode != 3 || runs[1].ExitCode != 0 || !strings.HasPrefix(runs[1].Error, "the lock was lost") {
			t.Errorf("the history is %+v", runs)
		}
	})
}

func TestJobHistoryIsBounded(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		var want []string
		// The longest texts, in characters that JSON escapes.
		long := core.JobOptions{Owner: core.Owner{Program: strings.Repeat("\u2028", 99), Host: strings.Repeat(`"`, 99), PID: -1 << 31}, MaxTime: time.Hour}
		for i := range 45 {
			want = slices.Insert(want, 0, fmt.Sprint(i, " failed"))
			job := f.daily(fmt.Sprint(i), core.JobOptions{})
			if i%10 == 9 {
				job, want[0] = core.NewJob(f.host(""), "report", dueEvery(time.Duration(i+1)*time.Second), &long), strings.Repeat("?", 64)+" failed"
			}
			_ = job.Force(t.Context(), func(context.Context) error { return errors.New(strings.Repeat("<", 999)) })
			if i%7 == 0 {
				expectError(t, job.Reset(t.Context()), nil)
			}
			expectHistory(t, job, want[:min(len(want), 20)]...)
			time.Sleep(time.Hour + 1)
		}
	})
}

func TestJobRunsWithoutItsHistory(t *testing.T) {
	for _, failure := range []error{fs.ErrPermission, errors.New("connection reset")} {
		inFleet(t, func(t *testing.T, f *fleet) {
			f.fault = func(_ context.Context, m memory.Message) error {
				if m.Op == memory.OpWriteWord && strings.Contains(m.Name, "past:") {
					return failure
				}
				return nil
			}
			job := f.daily("a", core.JobOptions{})
			_ = job.Run(t.Context(), fail)
			expectError(t, job.Run(t.Context(), succeed), nil)
			f.expectEvents("started failed not_recorded started succeeded")
			expectHistory(t, job, "a succeeded")
		})
	}
}

// The function ends during an outage that is shorter than the lease.
func TestFinalWriteOutlastsAnOutage(t *testing.T) {
	for name, run := range map[string]func(ctx context.Context, p core.Provider, fn func(context.Context) error) error{
		"Job": func(ctx context.Context, p core.Provider, fn func(context.Context) error) error {
			return core.NewJob(p, "report", core.Daily(nil), nil).Run(ctx, fn)
		},
		"Once": func(ctx context.Context, p core.Provider, fn func(context.Context) error) error {
			return core.Once(ctx, p.NewLock("report"), midnight, fn)
		},
	} {
		for _, cancelled := range []bool{false, true} {
			inFleet(t, func(t *testing.T, f *fleet) {
				var down atomic.Bool
				f.lease, f.fault = time.Hour, func(context.Context, memory.Message) error {
					if down.Load() {
						return errors.New("connection refused")
					}
					return nil
				}
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				err := run(ctx, f.host("a"), func(context.Context) error {
					down.Store(true)
					time.AfterFunc(30*time.Minute, func() { down.Store(false) })
					if cancelled { // A caller that wants to stop is not kept for long.
						time.AfterFunc(time.Minute, cancel)
					}
					return nil
				})
				if cancelled != errors.Is(err, core.ErrUnavailable) || cancelled != down.Load() || !cancelled && err != nil {
					t.Errorf("%s, cancelled %v: %v at %v", name, cancelled, err, time.Now())
				}
				if name == "Job" && !cancelled {
					expectHistory(t, f.daily("b", core.JobOptions{}), "a succeeded")
				}
			})
		}
	}
}

// A fullDisk refuses writes until that time. A memory.Fault cannot, because its errors are outages.
type fullDisk struct {
	core.LockProvider
	until time.Time
}

type fullLock struct {
	core.Lock
	disk *fullDisk
}

type fullHandle struct {
	core.Handle
	disk *fullDisk
}

func (d *fullDisk) NewLock(name string) core.Lock { return fullLock{d.LockProvider.NewLock(name), d} }

func (l fullLock) Unwrap() core.Lock { return l.Lock }

func (l fullLock) Acquire(ctx context.Context) (core.Handle, error) { return l.TryAcquire(ctx) }

func (l fullLock) TryAcquire(ctx context.Context) (core.Handle, error) {
	h, err := l.Lock.TryAcquire(ctx)
	return fullHandle{h, l.disk}, err
}

func (h fullHandle) WriteWord(ctx context.Context, text string) error {
	if time.Now().Before(h.disk.until) {
		return &core.BackendError{Class: core.Refused, Err: errors.New("out of space")}
	}
	return core.WriteValue(ctx, h.Handle, text)
}

// The backend's disk is full when the function ends.
func TestFinalWriteOutlastsARefusal(t *testing.T) {
	for _, lasts := range []time.Duration{50 * time.Second, time.Hour} {
		for _, result := range []error{nil, fs.ErrExist} {
			inFleet(t, func(t *testing.T, f *fleet) {
				disk, until := &fullDisk{LockProvider: f.host("a")}, time.Now().Add(lasts)
				job := core.NewJob(disk, "report", core.Daily(nil), nil)
				err := job.Run(t.Context(), func(context.Context) error { disk.until = until; return result })
				switch {
				case lasts == time.Hour:
					if expectError(t, err, cmp.Or(result, core.ErrUnavailable)); time.Until(until) < 58*time.Minute {
						t.Errorf("Run has returned at %v", time.Now())
					}
				case result == nil:
					expectError(t, err, nil)
					expectHistory(t, job, "a succeeded")
				default:
					expectHistory(t, job, "a failed")
				}
			})
		}
	}
}

func TestJobLimitsStandbys(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		opts := core.JobOptions{Standbys: 2, RetryDelay: time.Hour}
		var all sync.WaitGroup
		all.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()
			_ = f.daily("a", opts).Run(ctx, func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() })
		})
		for range 2 {
			synctest.Wait()
			all.Go(func() {
				if err := f.daily("standby", opts).Run(t.Context(), succeed); err != nil {
					expectError(t, err, core.ErrDone)
				}
			})
		}
		time.Sleep(time.Minute)
		job, start := f.daily("c", opts), time.Now()
		err := job.Run(t.Context(), nil)
		crowded, ok := errors.AsType[*core.StandbyError](err)
		if !ok || !crowded.Slot.Equal(start) || !errors.Is(err, core.ErrNotAcquired) {
			t.Fatalf("a third standby: %v", err)
		}
		time.Sleep(90 * time.Minute) // The standbys keep their wait permits during the retry delay.
		if err := job.RunSlot(t.Context(), crowded.Slot, nil); !errors.As(err, &crowded) {
			t.Errorf("during the delay: %v", err)
		}
		f.expectEvents("started failed")
		all.Wait()
		expectError(t, job.RunSlot(t.Context(), crowded.Slot, nil), core.ErrDone)
		time.Sleep(time.Until(start.Add(24 * time.Hour)))
		expectError(t, job.RunSlot(t.Context(), crowded.Slot, nil), core.ErrOvertaken)
		expectHistory(t, job, "standby succeeded", "a failed")
	})
}

// A standby gives up its wait permit before it runs the function. The lock may be lost meanwhile.
func TestJobDoesNotStartUnderALostLock(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		operator := f.host("operator")
		running, err := operator.NewLock("report").Acquire(t.Context())
		expectError(t, err, nil)
		time.AfterFunc(time.Minute, func() { expectError(t, running.Release(t.Context()), nil) })
		var broken atomic.Bool
		f.fault = func(_ context.Context, m memory.Message) error {
			if m.Op == memory.OpRelease && strings.Contains(m.Name, "seat:") && !broken.Swap(true) {
				lose(t, operator, "report")
				time.Sleep(time.Second)
			}
			return nil
		}
		expectError(t, f.daily("a", core.JobOptions{Standbys: 1, Attempts: 1}).Run(t.Context(), context.Cause), nil)
		if !broken.Load() {
			t.Error("the call had no wait permit")
		}
	})
}

func writesRunRecord(m memory.Message) bool {
	return m.Op == memory.OpWriteWord && strings.HasPrefix(m.Name, "\x00distlock\x00run:")
}

func TestStartWhoseReplyIsLostIsRecordedOnce(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		expectError(t, f.daily("a", core.JobOptions{}).Run(t.Context(), succeed), nil)
		time.Sleep(3 * 24 * time.Hour)
		repaired := time.Now().Add(time.Minute)
		f.fault = func(_ context.Context, m memory.Message) error {
			if writesRunRecord(m) && m.Reply && time.Now().Before(repaired) {
				return errors.New("down")
			}
			return nil
		}
		job := f.daily("b", core.JobOptions{})
		var token uint64
		expectError(t, job.Run(t.Context(), func(ctx context.Context) error {
			token = core.HandleFromContext(ctx).Token()
			return nil
		}), nil)
		run := expectHistory(t, job, "b succeeded", "a succeeded")[0]
		if run.Attempt != 1 || run.Missed != 2 || run.Token != token || !run.Deadline.IsZero() {
			t.Errorf("the run with the token %d is recorded as %+v", token, run)
		}
	})
}

func TestEndThatCannotBeRecordedIsReported(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		var ran atomic.Bool
		f.fault = func(_ context.Context, m memory.Message) error {
			if writesRunRecord(m) && ran.Load() {
				return fs.ErrPermission
			}
			return nil
		}
		expectError(t, f.daily("a", core.JobOptions{}).Run(t.Context(), func(context.Context) error {
			ran.Store(true)
			return nil
		}), nil)
		expectError(t, f.expectEvents("started not_recorded succeeded")[1].Err, fs.ErrPermission)
	})
}

func TestRunThatAShutdownEndsIsTakenOverOrGivenUp(t *testing.T) {
	for gap, want := range map[time.Duration]string{time.Minute: "started succeeded started succeeded", time.Hour + time.Minute: "given_up missed started succeeded"} {
		inFleet(t, func(t *testing.T, f *fleet) {
			noCatchUp := core.JobOptions{CatchUp: -1}
			time.Sleep(30 * time.Minute)
			stop := startLoop(t, f.hourly("a", noCatchUp), workTenMinutes)
			time.Sleep(35 * time.Minute)
			stop()
			f.expectEvents("started failed")
			time.Sleep(gap)
			defer startLoop(t, f.hourly("b", noCatchUp), succeed)()
			time.Sleep(time.Hour)
			f.expectEvents(want)
		})
	}
}
