package record_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

func openBareLock(t *testing.T, store record.Store) record.BareLock {
	return record.NewBareLock(open(t, store, record.Options{}))
}

func claimBareLock(t *testing.T, lock record.BareLock) driver.Claim {
	t.Helper()
	claim, err := lock.Claim(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return claim
}

func TestTheSuccessorOfABrokenHoldExcludesOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := new(recordtest.Memory)
		lock := openBareLock(t, store)
		first := claimBareLock(t, lock)
		breakLock(t, store)
		next, err := first.(driver.Chained).ReleaseAndClaim(t.Context(), lock)
		if next == nil || !errors.Is(err, core.ErrLost) {
			t.Fatalf("the hand-over returned %v, %v", next, err)
		}
		if _, err := openBareLock(t, store).Claim(t.Context()); !errors.Is(err, core.ErrNotAcquired) {
			t.Errorf("a try beside the successor returned %v", err)
		}
	})
}

func TestAHandOverThatArrivesTooLateLeavesTheLockFree(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &traced{Store: new(recordtest.Memory), delay: 10 * ms}
		lock := openBareLock(t, store)
		first := claimBareLock(t, lock)
		ctx, cancel := context.WithTimeout(t.Context(), 5*ms)
		defer cancel()
		if next, err := first.(driver.Chained).ReleaseAndClaim(ctx, lock); next != nil || err == nil {
			t.Fatalf("the hand-over returned %v, %v", next, err)
		}
		time.Sleep(time.Second)
		claimBareLock(t, openBareLock(t, store.Store))
	})
}

// A restartingPool is a forgetful store that counts its reserved connections.
type restartingPool struct {
	forgetful
	reserved atomic.Int64
}

func (*restartingPool) MaxConns() int { return 16 }
func (p *restartingPool) Unreserve()  { p.reserved.Add(-1) }

func (p *restartingPool) Reserve() error {
	p.reserved.Add(1)
	return nil
}

func TestAHandOverAfterARestartLeavesNoConnectionReserved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := new(restartingPool)
		p := open(t, store, record.Options{})
		lock := record.NewBareLock(p)
		first := claimBareLock(t, lock)
		store.restart()
		_, err := p.NewLock("b").TryAcquire(t.Context())
		wantRestartGrace(t, err)
		if next, err := first.(driver.Chained).ReleaseAndClaim(t.Context(), lock); next != nil || err != nil {
			t.Fatalf("the hand-over returned %v, %v", next, err)
		}
		time.Sleep(time.Second)
		if n := store.reserved.Load(); n != 0 {
			t.Errorf("%d connections are reserved", n)
		}
	})
}
