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
	standbys map[string][]*standby // by key; those that were not called yet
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

// addStandby lets callStandbys find a standby, until removeStandby.
func (w *localWaiters) addStandby(key string, sb *standby) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.standbys == nil {
		w.standbys = make(map[string][]*standby)
	}
	w.standbys[key] = append(w.standbys[key], sb)
}

func (w *localWaiters) removeStandby(key string, sb *standby) {
	w.dropStandbys(key, func(other *standby) bool { return other == sb })
}

// callStandbys shortens the sleep of the standbys that should soon take their place in s.
func (w *localWaiters) callStandbys(key string, s *state) {
	w.dropStandbys(key, func(sb *standby) bool { return sb.notice(s) })
}

func (w *localWaiters) dropStandbys(key string, matches func(*standby) bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if left := slices.DeleteFunc(w.standbys[key], matches); len(left) > 0 {
		w.standbys[key] = left
	} else {
		delete(w.standbys, key)
	}
}
