package lease_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core/internal/lease"
)

const leaseDuration = 10 * time.Second

// trustedLease is how much of leaseDuration the client relies on.
const trustedLease = leaseDuration - leaseDuration/100 - 2*time.Millisecond

var errDown = errors.New("connection refused")

// A holder records the loss of its lease.
type holder struct {
	start time.Time
	lost  chan error // has room for two
	after time.Duration
}

func newHolder() *holder { return &holder{start: time.Now(), lost: make(chan error, 2)} }

func (h *holder) Lost(cause error) {
	h.after = time.Since(h.start)
	h.lost <- cause
}

func (h *holder) Renewed(time.Duration, error) {}

func (h *holder) Server() any { return nil }

// awaitLoss waits for the loss, checks its time and that it comes once, and returns its cause.
func (h *holder) awaitLoss(t *testing.T, after time.Duration) error {
	t.Helper()
	cause := <-h.lost
	if h.after != after {
		t.Errorf("lost after %v, want %v", h.after, after)
	}
	synctest.Sleep(10 * leaseDuration)
	if len(h.lost) != 0 {
		t.Error("Lost was called twice")
	}
	return cause
}

// A server replies to renewals, and records their times and holders.
type server struct {
	start   time.Time
	reply   func(attempt int) error
	renewed []time.Duration
	batches [][]lease.Holder
}

func (s *server) renew(_ context.Context, holders []lease.Holder) []error {
	s.renewed = append(s.renewed, time.Since(s.start))
	s.batches = append(s.batches, slices.Clone(holders))
	errs := make([]error, len(holders))
	if s.reply != nil {
		for i := range errs {
			errs[i] = s.reply(len(s.renewed))
		}
	}
	return errs
}

func newScheduler(t *testing.T, s *server, change func(*lease.Config)) *lease.Scheduler {
	t.Helper()
	s.start = time.Now()
	cfg := lease.Config{Duration: leaseDuration, Clock: lease.System(), Renew: s.renew}
	if change != nil {
		change(&cfg)
	}
	sched := lease.NewScheduler(cfg)
	t.Cleanup(sched.Close)
	return sched
}

// A goroutine that looked at once could find a short hold ended, and the next hold would start
// another goroutine.
func TestSchedulerSleepsUntilItsFirstLeaseIsDue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var reads atomic.Int64
		sched := newScheduler(t, new(server), func(c *lease.Config) {
			c.Clock.Now = func() time.Time {
				reads.Add(1)
				return time.Now()
			}
		})
		sched.Add(newHolder(), time.Now(), leaseDuration)
		synctest.Wait()
		if n := reads.Load(); n != 1 {
			t.Errorf("the clock was read %d times, want once, by Add", n)
		}
	})
}

// confirmDelay is how long the first renewal of a short grant waits.
const confirmDelay = 4 * time.Millisecond

func TestShortGrantIsRenewedSoonUnlessItEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s server
		sched := newScheduler(t, &s, nil)
		e := sched.Add(newHolder(), time.Now(), leaseDuration/5) // A grant that must be confirmed.
		brief := sched.Add(newHolder(), time.Now(), leaseDuration/5)
		time.Sleep(confirmDelay / 2)
		sched.Remove(brief)
		synctest.Sleep(confirmDelay / 2)
		if !slices.Equal(s.renewed, []time.Duration{confirmDelay}) || len(s.batches[0]) != 1 {
			t.Fatalf("renewals of %v were sent after %v, want one after %v", s.batches, s.renewed, confirmDelay)
		}
		if until := sched.Until(e).Sub(s.start); until != confirmDelay+trustedLease {
			t.Errorf("after the renewal the deadline is %v away, want %v", until, confirmDelay+trustedLease)
		}
	})
}

func TestMaxHoldWithinTheFirstLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s server
		sched := newScheduler(t, &s, func(c *lease.Config) { c.MaxHold = leaseDuration / 10 })
		h := newHolder()
		sched.Add(h, time.Now(), leaseDuration)
		if cause := h.awaitLoss(t, leaseDuration/10); !strings.Contains(cause.Error(), (leaseDuration / 10).String()) {
			t.Errorf("the cause is %q, want MaxHold in it", cause)
		}
		if len(s.renewed) != 0 {
			t.Errorf("%d renewals were sent although none could help", len(s.renewed))
		}
	})
}

func TestAMaxHoldCountsOnTheWallClockToo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var ahead atomic.Int64
		var s server
		sched := newScheduler(t, &s, func(c *lease.Config) {
			c.MaxHold = time.Hour
			c.Clock.Wall = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
		})
		h := newHolder()
		e := sched.Add(h, time.Now(), leaseDuration)
		time.Sleep(59*time.Minute + 55*time.Second) // The deadline is now that of MaxHold.
		if sched.Passed(e) {
			t.Fatal("the lease was lost before its deadline")
		}
		ahead.Store(int64(5 * time.Second))
		if !sched.Passed(e) {
			t.Error("an hour has passed on the wall clock, but the lease is still valid")
		}
	})
}

func TestClockJumpEndsOnlyExpiredLeases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var ahead atomic.Int64
		var s server
		s.reply = func(int) error {
			if time.Since(s.start) < 8*time.Second {
				return errDown
			}
			return nil
		}
		sched := newScheduler(t, &s, func(c *lease.Config) {
			c.Clock.Wall = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
		})
		var early, late []*holder
		var entries []*lease.Entry
		for range 5 {
			early = append(early, newHolder())
			sched.Add(early[len(early)-1], time.Now(), leaseDuration)
		}
		time.Sleep(8*time.Second - 1)
		for range 5 {
			late = append(late, newHolder())
			entries = append(entries, sched.Add(late[len(late)-1], time.Now(), leaseDuration))
		}
		ahead.Store(int64(2 * time.Second)) // It is 10 s now, past the deadline of the first five.
		synctest.Sleep(time.Second)         // The scheduler has checked the leases.
		for _, h := range early {
			if len(h.lost) != 1 {
				t.Fatal("a lease that has ended by the wall clock was not lost")
			}
		}
		for i, h := range late {
			if len(h.lost) != 0 || sched.Passed(entries[i]) {
				t.Fatal("a valid lease was lost with the expired ones")
			}
		}
		time.Sleep(10 * leaseDuration)
		for i, h := range late {
			if len(h.lost) != 0 || sched.Passed(entries[i]) {
				t.Fatal("a lease was not renewed after the jump")
			}
		}
		if last := s.batches[len(s.batches)-1]; len(last) != 5 {
			t.Errorf("the last renewal was for %d leases, want the 5 that are left", len(last))
		}
	})
}

func TestInheritMovesTheLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s server
		sched := newScheduler(t, &s, nil)
		h, successor := newHolder(), newHolder()
		e := sched.Add(h, time.Now(), leaseDuration)
		time.Sleep(time.Second)
		inherited := sched.Inherit(successor, e)
		if until := sched.Until(inherited).Sub(s.start); until != trustedLease {
			t.Errorf("the successor's deadline is %v after the grant, want that of the grant: %v", until, trustedLease)
		}
		synctest.Sleep(10 * leaseDuration)
		if len(s.batches) == 0 {
			t.Error("the successor's lease was not renewed")
		}
		for i, batch := range s.batches {
			if !slices.Equal(batch, []lease.Holder{successor}) {
				t.Fatalf("renewal %d was for %d holders, want only the successor", i, len(batch))
			}
		}
		if len(h.lost)+len(successor.lost) != 0 {
			t.Error("an inherited lease was lost")
		}
		sched.Remove(inherited)
		if late := newHolder(); true {
			sched.Inherit(late, inherited)
			if len(late.lost) != 1 {
				t.Error("the successor of a lease that had ended got no call of Lost")
			}
		}
	})
}

func TestASuccessForgetsEarlierFailures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := server{reply: func(attempt int) error {
			if attempt == 1 {
				return errDown
			}
			return nil
		}}
		sched := newScheduler(t, &s, nil)
		e := sched.Add(newHolder(), time.Now(), leaseDuration)
		time.Sleep(leaseDuration)
		if err := sched.Cause(e); errors.Is(err, errDown) {
			t.Errorf("the cause would be %q, although a later renewal succeeded", err)
		}
	})
}

func TestCloseStopsRenewals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s server
		sched := newScheduler(t, &s, nil)
		sched.Add(newHolder(), time.Now(), leaseDuration)
		synctest.Wait() // It sleeps until the lease is due.
		sched.Close()
		if took := time.Since(s.start); took != 0 {
			t.Errorf("Close took %v", took)
		}
		time.Sleep(10 * leaseDuration)
		if len(s.renewed) != 0 {
			t.Errorf("%d renewals were sent after Close", len(s.renewed))
		}
		late := newHolder()
		sched.Add(late, time.Now(), leaseDuration)
		if len(late.lost) != 1 {
			t.Error("a lease that was added after Close was not lost at once")
		}
	})
}

// A wall clock that was once set back must not hide a later suspend of the machine.
func TestSuspendIsNoticedAfterTheClockWasSetBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var ahead atomic.Int64
		sched := newScheduler(t, new(server), func(c *lease.Config) {
			c.Clock.Wall = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
		})
		// These two survive the suspend. The first is due after 20 and 40 s, and the second after 41 s.
		for _, duration := range []time.Duration{60 * time.Second, 123 * time.Second} {
			sched.AddWith(lease.Terms{Duration: duration}, newHolder(), time.Now(), duration)
		}
		ahead.Store(int64(-time.Hour))
		time.Sleep(39 * time.Second)

		h := newHolder()
		sched.Add(h, time.Now(), leaseDuration)
		ahead.Add(int64(leaseDuration))
		<-h.lost
		if h.after != time.Second {
			t.Errorf("lost after %v, want at the scheduler's next check, after 1s", h.after)
		}
	})
}

// A wake-up for each short hold would cost more than the rest of its acquire.
func TestALeaseThatIsDueLaterDoesNotWakeTheScheduler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var reads atomic.Int64
		sched := newScheduler(t, new(server), func(c *lease.Config) {
			c.Clock.Now = func() time.Time {
				reads.Add(1)
				return time.Now()
			}
		})
		const holds = 10
		for range holds {
			e := sched.Add(newHolder(), time.Now(), leaseDuration)
			time.Sleep(time.Millisecond)
			sched.Remove(e)
		}
		if n := reads.Load(); n > holds {
			t.Errorf("the clock was read %d times, want at most once for each of %d holds", n, holds)
		}
	})
}

// Whatever a renewal has left in flight is cancelled when the call returns.
func TestTheContextOfARenewalEndsWithTheCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		contexts := make(chan context.Context, 1)
		sched := newScheduler(t, new(server), func(c *lease.Config) {
			c.Renew = func(ctx context.Context, holders []lease.Holder) []error {
				contexts <- ctx
				return make([]error, len(holders))
			}
		})
		sched.Add(newHolder(), time.Now(), leaseDuration)
		ctx := <-contexts
		synctest.Wait()
		if ctx.Err() == nil {
			t.Error("the context has not ended")
		}
	})
}
