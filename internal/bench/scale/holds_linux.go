package scale

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/internal/backends"
)

// A Cost is what one of many holds, or waiters, of one process costs: the growth divided by their number.
type Cost struct {
	Count     int
	Lost      int           // holds that were not renewed in time
	Heap      float64       // bytes
	ServerCPU time.Duration // in an idle second, of the busiest server; 0 if it was not measured
}

// heap returns the bytes that this process uses, once work in the background has finished.
func (m *measurement) heap(ctx context.Context) float64 {
	m.settle(ctx)
	runtime.GC()
	runtime.GC() // Collect what cleanups have released.
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return float64(stats.HeapAlloc)
}

// holds acquires few holds, measures a waiter for each of them in another provider, and then measures many holds.
func (m *measurement) holds(ctx context.Context) error {
	baseline := m.baseline(ctx)
	p, err := openAndConnect(ctx, m.url, nil)
	if err != nil {
		return err
	}
	defer p.Close() // The servers are discarded, so a hold that is not released in time does no harm.
	few, many := max(m.FewHolds/m.backend.fewer, 1), max(m.ManyHolds/m.backend.fewer, 2)
	h := &holder{provider: p, handles: make([]distlock.Handle, 0, many)}

	if err := h.acquire(ctx, few); err != nil {
		return err
	}
	few = len(h.handles)

	// A failure of the waiters leaves the holds to be measured.
	waiters, withWaiters, waitErr := m.waiters(ctx, few)
	if waitErr == nil {
		m.result.Waiters = &waiters
	}
	// What the waiters leave behind is not a cost of the further holds.
	afterWaiters := m.heap(ctx)
	if err := h.acquire(ctx, many); err != nil {
		return errors.Join(waitErr, err)
	}
	many = len(h.handles)
	if many == few {
		return errors.Join(waitErr, fmt.Errorf("only %d holds in %v", few, h.took))
	}
	c := Cost{Count: many, Heap: (m.heap(ctx) - afterWaiters) / float64(many-few)}
	c.ServerCPU = m.watchCPU(ctx, m.backend.renewal).Minus(baseline).Max() / time.Duration(many)
	waiters.ServerCPU = max(withWaiters-baseline.Max()-c.ServerCPU*time.Duration(few), 0) / time.Duration(few)
	if ctx.Err() != nil {
		return errors.Join(waitErr, ctx.Err())
	}
	c.Lost = h.lost()
	m.result.Holds = &c
	return waitErr
}

// waiters lets a new provider wait for each of the first n locks. It also returns the CPU time that the
// busiest server uses in a second meanwhile.
func (m *measurement) waiters(ctx context.Context, n int) (c Cost, cpu time.Duration, err error) {
	var waiting atomic.Int64
	p, err := openAndConnect(ctx, m.url, &distlock.Options{Observer: distlock.ObserverFunc(func(_ context.Context, e distlock.Event) {
		if e.Type == distlock.EventWaiting {
			waiting.Add(1)
		}
	})})
	if err != nil {
		return c, 0, err
	}
	defer func() { err = errors.Join(err, p.Close()) }()
	before := m.heap(ctx)
	waiting.Store(0)

	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	for i := range n {
		wg.Go(func() {
			_, err := p.NewLock(holdName(i)).Acquire(ctx)
			cancel(errors.Join(errors.New("a waiter has stopped waiting"), err))
		})
	}
	for waiting.Load() < int64(n) && ctx.Err() == nil {
		sleep(ctx, time.Millisecond)
	}
	c = Cost{Count: n, Heap: (m.heap(ctx) - before) / float64(n)}
	return c, m.watchCPU(ctx, m.backend.renewal).Max(), context.Cause(ctx)
}

// openAndConnect returns a provider that has acquired and released a lock.
func openAndConnect(ctx context.Context, url string, opts *distlock.Options) (distlock.Provider, error) {
	p, err := backends.Open(ctx, url, opts)
	if err != nil {
		return nil, err
	}
	if err := distlock.Do(ctx, p.NewLock(fmt.Sprint("connect-", os.Getpid())), func(context.Context) error { return nil }); err != nil {
		return nil, errors.Join(err, p.Close())
	}
	return p, nil
}

const (
	// inFlight is how many goroutines of a process acquire at a time, so that their requests can be batched.
	inFlight = 64

	// acquireFor ends the acquiring of holds. The tables then show how many were reached.
	acquireFor = 20 * time.Second
)

// A holder is a provider with many holds.
type holder struct {
	provider distlock.Provider
	handles  []distlock.Handle
	took     time.Duration // to acquire all of them
}

func holdName(i int) string { return fmt.Sprint("hold-", i) }

// acquire adds holds until there are n, or until acquireFor has been used up.
func (h *holder) acquire(ctx context.Context, n int) error {
	var g errgroup.Group
	g.SetLimit(inFlight)
	start := time.Now()
	for i := len(h.handles); i < n && h.took+time.Since(start) < acquireFor; i++ {
		h.handles = append(h.handles, nil) // The capacity is enough for all, so element stays valid.
		element := &h.handles[i]
		g.Go(func() (err error) {
			*element, err = h.provider.NewLock(holdName(i)).Acquire(ctx)
			return err
		})
	}
	err := g.Wait()
	h.took += time.Since(start)
	return err
}

func (h *holder) lost() (n int) {
	for _, handle := range h.handles {
		if handle.Err() != nil {
			n++
		}
	}
	return n
}
