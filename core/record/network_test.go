package record_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

var errReset = errors.New("connection reset")

// A network connects one process to the store. It adds latency, and the faults that its fields select.
type network struct {
	*recordtest.Memory
	roundTrip time.Duration // there and back

	mu        sync.Mutex
	faultRate float64 // the probability of each kind of fault
	cut       bool    // no request arrives
	late      bool    // every swap arrives after seconds, after its sender got an error
	replica   func(key string) (record.Record, bool)
	delayed   sync.WaitGroup
}

// set changes fields of the network.
func (n *network) set(change func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	change()
}

func (n *network) delay(ctx context.Context) error {
	return driver.Sleep(ctx, n.roundTrip/2+rand.N(n.roundTrip/4+1))
}

func (n *network) Read(ctx context.Context, key string) (record.Record, error) {
	if err := n.delay(ctx); err != nil {
		return record.Record{}, err
	}
	n.mu.Lock()
	lost, replica := n.cut || rand.Float64() < n.faultRate, n.replica
	n.mu.Unlock()
	if lost {
		return record.Record{}, errReset
	}
	r, err := n.Memory.Read(ctx, key)
	if replica != nil {
		if old, ok := replica(key); ok {
			r.Version, r.Value = old.Version, old.Value
		}
	}
	return r, errors.Join(err, n.delay(ctx))
}

func (n *network) Swap(ctx context.Context, key string, old, next record.Record) (record.Record, bool, error) {
	if err := n.delay(ctx); err != nil {
		return record.Record{}, false, err
	}
	n.mu.Lock()
	x, cut, late, faultRate := rand.Float64(), n.cut, n.late, n.faultRate
	n.mu.Unlock()
	switch {
	case cut:
		return record.Record{}, false, errReset
	case late || x < faultRate:
		n.delayed.Go(func() {
			delay := rand.N(5 * time.Second)
			if late {
				delay += time.Second // A swap that arrives between two retries is simply a grant.
			}
			time.Sleep(delay)
			_, _, _ = n.Memory.Swap(context.Background(), key, old, next)
		})
		return record.Record{}, false, errReset
	case x < 2*faultRate: // The reply is lost.
		_, _, _ = n.Memory.Swap(ctx, key, old, next)
		return record.Record{}, false, errReset
	}
	r, done, err := n.Memory.Swap(ctx, key, old, next)
	return r, done, errors.Join(err, n.delay(ctx))
}

// open returns a provider that is closed at the end of the test.
func open(t testing.TB, s record.Store, o record.Options) *record.Provider {
	t.Helper()
	p, err := record.New(s, &o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Close() })
	return p
}

func acquire(t testing.TB, l core.Lock) core.Handle {
	t.Helper()
	h, err := l.Acquire(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return h
}

func release(t testing.TB, h core.Handle) {
	t.Helper()
	if err := h.Release(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// A hangingOnce store does not reply to the next swap after hangNext is set.
type hangingOnce struct {
	*recordtest.Memory
	hangNext atomic.Bool
}

func (h *hangingOnce) Swap(ctx context.Context, key string, old, next record.Record) (record.Record, bool, error) {
	if h.hangNext.CompareAndSwap(true, false) {
		<-ctx.Done()
		return record.Record{}, false, ctx.Err()
	}
	return h.Memory.Swap(ctx, key, old, next)
}
