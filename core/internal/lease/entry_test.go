package lease_test

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core/internal/lease"
)

func TestRenewalIsDueAfterAThirdOfTheLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s server
		sched := newScheduler(t, &s, nil)
		sched.Add(newHolder(), time.Now(), leaseDuration)
		synctest.Sleep(3*leaseDuration - time.Second)
		var want []time.Duration
		for n := range 8 {
			want = append(want, time.Duration(n+1)*(leaseDuration/3))
		}
		if !slices.Equal(s.renewed, want) {
			t.Errorf("renewals were sent after %v, want %v", s.renewed, want)
		}
	})
}

// Once a renewal has moved the deadline to MaxHold, no further renewal is sent, and the lease
// ends there.
func TestNoRenewalBeyondMaxHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s server
		sched := newScheduler(t, &s, func(c *lease.Config) { c.MaxHold = leaseDuration })
		h := newHolder()
		sched.Add(h, time.Now(), leaseDuration)
		cause := h.awaitLoss(t, leaseDuration)
		if !slices.Equal(s.renewed, []time.Duration{leaseDuration / 3}) {
			t.Errorf("renewals were sent after %v, want one", s.renewed)
		}
		if !strings.Contains(cause.Error(), leaseDuration.String()) {
			t.Errorf("the cause is %q, want MaxHold in it", cause)
		}
	})
}

// The cause of a loss wraps the last error of a renewal, or none if no renewal has returned.
func TestCauseOfALossHasTheLastError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s server
		sched := newScheduler(t, &s, func(c *lease.Config) {
			c.Renew = func(_ context.Context, holders []lease.Holder) []error {
				time.Sleep(10 * leaseDuration)
				return make([]error, len(holders))
			}
		})
		h := newHolder()
		sched.Add(h, time.Now(), leaseDuration)
		if cause := h.awaitLoss(t, trustedLease); errors.Unwrap(cause) != nil || !strings.Contains(cause.Error(), "before it was renewed") {
			t.Errorf("the cause is %q, although no renewal has returned", cause)
		}
	})
	synctest.Test(t, func(t *testing.T) {
		s := server{reply: func(int) error { return errDown }}
		sched := newScheduler(t, &s, nil)
		h := newHolder()
		sched.Add(h, time.Now(), leaseDuration)
		if cause := h.awaitLoss(t, trustedLease); !errors.Is(cause, errDown) {
			t.Errorf("the cause is %q, want that of the last failure", cause)
		}
	})
}

// After a clock jump every lease is checked, even one that is not the next to be renewed.
func TestClockJumpEndsALeaseThatIsNotDue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var ahead atomic.Int64
		var s server
		h, next := newHolder(), newHolder()
		sched := newScheduler(t, &s, func(c *lease.Config) {
			c.Clock.Wall = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
			c.Renew = func(_ context.Context, holders []lease.Holder) []error {
				if slices.Contains(holders, lease.Holder(h)) {
					time.Sleep(2 * leaseDuration)
					return nil
				}
				time.Sleep(leaseDuration / 100) // The reply causes another check, a little later.
				return make([]error, len(holders))
			}
		})
		sched.Add(h, time.Now(), leaseDuration)
		time.Sleep(leaseDuration * 3 / 10) // So that other leases are due between two attempts for h.
		sched.Add(next, time.Now(), leaseDuration)
		time.Sleep(leaseDuration / 50)
		sched.Add(newHolder(), time.Now(), leaseDuration)
		time.Sleep(leaseDuration*3/10 - leaseDuration/50)
		ahead.Store(int64(leaseDuration / 2))
		h.awaitLoss(t, leaseDuration*3/10+leaseDuration/3)
		if len(next.lost) != 0 {
			t.Error("a valid lease was lost with the expired one")
		}
	})
}

// After a clock jump the expired entries have left the heap and the others have the right index,
// so that removing any entry affects no other.
func TestRemoveAfterAClockJump(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var ahead atomic.Int64
		var s server
		s.reply = func(int) error { return errDown }
		sched := newScheduler(t, &s, func(c *lease.Config) {
			c.Clock.Wall = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
		})
		var ends, stays []*lease.Entry
		var holders []*holder
		for range 4 {
			ends = append(ends, sched.Add(newHolder(), time.Now(), leaseDuration))
			time.Sleep(time.Second / 4)
		}
		time.Sleep(7 * time.Second)
		for range 6 {
			holders = append(holders, newHolder())
			stays = append(stays, sched.Add(holders[len(holders)-1], time.Now(), leaseDuration))
			time.Sleep(time.Millisecond)
		}
		ahead.Store(int64(3 * time.Second))
		synctest.Sleep(time.Second / 2)
		for _, e := range ends {
			if !sched.Passed(e) {
				t.Fatal("a lease that the clock jump should have ended is still valid")
			}
			sched.Remove(e)
		}
		s.reply, s.batches = nil, nil
		for _, e := range stays[:3] {
			sched.Remove(e)
		}
		synctest.Sleep(3 * leaseDuration)
		seen := map[lease.Holder]bool{}
		for _, batch := range s.batches {
			for _, h := range batch {
				seen[h] = true
			}
		}
		for i, h := range holders {
			if seen[h] != (i >= 3) {
				t.Errorf("lease %d was renewed: %v", i, seen[h])
			}
			if len(h.lost) != 0 {
				t.Errorf("lease %d was lost", i)
			}
		}
	})
}

// The leases that survive a clock jump are still checked in the order in which they are due.
func TestRenewalIsOnTimeAfterAClockJump(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var ahead atomic.Int64
		var s server
		sched := newScheduler(t, &s, func(c *lease.Config) {
			c.Clock.Wall = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
		})
		ends, next := newHolder(), newHolder()
		sched.Add(ends, time.Now(), leaseDuration)
		sched.Add(newHolder(), time.Now(), 3*leaseDuration)
		sched.Add(next, time.Now(), 2*leaseDuration)
		synctest.Wait()
		ahead.Store(int64(leaseDuration))
		ends.awaitLoss(t, leaseDuration/3)
		if s.renewed[0] != 2*leaseDuration/3 || !slices.Equal(s.batches[0], []lease.Holder{next}) {
			t.Errorf("the first renewal was sent after %v, want that of the lease that is due after %v", s.renewed[0], 2*leaseDuration/3)
		}
	})
}

// A lease that is due before all others wakes the scheduler, which was sleeping until their
// time.
func TestEarlierLeaseWakesTheScheduler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s server
		sched := newScheduler(t, &s, nil)
		sched.Add(newHolder(), time.Now(), leaseDuration)
		time.Sleep(time.Second)
		short := newHolder()
		sched.Add(short, time.Now(), leaseDuration/5)
		synctest.Sleep(confirmDelay)
		if !slices.Equal(s.renewed, []time.Duration{time.Second + confirmDelay}) || !slices.Equal(s.batches[0], []lease.Holder{short}) {
			t.Errorf("renewals were sent after %v, want one, only for the short lease", s.renewed)
		}
	})
}

func TestOneGoroutineForManyLeases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s server
		sched := newScheduler(t, &s, nil)
		before := runtime.NumGoroutine()
		for range 100 {
			sched.Add(newHolder(), time.Now(), leaseDuration)
		}
		synctest.Wait()
		if n := runtime.NumGoroutine() - before; n > 10 { // Others of this process come and go.
			t.Errorf("100 leases have %d goroutines", n)
		}
	})
}

// A clock jump ends a lease at the next check, whichever lease that check is for: the expired
// lease may be due later than valid ones.
func TestClockJumpIsDetectedAtTheNextCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var ahead atomic.Int64
		var s server
		ends, stays := newHolder(), newHolder()
		sched := newScheduler(t, &s, func(c *lease.Config) {
			c.Clock.Wall = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
			c.Renew = func(_ context.Context, holders []lease.Holder) []error {
				if holders[0] == lease.Holder(ends) {
					time.Sleep(10 * leaseDuration)
				}
				return []error{errDown}
			}
		})
		sched.Add(ends, time.Now(), leaseDuration)
		time.Sleep(3 * time.Second)
		sched.Add(stays, time.Now(), leaseDuration) // It is tried again 200 ms after each failure.
		const due = 3*time.Second + leaseDuration/3
		time.Sleep(due - 3*time.Second + 300*time.Millisecond)
		ahead.Store(int64(4 * time.Second))
		ends.awaitLoss(t, due+400*time.Millisecond)
	})
}

// A clock jump ends a lease that is behind another one in the order of checks.
func TestClockJumpEndsALeaseBehindAValidOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var ahead atomic.Int64
		sched := newScheduler(t, new(server), func(c *lease.Config) {
			c.Clock.Wall = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
			c.Renew = func(_ context.Context, holders []lease.Holder) []error {
				time.Sleep(time.Millisecond) // The reply causes another check, which would be too late.
				return make([]error, len(holders))
			}
		})
		ends := newHolder()
		sched.AddWith(lease.Terms{Duration: leaseDuration, MaxHold: leaseDuration}, ends, time.Now(), leaseDuration)
		for _, due := range []time.Duration{6 * time.Second, 8 * time.Second} {
			sched.AddWith(lease.Terms{Duration: 3 * due}, newHolder(), time.Now(), 3*due)
		}
		time.Sleep(5 * time.Second)
		ahead.Store(int64(5 * time.Second))
		ends.awaitLoss(t, 6*time.Second)
	})
}
