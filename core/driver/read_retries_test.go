package driver_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/memory"
)

func TestWithoutReadRetriesConcernsOnlyReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var failsOnce atomic.Bool
		p, err := memory.New(&memory.Options{Fault: func(context.Context, memory.Message) error {
			if failsOnce.Swap(false) {
				return errors.New("connection refused")
			}
			return nil
		}})
		if err != nil {
			t.Fatal(err)
		}
		defer p.Close()
		lock := p.NewLock("a")
		ctx := driver.WithoutReadRetries(t.Context())
		failsOnce.Store(true)
		if _, err := core.ReadValue(ctx, lock); !core.Retryable(err) {
			t.Errorf("a read without retries returns %v", err)
		}
		failsOnce.Store(true)
		if _, err := core.ReadValue(t.Context(), lock); err != nil {
			t.Errorf("an ordinary read returns %v", err)
		}
		failsOnce.Store(true)
		if _, err := lock.Acquire(ctx); err != nil {
			t.Errorf("an acquire returns %v", err)
		}
	})
}
