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

// If several callers try for two permits at the same moment, as many succeed as the limit allows: they do not all fail
// with one permit each. The backend has latency, so that their requests interleave.
func TestConcurrentTriesOfPermits(t *testing.T) {
	const callers, permitsEach = 10, 2
	for _, limit := range []int{100, 20, 10, 5, 2} {
		synctest.Test(t, func(t *testing.T) {
			s := open(t, &memory.Options{Fault: latency}).NewSemaphore("gpu", limit)
			var runs atomic.Int32
			var all sync.WaitGroup
			for range callers {
				all.Go(func() {
					_, err := core.TryDo(t.Context(), core.Permits(s, permitsEach), func(context.Context) error {
						runs.Add(1)
						time.Sleep(time.Minute) // until all others have tried
						return nil
					})
					if err != nil {
						t.Error(err)
					}
				})
			}
			all.Wait()
			if want := min(callers, limit/permitsEach); int(runs.Load()) != want {
				t.Errorf("with %d permits, %d of %d callers succeeded; want %d", limit, runs.Load(), callers, want)
			}
			if !isFree(t, core.Permits(s, limit)) {
				t.Errorf("some of %d permits were not released", limit)
			}
		})
	}
}

// A caller holds an internal lock of the semaphore, the gate, while it collects several permits. If its process is
// stopped at that moment, the gate stays held. Other callers must still get the permits once those are free.
func TestPermitsBehindAStoppedCollector(t *testing.T) {
	const heldFor = time.Minute
	const slack = 5 * time.Second // A waiter for the gate tries the permits only every two seconds.
	synctest.Test(t, func(t *testing.T) {
		s := open(t, nil).NewSemaphore("gpu", 2)
		gate, err := s.(core.Gated).Gate().Acquire(t.Context()) // The test plays the stopped process.
		if err != nil {
			t.Fatal(err)
		}
		defer gate.Release(t.Context())

		// While one of the two permits is held, a try for both fails.
		one, err := s.Acquire(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if isFree(t, core.Permits(s, 2)) {
			t.Fatal("two permits were taken, of which one is held")
		}

		// A wait for both succeeds soon after that permit is released, and so does a later try.
		time.AfterFunc(heldFor, func() { one.Release(t.Context()) })
		if err := core.Do(t.Context(), core.Within(core.Permits(s, 2), heldFor+slack), func(context.Context) error {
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

// A caller holds an internal lock, the gate, while it waits for several permits. The gate gets the lease that WithTerms
// gave the semaphore, but not its MaxHold. A long wait without renewals shows both: it would lose a gate that had the
// provider's lease, or that had MaxHold.
func TestTermsOfTheGate(t *testing.T) {
	const (
		providerLease = time.Second
		maxHold       = time.Minute
		wait          = 10 * time.Minute // longer than both of the above
		ownLease      = time.Hour        // outlasts the wait
	)
	synctest.Test(t, func(t *testing.T) {
		var renewalsFail atomic.Bool
		p := open(t, &memory.Options{Lease: providerLease, Fault: func(_ context.Context, m memory.Message) error {
			if m.Op == memory.OpRenew && renewalsFail.Load() {
				return errors.New("down")
			}
			return nil
		}})
		long := core.WithTerms(core.Permits(p.NewSemaphore("gpu", 2), 2), core.Terms{Lease: ownLease})
		first, err := long.Acquire(t.Context()) // An earlier caller has both permits, and makes Do wait.
		if err != nil {
			t.Fatal(err)
		}
		renewalsFail.Store(true)
		time.AfterFunc(wait, func() { first.Release(t.Context()) })
		if err := core.Do(t.Context(), core.WithTerms(long, core.Terms{MaxHold: maxHold}), succeed); err != nil {
			t.Errorf("Do returned %v, want nil", err)
		}
	})
}

// A burst of callers waits for permits that stay held. They collect one at a time, so each gets its turn when the
// caller ahead times out, too late for a reply of the backend. Each error must still blame the holder, and not an
// outage.
func TestBurstOfTimeoutsForPermits(t *testing.T) {
	const callers = 10
	const spacing = time.Millisecond // between two callers, and so between their deadlines
	const requestDelay = 5 * spacing // more than a caller has left when its turn comes
	synctest.Test(t, func(t *testing.T) {
		s := open(t, &memory.Options{Fault: func(ctx context.Context, m memory.Message) error {
			if m.Op == memory.OpWait && m.Kind == core.KindSemaphore {
				time.Sleep(requestDelay)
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
		for range callers {
			all.Go(func() {
				_, err := core.Within(core.Permits(s, 2), time.Second).Acquire(t.Context())
				if !errors.Is(err, core.ErrNotAcquired) || !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, core.ErrUnavailable) {
					t.Errorf("Acquire returned %v, want ErrNotAcquired and DeadlineExceeded without ErrUnavailable", err)
				}
			})
			time.Sleep(spacing)
		}
		all.Wait()
	})
}

// A caller has one permit and waits for a second, when the lease of the first ends. Its deadline passes while it
// releases the gate, the internal lock under which permits are collected. The error is the loss, and not the
// cancellation that the loss caused.
func TestLossOfAPermitJustBeforeTheDeadline(t *testing.T) {
	const lease = time.Second
	const gateDelay = time.Second      // of the request and of the reply that release the gate
	const deadline = lease + gateDelay // in the middle of that release
	synctest.Test(t, func(t *testing.T) {
		server := memory.NewServer()
		// Another process has one of the two permits.
		h, err := open(t, &memory.Options{Server: server}).NewSemaphore("gpu", 2).Acquire(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer h.Release(t.Context())
		p := open(t, &memory.Options{Server: server, Lease: lease, Fault: func(_ context.Context, m memory.Message) error {
			switch {
			case m.Op == memory.OpRenew && m.Kind == core.KindSemaphore:
				return errors.New("down")
			case m.Op == memory.OpRelease && m.Kind != core.KindSemaphore:
				time.Sleep(gateDelay)
			}
			return nil
		}})
		if _, err := core.Within(core.Permits(p.NewSemaphore("gpu", 2), 2), deadline).Acquire(t.Context()); !errors.Is(err, core.ErrLost) {
			t.Errorf("Acquire returned %v, want ErrLost", err)
		}
	})
}

// A caller has got some of its locks or permits, and waits for one that another process holds. An outage that is longer
// than the lease costs the caller what it has. Its wait begins again, and succeeds after the other process has
// released.
func TestWaitsForSeveralOutlastAnOutage(t *testing.T) {
	const (
		lease         = time.Second
		outageBegins  = time.Second
		outageEnds    = time.Minute
		otherReleases = 2 * time.Minute
	)
	for name, test := range map[string]struct {
		limit   int // of the semaphore, of which the other process holds one permit
		acquire func(context.Context, core.Provider, core.Semaphore) (core.Handle, error)
	}{
		"has two permits, waits for the third": {limit: 3, acquire: func(ctx context.Context, _ core.Provider, s core.Semaphore) (core.Handle, error) {
			return core.Permits(s, 3).Acquire(ctx)
		}},
		"has a lock, waits for the only permit": {limit: 1, acquire: func(ctx context.Context, p core.Provider, s core.Semaphore) (core.Handle, error) {
			return core.AcquireAll(ctx, p.NewLock("a"), s)
		}},
	} {
		synctest.Test(t, func(t *testing.T) {
			server := memory.NewServer()
			held, err := open(t, &memory.Options{Server: server}).NewSemaphore("gpu", test.limit).Acquire(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			var down atomic.Bool
			p := open(t, &memory.Options{Server: server, Lease: lease, Fault: func(context.Context, memory.Message) error {
				if down.Load() {
					return errors.New("down")
				}
				return nil
			}})
			time.AfterFunc(outageBegins, func() { down.Store(true) })
			time.AfterFunc(outageEnds, func() { down.Store(false) })
			time.AfterFunc(otherReleases, func() { _ = held.Release(t.Context()) })
			h, err := test.acquire(t.Context(), p, p.NewSemaphore("gpu", test.limit))
			if err != nil || h.Err() != nil || held.Err() == nil {
				t.Errorf("%s: the wait returned %v, and the earlier holder reports %v; want a live hold after that one's release", name, err, held.Err())
			}
		})
	}
}

// AcquireAll begins again if an outage has cost it a lock. But an outage that is long over does not explain a loss: if
// an operator breaks a while the caller waits for b, the wait ends with that loss.
func TestBreakAfterAnOutageEndsAWaitForSeveral(t *testing.T) {
	const outageEnds = time.Second
	const brokenAfter = time.Minute // AcquireAll blames an outage for 5 s after its end.
	synctest.Test(t, func(t *testing.T) {
		server, began := memory.NewServer(), time.Now()
		other := open(t, &memory.Options{Server: server})
		held, err := other.NewLock("b").Acquire(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer held.Release(t.Context())
		p := open(t, &memory.Options{Server: server, Fault: func(_ context.Context, m memory.Message) error {
			if m.Name == "b" && time.Since(began) < outageEnds {
				return errors.New("down")
			}
			return nil
		}})
		time.AfterFunc(brokenAfter, func() { lose(t, other, "a") })
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		if _, err := core.AcquireAll(ctx, p.NewLock("a"), p.NewLock("b")); !errors.Is(err, core.ErrLost) {
			t.Errorf("AcquireAll returned %v, want ErrLost", err)
		}
	})
}
