package queue_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core/internal/queue"
)

// A lateContext has reached its deadline, but has not ended yet.
type lateContext struct{ context.Context }

func (lateContext) Deadline() (time.Time, bool) { return time.Now(), true }

func TestLastWaiterSkipsTriesAndEntriesWithoutTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var table queue.Table
		expect := func(what string, deadline time.Time, ok bool) {
			t.Helper()
			synctest.Wait()
			if got, found := table.LastWaiter(key); !got.Equal(deadline) || found != ok {
				t.Fatalf("%s: %v and %t, want %v and %t", what, got, found, deadline, ok)
			}
		}
		expect("no queue", time.Time{}, false)
		enter(t, &table, lock)
		enter(t, &table, try).assertState(t, "a try behind a request", false, nil)
		expect("only a try", time.Time{}, false)
		enter(t, &table, lock)
		expect("a waiter without a deadline", time.Time{}, true)

		deadline := time.Now().Add(time.Hour)
		ctx, cancel := context.WithDeadline(t.Context(), deadline)
		defer cancel()
		go func() { _, _ = table.Enter(ctx, key, lock, nil) }()
		expect("a waiter with a deadline", deadline, true)
		go func() { _, _ = table.Enter(lateContext{ctx}, key, lock, nil) }()
		expect("a waiter whose time is over", deadline, true)
	})
}
