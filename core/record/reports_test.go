package record_test

import (
	"context"
	"fmt"
	"strings"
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
