package record_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

// A sweepOutcome says how a call of Sweep ends.
type sweepOutcome struct {
	deleted int
	hangs   bool // until its context ends
	err     error
}

// A scriptedSweeper has a given outcome for its first sweep. Later ones find nothing.
type scriptedSweeper struct {
	recordtest.Memory
	first  sweepOutcome
	sweeps atomic.Int64
}

func (s *scriptedSweeper) Sweep(ctx context.Context, _ uint64) (int, error) {
	if s.sweeps.Add(1) > 1 {
		return 0, nil
	}
	if s.first.hangs {
		<-ctx.Done()
		return s.first.deleted, ctx.Err()
	}
	return s.first.deleted, s.first.err
}

// sweepsOfTwoProcesses lets one process after the other release a lock and close, that long after the last sweep.
// A sweep is due each hour. It returns the number of new sweeps.
func sweepsOfTwoProcesses(t *testing.T, first sweepOutcome, sinceLastSweep time.Duration) int64 {
	const runFor = 2 * time.Hour
	store := &scriptedSweeper{first: first}
	marker := record.Record{Version: uint64(time.Now().Add(runFor - sinceLastSweep).UnixMicro())}
	if _, _, err := store.Swap(t.Context(), ".sweep", record.Record{}, marker); err != nil {
		t.Fatal(err)
	}
	options := record.Options{Retention: 4 * time.Hour}
	processes := []*record.Provider{open(t, store, options), open(t, store, options)}
	for _, p := range processes { // Whether a first release checks for a due sweep is left to chance.
		release(t, acquire(t, p.NewLock("a")))
	}
	time.Sleep(time.Until(time.UnixMicro(int64(marker.Version)).Add(sinceLastSweep)))
	for i, name := range []string{"b", "c"} {
		release(t, acquire(t, processes[i].NewLock(name)))
		synctest.Wait()
		processes[i].Close()
	}
	return store.sweeps.Load()
}

func TestProcessesShareASweep(t *testing.T) {
	const due = time.Hour + time.Second
	for name, test := range map[string]struct {
		first          sweepOutcome
		sinceLastSweep time.Duration
		want           int64
	}{
		"not due yet":             {sweepOutcome{}, time.Hour, 0},
		"complete":                {sweepOutcome{deleted: 1}, due, 1},
		"closed without progress": {sweepOutcome{hangs: true}, due, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			if got := sweepsOfTwoProcesses(t, test.first, test.sinceLastSweep); got != test.want {
				t.Errorf("%s: %d sweeps, want %d", name, got, test.want)
			}
		})
	}
}

func TestASweepContinuesOnlyAfterATimeoutWithProgress(t *testing.T) {
	for first, continues := range map[sweepOutcome]bool{
		{deleted: 3, hangs: true}:                true,
		{hangs: true}:                            false,
		{deleted: 3, err: errors.New("failure")}: false,
	} {
		synctest.Test(t, func(t *testing.T) {
			n, err := open(t, &scriptedSweeper{first: first}, record.Options{}).Sweep(t.Context())
			if (err == nil) != continues {
				t.Errorf("after %+v, Sweep returned %d, %v", first, n, err)
			}
		})
	}
}

// A sweepContextChecker expects the context of each step of a sweep to end before the next step.
type sweepContextChecker struct {
	recordtest.Memory
	t       *testing.T
	lastErr func() error
}

func (s *sweepContextChecker) step(ctx context.Context) {
	if s.lastErr != nil && s.lastErr() == nil {
		s.t.Error("the context of the previous step has not ended")
	}
	s.lastErr = ctx.Err
}

func (s *sweepContextChecker) Sweep(ctx context.Context, below uint64) (int, error) {
	s.step(ctx)
	return s.Memory.Sweep(ctx, below)
}

func (s *sweepContextChecker) Scan(ctx context.Context, after string, below uint64) (map[string]record.Record, error) {
	s.step(ctx)
	return s.Memory.Scan(ctx, after, below)
}

func TestContextsDoNotPileUpDuringASweep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &sweepContextChecker{t: t}
		old := record.Record{Version: 1, Value: []byte("fills the first page")}
		if _, _, err := store.Swap(t.Context(), "la", record.Record{}, old); err != nil {
			t.Fatal(err)
		}
		if _, err := open(t, store, record.Options{}).Sweep(t.Context()); err != nil {
			t.Error(err)
		}
	})
}
