package redlock

import (
	"testing"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
)

// A fakeClaim is a claim that is only passed on.
type fakeClaim struct{ driver.Claim }

// TestLocalQueues queues three acquires in a different order than they arrived, and checks
// which of them is handed the hold, depending on when the winner arrived.
func TestLocalQueues(t *testing.T) {
	never := func() bool { return false }
	for _, c := range []struct {
		name   string
		in     queueKey
		called uint64 // whose turn has come
		winner uint64
		want   uint64 // the acquire that is handed the hold; 0: none
	}{
		{"a later winner hands the hold to the first waiter", queueKey{kind: core.KindLock, mode: 'w'}, 0, 4, 1},
		{"a queued winner hands the hold to the first waiter", queueKey{kind: core.KindRWLock, mode: 'w'}, 0, 2, 1},
		{"the first waiter keeps its hold", queueKey{kind: core.KindLock, mode: 'w'}, 0, 1, 0},
		{"a winner that arrived before all waiters keeps its hold", queueKey{kind: core.KindLock, mode: 'w'}, 0, 0, 0},
		{"a reader keeps its hold", queueKey{kind: core.KindRWLock, mode: 'r'}, 0, 4, 0},
		{"a lock goes to the first waiter even if it has its turn", queueKey{kind: core.KindLock, mode: 'w'}, 1, 4, 1},
		{"a single permit goes to the first waiter even if it has its turn", queueKey{kind: core.KindSemaphore, mode: 'r', limit: 1}, 1, 4, 1},
		{"one of several permits goes to the first waiter without a turn", queueKey{kind: core.KindSemaphore, mode: 'r', limit: 3}, 1, 4, 2},
		{"the winner keeps a permit if that waiter arrived later", queueKey{kind: core.KindSemaphore, mode: 'r', limit: 3}, 1, 2, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			var r localQueues
			waiters := make(map[uint64]*localWaiter)
			ended := make(map[uint64]func() bool)
			for _, arrival := range []uint64{2, 1, 3} {
				turn := never
				if arrival == c.called {
					turn = func() bool { return true }
				}
				ctx, s := r.enter(t.Context(), c.in, arrival, turn)
				waiters[arrival], ended[arrival] = s, func() bool { return ctx.Err() != nil }
			}
			other, elsewhere := r.enter(t.Context(), queueKey{kind: core.KindLock, name: "another", mode: 'w'}, 0, never)
			won := &fakeClaim{}
			if passed := r.handOver(c.in, c.winner, won); passed != (c.want != 0) {
				t.Fatalf("handOver returned %v", passed)
			}
			for arrival, s := range waiters {
				if ended[arrival]() != (arrival == c.want) {
					t.Errorf("whether the context of %d has ended is %v", arrival, ended[arrival]())
				}
				if got := r.leave(c.in, s); (got == driver.Claim(won)) != (arrival == c.want) {
					t.Errorf("%d was passed %v", arrival, got)
				}
			}
			if other.Err() != nil {
				t.Error("a waiter for another object was cancelled")
			}
			if r.handOver(c.in, 9, won) {
				t.Error("a hold was handed to a waiter that had left")
			}
			r.leave(queueKey{kind: core.KindLock, name: "another", mode: 'w'}, elsewhere)
			if len(r.all) != 0 {
				t.Errorf("empty queues are kept: %v", r.all)
			}
		})
	}
}

// An acquire that has handed its hold over continues with different attempt IDs than that hold,
// which may be requesting votes at the same time.
func TestAHoldIsHandedOverWithItsAttemptIDs(t *testing.T) {
	e := &Claimer{redlock: new(RedLock), kind: core.KindLock, name: "a", mode: 'w'}
	first, second := e.newQuorumAcquire(), e.newQuorumAcquire()
	_, waiter := e.redlock.queues.enter(t.Context(), e.queueKey(), first.series.base, first.isTurn)
	won := &majorityHold{claimer: e, series: second.series}
	arrival := second.series.base
	if !second.handToEarlierWaiter(arrival, won) {
		t.Fatal("the first waiter was not handed the hold")
	}
	if second.series == won.series || second.series.base == won.series.base {
		t.Error("the acquire continues with the attempt IDs of the hold")
	}
	if second.handToEarlierWaiter(arrival, won) {
		t.Error("a hold was handed over without a waiter")
	}
	if got := e.redlock.queues.leave(e.queueKey(), waiter); got != driver.Claim(won) {
		t.Errorf("the first waiter got %v", got)
	}
}
