package lockfile

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/file/internal/fswatch"
)

// A chanWaiter has room for one wake-up.
type chanWaiter chan struct{}

func (w chanWaiter) Notify() {
	select {
	case w <- struct{}{}:
	default:
	}
}

// The delivery of events does not block on a file whose mutex is held.
func TestEventsDoNotWaitForAFile(t *testing.T) {
	s, woken := newStore(t, nil, true), make(chanWaiter, 1)
	lf := get(t, s, "a")
	s.AddWaiter(lf, woken)
	lf.mu.Lock()
	delivered := make(chan struct{})
	go func() {
		for _, what := range []fswatch.Event{fswatch.Freed, fswatch.Changed, fswatch.Changed | fswatch.Freed, fswatch.Freed} {
			s.watcher.deliver(lf, what)
		}
		close(delivered)
	}()
	select {
	case <-delivered:
	case <-time.After(time.Minute):
		t.Error("an event waits for the mutex of its file")
	}
	lf.mu.Unlock()
	<-delivered
	<-woken
}

func TestPollingUsesNoEvents(t *testing.T) {
	s := newStore(t, nil, true)
	if s.AddWaiter(get(t, s, "a"), make(chanWaiter)) || s.watcher.system != nil {
		t.Error("events are used although polling was requested")
	}
}

// If the system refuses events, waiters poll. The observer gets one event for that, and one
// when events work again.
func TestFallbackToPolling(t *testing.T) {
	broken, err := fswatch.New()
	if errors.Is(err, errors.ErrUnsupported) {
		t.Skip("there are no events here")
	}
	if err != nil {
		t.Fatal(err)
	}
	if err := broken.Close(); err != nil {
		t.Fatal(err)
	}
	events := make(chan core.EventType, 10)
	s := newStore(t, core.ObserverFunc(func(_ context.Context, ev core.Event) { events <- ev.Type }), false)
	s.watcher.system = broken
	for _, name := range []string{"a", "b", "c"} {
		s.watcher.retryAt = time.Time{}
		if s.AddWaiter(get(t, s, name), make(chanWaiter)) {
			t.Error("a waiter relies on events that do not come")
		}
	}
	first := <-events
	s.watcher.system, s.watcher.retryAt = nil, time.Time{}
	if s.AddWaiter(get(t, s, "d"), make(chanWaiter)) != fswatch.ReportsClose {
		t.Error("waiters still poll")
	}
	second := <-events
	_ = s.Engine.Close() // It stops the monitor.
	s.tasks.Close()
	if first != core.EventDegraded || second != core.EventRecovered || len(events) > 0 {
		t.Errorf("the events are %v, %v and %d more", first, second, len(events))
	}
}
