package locks

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/etcd/internal/conn"
)

// watchIdleTimeout is how long a watch stays open without waiters.
const watchIdleTimeout = 10 * time.Second

// A watcher has the watches of one history of etcd. They share one stream, and their reads share
// transactions, so that no number of waits can keep a renewal from the server.
//
// A member that hangs sends no events and no error. So the watcher reads each queue that has been silent
// for pollEvery, and gives the stream up if an event or the confirmation of a watch is overdue.
type watcher struct {
	m         *Manager
	history   *conn.History
	ctx       context.Context
	pollEvery time.Duration
	wake      chan struct{} // has a value if there are new watches or requested reads

	mu         sync.Mutex
	watches    map[string]*watch // by prefix
	requested  map[*watch]struct{}
	stream     *conn.Stream // or nil
	lastOpened time.Time    // when the server last confirmed a watch, or the stream began
}

// watcherOf returns the watcher of a history, or nil if the history has ended.
func (m *Manager) watcherOf(h *conn.History) *watcher {
	m.mu.Lock()
	defer m.mu.Unlock()
	if h.Context().Err() != nil {
		return nil
	}
	if m.watcher == nil || m.watcher.history != h {
		ctx, end := m.within(h)
		all := &watcher{
			m: m, history: h, ctx: ctx, pollEvery: min(m.cfg.Lease/3, 2*time.Second), wake: make(chan struct{}, 1),
			watches: make(map[string]*watch), requested: make(map[*watch]struct{}),
		}
		m.watcher = all
		m.background.Go(func() {
			defer end(nil)
			all.run()
		})
	}
	return m.watcher
}

// addWaiter adds a waiter to the watch of its object, which it starts if there is none.
func (all *watcher) addWaiter(c *claim, read snapshot) (*watch, <-chan struct{}) {
	all.mu.Lock()
	defer all.mu.Unlock()
	w := all.watches[c.prefix]
	if w == nil {
		ctx, stop := context.WithCancel(all.ctx)
		w = &watch{prefix: c.prefix, stop: stop, waiters: make(map[string]chan struct{}), heardAt: time.Now()}
		all.watches[c.prefix] = w
		all.m.background.Go(func() { w.follow(ctx, all) })
		driver.Signal(all.wake)
	}
	return w, w.addWaiter(c, read)
}

// currentStream returns the stream for the next watch.
func (all *watcher) currentStream() *conn.Stream {
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.stream == nil {
		all.stream = conn.NewStream(all.m.conn, all.history)
		all.lastOpened = time.Now()
	}
	return all.stream
}

// drop closes a stream, if it is not nil. Its watches then open on the next one.
func (all *watcher) drop(stream *conn.Stream) {
	all.mu.Lock()
	if all.stream == stream {
		all.stream = nil
	}
	all.mu.Unlock()
	if stream != nil {
		stream.Close()
	}
}

func (all *watcher) noteOpened() {
	all.mu.Lock()
	defer all.mu.Unlock()
	all.lastOpened = time.Now()
}

func (all *watcher) requestRead(w *watch) {
	all.mu.Lock()
	defer all.mu.Unlock()
	all.requested[w] = struct{}{}
	driver.Signal(all.wake)
}

// run reads the queues that need it, until the watcher ends.
func (all *watcher) run() {
	var tick <-chan time.Time // nil while there are no watches
	for {
		select {
		case <-all.wake:
		case <-tick:
			tick = nil
			all.drop(all.review())
		case <-all.ctx.Done():
			all.drop(all.currentStream())
			return
		}
		all.mu.Lock()
		due := slices.Collect(maps.Keys(all.requested))
		all.requested = make(map[*watch]struct{})
		if tick == nil && len(all.watches) > 0 {
			tick = time.After(all.pollEvery / 4)
		}
		all.mu.Unlock()

		sent, reads := time.Now(), make([]clientv3.Op, len(due))
		for i, w := range due {
			reads[i] = clientv3.OpGet(w.prefix, clientv3.WithPrefix())
		}
		all.m.conn.Each(all.ctx, reads, func(i int, read conn.Outcome) {
			if all.ctx.Err() == nil { // Otherwise the read may be from the next history.
				due[i].setRead(read, sent)
			}
		})
	}
}

// review stops idle watches, and requests a read for silent ones. It returns the stream if that hangs. The
// client opens one watch at a time, so a watch is not overdue while others are being confirmed.
func (all *watcher) review() (hanging *conn.Stream) {
	all.mu.Lock()
	defer all.mu.Unlock()
	for prefix, w := range all.watches {
		w.mu.Lock()
		switch {
		case len(w.waiters) == 0 && time.Since(w.lastUsed) > watchIdleTimeout:
			delete(all.watches, prefix)
			w.stop()
		case time.Since(w.heardAt) >= all.pollEvery:
			all.requested[w] = struct{}{}
		}
		if w.state == opening && min(time.Since(w.stateSince), time.Since(all.lastOpened)) > all.pollEvery ||
			!w.missedAt.IsZero() && time.Since(w.missedAt) > all.pollEvery/4 {
			hanging = all.stream
		}
		w.mu.Unlock()
	}
	return hanging
}
