package core_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log"
	"runtime"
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

// An unobserved is a memory provider without an Observer. Such a provider reports problems to the default log, which is
// slog.Default. An unobserved collects those lines, and can make the provider's requests fail.
type unobserved struct {
	*memory.Provider
	t      *testing.T
	server *memory.Server

	mu      sync.Mutex
	lines   []string
	failure error       // of the requests in failing
	failing []memory.Op // empty: all but releases
}

// testUnobserved runs test in virtual time, which begins at midnight in UTC. u is a provider without an Observer, so it
// reports problems to the default log (slog.Default). u.expectAfter(d, texts...) sleeps for d and checks the new lines
// of that log. u.fail makes the requests of u fail until u.repair.
func testUnobserved(t *testing.T, test func(t *testing.T, u *unobserved)) {
	synctest.Test(t, func(t *testing.T) {
		u := &unobserved{t: t, server: memory.NewServer()}
		u.Provider = open(t, &memory.Options{Server: u.server, Fault: u.fault})
		defer log.SetOutput(log.Writer())
		log.SetOutput(u)
		test(t, u)
	})
}

func (u *unobserved) Write(line []byte) (int, error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.lines = append(u.lines, string(line))
	return len(line), nil
}

// fail makes the requests of those kinds fail with err, or all but releases if ops is empty. A nil err ends the failure.
func (u *unobserved) fail(err error, ops ...memory.Op) {
	synctest.Wait()
	u.mu.Lock()
	defer u.mu.Unlock()
	u.failure = err
	u.failing = ops
}

func (u *unobserved) fault(_ context.Context, m memory.Message) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	spared := len(u.failing) > 0 && !slices.Contains(u.failing, m.Op)
	if spared || m.Op == memory.OpRelease {
		return nil
	}
	return u.failure
}

// failOnlyWrites makes the writes of a lock's value fail with err, and lets all other requests succeed.
func (u *unobserved) failOnlyWrites(err error) { u.fail(err, memory.OpWriteWord) }

// repair lets all requests succeed again.
func (u *unobserved) repair() { u.fail(nil) }

// after waits for d, and returns the lines that are new.
func (u *unobserved) after(d time.Duration) []string {
	time.Sleep(d)
	return u.newLines()
}

// newLines returns the lines that have been logged since the last check.
func (u *unobserved) newLines() []string {
	synctest.Wait()
	u.mu.Lock()
	defer u.mu.Unlock()
	lines := u.lines
	u.lines = nil
	return lines
}

// expectAfter waits for d. It then requires exactly one new line for each text, which contains that text.
// Without texts, nothing may have been logged.
func (u *unobserved) expectAfter(d time.Duration, texts ...string) {
	u.t.Helper()
	if lines := u.after(d); !slices.EqualFunc(lines, texts, strings.Contains) {
		u.t.Errorf("logged %q, want %q", lines, texts)
	}
}

// expectLogged is expectAfter without a wait.
func (u *unobserved) expectLogged(texts ...string) {
	u.t.Helper()
	u.expectAfter(0, texts...)
}

// expectSilenceFor waits for d, and requires that no new line has been logged.
func (u *unobserved) expectSilenceFor(d time.Duration) {
	u.t.Helper()
	u.expectAfter(d)
}

func succeedAtOnce(context.Context) error { return nil }

// workUntilContextEnds blocks until its context ends, and then succeeds.
func workUntilContextEnds(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

var (
	errMail    = errors.New("the mail server is down")
	errNetwork = errors.New("connection refused")
)

// Without an observer the library logs problems, but nothing in normal operation. That includes several
// replicas with a job and an election, a paused job, and a deployment each day that cuts a run short.
func TestHealthyProgramsLogNothing(t *testing.T) {
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		const (
			deployments = 3
			replicas    = 3
		)
		for range deployments {
			var stops []func()
			for range replicas {
				p := open(t, &memory.Options{Server: u.server})
				stops = append(stops, startLoop(t, core.NewJob(p, "report", dueEvery(time.Hour), nil), workTenMinutes))
				go core.Elect(t.Context(), p.NewLock("leader"), workUntilContextEnds)
			}
			// An operator pauses the job for a part of the day.
			expectNilError(t, core.NewJob(u, "report", nil, nil).Pause(t.Context(), time.Now().Add(3*time.Hour)))

			// Runs begin on the hour and take ten minutes, so the next deployment stops the loops in the middle of one.
			time.Sleep(24*time.Hour + time.Minute)
			for _, stop := range stops {
				stop()
			}
		}
		if lines := u.newLines(); len(lines) != 0 {
			t.Errorf("logged %q, want nothing", lines)
		}
	})
}

// A job that fails every minute does not flood the default log. The log has the first three failures. Counted from the
// first, it then has one every 15 minutes, with the number of those left out. Finally it has the recovery.
func TestFailingLoopIsLoggedRarely(t *testing.T) {
	const (
		firstLines    = 3  // defaultlog.burst
		repeatMinutes = 15 // defaultlog.repeatInterval, in which the job fails as many times
	)
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		var repaired atomic.Bool
		stop := startLoop(t, core.NewJob(u, "report", dueEvery(time.Minute), nil), func(context.Context) error {
			if repaired.Load() {
				return nil
			}
			return errMail
		})
		defer stop()
		u.expectAfter(time.Minute, "ERROR distlock: job failed backend=memory name=report") // minute 1
		u.expectAfter(repeatMinutes*time.Minute,
			errMail.Error(), // minute 2
			errMail.Error(), // minute 3
			fmt.Sprintf("suppressed=%d", repeatMinutes-firstLines), // minute 16; 4 to 15 are left out
		)
		u.expectAfter(repeatMinutes*time.Minute,
			fmt.Sprintf("suppressed=%d", repeatMinutes-1), // minute 31; 17 to 30 are left out
		)

		repaired.Store(true)
		u.expectAfter(time.Hour, "INFO distlock: job succeeded again")
	})
}

// A provider with an observer, even one that does nothing, writes no line to the default log: not for a failing
// job, an outage, a denied request or the recovery.
func TestObserverReplacesTheDefaultLog(t *testing.T) {
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		// The test uses u only to read the default log, and to make the requests of p fail.
		discardEvents := core.MultiObserver()
		p := open(t, &memory.Options{Fault: u.fault, Observer: discardEvents})
		defer startLoop(t, core.NewJob(p, "report", dueEvery(time.Minute), nil), func(context.Context) error { return errMail })()

		const phase = 10 * time.Minute // Without an observer, each phase would be logged within about a minute.
		u.expectSilenceFor(phase)
		u.fail(errNetwork)
		u.expectSilenceFor(phase)
		u.fail(fs.ErrPermission)
		u.expectSilenceFor(phase)
		u.repair()
		u.expectSilenceFor(phase)
	})
}

// An hourly loop starts at midnight, and its run of 01:00 hangs until 03:30. The loop logs the timeout as soon as MaxTime
// has passed, and later the missed run of 02:00 and the next success.
func TestLoopLogsTimeoutsAndMissedRuns(t *testing.T) {
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		const limit = time.Minute
		hangOnce := sync.OnceFunc(func() { time.Sleep(2*time.Hour + 30*time.Minute) })
		job := core.NewJob(u, "report", dueEvery(time.Hour), &core.JobOptions{MaxTime: limit})
		defer startLoop(t, job, func(context.Context) error {
			hangOnce()
			return nil
		})()
		u.expectAfter(time.Hour+limit, "timed out after "+limit.String())    // at 01:01
		u.expectAfter(5*time.Hour, "job missed runs", "job succeeded again") // until 06:01, well after the hang
	})
}

// A host with a wrong clock marks the job as done for next year. The loop's next start is refused, and the
// default log says so, because no caller gets that error.
func TestLoopLogsARefusedStart(t *testing.T) {
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		defer startLoop(t, core.NewJob(u, "report", dueEvery(time.Hour), nil), succeedAtOnce)()

		// Once on the job's lock stands for that host: it stores the given time as done, as a run of the job does.
		nextYear := time.Now().AddDate(1, 0, 0)
		expectNilError(t, core.Once(t.Context(), u.NewLock("report"), nextYear, succeedAtOnce))
		u.expectAfter(time.Hour, core.ErrFutureSlot.Error()) // The loop is due after an hour.
	})
}

// The default log has only what no caller sees. A failure of the backend that a call returns is not logged too.
func TestReturnedErrorsAreNotLogged(t *testing.T) {
	t.Run("a missing permission", func(t *testing.T) {
		testUnobserved(t, func(t *testing.T, u *unobserved) {
			u.fail(fs.ErrPermission)
			expectError(t, core.NewJob(u, "report", core.Daily(time.UTC), nil).Loop(t.Context(), succeedAtOnce), fs.ErrPermission)
			expectError(t, core.Elect(t.Context(), u.NewLock("leader"), workUntilContextEnds), fs.ErrPermission)
			u.expectSilenceFor(time.Hour)
		})
	})
	t.Run("an outage", func(t *testing.T) {
		const limit = 2 * time.Minute // A call without a limit would log the outage after one minute.
		testUnobserved(t, func(t *testing.T, u *unobserved) {
			u.fail(errNetwork)
			expectError(t, core.Do(t.Context(), core.Within(u.NewLock("a"), limit), succeedAtOnce), errNetwork)
			u.expectSilenceFor(time.Hour)
		})
	})
}

// Both attempts of a job fail. Run returns the error of the second, so the default log has only that of the first.
func TestOnlyARetriedAttemptIsLogged(t *testing.T) {
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		job := core.NewJob(u, "report", core.Daily(time.UTC), &core.JobOptions{Attempts: 2, RetryDelay: time.Minute})
		expectError(t, job.Run(t.Context(), func(context.Context) error { return errMail }), errMail)
		u.expectLogged("attempt=1") // an attribute of the line "job failed"
		u.expectSilenceFor(time.Hour)
	})
}

// An outage that keeps calls waiting is logged after a minute, again every 15 minutes, and when it ends.
// Each of these is one line, however many calls wait.
func TestOutageIsLoggedAfterAMinute(t *testing.T) {
	const (
		loggedAfter   = time.Minute      // defaultlog.quietTime
		oneRepetition = 20 * time.Minute // more than defaultlog.repeatInterval (15 minutes), and less than twice that
		waitingCalls  = 5
	)
	// Each of these calls waits until the backend works.
	calls := map[string]func(ctx context.Context, p core.Provider, name string) error{
		"Elect": func(ctx context.Context, p core.Provider, name string) error {
			return core.Elect(ctx, p.NewLock(name), workUntilContextEnds)
		},
		"Elect behind another leader": func(ctx context.Context, p core.Provider, _ string) error {
			return core.Elect(ctx, p.NewLock("held"), workUntilContextEnds)
		},
		"Loop": func(ctx context.Context, p core.Provider, name string) error {
			return core.NewJob(p, name, dueEvery(24*time.Hour), nil).Loop(ctx, succeedAtOnce)
		},
		"Once": func(ctx context.Context, p core.Provider, name string) error {
			return core.Once(ctx, p.NewLock(name), time.Now(), succeedAtOnce)
		},
		"Do": func(ctx context.Context, p core.Provider, name string) error {
			return core.Do(ctx, p.NewLock(name), succeedAtOnce)
		},
	}
	for name, call := range calls {
		t.Run(name, func(t *testing.T) {
			testUnobserved(t, func(t *testing.T, u *unobserved) {
				// Another host leads the election on the lock "held".
				go core.Elect(t.Context(), open(t, &memory.Options{Server: u.server}).NewLock("held"), workUntilContextEnds)
				u.fail(errNetwork)
				for i := range waitingCalls {
					go call(t.Context(), u, fmt.Sprint("lock-", i))
				}
				u.expectSilenceFor(loggedAfter - time.Second)
				u.expectAfter(time.Second, errNetwork.Error()) // The warning about the outage names its cause.
				u.expectAfter(oneRepetition, "WARN distlock: the backend is unavailable")
				u.repair()
				u.expectAfter(time.Hour, "INFO distlock: the backend works again")
			})
		})
	}
}

// An outage is logged once it has lasted a minute. A loop that is due every 20 s gives up each start when the next is
// due, so no single start sees the outage for that long. The log must have the outage all the same, once. After the outage
// it has the recovery, and the runs that the loop has missed.
func TestOutageAddsUpOverTheStartsOfALoop(t *testing.T) {
	const (
		every     = 20 * time.Second // less than the minute after which an outage is logged
		outage    = 10 * time.Minute // less than the 15 minutes after which the log repeats a problem
		wantSkips = 3                // Every start fails, but the log takes only three lines about one problem (defaultlog.burst).
	)
	for name, fail := range map[string]func(*unobserved){
		"all requests": func(u *unobserved) { u.fail(errNetwork) },
		"writes":       func(u *unobserved) { u.failOnlyWrites(errNetwork) },
	} {
		testUnobserved(t, func(t *testing.T, u *unobserved) {
			defer startLoop(t, core.NewJob(u, "report", dueEvery(every), nil), succeedAtOnce)()
			u.expectSilenceFor(time.Minute)

			fail(u)
			logged := strings.Join(u.after(outage), "")
			outages := strings.Count(logged, "distlock: the backend is unavailable")
			skips := strings.Count(logged, "distlock: job was not started")
			if outages != 1 || skips != wantSkips {
				t.Errorf("while %s fail, the log has %d outages and %d skipped starts, want 1 and %d:\n%s", name, outages, skips, wantSkips, logged)
			}

			u.repair()
			u.expectAfter(time.Minute, "the backend works again", "job missed runs")
		})
	}
}

// A leader loses its lock, and lacks a permission when it campaigns again. Such an error (core.IsMistake) needs an
// operator, so it is logged at once, unlike an outage. It is logged again every 15 minutes, and when it ends.
func TestMistakeIsLoggedAtOnce(t *testing.T) {
	const oneRepetition = 20 * time.Minute // more than the 15 minutes, and less than twice that
	const refusal = "ERROR distlock: the backend refuses a login, a permission or a setting; still trying"
	for name, deny := range map[string]func(*unobserved){
		"all requests": func(u *unobserved) { u.fail(fs.ErrPermission) },
		"only writes":  func(u *unobserved) { u.failOnlyWrites(fs.ErrPermission) }, // The leader writes its description.
	} {
		t.Run(name, func(t *testing.T) {
			testUnobserved(t, func(t *testing.T, u *unobserved) {
				go core.NewElection(u.NewLock("leader"), "host").Run(t.Context(), workUntilContextEnds)
				synctest.Wait() // The process leads.

				deny(u)
				lose(t, u.Provider, "leader")
				u.expectAfter(time.Second, "leadership was lost", refusal)
				u.expectAfter(oneRepetition, fs.ErrPermission.Error()) // the same line again, which also names the cause

				u.repair()
				u.expectAfter(time.Hour, "the backend works again")
			})
		})
	}
}

// Nobody watches a hold that was given to core.Keep, so its loss is logged. Neither the loss of a hold whose
// Done was called, nor the end of a kept hold by Close, is logged.
func TestLossOfAKeptHoldIsLogged(t *testing.T) {
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		// Two locks are acquired and given to Keep, and the program drops their handles.
		useAndDrop(t, u.NewLock("kept"), core.Keep)
		useAndDrop(t, u.NewLock("closed"), core.Keep)
		watched, err := u.NewLock("watched").Acquire(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer runtime.KeepAlive(watched)
		_ = watched.Done() // The program can see this loss itself.

		lose(t, u.Provider, "kept")
		lose(t, u.Provider, "watched")
		synctest.Wait()
		u.Close() // This ends the hold of "closed".
		u.expectLogged("a lock that the program keeps was lost backend=memory name=kept")
	})
}

// After a full outage the backend answers reads again, but no writes. The job still cannot run, so the log
// must not announce a recovery until writes work too.
func TestReadsDoNotEndAnOutageOfWrites(t *testing.T) {
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		defer startLoop(t, core.NewJob(u, "report", dueEvery(20*time.Second), nil), succeedAtOnce)()
		u.expectSilenceFor(time.Minute)
		u.fail(errNetwork)
		u.after(5 * time.Minute) // Discard the lines about the outage.

		u.failOnlyWrites(errNetwork) // Reads work again.
		if lines := strings.Join(u.after(5*time.Minute), ""); strings.Contains(lines, "works again") {
			t.Errorf("logged %s, want no recovery while writes fail", lines)
		}

		// Now writes work too. The loop also reports the runs that were due during the outage.
		u.repair()
		u.expectAfter(time.Minute, "the backend works again", "job missed runs")
	})
}

// A run that never returns blocks the job on all hosts. The default log says so a minute after MaxTime has passed.
func TestHungRunIsLogged(t *testing.T) {
	const maxTime = time.Minute
	const timeToReturn = time.Minute // what a job allows its function after the context has ended at MaxTime
	const loggedAfter = maxTime + timeToReturn
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		job := core.NewJob(u, "report", core.Daily(time.UTC), &core.JobOptions{MaxTime: maxTime})
		go job.Run(t.Context(), func(context.Context) error {
			<-t.Context().Done() // The function ignores its own context.
			return nil
		})
		u.expectSilenceFor(loggedAfter - time.Second)
		u.expectAfter(time.Second, "job is still running, and blocks later runs backend=memory name=report")
		u.expectSilenceFor(3 * time.Hour) // The line is not repeated.
	})
}

// In a loop without MaxTime, a run that never returns is logged once it has blocked the whole next interval. The loop
// starts at midnight, and its first run hangs.
func TestHungRunWithoutMaxTimeIsLogged(t *testing.T) {
	const (
		every       = time.Hour
		firstRun    = every             // 01:00
		secondRun   = firstRun + every  // 02:00
		loggedAfter = secondRun + every // 03:00, when the time for the second run is over
	)
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		defer startLoop(t, core.NewJob(u, "report", dueEvery(every), nil), workUntilContextEnds)()
		u.expectSilenceFor(loggedAfter - time.Minute)
		u.expectAfter(time.Minute, "job is still running, and blocks later runs backend=memory name=report")
	})
}

// A short outage makes each of 40 jobs warn twice: "job was not started" during the outage, and "job missed runs" after
// it. The default log takes each warning only ten times a minute, for all jobs together.
func TestShortOutageOfManyLoopsLogsFewLines(t *testing.T) {
	const (
		jobs              = 40
		warningsPerMinute = 10 // defaultlog.warningsPerMinute
		every             = 10 * time.Second
		outage            = 25 * time.Second // enough to miss a run, but less than the minute after which an outage is logged
	)
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		for i := range jobs {
			defer startLoop(t, core.NewJob(u, fmt.Sprint(i), dueEvery(every), nil), succeedAtOnce)()
		}
		u.expectSilenceFor(time.Minute)

		u.fail(errNetwork)
		time.Sleep(outage)
		u.repair()
		notStarted := slices.Repeat([]string{"job was not started"}, warningsPerMinute)
		missed := slices.Repeat([]string{"job missed runs"}, warningsPerMinute)
		u.expectAfter(time.Minute, slices.Concat(notStarted, missed)...)
	})
}
