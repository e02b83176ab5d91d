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
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

var errReset = errors.New("connection reset")

// A network is what lies between one process and the store. It takes time, and what its fields
// say goes wrong.
type network struct {
	*recordtest.Memory
	trip time.Duration // there and back

	mu       sync.Mutex
	harm     float64 // the share of requests of which each kind of trouble happens
	cut      bool    // no request arrives
	late     bool    // every swap arrives after seconds, when its sender knows of an error
	replica  func(key string) (record.Record, bool)
	arriving sync.WaitGroup
}

// set changes fields of the network.
func (n *network) set(change func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	change()
}

func (n *network) travel(ctx context.Context) error {
	select {
	case <-time.After(n.trip/2 + rand.N(n.trip/4+1)):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (n *network) Read(ctx context.Context, key string) (record.Record, error) {
	if err := n.travel(ctx); err != nil {
		return record.Record{}, err
	}
	n.mu.Lock()
	lost, replica := n.cut || rand.Float64() < n.harm, n.replica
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
	return r, errors.Join(err, n.travel(ctx))
}

func (n *network) Swap(ctx context.Context, key string, old, next record.Record) (record.Record, bool, error) {
	if err := n.travel(ctx); err != nil {
		return record.Record{}, false, err
	}
	n.mu.Lock()
	x, cut, late, harm := rand.Float64(), n.cut, n.late, n.harm
	n.mu.Unlock()
	switch {
	case cut:
		return record.Record{}, false, errReset
	case late || x < harm:
		n.arriving.Go(func() {
			delay := rand.N(5 * time.Second)
			if late {
				delay += time.Second // A swap that arrives between two retries is simply a grant.
			}
			time.Sleep(delay)
			_, _, _ = n.Memory.Swap(context.Background(), key, old, next)
		})
		return record.Record{}, false, errReset
	case x < 2*harm: // The reply is lost.
		_, _, _ = n.Memory.Swap(ctx, key, old, next)
		return record.Record{}, false, errReset
	}
	r, done, err := n.Memory.Swap(ctx, key, old, next)
	return r, done, errors.Join(err, n.travel(ctx))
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

// A sticky store gives no answer to one swap once sticks is set.
type sticky struct {
	*recordtest.Memory
	sticks atomic.Bool
}

func (s *sticky) Swap(ctx context.Context, key string, old, next record.Record) (record.Record, bool, error) {
	if s.sticks.CompareAndSwap(true, false) {
		<-ctx.Done()
		return record.Record{}, false, ctx.Err()
	}
	return s.Memory.Swap(ctx, key, old, next)
}
