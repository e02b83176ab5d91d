package record

import (
	"sync"

	"github.com/distlock/distlock-go/core/driver"
)

// localWaiters has the waiters of this process, by the id of their entry. Whoever changes or reads
// a record sees which of them have been granted the object, and wakes them.
type localWaiters struct {
	wakeups sync.Map // entry id -> chan struct{}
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
