package core_test

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/memory"
)

// semaphoreLimit is the number of permits in withScriptedSemaphore.
const semaphoreLimit = 40

// A scriptedSemaphore passes each Acquire to a function, with its number from 1.
type scriptedSemaphore struct {
	core.Semaphore
	calls   atomic.Int64
	acquire func(ctx context.Context, n int64) (core.Handle, error)
}

func (s *scriptedSemaphore) Gate() core.Lock { return s.Semaphore.(core.Gated).Gate() }

func (s *scriptedSemaphore) Acquire(ctx context.Context) (core.Handle, error) {
	return s.acquire(ctx, s.calls.Add(1))
}

// withScriptedSemaphore runs a test in virtual time on a semaphore with semaphoreLimit permits, which must all be free
// afterwards.
func withScriptedSemaphore(t *testing.T, test func(*testing.T, *scriptedSemaphore)) {
	synctest.Test(t, func(t *testing.T) {
		p, err := memory.New(nil)
		if err != nil {
			t.Fatal(err)
		}
		defer p.Close()
		s := &scriptedSemaphore{Semaphore: p.NewSemaphore("a", semaphoreLimit)}
		test(t, s)
		if _, err := core.Permits(s.Semaphore, semaphoreLimit).TryAcquire(t.Context()); err != nil {
			t.Errorf("not all permits are free after the test: %v", err)
		}
	})
}

// Permits asks for its permits concurrently, up to a limit. The handle lists them in the order of their tokens, even if
// the replies arrive in another order.
func TestPermitsAreAwaitedTogetherAndListedInOrder(t *testing.T) {
	const maxConcurrent = 32 // as documented at Permits; below semaphoreLimit, which is 40
	withScriptedSemaphore(t, func(t *testing.T, s *scriptedSemaphore) {
		s.acquire = func(ctx context.Context, call int64) (core.Handle, error) {
			// Each reply takes up to a minute, and that of a later request is faster.
			defer time.Sleep(time.Minute - time.Duration(call)*time.Second)
			return s.Semaphore.Acquire(ctx)
		}
		time.AfterFunc(time.Second, func() { // No reply has arrived yet.
			if n := s.calls.Load(); n != maxConcurrent {
				t.Errorf("%d waits have begun, want %d", n, maxConcurrent)
			}
		})
		h, err := core.Permits(s, semaphoreLimit).Acquire(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer h.Release(t.Context())
		var tokens []uint64
		for _, permit := range h.(core.Composite).Handles() {
			tokens = append(tokens, permit.Token())
		}
		if len(tokens) != semaphoreLimit || !slices.IsSorted(tokens) {
			t.Errorf("the tokens are %v, want %d in ascending order", tokens, semaphoreLimit)
		}
	})
}

// Of the concurrent requests of Permits, the first fails as unavailable and the second has found a holder. Before the
// deadline, that failure is an outage and ends the wait. At the deadline it only means that a reply came too late, so
// the error blames the holder.
func TestPermitsBlameAHolderOnlyAtTheDeadline(t *testing.T) {
	const deadline = time.Second
	const maxConcurrent = 32 // Permits begins so many of the 40 requests (semaphoreLimit), and no more after a failure.
	for name, test := range map[string]struct {
		failsAfter time.Duration // the first request
		want       error
	}{
		"an outage before the deadline": {failsAfter: time.Millisecond, want: core.ErrUnavailable},
		"a late reply at the deadline":  {failsAfter: deadline, want: core.ErrNotAcquired},
	} {
		withScriptedSemaphore(t, func(t *testing.T, s *scriptedSemaphore) {
			s.acquire = func(ctx context.Context, call int64) (core.Handle, error) {
				if call == 1 {
					time.Sleep(test.failsAfter)
					return nil, core.ErrUnavailable
				}
				<-ctx.Done()
				time.Sleep(time.Duration(call) * time.Millisecond) // The requests return in the order of their numbers.
				if call == 2 {
					return nil, core.ErrNotAcquired
				}
				return nil, ctx.Err()
			}
			ctx, cancel := context.WithTimeout(t.Context(), deadline)
			defer cancel()
			if _, err := core.Permits(s, semaphoreLimit).Acquire(ctx); !errors.Is(err, test.want) || s.calls.Load() != maxConcurrent {
				t.Errorf("%s: got %v after %d requests, want %v after %d", name, err, s.calls.Load(), test.want, maxConcurrent)
			}
		})
	}
}

// Permits makes its requests in other goroutines. If a user's wrapper panics in one of them, the panic reaches the
// caller, and all permits are released, which withScriptedSemaphore checks.
func TestPanicUnderPermitsReachesTheCaller(t *testing.T) {
	withScriptedSemaphore(t, func(t *testing.T, s *scriptedSemaphore) {
		s.acquire = func(ctx context.Context, call int64) (core.Handle, error) {
			switch call {
			case 1: // It panics after the other requests have begun.
				time.Sleep(time.Second)
				panic("in the wrapper")
			case 2: // It still waits at that time. The rest are granted at once.
				<-ctx.Done()
			}
			return s.Semaphore.Acquire(ctx)
		}
		defer func() {
			if got := recover(); got != "in the wrapper" {
				t.Errorf("recovered %v, want the panic of the wrapper", got)
			}
		}()
		_, _ = core.Permits(s, 5).Acquire(t.Context())
	})
}

// A mistake, such as a denied permission, ends a wait only if the wait has never reached its backend. The requests of
// Permits run concurrently, and here the first one fails. If another has found a holder, the backend was reached, so
// Permits asks again and succeeds.
func TestPermitsOutlastAMistakeIfAnyRequestHasFoundAHolder(t *testing.T) {
	const wanted = 3
	const failsAfter = time.Second
	mistake := errors.Join(core.ErrUnavailable, &core.BackendError{Class: core.Denied})
	for name, x := range map[string]struct {
		free    int   // permits; another caller holds all the others until after the failure
		failure error // of the first request
		want    error
	}{
		// With one free permit, the second or the third request has to wait.
		"a request waits for the holder": {free: 1, failure: mistake, want: nil},
		// With enough free permits, no request finds a holder.
		"no request has to wait": {free: semaphoreLimit - 1, failure: mistake, want: mistake},
		// Any other error ends the wait, even if a request has found a holder.
		"an error that is no mistake": {free: 1, failure: core.ErrInvalid, want: core.ErrInvalid},
	} {
		withScriptedSemaphore(t, func(t *testing.T, s *scriptedSemaphore) {
			other, err := core.Permits(s.Semaphore, semaphoreLimit-x.free).Acquire(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			defer other.Release(t.Context())
			time.AfterFunc(2*failsAfter, func() { _ = other.Release(t.Context()) })
			s.acquire = func(ctx context.Context, call int64) (core.Handle, error) {
				if call == 1 {
					time.Sleep(failsAfter)
					return nil, x.failure
				}
				return s.Semaphore.Acquire(ctx)
			}

			h, err := core.Permits(s, wanted).Acquire(t.Context())
			if !errors.Is(err, x.want) {
				t.Fatalf("%s: %v; want %v", name, err, x.want)
			}
			if err != nil {
				return
			}
			defer h.Release(t.Context())
			if n := len(h.(core.Composite).Handles()); n != wanted {
				t.Errorf("%s: got %d permits, want %d", name, n, wanted)
			}
		})
	}
}

// A caller that has reached its backend before waits out a denied permission. If that lasts until the deadline, Permits
// returns the denial. It must not ask again, which would replace the denial by a bare timeout.
func TestPermitsReturnAMistakeThatLastsUntilTheDeadline(t *testing.T) {
	withScriptedSemaphore(t, func(t *testing.T, s *scriptedSemaphore) {
		s.acquire = func(ctx context.Context, _ int64) (core.Handle, error) {
			if ctx.Err() != nil { // a request after the deadline
				return nil, ctx.Err()
			}
			<-ctx.Done()
			return nil, errors.Join(core.ErrUnavailable, &core.BackendError{Class: core.Denied})
		}
		reachedBefore := driver.AsReturningStandby(t.Context())
		ctx, cancel := context.WithTimeout(reachedBefore, time.Second)
		defer cancel()
		if _, err := core.Permits(s, 2).Acquire(ctx); !core.IsMistake(err) {
			t.Errorf("Acquire returned %v, want the denial", err)
		}
	})
}
