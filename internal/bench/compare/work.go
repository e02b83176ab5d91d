//go:build linux

package compare

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// A Work is a way to use locks, and a time that is measured meanwhile. A lower time is better.
type Work struct {
	Name      string // for the command line
	Title     string
	RoundTrip time.Duration // added to each request
	Hold      time.Duration // how long each hold lasts
	Headline  bool          // the README shows the work, so a comparison is repeated until its medians are steady

	clients    int
	goroutines int                                         // of each client
	ownNames   bool                                        // each goroutine has a name of its own
	newNames   bool                                        // each acquire has a new name
	inTurn     bool                                        // one goroutine uses the clients in turn
	warmUp     int                                         // by how many rounds the first round is longer, so that pools can grow
	retry      time.Duration                               // see Library.open
	settle     time.Duration                               // of the backend
	measure    func(*round, context.Context) time.Duration // nil: see longHandOver
}

// A library that polls is fastest on a contended lock if its waiters sleep, while one goroutine takes the
// lock again and again. Its waits are shortest if the waiters hardly sleep, and across a network such a poll
// also finds a free lock sooner than its last holder can. Each work uses the better one.
const (
	slowRetry = 20 * time.Millisecond
	fastRetry = time.Millisecond
)

// Lone is the name of the work without any concurrency.
const Lone = "lone"

// Works returns all kinds of work, in the order in which they run.
func Works() []Work {
	pair := (*round).timePerPair
	const network = 2 * time.Millisecond
	const warmUp = 14
	return []Work{
		// This work needs a fresh server, as a user has. The others put PostgreSQL's token sequence far ahead of the clock.
		{Name: "first", Title: "open and first lock, server 50 ms away", RoundTrip: 50 * time.Millisecond, retry: slowRetry, measure: (*round).firstLock},
		{Name: "network-providers", Title: "network: 8 providers, one name", Headline: true, RoundTrip: network, Hold: network, clients: 8, goroutines: 1, retry: fastRetry, measure: pair},
		{Name: "network-hot", Title: "network: 8 goroutines, one name", RoundTrip: network, Hold: network, clients: 1, goroutines: 8, retry: fastRetry, measure: pair},
		{Name: "network-lone", Title: "network: one goroutine", RoundTrip: network, Hold: network, clients: 1, goroutines: 1, retry: fastRetry, measure: pair},
		{Name: "network-new", Title: "network: a new name each time", RoundTrip: network, Hold: network, clients: 1, goroutines: 1, newNames: true, retry: fastRetry, measure: pair},
		{Name: "network-turns", Title: "network: 3 providers in turn", RoundTrip: network, Hold: network, clients: 3, inTurn: true, retry: fastRetry, measure: pair},
		{Name: "network-names", Title: "network: 64 goroutines, a name each", RoundTrip: network, Hold: network, clients: 1, goroutines: 64, ownNames: true, warmUp: warmUp, retry: fastRetry, measure: pair},
		{Name: "fleet", Title: "16 providers, a name each", clients: 16, goroutines: 1, ownNames: true, retry: slowRetry, measure: pair},
		{Name: Lone, Title: "one goroutine", clients: 1, goroutines: 1, retry: slowRetry, measure: pair},
		{Name: "names", Title: "64 goroutines, a name each", clients: 1, goroutines: 64, ownNames: true, warmUp: warmUp, retry: slowRetry, measure: pair},
		{Name: "hot", Title: "8 goroutines of one provider, one name", clients: 1, goroutines: 8, retry: slowRetry, measure: pair},
		{Name: "providers", Title: "4 providers of 4 goroutines, one name", clients: 4, goroutines: 4, retry: slowRetry, measure: pair},
		{Name: "distant", Title: "one goroutine, server 2 ms away", RoundTrip: network, clients: 1, goroutines: 1, retry: slowRetry, measure: pair},
		{Name: "handover", Title: "hand-over to another provider", clients: 2, retry: fastRetry, measure: (*round).handOver},
		{Name: "handover-1s", Title: "hand-over after 1 s, with defaults", Hold: time.Second},
		{Name: "handover-30s", Title: "hand-over after 30 s, with defaults", Hold: 30 * time.Second},
		{Name: "fairness", Title: "longest wait of 16 goroutines", clients: 4, goroutines: 4, retry: fastRetry, measure: (*round).longestWait},
	}
}

// leastRoundTrips returns the round trips of a pair for [Limit], or 0 if the work has no limit. On a busy name, the
// acquire is sent while another client still holds.
func (w Work) leastRoundTrips() int {
	switch {
	case w.RoundTrip == 0 || w.Hold == 0 || w.ownNames:
		return 0
	case w.clients*w.goroutines > 1:
		return 1
	}
	return 2
}

// A round is one library's turn.
type round struct {
	Work
	all    []client
	open   func(context.Context) (client, error) // makes a further client
	name   string                                // of the lock
	length time.Duration
	fail   func(error) // cancels the round

	pairs atomic.Int64
	over  atomic.Bool
	held  atomic.Bool // of the shared name
}

// run calls f in each goroutine of each client, and returns when all calls have returned.
func (r *round) run(ctx context.Context, f func(ctx context.Context, i int, c client, name string)) {
	defer time.AfterFunc(r.length, func() { r.over.Store(true) }).Stop()
	var wg sync.WaitGroup
	for i := range max(r.clients*r.goroutines, 1) {
		name := r.name
		if r.ownNames {
			name = fmt.Sprint(name, "-", i)
		}
		wg.Go(func() {
			ctx, cancel := context.WithCancel(ctx) // Each has its own, like the requests of a server.
			defer cancel()
			f(ctx, i, r.all[i%r.clients], name)
		})
	}
	wg.Wait()
}

// ok fails the round if there is an error.
func (r *round) ok(err error) bool {
	if err != nil {
		r.fail(err)
	}
	return err == nil
}

// timePerPair acquires, holds and releases, and returns the elapsed time divided by the pairs of all
// goroutines. With a shared name, the time ends when the first goroutine stops: the others may be asleep
// then, while the lock is free. With holds that take time, the count begins at the end of the first pair,
// which nobody has handed over.
func (r *round) timePerPair(ctx context.Context) time.Duration {
	var result time.Duration
	var once sync.Once
	start := time.Now()
	var skipped atomic.Pointer[time.Time]
	finish := func() {
		pairs := r.pairs.Load()
		if end := skipped.Load(); end != nil && pairs > 1 {
			start, pairs = *end, pairs-1
		}
		result = time.Since(start) / time.Duration(max(pairs, 1))
	}
	r.run(ctx, func(ctx context.Context, _ int, c client, name string) {
		for turn := 0; ; turn++ {
			if r.newNames {
				name = fmt.Sprint(r.name, "-", rand.Uint64())
			}
			if r.inTurn {
				c = r.all[turn%r.clients]
			}
			release, err := c.acquire(ctx, name)
			if !r.ok(err) {
				return
			}
			time.Sleep(r.Hold)
			if !r.ok(release()) {
				return
			}
			if r.pairs.Add(1) == 1 && r.Hold > 0 {
				skipped.Store(new(time.Now()))
			}
			if r.over.Load() {
				break
			}
		}
		if !r.ownNames {
			once.Do(finish)
		}
	})
	once.Do(finish)
	return result
}

// longestWait holds the lock for a millisecond each time, and returns the longest time that an acquire
// took. It also checks that the library, as it is configured here, excludes.
func (r *round) longestWait(ctx context.Context) time.Duration {
	longest := make([]time.Duration, r.clients*r.goroutines)
	r.run(ctx, func(ctx context.Context, i int, c client, name string) {
		for more := true; more; more = !r.over.Load() {
			start := time.Now()
			release, err := c.acquire(ctx, name)
			if !r.ok(err) {
				return
			}
			longest[i] = max(longest[i], time.Since(start))
			if r.held.Swap(true) {
				r.fail(errTwoHolders)
			}
			<-time.After(time.Millisecond)
			r.held.Store(false)
			if !r.ok(release()) {
				return
			}
		}
	})
	return slices.Max(longest)
}

var errTwoHolders = errors.New("two goroutines held the lock at the same time")

// handOver returns the median time from the call of a release until the acquire of another client returns.
func (r *round) handOver(ctx context.Context) time.Duration {
	var times []time.Duration
	for start := time.Now(); len(times) == 0 || time.Since(start) < r.length; {
		// The waiter is queued by then. The random part avoids a fixed phase with a waiter that polls.
		took, err := handOver(ctx, r.all[0], r.all[1], r.name, r.settle+20*time.Millisecond+rand.N(10*time.Millisecond))
		if !r.ok(err) {
			return 0
		}
		times = append(times, took)
	}
	return median(times)
}

// firstLock returns the time from the start of a new client until it holds a lock, as in a short-lived process.
func (r *round) firstLock(ctx context.Context) time.Duration {
	start := time.Now()
	c, err := r.open(ctx)
	if !r.ok(err) {
		return 0
	}
	release, err := c.acquire(ctx, r.name)
	took := time.Since(start)
	if r.ok(err) {
		r.ok(release())
	}
	r.ok(c.close())
	return took
}
