package driver

import "sync"

// Tasks owns the background goroutines of a provider. The zero value is ready for use.
type Tasks struct {
	mu      sync.Mutex
	closed  bool
	running sync.WaitGroup
}

// Go runs f in a goroutine, unless Close has been called.
func (t *Tasks) Go(f func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.closed {
		t.running.Go(f)
	}
}

// Close prevents new goroutines and waits for the others. It reports whether this was the first call.
func (t *Tasks) Close() (first bool) {
	t.mu.Lock()
	first = !t.closed
	t.closed = true
	t.mu.Unlock()
	t.running.Wait()
	return first
}

// Signal wakes the receiver of c without blocking. With a capacity of 1, c keeps one signal for a
// receiver that is not waiting yet.
func Signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
