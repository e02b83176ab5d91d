package record

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
)

const (
	// maxWatches bounds the watches of a provider. The waiters for further objects poll.
	maxWatches = 1024

	// watchLinger is how long a watch stays open after its last waiter, because on a busy lock the next
	// one follows soon. It is short, because each open change stream of MongoDB costs the server work for each write.
	watchLinger = 200 * time.Millisecond
)

// A watchSet has the watches of a provider whose store is a Watcher: one for each record that has waiters.
//
// Watches only shorten waits. An event puts the record into the cache and wakes waiters, which then
// treat it like any cached record; see batchWriter.loadCached. So a lost, delayed or repeated event cannot break exclusion.
type watchSet struct {
	p     *backend
	limit int

	mu       sync.Mutex
	byKey    map[string]*watch
	degraded bool // the observer knows that a watch has failed, and no event has arrived since
}

// A watch is guarded by watchSet.mu.
type watch struct {
	key     string
	cancel  context.CancelFunc
	waiters int
	linger  *time.Timer   // closes the watch; nil while it has waiters
	reread  chan struct{} // closed when the waiters must read the record; nil while the watch is down
}

// join returns the watch of a record, which the caller must pass to leave. It returns nil if the
// store is no Watcher, or if there are too many watches.
func (ws *watchSet) join(key string) *watch {
	store, ok := ws.p.store.(Watcher)
	if !ok {
		return nil
	}
	ws.mu.Lock()
	defer ws.mu.Unlock()
	w := ws.byKey[key]
	if w == nil {
		w = ws.open(store, key)
	}
	if w == nil {
		return nil
	}
	w.waiters++
	if w.linger != nil { // The watch was idle, and about to be closed.
		w.linger.Stop()
		w.linger = nil
	}
	return w
}

// open starts a watch. It returns nil if too many are in use, or if the provider is closed. The caller holds ws.mu.
func (ws *watchSet) open(store Watcher, key string) *watch {
	if len(ws.byKey) >= ws.limit && !ws.closeOneIdle() {
		return nil
	}
	if err := ws.p.requests.begin(); err != nil {
		return nil
	}
	ctx, cancel := context.WithCancel(ws.p.requests.ctx)
	w := &watch{key: key, cancel: cancel, reread: make(chan struct{})}
	ws.byKey[key] = w
	go ws.run(ctx, store, w)
	return w
}

// leave undoes join. After its last waiter, a watch stays open briefly for the next one. w may be nil.
func (ws *watchSet) leave(w *watch) {
	if w == nil {
		return
	}
	ws.mu.Lock()
	defer ws.mu.Unlock()
	w.waiters--
	if w.waiters == 0 {
		w.linger = time.AfterFunc(watchLinger, func() {
			ws.mu.Lock()
			defer ws.mu.Unlock()
			ws.closeIfIdle(w)
		})
	}
}

// closeIfIdle closes a watch that has no waiters, and reports whether it did. The caller holds ws.mu.
func (ws *watchSet) closeIfIdle(w *watch) bool {
	if w.waiters > 0 || ws.byKey[w.key] != w {
		return false
	}
	w.linger.Stop()
	w.cancel()
	delete(ws.byKey, w.key)
	return true
}

func (ws *watchSet) closeOneIdle() bool {
	for _, w := range ws.byKey {
		if ws.closeIfIdle(w) {
			return true
		}
	}
	return false
}

// close stops the timers of the watches, when the provider has no waiters any more.
func (ws *watchSet) close() {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	for _, w := range ws.byKey {
		ws.closeIfIdle(w)
	}
}

// rereadSignal returns a channel that is closed when the waiters of w must read the record. It returns
// nil if w is nil or down, and then they must poll.
func (ws *watchSet) rereadSignal(w *watch) <-chan struct{} {
	if w == nil {
		return nil
	}
	ws.mu.Lock()
	defer ws.mu.Unlock()
	return w.reread
}

// markUp notes that the watch delivers events from now on. Waiters that have relied on it so far read the record.
func (ws *watchSet) markUp(w *watch) { ws.replaceRereadSignal(w, make(chan struct{})) }

// markDown notes that the watch has ended. Its waiters read the record, and then poll.
func (ws *watchSet) markDown(w *watch) { ws.replaceRereadSignal(w, nil) }

func (ws *watchSet) replaceRereadSignal(w *watch, next chan struct{}) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if w.reread != nil {
		close(w.reread)
	}
	w.reread = next
}

// run keeps a watch open until ctx ends. Whenever the store ends the watch, run opens it again after a backoff.
func (ws *watchSet) run(ctx context.Context, store Watcher, w *watch) {
	defer ws.p.requests.end()
	retry := driver.Backoff{Min: 100 * time.Millisecond, Max: 5 * time.Second}
	for {
		began := time.Now()
		err := store.Watch(ctx, w.key, ws.p.cache.get(w.key).Record, func(r Record) {
			ws.report(ctx, nil) // An event has arrived, so any failure that was reported is over.
			if usable := ws.deliver(w.key, r); !usable {
				ws.markUp(w) // That makes the waiters read the record.
			}
		})
		if ctx.Err() != nil {
			return
		}
		ws.markDown(w)
		if time.Since(began) > retry.Max { // The watch has worked for a while.
			retry.Reset()
		}
		pause := retry.Next()
		if isPermanent(err) { // Somebody must fix the cause first, so a quick retry is useless.
			pause = time.Minute
		}
		if err != nil {
			ws.report(ctx, fmt.Errorf("waiters poll, because the watch has failed: %w", err))
		}
		if driver.Sleep(ctx, pause) != nil {
			return
		}
		ws.markUp(w)
	}
}

// deliver caches the record of an event and wakes waiters. It reports false if the event has no usable record.
//
// Besides the new holders it wakes the first local waiter, which needs no request to check whether an
// external holder has left, and when the leases of the current holders expire.
func (ws *watchSet) deliver(key string, r Record) bool {
	if r.Version != 0 && r.Version < ws.p.cache.get(key).Version {
		return true // The event is outdated.
	}
	s, err := ws.p.loadState(key, r)
	if err != nil || r.Version == 0 {
		return false
	}
	ws.p.cache.putEvent(key, r)
	ws.p.waiters.wakeHolders(s)
	ws.p.waiters.wakeFirst(s)
	ws.p.waiters.wakeOverflow(key, s)
	return true
}

// report notifies the observer when watches begin to fail with err, and when they work again.
func (ws *watchSet) report(ctx context.Context, err error) {
	ws.mu.Lock()
	changed := ws.degraded != (err != nil)
	ws.degraded = err != nil
	ws.mu.Unlock()
	if changed && err != nil {
		ws.p.engine.Observe(ctx, core.Event{Type: core.EventDegraded, Err: err})
	} else if changed {
		ws.p.engine.Observe(ctx, core.Event{Type: core.EventRecovered})
	}
}
