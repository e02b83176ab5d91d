//go:build unix

package progresstest

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
)

// A program has callers that acquire one object again and again. The first provider is the worker, and the others are its rivals.
type program struct {
	name          string
	worker, rival func(p core.Provider, name string) core.Lock
	rivalCallers  int  // in each rival
	permits       int  // how many holds keep the object busy
	rivalsRead    bool // the rivals do not exclude each other
	grants        int  // to the worker, after which the program ends
	keeps         bool // the worker acquires again without a release
	together      int  // the worker takes so many permits by one call of core.Permits; or 0
}

func programs() []program {
	lock := func(p core.Provider, name string) core.Lock { return p.NewLock(name) }
	reader := func(p core.Provider, name string) core.Lock { return core.Reader(p.NewRWLock(name)) }
	writer := func(p core.Provider, name string) core.Lock { return core.Writer(p.NewRWLock(name)) }
	semaphore := func(limit int) func(core.Provider, string) core.Lock {
		return func(p core.Provider, name string) core.Lock { return p.NewSemaphore(name, limit) }
	}
	return []program{
		{name: "lock", worker: lock, rival: lock, rivalCallers: 2, permits: 1, grants: 5},
		{name: "semaphore", worker: semaphore(26), rival: semaphore(26), rivalCallers: 14, permits: 26, grants: 24, keeps: true},
		{name: "permits", worker: semaphore(12), rival: semaphore(12), rivalCallers: 8, permits: 12, grants: 10, together: 10},
		{name: "writer", worker: writer, rival: reader, rivalCallers: 2, permits: 1, rivalsRead: true, grants: 5},
	}
}

// A call is one acquire, and then its hold. The numbers are those of a contest's steps.
type call struct {
	provider  int
	began     int
	waitsFrom int // 0 until the provider has reported the wait
	overtaken int // how many later calls of other providers were granted, since the last grant to this provider
	grantedAt time.Time
	handle    core.Handle
}

// A contest is one run of a program. It releases one hold at a time, and only when the object is busy again and every
// other call has reported its wait. So it sees the grants in their true order, however slow the machine is.
type contest struct {
	program
	t       *testing.T
	ctx     context.Context
	locks   []core.Lock // by provider
	bound   int         // of call.overtaken
	steps   chan func() // what the calls report; only the test's goroutine runs these
	callers sync.WaitGroup

	step    int
	waiting []*call
	holding []*call // that the contest may release, oldest first
	kept    []core.Handle
	served  int // the grants to the worker
	worst   int // the greatest call.overtaken
}

// The bound applies to a process that has had the time to join the server's queue, which no event reports after a local wait.
// So a hold lasts for joinTime once a waiter has been overtaken more than once by each other provider. A slow waiter
// then joins the queue, and a starving one is still overtaken.
const joinTime = 1500 * time.Millisecond

func (pr program) run(t *testing.T, providers []core.Provider, hold time.Duration, bound int) {
	ctx, cancel := context.WithCancel(t.Context())
	c := &contest{program: pr, t: t, ctx: ctx, bound: bound, steps: make(chan func())}
	defer c.finish(cancel)
	c.locks = append(c.locks, pr.worker(providers[0], t.Name()))
	for i, p := range providers[1:] {
		c.locks = append(c.locks, pr.rival(p, t.Name()))
		for range pr.rivalCallers {
			c.begin(i + 1)
			c.await(c.allWait)
		}
	}
	if pr.together > 0 {
		c.collect()
	} else {
		c.begin(0)
	}
	for c.await(c.settled); c.served < pr.grants; c.await(c.settled) {
		oldest := c.holding[0]
		c.holding = c.holding[1:]
		time.Sleep(max(time.Until(oldest.grantedAt.Add(hold)), shortHold))
		if slices.ContainsFunc(c.waiting, func(w *call) bool { return w.overtaken >= len(providers) }) {
			time.Sleep(joinTime)
		}
		require.NoError(t, oldest.handle.Release(ctx))
		c.begin(oldest.provider)
	}
	t.Logf("a waiter was overtaken %d times; the bound is %d", c.worst, bound)
}

func (c *contest) allWait() bool {
	return !slices.ContainsFunc(c.waiting, func(w *call) bool { return w.waitsFrom == 0 })
}

func (c *contest) settled() bool { return c.allWait() && len(c.holding)+len(c.kept) >= c.permits }

// await runs steps until the condition is true.
func (c *contest) await(condition func() bool) {
	for !condition() {
		select {
		case step := <-c.steps:
			c.step++
			step()
		case <-time.After(hangLimit):
			c.t.Fatalf("nothing happens while %d calls hold and %d wait", len(c.holding)+len(c.kept), len(c.waiting))
		}
	}
}

// report passes a step to the test's goroutine, and returns false if the contest is over.
func (c *contest) report(step func()) bool {
	select {
	case c.steps <- step:
		return true
	case <-c.ctx.Done():
		return false
	}
}

func (c *contest) newCall(provider int) *call {
	w := &call{provider: provider, began: c.step}
	c.waiting = append(c.waiting, w)
	return w
}

func (c *contest) begin(provider int) {
	w := c.newCall(provider)
	c.callers.Go(func() { _, _ = c.acquire(c.ctx, w) })
}

// acquire makes a call, and reports its wait and its result.
func (c *contest) acquire(ctx context.Context, w *call) (core.Handle, error) {
	waits := sync.OnceFunc(func() {
		c.callers.Go(func() { c.report(func() { w.waitsFrom = c.step }) })
	})
	h, err := c.locks[w.provider].Acquire(whenWaiting(ctx, waits))
	if !c.report(func() { c.granted(w, h, err) }) && err == nil {
		_ = h.Release(ctx) // The contest is over.
	}
	return h, err
}

func (c *contest) granted(g *call, h core.Handle, err error) {
	require.NoError(c.t, err)
	g.handle = h
	g.grantedAt = time.Now()
	c.waiting = slices.DeleteFunc(c.waiting, func(w *call) bool { return w == g })
	isWorker := g.provider == 0
	collects := isWorker && c.together > 0
	sameCall := collects && c.served > 0 // All permits of one call are one turn.
	for _, w := range c.waiting {
		bothRead := c.rivalsRead && !isWorker && w.provider != 0
		wasFirst := w.waitsFrom != 0 && w.waitsFrom <= g.began
		switch {
		case w.provider == g.provider:
			w.overtaken = 0
		case wasFirst && !bothRead && !sameCall:
			w.overtaken++
			c.worst = max(c.worst, w.overtaken)
			require.LessOrEqual(c.t, w.overtaken, c.bound, "how often provider %d was overtaken, after %d grants to provider 0", w.provider, c.served)
		}
	}
	if isWorker {
		c.served++
	}
	switch {
	case collects:
		c.kept = append(c.kept, h)
	case isWorker && c.keeps:
		c.kept = append(c.kept, h)
		c.begin(0)
	default:
		c.holding = append(c.holding, g)
	}
}

// collect begins the worker's call of core.Permits, which must wait for all its permits from the start.
func (c *contest) collect() {
	s := watchedSemaphore{Semaphore: c.locks[0].(core.Semaphore), contest: c, calls: make(chan *call, c.together)}
	for range c.together {
		s.calls <- c.newCall(0)
	}
	c.callers.Go(func() {
		if _, err := core.Permits(s, c.together).Acquire(c.ctx); err != nil && c.ctx.Err() == nil {
			c.t.Error(err)
		}
	})
}

// A watchedSemaphore shows a contest each permit of core.Permits.
type watchedSemaphore struct {
	core.Semaphore
	contest *contest
	calls   chan *call
}

func (s watchedSemaphore) Gate() core.Lock { return s.Semaphore.(core.Gated).Gate() }

func (s watchedSemaphore) Acquire(ctx context.Context) (core.Handle, error) {
	return s.contest.acquire(ctx, <-s.calls)
}

// finish ends the waits, and releases all holds.
func (c *contest) finish(cancel func()) {
	cancel()
	c.callers.Wait()
	for _, g := range c.holding {
		c.kept = append(c.kept, g.handle)
	}
	for _, h := range c.kept {
		c.callers.Go(func() {
			if err := h.Release(c.t.Context()); err != nil {
				c.t.Error(err)
			}
		})
	}
	c.callers.Wait()
}
