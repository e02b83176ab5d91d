package queue

import "time"

// LastWaiter returns the deadline of the last queued entry that has not given up, which is zero if the entry
// has none. A Try does not count, because it waits for no holder. ok is false if there is no such entry.
func (t *Table) LastWaiter(key Key) (deadline time.Time, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	q := t.queues[key]
	if q == nil {
		return time.Time{}, false
	}
	for turn := q.tail; turn != nil; turn = turn.prev {
		deadline, limited := turn.ctx.Deadline()
		hasTime := !limited || time.Now().Before(deadline) // A context ends a moment after its deadline.
		if hasTime && turn.ctx.Err() == nil && !turn.req.Try {
			return deadline, true
		}
	}
	return time.Time{}, false
}
