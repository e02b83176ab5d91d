package schedules

import (
	"testing"

	"github.com/distlock/distlock-go/core/locktest"
)

// Without a fault, no hold is lost. A crowd costs as much as dozens of other schedules, so there are few.
func TestSimulatedCrowds(t *testing.T) {
	runCrowds(t, Schedule{Seed: *seed, Crowd: true}, []Backend{Inexact, SQL}, []string{"semaphore"}, 1)
}

func TestNightlyCrowds(t *testing.T) {
	first := locktest.Nightly(t)
	runCrowds(t, Schedule{Seed: first, Crowd: true}, backends, []string{"lock", "rwlock", "semaphore"}, 1+*count/2000)
}

// The rules of core/record for crowds meet faults.
func TestSimulatedLongQueues(t *testing.T) {
	runCrowds(t, Schedule{Seed: *seed, LongQueue: true}, []Backend{Record, Inexact}, []string{"lock", "semaphore"}, 1)
}

func TestNightlyLongQueues(t *testing.T) {
	first := locktest.Nightly(t)
	runCrowds(t, Schedule{Seed: first, LongQueue: true}, []Backend{Record, Inexact, SQL}, []string{"lock", "rwlock", "semaphore"}, 1+*count/100)
}

func testMetered(t *testing.T) {
	runCrowds(t, Schedule{Seed: *seed, Metered: true}, []Backend{Inexact}, []string{"lock", "rwlock", "semaphore"}, 1+*count/25)
}

func TestNightlyMeteredLongQueues(t *testing.T) {
	first := locktest.Nightly(t)
	runCrowds(t, Schedule{Seed: first, Metered: true, LongQueue: true}, []Backend{Inexact}, []string{"lock", "rwlock", "semaphore"}, 1+*count/100)
}

// runCrowds runs n schedules like the given one, from its seed on, for each backend and kind.
func runCrowds(t *testing.T, like Schedule, backends []Backend, kindNames []string, n int) {
	for _, name := range kindNames {
		for _, backend := range backends {
			t.Run(name+"/"+string(backend), func(t *testing.T) {
				t.Parallel()
				s := like
				s.Backend = backend
				s.Kind = kinds[name]
				for i := range n {
					s.Seed = like.Seed + uint64(i)
					if err := run(t, s); err != nil {
						t.Fatalf("seed %d: %v\n%s", s.Seed, err, replay(t, s))
					}
				}
			})
		}
	}
}
