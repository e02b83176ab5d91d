package lease_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// An unresponsive server does not delay the others: their leases are renewed when they are due,
// and their grants are confirmed within a round trip.
func TestUnresponsiveServerDelaysNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const rtt = 10 * time.Millisecond
		f := newCluster(t, rtt)
		f.addMany(30, "silent")
		all := f.addMany(30, "a", "b")
		for range 20 {
			time.Sleep(leaseDuration / 7)
			f.addMany(1, "silent")
			g, e := f.add("a", leaseDuration/5)
			all = append(all, g)
			synctest.Sleep(confirmDelay + rtt)
			if until := f.sched.Until(e).Sub(g.start); until < trustedLease {
				t.Fatalf("a grant lasts for %v after a round trip, and is not confirmed", until)
			}
		}
		if late := f.assertNoneLost(t, all...); late > 0 {
			t.Errorf("%d of %d leases were renewed late", late, len(all))
		}
		if f.mixed {
			t.Error("a call was for several servers")
		}
	})
}

// If the servers are unknown, a lease shares its batches with leases that get no reply. It waits
// until one of those batches times out, and is then sent.
func TestLeaseSurvivesHungBatchesOfItsGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newCluster(t, leaseDuration/5)
		var all []*clusterHolder
		for range 100 {
			f.addUnplaced("silent")
			g, _ := f.addUnplaced("a")
			all = append(all, g)
			time.Sleep(leaseDuration / 200)
		}
		time.Sleep(4 * leaseDuration)
		if f.assertNoneLost(t, all...) == 0 {
			t.Error("no lease had to wait, so the test proves nothing")
		}
		if n := f.most[nil]; n != 4 {
			t.Errorf("%d calls without a reply were in flight, want 4", n)
		}
	})
}

// On a slow network more renewals are due than batches may be in flight, so each batch takes all
// waiting leases.
func TestASlowNetworkLosesNothing(t *testing.T) {
	for _, rtt := range []time.Duration{leaseDuration / 20, leaseDuration / 10, leaseDuration/4 - 1} {
		synctest.Test(t, func(t *testing.T) {
			f := newCluster(t, rtt)
			all := f.addMany(300, nil)
			time.Sleep(4 * leaseDuration)
			f.assertNoneLost(t, all...)
		})
	}
}

// At most four calls to one server hang at a time, and the leases that wait for them end at
// their deadlines.
func TestCallsAreBoundedForEachServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newCluster(t, 0)
		f.silent = func(*clusterHolder) bool { return true }
		began := time.Now()
		all := f.addMany(50, "a", "b")
		synctest.Sleep(2 * leaseDuration)
		for _, server := range []any{"a", "b"} {
			if n := f.most[server]; n != 4 {
				t.Errorf("%d calls to a server hung at once, want 4", n)
			}
		}
		for _, g := range all {
			if len(g.lost) != 1 || g.after != trustedLease {
				t.Fatalf("a lease was lost %d times, after %v, want once, after %v", len(g.lost), g.after, trustedLease)
			}
		}
		if most := int(time.Since(began)/(leaseDuration/4)+1) * 4 * 2; f.callCount() > most {
			t.Errorf("%d calls were made, want %d at most", f.callCount(), most)
		}
	})
}

// The renewal of a grant times out when half of the grant is left, so that a server that has
// recovered can confirm the grants that came in the meantime.
func TestGrantsThatHangLeaveTimeForOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const grantDuration = leaseDuration / 5
		f := newCluster(t, 0)
		began := time.Now()
		f.silent = func(*clusterHolder) bool { return time.Since(began) < grantDuration/4 }
		var all []*clusterHolder
		for range 20 {
			g, _ := f.add(nil, grantDuration)
			all = append(all, g)
			time.Sleep(grantDuration / 20)
		}
		time.Sleep(2 * leaseDuration)
		f.assertNoneLost(t, all...)
		if n := f.most[nil]; n != 4 {
			t.Errorf("%d calls hung at once, want 4", n)
		}
	})
}

// The renewal of a grant without a reply is sent again after a quarter of the grant. Once an
// attempt has succeeded, the failure of earlier attempts causes no further retry.
func TestGrantWithoutAReplyIsSentAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const grantDuration = leaseDuration / 5
		f := newCluster(t, 0)
		f.silent = func(g *clusterHolder) bool { return len(g.sent) < 3 }
		g, _ := f.add(nil, grantDuration)
		time.Sleep(grantDuration)
		f.assertNoneLost(t, g)
		if want := []time.Duration{confirmDelay, confirmDelay + grantDuration/4, confirmDelay + grantDuration/2}; !slices.Equal(g.sent, want) {
			t.Errorf("the renewal was sent after %v, want %v", g.sent, want)
		}
	})
}

// A grant is renewed separately from leases even if their servers are unknown, because it would
// expire before the renewal of a lease times out. Once confirmed, it is an ordinary lease, and
// shares their batches.
func TestGrantsHaveTheirOwnBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newCluster(t, 0)
		silent, _ := f.addUnplaced("silent")
		time.Sleep(leaseDuration/3 - confirmDelay)
		grant, e := f.add(nil, leaseDuration/5)
		synctest.Sleep(confirmDelay) // Both are due now.
		if until := f.sched.Until(e).Sub(grant.start); until != confirmDelay+trustedLease {
			t.Errorf("the grant lasts for %v, and is not confirmed", until)
		}
		f.move(silent, nil)
		other, _ := f.add(nil, leaseDuration)
		time.Sleep(leaseDuration/3 - time.Nanosecond)
		calls := f.sent(grant) + f.sent(other)
		before := f.callCount()
		synctest.Sleep(time.Nanosecond)
		if g, o := f.sent(grant), f.sent(other); calls != 1 || g != 2 || o != 1 || f.callCount() != before+1 {
			t.Errorf("the grant was sent %d times and a lease that is due with it %d times, in %d calls", g, o, f.callCount()-before)
		}
		f.assertNoneLost(t, silent, grant, other)
	})
}

// A grant that is shorter than the batch window is sent once, and does not count as due again at
// once.
func TestTinyGrantIsSentOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newCluster(t, 5*time.Millisecond)
		g, _ := f.add(nil, 40*time.Millisecond)
		time.Sleep(time.Second)
		if n := f.sent(g); n != 1 {
			t.Errorf("the renewal was sent %d times, want once", n)
		}
		f.assertNoneLost(t, g)
	})
}

// If a lease moves to another server while it waits for the batches of the first server, it is
// sent to the new server when one of those batches has ended.
func TestMovedLeaseIsSentToItsNewServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newCluster(t, 0)
		for range 4 {
			for range smallBatch {
				f.add("silent", leaseDuration)
			}
			time.Sleep(leaseDuration / 50)
		}
		moves, e := f.add("silent", leaseDuration)
		time.Sleep(leaseDuration / 3)
		if f.sent(moves) != 0 {
			t.Fatal("the renewal was sent although four calls hang")
		}
		f.move(moves, "other")
		time.Sleep(leaseDuration/4 - leaseDuration/50*4)
		if n, until := f.sent(moves), time.Until(f.sched.Until(e)); n != 1 || until != trustedLease {
			t.Errorf("the renewal was sent %d times and ends in %v", n, until)
		}
	})
}

// A waiting lease that is removed or inherited is not sent; the entry that inherits it is.
func TestWaitingLeaseCanBeRemovedAndInherited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newCluster(t, 0)
		for range 4 {
			for range smallBatch {
				f.addUnplaced("silent")
			}
			time.Sleep(leaseDuration / 50)
		}
		removed, e := f.addUnplaced("a")
		passed, from := f.addUnplaced("a")
		synctest.Sleep(leaseDuration/3 + time.Millisecond)
		successor := &clusterHolder{holder: newHolder(), cluster: f}
		f.sched.Remove(e)
		f.sched.Inherit(successor, from)
		time.Sleep(leaseDuration / 4)
		if n := f.sent(removed) + f.sent(passed); n != 0 {
			t.Errorf("removed leases were sent %d times", n)
		}
		if n := f.sent(successor); n != 1 || len(successor.lost) != 0 {
			t.Errorf("the inherited lease was sent %d times and lost %d times", n, len(successor.lost))
		}
	})
}

// smallBatch is the size up to which a batch takes leases early.
const smallBatch = 64

// A lease joins a small batch up to a tenth of its duration early, but never begins a batch early.
func TestLeasesJoinSmallBatchesEarly(t *testing.T) {
	const due, tenth = leaseDuration / 3, leaseDuration / 10
	for name, c := range map[string]struct {
		first       int // leases that begin together
		server      any // of the last lease
		later, want time.Duration
	}{
		"a tenth later":    {first: smallBatch - 1, later: tenth, want: due - tenth},
		"more than that":   {first: 1, later: tenth + 1, want: due},
		"a full batch":     {first: smallBatch, later: tenth, want: due},
		"nearly due":       {first: smallBatch, later: 50 * time.Millisecond, want: due - 50*time.Millisecond},
		"of another group": {first: 1, server: "other", later: tenth, want: due},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newCluster(t, time.Millisecond)
				for range c.first {
					f.add(nil, leaseDuration)
				}
				time.Sleep(c.later)
				last, _ := f.add(c.server, leaseDuration)
				synctest.Sleep(due + time.Second)
				if want := []time.Duration{c.want}; !slices.Equal(last.sent, want) {
					t.Errorf("the last lease was renewed after %v, want %v", last.sent, want)
				}
			})
		})
	}
}

// A lease that has been renewed before joins a batch early too.
func TestRenewedLeasesJoinEarly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const due, early = leaseDuration / 3, leaseDuration / 20
		f := newCluster(t, 0)
		old, _ := f.add(nil, leaseDuration)
		time.Sleep(due - early)
		f.add(nil, leaseDuration)
		synctest.Sleep(due + 2*early)
		if want := []time.Duration{due, 2*due - early}; !slices.Equal(old.sent, want) {
			t.Errorf("the lease was renewed after %v, want %v", old.sent, want)
		}
	})
}
