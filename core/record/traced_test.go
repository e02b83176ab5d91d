package record_test

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/record"
)

// A traced store records the requests of one process, and lets a test act while a request is on its way.
// It ignores the requests of sweeps, which start at random.
type traced struct {
	record.Store
	delay time.Duration // of each request

	mu       sync.Mutex
	requests trace
	hook     func(op, key string) error
}

// A trace is a list of requests, in the order in which they were sent.
type trace []tracedRequest

type tracedRequest struct {
	op   string // such as "read" or "swap"
	sent time.Time
}

// onRequest sets what runs before each request arrives. If hook returns an error, the request fails with it.
func (s *traced) onRequest(hook func(op, key string) error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hook = hook
}

// take returns the requests since its last call.
func (s *traced) take() trace {
	s.mu.Lock()
	defer s.mu.Unlock()
	requests := s.requests
	s.requests = nil
	return requests
}

// expect checks the requests since the last call of take or expect.
func (s *traced) expect(t *testing.T, what, want string) {
	t.Helper()
	if got := s.take().String(); got != want {
		t.Errorf("%s: the requests are %q, want %q", what, got, want)
	}
}

func (s *traced) send(op, key string) error {
	if key == ".sweep" {
		return errReset
	}
	s.mu.Lock()
	s.requests = append(s.requests, tracedRequest{op, time.Now()})
	hook := s.hook
	s.mu.Unlock()
	time.Sleep(s.delay)
	if hook == nil {
		return nil
	}
	return hook(op, key)
}

func (s *traced) Read(ctx context.Context, key string) (record.Record, error) {
	if err := s.send("read", key); err != nil {
		return record.Record{}, err
	}
	return s.Store.Read(ctx, key)
}

func (s *traced) Swap(ctx context.Context, key string, old, next record.Record) (record.Record, bool, error) {
	if err := s.send("swap", key); err != nil {
		return record.Record{}, false, err
	}
	return s.Store.Swap(ctx, key, old, next)
}

// failAll is a hook for an outage.
func failAll(_, _ string) error { return errReset }

// defeatSwap is a hook that changes the version of a record just before each swap, as a nearer process would.
func (s *traced) defeatSwap(op, key string) error {
	old, err := s.Store.Read(context.Background(), key)
	if op != "swap" || err != nil {
		return err
	}
	next := old
	next.Version++
	_, _, err = s.Store.Swap(context.Background(), key, old, next)
	return err
}

func (tr trace) String() string {
	var ops []string
	for _, r := range tr {
		ops = append(ops, r.op)
	}
	return strings.Join(ops, " ")
}

// only returns the requests of one kind.
func (tr trace) only(op string) trace {
	return slices.DeleteFunc(slices.Clone(tr), func(r tracedRequest) bool { return r.op != op })
}

// longestGap returns the longest time from one request to the next.
func (tr trace) longestGap() (longest time.Duration) {
	for i := 1; i < len(tr); i++ {
		longest = max(longest, tr[i].sent.Sub(tr[i-1].sent))
	}
	return longest
}

// A tracedWatcher is a traced store that also has the watches of the store below it.
type tracedWatcher struct{ *traced }

func (w tracedWatcher) Watch(ctx context.Context, key string, from record.Record, changed func(record.Record)) error {
	return w.Store.(record.Watcher).Watch(ctx, key, from, changed)
}

// A roundedClock makes the clock of a store inexact.
type roundedClock struct {
	record.Store
	resolution time.Duration
}

func (c roundedClock) ClockError() (resolution, skew time.Duration) { return c.resolution, 0 }

func (c roundedClock) Read(ctx context.Context, key string) (record.Record, error) {
	r, err := c.Store.Read(ctx, key)
	r.Now = r.Now.Truncate(c.resolution)
	return r, err
}

func (c roundedClock) Swap(ctx context.Context, key string, old, next record.Record) (record.Record, bool, error) {
	r, done, err := c.Store.Swap(ctx, key, old, next)
	r.Now = r.Now.Truncate(c.resolution)
	return r, done, err
}

// occupy lets another process make n acquires of the semaphore "a". Each gets an entry in the record, as a holder or
// a waiter, until leave is called.
func occupy(t *testing.T, store record.Store, permits, n int) (leave func()) {
	p := open(t, store, record.Options{FIFO: true, Lease: time.Hour, Poll: time.Second})
	ctx, cancel := context.WithCancel(t.Context())
	var all sync.WaitGroup
	for range n {
		all.Go(func() {
			if h, err := p.NewSemaphore("a", permits).Acquire(ctx); err == nil {
				<-ctx.Done()
				_ = h.Release(context.Background())
			}
		})
	}
	synctest.Wait()
	return func() {
		cancel()
		all.Wait()
	}
}

// waitersOf returns the waiters that the record of the object "a" has.
func waitersOf(t *testing.T, store record.Store) []core.Waiter {
	t.Helper()
	all, err := open(t, store, record.Options{}).Inspect(t.Context(), "a")
	if err != nil || len(all) != 1 {
		t.Fatalf("Inspect returned %+v, %v", all, err)
	}
	return all[0].Waiters
}
