package lockfile

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/file/internal/fswatch"
)

// A watcher delivers the system's events to the provider's files. It opens its one
// fswatch.Watcher on first use, because a user may have only a few of them. Without events,
// waiters poll and the Monitor detects losses.
type watcher struct {
	files    *Cache
	tasks    *driver.Tasks
	observer core.Observer

	mu       sync.Mutex
	system   *fswatch.Watcher
	retryAt  time.Time // after a failure: when to ask the system again
	degraded bool      // the observer was told that waiters poll
	disabled bool      // by Options.Polling, or by close
}

// watchRetryDelay is how long to do without events after the system has refused a watch.
const watchRetryDelay = 5 * time.Second

// watch subscribes to the events of a file, if possible. Earlier changes are not reported,
// so it checks the file afterwards. The file's mutex must be held.
func (w *watcher) watch(lf *File) {
	if lf.watch != nil || lf.gone != nil {
		return
	}
	lf.watch = w.tryAdd(lf)
	if lf.watch != nil {
		lf.checkInode()
	}
}

// tryAdd returns a new watch of the file, or nil if events are disabled or the system refuses.
func (w *watcher) tryAdd(lf *File) *fswatch.Watch {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.disabled || time.Now().Before(w.retryAt) {
		return nil
	}
	watch, err := w.add(lf)
	if err != nil {
		w.retryAt = time.Now().Add(watchRetryDelay)
	}
	if !errors.Is(err, errors.ErrUnsupported) { // On a platform without events, polling is normal.
		w.reportHealth(err)
	}
	return watch
}

// reportHealth tells the observer when watches begin to fail, and when they work again. err is the result of the
// latest attempt to add one. The watcher's mutex must be held.
func (w *watcher) reportHealth(err error) {
	failed := err != nil
	if failed == w.degraded {
		return
	}
	w.degraded = failed
	ev := core.Event{Type: core.EventRecovered}
	if failed {
		ev = core.Event{Type: core.EventDegraded, Err: fmt.Errorf("waiting by polling: %w", err)}
	}
	w.tasks.Go(func() { w.observer.Observe(context.Background(), ev) }) // Not with a mutex held.
}

func (w *watcher) add(lf *File) (_ *fswatch.Watch, err error) {
	if remote := lf.dir.Remote(); remote != "" {
		return nil, fmt.Errorf("a file system of type %s does not report what other machines do", remote)
	}
	if w.system == nil {
		w.system, err = fswatch.New()
		if err != nil {
			return nil, err
		}
	}
	return w.system.Add(lf.OS.FD(), lf.OS.Path(), func(what fswatch.Event) { w.deliver(lf, what) })
}

// deliver receives an event. One goroutine receives the events of all files, so it must not
// wait for the mutex of one, whose holder may be blocked by the disk.
func (w *watcher) deliver(lf *File, what fswatch.Event) {
	if !w.files.Retain(lf) {
		return // The file is closed.
	}
	if what == fswatch.Freed && lf.mu.TryLock() { // Waking the waiters does not block.
		lf.wakeLocal()
		lf.mu.Unlock()
		w.files.Put(lf)
		return
	}
	pending := lf.events.Or(uint32(what))
	if pending != 0 { // The goroutine that was started for the pending events will see this one too.
		w.files.Put(lf)
		return
	}
	w.tasks.Go(func() { w.handle(lf) }) // It takes over the reference.
}

// handle handles the pending events of a file, and drops a reference to it.
func (w *watcher) handle(lf *File) {
	defer w.files.Put(lf)
	what := fswatch.Event(lf.events.Swap(0))
	if what&fswatch.Changed != 0 {
		lf.Verify()
	}
	if what&fswatch.Freed != 0 {
		lf.mu.Lock()
		defer lf.mu.Unlock()
		lf.wakeLocal()
	}
}

// close stops the events. deliver is not called after it has returned.
func (w *watcher) close() error {
	w.mu.Lock()
	system := w.system
	w.system = nil
	w.disabled = true
	w.mu.Unlock()
	if system == nil {
		return nil
	}
	return system.Close()
}
