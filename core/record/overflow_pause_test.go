package record_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core/record"
)

func TestAWaitJoinsWithoutAReadOnceThePauseForOverflowIsOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := newLeaseServer()
		store := &traced{Store: withExactClock(&leaseClient{leaseServer: server})}
		lock := open(t, tracedWatcher{store}, record.Options{Poll: 10 * ms}).NewSemaphore("a", 1)
		h := acquire(t, lock)
		for range 4 {
			go open(t, store.Store, record.Options{}).NewSemaphore("a", 1).Acquire(t.Context())
		}
		time.Sleep(21 * time.Second)
		release(t, h)
		time.Sleep(200 * ms)
		store.take()
		go lock.Acquire(t.Context())
		synctest.Wait()
		if requests := store.take().String(); !strings.HasPrefix(requests, "swap") {
			t.Errorf("the requests are %q", requests)
		}
	})
}
