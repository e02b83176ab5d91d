package queue_test

import (
	"testing"
	"testing/synctest"

	"github.com/distlock/distlock-go/core/internal/queue"
)

func TestGrantRefusesAllQueuedTries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var table queue.Table
		attempt := enter(t, &table, lock)
		first := enter(t, &table, try)
		second := enter(t, &table, try)
		attempt.turn.Holding()
		first.assertState(t, "the first Try", true, queue.ErrBusy)
		second.assertState(t, "the second Try", true, queue.ErrBusy)
	})
}

func TestWaiterInTheMiddleRefusesOnlyLaterTries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var table queue.Table
		enter(t, &table, lock)
		ahead := enter(t, &table, try)
		enter(t, &table, lock)
		enter(t, &table, try).assertState(t, "the Try behind the waiter", true, queue.ErrBusy)
		ahead.assertState(t, "the Try ahead of the waiter", false, nil)
	})
}
