package record_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

// A shiftedClock is a store whose clock is ahead of this machine's.
type shiftedClock struct {
	record.Store
	ahead time.Duration
}

func (s shiftedClock) Read(ctx context.Context, key string) (record.Record, error) {
	r, err := s.Store.Read(ctx, key)
	r.Now = r.Now.Add(s.ahead)
	return r, err
}

func (s shiftedClock) Swap(ctx context.Context, key string, old, next record.Record) (record.Record, bool, error) {
	_, done, err := s.Store.Swap(ctx, key, old, next)
	return record.Record{}, done, err
}

func TestCheckSaysWhichWayTheClockIsOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for ahead, want := range map[time.Duration]string{time.Second: "1s ahead", 0: "0s ahead", -time.Second: "1s behind"} {
			report, err := open(t, shiftedClock{new(recordtest.Memory), ahead}, record.Options{}).Check(t.Context())
			if err != nil || !strings.HasPrefix(report.Facts["clock"], want) {
				t.Errorf("got %v, %v; want %q", report, err, want)
			}
		}
	})
}

func TestAnotherLimitIsReported(t *testing.T) {
	var reports atomic.Int32
	store := new(recordtest.Memory)
	opts := record.Options{Observer: core.ObserverFunc(func(_ context.Context, e core.Event) {
		if e.Type == core.EventLimitMismatch {
			reports.Add(1)
		}
	})}
	defer release(t, acquire(t, open(t, store, opts).NewSemaphore("a", 2)))
	release(t, acquire(t, open(t, store, opts).NewSemaphore("a", 3)))
	if n := reports.Load(); n != 1 {
		t.Errorf("%d reports", n)
	}
}

func TestABrokenLockIsNotBlamedOnAnotherProgram(t *testing.T) {
	store := new(recordtest.Memory)
	h := acquire(t, open(t, store, record.Options{}).NewLock("a"))
	if _, err := open(t, store, record.Options{}).Break(t.Context(), core.KindLock, "a"); err != nil {
		t.Fatal(err)
	}
	if err := h.Release(t.Context()); !strings.Contains(fmt.Sprint(err), "an operator broke the lock") {
		t.Errorf("Release returned %v", err)
	}
}

func TestATimeoutOfTheStoreSaysWhatToCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		way := newSite("plain").newRoute(ms)
		way.dead.Store(true)
		_, err := open(t, way, record.Options{}).Inspect(t.Context(), "a")
		if e := core.Explain(err); e.Class != core.Unreachable || !strings.Contains(e.Fix, "firewall") {
			t.Errorf("the class is %q, and the fix %q", e.Class, e.Fix)
		}
	})
}

var errNoConnection = errors.New("the program uses all connections")

// A busyPool is a record.SharedPool that never has a connection to spare.
type busyPool struct{ record.Store }

func (busyPool) MaxConns() int    { return 0 }
func (busyPool) Reserve() error   { return errNoConnection }
func (busyPool) Unreserve()       {}
func (busyPool) Exhausted() error { return errNoConnection }

func TestAPoolWithoutASpareConnectionIsReportedOnce(t *testing.T) {
	for store, want := range map[record.Store]int64{
		busyPool{new(recordtest.Memory)}:        1,
		&elastic{Store: new(recordtest.Memory)}: 0,
	} {
		synctest.Test(t, func(t *testing.T) {
			var reports atomic.Int64
			observer := core.ObserverFunc(func(_ context.Context, ev core.Event) {
				if ev.Type == core.EventDegraded {
					reports.Add(1)
				}
			})
			lock := open(t, store, record.Options{Observer: observer}).NewLock("a")
			for range 3 {
				release(t, acquire(t, lock))
			}
			if n := reports.Load(); n != want {
				t.Errorf("%T: %d reports, want %d", store, n, want)
			}
		})
	}
}

// One poll, after about a second, waits three seconds for a connection.
func TestAWaiterReportsAnExhaustedPoolAndThenTheHolderAgain(t *testing.T) {
	for wait, blamesPool := range map[time.Duration]bool{3900 * ms: true, 7 * time.Second: false} {
		synctest.Test(t, func(t *testing.T) {
			store := &traced{Store: new(recordtest.Memory)}
			occupy(t, store.Store, 1, 1)
			var once sync.Once
			time.AfterFunc(time.Second, func() {
				store.onRequest(func(_, _ string) error {
					once.Do(func() { time.Sleep(3 * time.Second) })
					return nil
				})
			})
			err := holdWithin(t.Context(), open(t, busyPool{store}, record.Options{}).NewSemaphore("a", 1), wait, 0)
			if errors.Is(err, errNoConnection) != blamesPool {
				t.Errorf("a wait of %v returned %v", wait, err)
			}
		})
	}
}
