package status

import (
	"context"
	"sync"
	"time"
)

// A Cache shares the reads of a source among any number of viewers. It reads only for a viewer, and one
// read at a time. After a read the backend has a rest: the interval, or as long as the read took, up to maxRest.
type Cache struct {
	// BilledInterval is the least interval if the backend bills its requests. It must be set before the first view.
	BilledInterval time.Duration

	source *Source
	ctx    context.Context // ends at Close
	cancel context.CancelFunc
	reads  sync.WaitGroup

	mu        sync.Mutex
	interval  time.Duration // grows to BilledInterval once the backend is open
	last      *Snapshot     // nil before the first result
	lastReply time.Time     // when the last read that succeeded began
	reading   chan struct{} // is closed when the read in progress ends; nil: there is none
	silence   error         // why the read in progress has given up, or nil
	histories histories
}

// A View is what a cache knows.
type View struct {
	// Snapshot is never nil. While Pending is true, it only names the backend.
	*Snapshot

	Pending   bool      // There is no result that is recent enough, and a read is in progress.
	Slow      bool      // The snapshot is not recent, and a read is in progress.
	LastReply time.Time // when the last read that succeeded began, or zero
}

const (
	// briefWait is how long a viewer waits for what would only improve the answer.
	briefWait = time.Second

	// maxRest bounds how much a slow read delays the next one. The process may have been paused during the read.
	maxRest = 30 * time.Second

	// recentAge is how long a snapshot is recent although the next one is late, and maxAge is how long it is shown at all.
	recentAge = 7 * time.Second
	maxAge    = 5 * time.Minute
)

// NewCache returns a cache, which uses the source until Close.
func NewCache(source *Source, interval time.Duration) *Cache {
	c := &Cache{source: source, interval: interval, histories: newHistories()}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	return c
}

// Close ends the reads, and waits for them. No call may be in progress.
func (c *Cache) Close() {
	c.cancel()
	c.reads.Wait()
}

// View returns the latest snapshot, and starts a read if the backend has had its rest. Unless the snapshot
// is recent, View waits long enough for a silent backend to be found out. So only a backend that does
// reply, but slowly, gives a view that is Slow or Pending.
func (c *Cache) View(ctx context.Context) View {
	c.mu.Lock()
	if c.reading == nil && c.isDue() {
		c.reading = make(chan struct{})
		c.reads.Go(c.read)
	}
	reading, wait := c.reading, briefWait
	if c.isLate(recentAge) && c.silence == nil {
		wait = c.source.timeout + 2*briefWait
	}
	c.mu.Unlock()

	if reading != nil {
		select {
		case <-reading:
		case <-time.After(wait):
		case <-ctx.Done():
		}
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	v := View{Snapshot: c.last, LastReply: c.lastReply, Slow: c.isLate(recentAge)}
	if c.silence != nil && (c.last == nil || c.last.Err == nil) {
		v.Snapshot, v.Slow = c.source.blank(), false
		v.Err = c.silence
	} else if c.silence == nil && c.isLate(maxAge) {
		v.Snapshot, v.Pending = c.source.blank(), true
	}
	return v
}

// isDue reports whether the backend has had its rest.
func (c *Cache) isDue() bool {
	return c.last == nil || time.Since(c.last.Time) >= max(c.period(), c.last.Took+c.interval)
}

// isLate reports whether the next snapshot would have been there for d, had its read begun when it was due.
func (c *Cache) isLate(d time.Duration) bool {
	return c.last == nil || time.Since(c.last.Time) >= c.period()+c.took()+d
}

// period returns the time from the beginning of the last read to the end of the rest after it.
func (c *Cache) period() time.Duration {
	if c.last.Err != nil {
		return c.last.Took + c.interval
	}
	return c.took() + max(c.interval, c.took())
}

// took returns how long a read is expected to take.
func (c *Cache) took() time.Duration { return min(c.last.Took, maxRest) }

func (c *Cache) read() {
	c.mu.Lock()
	this := c.reading
	c.mu.Unlock()
	snap := c.source.read(c.ctx, nil, func(err error) {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.reading == this {
			c.silence = err
		}
	})
	c.mu.Lock()
	defer c.mu.Unlock()
	if snap.Err == nil {
		c.lastReply = snap.Time
	}
	if c.source.isBilled() {
		c.interval = max(c.interval, c.BilledInterval)
	}
	c.last, c.reading, c.silence, c.histories.budget = snap, nil, nil, historyBudget
	close(this)
}
