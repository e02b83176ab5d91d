package record_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

// An addressed store is behind an address that a failover can move. A provider finds out which server that is at its
// first acquire. Whatever it has read before may have come from another server.
type addressed struct {
	tracedUpserter
	failover *driver.Failover
}

func newAddressed(t *testing.T, records record.Store) addressed {
	failover, err := driver.NewFailover(20*time.Second, new(onePrimary))
	if err != nil {
		t.Fatal(err)
	}
	return addressed{tracedUpserter{traced: &traced{Store: records}}, failover}
}

func (a addressed) Address() (driver.Follower, *driver.Failover) { return nil, a.failover }

// onePrimary is the server that the checks for a failover find.
type onePrimary struct{ marker atomic.Value }

func (p *onePrimary) Read(context.Context) (driver.Sighting, error) {
	marker, _ := p.marker.Load().(string)
	return driver.Sighting{Server: "one", Marker: marker, Now: time.Now()}, nil
}

func (p *onePrimary) Mark(_ context.Context, _ driver.Sighting, marker string) error {
	p.marker.Store(marker)
	return nil
}

func (*onePrimary) LeaveOthers(string) {}

func TestTheTimeOfAnotherServerEndsNoLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		records := new(recordtest.Memory)
		other := open(t, records, record.Options{})
		broken := acquire(t, permit(other))
		defer broken.Release(t.Context())
		kept := acquire(t, permit(other))
		shown, err := other.Inspect(t.Context(), "a")
		if err != nil {
			t.Fatal(err)
		}
		store := newAddressed(t, records)
		store.delay = time.Second
		p := open(t, store, record.Options{})
		// The provider finds its server during the read of the break, which returns a time that is an hour ahead.
		time.AfterFunc(500*ms, func() { _, _ = p.NewLock("b").TryAcquire(t.Context()) })
		records.SetClock(time.Hour)
		time.AfterFunc(1100*ms, func() { records.SetClock(0) })
		if n, err := p.BreakHolds(t.Context(), core.KindSemaphore, "a", shown[0].Holders[0]); n != 1 || err != nil {
			t.Errorf("BreakHolds has found %d live holds: %v", n, err)
		}
		release(t, kept)
	})
}

func TestOnlyARecordThatMayBeOfAnotherServerIsReadAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		records := new(recordtest.Memory)
		tryOnce(t, records)
		store := newAddressed(t, records)
		p := open(t, store, record.Options{})
		if _, err := core.ReadValue(t.Context(), p.NewLock("a")); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		defer release(t, acquire(t, p.NewLock("first")))
		store.take()
		defer release(t, acquire(t, p.NewLock("new")))
		store.expect(t, "an unknown record", "free")
		defer release(t, acquire(t, p.NewLock("a")))
		store.expect(t, "a record that was cached before", "read swap")
	})
}
