package record

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"
)

// maxPolls is the most records that are polled together. It is far below the size of the cache.
const maxPolls = 512

// A pollSet lets the waiters of a provider poll together, if the store is a Batcher. The first waiter whose
// pause ends also reads for those that have had half of theirs. So their polls soon fall into step.
//
// Such a read only fills the cache. If it fails or returns an old version, each waiter reads by itself.
type pollSet struct {
	p *backend

	mu      sync.Mutex
	planned map[*plannedPoll]bool // those that no read has taken yet
}

// A plannedPoll is the next read of a sleeping waiter.
type plannedPoll struct {
	key    string
	pause  time.Duration
	from   time.Time          // when half of the pause has passed
	maxAge chan time.Duration // gets the waiter's change.maxAge, after the read that has taken this poll
}

// result returns poll.maxAge, or nil if poll is nil.
func (poll *plannedPoll) result() <-chan time.Duration {
	if poll == nil {
		return nil
	}
	return poll.maxAge
}

// add plans a poll, which the caller must pass to remove. It returns nil if the waiter should read by itself.
func (ps *pollSet) add(key string, pause time.Duration) *plannedPoll {
	if _, ok := ps.p.store.(Batcher); !ok || pause < ps.p.opts.Poll/2 {
		return nil
	}
	poll := &plannedPoll{key: key, pause: pause, from: time.Now().Add(pause / 2), maxAge: make(chan time.Duration, 1)}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	ps.planned[poll] = true
	return poll
}

// remove undoes add. poll may be nil.
func (ps *pollSet) remove(poll *plannedPoll) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	delete(ps.planned, poll)
}

// take removes a poll that is due, and the polls of other records that have had half of their pause, so that one
// request can serve them all. It returns them by key, or nil if another waiter has taken the due poll before.
func (ps *pollSet) take(due *plannedPoll) map[string][]*plannedPoll {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if !ps.planned[due] {
		return nil
	}
	delete(ps.planned, due)
	taken := map[string][]*plannedPoll{due.key: {due}}
	now := time.Now()
	for other := range ps.planned {
		if other.key != due.key && len(taken) < maxPolls && !now.Before(other.from) {
			delete(ps.planned, other)
			taken[other.key] = append(taken[other.key], other)
		}
	}
	return taken
}

// read carries out a poll that is due, or waits for the read that has taken it. It returns the age up to which
// the waiter should accept a cached record.
func (ps *pollSet) read(ctx context.Context, due *plannedPoll) time.Duration {
	if time.Since(ps.p.cache.get(due.key).at) < due.pause/2 { // Another waiter for this record has just read it.
		return due.pause / 2
	}
	taken := ps.take(due)
	sent := time.Now()
	if len(taken) > 1 { // For a single record a batch saves nothing, and its waiter reads it.
		ps.fillCache(ctx, slices.Collect(maps.Keys(taken)))
	}
	// Wake the waiters of all these polls, including this one. Each accepts a record that was cached since the read
	// was sent, with a third of its own pause as a margin.
	for _, polls := range taken {
		for _, other := range polls {
			other.maxAge <- time.Since(sent) + other.pause/3
		}
	}
	select {
	case maxAge := <-due.maxAge:
		return maxAge
	case <-ctx.Done():
		return 0
	}
}

// fillCache reads records into the cache, by one request. If that fails, each waiter reads by itself.
func (ps *pollSet) fillCache(ctx context.Context, keys []string) {
	ctx, cancel := context.WithTimeout(ctx, ps.p.queues.stuckLimit())
	defer cancel()
	sent := time.Now()
	found, err := request(ctx, &ps.p.requests, func(ctx context.Context) ([]Record, error) {
		return ps.p.store.(Batcher).ReadAll(ctx, keys)
	})
	if err != nil {
		return
	}
	ps.p.clock.addSample(found[0].Now, sent, time.Now())
	for i, key := range keys {
		ps.p.cache.put(key, found[i], sent)
	}
}
