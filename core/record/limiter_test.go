package record_test

import (
	"context"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

// A smallPool lets a provider have four requests in flight.
type smallPool struct{ record.Store }

func (smallPool) MaxConns() int  { return 5 }
func (smallPool) Reserve() error { return nil }
func (smallPool) Unreserve()     {}

// openSmallPool returns a provider with few connections to a store that is 10 ms away.
func openSmallPool(t *testing.T) (*record.Provider, *traced) {
	store := &traced{Store: new(recordtest.Memory), delay: 10 * ms}
	return open(t, smallPool{store}, record.Options{}), store
}

// flood starts acquires of 100 different locks.
func flood(ctx context.Context, p core.Provider) {
	for i := range 100 {
		go p.NewLock(strconv.Itoa(i)).Acquire(ctx)
	}
	synctest.Wait()
}

func TestAReleaseDoesNotWaitBehindManyAcquires(t *testing.T) {
	for _, sharesRecord := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			p, _ := openSmallPool(t)
			h := acquire(t, permit(p))
			flood(t.Context(), p)
			if sharesRecord { // The release joins the batch of an acquire that is last in line.
				go permit(p).Acquire(t.Context())
				synctest.Wait()
			}
			began := time.Now()
			release(t, h)
			if took := time.Since(began); took > 50*ms {
				t.Errorf("shares its record %v: the release took %v", sharesRecord, took)
			}
		})
	}
}

func TestAnAcquireDoesNotWaitBehindManyOtherRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, _ := openSmallPool(t)
		for i := range 100 {
			go core.ReadValue(t.Context(), p.NewLock(strconv.Itoa(i)))
		}
		synctest.Wait()
		if err := holdWithin(t.Context(), p.NewLock("a"), 50*ms, 0); err != nil {
			t.Error(err)
		}
	})
}

func TestCancelledAcquiresKeepNoConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, _ := openSmallPool(t)
		ctx, cancel := context.WithCancel(t.Context())
		flood(ctx, p)
		cancel()
		if err := holdWithin(t.Context(), p.NewLock("a"), 100*ms, 0); err != nil {
			t.Error(err)
		}
	})
}

func TestAReleaseGetsPastAStuckRequestThatHadWaitedForAConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, store := openSmallPool(t)
		h := acquire(t, permit(p))
		var hung atomic.Bool
		store.onRequest(func(_, key string) error {
			if key == "sa" && !hung.Swap(true) {
				time.Sleep(4 * time.Second)
			}
			return nil
		})
		flood(t.Context(), p)
		go permit(p).Acquire(t.Context())
		time.Sleep(time.Second)
		began := time.Now()
		release(t, h)
		if took := time.Since(began); took > 1100*ms {
			t.Errorf("the release took %v", took)
		}
	})
}
