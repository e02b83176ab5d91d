package core_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

// When the leader's function returns, Elect releases the lock and returns that result. Leading gives the function its
// handle.
func TestElectReturnsWithFn(t *testing.T) {
	l := open(t, nil).NewLock("leader")
	failure := errors.New("something went wrong")
	for _, want := range []error{nil, failure} {
		err := core.Elect(t.Context(), l, func(ctx context.Context) error {
			if h := core.Leading(ctx); h == nil || h.Token() == 0 || h.Err() != nil {
				t.Errorf("Leading returned %v, want a live handle with a token", h)
			}
			return want
		})
		if !errors.Is(err, want) || !isFree(t, l) {
			t.Errorf("Elect returned %v, want %v and a free lock", err, want)
		}
	}
	if core.Leading(t.Context()) != nil {
		t.Error("Leading returned a handle outside of Elect")
	}
}

// After a loss, Elect waits until its function has returned, drops that result, and leads again with a greater token.
// Here an operator breaks the lock in each term (one period of leadership) but the last.
func TestElectCampaignsAgainAfterALoss(t *testing.T) {
	const wantTerms = 3
	synctest.Test(t, func(t *testing.T) {
		p := open(t, nil)
		var running atomic.Bool
		var tokens []uint64 // of each term
		err := core.Elect(t.Context(), p.NewLock("leader"), func(ctx context.Context) error {
			if running.Swap(true) {
				t.Error("two calls of fn overlap")
			}
			defer running.Store(false)
			tokens = append(tokens, core.Leading(ctx).Token())
			if len(tokens) == wantTerms {
				return nil
			}

			lose(t, p, "leader")
			<-ctx.Done()
			if !errors.Is(context.Cause(ctx), core.ErrLost) {
				t.Errorf("fn's context ended with %v, want ErrLost", context.Cause(ctx))
			}
			time.Sleep(time.Minute) // A slow clean-up, during which the next term must not begin.
			return errors.New("an error that Elect must drop")
		})
		if err != nil || len(tokens) != wantTerms {
			t.Errorf("Elect returned %v after %d terms, want nil after %d", err, len(tokens), wantTerms)
		}
		var previous uint64
		for _, token := range tokens {
			if token <= previous {
				t.Errorf("the terms have the tokens %v, want them positive and increasing", tokens)
			}
			previous = token
		}
	})
}

// While the function of a leader cleans up after a loss, Elect leaves the lock free for other processes. It campaigns
// again when the function has returned.
func TestElectLetsARivalLeadDuringItsCleanUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := memory.NewServer()
		p := open(t, &memory.Options{Server: server})
		rival := open(t, &memory.Options{Server: server})
		calls := 0
		err := core.Elect(t.Context(), p.NewLock("leader"), func(ctx context.Context) error {
			calls++
			if calls > 1 {
				return nil
			}
			lose(t, p, "leader")
			<-ctx.Done()

			h, err := rival.NewLock("leader").TryAcquire(t.Context())
			if err != nil {
				t.Errorf("the lock that was lost is not free: %v", err)
				return nil
			}
			time.Sleep(time.Minute) // The rival leads, and the clean-up goes on.
			return h.Release(t.Context())
		})
		if err != nil || calls != 2 {
			t.Errorf("Elect returned %v after %d calls of fn, want nil after 2: before and after the rival", err, calls)
		}
	})
}

// A resource may reject a leader's stale token before a renewal detects the loss. If fn returns
// for that reason, Elect campaigns again.
func TestElectCampaignsAgainWhenTheReleaseFindsTheLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := open(t, &memory.Options{Lease: time.Minute}) // With a lease, only the next request finds a broken lock.
		refused := errors.New("the store has seen a later token")
		terms := 0
		err := core.Elect(t.Context(), p.NewLock("leader"), func(ctx context.Context) error {
			terms++
			if terms == 2 {
				return nil
			}
			lose(t, p, "leader")
			if ctx.Err() != nil {
				t.Error("the context has ended, but this test needs a loss that only the release finds")
			}
			return refused
		})
		if err != nil || terms != 2 {
			t.Errorf("Elect returned %v after %d terms, want nil after 2: the lost one and the next", err, terms)
		}
	})
}

// Three processes compete for an hour. Each leader works for one term of a minute, resigns and campaigns again. There
// are never two leaders. Sixty terms fit into the hour only if there is no gap between them.
func TestElectHasOneLeader(t *testing.T) {
	const (
		candidates = 3
		lease      = 10 * time.Second
		term       = time.Minute // longer than the lease, so each leader must renew
		wantTerms  = 60
		deadline   = wantTerms*term + term/2 // in the middle of a term, so that it does not race with the end of one
	)
	synctest.Test(t, func(t *testing.T) {
		var leaders, wholeTerms atomic.Int64
		leadForOneTerm := func(ctx context.Context) error {
			if leaders.Add(1) != 1 {
				t.Error("there are two leaders at a time")
			}
			defer leaders.Add(-1)
			select {
			case <-time.After(term):
				wholeTerms.Add(1)
			case <-ctx.Done():
			}
			return nil
		}

		server := memory.NewServer()
		ctx, cancel := context.WithTimeout(t.Context(), deadline)
		defer cancel()
		var processes sync.WaitGroup
		for range candidates {
			l := open(t, &memory.Options{Server: server, Lease: lease}).NewLock("leader")
			processes.Go(func() {
				var err error
				for err == nil && ctx.Err() == nil {
					err = core.Elect(ctx, l, leadForOneTerm)
				}
				if err != nil && !errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("Elect returned %v, want nil or DeadlineExceeded", err)
				}
			})
		}
		processes.Wait()
		if n := wholeTerms.Load(); n != wantTerms {
			t.Errorf("there were %d whole terms, want %d", n, wantTerms)
		}
	})
}

// While somebody else leads, Elect waits, and returns when its context ends.
func TestElectEndsWithItsContext(t *testing.T) {
	l := open(t, nil).NewLock("leader")
	holdUntilTestEnds(t, l)
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Millisecond)
	defer cancel()
	err := core.Elect(ctx, l, func(context.Context) error {
		t.Error("fn runs without the lock")
		return nil
	})
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("Elect returned %v, want DeadlineExceeded", err)
	}
}

// If the context of a leader is cancelled, so is that of its function. Elect then releases the lock and returns.
func TestElectEndsWithItsContextWhileItLeads(t *testing.T) {
	l := open(t, nil).NewLock("leader")
	ctx, cancel := context.WithCancel(t.Context())
	err := core.Elect(ctx, l, func(ctx context.Context) error {
		cancel()
		<-ctx.Done()
		return ctx.Err()
	})
	if !errors.Is(err, context.Canceled) || !isFree(t, l) {
		t.Errorf("Elect returned %v, want Canceled and a free lock", err)
	}
}

// If the context ends and the lock is lost before fn returns, the error reports both.
func TestElectEndsWithItsContextAlsoAfterALoss(t *testing.T) {
	p := open(t, nil)
	ctx, cancel := context.WithCancel(t.Context())
	err := core.Elect(ctx, p.NewLock("leader"), func(ctx context.Context) error {
		cancel()
		<-ctx.Done()
		lose(t, p, "leader")
		return nil
	})
	if !errors.Is(err, context.Canceled) || !errors.Is(err, core.ErrLost) {
		t.Errorf("Elect returned %v, want both Canceled and ErrLost", err)
	}
}

// Elect does not retry what can never succeed: an invalid name, or a closed provider.
func TestElectReturnsOnInvalidNameOrClose(t *testing.T) {
	p := open(t, nil)
	never := func(context.Context) error {
		t.Error("fn runs without the lock")
		return nil
	}
	if err := core.Elect(t.Context(), p.NewLock(""), never); !errors.Is(err, core.ErrInvalid) {
		t.Errorf("with a bad name Elect returned %v, want ErrInvalid", err)
	}
	if err := p.Close(); err != nil {
		t.Fatal(err)
	}
	if err := core.Elect(t.Context(), p.NewLock("leader"), never); !errors.Is(err, core.ErrClosed) {
		t.Errorf("after Close Elect returned %v, want ErrClosed", err)
	}
}

// If the backend refuses every request from the start, as for a missing permission, Elect returns that error. It does
// not retry until its deadline, although the error matches ErrUnavailable.
func TestElectReturnsOnPermanentError(t *testing.T) {
	const soon = time.Second // far below the deadline
	for _, cause := range []error{fs.ErrPermission, errors.ErrUnsupported} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			p := open(t, &memory.Options{Fault: func(context.Context, memory.Message) error { return fmt.Errorf("refused: %w", cause) }})
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			err := core.Elect(ctx, p.NewLock("leader"), func(context.Context) error { return nil })
			if !errors.Is(err, cause) || !errors.Is(err, core.ErrUnavailable) || time.Since(start) > soon {
				t.Errorf("Elect returned %v after %v, want %v and ErrUnavailable within %v", err, time.Since(start), cause, soon)
			}
		})
	}
}

// Elect outlasts an outage even if its lock fails at once instead of waiting, as a user's wrapper may. The pauses
// between its attempts double up to a limit, and jitter shortens each by up to a quarter.
func TestElectWaitsForTheBackend(t *testing.T) {
	const outage = 30 * time.Second
	const firstPause = 100 * time.Millisecond // as documented at Elect
	const maxPause = 5 * time.Second          // likewise
	synctest.Test(t, func(t *testing.T) {
		var attempts []time.Duration // the time of each since the start
		start := time.Now()
		l := failFastLock{Lock: open(t, nil).NewLock("leader"), outage: func() error {
			attempts = append(attempts, time.Since(start))
			if time.Since(start) < outage {
				return fmt.Errorf("%w: connection refused", core.ErrUnavailable)
			}
			return nil
		}}
		err := core.Elect(t.Context(), l, func(context.Context) error { return nil })
		if err != nil {
			t.Fatalf("Elect returned %v, want nil", err)
		}

		// There is one attempt at the start, and one after each pause until the 30 s of the outage are over.
		const (
			growingPauses = 6                     // 0.1 + 0.2 + 0.4 + 0.8 + 1.6 + 3.2 = 6.3 s
			minAttempts   = 1 + growingPauses + 5 // without jitter: 6.3 s + 5 * maxPause = 31.3 s
			maxAttempts   = 1 + growingPauses + 7 // with the most jitter: (6.3 s + 7 * maxPause) * 3/4 = 31 s
		)
		if n := len(attempts); n < minAttempts || n > maxAttempts {
			t.Errorf("there were %d attempts, want %d to %d: %v", n, minAttempts, maxAttempts, attempts)
		}
		most := firstPause
		for i := 1; i < len(attempts); i++ {
			if pause := attempts[i] - attempts[i-1]; pause > most || pause < most*3/4 {
				t.Errorf("the pause %d is %v, want %v less up to a quarter", i, pause, most)
			}
			most = min(2*most, maxPause)
		}
	})
}

// A failFastLock returns an outage instead of waiting for its backend, as a wrapper may do.
type failFastLock struct {
	core.Lock
	outage func() error // is called for each Acquire, and returns nil if the backend works
}

func (l failFastLock) Acquire(ctx context.Context) (core.Handle, error) {
	if err := l.outage(); err != nil {
		return nil, err
	}
	return l.Lock.Acquire(ctx)
}

// During an outage, Elect returns when ctx ends.
func TestElectDuringAnOutageEndsWithItsContext(t *testing.T) {
	const deadline = time.Minute
	synctest.Test(t, func(t *testing.T) {
		p := open(t, &memory.Options{Fault: func(context.Context, memory.Message) error { return errors.New("connection refused") }})
		ctx, cancel := context.WithTimeout(t.Context(), deadline)
		defer cancel()
		start := time.Now()
		err := core.Elect(ctx, p.NewLock("leader"), func(context.Context) error { return nil })
		if took := time.Since(start); took != deadline || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Elect returned %v after %v, want DeadlineExceeded after %v", err, took, deadline)
		}
	})
}
