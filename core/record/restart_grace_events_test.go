package record_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/record"
)

func TestEachRestartIsReportedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var degraded, recovered atomic.Int64
		store := new(forgetful)
		p := open(t, store, record.Options{Observer: core.ObserverFunc(func(_ context.Context, ev core.Event) {
			if ev.Type == core.EventDegraded {
				degraded.Add(1)
			}
			if ev.Type == core.EventRecovered {
				recovered.Add(1)
			}
		})})
		for restarts := int64(1); restarts <= 2; restarts++ {
			store.restart()
			release(t, acquire(t, p.NewLock("a")))
			release(t, acquire(t, p.NewLock("b")))
			synctest.Wait()
			if degraded.Load() != restarts || recovered.Load() != restarts {
				t.Errorf("after %d restarts: %d times degraded, %d times recovered", restarts, degraded.Load(), recovered.Load())
			}
		}
	})
}
