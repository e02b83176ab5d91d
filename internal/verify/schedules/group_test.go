package schedules

import (
	"testing"
)

// groupCost is about how many other schedules take as long as one of a group.
const groupCost = 40

func testGroups(t *testing.T) {
	for _, backend := range groupBackends() {
		t.Run(string(backend), func(t *testing.T) {
			t.Parallel()
			n := 1 + *count/len(backends)/groupCost
			for i := range n {
				s := Schedule{Backend: backend, Group: true, Seed: *seed + uint64(i)}
				s.Metered = backend == Inexact && s.Seed%2 == 0
				if err := run(t, s); err != nil {
					t.Errorf("seed %d: %v\n%s", s.Seed, err, replay(t, s))
				}
			}
			t.Logf("%d schedules from seed %d", n, *seed)
		})
	}
}
