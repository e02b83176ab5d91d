package lease_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core/internal/lease"
)

// newHangingScheduler returns a scheduler whose calls of RenewEach run begin, and then hang.
func newHangingScheduler(t *testing.T, begin func(report func(...lease.Result))) *lease.Scheduler {
	t.Helper()
	return newScheduler(t, new(server), func(c *lease.Config) {
		c.RenewEach = func(ctx context.Context, _ []lease.Holder, report func(...lease.Result)) {
			begin(report)
			<-ctx.Done()
		}
	})
}

func TestHolderIsWarnedOnceAfterAnotherHasLeftItsBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newLateServer(t, func(int64) time.Duration { return never })
		leaves := s.Add(newHolder(), time.Now(), leaseDuration)
		ends := &hookHolder{newHolder(), func() { s.Remove(leaves) }}
		s.AddWith(lease.Terms{Duration: leaseDuration, MaxHold: leaseDuration / 3}, ends, time.Now(), leaseDuration)
		time.Sleep(time.Millisecond)
		stays := newRecordingHolder()
		s.Add(stays, time.Now(), leaseDuration)
		synctest.Sleep(leaseDuration/3 + leaseDuration/4)
		if n := len(stays.results); n != 1 {
			t.Errorf("the holder got %d warnings of one overdue call", n)
		}
	})
}

func TestContextOfARenewalEndsWithItsCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		contexts := make(chan context.Context, 1)
		sched := newScheduler(t, new(server), func(c *lease.Config) {
			c.RenewEach = func(ctx context.Context, _ []lease.Holder, report func(...lease.Result)) {
				report(lease.Result{})
				contexts <- ctx
			}
		})
		sched.Add(newHolder(), time.Now(), leaseDuration)
		ctx := <-contexts
		synctest.Wait()
		if ctx.Err() == nil {
			t.Error("the context outlasts the call")
		}
	})
}

func TestErrorOfTheBackendOutweighsAnOverdueReply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		sched := newHangingScheduler(t, func(report func(...lease.Result)) {
			if time.Since(start) == leaseDuration/3 {
				report(lease.Result{Err: errDown})
			}
		})
		h := newHolder()
		sched.Add(h, start, leaseDuration)
		if cause := h.awaitLoss(t, trustedLease); !errors.Is(cause, errDown) {
			t.Errorf("the cause is %q, want the error of the first attempt", cause)
		}
	})
}

// A call that has made room when it became overdue makes no more room when it ends.
func TestSilentServerGetsFourCallsInAQuarterOfALease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		calls := make(chan time.Time, 1000)
		sched := newHangingScheduler(t, func(func(...lease.Result)) { calls <- time.Now() })
		for range 150 {
			sched.Add(newHolder(), time.Now(), leaseDuration)
			time.Sleep(leaseDuration / 50)
		}
		sched.Close()
		close(calls)
		var earlier []time.Time
		for at := range calls {
			if n := len(earlier); n >= 4 && at.Sub(earlier[n-4]) < leaseDuration/4 {
				t.Fatalf("five calls began within %v", at.Sub(earlier[n-4]))
			}
			earlier = append(earlier, at)
		}
	})
}

func TestWaitingLeaseIsSentOnceACallIsOverdue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newLateServer(t, func(int64) time.Duration { return never })
		s.Add(newHolder(), time.Now(), leaseDuration)
		time.Sleep(time.Second) // A call that cannot extend the lease would be cancelled.
		for range 5 {
			s.RenewNow()
			synctest.Wait()
		}
		s.Add(newHolder(), time.Now(), leaseDuration) // The waiting lease must not stay behind one that is due later.
		before := s.calls.Load()
		synctest.Sleep(leaseDuration / 4)
		if after := s.calls.Load(); before != 4 || after != 5 {
			t.Errorf("%d calls at first and %d once they were overdue, want 4 and 5", before, after)
		}
	})
}

func TestFailureIsRetriedWhileItsCallGoesOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const rtt = time.Millisecond
		sched := newHangingScheduler(t, func(report func(...lease.Result)) {
			time.Sleep(rtt)
			report(lease.Result{Err: errDown})
		})
		h := newRecordingHolder()
		sched.Add(h, time.Now(), leaseDuration)
		<-h.results
		failed := time.Now()
		<-h.results
		if delay := time.Since(failed) - rtt; delay != leaseDuration/50 {
			t.Errorf("the retry was sent after %v, want %v", delay, leaseDuration/50)
		}
	})
}
