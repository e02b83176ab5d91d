package driver

import (
	"context"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
)

// This file has short forms for common set-ups of a fakeBackend and its engines.

// defaultEngine returns an engine on f with the default settings. It is closed when the test ends.
func (f *fakeBackend) defaultEngine(t *testing.T) *Engine { return f.engine(t, nil) }

// lockOnNewEngine returns the lock "a" of a new engine with the default settings.
func (f *fakeBackend) lockOnNewEngine(t *testing.T) core.Lock { return f.lock(f.defaultEngine(t), "a") }

// deleteOnServer removes a lock from the fake server without telling its holder.
func (f *fakeBackend) deleteOnServer(name string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.owners, name)
}

// onEachEvent configures an observer that calls observe.
func onEachEvent(observe func(core.Event)) func(*Config) {
	return func(c *Config) {
		c.Observer = core.ObserverFunc(func(_ context.Context, ev core.Event) { observe(ev) })
	}
}

// succeedAfter returns a hook for a fakeBackend that delays each request by d, even if its context ends.
func succeedAfter(d time.Duration) func(context.Context) error {
	return func(context.Context) error {
		time.Sleep(d)
		return nil
	}
}

// doneIsClosed reports whether the channel of h.Done is closed, without waiting.
func doneIsClosed(h core.Handle) bool {
	select {
	case <-h.Done():
		return true
	default:
		return false
	}
}
