package schedules

import (
	"testing"

	"github.com/distlock/distlock-go/internal/verify/history"
)

// testSlowness runs the slow schedules on the backends whose clients are those of the library.
func testSlowness(t *testing.T) {
	for name, kind := range kinds {
		for _, backend := range []Backend{Redis, Cluster, RedLock, Record, Inexact, SQL} {
			t.Run(name+"/"+string(backend), func(t *testing.T) {
				t.Parallel()
				for i := range (*count + 39) / 40 {
					s := Schedule{Backend: backend, Kind: kind, Seed: *seed + uint64(i), Slow: true}
					if err := run(t, s); err != nil {
						t.Errorf("seed %d: %v\n%s", s.Seed, err, replay(t, s))
					}
				}
			})
		}
	}
}

// Here a reader loses five swaps to two other slow processes. A waiter that also wrote only to store its
// timers would defeat a sixth, and leave no time to save the hold.
func TestASlowReaderKeepsItsHoldBesideANewWaiter(t *testing.T) {
	if err := run(t, Schedule{Backend: Inexact, Kind: history.RWLock, Seed: 27008072, Slow: true}); err != nil {
		t.Error(err)
	}
}
