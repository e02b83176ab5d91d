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

// An unobserved is a provider without an observer, and what it has written to the default log.
type unobserved struct {
	*memory.Provider
	t      *testing.T
	server *memory.Server

	mu      sync.Mutex
	lines   []string
	failure error       // of the requests in failing
	failing []memory.Op // empty: all but releases
}

// testUnobserved runs test in virtual time, which begins at midnight in UTC, and captures the default log.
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

// repair lets all requests succeed again.
func (u *unobserved) repair() { u.fail(nil) }

// after waits for d, and returns the lines that are new.
func (u *unobserved) after(d time.Duration) []string {
	time.Sleep(d)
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
			expectNilError(t, core.NewJob(u, "report", nil, nil).Pause(t.Context(), time.Now().Add(3*time.Hour)))
			time.Sleep(24*time.Hour + time.Minute) // into a run
			for _, stop := range stops {
				stop()
			}
		}
		u.expectAfter(0) // no line
	})
}

// A job fails every minute. The default log has the first three failures. Counted from the first, it then has one every
// 15 minutes, with the number of those left out. Finally it has the recovery.
func TestFailingLoopIsLoggedRarely(t *testing.T) {
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		var repaired atomic.Bool
		defer startLoop(t, core.NewJob(u, "report", dueEvery(time.Minute), nil), func(context.Context) error {
			if repaired.Load() {
				return nil
			}
			return errMail
		})()
		u.expectAfter(time.Minute, "ERROR distlock: job failed backend=memory name=report") // minute 1
		u.expectAfter(30*time.Minute,
			errMail.Error(), // minute 2
			errMail.Error(), // minute 3
			"suppressed=12", // minute 16; 4 to 15 are left out
			"suppressed=14", // minute 31; 17 to 30 are left out
		)
		repaired.Store(true)
		u.expectAfter(time.Hour, "INFO distlock: job succeeded again")
	})
}

// A provider with an observer, even one that does nothing, writes no line to the default log: not for a failing
// job, an outage, a denied request or the recovery.
func TestObserverReplacesTheDefaultLog(t *testing.T) {
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		p := open(t, &memory.Options{Fault: u.fault, Observer: core.MultiObserver()})
		defer startLoop(t, core.NewJob(p, "report", dueEvery(time.Minute), nil), func(context.Context) error { return errMail })()
		for _, failure := range []error{nil, errNetwork, fs.ErrPermission, nil} {
			u.fail(failure)                 // nil: the backend works
			u.expectAfter(10 * time.Minute) // no line
		}
	})
}

// The run of 01:00 hangs until 03:30. The loop logs the timeout as soon as MaxTime has passed, and later the
// missed run of 02:00 and the next success.
func TestLoopLogsTimeoutsAndMissedRuns(t *testing.T) {
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		const limit = time.Minute
		hangOnce := sync.OnceFunc(func() { time.Sleep(2*time.Hour + 30*time.Minute) })
		job := core.NewJob(u, "report", dueEvery(time.Hour), &core.JobOptions{MaxTime: limit})
		defer startLoop(t, job, func(context.Context) error {
			hangOnce()
			return nil
		})()
		u.expectAfter(time.Hour+limit, "timed out after "+limit.String())
		u.expectAfter(5*time.Hour, "job missed runs", "job succeeded again")
	})
}

// A host with a wrong clock marks the job as done for next year. The loop's next start is refused, and the
// default log says so, because no caller gets that error.
func TestLoopLogsARefusedStart(t *testing.T) {
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		defer startLoop(t, core.NewJob(u, "report", dueEvery(time.Hour), nil), succeedAtOnce)()
		expectNilError(t, core.Once(t.Context(), u.NewLock("report"), time.Now().AddDate(1, 0, 0), succeedAtOnce))
		u.expectAfter(time.Hour, core.ErrFutureSlot.Error())
	})
}

// The default log has only what no caller sees. An error that a call returns is not logged too.
func TestReturnedErrorsAreNotLogged(t *testing.T) {
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		// Run returns the error of the second attempt, so only the first is logged.
		job := core.NewJob(u, "report", core.Daily(time.UTC), &core.JobOptions{Attempts: 2, RetryDelay: time.Minute})
		expectError(t, job.Run(t.Context(), func(context.Context) error { return errMail }), errMail)
		u.expectAfter(0, "attempt=1")

		// These calls return the backend's failure.
		u.fail(fs.ErrPermission)
		expectError(t, job.Loop(t.Context(), succeedAtOnce), fs.ErrPermission)
		expectError(t, core.Elect(t.Context(), u.NewLock("leader"), workUntilContextEnds), fs.ErrPermission)
		u.fail(errNetwork)
		expectError(t, core.Do(t.Context(), core.Within(u.NewLock("a"), 2*time.Minute), succeedAtOnce), errNetwork)
		u.expectAfter(time.Hour) // no line
	})
}

// An outage that keeps calls waiting is logged after a minute, again every 15 minutes, and when it ends.
// Each of these is one line, however many calls wait.
func TestOutageIsLoggedAfterAMinute(t *testing.T) {
	const oneRepetition = 20 * time.Minute // more than the 15 minutes, and less than twice that
	calls := map[string]func(ctx context.Context, p core.Provider, name string) error{
		"Elect": func(ctx context.Context, p core.Provider, name string) error {
			return core.Elect(ctx, p.NewLock(name), workUntilContextEnds)
		},
		"standby": func(ctx context.Context, p core.Provider, _ string) error {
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
				// Another host leads the election in which "standby" takes part.
				go core.Elect(t.Context(), open(t, &memory.Options{Server: u.server}).NewLock("held"), workUntilContextEnds)
				u.fail(errNetwork)
				for i := range 5 {
					go call(t.Context(), u, fmt.Sprint(i))
				}
				u.expectAfter(time.Minute - time.Second) // no line yet
				u.expectAfter(time.Second, errNetwork.Error())
				u.expectAfter(oneRepetition, "WARN distlock: the backend is unavailable")
				u.repair()
				u.expectAfter(time.Hour, "INFO distlock: the backend works again")
			})
		})
	}
}

// An outage is logged once it has lasted a minute. A loop that is due every 20 s gives up each start sooner than that,
// so it must add up the time over its starts.
func TestOutageAddsUpOverTheStartsOfALoop(t *testing.T) {
	const (
		outage = 10 * time.Minute // The log repeats a problem only after 15 minutes.
		burst  = 3                // the lines that a job's problem gets before that
	)
	for name, ops := range map[string][]memory.Op{"all requests": nil, "writes": {memory.OpWriteWord}} {
		testUnobserved(t, func(t *testing.T, u *unobserved) {
			defer startLoop(t, core.NewJob(u, "report", dueEvery(20*time.Second), nil), succeedAtOnce)()
			u.expectAfter(time.Minute) // no line

			u.fail(errNetwork, ops...)
			logged := strings.Join(u.after(outage), "")
			outages := strings.Count(logged, "distlock: the backend is unavailable")
			skips := strings.Count(logged, "distlock: job was not started")
			if outages != 1 || skips != burst {
				t.Errorf("while %s fail, the log has %d outages and %d skipped starts, want 1 and %d:\n%s", name, outages, skips, burst, logged)
			}

			u.repair()
			u.expectAfter(time.Minute, "the backend works again", "job missed runs")
		})
	}
}

// A leader loses its lock, and is denied when it campaigns again. That needs an operator, so it is logged at
// once, unlike an outage. It is logged again after 15 minutes, and when it ends.
func TestMistakeIsLoggedAtOnce(t *testing.T) {
	const oneRepetition = 20 * time.Minute                         // more than the 15 minutes, and less than twice that
	for _, ops := range [][]memory.Op{nil, {memory.OpWriteWord}} { // All requests are denied, or only writes.
		testUnobserved(t, func(t *testing.T, u *unobserved) {
			go core.NewElection(u.NewLock("leader"), "host").Run(t.Context(), workUntilContextEnds)
			u.fail(fs.ErrPermission, ops...)
			lose(t, u.Provider, "leader")
			u.expectAfter(time.Second, "leadership was lost", "ERROR distlock: the backend refuses a login")
			u.expectAfter(oneRepetition, fs.ErrPermission.Error())
			u.repair()
			u.expectAfter(time.Hour, "the backend works again")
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
		u.expectAfter(0, "was lost backend=memory name=kept")
	})
}

// After a full outage the backend answers reads again, but no writes. The job still cannot run, so the log
// must not announce a recovery until writes work too.
func TestReadsDoNotEndAnOutageOfWrites(t *testing.T) {
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		defer startLoop(t, core.NewJob(u, "report", dueEvery(20*time.Second), nil), succeedAtOnce)()
		u.expectAfter(time.Minute) // no line
		u.fail(errNetwork)
		u.after(5 * time.Minute) // Discard the lines about the outage.

		u.fail(errNetwork, memory.OpWriteWord)
		if lines := strings.Join(u.after(5*time.Minute), ""); strings.Contains(lines, "works again") {
			t.Errorf("logged %s, want no recovery while writes fail", lines)
		}

		u.repair()
		u.expectAfter(time.Minute, "the backend works again", "job missed runs")
	})
}

// A run that never returns blocks the job on all hosts, so it is logged. With MaxTime that happens a minute after
// the limit. In a loop without MaxTime it happens when the run has blocked the whole next interval.
func TestHungRunIsLogged(t *testing.T) {
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		const (
			maxTime        = time.Minute
			limitedWarning = maxTime + time.Minute
			loopWarning    = 3 * time.Hour // The run begins at 01:00, and blocks the hour from 02:00 to 03:00.
		)
		defer startLoop(t, core.NewJob(u, "loop", dueEvery(time.Hour), nil), workUntilContextEnds)()
		limited := core.NewJob(u, "limited", core.Daily(time.UTC), &core.JobOptions{MaxTime: maxTime})
		go limited.Run(t.Context(), func(context.Context) error {
			<-t.Context().Done() // The function ignores its own context.
			return nil
		})
		u.expectAfter(limitedWarning - time.Second) // no line yet
		u.expectAfter(time.Second, "blocks later runs backend=memory name=limited")
		u.expectAfter(loopWarning - limitedWarning - time.Minute) // no line until a minute before loopWarning
		u.expectAfter(time.Minute, "blocks later runs backend=memory name=loop")
	})
}

// A short outage makes every job of a program skip a start and miss a run. Each of these two warnings
// is logged only ten times a minute, for all jobs together.
func TestShortOutageOfManyLoopsLogsFewLines(t *testing.T) {
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		const (
			warningsPerMinute = 10
			jobs              = 4 * warningsPerMinute
			every             = 10 * time.Second
		)
		for i := range jobs {
			defer startLoop(t, core.NewJob(u, fmt.Sprint(i), dueEvery(every), nil), succeedAtOnce)()
		}
		u.expectAfter(time.Minute) // no line

		u.fail(errNetwork)
		time.Sleep(2*every + every/2) // too short for a line about the outage itself
		u.repair()
		if lines := u.after(time.Minute); len(lines) != 2*warningsPerMinute {
			t.Errorf("logged %q, want %d skipped starts and as many missed runs", lines, warningsPerMinute)
		}
	})
}
