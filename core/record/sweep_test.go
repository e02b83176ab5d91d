package record_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

// A provider that is in use deletes the records of unused names, and no others.
func TestSweepsByItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := new(recordtest.Memory)
		p := open(t, store, record.Options{Retention: 4 * time.Hour})
		there := func(name string) bool {
			r, err := store.Read(t.Context(), "l"+name)
			if err != nil {
				t.Fatal(err)
			}
			return r.Version != 0
		}
		for i := range 20 {
			release(t, acquire(t, p.NewLock(fmt.Sprint("old ", i))))
		}
		held := acquire(t, p.NewLock("held"))
		for range 12 {
			time.Sleep(30 * time.Minute)
			release(t, acquire(t, p.NewLock("busy")))
			if !there("busy") {
				t.Fatal("the record of a name in use was removed")
			}
		}
		synctest.Wait()
		for i := range 20 {
			if there(fmt.Sprint("old ", i)) {
				t.Errorf("after six hours the record of old %d is still there", i)
			}
		}
		if !there("held") || held.Err() != nil {
			t.Errorf("a hold was swept: %v", held.Err())
		}
		release(t, held)
	})
}

// A sweep deletes the records of dead holders and of leaders that resigned, and keeps values and holds.
func TestSweepsAbandonedRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, store := t.Context(), new(recordtest.Memory)
		p := open(t, store, record.Options{Retention: time.Hour})
		nothing := func(context.Context) error { return nil }
		_, err := core.Export(ctx, acquire(t, p.NewLock("dead"))) // Nobody takes it over.
		err = errors.Join(err,
			core.NewElection(p.NewLock("resigned"), "me").Run(ctx, nothing),
			core.Once(ctx, p.NewLock("job"), time.Now(), nothing))
		long, other := core.WithTerms(open(t, store, record.Options{}).NewLock("long lease"), core.Terms{Lease: 20 * time.Hour}), p.NewLock("held")
		held := []core.Handle{acquire(t, long), acquire(t, other)}
		time.Sleep(2 * time.Hour)
		_, swept := p.Sweep(ctx)
		if err := errors.Join(err, swept); err != nil {
			t.Fatal(err)
		}
		for name, want := range map[string]bool{"dead": false, "resigned": false, "job": true, "long lease": true, "held": true} {
			if r, _ := store.Read(ctx, "l"+name); (r.Version != 0) != want {
				t.Errorf("%s: the record is %+v", name, r)
			}
		}
		for _, h := range held {
			release(t, h)
		}
	})
}

// A slowSweeper needs a second for each record that it deletes.
type slowSweeper struct{ *recordtest.Memory }

func (s slowSweeper) Sweep(ctx context.Context, below uint64) (n int, err error) {
	for version := uint64(2); version < 100 && err == nil; version++ {
		if deleted, _ := s.Memory.Sweep(ctx, min(version, below)); deleted > 0 {
			n, err = n+deleted, driver.Sleep(ctx, time.Second)
		}
	}
	return n, err
}

// Processes that live for one hold finish a sweep together, and each waits for it only briefly.
func TestShortLivedProcessesSweep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := slowSweeper{new(recordtest.Memory)}
		const old = 10
		for i := range uint64(old) {
			_, _, _ = store.Swap(t.Context(), fmt.Sprint("lold ", i), record.Record{}, record.Record{Version: i + 1})
		}
		for range 1000 { // One in 16 checks whether a sweep is due.
			p, began := open(t, store, record.Options{}), time.Now()
			release(t, acquire(t, p.NewLock("a")))
			if p.Close(); time.Since(began) > 3*time.Second {
				t.Fatalf("a process took %v", time.Since(began))
			}
		}
		if left, _ := store.Memory.Sweep(t.Context(), old+1); left > 0 {
			t.Errorf("%d old records are left", left)
		}
	})
}

// GC goes by the age that it is given, but spares the last hour.
func TestGC(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := new(recordtest.Memory)
		p := open(t, store, record.Options{})
		for _, name := range []string{"la", "lb", "lc"} {
			_, _, _ = store.Swap(t.Context(), name, record.Record{}, record.Record{Version: uint64(time.Now().UnixMicro())})
			time.Sleep(50 * time.Minute)
		}
		for _, olderThan := range []time.Duration{2 * time.Hour, 0} {
			if n, err := p.GC(t.Context(), olderThan); n != 1 || err != nil {
				t.Errorf("GC(%v) returned %d, %v", olderThan, n, err)
			}
		}
		if _, err := p.GC(t.Context(), -1); !errors.Is(err, core.ErrInvalid) {
			t.Errorf("GC with a negative age returned %v", err)
		}
	})
}

// A sweepCounter counts the calls of Sweep.
type sweepCounter struct {
	*recordtest.Memory
	sweeps int
}

func (s *sweepCounter) Sweep(ctx context.Context, below uint64) (int, error) {
	s.sweeps++
	return s.Memory.Sweep(ctx, below)
}

func TestSweepWithoutAbandonedRecordsDeletesOnce(t *testing.T) {
	store := &sweepCounter{Memory: new(recordtest.Memory)}
	if _, err := open(t, store, record.Options{}).Sweep(t.Context()); err != nil || store.sweeps != 1 {
		t.Errorf("the store was swept %d times: %v", store.sweeps, err)
	}
}

// A parentContext never ends, and counts the contexts that were derived from it and have not ended.
type parentContext struct {
	done     chan struct{}
	children atomic.Int64
}

func (*parentContext) Deadline() (time.Time, bool) { return time.Time{}, false }
func (c *parentContext) Done() <-chan struct{}     { return c.done }
func (*parentContext) Err() error                  { return nil }
func (*parentContext) Value(any) any               { return nil }

// AfterFunc is how package context registers a child.
func (c *parentContext) AfterFunc(func()) (stop func() bool) {
	c.children.Add(1)
	return func() bool {
		c.children.Add(-1)
		return true
	}
}

func TestSweepLeavesNoContextBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := &parentContext{done: make(chan struct{})}
		_, err := open(t, new(recordtest.Memory), record.Options{}).Sweep(ctx)
		if n := ctx.children.Load(); err != nil || n > 0 {
			t.Errorf("Sweep returned %v, and has left %d contexts", err, n)
		}
	})
}
