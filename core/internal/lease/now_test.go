package lease_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core/internal/lease"
)

// A lease that has reached its MaxHold is not renewed, and must not hide those that are.
func TestRenewNowRenewsEveryLeaseThatCanLastLonger(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, time.Millisecond)
		final := &clusterHolder{holder: newHolder(), cluster: c}
		c.sched.AddWith(lease.Terms{Duration: leaseDuration, MaxHold: leaseDuration / 10}, final, time.Now(), leaseDuration)
		c.add("a", leaseDuration)
		synctest.Wait()
		c.sched.RenewNow()
		synctest.Wait()
		if n := c.callCount(); n != 1 {
			t.Errorf("%d renewals, want 1", n)
		}
	})
}
