//go:build unix

package upgradetest

import (
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/tools/release"
)

// Locks are shared in the deployments that TestNightlyRollingUpgradeOnEveryBackend lacks, and with the oldest
// releases of the deployments that are older than run records.
func TestNightlyRollingUpgradeOfOtherDeployments(t *testing.T) {
	seed := locktest.Nightly(t)
	for _, deployment := range []struct {
		name    string
		commits []string
		tags    []string // for the build of the workers
		start   func(t *testing.T) (url string)
	}{
		{name: "cluster", commits: []string{release.First}, start: startCluster},
		{name: "table", commits: []string{release.FirstWithValues}, start: startTable},
		{name: "sentinel", commits: chosen(seed, release.Commits()), start: startSentinel},
		{name: "sqlite", commits: chosen(seed, since(release.FirstWithValues)), tags: []string{"sqlite"}, start: newSQLite},
	} {
		for _, commit := range deployment.commits {
			t.Run(deployment.name+"/"+commit, func(t *testing.T) {
				workers := buildBoth(t, commit, "worker", deployment.tags...)
				newWorkerGroup(t, workers, deployment.start(t)).shareLocks()
			})
		}
	}
}

func startCluster(t *testing.T) string {
	return backends.With(backends.Named("cluster").New(t, backends.Config{}).URL, short)
}

func startTable(t *testing.T) string {
	return backends.With(backends.Named("table").New(t, backends.Config{}).URL, "lease=4s")
}

func startSentinel(t *testing.T) string {
	// A failover can lose a lock, so a primary that gets no CPU time for a while must not count as failed.
	servers := testenv.NewRedisSentinel(t, testenv.RedisSentinelConfig{DownAfter: time.Minute})
	return "redis://" + strings.Join(servers.Addrs(), ",") + "/?mode=sentinel&master=" + servers.Name + "&" + short
}

func newSQLite(t *testing.T) string { return "sqlite://" + t.TempDir() + "/locks.db?lease=4s" }
