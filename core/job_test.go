package core_test

import (
	"context"
	"errors"
	"io/fs"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	_ "time/tzdata"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

func succeed(context.Context) error { return nil }

func fail(context.Context) error { return errors.New("disk full\nsecond line") }

func expectError(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("the error is %v, want %v", err, want)
	}
}

func expectState(t *testing.T, job *core.Job, want core.JobState) core.JobStatus {
	t.Helper()
	status, err := job.Status(t.Context())
	if err != nil || status.State != want {
		t.Fatalf("the status is %+v, %v; want %s", status, err, want)
	}
	return status
}

func sleepUntil(t *testing.T, when string) {
	t.Helper()
	at, err := time.Parse(time.RFC3339, when)
	if err != nil {
		t.Fatal(err)
	}
	time.Sleep(time.Until(at))
}

// crash starts the job, which then records no end.
func crash(t *testing.T, job *core.Job) {
	var run sync.WaitGroup
	run.Go(func() { _ = job.Run(t.Context(), func(context.Context) error { runtime.Goexit(); return nil }) })
	run.Wait()
}

func TestJobRecordsItsRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, start, owner := t.Context(), time.Now(), core.Owner{Host: "web-1", PID: 7}
		job := core.NewJob(open(t, nil), "report", dueEvery(time.Hour), &core.JobOptions{Owner: owner})
		expectState(t, job, core.JobNeverRun)
		_ = job.Run(ctx, fail)
		if s := expectState(t, job, core.JobFailed); s.LastRun.Error != "disk full" || s.Healthy() || !s.Done.IsZero() {
			t.Errorf("after a failure: %+v, %+v", s, s.LastRun)
		}
		expectError(t, job.Run(ctx, func(ctx context.Context) error {
			time.Sleep(time.Minute)
			expectState(t, job, core.JobRunning)
			return nil
		}), nil)
		s := expectState(t, job, core.JobSucceeded)
		if r := s.LastRun; !r.Slot.Equal(start) || r.Attempt != 2 || r.Owner != owner || r.End.Sub(r.Start) != time.Minute || !s.LastSuccess.Equal(r.End) {
			t.Errorf("after a success: %+v, %+v", s, r)
		}
		for _, overdue := range []bool{false, true} {
			time.Sleep(time.Hour)
			if s := expectState(t, job, core.JobSucceeded); s.Overdue != overdue || s.Healthy() == overdue {
				t.Errorf("at %v: %+v", time.Now(), s)
			}
		}
		// A text that JSON makes six times as long still fits.
		_ = job.Run(ctx, func(context.Context) error { return errors.New(strings.Repeat("<\xff", 1000)) })
		if got := expectState(t, job, core.JobFailed); !got.LastSuccess.Equal(s.LastSuccess) {
			t.Errorf("the last success is forgotten: %+v", got)
		}
	})
}

func TestJobLimitsAttempts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := memory.NewServer()
		host := func() *core.Job {
			return core.NewJob(open(t, &memory.Options{Server: server}), "report", core.Daily(nil), &core.JobOptions{Attempts: 3})
		}
		crash(t, host()) // A crash counts too.
		expectState(t, host(), core.JobInterrupted)
		var runs, refused atomic.Int32
		var all sync.WaitGroup
		for range 10 {
			all.Go(func() {
				if errors.Is(host().Run(t.Context(), func(ctx context.Context) error { runs.Add(1); return fail(ctx) }), core.ErrNoAttemptsLeft) {
					refused.Add(1)
				}
			})
		}
		all.Wait()
		if runs.Load() != 2 || refused.Load() != 8 {
			t.Errorf("%d hosts ran the job and %d were refused, want 2 and 8", runs.Load(), refused.Load())
		}
		time.Sleep(24 * time.Hour)
		expectError(t, host().Run(t.Context(), succeed), nil)
	})
}

// Neither a Job nor Once starts a function whose result cannot be stored.
func TestJobDoesNotStartWithoutWriteAccess(t *testing.T) {
	for _, denied := range []string{"report", "\x00distlock\x00run:"} {
		p := open(t, &memory.Options{Fault: func(_ context.Context, m memory.Message) error {
			if m.Op == memory.OpWriteWord && strings.HasPrefix(m.Name, denied) {
				return fs.ErrPermission
			}
			return nil
		}})
		expectError(t, core.NewJob(p, "report", core.Daily(nil), nil).Run(t.Context(), nil), fs.ErrPermission)
		if denied == "report" {
			expectError(t, core.Once(t.Context(), p.NewLock("report"), midnight, nil), fs.ErrPermission)
		}
	}
}

// An outage of any length that begins at any message costs neither the slot nor its only attempt.
func TestJobOutlastsAnOutageBeforeTheRun(t *testing.T) {
	for first, reached := int32(1), true; reached; first++ {
		synctest.Test(t, func(t *testing.T) {
			var messages atomic.Int32
			var back atomic.Int64
			var ran atomic.Bool
			p := open(t, &memory.Options{Lease: 15 * time.Second, Fault: func(context.Context, memory.Message) error {
				if !ran.Load() && messages.Add(1) == first {
					back.Store(time.Now().Add(time.Minute).Unix())
				}
				if time.Now().Unix() < back.Load() {
					return errors.New("down")
				}
				return nil
			}})
			err := core.NewJob(p, "report", core.Daily(nil), &core.JobOptions{Attempts: 1}).Run(t.Context(), func(context.Context) error {
				ran.Store(true)
				return nil
			})
			// An outage that begins with the very last message is still there for the final write.
			if reached = back.Load() != 0; !ran.Load() {
				t.Errorf("an outage from message %d on: %v", first, err)
			}
		})
	}
}

func TestJobAfterAClockWasAhead(t *testing.T) {
	for _, ahead := range []time.Duration{24 * time.Hour, 90 * 365 * 24 * time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			ctx, p := t.Context(), open(t, nil)
			wrong := core.NewJob(p, "report", core.Daily(nil), &core.JobOptions{Now: func() time.Time { return time.Now().Add(ahead) }})
			job := core.NewJob(p, "report", core.Daily(nil), nil)
			for _, wayOut := range []func() error{
				func() error { return job.Force(ctx, succeed) },
				func() error { return errors.Join(job.Reset(ctx), job.Run(ctx, succeed)) },
			} {
				expectError(t, wrong.Run(ctx, succeed), nil)
				expectError(t, job.Run(ctx, nil), core.ErrFutureSlot)
				expectState(t, job, core.JobBlocked)
				expectError(t, wayOut(), nil)
				expectError(t, job.Run(ctx, nil), core.ErrDone)
				expectState(t, job, core.JobSucceeded)
			}
		})
	}
}

func TestJobForceKeepsLaterSlotsDone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, start := t.Context(), time.Now()
		job := core.NewJob(open(t, nil), "report", dueEvery(24*time.Hour), nil)
		time.Sleep(24*time.Hour - time.Minute) // A run would be for tomorrow.
		expectError(t, job.Force(ctx, func(ctx context.Context) error {
			if slot := core.SlotFromContext(ctx); !slot.Equal(start) {
				t.Errorf("Force uses up the slot %v", slot)
			}
			return nil
		}), nil)
		expectError(t, job.Run(ctx, succeed), nil)
		expectError(t, job.Force(ctx, succeed), nil)
		if s := expectState(t, job, core.JobSucceeded); !s.OverdueAt.Equal(start.Add(48*time.Hour + 5*time.Minute)) {
			t.Errorf("the job is done for %v, and overdue at %v", s.Done, s.OverdueAt)
		}
		_ = job.Force(ctx, fail)
		expectState(t, job, core.JobFailed)
		expectError(t, job.Run(ctx, nil), core.ErrDone)
	})
}

// Each test starts a daily job in Berlin again and again, across the end of daylight saving time on
// 29 October 2000. Every day must run once, on that day.
func TestJobStartsNearTheEndOfAPeriod(t *testing.T) {
	berlin, _ := time.LoadLocation("Europe/Berlin")
	for name, test := range map[string]struct {
		first  string
		every  time.Duration
		starts int
		jitter []time.Duration
	}{
		"two seconds early":       {"2000-10-20T00:00:00+02:00", 24 * time.Hour, 5, []time.Duration{0, -2 * time.Second}},
		"at 23:59 on three hosts": {"2000-10-20T23:59:00+02:00", 24 * time.Hour, 5, []time.Duration{0}},
		"at 23:59:50":             {"2000-10-20T23:59:50+02:00", 24 * time.Hour, 5, []time.Duration{0}},
		"by a daemon in UTC":      {"2000-10-28T00:30:00+02:00", 24 * time.Hour, 5, []time.Duration{0, time.Minute}},
		"every ten minutes":       {"2000-10-28T00:00:00+02:00", 10 * time.Minute, 5 * 144, []time.Duration{0}},
	} {
		synctest.Test(t, func(t *testing.T) {
			job := core.NewJob(open(t, nil), "report", core.Daily(berlin), nil)
			sleepUntil(t, test.first)
			var days []int
			var all sync.WaitGroup
			for i := range 3 * test.starts {
				all.Go(func() {
					time.Sleep(time.Duration(i/3)*test.every + test.jitter[i/3%len(test.jitter)] + time.Duration(i%3)*time.Millisecond)
					err := job.Run(t.Context(), func(ctx context.Context) error {
						if days = append(days, core.SlotFromContext(ctx).YearDay()); time.Now().In(berlin).YearDay() != days[len(days)-1] {
							t.Errorf("%s: %v runs at %v", name, core.SlotFromContext(ctx), time.Now().In(berlin))
						}
						return nil
					})
					if err != nil && !errors.Is(err, core.ErrDone) {
						t.Errorf("%s: %v", name, err)
					}
				})
			}
			all.Wait()
			if d := days[0]; !slices.Equal(days, []int{d, d + 1, d + 2, d + 3, d + 4}) {
				t.Errorf("%s: the job ran for the days %v", name, days)
			}
		})
	}
}

// A job that is started every minute is neither delayed nor run early on an ordinary day.
func TestJobStartedEveryMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		job := core.NewJob(open(t, nil), "report", core.Daily(nil), nil)
		expectError(t, job.Run(t.Context(), succeed), nil)
		for time.Sleep(22 * time.Hour); time.Now().Day() == 1; time.Sleep(time.Minute) {
			expectError(t, job.Run(t.Context(), nil), core.ErrDone)
		}
		expectError(t, job.Run(t.Context(), succeed), nil)
	})
}

func TestJobAgreesWithOnce(t *testing.T) {
	berlin, _ := time.LoadLocation("Europe/Berlin")
	synctest.Test(t, func(t *testing.T) {
		ctx, p := t.Context(), open(t, nil)
		job, lock := core.NewJob(p, "report", core.Daily(berlin), nil), p.NewLock("report")
		today := func() time.Time { return core.SlotAt(core.Daily(berlin), time.Now()) }
		sleepUntil(t, "2000-10-27T00:30:00+02:00")
		expectError(t, job.Run(ctx, succeed), nil)
		expectError(t, core.Once(ctx, lock, today(), nil), core.ErrDone)
		for range 2 {
			time.Sleep(24 * time.Hour)
			expectError(t, core.Once(ctx, lock, today(), succeed), nil)
			expectError(t, job.Run(ctx, nil), core.ErrDone)
			if s := expectState(t, job, core.JobSucceeded); s.LastRun != nil || s.Overdue || !s.Done.Equal(today()) {
				t.Errorf("with a record that is behind: %+v", s)
			}
		}
		time.Sleep(24 * time.Hour) // 23:30 of the same day. Without a record nobody can know which day is meant.
		if err := job.Run(ctx, nil); err == nil || errors.Is(err, core.ErrDone) {
			t.Errorf("the job is skipped silently: %v", err)
		}
	})
}

// One run takes as long as ten slots. Only the latest slot runs afterwards.
func TestRunsDoNotPileUp(t *testing.T) {
	for name, run := range map[string]func(ctx context.Context, p core.Provider, fn func(context.Context) error) error{
		"period": func(ctx context.Context, p core.Provider, fn func(context.Context) error) error {
			return core.NewJob(p, "sync", core.Every(time.Minute, nil), nil).Run(ctx, fn)
		},
		"due times": func(ctx context.Context, p core.Provider, fn func(context.Context) error) error {
			return core.NewJob(p, "sync", dueEvery(time.Minute), nil).Run(ctx, fn)
		},
		"Once": func(ctx context.Context, p core.Provider, fn func(context.Context) error) error {
			return core.Once(ctx, p.NewLock("sync"), time.Now(), fn)
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := open(t, nil)
			var ran []int
			var all sync.WaitGroup
			for i := range 11 {
				all.Go(func() {
					time.Sleep(time.Duration(i) * time.Minute)
					err := run(t.Context(), p, func(context.Context) error {
						if ran = append(ran, i); i == 0 {
							time.Sleep(10*time.Minute + 50*time.Second)
						}
						return nil
					})
					if want := map[bool]error{true: core.ErrDone, false: core.ErrOvertaken}[name == "Once"]; err != nil && !errors.Is(err, want) {
						t.Errorf("%s: slot %d: %v, want %v", name, i, err, want)
					}
				})
			}
			all.Wait()
			if !slices.Equal(ran, []int{0, 10}) {
				t.Errorf("%s: the slots %v ran", name, ran)
			}
		})
	}
}

// The first host loses the lock after midnight, and returns after the standby has finished.
func TestJobIsTakenOverAfterMidnight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := open(t, nil)
		job := core.NewJob(p, "report", core.Daily(nil), nil)
		sleepUntil(t, "2000-01-01T23:59:00Z")
		var first sync.WaitGroup
		first.Go(func() {
			expectError(t, job.Run(t.Context(), func(context.Context) error {
				time.Sleep(5 * time.Minute)
				lose(t, p, "report")
				time.Sleep(time.Minute)
				return nil
			}), core.ErrLost)
		})
		synctest.Wait()
		expectError(t, core.NewJob(p, "report", core.Daily(nil), &core.JobOptions{Wait: -1}).Run(t.Context(), nil), core.ErrNotAcquired)
		expectError(t, core.NewJob(p, "report", core.Daily(nil), &core.JobOptions{Wait: time.Second}).Run(t.Context(), nil), core.ErrNotAcquired)
		expectError(t, job.Run(t.Context(), succeed), nil)
		first.Wait()
		if s := expectState(t, job, core.JobSucceeded); s.LastRun.Attempt != 2 || s.Done.Day() != 1 {
			t.Errorf("%+v, %+v", s, s.LastRun)
		}
	})
}

// relativeSchedule is due an hour after any time.
type relativeSchedule struct{}

func (relativeSchedule) Next(t time.Time) time.Time { return t.Add(time.Hour) }

func TestJobRefuses(t *testing.T) {
	p := open(t, nil)
	expectError(t, core.Do(t.Context(), p.NewLock("election"), func(ctx context.Context) error {
		return core.WriteValue(ctx, core.HandleFromContext(ctx), "2 host")
	}), nil)
	for _, job := range []*core.Job{
		core.NewJob(p, "", core.Daily(nil), nil),
		core.NewJob(p, "election", core.Daily(nil), nil),
		core.NewJob(p, "a", nil, nil),
		core.NewJob(p, "a", core.InZone(nil, nil), nil),
		core.NewJob(p, "a", relativeSchedule{}, nil),
		core.NewJob(p, "a", core.Every(7*time.Minute, nil), nil),
		core.NewJob(p, "a", core.Every(0, nil), nil),
		core.NewJob(p, "a", core.Daily(nil), &core.JobOptions{Attempts: -1}),
		core.NewJob(p, "a", core.Daily(nil), &core.JobOptions{MaxTime: -1}),
		core.NewJob(p, "a", core.Daily(nil), &core.JobOptions{RetryDelay: -1}),
		core.NewJob(p, "a", core.Daily(nil), &core.JobOptions{Grace: -1}),
		core.NewJob(p, "a", core.Daily(nil), &core.JobOptions{Standbys: -1}),
		core.NewJob(p, "a", core.Daily(nil), &core.JobOptions{Terms: core.Terms{Lease: time.Minute}}),
	} {
		expectError(t, job.Run(t.Context(), nil), core.ErrInvalid)
		expectError(t, job.Force(t.Context(), nil), core.ErrInvalid)
	}
	expectError(t, core.NewJob(p, "election", nil, nil).Reset(t.Context()), core.ErrInvalid)
}

// Whatever a client has stored as the record, the status can be read and the job can be forced.
func FuzzRunRecord(f *testing.F) {
	for _, seed := range []string{"", "run 2 x", `run 1 {"slot":"2000-01-01T00:00:00Z","attempt":-1,"entry":9,"error":"\u001b"}`} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		ctx, p := t.Context(), open(t, nil)
		_ = core.Do(ctx, p.NewLock(recordOfA), func(ctx context.Context) error {
			return core.WriteValue(ctx, core.HandleFromContext(ctx), text)
		})
		job := core.NewJob(p, "a", core.Daily(nil), nil)
		if s, err := job.Status(ctx); err != nil || s.LastRun != nil && strings.Contains(s.LastRun.Error, "\x1b") {
			t.Errorf("%+v, %v", s, err)
		}
		expectError(t, job.Force(ctx, succeed), nil)
		if runs, err := job.History(ctx); err != nil || len(runs) == 0 || runs[0].Outcome != core.JobSucceeded {
			t.Errorf("the history is %+v, %v", runs, err)
		}
	})
}

func TestDeathOfTheLastAttemptIsObservedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		givenUp := make(chan core.Event, 10)
		p := open(t, &memory.Options{Observer: core.ObserverFunc(func(_ context.Context, e core.Event) {
			if e.Type == core.EventJobGivenUp {
				givenUp <- e
			}
		})})
		job := core.NewJob(p, "payouts", dueEvery(time.Hour), &core.JobOptions{Attempts: 1})
		slot := time.Now()
		crash(t, job)
		for range 2 {
			expectError(t, job.Run(t.Context(), succeed), core.ErrNoAttemptsLeft)
		}
		if len(givenUp) != 1 {
			t.Fatalf("%d events", len(givenUp))
		}
		time.Sleep(time.Hour)
		expectError(t, job.Run(t.Context(), succeed), nil)
		if e := <-givenUp; !e.Slot.Equal(slot) || e.Attempt != 1 || len(givenUp) > 0 {
			t.Errorf("the event is %+v, and %d follow", e, len(givenUp))
		}
	})
}
