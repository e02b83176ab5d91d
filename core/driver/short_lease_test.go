package driver_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/memory"
)

// The engine sends a renewal a little early if that lets it share a batch. With the shortest lease, the next attempt
// is always near, which must not make the engine send renewals in a busy loop, whether they succeed or fail.
func TestShortLeaseIsNotRenewedInALoop(t *testing.T) {
	const (
		leases   = 30   // how long the test holds the lock, in leases of 100 ms (driver.MinLease)
		busyLoop = 1000 // renewals after which the test gives up, because such a loop would stop virtual time
	)
	for name, c := range map[string]struct {
		serverDown  bool
		least, most int64 // renewals; generous, since only a busy loop is of interest
	}{
		// Three renewals are due in each lease.
		"renewals succeed": {serverDown: false, least: 2 * leases, most: 4 * leases},
		// Attempts are 10 ms apart, from a third of the first lease until its end: about seven.
		"renewals fail": {serverDown: true, least: 2, most: 15},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var renewals atomic.Int64
				p, err := memory.New(&memory.Options{
					Lease: driver.MinLease,
					Fault: func(_ context.Context, m memory.Message) error {
						if m.Op != memory.OpRenew || m.Reply {
							return nil
						}
						if renewals.Add(1) > busyLoop {
							panic("renewals without end")
						}
						if c.serverDown {
							return errors.New("connection refused")
						}
						return nil
					},
				})
				if err != nil {
					t.Fatal(err)
				}
				defer p.Close()
				h, err := p.NewLock("a").Acquire(t.Context())
				if err != nil {
					t.Fatal(err)
				}

				time.Sleep(leases * driver.MinLease)
				if lost := h.Err() != nil; lost != c.serverDown {
					t.Errorf("Err is %v; want a loss: %v", h.Err(), c.serverDown)
				}
				if n := renewals.Load(); n < c.least || n > c.most {
					t.Errorf("%d renewals were sent, want %d to %d", n, c.least, c.most)
				}
			})
		})
	}
}
