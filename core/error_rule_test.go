package core_test

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/memory"
)

// A failingProvider grants every claim and stores nothing. One kind of request fails.
type failingProvider struct {
	engine  *driver.Engine
	op      memory.Op // that fails
	err     error
	healthy atomic.Bool // nothing fails yet

	mu       sync.Mutex
	failures map[string]int // by lock, because one start of a job writes to several
}

func (p *failingProvider) NewLock(name string) core.Lock {
	return p.engine.NewLock(name, failingClaimer{p, name})
}

// A failingClaimer is also its own claim.
type failingClaimer struct {
	p    *failingProvider
	name string
}

func (c failingClaimer) reply(op memory.Op) error {
	if op != c.p.op || c.p.healthy.Load() {
		return nil
	}
	c.p.mu.Lock()
	defer c.p.mu.Unlock()
	c.p.failures[c.name]++
	return c.p.err
}

func (c failingClaimer) Claim(context.Context) (driver.Claim, error) {
	if err := c.reply(memory.OpClaim); err != nil {
		return nil, err
	}
	return c, nil
}

func (c failingClaimer) ReadWord(context.Context) (core.Value, error) {
	return core.Value{}, c.reply(memory.OpReadWord)
}

func (c failingClaimer) WriteWord(context.Context, string) error { return c.reply(memory.OpWriteWord) }
func (c failingClaimer) Token() uint64                           { return 1 }
func (c failingClaimer) Release(context.Context) error           { return nil }

// untilDeadline stands for the number of retries of a call that only a deadline ends.
const untilDeadline = -1

// retryCounts says how often a call retries after each kind of error. For a kind that is left out, the call returns the
// error at once.
type retryCounts struct {
	transient int // an outage that the backend expects to pass, such as a restart
	outage    int // an outage that may also come from a wrong address
	refusal   int // an error reply, as for a full disk
	mistake   int // a missing permission or a wrong setting
}

// A retryRule is a call, one kind of request that always fails, and the retries that the call must make.
type retryRule struct {
	call    func(context.Context, *failingProvider) error
	failing memory.Op

	atStartUp    retryCounts // of a new call, whose settings may be wrong
	afterContact retryCounts // of a call that has reached its backend before, so its settings have worked
}

// expectRetryRule makes the rule's call on a fake backend, once for each kind of error at start-up and after contact,
// and compares the number of retries. No call may retry after an invalid argument. The product's table of these rules
// is in internal/wait/rule.go.
func expectRetryRule(t *testing.T, rule retryRule) {
	t.Helper()
	of := func(class core.ErrorClass) error { return errclass.New(class, errors.New(string(class)), "") }
	for _, phase := range []struct {
		name    string
		reached bool
		want    retryCounts
	}{
		{name: "at start-up", reached: false, want: rule.atStartUp},
		{name: "after contact", reached: true, want: rule.afterContact},
	} {
		for _, test := range []struct {
			kind string
			err  error
			want int
		}{
			{kind: "transient", err: driver.MayPass(of(core.Unreachable)), want: phase.want.transient},
			{kind: "outage", err: of(core.Unreachable), want: phase.want.outage},
			{kind: "outage", err: of(core.NotReady), want: phase.want.outage},
			{kind: "refusal", err: of(core.Refused), want: phase.want.refusal},
			{kind: "mistake", err: of(core.Denied), want: phase.want.mistake},
			{kind: "mistake", err: of(core.Misconfigured), want: phase.want.mistake},
			{kind: "mistake", err: of(core.Unsupported), want: phase.want.mistake},
			{kind: "invalid argument", err: errclass.Invalid("argument"), want: 0},
		} {
			if got := countRetries(t, rule, test.err, phase.reached); got != test.want {
				t.Errorf("%s, %s (%v): %d retries, want %d", phase.name, test.kind, test.err, got, test.want)
			}
		}
	}
}

// countRetries returns how often the rule's call repeats its failing request, which always fails with err. reached says
// whether the call has reached its backend before.
func countRetries(t *testing.T, rule retryRule, err error, reached bool) (retries int) {
	synctest.Test(t, func(t *testing.T) {
		engine, newErr := driver.New(driver.Config{Backend: "failing", Observer: core.ObserverFunc(func(context.Context, core.Event) {})})
		if newErr != nil {
			t.Fatal(newErr)
		}
		defer engine.Close()
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		if reached {
			ctx = driver.AsReturningStandby(ctx)
		}
		p := &failingProvider{engine: engine, op: rule.failing, err: err, failures: make(map[string]int)}
		result := rule.call(ctx, p)
		if result == nil || len(p.failures) == 0 {
			t.Fatalf("the call has not failed with %v", err)
		}
		retries = slices.Max(slices.Collect(maps.Values(p.failures))) - 1
		if timedOut := ctx.Err() != nil || errors.Is(result, context.DeadlineExceeded); timedOut && retries > 0 {
			retries = untilDeadline
		}
	})
	return retries
}

// Whether a call retries after an error depends on the call, on the kind of error, and on whether the call has reached
// its backend before. This test has the four basic requests, of which elections and jobs consist.
func TestCallsFollowTheErrorTable(t *testing.T) {
	// At start-up an error that the backend does not expect to pass probably comes from a wrong setting, so the caller
	// gets it at once. After contact the settings have worked, so an acquire or a read waits for a repair.
	onlyTransient := retryCounts{transient: untilDeadline}
	allButRefusals := retryCounts{transient: untilDeadline, outage: untilDeadline, mistake: untilDeadline}
	for name, rule := range map[string]retryRule{
		"TryAcquire": {
			call: func(ctx context.Context, p *failingProvider) error {
				_, err := p.NewLock("a").TryAcquire(ctx)
				return err
			},
			failing:      memory.OpClaim,
			atStartUp:    retryCounts{}, // A try retries nothing.
			afterContact: retryCounts{},
		},
		"Acquire": {
			call:         func(ctx context.Context, p *failingProvider) error { return core.Do(ctx, p.NewLock("a"), noWork) },
			failing:      memory.OpClaim,
			atStartUp:    onlyTransient,
			afterContact: allButRefusals,
		},
		"ReadValue": {
			call: func(ctx context.Context, p *failingProvider) error {
				_, err := core.ReadValue(ctx, p.NewLock("a"))
				return err
			},
			failing:      memory.OpReadWord,
			atStartUp:    onlyTransient,
			afterContact: allButRefusals,
		},
		"WriteValue": {
			call: func(ctx context.Context, p *failingProvider) error {
				return core.Do(ctx, p.NewLock("a"), func(held context.Context) error {
					return core.WriteValue(ctx, core.HandleFromContext(held), "x")
				})
			},
			failing:      memory.OpWriteWord,
			atStartUp:    onlyTransient,
			afterContact: onlyTransient,
		},
	} {
		t.Run(name, func(t *testing.T) { expectRetryRule(t, rule) })
	}
}

// A new leader writes its description to the lock's value. If that write fails, Run campaigns again for as long as the
// backend is at fault. A missing permission or a wrong setting (a mistake) ends Run: at once at start-up, and after a
// few retries if Run has reached the backend before.
func TestElectionRetriesItsDescriptionByTheErrorTable(t *testing.T) {
	const fewTimes = 3 // wait.firstStartRetries
	expectRetryRule(t, retryRule{
		call: func(ctx context.Context, p *failingProvider) error {
			return core.NewElection(p.NewLock("a"), "host:80").Run(ctx, noWork)
		},
		failing:      memory.OpWriteWord,
		atStartUp:    retryCounts{transient: untilDeadline, outage: untilDeadline, refusal: untilDeadline},
		afterContact: retryCounts{transient: untilDeadline, outage: untilDeadline, refusal: untilDeadline, mistake: fewTimes},
	})
}

// Job.Run and Once write to the lock's value before they call their function. They wait out a transient failure of that
// write. If they have reached the backend before, they also retry a missing permission or a wrong setting (a mistake),
// but only a few times: a login that gets the lock and can never write needs an operator.
func TestWritesBeforeTheWorkFollowTheErrorTable(t *testing.T) {
	const fewTimes = 3 // wait.firstStartRetries
	for name, call := range map[string]func(context.Context, *failingProvider) error{
		"Job.Run": func(ctx context.Context, p *failingProvider) error {
			return core.NewJob(p, "a", core.Daily(time.UTC), nil).Run(ctx, noWork)
		},
		"Once": func(ctx context.Context, p *failingProvider) error {
			return core.Once(ctx, p.NewLock("a"), time.Now(), noWork)
		},
	} {
		t.Run(name, func(t *testing.T) {
			expectRetryRule(t, retryRule{
				call:         call,
				failing:      memory.OpWriteWord,
				atStartUp:    retryCounts{transient: untilDeadline},
				afterContact: retryCounts{transient: untilDeadline, mistake: fewTimes},
			})
		})
	}
}

// Job.Loop begins with a read of the job's state. A loop runs for the life of its process, so it retries every failure
// of the backend. The exception is a missing permission or a wrong setting (a mistake) at start-up.
func TestFirstReadOfALoopFollowsTheErrorTable(t *testing.T) {
	expectRetryRule(t, retryRule{
		call: func(ctx context.Context, p *failingProvider) error {
			return core.NewJob(p, "a", core.Daily(time.UTC), nil).Loop(ctx, noWork)
		},
		failing:      memory.OpReadWord,
		atStartUp:    retryCounts{transient: untilDeadline, outage: untilDeadline, refusal: untilDeadline},
		afterContact: retryCounts{transient: untilDeadline, outage: untilDeadline, refusal: untilDeadline, mistake: untilDeadline},
	})
}

// After its function, Once writes that the work is done. Without that record the work would be repeated, so Once retries
// even an error reply (a refusal) or a missing permission (a mistake). Those may need an operator, so the caller gets
// the error after a minute.
func TestWriteAfterTheWorkFollowsTheErrorTable(t *testing.T) {
	const forAMinute = 60 // wait.finalWriteRetries, which are a second apart
	want := retryCounts{transient: untilDeadline, refusal: forAMinute, mistake: forAMinute}
	expectRetryRule(t, retryRule{
		call: func(ctx context.Context, p *failingProvider) error {
			p.healthy.Store(true) // Only the write after the function fails.
			return core.Once(ctx, p.NewLock("a"), time.Now(), func(context.Context) error {
				p.healthy.Store(false)
				return nil
			})
		},
		failing:      memory.OpWriteWord,
		atStartUp:    want,
		afterContact: want,
	})
}
