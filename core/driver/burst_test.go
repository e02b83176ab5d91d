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
	const roundTrip = 5 * time.Millisecond
	for name, test := range map[string]struct {
		server func(ctx context.Context) error // runs before each request; nil lets the request find the holder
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

				// The deadlines are equal, much closer than a round trip, or a little further apart.
				for _, gap := range []time.Duration{0, roundTrip / 10, roundTrip * 3 / 2} {
					wantBurstToFail(t, "Acquire", f.lock(e, "held").Acquire, gap, test.want)
					wantBurstToFail(t, "AcquireAll", acquireBoth, gap, test.want)
				}
			})
		})
	}
}

// wantBurstToFail starts many calls of wait with the same timeout, gap apart. Each must fail with want, and blame
// either a holder or the backend, but not both.
func wantBurstToFail(t *testing.T, what string, wait func(context.Context) (core.Handle, error), gap time.Duration, want error) {
	t.Helper()
	const waiters = 20
	var all sync.WaitGroup
	for i := range waiters {
		all.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			_, err := wait(ctx)
			blamesBoth := errors.Is(err, core.ErrNotAcquired) && errors.Is(err, core.ErrUnavailable)
			if !errors.Is(err, want) || blamesBoth {
				t.Errorf("%s, %v apart, waiter %d: %v; want only %v", what, gap, i, err, want)
			}
		})
		time.Sleep(gap)
	}
	all.Wait()
}
