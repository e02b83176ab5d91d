//go:build linux

// Package compare measures distlock and other lock libraries under the same kinds of work.
//
// The libraries take turns in short rounds, so that other load on the machine affects all of them,
// and the median of the rounds counts.
package compare

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"runtime"
	"slices"
	"time"

	"github.com/distlock/distlock-go/internal/backends"
)

// Ours is the name of distlock among the libraries.
const Ours = "distlock"

// Limit is the name of a figure that no library can beat: one hold and two round trips for each pair, or one on a
// busy name. It is measured like a library, because sleeps and proxies take longer than they are told to.
const Limit = "limit"

// A client is what one process would have of a library: a provider, or a pool of connections.
type client struct {
	// acquire waits for the lock with that name.
	acquire func(ctx context.Context, name string) (release func() error, err error)
	close   func() error
}

// A Library is distlock or a peer.
type Library struct {
	Name string

	// open returns a new client. A library that waits by polling pauses for retry between two attempts.
	// With a retry of 0 the library has its defaults, as far as they allow a hold and a wait of half a minute.
	open func(ctx context.Context, at backends.Endpoint, retry time.Duration) (client, error)
}

// Open returns the functions of a new client, for measurements of other packages. A library that waits by polling
// pauses for retry between two attempts.
func (l Library) Open(ctx context.Context, at backends.Endpoint, retry time.Duration) (acquire Acquire, closeClient func() error, err error) {
	c, err := l.open(ctx, at, retry)
	return c.acquire, c.close, err
}

// Acquire waits for the lock with that name.
type Acquire = func(ctx context.Context, name string) (release func() error, err error)

// A Backend is a kind of server, with the libraries that are compared on it.
type Backend struct {
	backends.Backend
	Libraries []Library

	settle time.Duration // how much longer than usual a waiter needs until it is idle
	evicts bool          // the Redis server has the policy volatile-lru
}

// Backends returns the backends that are measured. Distlock is the first library of each.
func Backends() (all []Backend) {
	redsync := Library{"redsync", openRedsync}
	peers := map[string]Backend{
		"redis":    {Libraries: []Library{{"redislock", openRedislock}, {"rueidislock", openRueidislock}, redsync}},
		"postgres": {Libraries: []Library{{"pg_advisory_lock", openAdvisory}}},
		"table":    {Libraries: []Library{{"pglock", openPglock}}},
		"file":     {Libraries: []Library{{"flock.Lock", openFlock}, {"flock.TryLockContext", openPollingFlock}}},
		"redlock":  {Libraries: []Library{redsync}},
		"etcd":     {Libraries: etcdPeers(), settle: 110 * time.Millisecond}, // etcd serves a watch that begins in the past only every 100 ms.
	}
	for _, b := range backends.All() {
		if b.Bench != nil {
			b.Title = cmp.Or(b.Bench.Heading, b.Title)
			all = append(all, Backend{b, append([]Library{{Ours, openDistlock}}, peers[b.Name].Libraries...), peers[b.Name].settle, false})
		}
		if b.Name == "redis" {
			evicting := all[len(all)-1]
			evicting.Name = "redis-lru"
			evicting.Title = "Redis, volatile-lru"
			evicting.evicts = true
			all = append(all, evicting)
		}
	}
	return all
}

// A Method says how long to measure.
type Method struct {
	Rounds    int
	MaxRounds int // for a headline, which gets further rounds until its medians are steady
	Round     time.Duration
}

// A Figure is the median of one library's rounds.
type Figure struct {
	Library string
	Time    time.Duration

	// The cost of one pair, which depends less on other load than Time does. It is 0 for a work that
	// counts no pairs.
	ClientCPU, ServerCPU time.Duration
	Allocations          float64
}

// IsPeer reports whether the figure is that of another library.
func (f Figure) IsPeer() bool { return f.Library != Ours && f.Library != Limit }

// A Row has the figures of all libraries for one kind of work.
type Row struct {
	Work     string
	Figures  []Figure
	Unsteady bool `json:",omitempty"` // the work is a headline, and MaxRounds were not enough
}

// Time returns the figure of a library, or 0 if the row has none.
func (r Row) Time(library string) time.Duration {
	for _, f := range r.Figures {
		if f.Library == library {
			return f.Time
		}
	}
	return 0
}

// BestPeer returns the lowest figure of a library other than distlock, and the ratio of distlock's
// figure to it. The ratio is 0 if the row lacks one of the two.
func (r Row) BestPeer() (best Figure, ratio float64) {
	for _, f := range r.Figures {
		if f.IsPeer() && (best.Time == 0 || f.Time < best.Time) {
			best = f
		}
	}
	if best.Time == 0 {
		return best, 0
	}
	return best, float64(r.Time(Ours)) / float64(best.Time)
}

// OverLimit returns the ratio of distlock's figure to the limit, or 0 if the row has no limit.
func (r Row) OverLimit() float64 {
	if r.Time(Limit) == 0 {
		return 0
	}
	return float64(r.Time(Ours)) / float64(r.Time(Limit))
}

// stuckAfter is by how much a round may overrun before it is cancelled.
const stuckAfter = 30 * time.Second

// Measure runs one kind of work with each library.
func (m Method) Measure(ctx context.Context, d *backends.Deployment, w Work, libraries []Library) (row Row, err error) {
	at := d.Endpoint
	if w.measure == nil {
		return m.longHandOver(ctx, at, w, libraries)
	}
	isHeadline := w.Headline && len(libraries) > 1 // The README has no row for a backend without another library.
	if w.RoundTrip > 0 {
		if at, err = d.Distant(w.RoundTrip); err != nil {
			return row, err
		}
	}
	if trips := w.leastRoundTrips(); trips > 0 {
		limit, stop, err := startLimit(w.RoundTrip, trips)
		if err != nil {
			return row, err
		}
		defer stop()
		libraries = append(slices.Clip(libraries), limit)
	}
	clients := make([][]client, len(libraries))
	defer func() {
		for _, c := range slices.Concat(clients...) {
			err = errors.Join(err, c.close())
		}
	}()
	for i, library := range libraries {
		for range w.clients {
			c, err := library.open(ctx, at, w.retry)
			if err != nil {
				return row, fmt.Errorf("%s: %w", library.Name, err)
			}
			clients[i] = append(clients[i], c)
		}
	}

	rounds := make([][]Figure, len(libraries))
	isUnsteady := func() bool { return isHeadline && slices.ContainsFunc(rounds, hasUnsteadyMedian) }
	needsMore := func(round int) bool { return round <= m.MaxRounds && isUnsteady() }
	for round := 0; round <= m.Rounds || needsMore(round); round++ {
		m := m
		if round == 0 {
			m.Round *= time.Duration(1 + w.warmUp)
		}
		for turn := range libraries {
			i := (turn + round) % len(libraries) // No library always runs first.
			open := func(ctx context.Context) (client, error) { return libraries[i].open(ctx, at, w.retry) }
			f, err := m.round(ctx, d, w, clients[i], open, libraries[i].Name+"-"+w.Name)
			if err != nil {
				return row, fmt.Errorf("%s: %w", libraries[i].Name, err)
			}
			if round > 0 { // The first round connects, and loads scripts and statements.
				rounds[i] = append(rounds[i], f)
			}
		}
	}
	row.Work = w.Name
	row.Unsteady = isUnsteady()
	for i, library := range libraries {
		row.Figures = append(row.Figures, Figure{
			Library:     library.Name,
			Time:        medianOf(rounds[i], func(f Figure) time.Duration { return f.Time }),
			ClientCPU:   medianOf(rounds[i], func(f Figure) time.Duration { return f.ClientCPU }),
			ServerCPU:   medianOf(rounds[i], func(f Figure) time.Duration { return f.ServerCPU }),
			Allocations: medianOf(rounds[i], func(f Figure) float64 { return f.Allocations }),
		})
	}
	return row, nil
}

func (m Method) round(ctx context.Context, d *backends.Deployment, w Work, clients []client, open func(context.Context) (client, error), name string) (Figure, error) {
	runtime.GC() // No library pays for the garbage of another.
	// The context has no deadline, because some libraries would shorten their lease to it.
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer time.AfterFunc(m.Round+stuckAfter, func() { cancel(errors.New("the round is stuck")) }).Stop()
	r := &round{Work: w, all: clients, open: open, name: name, length: m.Round, fail: cancel}
	var before, after runtime.MemStats
	servers := d.CPU().Sum()
	runtime.ReadMemStats(&before)
	own := backends.ProcessCPU(os.Getpid())
	f := Figure{Time: w.measure(r, ctx)}
	if pairs := r.pairs.Load(); pairs > 0 {
		f.ClientCPU = (backends.ProcessCPU(os.Getpid()) - own) / time.Duration(pairs)
		runtime.ReadMemStats(&after)
		f.Allocations = float64(after.Mallocs-before.Mallocs) / float64(pairs)
		f.ServerCPU = (d.CPU().Sum() - servers) / time.Duration(pairs)
	}
	return f, context.Cause(ctx)
}

// steadyWithin is by what share a steady median may differ from the one that endless rounds would give.
const steadyWithin = 0.02

// hasUnsteadyMedian reports whether the median time of the rounds is less certain than steadyWithin. Whatever the distribution
// is, the true median lies within √n places of the middle of n sorted times, with a probability of about 95 %.
func hasUnsteadyMedian(rounds []Figure) bool {
	var times []float64
	for _, f := range rounds {
		times = append(times, f.Time.Seconds())
	}
	slices.Sort(times)
	middle := len(times) / 2
	places := int(math.Ceil(math.Sqrt(float64(len(times)))))
	if middle+places >= len(times) { // So few rounds prove nothing.
		return true
	}
	margin := steadyWithin * times[middle]
	return times[middle-places] < times[middle]-margin || times[middle+places] > times[middle]+margin
}

func medianOf[T cmp.Ordered](rounds []Figure, field func(Figure) T) T {
	var all []T
	for _, f := range rounds {
		all = append(all, field(f))
	}
	return median(all)
}

func median[T cmp.Ordered](all []T) T {
	slices.Sort(all)
	return all[len(all)/2]
}
