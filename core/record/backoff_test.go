package record_test

import (
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

func TestOnlyAnAcquireInAHurryBacksOffBriefly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &traced{Store: new(recordtest.Memory)}
		store.onRequest(store.defeatSwap)
		go holdWithin(t.Context(), open(t, store, record.Options{}).NewLock("a"), 3*time.Second, 0)
		time.Sleep(1100 * ms)
		early := store.take().longestGap()
		time.Sleep(500 * ms)
		if late := store.take().longestGap(); early < 20*ms || late > 10*ms {
			t.Errorf("the longest backoff is %v in the first third of the wait, and %v afterwards", early, late)
		}
		store.onRequest(nil)
	})
}

// A waiter in the queue must renew its entry, and may be granted a permit at any time.
func TestOnlyAnAcquireOutsideTheQueueBacksOffForLongInACrowd(t *testing.T) {
	for _, queued := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			store := &traced{Store: new(recordtest.Memory), delay: 100 * ms}
			occupy(t, store.Store, 30, 30)
			go open(t, store, record.Options{}).NewSemaphore("a", 30).Acquire(t.Context())
			if queued {
				time.Sleep(time.Second)
			}
			store.onRequest(store.defeatSwap)
			time.Sleep(time.Minute)
			if gap := store.take().only("swap")[1:].longestGap(); (gap < time.Second) != queued {
				t.Errorf("queued %v: up to %v pass between two swaps", queued, gap)
			}
			store.onRequest(nil)
		})
	}
}

func TestTheFirstLostSwapCausesNoBackoffAlsoAfterAnErrorAndAPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &traced{Store: new(recordtest.Memory)}
		beginRenewalPause(t, store.Store, 10)
		var swaps atomic.Int64
		store.onRequest(func(op, key string) error {
			if op != "swap" {
				return nil
			}
			switch swaps.Add(1) {
			case 1:
				return errReset
			case 2:
				return store.defeatSwap(op, key)
			}
			return nil
		})
		acquire(t, open(t, store, record.Options{}).NewSemaphore("a", 10))
		requests := store.take()
		lost := slices.Index(requests, requests.only("swap")[1])
		if backoff := requests[lost+1].sent.Sub(requests[lost].sent); backoff > 0 {
			t.Errorf("the backoff is %v", backoff)
		}
	})
}

func TestAWaiterBacksOffAnewInEachOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &traced{Store: new(recordtest.Memory)}
		occupy(t, store.Store, 1, 1)
		go open(t, store, record.Options{Poll: ms}).NewSemaphore("a", 1).Acquire(t.Context())
		for range 2 {
			time.Sleep(1500 * ms)
			store.onRequest(failAll)
			store.take()
			time.Sleep(400 * ms)
			early := len(store.take())
			time.Sleep(2 * time.Second)
			if late := len(store.take()); early < 6 || late > 21 { // A look takes three requests.
				t.Errorf("%d requests in the first 400 ms, and %d in the next 2 s", early, late)
			}
			store.onRequest(nil)
		}
	})
}

func TestABusyProcessLeavesQuietWindowsUnlessItsWaitsAreShort(t *testing.T) {
	for wait, pauses := range map[time.Duration]bool{2 * time.Second: false, time.Minute: true} {
		synctest.Test(t, func(t *testing.T) {
			store := &traced{Store: new(recordtest.Memory), delay: 20 * ms}
			lock := open(t, store, record.Options{}).NewLock("a")
			for began := time.Now(); time.Since(began) < 17*time.Second; {
				if err := holdWithin(t.Context(), lock, wait, 0); err != nil {
					t.Fatal(err)
				}
			}
			requests := store.take()
			if gap := requests.longestGap(); (gap > 200*ms) != pauses {
				t.Errorf("with waits of %v, the longest pause is %v", wait, gap)
			}
			if reads := len(requests.only("read")); reads > 2 {
				t.Errorf("%d reads, want one at the start and one after a pause", reads)
			}
		})
	}
}
