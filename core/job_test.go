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

// tryLockOnce is the JobOptions.Wait of a call that does not wait.
const tryLockOnce time.Duration = -1

// errWork is a failure of a job's own function.
var errWork = errors.New("the work has failed")

func succeed(context.Context) error { return nil }

func failWithErrWork(context.Context) error { return errWork }

// panicIfCalled is the function of a call that must not get as far as running it.
func panicIfCalled(context.Context) error { panic("the function must not be called") }

func expectNilError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Errorf("the error is %v, want none", err)
	}
}

// fail returns an error of two lines, of which a job records the first.
func fail(context.Context) error { return errors.New("disk full\nsecond line") }

// expectError checks that err matches want, or is nil if want is.
func expectError(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("the error is %v, want %v", err, want)
	}
}

// expectState checks the state of the job, and returns its status.
func expectState(t *testing.T, job *core.Job, want core.JobState) core.JobStatus {
	t.Helper()
	status, err := job.Status(t.Context())
	if err != nil || status.State != want {
		t.Fatalf("the status is %+v, %v; want %s", status, err, want)
	}
	return status
}

// sleepUntil sleeps until a time in the format of RFC 3339. Virtual time begins at 2000-01-01T00:00:00Z.
func sleepUntil(t *testing.T, when string) {
	t.Helper()
	at, err := time.Parse(time.RFC3339, when)
	if err != nil {
		t.Fatal(err)
	}
	time.Sleep(time.Until(at))
}

// crashDuringRun starts the job, whose function never returns. As after the death of a host, the lock is free and no end is recorded.
func crashDuringRun(t *testing.T, job *core.Job) {
	var run sync.WaitGroup
	run.Go(func() {
		_ = job.Run(t.Context(), func(context.Context) error {
			runtime.Goexit()
			return nil
		})
	})
	run.Wait()
}

// Attempts limits the runs for one day on all hosts together, and a crash counts as one. The next day starts afresh.
func TestJobLimitsAttempts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const (
			attempts    = 3
			hosts       = 10
			wantRuns    = attempts - 1 // after the crash
			wantRefused = hosts - wantRuns
		)
		server := memory.NewServer()
		jobOnNewHost := func() *core.Job {
			return core.NewJob(open(t, &memory.Options{Server: server}), "report", core.Daily(time.UTC), &core.JobOptions{Attempts: attempts})
		}
		crashDuringRun(t, jobOnNewHost())
		expectState(t, jobOnNewHost(), core.JobInterrupted)

		var runs, refused atomic.Int32
		var all sync.WaitGroup
		for range hosts {
			all.Go(func() {
				err := jobOnNewHost().Run(t.Context(), func(context.Context) error {
					runs.Add(1)
					return errWork
				})
				if errors.Is(err, core.ErrNoAttemptsLeft) {
					refused.Add(1)
				}
			})
		}
		all.Wait()
		if runs.Load() != wantRuns || refused.Load() != wantRefused {
			t.Errorf("%d hosts ran the job and %d were refused, want %d and %d", runs.Load(), refused.Load(), wantRuns, wantRefused)
		}

		time.Sleep(24 * time.Hour)
		expectNilError(t, jobOnNewHost().Run(t.Context(), succeed))
	})
}

// Neither a Job nor Once starts a function whose result cannot be stored. Both store what is done in the value of the
// lock. A Job also stores a record of the run.
func TestJobDoesNotStartWithoutWriteAccess(t *testing.T) {
	denyingWritesTo := func(prefix string) *memory.Provider {
		return open(t, &memory.Options{Fault: func(_ context.Context, m memory.Message) error {
			if m.Op == memory.OpWriteWord && strings.HasPrefix(m.Name, prefix) {
				return fs.ErrPermission
			}
			return nil
		}})
	}

	p := denyingWritesTo("report")
	expectError(t, core.NewJob(p, "report", core.Daily(time.UTC), nil).Run(t.Context(), panicIfCalled), fs.ErrPermission)
	expectError(t, core.Once(t.Context(), p.NewLock("report"), midnight, panicIfCalled), fs.ErrPermission)

	const runRecords = "\x00distlock\x00run:" // the prefix of their internal locks
	p = denyingWritesTo(runRecords)
	expectError(t, core.NewJob(p, "report", core.Daily(time.UTC), nil).Run(t.Context(), panicIfCalled), fs.ErrPermission)
}

// An outage before the function costs neither the run nor the job's only attempt. The test begins an outage
// at the first message to the backend, then at the second, and so on for all messages before the function.
func TestJobOutlastsAnOutageBeforeTheRun(t *testing.T) {
	const (
		lease  = 15 * time.Second
		outage = 4 * lease // A lock that the job has by then is lost.
	)
	hadOutage := true
	for firstFailure := int32(1); hadOutage; firstFailure++ {
		synctest.Test(t, func(t *testing.T) {
			var messages atomic.Int32
			var outageEnd atomic.Int64 // in Unix seconds; 0 before the outage
			var ran atomic.Bool
			p := open(t, &memory.Options{Lease: lease, Fault: func(context.Context, memory.Message) error {
				if !ran.Load() && messages.Add(1) == firstFailure {
					outageEnd.Store(time.Now().Add(outage).Unix())
				}
				if time.Now().Unix() < outageEnd.Load() {
					return errors.New("down")
				}
				return nil
			}})
			job := core.NewJob(p, "report", core.Daily(time.UTC), &core.JobOptions{Attempts: 1})
			err := job.Run(t.Context(), func(context.Context) error {
				ran.Store(true)
				return nil
			})
			// Run may fail all the same: an outage that begins just before the function also hits the writes after it.
			if !ran.Load() {
				t.Errorf("with an outage from message %d on, the function has not run: %v", firstFailure, err)
			}
			hadOutage = outageEnd.Load() != 0
		})
	}
}

// A host whose clock is a day or 90 years ahead marks a future day as done, which blocks the job on the other hosts.
// An operator has two ways out: Force, or Reset and a new run.
func TestJobAfterAClockWasAhead(t *testing.T) {
	for _, ahead := range []time.Duration{24 * time.Hour, 90 * 365 * 24 * time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			ctx := t.Context()
			p := open(t, nil)
			wrong := core.NewJob(p, "report", core.Daily(time.UTC), &core.JobOptions{Now: func() time.Time { return time.Now().Add(ahead) }})
			job := core.NewJob(p, "report", core.Daily(time.UTC), nil)
			for _, wayOut := range []func() error{
				func() error { return job.Force(ctx, succeed) },
				func() error { return errors.Join(job.Reset(ctx), job.Run(ctx, succeed)) },
			} {
				expectNilError(t, wrong.Run(ctx, succeed))
				expectError(t, job.Run(ctx, panicIfCalled), core.ErrFutureSlot)
				expectState(t, job, core.JobBlocked)

				expectNilError(t, wayOut())
				expectError(t, job.Run(ctx, panicIfCalled), core.ErrDone) // for today
				expectState(t, job, core.JobSucceeded)
			}
		})
	}
}

// A job is due at each midnight. Even at 23:59, Force runs for the last midnight, and not for the coming one.
func TestJobForceRunsForTheLastDueTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		job := core.NewJob(open(t, nil), "report", dueEvery(24*time.Hour), nil)
		lastMidnight := time.Now()
		sleepUntil(t, "2000-01-01T23:59:00Z")
		var slot time.Time
		expectNilError(t, job.Force(t.Context(), func(ctx context.Context) error {
			slot = core.SlotFromContext(ctx)
			return nil
		}))
		if !slot.Equal(lastMidnight) {
			t.Errorf("Force runs for %v, want %v", slot, lastMidnight)
		}
		expectNilError(t, job.Run(t.Context(), succeed)) // An early start for the coming midnight still runs.
	})
}

// A job is due at each midnight, and a start at 23:59 has done the run of 2 January. No forced run undoes that,
// whether it succeeds or fails.
func TestJobForceKeepsLaterSlotsDone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const grace = 5 * time.Minute // the default of JobOptions.Grace
		ctx := t.Context()
		job := core.NewJob(open(t, nil), "report", dueEvery(24*time.Hour), nil)
		sleepUntil(t, "2000-01-01T23:59:00Z")
		expectNilError(t, job.Run(ctx, succeed))

		expectNilError(t, job.Force(ctx, succeed))
		nextDue := time.Date(2000, time.January, 3, 0, 0, 0, 0, time.UTC)
		if got, want := expectState(t, job, core.JobSucceeded).OverdueAt, nextDue.Add(grace); !got.Equal(want) {
			t.Errorf("the job is overdue at %v, want %v", got, want)
		}

		_ = job.Force(ctx, fail)
		expectState(t, job, core.JobFailed)
		expectError(t, job.Run(ctx, panicIfCalled), core.ErrDone)
	})
}

// Three hosts start a daily job in Berlin for five days, with a start close to each midnight. Every day must run once,
// on that day.
func TestJobStartsNearTheEndOfAPeriod(t *testing.T) {
	const (
		hosts = 3
		days  = 5
		day   = 24 * time.Hour
	)
	berlin, _ := time.LoadLocation("Europe/Berlin")
	for name, test := range map[string]struct {
		first  string        // the time of the first start
		every  time.Duration // between starts
		jitter time.Duration // is added to the second start, the fourth, and so on
	}{
		"two seconds early":       {first: "2000-10-20T00:00:00+02:00", every: day, jitter: -2 * time.Second},
		"at 23:59 on three hosts": {first: "2000-10-20T23:59:00+02:00", every: day},
		"at 23:59:50":             {first: "2000-10-20T23:59:50+02:00", every: day},
		// Daylight saving time ends on 29 October. A start every 24 hours then moves from 00:30 to 23:30.
		"by a daemon in UTC": {first: "2000-10-28T00:30:00+02:00", every: day, jitter: time.Minute},
		// On that day of 25 hours, none of the many starts may run the next day early.
		"every ten minutes": {first: "2000-10-28T00:00:00+02:00", every: 10 * time.Minute},
	} {
		synctest.Test(t, func(t *testing.T) {
			var ran []int // the days of the year
			work := func(ctx context.Context) error {
				slot := core.SlotFromContext(ctx)
				ran = append(ran, slot.YearDay())
				if now := time.Now().In(berlin); now.YearDay() != slot.YearDay() {
					t.Errorf("%s: the run for %v is at %v, want the same day", name, slot, now)
				}
				return nil
			}
			job := core.NewJob(open(t, nil), "report", core.Daily(berlin), nil)
			sleepUntil(t, test.first)

			var all sync.WaitGroup
			for start := range int(days * day / test.every) {
				after := time.Duration(start) * test.every
				if start%2 == 1 {
					after += test.jitter
				}
				for host := range hosts {
					all.Go(func() {
						time.Sleep(after + time.Duration(host)*time.Millisecond)
						if err := job.Run(t.Context(), work); err != nil && !errors.Is(err, core.ErrDone) {
							t.Errorf("%s: Run returned %v, want nil or ErrDone", name, err)
						}
					})
				}
			}
			all.Wait()
			if d := ran[0]; !slices.Equal(ran, []int{d, d + 1, d + 2, d + 3, d + 4}) {
				t.Errorf("%s: the job ran for the days %v, want %d days in a row", name, ran, days)
			}
		})
	}
}

// A daily job that is started every minute is not run early on an ordinary day: each start up to 23:59 finds
// the day done, and the one at midnight runs.
func TestJobStartedEveryMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		job := core.NewJob(open(t, nil), "report", core.Daily(time.UTC), nil)
		expectNilError(t, job.Run(t.Context(), succeed))
		sleepUntil(t, "2000-01-01T22:00:00Z")
		for time.Now().UTC().Day() == 1 {
			expectError(t, job.Run(t.Context(), panicIfCalled), core.ErrDone)
			time.Sleep(time.Minute)
		}
		expectNilError(t, job.Run(t.Context(), succeed))
	})
}

// Once and a Job of the same name agree on which days are done, so a program can move from one to the other.
func TestJobAgreesWithOnce(t *testing.T) {
	berlin, _ := time.LoadLocation("Europe/Berlin")
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		p := open(t, nil)
		job := core.NewJob(p, "report", core.Daily(berlin), nil)
		lock := p.NewLock("report")
		today := func() time.Time { return core.SlotAt(core.Daily(berlin), time.Now()) }
		sleepUntil(t, "2000-10-27T00:30:00+02:00")
		expectNilError(t, job.Run(ctx, succeed))
		expectError(t, core.Once(ctx, lock, today(), panicIfCalled), core.ErrDone)

		// Once does the next two days. It writes no run record, so the status has no last run.
		for range 2 {
			time.Sleep(24 * time.Hour)
			expectNilError(t, core.Once(ctx, lock, today(), succeed))
			expectError(t, job.Run(ctx, panicIfCalled), core.ErrDone)
			if s := expectState(t, job, core.JobSucceeded); s.LastRun != nil || s.Overdue || !s.Done.Equal(today()) {
				t.Errorf("the status is %+v, want done for %v, not overdue, and no last run", s, today())
			}
		}
	})
}

// 29 October has 25 hours in Berlin, so 24 hours after a start at 00:30 it is 23:30 of the same day. A Job tells by the
// time of the last start whether the next day is meant. Once does not record that time, so after Once the Job
// reports an error, instead of an ErrDone that would silently leave out a day.
func TestJobAfterOnceReportsAnAmbiguousStart(t *testing.T) {
	berlin, _ := time.LoadLocation("Europe/Berlin")
	synctest.Test(t, func(t *testing.T) {
		p := open(t, nil)
		job := core.NewJob(p, "report", core.Daily(berlin), nil)
		sleepUntil(t, "2000-10-27T00:30:00+02:00")
		expectNilError(t, job.Run(t.Context(), succeed)) // The record of this older start must not be used.
		sleepUntil(t, "2000-10-29T00:30:00+02:00")
		expectNilError(t, core.Once(t.Context(), p.NewLock("report"), core.SlotAt(core.Daily(berlin), time.Now()), succeed))

		time.Sleep(24 * time.Hour)
		if err := job.Run(t.Context(), panicIfCalled); err == nil || errors.Is(err, core.ErrDone) {
			t.Errorf("Run returned %v, want an error other than ErrDone", err)
		}
	})
}

// A job is started every minute, and its first run takes more than ten minutes. Of the calls that
// arrive meanwhile, only the latest runs afterwards.
func TestRunsDoNotPileUp(t *testing.T) {
	const (
		lastMinute = 10
		firstRun   = lastMinute*time.Minute + 50*time.Second
	)
	type work = func(context.Context) error
	for name, test := range map[string]struct {
		run     func(ctx context.Context, p core.Provider, fn work) error
		wantErr error // of the calls in between
	}{
		"period": {wantErr: core.ErrOvertaken, run: func(ctx context.Context, p core.Provider, fn work) error {
			return core.NewJob(p, "sync", core.Every(time.Minute, nil), nil).Run(ctx, fn)
		}},
		"due times": {wantErr: core.ErrOvertaken, run: func(ctx context.Context, p core.Provider, fn work) error {
			return core.NewJob(p, "sync", dueEvery(time.Minute), nil).Run(ctx, fn)
		}},
		"Once": {wantErr: core.ErrDone, run: func(ctx context.Context, p core.Provider, fn work) error {
			return core.Once(ctx, p.NewLock("sync"), time.Now(), fn)
		}},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := open(t, nil)
			var ran []int
			var all sync.WaitGroup
			for minute := range lastMinute + 1 {
				all.Go(func() {
					time.Sleep(time.Duration(minute) * time.Minute)
					err := test.run(t.Context(), p, func(context.Context) error {
						ran = append(ran, minute)
						if minute == 0 {
							time.Sleep(firstRun)
						}
						return nil
					})
					if err != nil && !errors.Is(err, test.wantErr) {
						t.Errorf("%s: the call of minute %d returned %v, want %v", name, minute, err, test.wantErr)
					}
				})
			}
			all.Wait()
			if want := []int{0, lastMinute}; !slices.Equal(ran, want) {
				t.Errorf("%s: the calls of the minutes %v ran, want %v", name, ran, want)
			}
		})
	}
}

// At 23:59 a daily job begins a run of ten minutes. A call whose Wait is shorter than that gives up.
func TestJobGivesUpWaitingForARunBeforeMidnight(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		sleepUntil(t, "2000-01-01T23:59:00Z")
		result := inBackground(func() error { return f.dailyJobOn("a", core.JobOptions{}).Run(t.Context(), workTenMinutes) })
		for _, wait := range []time.Duration{tryLockOnce, time.Second} {
			expectError(t, f.dailyJobOn("b", core.JobOptions{Wait: wait}).Run(t.Context(), panicIfCalled), core.ErrNotAcquired)
		}
		expectNilError(t, <-result)
	})
}

// A daily job starts at 23:59, and loses its lock after midnight. A call that has waited since 23:59 still takes
// over for 1 January. The first call returns later, and does not overwrite that success.
func TestJobIsTakenOverAfterMidnight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := open(t, nil)
		job := core.NewJob(p, "report", core.Daily(time.UTC), nil)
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

		expectNilError(t, job.Run(t.Context(), succeed))
		first.Wait()
		if s := expectState(t, job, core.JobSucceeded); s.LastRun.Attempt != 2 || s.Done.Day() != 1 {
			t.Errorf("the status is %+v, %+v; want 1 January done by attempt 2", s, s.LastRun)
		}
	})
}

// relativeSchedule is due an hour after any time.
type relativeSchedule struct{}

func (relativeSchedule) Next(t time.Time) time.Time { return t.Add(time.Hour) }

// A job with a wrong name, schedule or option fails with ErrInvalid, and does not call its function.
func TestJobRefuses(t *testing.T) {
	p := open(t, nil)
	storeValue(t, p, "election", "2 host") // what an Election stores in its lock
	daily := core.Daily(time.UTC)
	for name, job := range map[string]*core.Job{
		"no name":                            core.NewJob(p, "", daily, nil),
		"the lock of an election":            core.NewJob(p, "election", daily, nil),
		"no schedule":                        core.NewJob(p, "a", nil, nil),
		"no schedule in a zone":              core.NewJob(p, "a", core.InZone(nil, nil), nil),
		"due times that are not fixed":       core.NewJob(p, "a", relativeSchedule{}, nil),
		"a period that divides no hour":      core.NewJob(p, "a", core.Every(7*time.Minute, nil), nil),
		"an empty period":                    core.NewJob(p, "a", core.Every(0, nil), nil),
		"negative Attempts":                  core.NewJob(p, "a", daily, &core.JobOptions{Attempts: -1}),
		"negative MaxTime":                   core.NewJob(p, "a", daily, &core.JobOptions{MaxTime: -1}),
		"negative RetryDelay":                core.NewJob(p, "a", daily, &core.JobOptions{RetryDelay: -1}),
		"negative Grace":                     core.NewJob(p, "a", daily, &core.JobOptions{Grace: -1}),
		"negative Standbys":                  core.NewJob(p, "a", daily, &core.JobOptions{Standbys: -1}),
		"a lease, but the provider has none": core.NewJob(p, "a", daily, &core.JobOptions{Terms: core.Terms{Lease: time.Minute}}),
	} {
		t.Run(name, func(t *testing.T) {
			expectError(t, job.Run(t.Context(), panicIfCalled), core.ErrInvalid)
			expectError(t, job.Force(t.Context(), panicIfCalled), core.ErrInvalid)
		})
	}
	expectError(t, core.NewJob(p, "election", nil, nil).Reset(t.Context()), core.ErrInvalid)
}

// Whatever a client has stored as the record, the status can be read and the job can be forced.
func FuzzRunRecord(f *testing.F) {
	for _, seed := range []string{"", "run 2 x", `run 1 {"slot":"2000-01-01T00:00:00Z","attempt":-1,"entry":9,"error":"\u001b"}`} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		ctx := t.Context()
		p := open(t, nil)
		_ = core.Do(ctx, p.NewLock(recordOfA), func(ctx context.Context) error {
			return core.WriteValue(ctx, core.HandleFromContext(ctx), text)
		})
		job := core.NewJob(p, "a", core.Daily(time.UTC), nil)
		s, err := job.Status(ctx)
		hasEscape := s.LastRun != nil && strings.Contains(s.LastRun.Error, "\x1b")
		if err != nil || hasEscape {
			t.Errorf("the status is %+v, %v; want one without a terminal's escape character", s, err)
		}
		expectNilError(t, job.Force(ctx, succeed))
		if runs, err := job.History(ctx); err != nil || len(runs) == 0 || runs[0].Outcome != core.JobSucceeded {
			t.Errorf("the history is %+v, %v; want the success first", runs, err)
		}
	})
}

// The host of the only attempt dies, and so cannot report that the run is given up. The next start reports it.
// No further start does so again, in that hour or the next.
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
		crashDuringRun(t, job)
		for range 2 {
			expectError(t, job.Run(t.Context(), succeed), core.ErrNoAttemptsLeft)
		}
		if len(givenUp) != 1 {
			t.Fatalf("%d events, want 1", len(givenUp))
		}

		time.Sleep(time.Hour)
		expectNilError(t, job.Run(t.Context(), succeed))
		if e := <-givenUp; !e.Slot.Equal(slot) || e.Attempt != 1 || len(givenUp) > 0 {
			t.Errorf("the event is %+v, and %d follow; want only one, for attempt 1 at %v", e, len(givenUp), slot)
		}
	})
}
