package record_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

func TestACancelledTryDoesNotBlameThePool(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lock := openBareLock(t, starvedRoute{newSite("plain").newRoute(ms)})
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(ms, cancel)
		if _, err := lock.Claim(ctx); !errors.Is(err, context.Canceled) {
			t.Errorf("the try returned %v", err)
		}
	})
}

func TestAWaiterJoinsAQueueThatIsFullOnlyInTheCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := new(recordtest.Memory)
		occupy(t, store, 1, 2)
		leave := occupy(t, store, 1, 127)
		time.Sleep(ms)
		lock := open(t, store, record.Options{}).NewSemaphore("a", 1)
		if _, err := lock.TryAcquire(t.Context()); !errors.Is(err, core.ErrNotAcquired) {
			t.Fatalf("the try returned %v", err)
		}
		if n := len(waitersOf(t, store)); n != 128 {
			t.Fatalf("%d of 128 waiters have an entry", n)
		}
		leave()
		synctest.Wait()
		go lock.Acquire(t.Context())
		synctest.Wait()
		if n := len(waitersOf(t, store)); n != 2 {
			t.Errorf("%d waiters have an entry", n)
		}
	})
}

func TestAnAcquireStoresANameThatIsTooLongForTheKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &traced{Store: new(recordtest.Memory)}
		var key string
		store.onRequest(func(_, requested string) error {
			key = requested
			return nil
		})
		name := strings.Repeat("n", 255)
		defer release(t, acquire(t, open(t, store, record.Options{}).NewLock(name)))
		if r, err := store.Store.Read(t.Context(), key); err != nil || !strings.Contains(string(r.Value), name) {
			t.Errorf("the record is %q, %v", r.Value, err)
		}
	})
}
