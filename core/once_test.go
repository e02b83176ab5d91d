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

// midnight is an arbitrary slot, in a zone other than UTC.
var midnight = time.Date(2026, 12, 21, 0, 0, 0, 0, time.FixedZone("CET", 3600))

// Ten replicas call Once for the same three days. Each day runs once, and the other calls get a DoneError for that day.
func TestOnceAmongReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const (
			replicas = 10
			days     = 3
			runTime  = time.Second
			stagger  = 300 * time.Millisecond // Some replicas arrive during the run, and some after it.
		)
		server := memory.NewServer()
		var ran atomic.Int64
		var all sync.WaitGroup
		for i := range replicas {
			l := open(t, &memory.Options{Server: server, Lease: time.Minute}).NewLock("report")
			all.Go(func() {
				for day := range days {
					time.Sleep(time.Duration(i) * stagger)
					slot := midnight.AddDate(0, 0, day)
					err := core.Once(t.Context(), l, slot, func(context.Context) error {
						ran.Add(1)
						time.Sleep(runTime)
						return nil
					})
					done, ok := errors.AsType[*core.DoneError](err)
					doneElsewhere := ok && errors.Is(err, core.ErrDone) && done.Slot.Equal(slot)
					if err != nil && !doneElsewhere {
						t.Errorf("Once returned %v, want nil or a DoneError for %v", err, slot)
					}
					time.Sleep(time.Hour) // All replicas finish this day before any begins the next.
				}
			})
		}
		all.Wait()
		if n := ran.Load(); n != days {
			t.Errorf("the job ran %d times, want %d", n, days)
		}
	})
}

// Once runs only for a slot that is later than the last one done, to the nanosecond and in whatever zone.
func TestOnceForEarlierAndLaterSlots(t *testing.T) {
	justAfter := midnight.Add(time.Nanosecond)
	for name, test := range map[string]struct {
		done []time.Time // the slots of earlier calls
		slot time.Time
		want error // nil if the function runs
	}{
		"the first slot":           {slot: midnight},
		"the same slot":            {done: []time.Time{midnight}, slot: midnight, want: core.ErrDone},
		"the same in another zone": {done: []time.Time{midnight}, slot: midnight.UTC(), want: core.ErrDone},
		"a nanosecond earlier":     {done: []time.Time{midnight}, slot: midnight.Add(-time.Nanosecond), want: core.ErrDone},
		"a nanosecond later":       {done: []time.Time{midnight}, slot: justAfter},
		"the last slot but one":    {done: []time.Time{midnight, justAfter}, slot: midnight, want: core.ErrDone},
		"the next day":             {done: []time.Time{midnight, justAfter}, slot: midnight.AddDate(0, 0, 1)},
	} {
		l := open(t, nil).NewLock("report")
		for _, slot := range test.done {
			expectNilError(t, core.Once(t.Context(), l, slot, succeed))
		}
		ran := false
		err := core.Once(t.Context(), l, test.slot, func(context.Context) error {
			ran = true
			return nil
		})
		if wantRun := test.want == nil; ran != wantRun || !errors.Is(err, test.want) {
			t.Errorf("%s: the function ran: %v, and Once returned %v; want %v and %v", name, ran, err, wantRun, test.want)
		}
	}
}

// A waiting caller takes over from a run that fails, panics or loses the lock, or whose success cannot be stored.
func TestOnceIsTakenOver(t *testing.T) {
	// Once makes a trial write before the function. This fault lets that pass, and fails every later write.
	const trialMessages = 2 // a request and a reply
	var writeMessages atomic.Int32
	failFinalWrite := func(_ context.Context, m memory.Message) error {
		if m.Op == memory.OpWriteWord && writeMessages.Add(1) > trialMessages {
			return errors.New("connection reset")
		}
		return nil
	}
	for name, test := range map[string]struct {
		end   func(p *memory.Provider) error // of the first caller's function
		fault memory.Fault                   // of the first caller
		want  error                          // of the first caller; nil if it panics
	}{
		"fails":    {end: func(*memory.Provider) error { return errWork }, want: errWork},
		"panics":   {end: func(*memory.Provider) error { panic("boom") }},
		"no write": {end: func(*memory.Provider) error { return nil }, fault: failFinalWrite, want: core.ErrUnavailable},
		"is lost": {want: core.ErrLost, end: func(p *memory.Provider) error {
			lose(t, p, "report")
			return nil
		}},
		"is closed": {want: core.ErrClosed, end: func(p *memory.Provider) error {
			_ = p.Close()
			return nil
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := memory.NewServer()
				first := open(t, &memory.Options{Server: server, Fault: test.fault})
				second := open(t, &memory.Options{Server: server})
				var firstErr error
				var firstCall sync.WaitGroup
				firstCall.Go(func() {
					defer func() { _ = recover() }()
					firstErr = core.Once(t.Context(), first.NewLock("report"), midnight, func(context.Context) error {
						time.Sleep(time.Second) // The second caller arrives meanwhile.
						return test.end(first)
					})
				})
				synctest.Wait()

				ran := false
				err := core.Once(t.Context(), second.NewLock("report"), midnight, func(context.Context) error {
					ran = true
					return nil
				})
				if !ran || err != nil {
					t.Errorf("the second call ran: %v, and returned %v; want a successful run", ran, err)
				}
				firstCall.Wait()
				if !errors.Is(firstErr, test.want) || errors.Is(firstErr, core.ErrDone) {
					t.Errorf("the first call returned %v, want %v", firstErr, test.want)
				}
			})
		})
	}
}

// A success is stored although the context ends at the last moment of the function, so the work is not repeated.
func TestOnceRecordsWhatWasDone(t *testing.T) {
	l := open(t, nil).NewLock("report")
	ctx, cancel := context.WithCancel(t.Context())
	err := core.Once(ctx, l, midnight, func(context.Context) error {
		cancel()
		return nil
	})
	expectNilError(t, err)
	expectError(t, core.Once(t.Context(), l, midnight, panicIfCalled), core.ErrDone)
}

// Once does not call its function if the slot is not valid, or if the lock cannot store which slot is done.
func TestOnceRefuses(t *testing.T) {
	p := open(t, nil)
	storeValue(t, p, "other", "host:8080")                    // Another program uses the value of this lock. Once must not overwrite it.
	year10000 := time.Date(10000, 1, 1, 0, 0, 0, 0, time.UTC) // RFC 3339 has four digits for the year.
	reader := core.Reader(p.NewRWLock("a"))
	for name, test := range map[string]struct {
		lock core.Lock
		slot time.Time
		want error
	}{
		"no slot":         {lock: p.NewLock("a"), want: core.ErrInvalid},
		"a slot too late": {lock: p.NewLock("a"), slot: year10000, want: core.ErrInvalid},
		"a foreign value": {lock: p.NewLock("other"), slot: midnight, want: core.ErrInvalid},
		"no name":         {lock: p.NewLock(""), slot: midnight, want: core.ErrInvalid},
		// Once stores the slot in the value of the lock. Only an exclusive lock has one, and a wrapper without Unwrap hides it.
		"a semaphore":       {lock: p.NewSemaphore("a", 1), slot: midnight, want: errors.ErrUnsupported},
		"an opaque wrapper": {lock: struct{ core.Lock }{p.NewLock("a")}, slot: midnight, want: errors.ErrUnsupported},
		"a limited reader":  {lock: core.Within(reader, time.Second), slot: midnight, want: errors.ErrUnsupported},
	} {
		if err := core.Once(t.Context(), test.lock, test.slot, panicIfCalled); !errors.Is(err, test.want) {
			t.Errorf("%s: Once returned %v, want %v", name, err, test.want)
		}
	}
}

// Once first reads what is done, and then waits for the lock. Within limits both steps together.
// Here the backend is down at first, and another host holds the lock all the time.
func TestOnceWithin(t *testing.T) {
	const readTimeout = 5 * time.Second // what a read gets if the call may not wait
	for name, test := range map[string]struct {
		limit, outage, took time.Duration
		want                error
	}{
		"an outage":               {limit: time.Minute, outage: time.Hour, took: time.Minute, want: core.ErrUnavailable},
		"an outage, then a hold":  {limit: time.Minute, outage: 20 * time.Second, took: time.Minute, want: core.ErrNotAcquired},
		"an outage, with no wait": {limit: 0, outage: time.Hour, took: readTimeout, want: core.ErrUnavailable},
	} {
		synctest.Test(t, func(t *testing.T) {
			server := memory.NewServer()
			start := time.Now()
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
			err = core.Once(t.Context(), core.Within(p.NewLock("report"), test.limit), midnight, panicIfCalled)
			if took := time.Since(start); !errors.Is(err, test.want) || took != test.took {
				t.Errorf("%s: Once returned %v after %v; want %v after %v", name, err, took, test.want, test.took)
			}
		})
	}
}

// The function of Once finds its slot in its context.
func TestOnceGivesItsSlot(t *testing.T) {
	slot := time.Now()
	expectNilError(t, core.Once(t.Context(), open(t, nil).NewLock("invoices"), slot, func(ctx context.Context) error {
		if got := core.SlotFromContext(ctx); !got.Equal(slot) {
			t.Errorf("the slot is %v, want %v", got, slot)
		}
		return nil
	}))
}
