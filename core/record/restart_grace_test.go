package record_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

// A forgetful store counts its swaps, and has been up for long until restart is called.
type forgetful struct {
	recordtest.Memory
	started atomic.Int64
	swaps   atomic.Int64
}

func (f *forgetful) restart()      { f.started.Store(time.Now().UnixNano()) }
func (f *forgetful) Forgets() bool { return true }

func (f *forgetful) Uptime(context.Context) (time.Duration, error) {
	return time.Since(time.Unix(0, f.started.Load())), nil
}

func (f *forgetful) Swap(ctx context.Context, key string, old, next record.Record) (record.Record, bool, error) {
	f.swaps.Add(1)
	return f.Memory.Swap(ctx, key, old, next)
}

func wantRestartGrace(t *testing.T, err error) {
	t.Helper()
	if !errors.Is(err, core.ErrUnavailable) || errors.Is(err, errors.ErrUnsupported) {
		t.Fatalf("got %v, want a transient error", err)
	}
}

// After a restart nothing is granted for the longer of the two leases, and waiters do not write meanwhile.
func TestRestartGrace(t *testing.T) {
	for own, want := range map[time.Duration]time.Duration{time.Second: time.Minute, time.Hour: time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			var mu sync.Mutex
			var events []core.EventType
			store := new(forgetful)
			p := open(t, store, record.Options{Lease: time.Minute, Observer: core.ObserverFunc(func(_ context.Context, ev core.Event) {
				mu.Lock()
				defer mu.Unlock()
				if ev.Type == core.EventDegraded || ev.Type == core.EventRecovered {
					events = append(events, ev.Type)
				}
			})})
			kept := acquire(t, p.NewLock("kept"))
			store.restart()
			restarted, lock := time.Now(), core.WithTerms(p.NewLock("a"), core.Terms{Lease: own})
			_, err := lock.TryAcquire(t.Context())
			wantRestartGrace(t, err)
			if report, err := p.Check(t.Context()); err != nil || len(report.Warnings) != 1 {
				t.Errorf("Check: %+v, %v", report, err)
			}
			synctest.Wait()
			if left, err := p.Inspect(t.Context(), "a"); len(left) > 0 || err != nil {
				t.Errorf("not given back: %+v, %v", left, err)
			}
			swaps := store.swaps.Load()
			_, err = core.Within(lock, 10*time.Second).Acquire(t.Context())
			wantRestartGrace(t, err)
			if n := store.swaps.Load() - swaps; n > 0 {
				t.Errorf("a waiter wrote %d times", n)
			}
			defer acquire(t, lock).Release(t.Context())
			if waited := time.Since(restarted); waited < want || waited > want+2*time.Second {
				t.Errorf("granted after %v, want %v", waited, want)
			}
			if err := kept.Release(t.Context()); err != nil {
				t.Errorf("the hold from before the restart: %v", err)
			}
			mu.Lock()
			defer mu.Unlock()
			if !slices.Equal(events, []core.EventType{core.EventDegraded, core.EventRecovered}) {
				t.Errorf("events: %v", events)
			}
		})
	}
}

// A release grants nothing either, to a waiter of the same provider or of another.
func TestRestartGraceDelaysAHandOver(t *testing.T) {
	for _, chained := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			store := new(forgetful)
			p := open(t, store, record.Options{Lease: time.Minute})
			h := acquire(t, p.NewLock("a"))
			if !chained {
				p = open(t, store, record.Options{Lease: time.Minute})
			}
			result := make(chan error)
			go func() { result <- core.Do(t.Context(), p.NewLock("a"), func(context.Context) error { return nil }) }()
			synctest.Wait()
			store.restart()
			restarted := time.Now()
			if err := errors.Join(h.Release(t.Context()), <-result); err != nil || time.Since(restarted) < time.Minute {
				t.Errorf("chained %v: after %v: %v", chained, time.Since(restarted), err)
			}
		})
	}
}

// A store that has forgotten an import does not let a second one succeed.
func TestRestartGraceDelaysAnImport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := new(forgetful)
		lock := func() core.Lock { return open(t, store, record.Options{}).NewLock("a") }
		text, err := core.Export(t.Context(), acquire(t, lock()))
		if err != nil {
			t.Fatal(err)
		}
		forget := store.Snapshot()
		h, err := core.Import(t.Context(), lock(), text)
		if err != nil {
			t.Fatal(err)
		}
		defer h.Release(t.Context())
		forget()
		store.restart()
		_, err = core.Import(t.Context(), lock(), text)
		wantRestartGrace(t, err)
	})
}

func TestAWaitGivesBackAGrantOfAStoreThatHasJustStarted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := new(forgetful)
		store.restart()
		p := open(t, store, record.Options{})
		go p.NewLock("a").Acquire(t.Context())
		time.Sleep(time.Second)
		if left, err := p.Inspect(t.Context(), "a"); len(left) > 0 || err != nil {
			t.Errorf("not given back: %+v, %v", left, err)
		}
	})
}
