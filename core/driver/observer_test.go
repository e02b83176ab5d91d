package driver

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
)

// A program without an observer does not pay for events: sending one allocates nothing.
func TestAnUnsetObserverAllocatesNothing(t *testing.T) {
	e, err := New(Config{Backend: "test"})
	if err != nil {
		t.Fatal(err)
	}
	defer e.Close()
	ctx := t.Context()
	if n := testing.AllocsPerRun(1000, func() { e.Observe(ctx, anEvent()) }); n != 0 {
		t.Errorf("an event without an observer allocates %v times, want 0", n)
	}
}

// anEvent returns an event with arbitrary values.
func anEvent() core.Event {
	return core.Event{Type: core.EventAcquired, Kind: core.KindLock, Name: "a", Token: 42, Duration: time.Second, Err: core.ErrLost}
}

// If only the reply to a release shows that the lock was lost, the observer gets EventLost instead of EventReleased.
func TestLossDetectedByTheReleaseSendsEventLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var types []core.EventType
		f := &fakeBackend{onRelease: func(context.Context) error { return core.ErrLost }}
		h := acquire(t, f.lock(f.engine(t, recordEventTypes(&types)), "a"))
		wantError(t, "Release", h.Release(t.Context()), core.ErrLost)
		if want := []core.EventType{core.EventAcquired, core.EventLost}; !slices.Equal(types, want) {
			t.Errorf("the events are %v, want %v", types, want)
		}
	})
}
