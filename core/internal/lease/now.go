package lease

import "container/heap"

// RenewNow makes every lease due, so that holders soon learn what a new server knows of them.
func (s *Scheduler) RenewNow() {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.cfg.Clock.Now()
	for _, e := range s.heap {
		e.due = now
	}
	heap.Init(&s.heap)
	s.signal()
}
