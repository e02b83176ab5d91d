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

// Under WithoutReadRetries, ReadValue returns a transient error instead of retrying. An ordinary ReadValue still
// retries, and so does an Acquire with that context. The first request of each call fails here.
func TestWithoutReadRetriesConcernsOnlyReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var failNextRequest atomic.Bool
		p, err := memory.New(&memory.Options{Fault: func(context.Context, memory.Message) error {
			if failNextRequest.Swap(false) {
				return errors.New("connection refused")
			}
			return nil
		}})
		if err != nil {
			t.Fatal(err)
		}
		defer p.Close()
		lock := p.NewLock("a")
		noRetries := driver.WithoutReadRetries(t.Context())

		failNextRequest.Store(true)
		if _, err := core.ReadValue(noRetries, lock); !core.Retryable(err) {
			t.Errorf("a read without retries returned %v, want the transient error", err)
		}

		failNextRequest.Store(true)
		if _, err := core.ReadValue(t.Context(), lock); err != nil {
			t.Errorf("an ordinary read returned %v, want nil", err)
		}

		failNextRequest.Store(true)
		if _, err := lock.Acquire(noRetries); err != nil {
			t.Errorf("Acquire returned %v, want nil", err)
		}
	})
}
