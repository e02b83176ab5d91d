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

// result returns x.maxAge, or nil if x is nil.
func (x *plannedPoll) result() <-chan time.Duration {
	if x == nil {
		return nil
	}
	return x.maxAge
}

// add plans a poll, which the caller must pass to remove. It returns nil if the waiter should read by itself.
func (ps *pollSet) add(key string, pause time.Duration) *plannedPoll {
	if _, ok := ps.p.store.(Batcher); !ok || pause < ps.p.opts.Poll/2 {
		return nil
	}
	x := &plannedPoll{key: key, pause: pause, from: time.Now().Add(pause / 2), maxAge: make(chan time.Duration, 1)}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	ps.planned[x] = true
	return x
}

// remove undoes add. x may be nil.
func (ps *pollSet) remove(x *plannedPoll) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	delete(ps.planned, x)
}

// take removes x and the polls that may go with it, and returns them by key. It returns nil if x was taken before.
func (ps *pollSet) take(x *plannedPoll) map[string][]*plannedPoll {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if !ps.planned[x] {
		return nil
	}
	delete(ps.planned, x)
	taken := map[string][]*plannedPoll{x.key: {x}}
	now := time.Now()
	for other := range ps.planned {
		if other.key != x.key && len(taken) < maxPolls && !now.Before(other.from) {
			delete(ps.planned, other)
			taken[other.key] = append(taken[other.key], other)
		}
	}
	return taken
}

// read carries out a poll that is due, or waits for the read that has taken it. It returns the age up to which
// the waiter should accept a cached record.
func (ps *pollSet) read(ctx context.Context, x *plannedPoll) time.Duration {
	if time.Since(ps.p.cache.get(x.key).at) < x.pause/2 { // Another waiter for this record has just read it.
		return x.pause / 2
	}
	taken := ps.take(x)
	sent := time.Now()
	if len(taken) > 1 {
		ps.fillCache(ctx, slices.Collect(maps.Keys(taken)))
	}
	for _, polls := range taken {
		for _, other := range polls {
			other.maxAge <- time.Since(sent) + other.pause/3
		}
	}
	select {
	case maxAge := <-x.maxAge:
		return maxAge
	case <-ctx.Done():
		return 0
	}
}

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
