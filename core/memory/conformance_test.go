package memory_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/core/memory"
)

// TestSuiteWithoutLeases runs the suite on holds that never expire. By its name it has the race
// detector in CI, unlike the other runs of the suite.
func TestSuiteWithoutLeases(t *testing.T) {
	locktest.Run(t, harness(0))
}

// TestConformanceWithLeases runs the suite on holds that must be renewed.
func TestConformanceWithLeases(t *testing.T) {
	h := harness(10 * time.Second)
	h.Renewed, h.Parallel, h.Waiting = true, 4, 64
	locktest.Run(t, h)
}

func harness(lease time.Duration) locktest.Harness {
	server := memory.NewServer()
	var unreachable atomic.Bool
	return locktest.Harness{
		Open: func(t testing.TB, o core.Observer) core.Provider {
			p, err := memory.New(&memory.Options{Server: server, Lease: lease, Observer: o, Fault: func(context.Context, memory.Message) error {
				if unreachable.Load() {
					return errors.New("connection refused")
				}
				return nil
			}})
			if err != nil {
				t.Fatal(err)
			}
			return p
		},
		Lose: func(t testing.TB, p core.Provider, kind core.Kind, name string) {
			if _, err := p.(core.Breaker).Break(t.Context(), kind, name); err != nil {
				t.Fatal(err)
			}
		},
		Outage: func(testing.TB) func() {
			unreachable.Store(true)
			return func() { unreachable.Store(false) }
		},
		Tokens: true,
		Words:  true,
		Raised: true,
		Fair:   true,
		Lease:  lease,
		Pause:  5 * time.Millisecond,
	}
}
