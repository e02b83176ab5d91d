package core_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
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
		server := memory.NewServer()
		p, rival := open(t, &memory.Options{Server: server}), open(t, &memory.Options{Server: server})
		var terms, runningCalls atomic.Int64
		var lastToken uint64
		err := core.Elect(t.Context(), p.NewLock("leader"), func(ctx context.Context) error {
			if runningCalls.Add(1) != 1 {
				t.Error("two calls of fn overlap")
			}
			defer runningCalls.Add(-1)
			token := core.Leading(ctx).Token()
			if token <= lastToken {
				t.Errorf("a term has the token %d, want more than the last one, %d", token, lastToken)
			}
			lastToken = token
			if terms.Add(1) == wantTerms {
				return nil
			}

			lose(t, p, "leader")
			<-ctx.Done()
			if !errors.Is(context.Cause(ctx), core.ErrLost) {
				t.Errorf("fn's context ended with %v, want ErrLost", context.Cause(ctx))
			}
			// While fn cleans up, another process may lead, but this process may not.
			h, err := rival.NewLock("leader").TryAcquire(t.Context())
			if err != nil {
				t.Errorf("the lock that was lost is not free: %v", err)
				return nil
			}
			time.Sleep(time.Minute)
			return errors.Join(h.Release(t.Context()), errors.New("dropped: the term is over"))
		})
		if err != nil || terms.Load() != wantTerms {
			t.Errorf("Elect returned %v after %d terms, want nil after %d", err, terms.Load(), wantTerms)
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

// Three processes compete for an hour. Each leader works for one term, resigns and campaigns again. There are never two
// leaders, and never a gap between two terms.
func TestElectHasOneLeader(t *testing.T) {
	const (
		candidates = 3
		lease      = 10 * time.Second
		term       = time.Minute // longer than the lease, so each leader must renew
		wantTerms  = 60
	)
	synctest.Test(t, func(t *testing.T) {
		server := memory.NewServer()
		// The deadline is in the middle of a term, so that it does not race with the end of one. Only whole terms count.
		ctx, cancel := context.WithTimeout(t.Context(), wantTerms*term+term/2)
		defer cancel()
		var leaders, terms atomic.Int64
		results := make(chan error)
		for range candidates {
			l := open(t, &memory.Options{Server: server, Lease: lease}).NewLock("leader")
			go func() {
				for {
					err := core.Elect(ctx, l, func(ctx context.Context) error {
						if leaders.Add(1) != 1 {
							t.Error("there are two leaders at a time")
						}
						defer leaders.Add(-1)
						select {
						case <-time.After(term):
							terms.Add(1)
						case <-ctx.Done():
						}
						return nil
					})
					if err != nil || ctx.Err() != nil {
						results <- err
						return
					}
				}
			}()
		}
		for range candidates {
			if err := <-results; err != nil && !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("Elect returned %v, want nil or DeadlineExceeded", err)
			}
		}
		if n := terms.Load(); n != wantTerms {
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
	const firstPause, maxPause = 100 * time.Millisecond, 5 * time.Second // as documented at Elect
	synctest.Test(t, func(t *testing.T) {
		var attempts []time.Duration // the time of each since the start
		start := time.Now()
		l := failFastLock{Lock: open(t, nil).NewLock("leader"), why: func() error {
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

		// Six pauses grow from 0.1 to 3.2 s, and add up to 6.3 s. The rest of the outage takes five pauses of
		// maxPause, or seven with the most jitter. One attempt comes before the first pause.
		const minAttempts, maxAttempts = 1 + 6 + 5, 1 + 6 + 7
		if n := len(attempts); n < minAttempts || n > maxAttempts {
			t.Errorf("there were %d attempts, want %d to %d: %v", n, minAttempts, maxAttempts, attempts)
		}
		for i := 1; i < len(attempts); i++ {
			most := min(firstPause<<(i-1), maxPause)
			if pause := attempts[i] - attempts[i-1]; pause > most || pause < most*3/4 {
				t.Errorf("the pause %d is %v, want %v less up to a quarter", i, pause, most)
			}
		}
	})
}

// A failFastLock returns an outage instead of waiting for its backend, as a wrapper may do.
type failFastLock struct {
	core.Lock
	why func() error
}

func (l failFastLock) Acquire(ctx context.Context) (core.Handle, error) {
	if err := l.why(); err != nil {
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
