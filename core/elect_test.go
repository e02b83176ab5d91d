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

func TestElectReturnsWithFn(t *testing.T) {
	l := open(t, nil).NewLock("leader")
	failure := errors.New("something went wrong")
	for _, want := range []error{nil, failure} {
		err := core.Elect(t.Context(), l, func(ctx context.Context) error {
			if h := core.Leading(ctx); h == nil || h.Token() == 0 || h.Err() != nil {
				t.Errorf("Leading returned %v", h)
			}
			return want
		})
		if !errors.Is(err, want) || !isFree(t, l) {
			t.Errorf("Elect returned %v, want %v", err, want)
		}
	}
	if core.Leading(t.Context()) != nil {
		t.Error("Leading returned a handle outside of Elect")
	}
}

func TestElectCampaignsAgainAfterALoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := memory.NewServer()
		p, rival := open(t, &memory.Options{Server: server}), open(t, &memory.Options{Server: server})
		var terms, inside atomic.Int64
		var last uint64
		err := core.Elect(t.Context(), p.NewLock("leader"), func(ctx context.Context) error {
			if inside.Add(1) != 1 {
				t.Error("two calls of fn overlap")
			}
			defer inside.Add(-1)
			if token := core.Leading(ctx).Token(); token <= last {
				t.Errorf("a term with the token %d comes after %d", token, last)
			} else {
				last = token
			}
			if terms.Add(1) == 3 {
				return nil
			}
			lose(t, p, "leader")
			<-ctx.Done()
			if !errors.Is(context.Cause(ctx), core.ErrLost) {
				t.Errorf("fn's context ended with %v", context.Cause(ctx))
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
		if err != nil || terms.Load() != 3 {
			t.Errorf("Elect returned %v after %d terms", err, terms.Load())
		}
	})
}

// A resource may reject a leader's stale token before a renewal detects the loss. If fn returns
// for that reason, Elect campaigns again.
func TestElectCampaignsAgainWhenTheReleaseFindsTheLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := open(t, &memory.Options{Lease: time.Minute})
		refused := errors.New("the store has seen a later token")
		terms := 0
		err := core.Elect(t.Context(), p.NewLock("leader"), func(ctx context.Context) error {
			if terms++; terms == 2 {
				return nil
			}
			lose(t, p, "leader")
			if ctx.Err() != nil {
				t.Error("the loss was noticed")
			}
			return refused
		})
		if err != nil || terms != 2 {
			t.Errorf("Elect returned %v after %d terms", err, terms)
		}
	})
}

// The context ends in the middle of a term. Only whole terms count, because a grant can cross the
// end of the context, and begin a term that ends at once.
func TestElectHasOneLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := memory.NewServer()
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour+30*time.Second)
		defer cancel()
		var leaders, terms atomic.Int64
		results := make(chan error)
		for range 3 {
			l := open(t, &memory.Options{Server: server, Lease: 10 * time.Second}).NewLock("leader")
			go func() {
				for {
					err := core.Elect(ctx, l, func(ctx context.Context) error {
						if leaders.Add(1) != 1 {
							t.Error("there are two leaders at a time")
						}
						defer leaders.Add(-1)
						select {
						case <-time.After(time.Minute): // Longer than the lease.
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
		for range 3 {
			if err := <-results; err != nil && !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("Elect returned %v", err)
			}
		}
		if n := terms.Load(); n != 60 {
			t.Errorf("there were %d terms of a minute in an hour", n)
		}
	})
}

func TestElectEndsWithItsContext(t *testing.T) {
	p := open(t, nil)
	l := p.NewLock("leader")
	h, err := l.Acquire(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Millisecond)
	defer cancel()
	err = core.Elect(ctx, l, func(context.Context) error {
		t.Error("fn runs without the lock")
		return nil
	})
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("Elect returned %v", err)
	}
	_ = h.Release(t.Context())

	ctx, cancel = context.WithCancel(t.Context())
	err = core.Elect(ctx, l, func(ctx context.Context) error {
		cancel()
		<-ctx.Done()
		return ctx.Err()
	})
	if !errors.Is(err, context.Canceled) || !isFree(t, l) {
		t.Errorf("Elect returned %v", err)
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
		t.Errorf("Elect returned %v", err)
	}
}

func TestElectReturnsOnInvalidNameOrClose(t *testing.T) {
	p := open(t, nil)
	never := func(context.Context) error {
		t.Error("fn runs without the lock")
		return nil
	}
	if err := core.Elect(t.Context(), p.NewLock(""), never); !errors.Is(err, core.ErrInvalid) {
		t.Errorf("with a bad name Elect returned %v", err)
	}
	if err := p.Close(); err != nil {
		t.Fatal(err)
	}
	if err := core.Elect(t.Context(), p.NewLock("leader"), never); !errors.Is(err, core.ErrClosed) {
		t.Errorf("after Close Elect returned %v", err)
	}
}

// Elect does not retry after a permanent error, although the error matches ErrUnavailable.
func TestElectReturnsOnPermanentError(t *testing.T) {
	for _, cause := range []error{fs.ErrPermission, errors.ErrUnsupported} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			p := open(t, &memory.Options{Fault: func(context.Context, memory.Message) error { return fmt.Errorf("refused: %w", cause) }})
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			err := core.Elect(ctx, p.NewLock("leader"), func(context.Context) error { return nil })
			if !errors.Is(err, cause) || !errors.Is(err, core.ErrUnavailable) || time.Since(start) > time.Second {
				t.Errorf("Elect returned %v after %v", err, time.Since(start))
			}
		})
	}
}

func TestElectWaitsForTheBackend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var attempts []time.Duration
		start := time.Now()
		l := failFastLock{open(t, nil).NewLock("leader"), func() error {
			if attempts = append(attempts, time.Since(start)); time.Since(start) < 30*time.Second {
				return fmt.Errorf("%w: connection refused", core.ErrUnavailable)
			}
			return nil
		}}
		err := core.Elect(t.Context(), l, func(context.Context) error { return nil })
		if err != nil {
			t.Fatalf("Elect returned %v", err)
		}
		// 0.1, 0.2, 0.4 ... 3.2, 5, 5 ... s, less up to a quarter.
		if n := len(attempts); n < 10 || n > 16 {
			t.Errorf("%d attempts in 30 s: %v", n, attempts)
		}
		for i := 1; i < len(attempts); i++ {
			most := min(100*time.Millisecond<<(i-1), 5*time.Second)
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
	synctest.Test(t, func(t *testing.T) {
		p := open(t, &memory.Options{Fault: func(context.Context, memory.Message) error { return errors.New("connection refused") }})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		start := time.Now()
		err := core.Elect(ctx, p.NewLock("leader"), func(context.Context) error { return nil })
		if took := time.Since(start); took != time.Minute || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Elect returned %v after %v", err, took)
		}
	})
}
