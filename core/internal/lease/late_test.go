package lease_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/internal/lease"
)

const never = 100 * leaseDuration

// A lateServer replies to each call of RenewEach after a delay.
type lateServer struct {
	*lease.Scheduler
	calls, inFlight atomic.Int64
}

func newLateServer(t *testing.T, delayOf func(call int64) time.Duration) *lateServer {
	t.Helper()
	s := new(lateServer)
	s.Scheduler = newScheduler(t, new(server), func(c *lease.Config) {
		c.RenewEach = func(ctx context.Context, holders []lease.Holder, report func(...lease.Result)) {
			s.inFlight.Add(1)
			defer s.inFlight.Add(-1)
			select {
			case <-time.After(delayOf(s.calls.Add(1))):
			case <-ctx.Done():
			}
			results := make([]lease.Result, len(holders))
			for i := range results {
				results[i] = lease.Result{Index: i, Err: ctx.Err()}
			}
			report(results...)
		}
	})
	return s
}

// A server that stays slow keeps the lease, and soon gets no more renewals than a quick one. Only if a
// reply takes longer than the interval of renewals does it get up to twice as many.
func TestLastingSlownessLosesNoLease(t *testing.T) {
	for delay, most := range map[time.Duration]int64{leaseDuration / 7: 31, leaseDuration * 3 / 10: 31, leaseDuration * 6 / 10: 35} {
		synctest.Test(t, func(t *testing.T) {
			s := newLateServer(t, func(int64) time.Duration { return delay })
			h := newHolder()
			s.Add(h, time.Now(), leaseDuration)
			time.Sleep(2 * leaseDuration)
			before := s.calls.Load()
			time.Sleep(10 * leaseDuration)
			if calls := s.calls.Load() - before; len(h.lost) > 0 || calls > most {
				t.Errorf("with replies after %v: %d losses and %d calls, want none and at most %d", delay, len(h.lost), calls, most)
			}
		})
	}
}

func TestLateReplyCountsFromItsOwnRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newLateServer(t, func(call int64) time.Duration {
			if call == 1 {
				return leaseDuration * 65 / 100
			}
			return never
		})
		h := newRecordingHolder()
		s.Add(h, time.Now(), leaseDuration)
		warning := <-h.results
		if !errors.Is(warning, core.ErrUnavailable) || time.Since(h.start) != leaseDuration/3+leaseDuration/4 {
			t.Errorf("after %v the holder got %v, want a warning when the reply is overdue", time.Since(h.start), warning)
		}
		cause := h.awaitLoss(t, leaseDuration/3+trustedLease)
		if !errors.Is(cause, context.DeadlineExceeded) || !strings.Contains(cause.Error(), "no reply within 2.5s") {
			t.Errorf("the cause is %q, want the missing reply", cause)
		}
	})
}

func TestCallEndsOnceItsReplyIsOfNoUse(t *testing.T) {
	for _, removed := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s := newLateServer(t, func(call int64) time.Duration {
				if call == 1 {
					return never
				}
				return time.Millisecond
			})
			h := newRecordingHolder()
			e := s.Add(h, time.Now(), leaseDuration)
			time.Sleep(leaseDuration/3 + 1)
			if removed {
				s.Remove(e)
			}
			time.Sleep(leaseDuration / 4)
			if n := s.inFlight.Load(); n != 0 {
				t.Errorf("%d calls are in flight", n)
			}
			for len(h.results) > 0 {
				if err := <-h.results; err != nil {
					t.Errorf("the holder got %v", err)
				}
			}
		})
	}
}

// Calls that wait for dead connections do not keep a lease from a server that is back.
func TestOverdueCallsMakeRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newLateServer(t, func(call int64) time.Duration {
			if call <= 5 {
				return never
			}
			return time.Millisecond
		})
		h := newHolder()
		s.Add(h, time.Now(), leaseDuration)
		time.Sleep(2 * leaseDuration)
		if len(h.lost) > 0 {
			t.Error(<-h.lost)
		}
	})
}

// A result counts at once, and from the time that it names, although its call still waits for another lease.
func TestResultDoesNotWaitForItsCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		served := newRecordingHolder()
		sched := newScheduler(t, new(server), func(c *lease.Config) {
			c.RenewEach = func(ctx context.Context, holders []lease.Holder, report func(...lease.Result)) {
				for i, h := range holders {
					if h == served {
						report(lease.Result{Index: i, From: time.Now().Add(-time.Second)})
						report(lease.Result{Index: i, Err: errDown})
					}
				}
				<-ctx.Done()
			}
		})
		sched.Add(newHolder(), time.Now(), leaseDuration)
		e := sched.Add(served, time.Now(), leaseDuration)
		err := <-served.results
		synctest.Wait()
		if lasts := sched.Until(e).Sub(served.start); err != nil || len(served.results) > 0 || lasts != leaseDuration/3-time.Second+trustedLease {
			t.Errorf("got %v and %d further results, and the lease lasts for %v", err, len(served.results), lasts)
		}
	})
}

func TestCauseNamesAPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var paused atomic.Int64
		sched := newScheduler(t, new(server), func(c *lease.Config) {
			c.Clock.Now = func() time.Time { return time.Now().Add(time.Duration(paused.Load())) }
		})
		h := newHolder()
		sched.Add(h, time.Now(), leaseDuration)
		paused.Store(int64(leaseDuration))
		if cause := <-h.lost; !strings.HasSuffix(cause.Error(), "this process was paused or short of CPU, and ran 10s late") {
			t.Errorf("after a pause the cause is %q", cause)
		}
		sched.Add(h, time.Now(), leaseDuration)
		if cause := <-h.lost; strings.Contains(cause.Error(), "this process") {
			t.Errorf("for a grant that came too late the cause is %q", cause)
		}
	})
}

// occupyGroup starts four calls, a millisecond apart. Their leases are due at once, as on a backend whose holds share a lease.
func (s *lateServer) occupyGroup() {
	for range 4 {
		s.Add(newHolder(), time.Now().Add(-leaseDuration/3), leaseDuration)
		synctest.Sleep(time.Millisecond)
	}
}

// The lease would expire if it waited for a quarter of its duration, until one of the four calls is overdue.
func TestAnOldLeaseSurvivesSlowCallsOfItsGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newLateServer(t, func(int64) time.Duration { return leaseDuration * 2 / 5 })
		s.occupyGroup()
		h := newHolder()
		s.Add(h, time.Now().Add(-leaseDuration*2/5), leaseDuration)
		time.Sleep(4 * leaseDuration)
		if len(h.lost) > 0 {
			t.Error(<-h.lost)
		}
	})
}

// When half of one waiting lease is left, all waiting leases share a fifth call. Repeated attempts get no such call.
func TestWaitingLeasesShareOneFurtherCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newLateServer(t, func(int64) time.Duration { return never })
		requireCalls := func(want int64, when string) {
			t.Helper()
			if calls := s.calls.Load(); calls != want {
				t.Fatalf("%s there were %d calls, want %d", when, calls, want)
			}
		}
		began := time.Now()
		s.occupyGroup()
		s.Add(newHolder(), time.Now().Add(-leaseDuration/3), leaseDuration)
		oldest := s.Add(newHolder(), time.Now().Add(-leaseDuration*2/5), leaseDuration)
		synctest.Sleep(time.Until(s.Until(oldest)) - leaseDuration/2 - 1)
		requireCalls(4, "just before half of the oldest lease was left")
		synctest.Sleep(1)
		requireCalls(5, "when half of the oldest lease was left")
		synctest.Sleep(time.Until(began.Add(leaseDuration/4)) - 1)
		requireCalls(5, "just before the first call was overdue")
	})
}

// Each of these leases is too old to wait when it is added.
func TestFurtherCallsKeepADistance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const distance, steps = leaseDuration / 50, 20
		s := newLateServer(t, func(int64) time.Duration { return never })
		s.occupyGroup()
		time.Sleep(distance)
		for i := range 5 * steps {
			s.Add(newHolder(), time.Now().Add(-leaseDuration/2), leaseDuration)
			synctest.Wait()
			if calls, want := s.calls.Load(), int64(5+i/steps); calls != want {
				t.Fatalf("lease %d: %d calls, want %d", i, calls, want)
			}
			time.Sleep(distance / steps)
		}
	})
}

func TestALeaseExpiresOnTimeWhileItWaitsForAFurtherCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const left = leaseDuration / 100
		s := newLateServer(t, func(int64) time.Duration { return never })
		s.occupyGroup()
		h := newHolder()
		s.Add(h, time.Now().Add(left-trustedLease), leaseDuration)
		_ = h.awaitLoss(t, left)
	})
}
