package record_test

import (
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

// The suite runs with both ways to queue, and with swaps that return the time and that do not.
func TestConformanceTurns(t *testing.T) { runConformance(t, false, &recordtest.Memory{Terse: true}) }
func TestNightlyConformanceFIFO(t *testing.T) {
	locktest.Nightly(t)
	runConformance(t, true, &recordtest.Memory{})
}

func runConformance(t *testing.T, fifo bool, memory *recordtest.Memory) {
	const lease = 10 * time.Second
	store := &network{Memory: memory}
	locktest.Run(t, locktest.Harness{
		Open: func(t testing.TB, o core.Observer) core.Provider {
			p, err := record.New(store, &record.Options{Lease: lease, Poll: 5 * time.Millisecond, FIFO: fifo, Observer: o})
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
			store.set(func() { store.cut = true })
			return func() { store.set(func() { store.cut = false }) }
		},
		Tokens: true, Words: true, Raised: true, Fair: fifo, Lease: lease, Renewed: true, Pause: 10 * time.Millisecond,
		Parallel: 4, Waiting: 64,
	})
}
