package lease_test

import (
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core/internal/lease"
)

// A hookHolder calls a function in Lost, which runs after the scheduler has picked the leases to
// renew and before it sends their renewal.
type hookHolder struct {
	*holder
	then func()
}

func (h *hookHolder) Lost(cause error) {
	h.holder.Lost(cause)
	h.then()
}

// betweenPickAndSend makes one lease due when another lease expires, and calls then after the
// due lease was picked for renewal and before the renewal is sent. It returns the holder of the
// due lease, and the server, which renews all but the lease that expires.
func betweenPickAndSend(t *testing.T, then func(*lease.Scheduler, *lease.Entry), change func(*lease.Config)) (*holder, *server) {
	t.Helper()
	var s server
	s.reply = func(int) error { return errDown }
	sched := newScheduler(t, &s, change)
	h := newHolder()
	var e atomic.Pointer[lease.Entry]
	ends := &hookHolder{newHolder(), func() {
		s.reply = nil
		s.renewed = nil
		then(sched, e.Load())
	}}
	sched.Add(ends, time.Now(), leaseDuration)
	time.Sleep(trustedLease - leaseDuration/3)
	e.Store(sched.Add(h, time.Now(), leaseDuration))
	synctest.Sleep(leaseDuration / 3)
	if len(ends.lost) != 1 {
		t.Fatal("the other lease has not ended")
	}
	return h, &s
}

// A process is paused after it has picked a lease to renew, and continues after the lease has
// expired. The renewal must not be sent, even if the server would accept it.
func TestLeaseThatExpiredDuringAPauseIsNotRenewed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var slept atomic.Int64
		h, s := betweenPickAndSend(t, func(*lease.Scheduler, *lease.Entry) { slept.Store(int64(leaseDuration)) }, func(c *lease.Config) {
			now := func() time.Time { return time.Now().Add(time.Duration(slept.Load())) }
			c.Clock = lease.Clock{Now: now, Wall: now}
		})
		if len(h.lost) != 1 {
			t.Error("the lease expired during the pause, but Lost was not called")
		}
		if len(s.renewed) != 0 {
			t.Error("the expired lease was renewed")
		}
		synctest.Sleep(10 * leaseDuration)
		if len(h.lost) > 1 {
			t.Error("Lost was called twice")
		}
	})
}

// A lease that is removed after it was picked is not renewed; the next lease is.
func TestLeaseRemovedBeforeItsRenewalIsNotRenewed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		next := newHolder()
		h, s := betweenPickAndSend(t, func(sched *lease.Scheduler, e *lease.Entry) {
			sched.Remove(e)
			sched.Add(next, time.Now(), leaseDuration)
		}, nil)
		synctest.Sleep(leaseDuration)
		if len(h.lost)+len(next.lost) != 0 {
			t.Error("a lease was lost")
		}
		if len(s.batches) == 0 || !slices.Equal(s.batches[len(s.batches)-1], []lease.Holder{next}) {
			t.Fatal("the lease that came next was not renewed alone")
		}
		for _, batch := range s.batches {
			if slices.Contains(batch, lease.Holder(h)) {
				t.Error("a lease was renewed after it was removed")
			}
		}
	})
}
