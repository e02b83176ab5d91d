package lease_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core/internal/lease"
)

// A lease with its own terms is renewed by them, and never in one batch with others.
func TestTermsOfOneLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		long, usual := newHolder(), newHolder()
		var renewals, mixed atomic.Int64
		sched := lease.NewScheduler(lease.Config{Duration: leaseDuration, MaxHold: 3 * leaseDuration, Clock: lease.System(), Renew: func(_ context.Context, holders []lease.Holder) []error {
			if len(holders) > 1 {
				mixed.Add(1)
			}
			if holders[0] == long {
				renewals.Add(1)
			}
			return make([]error, len(holders))
		}})
		defer sched.Close()
		sched.Add(usual, time.Now(), leaseDuration)
		sched.AddWith(lease.Terms{Duration: 6 * leaseDuration}, long, time.Now(), 6*leaseDuration)
		usual.awaitLoss(t, 3*leaseDuration) // This waits for 10 more lease durations.
		if n := renewals.Load(); n != 6 || mixed.Load() > 0 {
			t.Errorf("in %v a lease of %v was renewed %d times, %d times together with others", 13*leaseDuration, 6*leaseDuration, n, mixed.Load())
		}
		if len(long.lost) > 0 {
			t.Errorf("a lease without MaxHold was lost: %v", <-long.lost)
		}
	})
}
