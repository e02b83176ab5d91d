package core_test

import (
	"context"
	"errors"
	"fmt"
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

// endless is the number of retries of a call that only a deadline ends.
const endless = -1

// countRetries returns how often the call repeats the request op, which always fails with err. reached says
// whether the call has reached its backend before.
func countRetries(t *testing.T, op memory.Op, err error, reached bool, call func(context.Context, *failingProvider) error) (retries int) {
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
		p := &failingProvider{engine: engine, op: op, err: err, failures: make(map[string]int)}
		result := call(ctx, p)
		if result == nil || len(p.failures) == 0 {
			t.Fatalf("the call has not failed with %v", err)
		}
		retries = slices.Max(slices.Collect(maps.Values(p.failures))) - 1
		if timedOut := ctx.Err() != nil || errors.Is(result, context.DeadlineExceeded); timedOut && retries > 0 {
			retries = endless
		}
	})
	return retries
}

// Whether a call retries after an error depends on the call, on the kind of error, and on whether the call has reached
// its backend before. Each row is one call, on a fake backend that always fails one kind of request, and gives the number
// of retries for each kind of error. "endless" means until the deadline.
func TestCallsFollowTheErrorTable(t *testing.T) {
	of := func(class core.ErrorClass) error { return errclass.New(class, errors.New(string(class)), "") }
	errorsByKind := map[string][]error{
		"transient": {driver.MayPass(of(core.Unreachable))},                          // an outage that the backend expects to pass, such as a restart
		"outage":    {of(core.Unreachable), of(core.NotReady)},                       // one that may also come from a wrong address
		"refusal":   {of(core.Refused)},                                              // as for a full disk
		"mistake":   {of(core.Denied), of(core.Misconfigured), of(core.Unsupported)}, // a wrong setting
		"other":     {errclass.Invalid("argument")},
	}
	type retries map[string]int // by kind of error; a kind that is left out is returned at once
	const (
		fewTimes   = 3  // A call that gets its lock and may never write lacks a permission, so it soon gives up.
		forAMinute = 60 // The retries are a second apart. Giving up at once would repeat finished work.
	)
	rows := []struct {
		name    string
		failing memory.Op // the request that always fails
		first   retries   // of a new call, whose settings may be wrong
		reached retries   // of a call that has reached its backend before, so its settings have worked
		call    func(context.Context, *failingProvider) error
	}{
		{
			name:    "Try", // It retries nothing.
			failing: memory.OpClaim,
			call: func(ctx context.Context, p *failingProvider) error {
				_, err := p.NewLock("a").TryAcquire(ctx)
				return err
			},
		},
		{
			name:    "Acquire",
			failing: memory.OpClaim,
			first:   retries{"transient": endless},
			reached: retries{"transient": endless, "outage": endless, "mistake": endless},
			call:    func(ctx context.Context, p *failingProvider) error { return core.Do(ctx, p.NewLock("a"), noWork) },
		},
		{
			name:    "Read",
			failing: memory.OpReadWord,
			first:   retries{"transient": endless},
			reached: retries{"transient": endless, "outage": endless, "mistake": endless},
			call: func(ctx context.Context, p *failingProvider) error {
				_, err := core.ReadValue(ctx, p.NewLock("a"))
				return err
			},
		},
		{
			name:    "Write",
			failing: memory.OpWriteWord,
			first:   retries{"transient": endless},
			reached: retries{"transient": endless},
			call: func(ctx context.Context, p *failingProvider) error {
				return core.Do(ctx, p.NewLock("a"), func(held context.Context) error {
					return core.WriteValue(ctx, core.HandleFromContext(held), "x")
				})
			},
		},
		{
			name:    "Election", // the write of the leader's description
			failing: memory.OpWriteWord,
			first:   retries{"transient": endless, "outage": endless, "refusal": endless},
			reached: retries{"transient": endless, "outage": endless, "refusal": endless, "mistake": fewTimes},
			call: func(ctx context.Context, p *failingProvider) error {
				return core.NewElection(p.NewLock("a"), "host:80").Run(ctx, noWork)
			},
		},
		{
			name:    "JobStart", // the writes before the function
			failing: memory.OpWriteWord,
			first:   retries{"transient": endless},
			reached: retries{"transient": endless, "mistake": fewTimes},
			call: func(ctx context.Context, p *failingProvider) error {
				return core.NewJob(p, "a", core.Daily(time.UTC), nil).Run(ctx, noWork)
			},
		},
		{
			name:    "OnceStart", // the trial write before the function
			failing: memory.OpWriteWord,
			first:   retries{"transient": endless},
			reached: retries{"transient": endless, "mistake": fewTimes},
			call: func(ctx context.Context, p *failingProvider) error {
				return core.Once(ctx, p.NewLock("a"), time.Now(), noWork)
			},
		},
		{
			name:    "LoopStart", // the first read of a loop
			failing: memory.OpReadWord,
			first:   retries{"transient": endless, "outage": endless, "refusal": endless},
			reached: retries{"transient": endless, "outage": endless, "refusal": endless, "mistake": endless},
			call: func(ctx context.Context, p *failingProvider) error {
				return core.NewJob(p, "a", core.Daily(time.UTC), nil).Loop(ctx, noWork)
			},
		},
		{
			name:    "FinalWrite", // the write that records a finished run
			failing: memory.OpWriteWord,
			first:   retries{"transient": endless, "refusal": forAMinute, "mistake": forAMinute},
			reached: retries{"transient": endless, "refusal": forAMinute, "mistake": forAMinute},
			call: func(ctx context.Context, p *failingProvider) error {
				p.healthy.Store(true) // Only the write after the function fails.
				return core.Once(ctx, p.NewLock("a"), time.Now(), func(context.Context) error {
					p.healthy.Store(false)
					return nil
				})
			},
		},
	}
	for _, row := range rows {
		for reached, want := range map[bool]retries{false: row.first, true: row.reached} {
			t.Run(fmt.Sprintf("%s/reached=%v", row.name, reached), func(t *testing.T) {
				for kind, errs := range errorsByKind {
					for _, err := range errs {
						if got := countRetries(t, row.failing, err, reached, row.call); got != want[kind] {
							t.Errorf("%s (%v): %d retries, want %d", kind, err, got, want[kind])
						}
					}
				}
			})
		}
	}
}
