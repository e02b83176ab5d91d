//go:build unix

package upgradetest

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/tools/release"
)

// groupSize is the number of partitions in the program member.
const groupSize = 24

// Members of both versions share a group evenly while each version joins, leaves, crashes and fails.
func TestNightlyRollingUpgradeOfAPartitionGroup(t *testing.T) {
	locktest.Nightly(t)
	programs := buildBoth(t, release.FirstWithClouds, "member")
	for _, name := range []string{"file", "postgres", "table", "redis"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			g := newWorkerGroup(t, programs, backends.Named(name).New(t, backends.Config{}).URL)
			old := g.start(before, "healthy")
			g.awaitEvenShares(old)
			current := g.start(now, "healthy")
			g.awaitEvenShares(old, current)
			g.awaitMembers(old, current)
			for _, v := range []version{before, now} {
				for _, end := range []func(*process){g.leave, g.kill} {
					third := g.start(v, "healthy")
					g.awaitEvenShares(old, current, third)
					end(third)
					g.awaitEvenShares(old, current)
				}
				broken := g.start(v, "broken")
				g.await("the broken member gets a partition", func(int) bool {
					_, called := g.shares()[broken.Process.Pid]
					return called
				})
				g.awaitEvenShares(old, current)
				g.leave(broken)
			}
		})
	}
}

func (g *workerGroup) leave(p *process) {
	require.NoError(g.t, p.orders.Close())
	g.finish(p)
}

// shares returns how many functions run in each process that has called one. The tokens of each partition must grow.
func (g *workerGroup) shares() map[int]int {
	shares := make(map[int]int)
	tokens := make(map[string]uint64)
	for _, s := range g.steps() {
		if s.what == "leave" {
			shares[s.pid]--
			continue
		}
		require.Greater(g.t, s.token, tokens[s.object])
		tokens[s.object] = s.token
		shares[s.pid]++
	}
	return shares
}

func (g *workerGroup) awaitEvenShares(members ...*process) {
	g.t.Helper()
	g.await("the shares are even", func(int) bool {
		shares := g.shares()
		return !slices.ContainsFunc(members, func(p *process) bool { return shares[p.Process.Pid] != groupSize/len(members) })
	})
}

// awaitMembers waits until today's code shows the processes with even shares, as distlock inspect does.
func (g *workerGroup) awaitMembers(members ...*process) {
	g.t.Helper()
	locks, err := distlock.Open(g.t.Context(), g.url)
	require.NoError(g.t, err)
	defer locks.Close()
	for _, p := range members {
		g.await("Members shows "+string(p.version), func(int) bool {
			shown, err := distlock.NewPartitionGroup(locks, "outbox", nil).Members(g.t.Context())
			require.NoError(g.t, err)
			return slices.ContainsFunc(shown, func(m distlock.GroupMember) bool {
				return m.Owner.PID == p.Process.Pid && m.State == "active" && m.Partitions == groupSize/len(members)
			})
		})
	}
}
