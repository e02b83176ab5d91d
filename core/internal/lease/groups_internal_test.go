package lease

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// A placedHolder has a lease on the given server.
type placedHolder struct{ server any }

func (placedHolder) Lost(error)                   {}
func (placedHolder) Renewed(time.Duration, error) {}
func (h placedHolder) Server() any                { return h.server }

// The scheduler keeps no group for a server without a batch in flight, and no waiting list of
// leases that have been sent.
func TestFinishedGroupsAreRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const leaseDuration = 10 * time.Second
		s := NewScheduler(Config{Duration: leaseDuration, Clock: System(), Renew: func(ctx context.Context, holders []Holder) []error {
			<-ctx.Done()
			return make([]error, len(holders))
		}})
		defer s.Close()
		var all []*Entry
		for range 6 {
			for range smallBatch {
				all = append(all, s.Add(placedHolder{"a"}, time.Now(), leaseDuration), s.Add(placedHolder{"b"}, time.Now(), leaseDuration))
			}
			time.Sleep(leaseDuration / 50)
		}
		time.Sleep(leaseDuration/3 - leaseDuration/50) // The last ones have just fallen due.
		count := func() (groups, waiting int) {
			synctest.Wait()
			s.mu.Lock()
			defer s.mu.Unlock()
			for _, g := range s.groups {
				waiting += len(g.waiting)
			}
			return len(s.groups), waiting
		}
		if groups, waiting := count(); groups != 2 || waiting != 4*smallBatch {
			t.Fatalf("%d groups, and %d leases wait; want 2 and %d", groups, waiting, 4*smallBatch)
		}
		time.Sleep(leaseDuration/4 - 5*leaseDuration/50) // The first batches have ended.
		if groups, waiting := count(); groups != 2 || waiting != 0 {
			t.Errorf("%d groups, and %d leases wait; want 2 and none", groups, waiting)
		}
		for _, e := range all {
			s.Remove(e)
		}
		time.Sleep(leaseDuration)
		if groups, _ := count(); groups != 0 {
			t.Errorf("%d groups are kept although no batch is in flight", groups)
		}
	})
}
