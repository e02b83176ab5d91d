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

var midnight = time.Date(2026, 12, 21, 0, 0, 0, 0, time.FixedZone("CET", 3600))

func TestOnceAmongReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := memory.NewServer()
		var ran atomic.Int64
		var all sync.WaitGroup
		for i := range 10 {
			l := open(t, &memory.Options{Server: server, Lease: time.Minute}).NewLock("report")
			all.Go(func() {
				for day := range 3 {
					time.Sleep(time.Duration(i) * 300 * time.Millisecond)
					slot := midnight.AddDate(0, 0, day)
					err := core.Once(t.Context(), l, slot, func(context.Context) error {
						ran.Add(1)
						time.Sleep(time.Second)
						return nil
					})
					if e, done := errors.AsType[*core.DoneError](err); err != nil && (!done || !errors.Is(err, core.ErrDone) || !e.Slot.Equal(slot)) {
						t.Errorf("Once returned %v", err)
					}
					time.Sleep(time.Hour)
				}
			})
		}
		all.Wait()
		if n := ran.Load(); n != 3 {
			t.Errorf("the job ran %d times in 3 days", n)
		}
	})
}

func TestOnceForEarlierAndLaterSlots(t *testing.T) {
	l := open(t, nil).NewLock("report")
	for _, test := range []struct {
		slot time.Time
		runs bool
	}{
		{midnight, true}, {midnight, false}, {midnight.UTC(), false}, {midnight.Add(-time.Nanosecond), false},
		{midnight.Add(time.Nanosecond), true}, {midnight, false}, {midnight.AddDate(0, 0, 1), true},
	} {
		ran := false
		err := core.Once(t.Context(), l, test.slot, func(context.Context) error {
			ran = true
			return nil
		})
		if ran != test.runs || errors.Is(err, core.ErrDone) == ran || ran && err != nil {
			t.Errorf("%v: fn ran %v, and Once returned %v", test.slot, ran, err)
		}
	}
}

// A waiting caller takes over from a run that fails, panics, or loses the lock; and a run that
// is not recorded is repeated.
func TestOnceIsTakenOver(t *testing.T) {
	wrong := errors.New("something went wrong")
	failFinalWrite := func(fail error) func(context.Context, memory.Message) error {
		var writes atomic.Int32 // The request and the reply of the test write come first.
		return func(_ context.Context, m memory.Message) error {
			if m.Op == memory.OpWriteWord && writes.Add(1) > 2 {
				return fail
			}
			return nil
		}
	}
	for name, test := range map[string]struct {
		fn    func(p *memory.Provider) error
		fault memory.Fault
		want  error
	}{
		"fails":     {fn: func(*memory.Provider) error { return wrong }, want: wrong},
		"panics":    {fn: func(*memory.Provider) error { panic("boom") }},
		"is lost":   {fn: func(p *memory.Provider) error { lose(t, p, "report"); return nil }, want: core.ErrLost},
		"no write":  {fn: func(*memory.Provider) error { return nil }, fault: failFinalWrite(errors.New("connection reset")), want: core.ErrUnavailable},
		"is closed": {fn: func(p *memory.Provider) error { _ = p.Close(); return nil }, want: core.ErrClosed},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := memory.NewServer()
				p, q := open(t, &memory.Options{Server: server, Fault: test.fault}), open(t, &memory.Options{Server: server})
				var first, second error
				var both sync.WaitGroup
				both.Go(func() {
					defer func() { _ = recover() }()
					first = core.Once(t.Context(), p.NewLock("report"), midnight, func(context.Context) error {
						time.Sleep(time.Second)
						return test.fn(p)
					})
				})
				synctest.Wait()
				ran := false
				both.Go(func() {
					second = core.Once(t.Context(), q.NewLock("report"), midnight, func(context.Context) error {
						ran = true
						return nil
					})
				})
				both.Wait()
				if !errors.Is(first, test.want) || test.want == nil && first != nil || errors.Is(first, core.ErrDone) {
					t.Errorf("the first call returned %v, want %v", first, test.want)
				}
				if !ran || second != nil {
					t.Errorf("the second call ran: %v, and returned %v", ran, second)
				}
			})
		})
	}
}

// The slot is recorded although the context ends at the last moment.
func TestOnceRecordsWhatWasDone(t *testing.T) {
	l := open(t, nil).NewLock("report")
	ctx, cancel := context.WithCancel(t.Context())
	if err := core.Once(ctx, l, midnight, func(context.Context) error { cancel(); return nil }); err != nil {
		t.Errorf("Once returned %v", err)
	}
	if err := core.Once(t.Context(), l, midnight, nil); !errors.Is(err, core.ErrDone) {
		t.Errorf("then Once returned %v", err)
	}
}

func TestOnceRefuses(t *testing.T) {
	p := open(t, nil)
	never := func(context.Context) error {
		t.Error("fn runs")
		return nil
	}
	other := p.NewLock("other")
	err := core.Do(t.Context(), other, func(ctx context.Context) error {
		return core.WriteValue(ctx, core.HandleFromContext(ctx), "host:8080")
	})
	if err != nil {
		t.Fatal(err)
	}
	for name, test := range map[string]struct {
		lock core.Lock
		slot time.Time
		want error
	}{
		"no slot":           {p.NewLock("a"), time.Time{}, core.ErrInvalid},
		"a slot too late":   {p.NewLock("a"), time.Date(10000, 1, 1, 0, 0, 0, 0, time.UTC), core.ErrInvalid},
		"a semaphore":       {p.NewSemaphore("a", 1), midnight, errors.ErrUnsupported},
		"an opaque wrapper": {struct{ core.Lock }{p.NewLock("a")}, midnight, errors.ErrUnsupported},
		"another value":     {other, midnight, core.ErrInvalid},
		"no name":           {p.NewLock(""), midnight, core.ErrInvalid},
		"a limited reader":  {core.Within(core.Reader(p.NewRWLock("a")), time.Second), midnight, errors.ErrUnsupported},
	} {
		if err := core.Once(t.Context(), test.lock, test.slot, never); !errors.Is(err, test.want) {
			t.Errorf("%s: Once returned %v, want %v", name, err, test.want)
		}
	}
}

// Within limits the first read and the wait together.
func TestOnceWithin(t *testing.T) {
	for name, test := range map[string]struct {
		limit, outage, took time.Duration
		want                error
	}{
		"an outage":               {time.Minute, time.Hour, time.Minute, core.ErrUnavailable},
		"an outage, then a hold":  {time.Minute, 20 * time.Second, time.Minute, core.ErrNotAcquired},
		"an outage, with no wait": {0, time.Hour, 5 * time.Second, core.ErrUnavailable},
	} {
		synctest.Test(t, func(t *testing.T) {
			server, start := memory.NewServer(), time.Now()
			h, err := open(t, &memory.Options{Server: server}).NewLock("report").Acquire(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			defer h.Release(t.Context())
			p := open(t, &memory.Options{Server: server, Fault: func(context.Context, memory.Message) error {
				if time.Since(start) < test.outage {
					return errors.New("down")
				}
				return nil
			}})
			err = core.Once(t.Context(), core.Within(p.NewLock("report"), test.limit), midnight, nil)
			if took := time.Since(start); !errors.Is(err, test.want) || took != test.took {
				t.Errorf("%s: Once returned %v after %v; want %v after %v", name, err, took, test.want, test.took)
			}
		})
	}
}

func TestOnceGivesItsSlot(t *testing.T) {
	slot := time.Now()
	expectError(t, core.Once(t.Context(), open(t, nil).NewLock("invoices"), slot, func(ctx context.Context) error {
		if got := core.SlotFromContext(ctx); !got.Equal(slot) {
			t.Errorf("the slot is %v, want %v", got, slot)
		}
		return nil
	}), nil)
}
