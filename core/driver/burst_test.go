package driver

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
)

// Many callers of one process wait for a lock with nearly the same deadline. Only the first asks the server, and
// the others get their turn too late for a reply. All must still report what the first has found: either a holder
// (ErrNotAcquired) or an outage (ErrUnavailable).
func TestBurstOfTimeouts(t *testing.T) {
	const (
		waiters   = 20
		timeout   = time.Second // of each waiter
		roundTrip = 5 * time.Millisecond
	)
	for name, test := range map[string]struct {
		server func(ctx context.Context) error // runs before each request; if it returns nil, the request finds the holder
		want   error
	}{
		"working server": {
			server: func(ctx context.Context) error { return Sleep(ctx, roundTrip) },
			want:   core.ErrNotAcquired,
		},
		"working server, whose driver reports an aborted request as an outage": {
			server: func(ctx context.Context) error {
				if Sleep(ctx, roundTrip) != nil {
					return MayPass(errUnreachable) // MayPass marks an error as transient.
				}
				return nil
			},
			want: core.ErrNotAcquired,
		},
		"refusing server": {
			server: func(ctx context.Context) error {
				_ = Sleep(ctx, roundTrip)
				return MayPass(errUnreachable)
			},
			want: core.ErrUnavailable,
		},
		"silent server": {server: neverReply, want: core.ErrUnavailable},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := &fakeBackend{}
				otherProcess := acquire(t, f.lock(f.engine(t, nil), "held"))
				defer otherProcess.Release(t.Context())
				f.onClaim = test.server
				e := f.engine(t, nil)
				acquireBoth := func(ctx context.Context) (core.Handle, error) {
					return core.AcquireAll(ctx, f.lock(e, "free"), f.lock(e, "held"))
				}

				wantBurstToFail := func(what string, wait func(context.Context) (core.Handle, error), gap time.Duration) {
					for i, err := range burstErrors(t, wait, waiters, gap, timeout) {
						blamesBoth := errors.Is(err, core.ErrNotAcquired) && errors.Is(err, core.ErrUnavailable)
						if !errors.Is(err, test.want) || blamesBoth {
							t.Errorf("%s, %v apart, waiter %d: %v; want only %v", what, gap, i, err, test.want)
						}
					}
				}

				// The deadlines are equal, much closer than a round trip, or a little further apart.
				for _, gap := range []time.Duration{0, roundTrip / 10, roundTrip * 3 / 2} {
					wantBurstToFail("Acquire", f.lock(e, "held").Acquire, gap)
					wantBurstToFail("AcquireAll", acquireBoth, gap)
				}
			})
		})
	}
}

// burstErrors starts that many concurrent calls of wait, gap apart and each with the timeout, and returns their errors.
func burstErrors(t *testing.T, wait func(context.Context) (core.Handle, error), waiters int, gap, timeout time.Duration) []error {
	errs := make([]error, waiters)
	var all sync.WaitGroup
	for i := range waiters {
		all.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			_, errs[i] = wait(ctx)
		})
		time.Sleep(gap)
	}
	all.Wait()
	return errs
}
