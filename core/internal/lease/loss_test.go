package lease_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/internal/lease"
)

// A shiftedClock is ahead of the time by as much as a test says.
type shiftedClock struct{ ahead atomic.Int64 }

func (c *shiftedClock) now() time.Time { return time.Now().Add(time.Duration(c.ahead.Load())) }

func (c *shiftedClock) jump(by time.Duration) { c.ahead.Add(int64(by)) }

func TestRejectedLeaseIsNotCalledExpired(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sched := newScheduler(t, &server{reply: func(int) error { return core.ErrLost }}, nil)
		h := newHolder()
		sched.Add(h, time.Now(), leaseDuration)
		if cause := <-h.lost; cause.Error() != core.ErrLost.Error() {
			t.Errorf("the cause is %q, want only the server's reply", cause)
		}
	})
}

func TestPauseIsBlamedOnlyBeyondAnIntervalOfRenewals(t *testing.T) {
	for pause, blamed := range map[time.Duration]bool{leaseDuration / 3: false, leaseDuration/3 + 1: true} {
		synctest.Test(t, func(t *testing.T) {
			var mono, wall shiftedClock
			sched := newScheduler(t, new(server), func(c *lease.Config) { c.Clock = lease.Clock{Now: mono.now, Wall: wall.now} })
			h := newHolder()
			sched.Add(h, time.Now(), leaseDuration)
			mono.jump(pause)
			wall.jump(leaseDuration)
			if cause := <-h.lost; strings.Contains(cause.Error(), "paused") != blamed {
				t.Errorf("after a pause of %v the cause is %q", pause, cause)
			}
		})
	}
}

func TestRemovingTheHeirOfAnExpiredLeaseLeavesOthersAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var wall shiftedClock
		sched := newScheduler(t, new(server), func(c *lease.Config) { c.Clock.Wall = wall.now })
		expired := sched.Add(newHolder(), time.Now(), leaseDuration)
		wall.jump(leaseDuration)
		other := sched.Add(newHolder(), time.Now(), leaseDuration)
		heir := newHolder()
		sched.Remove(sched.Inherit(heir, expired))
		heir.awaitLoss(t, 0)
		if sched.Passed(other) {
			t.Error("the other lease is no longer renewed")
		}
	})
}

// The first check finds the expired lease, although a sound one is due before it.
func TestSuspendBeforeTheFirstCheckIsNoticed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var wall shiftedClock
		sched := newScheduler(t, new(server), func(c *lease.Config) { c.Clock.Wall = wall.now })
		addDueIn := func(d time.Duration) *lease.Entry {
			return sched.AddWith(lease.Terms{Duration: time.Minute}, newHolder(), time.Now().Add(d-time.Minute/3), time.Minute)
		}
		sched.Remove(addDueIn(time.Second)) // It sets the time of the first check.
		addDueIn(2 * time.Second)
		h := newHolder()
		sched.Add(h, time.Now(), leaseDuration)
		wall.jump(leaseDuration)
		h.awaitLoss(t, time.Second)
	})
}
