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

// withScriptedSemaphore runs a test on 40 permits, which must all be free afterwards.
func withScriptedSemaphore(t *testing.T, test func(*testing.T, *scriptedSemaphore)) {
	synctest.Test(t, func(t *testing.T) {
		p, err := memory.New(nil)
		if err != nil {
			t.Fatal(err)
		}
		defer p.Close()
		s := &scriptedSemaphore{Semaphore: p.NewSemaphore("a", 40)}
		test(t, s)
		if _, err := core.Permits(s.Semaphore, 40).TryAcquire(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

func TestPermitsAreAwaitedTogetherAndListedInOrder(t *testing.T) {
	withScriptedSemaphore(t, func(t *testing.T, s *scriptedSemaphore) {
		s.acquire = func(ctx context.Context, n int64) (core.Handle, error) {
			defer time.Sleep(time.Minute - time.Duration(n)*time.Second)
			return s.Semaphore.Acquire(ctx)
		}
		time.AfterFunc(time.Second, func() {
			if n := s.calls.Load(); n != 32 {
				t.Errorf("%d waits have begun", n)
			}
		})
		h, err := core.Permits(s, 40).Acquire(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer h.Release(t.Context())
		var tokens []uint64
		for _, permit := range h.(core.Composite).Handles() {
			tokens = append(tokens, permit.Token())
		}
		if len(tokens) != 40 || !slices.IsSorted(tokens) {
			t.Errorf("the tokens are %v", tokens)
		}
	})
}

func TestPermitsBlameAHolderOnlyAtTheDeadline(t *testing.T) {
	for failsAfter, want := range map[time.Duration]error{time.Millisecond: core.ErrUnavailable, time.Second: core.ErrNotAcquired} {
		withScriptedSemaphore(t, func(t *testing.T, s *scriptedSemaphore) {
			s.acquire = func(ctx context.Context, n int64) (core.Handle, error) {
				if n == 1 {
					time.Sleep(failsAfter)
					return nil, core.ErrUnavailable
				}
				<-ctx.Done()
				time.Sleep(time.Duration(n) * time.Millisecond)
				if n == 2 {
					return nil, core.ErrNotAcquired
				}
				return nil, ctx.Err()
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if _, err := core.Permits(s, 40).Acquire(ctx); !errors.Is(err, want) || s.calls.Load() != 32 {
				t.Errorf("%v after %d calls; want %v", err, s.calls.Load(), want)
			}
		})
	}
}

func TestPanicUnderPermitsReachesTheCaller(t *testing.T) {
	withScriptedSemaphore(t, func(t *testing.T, s *scriptedSemaphore) {
		s.acquire = func(ctx context.Context, n int64) (core.Handle, error) {
			switch n {
			case 1:
				time.Sleep(time.Second)
				panic("in the wrapper")
			case 2:
				<-ctx.Done()
			}
			return s.Semaphore.Acquire(ctx)
		}
		defer func() {
			if got := recover(); got != "in the wrapper" {
				t.Errorf("recovered %v", got)
			}
		}()
		_, _ = core.Permits(s, 5).Acquire(t.Context())
	})
}

// The requests for permits run side by side, so one can fail before it learns that another has found a holder.
func TestPermitsOutlastAMistakeIfAnyRequestHasFoundAHolder(t *testing.T) {
	mistake := errors.Join(core.ErrUnavailable, &core.BackendError{Class: core.Denied})
	for name, x := range map[string]struct {
		held          int
		failure, want error
	}{
		"a holder":      {39, mistake, nil},
		"no holder":     {1, mistake, mistake},
		"another error": {39, core.ErrInvalid, core.ErrInvalid},
	} {
		withScriptedSemaphore(t, func(t *testing.T, s *scriptedSemaphore) {
			other, err := core.Permits(s.Semaphore, x.held).Acquire(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			defer other.Release(t.Context())
			time.AfterFunc(2*time.Second, func() { _ = other.Release(t.Context()) })
			s.acquire = func(ctx context.Context, n int64) (core.Handle, error) {
				if n == 1 {
					time.Sleep(time.Second)
					return nil, x.failure
				}
				return s.Semaphore.Acquire(ctx)
			}
			h, err := core.Permits(s, 3).Acquire(t.Context())
			if !errors.Is(err, x.want) {
				t.Fatalf("%s: %v; want %v", name, err, x.want)
			}
			if err != nil {
				return
			}
			defer h.Release(t.Context())
			if n := len(h.(core.Composite).Handles()); n != 3 {
				t.Errorf("%s: %d permits", name, n)
			}
		})
	}
}

func TestPermitsReturnAMistakeThatLastsUntilTheDeadline(t *testing.T) {
	withScriptedSemaphore(t, func(t *testing.T, s *scriptedSemaphore) {
		s.acquire = func(ctx context.Context, _ int64) (core.Handle, error) {
			if ctx.Err() != nil {
				return nil, ctx.Err()
			}
			<-ctx.Done()
			return nil, errors.Join(core.ErrUnavailable, &core.BackendError{Class: core.Denied})
		}
		ctx, cancel := context.WithTimeout(driver.AsReturningStandby(t.Context()), time.Second)
		defer cancel()
		if _, err := core.Permits(s, 2).Acquire(ctx); !core.IsMistake(err) {
			t.Error(err)
		}
	})
}
