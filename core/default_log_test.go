package core_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log"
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

// testUnobserved runs test in virtual time.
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

// expectAfter requires one new line for each text, which contains that text.
func (u *unobserved) expectAfter(d time.Duration, texts ...string) {
	u.t.Helper()
	if lines := u.after(d); !slices.EqualFunc(lines, texts, strings.Contains) {
		u.t.Errorf("logged %q, want %q", lines, texts)
	}
}

func succeedAtOnce(context.Context) error { return nil }

func leadUntilLost(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

var (
	errMail    = errors.New("the mail server is down")
	errNetwork = errors.New("connection refused")
)

func TestHealthyProgramsLogNothing(t *testing.T) {
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		for range 3 { // Each deployment cuts a run short.
			var stops []func()
			for range 3 {
				p := open(t, &memory.Options{Server: u.server})
				stops = append(stops, startLoop(t, core.NewJob(p, "report", dueEvery(time.Hour), nil), workTenMinutes))
				go core.Elect(t.Context(), p.NewLock("leader"), leadUntilLost)
			}
			expectError(t, core.NewJob(u, "report", nil, nil).Pause(t.Context(), time.Now().Add(3*time.Hour)), nil)
			time.Sleep(24*time.Hour + time.Minute)
			for _, stop := range stops {
				stop()
			}
		}
		u.expectAfter(0)
	})
}

func TestFailingLoopIsLoggedRarely(t *testing.T) {
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		var repaired atomic.Bool
		defer startLoop(t, core.NewJob(u, "report", dueEvery(time.Minute), nil), func(context.Context) error {
			if repaired.Load() {
				return nil
			}
			return errMail
		})()
		u.expectAfter(time.Minute, "ERROR distlock: job failed backend=memory name=report")
		u.expectAfter(30*time.Minute, errMail.Error(), errMail.Error(), "suppressed=12", "suppressed=14")
		repaired.Store(true)
		u.expectAfter(time.Hour, "INFO distlock: job succeeded again")
	})
}

func TestObserverReplacesTheDefaultLog(t *testing.T) {
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		p := open(t, &memory.Options{Fault: u.fault, Observer: core.MultiObserver()})
		defer startLoop(t, core.NewJob(p, "report", dueEvery(time.Minute), nil), func(context.Context) error { return errMail })()
		for _, failure := range []error{nil, errNetwork, fs.ErrPermission, nil} {
			u.fail(failure)
			u.expectAfter(10 * time.Minute)
		}
	})
}

func TestLoopLogsTimeoutsAndMissedRuns(t *testing.T) {
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		hang := sync.OnceFunc(func() { time.Sleep(150 * time.Minute) })
		defer startLoop(t, core.NewJob(u, "report", dueEvery(time.Hour), &core.JobOptions{MaxTime: time.Minute}), func(context.Context) error {
			hang()
			return nil
		})()
		u.expectAfter(61*time.Minute, "timed out after 1m0s")
		u.expectAfter(5*time.Hour, "job missed runs", "job succeeded again")
	})
}

func TestLoopLogsARefusedStart(t *testing.T) {
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		defer startLoop(t, core.NewJob(u, "report", dueEvery(time.Hour), nil), succeedAtOnce)()
		expectError(t, core.Once(t.Context(), u.NewLock("report"), time.Now().AddDate(1, 0, 0), succeedAtOnce), nil)
		u.expectAfter(time.Hour, core.ErrFutureSlot.Error())
	})
}

func TestReturnedErrorsAreNotLogged(t *testing.T) {
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		job := core.NewJob(u, "report", core.Daily(time.UTC), &core.JobOptions{Attempts: 2, RetryDelay: time.Minute})
		expectError(t, job.Run(t.Context(), func(context.Context) error { return errMail }), errMail)
		u.expectAfter(0, "attempt=1") // Run has returned the error of the second attempt.

		u.fail(fs.ErrPermission)
		expectError(t, job.Loop(t.Context(), succeedAtOnce), fs.ErrPermission)
		expectError(t, core.Elect(t.Context(), u.NewLock("leader"), leadUntilLost), fs.ErrPermission)
		u.fail(errNetwork)
		expectError(t, core.Do(t.Context(), core.Within(u.NewLock("a"), 2*time.Minute), succeedAtOnce), errNetwork)
		u.expectAfter(time.Hour)
	})
}

func TestOutageIsLoggedAfterAMinute(t *testing.T) {
	calls := map[string]func(ctx context.Context, p core.Provider, name string) error{
		"Elect": func(ctx context.Context, p core.Provider, name string) error {
			return core.Elect(ctx, p.NewLock(name), leadUntilLost)
		},
		"standby": func(ctx context.Context, p core.Provider, _ string) error {
			return core.Elect(ctx, p.NewLock("held"), leadUntilLost)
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
				go core.Elect(t.Context(), open(t, &memory.Options{Server: u.server}).NewLock("held"), leadUntilLost)
				u.fail(errNetwork)
				for i := range 5 {
					go call(t.Context(), u, fmt.Sprint(i))
				}
				u.expectAfter(59 * time.Second)
				u.expectAfter(time.Second, errNetwork.Error())
				u.expectAfter(20*time.Minute, "WARN distlock: the backend is unavailable")
				u.fail(nil)
				u.expectAfter(time.Hour, "INFO distlock: the backend works again")
			})
		})
	}
}

// No single request waits for a minute here: each ends at the next due time, or at the time limit of a write.
func TestOutageAddsUpOverTheStartsOfALoop(t *testing.T) {
	for _, ops := range [][]memory.Op{nil, {memory.OpWriteWord}} {
		testUnobserved(t, func(t *testing.T, u *unobserved) {
			defer startLoop(t, core.NewJob(u, "report", dueEvery(20*time.Second), nil), succeedAtOnce)()
			u.expectAfter(time.Minute)
			u.fail(errNetwork, ops...)
			during := strings.Join(u.after(10*time.Minute), "")
			if strings.Count(during, "distlock: the backend is unavailable") != 1 || strings.Count(during, "distlock: job was not started") != 3 {
				t.Errorf("logged during the failure of %q:\n%s", ops, during)
			}
			u.fail(nil)
			u.expectAfter(time.Minute, "the backend works again", "job missed runs")
		})
	}
}

func TestMistakeIsLoggedAtOnce(t *testing.T) {
	for _, ops := range [][]memory.Op{nil, {memory.OpWriteWord}} {
		testUnobserved(t, func(t *testing.T, u *unobserved) {
			go core.NewElection(u.NewLock("leader"), "host").Run(t.Context(), leadUntilLost)
			u.fail(fs.ErrPermission, ops...)
			lose(t, u.Provider, "leader")
			u.expectAfter(time.Second, "leadership was lost", "ERROR distlock: the backend refuses a login")
			u.expectAfter(20*time.Minute, fs.ErrPermission.Error())
			u.fail(nil)
			u.expectAfter(time.Hour, "the backend works again")
		})
	}
}

func TestLossOfAKeptHoldIsLogged(t *testing.T) {
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		useAndDrop(t, u.NewLock("kept"), core.Keep)
		useAndDrop(t, u.NewLock("closed"), core.Keep)
		useAndDrop(t, u.NewLock("watched"), func(h core.Handle) { _ = h.Done() })
		lose(t, u.Provider, "kept")
		lose(t, u.Provider, "watched")
		synctest.Wait()
		u.Close()
		u.expectAfter(0, "was lost backend=memory name=kept")
	})
}

func TestReadsDoNotEndAnOutageOfWrites(t *testing.T) {
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		defer startLoop(t, core.NewJob(u, "report", dueEvery(20*time.Second), nil), succeedAtOnce)()
		u.expectAfter(time.Minute)
		u.fail(errNetwork)
		u.after(5 * time.Minute)
		u.fail(errNetwork, memory.OpWriteWord)
		if lines := strings.Join(u.after(5*time.Minute), ""); strings.Contains(lines, "works again") {
			t.Errorf("logged %s", lines)
		}
		u.fail(nil)
		u.expectAfter(time.Minute, "the backend works again", "job missed runs")
	})
}

func TestHungRunIsLogged(t *testing.T) {
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		defer startLoop(t, core.NewJob(u, "loop", dueEvery(time.Hour), nil), leadUntilLost)()
		limited := core.NewJob(u, "limited", core.Daily(time.UTC), &core.JobOptions{MaxTime: time.Minute})
		go limited.Run(t.Context(), func(context.Context) error {
			<-t.Context().Done()
			return nil
		})
		u.expectAfter(179*time.Minute, "blocks later runs backend=memory name=limited")
		u.expectAfter(time.Minute, "blocks later runs backend=memory name=loop")
	})
}

func TestShortOutageOfManyLoopsLogsFewLines(t *testing.T) {
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		for i := range 40 {
			defer startLoop(t, core.NewJob(u, fmt.Sprint(i), dueEvery(10*time.Second), nil), succeedAtOnce)()
		}
		u.expectAfter(time.Minute)
		u.fail(errNetwork)
		time.Sleep(25 * time.Second)
		u.fail(nil)
		if lines := u.after(time.Minute); len(lines) != 20 {
			t.Errorf("logged %q, want ten skipped starts and ten missed runs", lines)
		}
	})
}
