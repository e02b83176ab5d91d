package record

import (
	"slices"
	"sync"

	"github.com/distlock/distlock-go/core/driver"
)

// localWaiters has the waiters of this process, by the id of their entry. Whoever changes or reads
// a record sees which of them have been granted the object, and wakes them.
type localWaiters struct {
	wakeups sync.Map // entry id -> chan struct{}

	mu       sync.Mutex
	overflow map[string][]*overflowWaiter // by key; those that were not woken yet
}

func (w *localWaiters) add(id uint64) (wakeup <-chan struct{}) {
	c := make(chan struct{}, 1)
	w.wakeups.Store(id, c)
	return c
}

func (w *localWaiters) remove(id uint64) { w.wakeups.Delete(id) }

// wakeHolders wakes the waiters that hold the object in s.
func (w *localWaiters) wakeHolders(s *state) {
	for _, e := range s.entries[:s.holders()] {
		if c, ok := w.wakeups.Load(e.id); ok {
			driver.Signal(c.(chan struct{}))
		}
	}
}

// wakeFirst wakes the waiter of this process that is first in the queue of s.
func (w *localWaiters) wakeFirst(s *state) {
	for _, e := range s.entries[s.holders():] {
		if c, ok := w.wakeups.Load(e.id); ok {
			driver.Signal(c.(chan struct{}))
			return
		}
	}
}

// addOverflow lets wakeOverflow find an overflow waiter, until removeOverflow.
func (w *localWaiters) addOverflow(key string, ow *overflowWaiter) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.overflow == nil {
		w.overflow = make(map[string][]*overflowWaiter)
	}
	w.overflow[key] = append(w.overflow[key], ow)
}

func (w *localWaiters) removeOverflow(key string, ow *overflowWaiter) {
	w.dropOverflow(key, func(other *overflowWaiter) bool { return other == ow })
}

// wakeOverflow shortens the sleep of the overflow waiters that should soon take their place in s.
func (w *localWaiters) wakeOverflow(key string, s *state) {
	w.dropOverflow(key, func(ow *overflowWaiter) bool { return ow.notice(s) })
}

func (w *localWaiters) dropOverflow(key string, matches func(*overflowWaiter) bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if left := slices.DeleteFunc(w.overflow[key], matches); len(left) > 0 {
		w.overflow[key] = left
	} else {
		delete(w.overflow, key)
	}
}
