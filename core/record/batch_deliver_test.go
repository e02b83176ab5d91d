package record

import "testing"

// replacedWriter returns a writer whose queue has gone to a successor. Neither has had a reply.
func replacedWriter(batch ...*change) *batchWriter {
	p := new(backend)
	q := &changeQueue{key: "a"}
	q.writer = &batchWriter{p: p, queue: q}
	p.queues.byKey = map[string]*changeQueue{q.key: q}
	return &batchWriter{p: p, queue: q, batch: batch}
}

// An attempt whose callers have all given up ends without a request, and so says nothing about the connection.
func TestAnEmptyAttemptDoesNotWinTheQueueBack(t *testing.T) {
	w := replacedWriter()
	w.queue.push(&change{apply: readOnly})
	if more := w.deliver(w.attempt(t.Context())); more || w.ownsQueue() {
		t.Error("the writer has taken the queue from its successor")
	}
}

func TestASupersededRenewalReturnsBeforeTheBackoff(t *testing.T) {
	superseded := &renewal{sharesEarlier: true} // None of its holds is left to renew.
	c := &change{renewal: superseded, done: make(chan struct{})}
	replacedWriter(c).deliver(unfinished(errStalled))
	select {
	case <-c.done:
		if c.err != nil {
			t.Errorf("the renewal returned %v", c.err)
		}
	default:
		t.Error("the renewal waits for another attempt")
	}
}
