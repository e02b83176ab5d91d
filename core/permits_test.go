package core_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

// latency delays each message by a millisecond.
func latency(context.Context, memory.Message) error {
	time.Sleep(time.Millisecond)
	return nil
}

// If several callers try at the same moment, as many succeed as the limit allows.
func TestConcurrentTriesOfPermits(t *testing.T) {
	for limit, want := range map[int]int32{100: 10, 20: 10, 10: 5, 5: 2, 2: 1} {
		synctest.Test(t, func(t *testing.T) {
			s := open(t, &memory.Options{Fault: latency}).NewSemaphore("gpu", limit)
			var runs atomic.Int32
			var all sync.WaitGroup
			for range 10 {
				all.Go(func() {
					_, err := core.TryDo(t.Context(), core.Permits(s, 2), func(context.Context) error {
						runs.Add(1)
						time.Sleep(time.Minute)
						return nil
					})
					if err != nil {
						t.Error(err)
					}
				})
			}
			all.Wait()
			if runs.Load() != want {
				t.Errorf("with %d permits, %d of 10 callers got two; want %d", limit, runs.Load(), want)
			}
			if !isFree(t, core.Permits(s, limit)) {
				t.Errorf("some of %d permits were not released", limit)
			}
		})
	}
}

// A stopped process that holds the gate does not keep others from free permits.
func TestPermitsBehindAStoppedCollector(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := open(t, nil).NewSemaphore("gpu", 2)
		gate, err := s.(core.Gated).Gate().Acquire(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer gate.Release(t.Context())
		one, err := s.Acquire(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if isFree(t, core.Permits(s, 2)) {
			t.Fatal("two permits were taken, of which one is held")
		}
		time.AfterFunc(time.Minute, func() { one.Release(t.Context()) })
		if err := core.Do(t.Context(), core.Within(core.Permits(s, 2), time.Minute+5*time.Second), func(context.Context) error {
			if isFree(t, s) {
				t.Error("a permit is free while both are held")
			}
			return nil
		}); err != nil {
			t.Error(err)
		}
		if !isFree(t, core.Permits(s, 2)) {
			t.Error("TryAcquire fails although both permits are free")
		}
	})
}

// The gate has the lease of its semaphore, and MaxHold does not limit the wait.
func TestTermsOfTheGate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var down atomic.Bool
		p := open(t, &memory.Options{Lease: time.Second, Fault: func(_ context.Context, m memory.Message) error {
			if m.Op == memory.OpRenew && down.Load() {
				return errors.New("down")
			}
			return nil
		}})
		long := core.WithTerms(core.Permits(p.NewSemaphore("gpu", 2), 2), core.Terms{Lease: time.Hour})
		first, err := long.Acquire(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		down.Store(true)
		time.AfterFunc(10*time.Minute, func() { first.Release(t.Context()) })
		if err := core.Do(t.Context(), core.WithTerms(long, core.Terms{MaxHold: time.Minute}), func(context.Context) error { return nil }); err != nil {
			t.Error(err)
		}
	})
}

// Each caller of a burst gets the gate when the caller ahead times out, too late for a reply.
func TestBurstOfTimeoutsForPermits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := open(t, &memory.Options{Fault: func(ctx context.Context, m memory.Message) error {
			if m.Op == memory.OpWait && m.Kind == core.KindSemaphore {
				time.Sleep(5 * time.Millisecond)
				return ctx.Err()
			}
			return nil
		}}).NewSemaphore("gpu", 2)
		h, err := core.Permits(s, 2).Acquire(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer h.Release(t.Context())
		var all sync.WaitGroup
		for range 10 {
			all.Go(func() {
				_, err := core.Within(core.Permits(s, 2), time.Second).Acquire(t.Context())
				if !errors.Is(err, core.ErrNotAcquired) || !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, core.ErrUnavailable) {
					t.Errorf("Acquire returned %v, want ErrNotAcquired", err)
				}
			})
			time.Sleep(time.Millisecond)
		}
		all.Wait()
	})
}

// A permit is lost during the wait for the next one, and the caller's deadline passes while the
// gate is released. The error is the loss, not the cancellation that the loss caused.
func TestLossOfAPermitJustBeforeTheDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := memory.NewServer()
		h, err := open(t, &memory.Options{Server: server}).NewSemaphore("gpu", 2).Acquire(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer h.Release(t.Context())
		p := open(t, &memory.Options{Server: server, Lease: time.Second, Fault: func(_ context.Context, m memory.Message) error {
			switch {
			case m.Op == memory.OpRenew && m.Kind == core.KindSemaphore:
				return errors.New("down")
			case m.Op == memory.OpRelease && m.Kind != core.KindSemaphore:
				time.Sleep(time.Second)
			}
			return nil
		}})
		if _, err := core.Within(core.Permits(p.NewSemaphore("gpu", 2), 2), 2*time.Second).Acquire(t.Context()); !errors.Is(err, core.ErrLost) {
			t.Errorf("Acquire returned %v, want ErrLost", err)
		}
	})
}

// An outage that is longer than the lease costs the gate and what was collected. The wait begins again.
func TestWaitsForSeveralOutlastAnOutage(t *testing.T) {
	for name, acquire := range map[string]func(context.Context, core.Provider) (core.Handle, error){
		"permits": func(ctx context.Context, p core.Provider) (core.Handle, error) {
			return core.Permits(p.NewSemaphore("gpu", 3), 3).Acquire(ctx)
		},
		"locks": func(ctx context.Context, p core.Provider) (core.Handle, error) {
			return core.AcquireAll(ctx, p.NewLock("a"), p.NewSemaphore("gpu", 1))
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			server := memory.NewServer()
			held, err := open(t, &memory.Options{Server: server}).NewSemaphore("gpu", 3).Acquire(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			var down atomic.Bool
			p := open(t, &memory.Options{Server: server, Lease: time.Second, Fault: func(context.Context, memory.Message) error {
				if down.Load() {
					return errors.New("down")
				}
				return nil
			}})
			time.AfterFunc(time.Second, func() { down.Store(true) })
			time.AfterFunc(time.Minute, func() { down.Store(false) })
			time.AfterFunc(2*time.Minute, func() { _ = held.Release(t.Context()) })
			h, err := acquire(t.Context(), p)
			if err != nil || h.Err() != nil || held.Err() == nil {
				t.Errorf("%s: the wait returned %v, and the earlier holder reports %v", name, err, held.Err())
			}
		})
	}
}

// An outage that is long over does not explain a loss.
func TestBreakAfterAnOutageEndsAWaitForSeveral(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, began := memory.NewServer(), time.Now()
		other := open(t, &memory.Options{Server: server})
		held, err := other.NewLock("b").Acquire(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer held.Release(t.Context())
		p := open(t, &memory.Options{Server: server, Fault: func(_ context.Context, m memory.Message) error {
			if m.Name == "b" && time.Since(began) < time.Second {
				return errors.New("down")
			}
			return nil
		}})
		time.AfterFunc(time.Minute, func() { lose(t, other, "a") })
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		if _, err := core.AcquireAll(ctx, p.NewLock("a"), p.NewLock("b")); !errors.Is(err, core.ErrLost) {
			t.Errorf("AcquireAll returned %v", err)
		}
	})
}
