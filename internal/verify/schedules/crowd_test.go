package schedules

import "testing"

// Without a fault, no hold is lost. A crowd costs as much as dozens of other schedules, so there are few.
func TestCrowds(t *testing.T) { runCrowds(t, []Backend{Inexact, SQL}, []string{"semaphore"}, 1) }

func TestNightlyCrowds(t *testing.T) {
	runCrowds(t, backends, []string{"lock", "rwlock", "semaphore"}, 1+*count/2000)
}

func runCrowds(t *testing.T, backends []Backend, kindNames []string, n int) {
	for _, name := range kindNames {
		for _, backend := range backends {
			t.Run(name+"/"+string(backend), func(t *testing.T) {
				t.Parallel()
				for i := range n {
					s := Schedule{Backend: backend, Kind: kinds[name], Seed: *seed + uint64(i), Crowd: true}
					if err := run(t, s); err != nil {
						t.Fatalf("seed %d: %v\n%s", s.Seed, err, replay(t, s))
					}
				}
			})
		}
	}
}
