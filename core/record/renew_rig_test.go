package record_test

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

// A renewalStep is what happens to one request before it reaches the records.
type renewalStep struct {
	delay time.Duration
	err   error
	stale bool // a Read finds no record
}

// A renewalStore is a Batcher and Diagnoser whose requests follow a script.
type renewalStore struct {
	records  recordtest.Memory
	diagnose func(context.Context) error

	mu    sync.Mutex
	steps map[string][]renewalStep // by method
	sizes map[string][]int         // by method, the number of records in each request
}

// script sets the steps for the next requests of a method.
func (s *renewalStore) script(method string, steps ...renewalStep) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.steps[method] = steps
}

func (s *renewalStore) step(method string, size int) (step renewalStep) {
	s.mu.Lock()
	s.sizes[method] = append(s.sizes[method], size)
	if steps := s.steps[method]; len(steps) > 0 {
		step = steps[0]
		s.steps[method] = steps[1:]
	}
	s.mu.Unlock()
	if step.delay > 0 {
		time.Sleep(step.delay)
	}
	return step
}

func (s *renewalStore) Read(ctx context.Context, key string) (record.Record, error) {
	if s.step("Read", 1).stale {
		return record.Record{Now: time.Now()}, nil
	}
	return s.records.Read(ctx, key)
}

func (s *renewalStore) Swap(ctx context.Context, key string, old, next record.Record) (record.Record, bool, error) {
	s.step("Swap", 1)
	return s.records.Swap(ctx, key, old, next)
}

func (s *renewalStore) ReadAll(ctx context.Context, keys []string) (all []record.Record, err error) {
	s.step("ReadAll", len(keys))
	all = make([]record.Record, len(keys))
	for i, key := range keys {
		if all[i], err = s.records.Read(ctx, key); err != nil {
			return nil, err
		}
	}
	return all, nil
}

func (s *renewalStore) SwapAll(ctx context.Context, swaps []record.Exchange) (done []bool, now time.Time, err error) {
	if err := s.step("SwapAll", len(swaps)).err; err != nil {
		return nil, now, err
	}
	done = make([]bool, len(swaps))
	for i, swap := range swaps {
		if _, done[i], err = s.records.Swap(ctx, swap.Key, swap.Old, swap.Next); err != nil {
			return nil, now, err
		}
	}
	r, err := s.records.Read(ctx, swaps[0].Key)
	return done, r.Now, err
}

func (s *renewalStore) Diagnose(ctx context.Context) error { return s.diagnose(ctx) }

// A renewalRig lets a test renew in place of the engine, in virtual time. Leases last 30 seconds.
type renewalRig struct {
	renewalStore
	t     *testing.T
	own   *record.Provider
	other *record.Provider // bypasses the script
}

func onRenewalRig(t *testing.T, test func(*testing.T, *renewalRig)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		r := &renewalRig{t: t}
		r.steps = make(map[string][]renewalStep)
		r.sizes = make(map[string][]int)
		r.diagnose = func(context.Context) error { return nil }
		o := record.Options{Lease: 30 * time.Second}
		r.own = open(t, &r.renewalStore, o)
		r.other = open(t, &r.records, o)
		test(t, r)
	})
}

// claim takes a permit for each letter, of the semaphore with that name.
func (r *renewalRig) claim(p *record.Provider, letters string) (claims []driver.Claim) {
	r.t.Helper()
	for _, name := range letters {
		c, err := record.UnrenewedPermits(p, string(name)).Claim(r.t.Context())
		if err != nil {
			r.t.Error(err)
		}
		claims = append(claims, c)
	}
	return claims
}

// seemSlow lets the provider get a slow reply.
func (r *renewalRig) seemSlow() {
	r.script("Swap", renewalStep{delay: 3 * time.Second})
	r.claim(r.own, "z")
}

// A timedRenewal is a result, and how long after the start of its call it was reported.
type timedRenewal struct {
	driver.RenewResult
	after time.Duration
}

// renew returns the result for each claim. There must be exactly one, and it must be a success.
func (r *renewalRig) renew(claims []driver.Claim) []timedRenewal {
	r.t.Helper()
	var mu sync.Mutex
	began := time.Now()
	all := make([]timedRenewal, len(claims))
	counts := make([]int, len(claims))
	record.EngineRenewer(r.own).RenewEach(r.t.Context(), claims, func(results ...driver.RenewResult) {
		mu.Lock()
		defer mu.Unlock()
		if len(results) == 0 {
			r.t.Error("a report is empty")
		}
		for _, result := range results {
			all[result.Index] = timedRenewal{result, time.Since(began)}
			counts[result.Index]++
		}
	})
	for i, result := range all {
		if counts[i] != 1 || result.Err != nil {
			r.t.Errorf("claim %d has got %d results, the last with the error %v", i, counts[i], result.Err)
		}
	}
	return all
}

// meanwhile runs f in the background, and returns when it blocks. wait returns when it has ended.
func (*renewalRig) meanwhile(f func()) (wait func()) {
	var wg sync.WaitGroup
	wg.Go(f)
	synctest.Wait()
	return wg.Wait
}

// wantBatches checks how many records each call of SwapAll had.
func (r *renewalRig) wantBatches(want ...int) {
	r.t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	if got := r.sizes["SwapAll"]; !slices.Equal(got, want) {
		r.t.Errorf("the batches had %v records, want %v", got, want)
	}
}
