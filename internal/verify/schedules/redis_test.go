package schedules

import (
	"testing"

	"github.com/distlock/distlock-go/core/locktest"
)

// The evictions in the schedules break the rules unless the client guards against them.
func TestNightlyDefectsOfRedisServers(t *testing.T) {
	locktest.Nightly(t)
	t.Parallel()
	for _, backend := range []Backend{Redis, Cluster, RedLock} {
		for _, kind := range kinds {
			caught(t, Schedule{Backend: backend, Kind: kind, Defect: EvictsUnannounced}, []string{"breaks its rules"})
		}
	}
}
