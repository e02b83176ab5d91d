package queue

// Limits of the idle queues: their number, and the bytes of a name.
const (
	maxIdleQueues = 512
	maxIdleName   = 256
)

// idleQueues lists the empty queues that stay in the table, so that the next acquire of the
// same name is fast. The oldest is evicted first.
type idleQueues struct {
	n      int // the length of the list
	oldest *waitQueue
	newest *waitQueue
}

// makeIdle keeps an empty queue for reuse. All of its counts are 0, and key and shared are set
// again on use.
func (t *Table) makeIdle(q *waitQueue) {
	q.lastReply = nil
	if len(q.key.Name) > maxIdleName {
		delete(t.queues, q.key)
		return
	}
	if t.idle.n == maxIdleQueues {
		t.evictOldest()
	}
	t.idle.add(q)
}

// evictOldest removes the oldest idle queue from the table.
func (t *Table) evictOldest() *waitQueue {
	q := t.idle.oldest
	t.idle.remove(q)
	delete(t.queues, q.key)
	return q
}

func (iq *idleQueues) add(q *waitQueue) {
	iq.n++
	q.idle = true
	q.prev = iq.newest
	if iq.newest == nil {
		iq.oldest = q
	} else {
		iq.newest.next = q
	}
	iq.newest = q
}

// remove unlinks q from the list.
func (iq *idleQueues) remove(q *waitQueue) {
	iq.n--
	if q.prev == nil {
		iq.oldest = q.next
	} else {
		q.prev.next = q.next
	}
	if q.next == nil {
		iq.newest = q.prev
	} else {
		q.next.prev = q.prev
	}
	q.idle = false
	q.next = nil
	q.prev = nil
}
