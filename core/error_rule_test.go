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

// countRetries returns how often the call repeats a request that always fails with err.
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

// The public calls follow the table in internal/wait/rule.go, for each class of error.
func TestCallsFollowTheErrorTable(t *testing.T) {
	of := func(class core.ErrorClass) error { return errclass.New(class, errors.New(string(class)), "") }
	columns := [5][]error{
		{driver.MayPass(of(core.Unreachable))},
		{of(core.Unreachable), of(core.NotReady)},
		{of(core.Refused)},
		{of(core.Denied), of(core.Misconfigured), of(core.Unsupported)},
		{errclass.Invalid("argument")},
	}
	type retries [len(columns)]int // marked, outage, refusal, mistake, other
	job := func(p *failingProvider) *core.Job { return core.NewJob(p, "a", core.Daily(time.UTC), nil) }
	rows := []struct {
		name           string
		op             memory.Op
		first, reached retries // of a new call, and of one that has reached its backend
		call           func(context.Context, *failingProvider) error
	}{
		{"Try", memory.OpClaim, retries{}, retries{}, func(ctx context.Context, p *failingProvider) error {
			_, err := p.NewLock("a").TryAcquire(ctx)
			return err
		}},
		{"Acquire", memory.OpClaim, retries{endless}, retries{endless, endless, 0, endless}, func(ctx context.Context, p *failingProvider) error {
			return core.Do(ctx, p.NewLock("a"), noWork)
		}},
		{"Read", memory.OpReadWord, retries{endless}, retries{endless, endless, 0, endless}, func(ctx context.Context, p *failingProvider) error {
			_, err := core.ReadValue(ctx, p.NewLock("a"))
			return err
		}},
		{"Write", memory.OpWriteWord, retries{endless}, retries{endless}, func(ctx context.Context, p *failingProvider) error {
			return core.Do(ctx, p.NewLock("a"), func(held context.Context) error { return core.WriteValue(ctx, core.HandleFromContext(held), "x") })
		}},
		{"Election", memory.OpWriteWord, retries{endless, endless, endless}, retries{endless, endless, endless, 3}, func(ctx context.Context, p *failingProvider) error {
			return core.NewElection(p.NewLock("a"), "host:80").Run(ctx, noWork)
		}},
		{"JobStart", memory.OpWriteWord, retries{endless}, retries{endless, 0, 0, 3}, func(ctx context.Context, p *failingProvider) error {
			return job(p).Run(ctx, noWork)
		}},
		{"OnceStart", memory.OpWriteWord, retries{endless}, retries{endless, 0, 0, 3}, func(ctx context.Context, p *failingProvider) error {
			return core.Once(ctx, p.NewLock("a"), time.Now(), noWork)
		}},
		{"LoopStart", memory.OpReadWord, retries{endless, endless, endless}, retries{endless, endless, endless, endless}, func(ctx context.Context, p *failingProvider) error {
			return job(p).Loop(ctx, noWork)
		}},
		{"FinalWrite", memory.OpWriteWord, retries{endless, 0, 60, 60}, retries{endless, 0, 60, 60}, func(ctx context.Context, p *failingProvider) error {
			p.healthy.Store(true)
			return core.Once(ctx, p.NewLock("a"), time.Now(), func(context.Context) error {
				p.healthy.Store(false)
				return nil
			})
		}},
	}
	for _, row := range rows {
		for reached, want := range map[bool]retries{false: row.first, true: row.reached} {
			t.Run(fmt.Sprintf("%s/reached=%v", row.name, reached), func(t *testing.T) {
				for column, errs := range columns {
					for _, err := range errs {
						if got := countRetries(t, row.op, err, reached, row.call); got != want[column] {
							t.Errorf("column %d, %v: %d retries, want %d", column, err, got, want[column])
						}
					}
				}
			})
		}
	}
}
